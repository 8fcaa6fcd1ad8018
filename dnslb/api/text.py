"""Handles invisible Unicode characters that are legitimate in text that operators enter."""

from __future__ import annotations

JOINERS = frozenset("\u00ad\u200c\u200d").union(map(chr, range(0xE0020, 0xE0080)))
"""The soft hyphen, the zero-width joiners (Persian, Indic scripts, emoji) and the tag characters of
flag emoji. Unlike other characters that Python considers unprintable, they cannot move the cursor
or reorder text.
"""

_WITHOUT = dict.fromkeys(map(ord, JOINERS))


def without_joiners(text: str) -> str:
    return text if text.isascii() else text.translate(_WITHOUT)
