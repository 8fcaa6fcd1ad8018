"""Request and response types for dnslb's HTTP servers, and request routing."""

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from urllib.parse import parse_qs, unquote, urlsplit

import trio

from dnslb.net.listeners import PeerIdentity

TEXT = "text/plain; charset=utf-8"
JSON_MEDIA_TYPE = "application/json"
SSE_TYPE = "text/event-stream"
type Headers = tuple[tuple[str, str], ...]
"""The name and value of each additional response header."""

# Matches a valid HTTP header name (a "token" in RFC 9110 5.6.2).
_HEADER_NAME_PATTERN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_HEADER_VALUE = re.compile(r"[\x21-\x7e\x80-\xff](?:[\t\x20-\x7e\x80-\xff]*[\x21-\x7e\x80-\xff])?|")
# Handlers may not set these headers: the server controls framing and connection reuse.
_FRAMING_HEADERS = frozenset({"connection", "content-length", "content-type", "transfer-encoding"})


class HttpError(Exception):
    """Raised by a handler to respond with an error status and a one-line message."""

    def __init__(self, status: int, message: str = "", headers: Headers = ()) -> None:
        super().__init__(message or reason_phrase(status))
        self.status = status
        self.headers = headers


async def _never_left() -> bool:
    return False


@dataclass(frozen=True, slots=True)
class ServerRequest:
    """An HTTP request that was read completely and is within all limits."""

    method: str
    path: str
    """The path as sent, still percent-encoded. See `segments` for the decoded form."""
    query: str = ""
    headers: Mapping[str, str] = field(default=frozendict(), repr=False)
    """The headers, with lowercase names. Repeated values are joined by ", " (RFC 9110 5.2)."""
    body: bytes = field(default=b"", repr=False)
    peer: PeerIdentity = PeerIdentity()
    stop_event: trio.Event = field(default_factory=trio.Event, compare=False, repr=False)
    """Set when the server shuts down; long-running handlers should then finish."""
    has_left: Callable[[], Awaitable[bool]] = field(default=_never_left, compare=False, repr=False)
    """Returns whether the client has gone. One that has only stopped sending is still there."""

    @property
    def segments(self) -> tuple[str, ...]:
        """The path's segments, each percent-decoded separately."""
        return tuple(unquote(part, errors="strict") for part in self.path.split("/")[1:])

    @property
    def parameters(self) -> dict[str, str]:
        """The query parameters; if one is repeated, the last value wins.

        Raises `HttpError` 400 if the query string is invalid or has more than 64 fields.
        """
        try:
            query = parse_qs(self.query, keep_blank_values=True, errors="strict", max_num_fields=64)
        except ValueError as error:
            raise HttpError(400, "Invalid query string.") from error
        return {name: values[-1] for name, values in query.items()}


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response with a complete or streamed body.

    If ``body`` is an async iterator, it is streamed until it ends, the client disconnects or a
    write times out. Each item must be self-contained (a whole event), because ``heartbeat`` is sent
    between items after ``heartbeat_s`` idle seconds. An invalid status or header raises ValueError.
    """

    status: int = 200
    body: bytes | AsyncIterator[bytes] = b""
    content_type: str = JSON_MEDIA_TYPE
    headers: Headers = ()
    heartbeat: bytes = b""
    heartbeat_s: float = 0.0

    def __post_init__(self) -> None:
        if not 200 <= self.status <= 599:
            raise ValueError(f"a response status must be between 200 and 599, not {self.status}")
        if self.status in {204, 304} and self.body != b"":
            raise ValueError(f"a response with status {self.status} must have no body")
        for name, value in (*self.headers, ("content-type", self.content_type)):
            if not _HEADER_NAME_PATTERN.fullmatch(name) or not _HEADER_VALUE.fullmatch(value):
                raise ValueError(f"not a header: {name!r}: {value!r}")
        for name, _value in self.headers:
            if name.lower() in _FRAMING_HEADERS:
                raise ValueError(
                    f"a handler must not set the {name} header; it is set by the server"
                )
        if self.heartbeat and self.heartbeat_s <= 0:
            raise ValueError("heartbeat_s must be above 0 when a heartbeat is set")

    @classmethod
    def text(cls, status: int, sentence: str, headers: Headers = ()) -> Response:
        """Return a response with one line of plain text."""
        return cls(status, sentence.encode() + b"\n", TEXT, headers)


type Handler = Callable[[ServerRequest], Awaitable[Response]]
"""Handles one request.

It may raise `HttpError`; any other exception is a bug and results in a 500.
"""


def reason_phrase(status: int) -> str:
    """Return the reason phrase for a status code, or "" if it has no registered one."""
    try:
        return HTTPStatus(status).phrase
    except ValueError:
        return ""


def split_target(target: bytes) -> tuple[str, str]:
    """Split a request target in origin, absolute or asterisk form (RFC 9112 3.2) into path and
    query.

    Raises ValueError for any other form, and for a path that is not valid UTF-8.
    """
    if not target.isascii():
        raise ValueError("The request target is not ASCII.")
    text = target.decode("ascii")
    if re.match(r"https?://", text, re.IGNORECASE):
        parts = urlsplit(text)
        path = parts.path or "/"
        query = parts.query
    else:
        path, _, query = text.partition("?")
    if path != "*" and not path.startswith("/"):
        raise ValueError("The request target is not a path.")
    try:
        unquote(path, errors="strict")
    except UnicodeDecodeError as error:
        raise ValueError("The path is not UTF-8.") from error
    return path, query


class Router:
    """A handler that dispatches requests to other handlers by method and path.

    A path that ends in ``/*`` matches everything below it, and the longest match wins. HEAD
    requests use the GET handler. Raises `HttpError` 404, or 405 with the allowed methods.
    """

    def __init__(self, handlers_by_route: Mapping[tuple[str, str], Handler]) -> None:
        self._handlers_by_path: dict[str, dict[str, Handler]] = {}
        for (method, path), handler in handlers_by_route.items():
            if not path.startswith("/"):
                raise ValueError(f"a path must begin with a slash: {path!r}")
            self._handlers_by_path.setdefault(path, {})[method] = handler

    async def __call__(self, request: ServerRequest) -> Response:
        by_method = self._find_handlers(request.path)
        if by_method is None:
            raise HttpError(404, "Not found.")
        method = "GET" if request.method == "HEAD" else request.method
        handler = by_method.get(method)
        if handler is None:
            allowed_methods = {*by_method, *(["HEAD"] if "GET" in by_method else [])}
            methods = ", ".join(sorted(allowed_methods))
            raise HttpError(405, f"Method not allowed; use {methods}.", (("allow", methods),))
        return await handler(request)

    def _find_handlers(self, path: str) -> dict[str, Handler] | None:
        handlers_by_method = self._handlers_by_path.get(path)
        while handlers_by_method is None and path:
            path = path.rpartition("/")[0]
            handlers_by_method = self._handlers_by_path.get(f"{path}/*")
        return handlers_by_method
