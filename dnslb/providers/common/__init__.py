"""What several providers share: the generic provider, the marker and HTTP calls."""
