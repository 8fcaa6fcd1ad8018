"""Keeps the decisions and overrides that must survive a restart or a change of leader."""
