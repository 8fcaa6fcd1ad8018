"""Finds the daemon, connects to it and retries commands."""
