"""The base classes and helpers that the adapters share."""
