"""Takes secrets out of texts that come from elsewhere, however they are written there. Pure."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator
from html import escape
from urllib.parse import quote, quote_plus

HIDDEN = "***"
LINE_LENGTH_MIN = 8
_ENCODED_LENGTH_MIN = 4
_URL_SAFE = str.maketrans("+/", "-_")


class Scrubber:
    """``secrets``: as plain text."""

    def __init__(self, secrets: Iterable[str]) -> None:
        spelled = {way for secret in secrets if secret for way in _spellings(secret)}
        # The longest first: one may lie within another.
        self._patterns = sorted(spelled, key=lambda way: (-len(way), way))

    def __call__(self, text: str, *, is_cut: bool = False) -> str:
        """``is_cut``: there was other text before ``text``, which may begin in the middle of a
        secret."""
        if is_cut:
            text = text[self._piece_length(text) :]
        for secret in self._patterns:
            text = text.replace(secret, HIDDEN)
        return text

    def _piece_length(self, text: str) -> int:
        """Of the longest end of a secret that ``text`` begins with."""
        lengths = range(min(len(text), max(map(len, self._patterns), default=0)), 0, -1)
        return next((n for n in lengths if any(s.endswith(text[:n]) for s in self._patterns)), 0)


def _spellings(secret: str) -> Iterator[str]:
    """As written, and as URLs, JSON, HTML and `repr` write it, also one within another; in base64
    and hex; long texts, such as keys, by the line."""
    once = {secret, *_escaped(secret)}
    yield from once
    for way in once:
        yield from _escaped(way)
    data = secret.encode(errors="surrogatepass")
    if len(data) >= _ENCODED_LENGTH_MIN:
        yield from (data.hex(), data.hex().upper())
        yield from _within_base64(data)
    yield from (line for line in secret.split() if len(line) >= LINE_LENGTH_MIN)


def _escaped(text: str) -> Iterator[str]:
    data = text.encode(errors="surrogatepass")
    for quoted in (quote(data, safe=""), quote(data), quote_plus(data)):
        yield quoted
        yield re.sub("%..", lambda found: found[0].lower(), quoted)
    for ascii_only in (True, False):
        written = json.dumps(text, ensure_ascii=ascii_only)[1:-1]
        yield from (written, written.replace("/", "\\/"))
    yield repr(text)[1:-1]
    yield text.replace("\\", "\\\\").replace("'", "\\'")
    yield escape(text)


def _within_base64(data: bytes) -> Iterator[str]:
    """What stands in base64 of a longer text, such as ``user:password``, wherever it begins there:
    the signs that hold nothing but ``data``."""
    for before in range(3):
        whole = b64encode(bytes(before) + data)
        inner = whole[-(-8 * before // 6) : 8 * (before + len(data)) // 6].decode()
        yield from (inner, inner.translate(_URL_SAFE))
