"""``dnslb pki``: creates and renews the certificates for mutual TLS."""
