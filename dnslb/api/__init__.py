"""The control API's public types and their encoding, and shared text helpers. No I/O."""
