"""``dnslb check``: tests a configuration, its endpoints and its providers."""
