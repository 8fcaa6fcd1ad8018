"""Replaces the parts of a check that may be secret, such as a URL's query, with a digest.

The digest keeps different checks apart, and is the same on every member and after a restart. It
cannot be keyed, because members need not share a secret, so it would confirm a correct guess of a
weak password. The metrics, which need no login, therefore omit it.

Redacting a result again does not change it, so a replay of the journal computes the same ids.
"""

import re
import shlex

from dnslb.model.fingerprint import digest_of
from dnslb.model.path_tokens import TOKEN_LENGTH_MIN, is_token, split_parameters

CACHE_BUSTER = "dnslb-unique"
"""The query parameter that gets a new value in each request. It is no secret."""
_MARKER = "redacted"
_DIGEST_BYTES = 4
_REDACTED_RE = re.compile(rf"{_MARKER}-[0-9a-f]{{{2 * _DIGEST_BYTES}}}")
_DIGEST_IN_TEXT_RE = re.compile(rf"(?<=[?;/ ]{_MARKER})-[0-9a-f]{{1,{2 * _DIGEST_BYTES}}}\b")
"""Also matches a digest at which a message was cut off."""
_LONG_SEGMENT_RE = re.compile(rf"[^/]{{{TOKEN_LENGTH_MIN},}}")
_PUBLIC_ARGUMENT_RE = re.compile(r"\{host\}|\{port\}|-[A-Za-z]")
_SHOWN_LENGTH_MAX = 900
"""Leaves room for the digest within the length limits of a path and a command."""


def redact_value(text: str) -> str:
    """Return the placeholder for a secret, such as ``redacted-1f0c9a7e``."""
    if _REDACTED_RE.fullmatch(text):
        return text
    return f"{_MARKER}-{digest_of(text, _DIGEST_BYTES).hex()}"


def redact_path(path: str) -> str:
    """Return an HTTP request's path with placeholders for its tokens and for its parameters."""
    location, separator, parameters = split_parameters(path)
    shown = _LONG_SEGMENT_RE.sub(_redact_segment, location)
    if shown != location and len(shown) > _SHOWN_LENGTH_MAX:
        shown = f"/{redact_value(location)}"
    if parameters in ("", CACHE_BUSTER):
        return f"{shown}{separator}{parameters}"
    secret = parameters.removesuffix(f"&{CACHE_BUSTER}")
    if separator == ";":
        secret = secret.removesuffix(f"?{CACHE_BUSTER}")
    return (
        f"{shown[:_SHOWN_LENGTH_MAX]}{separator}{redact_value(secret)}{parameters[len(secret) :]}"
    )


def _redact_segment(match: re.Match[str]) -> str:
    return redact_value(match[0]) if is_token(match[0]) else match[0]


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
