"""Collects the alerts that arise outside the controller, and logs all alerts."""
