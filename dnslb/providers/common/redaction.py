"""Redacts secrets from external text, in plain form and in common encodings. No I/O."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator
from html import escape
from urllib.parse import quote, quote_plus

REDACTED = "***"
SECRET_LINE_LENGTH_MIN = 8
_ENCODED_LENGTH_MIN = 4
_URL_SAFE_TABLE = str.maketrans("+/", "-_")


class Scrubber:
    """A callable that replaces ``secrets``, and their encoded forms, with ``***`` in a text."""

    def __init__(self, secrets: Iterable[str]) -> None:
        encodings = {form for secret in secrets if secret for form in _encoded_forms(secret)}
        # Replace the longest first, because one secret may contain another.
        self._patterns = sorted(encodings, key=lambda encoding: (-len(encoding), encoding))

    def __call__(self, text: str, *, is_cut: bool = False) -> str:
        """Return ``text`` with all secrets redacted.

        Set ``is_cut`` if the start of the text was truncated, so that it may begin in the middle of
        a secret.
        """
        if is_cut:
            text = text[self._leading_secret_length(text) :]
        for secret in self._patterns:
            text = text.replace(secret, REDACTED)
        return text

    def _leading_secret_length(self, text: str) -> int:
        """Return how many characters at the start of ``text`` could be the end of a secret that was
        cut in half.
        """
        lengths = range(min(len(text), max(map(len, self._patterns), default=0)), 0, -1)
        return next((n for n in lengths if any(s.endswith(text[:n]) for s in self._patterns)), 0)


def _encoded_forms(secret: str) -> Iterator[str]:
    """Yield the forms in which ``secret`` may appear in a text.

    These are the secret itself; its URL, JSON, HTML and `repr` escapes, nested up to two deep; its
    base64 and hex encodings; and the individual lines of a long secret such as a private key.
    """
    base_forms = {secret, *_escaped_forms(secret)}
    yield from base_forms
    for encoded_form in base_forms:
        yield from _escaped_forms(encoded_form)
    data = secret.encode(errors="surrogatepass")
    if len(data) >= _ENCODED_LENGTH_MIN:
        yield from (data.hex(), data.hex().upper())
        yield from _base64_fragments(data)
    yield from (line for line in secret.split() if len(line) >= SECRET_LINE_LENGTH_MIN)


def _escaped_forms(text: str) -> Iterator[str]:
    data = text.encode(errors="surrogatepass")
    for url_form in (quote(data, safe=""), quote(data), quote_plus(data)):
        yield url_form
        yield re.sub("%..", lambda match: match[0].lower(), url_form)
    for ascii_only in (True, False):
        json_form = json.dumps(text, ensure_ascii=ascii_only)[1:-1]
        yield from (json_form, json_form.replace("/", "\\/"))
    yield repr(text)[1:-1]
    yield text.replace("\\", "\\\\").replace("'", "\\'")
    yield escape(text)


def _base64_fragments(data: bytes) -> Iterator[str]:
    """Yield the ways in which ``data`` can appear when it is part of a longer base64-encoded text.

    An example is the password in an encoded ``user:password``. All three byte alignments are
    covered. Characters that also depend on the neighbouring bytes are left out.
    """
    for offset in range(3):
        base64_bytes = b64encode(bytes(offset) + data)
        fragment = base64_bytes[-(-8 * offset // 6) : 8 * (offset + len(data)) // 6].decode()
        yield from (fragment, fragment.translate(_URL_SAFE_TABLE))
