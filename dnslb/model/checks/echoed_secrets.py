"""Masks a check's own secrets in its result, where a command or a server may have repeated them.

dnslb cannot know which argument, parameter or word of ``send`` is the secret. So each of them
counts, unless it is short or has a form that is usually public, such as an option's name.
"""

import re
import shlex
from collections.abc import Collection, Iterator
from functools import partial

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.escapes import Span, decodings, find_in_decodings
from dnslb.model.path_tokens import is_token, split_parameters
from dnslb.model.redaction import REDACTED, Scrubber, header_secrets
from dnslb.model.sanitize_text import single_line

_SECRET_LENGTH_MIN = 6
"""Masking shorter values would hide thresholds, status codes and ordinary words."""
_INNER_PIECE_LENGTH_MIN = 12
"""A shorter piece from the middle of a secret could be an ordinary word."""
_PUBLIC_WORD_RE = re.compile(
    r"""
      --[a-z-]+                      # an option's name
    | (?!.*\d{6}) [\d.,:%~@-]+       # thresholds, a port or an IPv4 address
    | (/[a-z._-]{1,15})+ /?          # a plain path
    | HTTP/[\d.]+ | WARNING | CRITICAL | UNKNOWN
    """,
    re.VERBOSE,
)
_OPTION_PREFIX_RE = re.compile(r"\A(--[a-z-]+=|-[A-Za-z]=?)")
_URL_RE = re.compile(
    r"(?P<before>.*?)[a-z]+://((?P<login>[^/?]*)@)?[^/?,;]*(?P<path>[^?]*)\??(?P<query>.*)"
)
_SEPARATOR_RE = re.compile(r"""[=:;,&?@"'(){}\[\]<>]""")


def redact_reason(monitor: Monitor, reason: Reason) -> Reason:
    """Return ``reason`` with ``***`` for the check's secrets, or itself if it has none."""
    detail = redact_detail(monitor, reason.detail)
    leads_to = _mask(monitor, reason.leads_to)
    redirected_to = _mask(monitor, reason.redirected_to)
    if (detail, leads_to, redirected_to) == (reason.detail, reason.leads_to, reason.redirected_to):
        return reason
    return reason._replace(detail=detail, leads_to=leads_to, redirected_to=redirected_to)


def redact_detail(monitor: Monitor, detail: str) -> str:
    """Mask the check's secrets in a `Reason.detail`, or in a text that is appended to one.

    Checks put a server's text in double quotes. What precedes them is dnslb's own wording, which
    must stay as it is, because the scheduler recognizes some reasons by it.
    """
    if monitor.protocol == EXEC:
        return _mask(monitor, detail)
    own_text, quote, rest = detail.partition('"')
    return own_text + quote + _mask(monitor, rest)


def _mask(monitor: Monitor, text: str) -> str:
    if not text:
        return text
    fields = [single_line(field) for field in _secret_fields(monitor)]
    for field in fields:
        # A passphrase may consist of words that are each too short to count.
        if " " in field and len(field) > _SECRET_LENGTH_MIN:
            text = text.replace(field, REDACTED)
    if not (secrets := _secret_values(monitor, fields)):
        return text
    forms = {form for secret in secrets for form in decodings(secret)}
    public_parts = []
    position = 0
    for start, end in find_in_decodings(text, partial(_find_pieces, forms)):
        if text[start:end] in _server_names(monitor):
            continue
        if start >= position:
            public_parts.append(text[position:start])
        position = max(position, end)
    # The scrubber adds the encodings of whole secrets, such as base64.
    return Scrubber(secrets)(REDACTED.join((*public_parts, text[position:])))


def _secret_fields(monitor: Monitor) -> Iterator[str]:
    """Yield the settings of a check that may contain a secret."""
    if monitor.protocol == EXEC:
        yield from shlex.split(monitor.path)[1:]
    elif monitor.protocol in HTTP_PROTOCOLS:
        location, _, parameters = split_parameters(monitor.path)
        yield from filter(is_token, location.split("/"))
        yield from _query_values(parameters)
    yield monitor.send
    if monitor.password is not None:
        yield monitor.password.value
    if monitor.http is not None:
        for _, header in monitor.http.headers:
            yield from header_secrets(header.value)


def _server_names(monitor: Monitor) -> str:
    """Return the server's address and host names as one text, no part of which is secret."""
    return f"{monitor.host_port} www.{monitor.host_header or ''}"


def _secret_values(monitor: Monitor, fields: Collection[str]) -> set[str]:
    """Return the words of ``fields``, and the parts of those, that may be a secret."""
    server_re = rf"\{{host\}}|\{{port\}}|{re.escape(monitor.host)}"
    words = (word for field in fields for word in field.split())
    values = {
        piece
        for word in words
        for value in _values_in(word)
        for piece in re.split(server_re, value)
    }
    values.update([part for value in values for part in _SEPARATOR_RE.split(value)])
    return {
        value
        for value in values
        if len(value) >= _SECRET_LENGTH_MIN
        and value not in _server_names(monitor)
        and not _PUBLIC_WORD_RE.fullmatch(value)
    }


def _values_in(word: str) -> Iterator[str]:
    """Yield a word without an option's name, or the parts of a URL other than its host."""
    if _PUBLIC_WORD_RE.fullmatch(word):
        return
    word = _OPTION_PREFIX_RE.sub("", word)
    if (url := _URL_RE.fullmatch(word)) is None:
        yield word
        return
    yield from (url["before"], url["login"] or "")
    if not _PUBLIC_WORD_RE.fullmatch(url["path"]):
        yield from url["path"].split("/")
    yield from _query_values(url["query"])


def _query_values(query: str) -> Iterator[str]:
    """Yield the value of each parameter, with its name if the value alone is too short to count."""
    for parameter in query.split("&"):
        value = parameter.partition("=")[2]
        yield value if len(value) >= _SECRET_LENGTH_MIN else parameter


def _find_pieces(secrets: Collection[str], text: str) -> Iterator[Span]:
    """Find each secret in ``text``, or what is left of it after a cut at one or both ends."""
    all_secrets = "\n".join(secrets)
    end = 0
    for start in range(len(text)):
        end = max(end, start)
        while end < len(text) and text[start : end + 1] in all_secrets:
            end += 1
        if _is_revealing(secrets, text, start, end):
            yield start, end


def _is_revealing(secrets: Collection[str], text: str, start: int, end: int) -> bool:
    """Return whether ``text[start:end]``, which occurs in a secret, is more than a coincidence."""
    piece = text[start:end]
    before = text[:start][-1:]
    after = text[end : end + 1]
    if len(piece) < _SECRET_LENGTH_MIN:
        is_cut_word = bool(piece) and after == "…" and not before.isalnum()
        return is_cut_word and any(secret.startswith(piece) for secret in secrets)
    if len(piece) >= _INNER_PIECE_LENGTH_MIN or piece in secrets:
        return True
    is_head = not after.isalnum() and any(secret.startswith(piece) for secret in secrets)
    is_tail = not before.isalnum() and any(secret.endswith(piece) for secret in secrets)
    return is_head or is_tail
