"""One-off probes that find out what a server is, or why its check fails."""
