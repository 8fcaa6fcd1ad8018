"""What several providers share: the generic provider, the marker, HTTP calls and redaction."""
