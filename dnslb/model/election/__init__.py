"""Leases, cluster membership and the messages of a provider handover."""
