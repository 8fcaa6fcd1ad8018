"""Requests to the Kubernetes API server and its responses, for any kind of object. No I/O."""

from collections.abc import Mapping
from typing import Any, NamedTuple, NoReturn, Protocol

import msgspec

from dnslb.errors import KubernetesError, KubernetesInvalidResponse
from dnslb.model.redaction import Scrubber
from dnslb.model.sanitize_text import single_line, truncate

BYTES_MAX = 10 * 1024 * 1024
"""The response size limit. An object has at most 1.5 MiB, and a JSON escape takes six bytes."""
_MESSAGE_CHARS_MAX = 400
_decoder = msgspec.json.Decoder(dict[str, Any])


class ApiResponse(NamedTuple):
    """An HTTP response from the API server."""

    status: int
    body: bytes
    retry_after: str = ""
    """The Retry-After header, or "" if absent."""


class Request(Protocol):
    """One API request. Its `str` describes the request for messages, and is safe to log."""

    @property
    def verb(self) -> str:
        """The RBAC name of the operation, such as "list"."""

    @property
    def writes(self) -> bool: ...

    @property
    def target(self) -> str:
        """The URL path and query. A watch needs a query, to which it appends its parameters."""

    def raise_failure(self, answer: ApiResponse) -> NoReturn:
        """Raise the `KubernetesError` subclass that matches an unsuccessful response."""


def parse_json_object(body: bytes) -> dict[str, Any]:
    """Parse a response body. Raises `KubernetesInvalidResponse` unless it is a JSON object."""
    if len(body) > BYTES_MAX:
        raise KubernetesInvalidResponse(
            f"The API server's response is larger than {BYTES_MAX} bytes."
        )
    try:
        return _decoder.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as e:
        raise KubernetesInvalidResponse(
            f"The API server's response is not a JSON object: {e}"
        ) from e


def text_field(mapping: object, key: str) -> str | None:
    """Return the non-empty string under ``key`` of a JSON object, or None."""
    value = mapping.get(key) if isinstance(mapping, Mapping) else None
    return value if isinstance(value, str) and value else None


def error_message(body: bytes) -> str:
    """Return the message of a Status response, or the start of any other response body."""
    try:
        text = text_field(parse_json_object(body), "message")
    except KubernetesError:
        text = body[: _MESSAGE_CHARS_MAX * 4].decode("utf-8", "replace")
    return as_sentence(text or "") or "nothing."


def mask_error_body(body: bytes, scrub: Scrubber) -> bytes:
    """Mask the part of a failed response that `error_message` quotes."""
    try:
        status = parse_json_object(body)
    except KubernetesInvalidResponse:
        return scrub(body.decode(errors="replace")).encode()
    message = text_field(status, "message") or ""
    masked = scrub(message)
    return body if masked == message else msgspec.json.encode({**status, "message": masked})


def mask_watch_line(line: bytes, scrub: Scrubber) -> bytes:
    """Mask the message of an ERROR event, and return any other line unchanged."""
    if b'"ERROR"' not in line:
        return line
    try:
        event = parse_json_object(line)
    except KubernetesInvalidResponse:
        return line  # Its reader reports that, without quoting it.
    if event.get("type") != "ERROR" or not (message := text_field(event.get("object"), "message")):
        return line
    event["object"]["message"] = scrub(message)
    return msgspec.json.encode(event)


def as_sentence(text: str) -> str:
    """Return ``text`` as one printable line of bounded length that ends with a period."""
    line = truncate(single_line(text[: _MESSAGE_CHARS_MAX * 2]), _MESSAGE_CHARS_MAX)
    return line if not line or line.endswith((".", "…", "!")) else line + "."
