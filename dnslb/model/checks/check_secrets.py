"""Replaces the parts of a check that may be secret, such as a URL's query, with a digest.

The digest keeps different checks apart, and is the same on every member and after a restart. It
cannot be keyed, because members need not share a secret, so it would confirm a correct guess of a
weak password. The metrics, which need no login, therefore omit it.

Redacting a result again does not change it, so a replay of the journal computes the same ids.
"""

from __future__ import annotations

import re
import shlex

from dnslb.model.fingerprint import digest_of

CACHE_BUSTER = "dnslb-unique"
"""The query parameter that gets a new value in each request. It is no secret."""
_MARKER = "redacted"
_DIGEST_BYTES = 4
_REDACTED_RE = re.compile(rf"{_MARKER}-[0-9a-f]{{{2 * _DIGEST_BYTES}}}")
_DIGEST_IN_TEXT_RE = re.compile(rf"(?<=[? ]{_MARKER})-[0-9a-f]{{1,{2 * _DIGEST_BYTES}}}\b")
"""Also matches a digest at which a message was cut off."""
_PUBLIC_ARGUMENT_RE = re.compile(r"\{host\}|\{port\}|-[A-Za-z]")
_SHOWN_LENGTH_MAX = 900
"""Leaves room for the digest within the length limits of a path and a command."""


def redact_value(text: str) -> str:
    """Return the placeholder for a secret, such as ``redacted-1f0c9a7e``."""
    if _REDACTED_RE.fullmatch(text):
        return text
    return f"{_MARKER}-{digest_of(text, _DIGEST_BYTES).hex()}"


def redact_query(path: str) -> str:
    """Return a request's path with a placeholder for its query."""
    location, _, query = path.partition("?")
    if query in ("", CACHE_BUSTER):
        return path
    secret = query.removesuffix(f"&{CACHE_BUSTER}")
    return f"{location[:_SHOWN_LENGTH_MAX]}?{redact_value(secret)}{query[len(secret) :]}"


def redact_arguments(command: str) -> str:
    """Return a valid command with a placeholder for its arguments.

    A command stays as it is if it has only one-letter options, ``{host}`` and ``{port}``.
    """
    program, *arguments = shlex.split(command)
    if all(map(_PUBLIC_ARGUMENT_RE.fullmatch, arguments)):
        return command
    # The command must still begin with the slash that ends the URL's host.
    quoted_program = f"/{shlex.quote(program[1:])}"
    if len(quoted_program) > _SHOWN_LENGTH_MAX:
        quoted_program = "/..."
    return f"{quoted_program} {redact_value(shlex.join(arguments))}"


def without_digests(text: str) -> str:
    """Return a URL or a message with a bare ``redacted`` for each placeholder."""
    return _DIGEST_IN_TEXT_RE.sub("", text) if _MARKER in text else text
