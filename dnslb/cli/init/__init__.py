"""``dnslb init``: surveys existing names and servers, and generates a configuration."""
