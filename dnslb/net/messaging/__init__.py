"""Sends messages to mail, chat and paging services, with Apprise in a child process."""
