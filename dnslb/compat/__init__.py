"""Encodings that exist only because other releases read or write them. No I/O."""
