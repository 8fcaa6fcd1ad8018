"""DNS messages, a client for name servers, and a resolver."""
