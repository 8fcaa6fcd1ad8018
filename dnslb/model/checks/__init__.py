"""The definition of a health check, and of its results."""
