"""The commands that run a controller offline: ``replay`` and ``simulate``."""
