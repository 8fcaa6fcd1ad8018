"""Detects names with opposite meanings, which must not be suggested as corrections of a typo."""

from __future__ import annotations

import re

_PAIRS = (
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
_NEGATIONS = ("no", "non", "not", "un", "in")


def are_opposites(one: str, other: str) -> bool:
    """Return whether two similar names differ by an antonym or a negation."""
    ours, theirs = (set(re.findall("[a-z0-9]+", name.lower())) for name in (one, other))
    return _contradicts(ours - theirs, theirs - ours) or _contradicts(theirs - ours, ours - theirs)


def _contradicts(words: set[str], others: set[str]) -> bool:
    negated = {prefix + word for prefix in _NEGATIONS for word in ("", *others)}
    return bool(words & negated) or any(
        word.startswith(one) and other.startswith(opposite)
        for one, opposite in _PAIRS
        for word in words
        for other in others
    )
