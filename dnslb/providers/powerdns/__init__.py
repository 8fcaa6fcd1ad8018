"""The provider for PowerDNS's HTTP API."""
