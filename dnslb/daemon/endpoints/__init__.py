"""Discovers endpoints, and publishes the list of monitors for the agents."""
