"""Serves history queries from the journals of all members."""
