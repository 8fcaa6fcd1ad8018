"""The value types that the other packages share, with their validation. No I/O."""
