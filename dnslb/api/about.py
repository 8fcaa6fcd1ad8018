"""Public names of the parsers in `dnslb.api.legacy_text`, for clients of daemons up to 0.2.0."""

from dnslb.api.legacy_text import JOINING, about, not_serving

__all__ = ["JOINING", "about", "not_serving"]
