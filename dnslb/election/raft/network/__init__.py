"""The connections between members, and their wire format."""
