"""An HTTP client and server, with proxy support and limits."""
