"""Sends messages to mail, chat and paging services, with Apprise in a child process.

Apprise blocks and needs tens of megabytes, which is why it has a process of its own. The same
worker validates URLs, without network access. At startup it does so in the background, so that it
cannot delay a failover.

`tests/doubles/messaging_services.py` names the sources of what is known about each service.
"""
