"""Masks a request's secrets in a reply that dnslb quotes. No I/O.

Many servers repeat the URL, a header or the body in an error, and a quoted error reaches the log,
the status, the metrics and the receivers. Apply a `Scrubber` after parsing the reply, whose syntax
it could damage, and before shortening the text, because half a secret is not recognized.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from urllib.parse import unquote

from dnslb.model.escapes import Span, decodings, find_in_decodings

REDACTED = "***"
TEXT_LENGTH_MAX = 32_768
"""More than any message quotes. Decoding a reply of many megabytes would delay failovers."""
_DISTINCTIVE_LENGTH_MIN = 8
"""A shorter part of a secret could also occur within an ordinary word."""
_ENCODED_LENGTH_MIN = 4
_URL_SAFE_TABLE = str.maketrans("+/", "-_")
_URL_WORD = re.compile(r"[^\W_]{3,}")
_TERM = re.compile(r"""[^\s"'(),<>]+""")
_CUT_ESCAPE_LENGTH_MAX = 16


class Scrubber:
    """A callable that replaces ``secrets``, and their encoded forms, with ``***`` in a text.

    ``urls`` are URLs of which any part may be the secret. Replies quote those parts separately and
    in any case, so every term that has one of their words is masked. Creating a scrubber is cheap;
    the encodings are computed at its first call.
    """

    def __init__(self, secrets: Iterable[str] = (), *, urls: Iterable[str] = ()) -> None:
        self._secrets = tuple(secrets)
        self._urls = tuple(urls)

    def including(self, secrets: Iterable[str]) -> Scrubber:
        """Return a scrubber that also masks ``secrets``."""
        return Scrubber((*self._secrets, *secrets), urls=self._urls)

    @cached_property
    def _url_words(self) -> set[str]:
        text = " ".join(re.sub(r"^(https?://[\w.-]+/|\w+://)", "", url) for url in self._urls)
        return set(_URL_WORD.findall(f"{text} {unquote(text)}"))

    @cached_property
    def _patterns(self) -> set[str]:
        secrets = set(self._secrets).union(*map(login_secrets, self._urls))
        secrets.update(word for word in self._url_words if len(word) >= _DISTINCTIVE_LENGTH_MIN)
        encodings = {form for secret in secrets if secret for form in _encoded_forms(secret)}
        # A part of a secret that looks like an escape is decoded with the rest of the reply.
        return {pattern for encoding in encodings for pattern in decodings(encoding)}

    def __call__(self, text: str, *, is_cut: bool = False) -> str:
        """Return ``text`` with all secrets redacted. It may be cut at `TEXT_LENGTH_MAX`.

        Set ``is_cut`` if the start of the text was truncated, so that it may begin in the middle of
        a secret.
        """
        if self._patterns:
            text = REDACTED.join(self._public_parts(text, is_cut=is_cut))
        return self._mask_url_terms(text) if self._urls else text

    def _public_parts(self, text: str, *, is_cut: bool) -> Iterator[str]:
        """Yield the texts around the secrets. Secrets that overlap count as one."""
        text = text[: 2 * TEXT_LENGTH_MAX]  # A secret may begin before the limit, and end after it.
        position = 0
        if is_cut:
            spans = find_in_decodings(text, self._find_cut_secrets)
            position = max((end for _, end in spans), default=0)
        for start, end in find_in_decodings(text, self._find_secrets):
            if start >= TEXT_LENGTH_MAX:
                break
            if start >= position:
                yield text[position:start]
            position = max(position, end)
        yield text[position:TEXT_LENGTH_MAX]

    def _find_secrets(self, text: str) -> Iterator[Span]:
        for pattern in self._patterns:
            end = 0
            while (start := text.find(pattern, end)) >= 0:
                end = start + len(pattern)
                yield start, end

    def _find_cut_secrets(self, text: str) -> Iterator[Span]:
        """Find the end of a secret at the start of ``text``, or after the rest of a cut escape."""
        first_word = text[:_CUT_ESCAPE_LENGTH_MAX].partition(" ")[0]
        for start in range(len(first_word) + 1):
            length_min = _ENCODED_LENGTH_MIN if start else 1
            head = text[start : start + length_min]
            if len(head) < length_min:
                return
            for pattern in self._patterns:
                index = pattern.find(head)
                while index >= 0 and not text.startswith(pattern[index:], start):
                    index = pattern.find(head, index + 1)
                if index >= 0:
                    yield start, start + len(pattern) - index

    def _mask_url_terms(self, text: str) -> str:
        words = {word.lower() for word in self._url_words}
        # A token may be joined to other letters, as in Telegram's /botTOKEN.
        fragments = [REDACTED, *(word for word in words if len(word) >= _DISTINCTIVE_LENGTH_MIN)]

        def mask(match: re.Match[str]) -> str:
            term = unquote(match[0]).lower()
            has_word = not words.isdisjoint(_URL_WORD.findall(term))
            return REDACTED if has_word or any(part in term for part in fragments) else match[0]

        return _TERM.sub(mask, text)


NO_SECRETS = Scrubber()


def command_scrubber(arguments: Iterable[str]) -> Scrubber:
    """Return a scrubber for the URLs in a command, such as curl, that may print their reply."""
    return Scrubber(urls=re.findall(r"""\w+://[^\s"']+""", " ".join(arguments)))


def header_secrets(value: str) -> Iterator[str]:
    """Yield the secrets in a header: its value, and any token, Basic password or cookie in it."""
    yield value
    scheme, _, credentials = value.partition(" ")
    if credentials:
        yield credentials
    if scheme.lower() == "basic":
        with suppress(ValueError):
            yield b64decode(credentials).decode().partition(":")[2]
    for parameter in re.findall(r'="?([^\s",;]+)', value):
        if len(parameter) >= _DISTINCTIVE_LENGTH_MIN:
            yield parameter


def login_secrets(url: str) -> Iterator[str]:
    """Yield the password of a URL's login, if it has one, and the Basic token for that login."""
    if match := re.match(r"\w+://([^/?#]*)@", url):
        user, _, password = map(unquote, match[1].partition(":"))
        yield password
        yield b64encode(f"{user}:{password}".encode(errors="surrogatepass")).decode()


def _encoded_forms(secret: str) -> Iterator[str]:
    """Yield the forms in which ``secret`` may appear in a text.

    These are the secret itself; its base64 and hex encodings; its lower case, as in a host name;
    and the individual lines of a long secret such as a private key. Each may also be escaped.
    """
    yield secret
    data = secret.encode(errors="surrogatepass")
    if len(data) >= _ENCODED_LENGTH_MIN:
        yield from (data.hex(), data.hex().upper())
        yield from _base64_fragments(data)
    if len(secret) >= _DISTINCTIVE_LENGTH_MIN:
        yield secret.lower()
    yield from (line for line in secret.split() if len(line) >= _DISTINCTIVE_LENGTH_MIN)


def _base64_fragments(data: bytes) -> Iterator[str]:
    """Yield the ways in which ``data`` can appear when it is part of a longer base64-encoded text.

    An example is the password in an encoded ``user:password``. All three byte alignments are
    covered. Characters that also depend on the neighbouring bytes are left out.
    """
    for offset in range(3):
        base64_bytes = b64encode(bytes(offset) + data)
        fragment = base64_bytes[-(-8 * offset // 6) : 8 * (offset + len(data)) // 6].decode()
        yield from (fragment, fragment.translate(_URL_SAFE_TABLE))
