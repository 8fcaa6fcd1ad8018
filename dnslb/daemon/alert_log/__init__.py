"""Logs every alert of the status when it fires, changes and resolves."""
