"""Selects the addresses that each load balancer should publish."""
