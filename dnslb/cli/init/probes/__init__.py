"""Probes the servers behind a name, to propose a health check for each."""
