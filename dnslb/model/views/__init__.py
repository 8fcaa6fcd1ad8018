"""The status snapshot, and what is derived from it."""
