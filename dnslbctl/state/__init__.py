"""Derives what the commands and the console show from the daemon's status. No I/O."""
