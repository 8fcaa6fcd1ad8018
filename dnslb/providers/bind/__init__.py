"""The provider for BIND and other name servers that accept RFC 2136 updates."""
