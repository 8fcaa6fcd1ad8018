"""Encodings that exist only because other releases read or write them. Pure."""
