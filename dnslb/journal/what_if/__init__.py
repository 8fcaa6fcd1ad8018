"""Simulates another configuration or an outage, starting from a recorded state."""
