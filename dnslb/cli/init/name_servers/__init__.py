"""Reads the configuration of the name servers on this host."""
