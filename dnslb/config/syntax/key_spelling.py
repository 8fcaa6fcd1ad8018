"""Finds the valid key that an unknown one misspells, or is a synonym of.

Keys are compared word by word. Overall similarity misleads, because unrelated keys often share a
word, as ``raft-peers`` and ``raft-key`` do.
"""

import re
from collections.abc import Collection
from functools import lru_cache

from dnslb.model.typo_hints import are_opposites

_KEY_LENGTH_MAX = 80
_WORD_RE = re.compile(r"[A-Z]?[a-z0-9]+|[A-Z0-9]+(?![a-z])")
_ABBREVIATION_LENGTH_MIN = 4
_ONE_TYPO_LENGTH_MIN = 3
_TWO_TYPOS_LENGTH_MIN = 8

_WORD_BY_SYNONYM = {
    "cert": "crt",
    "certificate": "crt",
    "cmd": "command",
    "directory": "dir",
    "expected": "expect",
    "kubernetes": "k8s",
    "maximum": "max",
    "minimum": "min",
    "pdns": "powerdns",
    "username": "user",
}
_SYNONYMS_BY_KEY = {
    "bind-key-file": ("bind-key", "tsig-key", "tsig-key-file"),
    "bind-server": ("bind-host", "bind-primary"),
    "ca": ("ca-cert", "ca-bundle"),
    "cloudflare-token": ("cloudflare-api-token",),
    "file-dir": ("zone-dir",),
    "file-reload-command": ("reload-command",),
    "heartbeat": ("heartbeat-url",),
    "host-header": ("http-host", "vhost", "virtual-host"),
    "lb": ("load-balancer", "load-balancers"),
    "listen": ("health-listen", "http-listen"),
    "monitor": ("url",),
    "owner-id": ("owner", "txt-owner-id"),
    "powerdns-key": ("powerdns-api-key", "powerdns-token"),
    "powerdns-url": ("powerdns-api-url", "powerdns-host", "powerdns-server"),
    "provider": ("dns-provider",),
    "server-name": ("sni", "tls-server-name"),
    "state-dir": ("data-dir",),
    "ttl": ("default-ttl", "dns-ttl", "record-ttl"),
    "webhook": ("webhook-url",),
}


@lru_cache(maxsize=1024)
def key_words(key: str) -> tuple[str, ...]:
    """Split a key in kebab, snake or camel case into words, and replace common synonyms."""
    words = map(str.lower, _WORD_RE.findall(key[:_KEY_LENGTH_MAX]))
    return tuple(_WORD_BY_SYNONYM.get(word, word) for word in words)


def intended_key(key: str, known_keys: Collection[str]) -> str | None:
    """Return the known key that ``key`` is a synonym or plausible typo of, never its opposite."""
    words = key_words(key)
    for known_key in known_keys:
        for spelling in map(key_words, (known_key, *_SYNONYMS_BY_KEY.get(known_key, ()))):
            if "".join(words) == "".join(spelling) or sorted(words) == sorted(spelling):
                return known_key
    for is_similar in (_has_one_typo, _has_similar_words):
        for known_key in known_keys:
            if is_similar(key, known_key) and not are_opposites(key, known_key):
                return known_key
    return None


def key_typo_hint(key: str, known_keys: Collection[str]) -> str:
    """Return ``; did you mean ...?`` with the `intended_key`, or "" if there is none."""
    suggestion = intended_key(key, known_keys)
    return f"; did you mean {suggestion}?" if suggestion else ""


def _has_one_typo(key: str, known_key: str) -> bool:
    return len(key) >= _ONE_TYPO_LENGTH_MIN and _is_within_edits(key, known_key, 1)


def _has_similar_words(key: str, known_key: str) -> bool:
    words = key_words(key)
    known_words = key_words(known_key)
    return len(words) == len(known_words) and all(
        map(_is_similar_word, words, known_words, strict=False)
    )


def _is_similar_word(word: str, known_word: str) -> bool:
    if len(word) >= _ABBREVIATION_LENGTH_MIN and known_word.startswith(word):
        return True
    if len(known_word) < _ONE_TYPO_LENGTH_MIN:
        return word == known_word
    return _is_within_edits(word, known_word, 2 if len(known_word) >= _TWO_TYPOS_LENGTH_MIN else 1)


def _is_within_edits(left: str, right: str, edits: int) -> bool:
    """Return whether so many insertions, deletions, replacements or swaps make two texts equal."""
    if left == right:
        return True
    if edits == 0 or abs(len(left) - len(right)) > edits:
        return False
    while left[:1] == right[:1]:
        left = left[1:]
        right = right[1:]
    remainders = [(left[1:], right), (left, right[1:]), (left[1:], right[1:])]
    if left[:2] == right[:2][::-1]:
        remainders.append((left[2:], right[2:]))
    return any(_is_within_edits(*pair, edits - 1) for pair in remainders)
