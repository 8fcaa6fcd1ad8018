"""The provider for AutoDNS."""
