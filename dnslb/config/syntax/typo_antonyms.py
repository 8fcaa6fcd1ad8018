"""Detects names with opposite meanings, which must not be suggested as corrections of a typo."""

from __future__ import annotations

import re

_ANTONYM_PAIRS = (
    ("min", "max"),
    ("up", "down"),
    ("on", "off"),
    ("rise", "fall"),
    ("before", "after"),
    ("above", "below"),
    ("first", "last"),
    ("live", "dead"),
    ("alive", "dead"),
    ("enable", "disable"),
    ("allow", "deny"),
    ("accept", "reject"),
    ("add", "remove"),
    ("include", "exclude"),
    ("read", "write"),
    ("failover", "failback"),
)
"""Pairs of words with opposite meanings.

They match as prefixes, so ``up`` also covers ``upload`` and ``upstream``.
"""
_NEGATION_PREFIXES = ("no", "non", "not", "un", "in")


def are_opposites(name_a: str, name_b: str) -> bool:
    """Return whether two similar names differ by an antonym or a negation."""
    left, right = (set(re.findall("[a-z0-9]+", name.lower())) for name in (name_a, name_b))
    return _contradicts(left - right, right - left) or _contradicts(right - left, left - right)


def _contradicts(words: set[str], other_words: set[str]) -> bool:
    negations = {prefix + word for prefix in _NEGATION_PREFIXES for word in ("", *other_words)}
    return bool(words & negations) or any(
        word.startswith(term) and other_word.startswith(opposite)
        for term, opposite in _ANTONYM_PAIRS
        for word in words
        for other_word in other_words
    )
