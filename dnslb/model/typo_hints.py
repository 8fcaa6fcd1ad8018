"""Hints for mistyped input: the closest known word, and characters that only look like ASCII."""

import re
import unicodedata
from collections.abc import Iterable
lazy import difflib

POOLS_EXAMPLE = (
    'pools = [{ name = "a.example.org", weight = 3 }, { name = "b.example.org", weight = 1 }]'
)

_WORD_LENGTH_MAX = 80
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


_LOOKALIKE_RE = re.compile("[\u00a0\u2000-\u200b\u2010-\u201f\u202f\u205f\u2212\u3000\ufeff]")


def lookalike_hint(text: str) -> str:
    """Return a hint if ``text`` has a Unicode look-alike of a space, hyphen or quote; otherwise "".

    Such characters usually come from text that was pasted from a web page or a document, as does
    a Markdown code fence.
    """
    if text.startswith("```"):
        return "; the text contains a Markdown code fence, probably from copy and paste: remove it"
    match = _LOOKALIKE_RE.search(text)
    if match is None:
        return ""
    name = unicodedata.name(match[0]).lower()
    character = f"{'an' if name[0] in 'aeiou' else 'a'} {name} (U+{ord(match[0]):04X})"
    return f"; the text contains {character}, probably from copy and paste: retype it"


def closest_match(word: str, candidates: Iterable[str]) -> str | None:
    """Return the known word that ``word`` is probably a typo of, but never its opposite."""
    word = word[:_WORD_LENGTH_MAX]
    matches = difflib.get_close_matches(word, list(candidates), n=1, cutoff=0.6)
    return matches[0] if matches and not are_opposites(word, matches[0]) else None


def typo_hint(word: str, candidates: Iterable[str]) -> str:
    """Return ``; did you mean ...?`` for a likely typo, or an empty string."""
    suggestion = closest_match(word, candidates)
    return f"; did you mean {suggestion}?" if suggestion else ""


def steering_hint(key: str) -> str:
    """Return a pointer to the guide if ``key`` asks for weights or geo, or an empty string."""
    if key.lower() not in ("weight", "weights", "geo", "geoip", "region", "regions"):
        return ""
    return (
        "; to split clients by weight or location, list load balancers as pools in a [steer] "
        f'table, such as [steer."www.example.org"] with {POOLS_EXAMPLE}; '
        "see docs/guides/weights-and-geo.md"
    )
