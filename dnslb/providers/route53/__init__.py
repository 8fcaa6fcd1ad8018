"""The provider for Amazon Route 53."""
