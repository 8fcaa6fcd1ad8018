"""Raises the alerts that arise outside the controller, and holds them in `registry`."""
