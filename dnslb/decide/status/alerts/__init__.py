"""Builds the controller's alerts, and groups them by outage and root cause."""
