"""Warnings and advice for the operator that the daemon and the commands share. No I/O."""
