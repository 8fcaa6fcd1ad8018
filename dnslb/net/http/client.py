"""The HTTP client of dnslb: TLS, proxies, limits, and failures as sentences for an operator.

It follows no redirect, so credentials go only to the host that they are for. It unpacks no answer,
so the size of each can be limited. No connection stays open after it was given up.
"""

from __future__ import annotations

import errno
import os
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import httpx
import trio

from dnslb import __version__
from dnslb.errors import DnslbError
from dnslb.net.tls import handshake_sentence, hung_up_sentence, is_hang_up

CLOSE_S_MAX = 1.0
_HEADERS = {"User-Agent": f"dnslb/{__version__}", "Accept-Encoding": "identity"}
# A long poll is silent for long. The kernel finds out within half a minute if the server is gone.
_KEEP_ALIVE = [
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPIDLE", 4), 10),
    (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPINTVL", 5), 5),
    (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPCNT", 6), 4),
]


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    """Names of headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class HttpFailure(DnslbError):
    """There is no whole answer. The message says why, but not who was asked.

    ``sent``: the server may have got the request, or a part of it. ``partial``: what has come of
    the answer, if it has begun. ``by_proxy``: the proxy refuses, or cannot be used.
    """

    def __init__(
        self,
        sentence: str,
        *,
        sent: bool = False,
        partial: HttpAnswer | None = None,
        by_proxy: bool = False,
    ) -> None:
        super().__init__(sentence)
        self.sent = sent
        self.partial = partial
        self.by_proxy = by_proxy


class TooSlow(HttpFailure):
    """The time that the answer was given is over."""


class TooLarge(HttpFailure):
    """The answer has more bytes than it may have. Its rest was not read."""


class _Stale(HttpFailure):
    """An open connection failed when it was used again: the server may just have closed it."""


class HttpClient:
    """Requests to one service.

    ``context``: None trusts nobody, which is enough for plain HTTP. ``shows_certificate``: the
    server gets a certificate of ours, and may refuse it. ``proxy``: what `proxy_for` returns.
    ``idle_s_max``: for so long an idle connection is kept; None: until the server closes it.
    """

    def __init__(
        self,
        context: ssl.SSLContext | None = None,
        *,
        shows_certificate: bool = False,
        proxy: str | None = None,
        connections_max: int = 1,
        connect_s_max: float | None = None,
        idle_s_max: float | None = None,
    ) -> None:
        self._context = context or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._shows_certificate = shows_certificate
        self._proxy = proxy
        self._limits = httpx.Limits(max_connections=connections_max, keepalive_expiry=idle_s_max)
        self._timeout = httpx.Timeout(None, connect=connect_s_max, pool=connect_s_max)
        self._client: httpx.AsyncClient | None = None

    async def use(self, context: ssl.SSLContext) -> None:
        """For renewed certificates. If ``context`` is another one, it closes all connections."""
        if context is not self._context:
            self._context = context
            await self.aclose()

    async def aclose(self) -> None:
        """Closes all connections. Running requests fail, and later ones connect again."""
        client, self._client = self._client, None
        if client is not None:
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await client.aclose()

    def request(
        self,
        method: str,
        url: str | httpx.URL,
        *,
        headers: Mapping[str, str] = {},
        content: bytes | None = None,
        server_name: str | None = None,
    ) -> httpx.Request:
        """For `ask` and `open`. ``server_name``: the name in the server's certificate, if it is not
        the host of ``url``. Raises `HttpFailure`."""
        extensions = {} if server_name is None else {"sni_hostname": server_name}
        try:
            return self._opened().build_request(
                method, url, headers=headers, content=content, extensions=extensions
            )
        except (httpx.InvalidURL, UnicodeError) as error:
            raise HttpFailure(_one_line(error)) from error

    async def ask(
        self,
        request: httpx.Request,
        *,
        s_max: float,
        bytes_max: int,
        head_s_max: float = float("inf"),
        may_connect: bool = True,
        may_repeat: bool = False,
        on_sent: Callable[[], None] = lambda: None,
    ) -> HttpAnswer:
        """The whole answer, whatever its status. Raises `HttpFailure`.

        ``may_connect``: if not, only an open connection is used. ``may_repeat``: the server may get
        the request twice. So it is sent again if the server closes an idle connection at the very
        moment at which it is used again. ``on_sent`` is called when all of the request has left.
        """
        exchange = Exchange(request, bytes_max, self._shows_certificate, may_connect, on_sent)
        with trio.move_on_after(s_max):
            try:
                return await self._ask(exchange, head_s_max)
            except _Stale:
                if not may_repeat:
                    raise
            exchange = Exchange(request, bytes_max, self._shows_certificate, may_connect, on_sent)
            return await self._ask(exchange, head_s_max)
        what = "answer" if exchange.partial is None else "whole answer"
        raise exchange.failure(TooSlow, f"no {what} within {s_max:g} s")

    async def _ask(self, exchange: Exchange, head_s_max: float) -> HttpAnswer:
        async with self._run(exchange, head_s_max):
            return await exchange.whole()

    @asynccontextmanager
    async def open(
        self, request: httpx.Request, *, head_s_max: float, bytes_max: int
    ) -> AsyncIterator[Exchange]:
        """An answer whose head has arrived, and whose body may take long. ``bytes_max``: of a line,
        or of the whole answer. Raises `HttpFailure`."""
        exchange = Exchange(request, bytes_max, self._shows_certificate)
        async with self._run(exchange, head_s_max):
            yield exchange

    @asynccontextmanager
    async def _run(self, exchange: Exchange, head_s_max: float) -> AsyncIterator[None]:
        try:
            with trio.move_on_after(head_s_max) as scope:
                await exchange.begin(self._opened())
            if scope.cancelled_caught:
                raise exchange.failure(TooSlow, f"no answer within {head_s_max:g} s")
            yield
        finally:
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await exchange.aclose()

    def _opened(self) -> httpx.AsyncClient:
        if self._client is None:
            self._client = httpx.AsyncClient(
                transport=self._transport(),
                headers=_HEADERS,
                timeout=self._timeout,
                trust_env=False,
                follow_redirects=False,
            )
        return self._client

    def _transport(self) -> httpx.AsyncHTTPTransport:
        proxy = None
        try:
            if self._proxy is not None:
                own_context = self._context if self._proxy.startswith("https:") else None
                proxy = httpx.Proxy(self._proxy, ssl_context=own_context)
            # httpx would read the environment by itself, and raise for what it does not understand.
            return httpx.AsyncHTTPTransport(
                verify=self._context,
                trust_env=False,
                limits=self._limits,
                proxy=proxy,
                socket_options=_KEEP_ALIVE,
            )
        except (httpx.InvalidURL, ValueError) as error:
            sentence = "the proxy that the environment names has no valid URL"
            raise HttpFailure(sentence, by_proxy=True) from error
        except ImportError as error:
            sentence = "the environment names a SOCKS proxy, which needs the package socksio"
            raise HttpFailure(sentence, by_proxy=True) from error


class _WouldConnect(Exception):
    """A new connection would have to be made, which was not allowed."""


class Exchange:
    """One request and its answer, as far as it has come. ``status`` and ``headers`` (their names in
    lower case) are known once it is open."""

    def __init__(
        self,
        request: httpx.Request,
        bytes_max: int,
        shows_certificate: bool,
        may_connect: bool = True,
        on_sent: Callable[[], None] = lambda: None,
    ) -> None:
        self.status = 0
        self.headers: Mapping[str, str] = {}
        self._request = request
        self._bytes_max = bytes_max
        self._shows_certificate = shows_certificate
        self._may_connect = may_connect
        self._on_sent = on_sent
        self._has_connected = self._is_sent = False
        self._streams: list[Any] = []
        self._response: httpx.Response | None = None
        self._pieces: AsyncIterator[bytes]
        self._rest = bytearray()
        self._looked_at = 0

    @property
    def partial(self) -> HttpAnswer | None:
        """What has come and was not taken."""
        if self._response is None:
            return None
        return HttpAnswer(self.status, self.headers, bytes(self._rest))

    def failure(
        self, kind: type[HttpFailure], sentence: str, *, by_proxy: bool = False
    ) -> HttpFailure:
        return kind(sentence, sent=self._is_sent, partial=self.partial, by_proxy=by_proxy)

    async def begin(self, client: httpx.AsyncClient) -> None:
        """Returns when the head of the answer has come."""
        self._request.extensions = {**self._request.extensions, "trace": self._note}
        with self._translated():
            response = await client.send(self._request, stream=True)
        self.status = response.status_code
        self.headers = {name.lower(): value for name, value in response.headers.items()}
        self._pieces = response.aiter_raw()
        self._response = response

    async def whole(self) -> HttpAnswer:
        """Reads the rest of the answer, and returns all that was not taken."""
        while await self._receive():
            pass
        return HttpAnswer(self.status, self.headers, bytes(self._rest))

    async def line(self) -> bytes | None:
        """Takes the next line, without its end; None if no complete one will come."""
        while (end := self._rest.find(b"\n", self._looked_at)) < 0:
            self._looked_at = len(self._rest)
            if not await self._receive():
                return None
        line = bytes(self._rest[:end])
        del self._rest[: end + 1]
        self._looked_at = 0
        return line

    async def _receive(self) -> bool:
        """Waits for more of the answer; False at its end."""
        with self._translated():
            piece = await anext(self._pieces, None)
        if piece is None:
            return False
        self._rest += piece
        if len(self._rest) > self._bytes_max:
            raise self.failure(TooLarge, f"more than {self._bytes_max} bytes at once")
        return True

    async def aclose(self) -> None:
        """The connection can be used again if the answer was read to its end."""
        # The request refers to this object, which would wait for the garbage collector.
        self._request.extensions.pop("trace", None)
        if self._response is None:
            return
        # httpx nests generators, and closes only the outermost. If reading goes on, all end: with
        # the answer, or cancelled as soon as the next byte has to be waited for.
        with trio.CancelScope() as scope, suppress(httpx.HTTPError, httpx.StreamError):
            scope.cancel()
            while await anext(self._pieces, None) is not None:
                pass
        await self._response.aclose()

    async def _note(self, event: str, info: Mapping[str, Any]) -> None:
        """Gets what httpcore tells of the request (its trace extension)."""
        step = event.partition(".")[2]
        if step == "connect_tcp.started":
            if not self._may_connect:
                raise _WouldConnect
            self._has_connected = True
        elif step == "connect_tcp.complete":
            self._streams.append(info["return_value"])
        elif step == "start_tls.failed":
            # httpcore closes the connection if the handshake fails, but leaves it to the garbage
            # collector if the handshake is cancelled.
            with trio.CancelScope(shield=True):
                for stream in self._streams:
                    await stream.aclose()
        elif step == "send_request_headers.started" and info["request"].method != b"CONNECT":
            self._is_sent = True
        elif step == "send_request_body.complete" and self._is_sent:
            self._on_sent()

    @contextmanager
    def _translated(self) -> Iterator[None]:
        """Turns exceptions of httpx into `HttpFailure`."""
        try:
            yield
        except _WouldConnect as error:
            sentence = "the server closed the connection before the request"
            raise self.failure(HttpFailure, sentence) from error
        except httpx.TimeoutException as error:
            limit_s = self._request.extensions["timeout"]["connect"]
            raise self.failure(HttpFailure, f"no connection within {limit_s:g} s") from error
        except _FAILURES as error:
            is_stale = not self._has_connected and isinstance(error, _ENDS)
            tls = self._request.url.scheme == "https"
            raise self.failure(
                _Stale if is_stale else HttpFailure,
                _sentence(error, tls, self._shows_certificate),
                by_proxy=isinstance(error, httpx.ProxyError),
            ) from error


# What a request with httpx can raise. The last one: for a host name that cannot be encoded.
_FAILURES = (httpx.HTTPError, httpx.InvalidURL, httpx.StreamError, UnicodeError)
_ENDS = (httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError)
_HANG_UPS = frozenset({None, errno.ECONNRESET, errno.EPIPE, errno.ECONNABORTED})
_CUT_OFF = ("disconnected", "peer closed connection")  # as h11 and httpcore put it
_LENGTH_MAX = 200


def _sentence(error: Exception, tls: bool, shows_certificate: bool) -> str:
    """What went wrong. By ``tls``, a hang-up may be about our certificate, if we showed one."""
    if not isinstance(error, httpx.TransportError):
        return _one_line(error)
    if isinstance(error, httpx.ProxyError):
        return f"the proxy answers {_one_line(error)}"
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLError):
            if not is_hang_up(cause):
                return handshake_sentence(error)
        elif isinstance(cause, socket.gaierror):
            return "the host name cannot be resolved"
        elif isinstance(cause, OSError) and cause.errno not in _HANG_UPS:
            return os.strerror(cause.errno or 0).lower()
    if tls and isinstance(error, httpx.ConnectError):
        why = "; it may have refused our certificate" if shows_certificate else ""
        return f"{handshake_sentence(error)}{why}"
    if not isinstance(error, httpx.RemoteProtocolError) or any(w in str(error) for w in _CUT_OFF):
        if tls and shows_certificate:
            return hung_up_sentence()
        why = "" if tls else "; it may expect https"
        return f"the server hung up before its answer was whole{why}"
    return _one_line(error)


def _causes(error: BaseException) -> Iterator[BaseException]:
    """The error, what caused it, and what is in groups among them; nearest first."""
    seen: set[int] = set()
    waiting: list[BaseException | None] = [error]
    while waiting:
        one = waiting.pop(0)
        if one is None or id(one) in seen:
            continue
        seen.add(id(one))
        yield one
        if isinstance(one, BaseExceptionGroup):
            waiting.extend(one.exceptions)
        waiting.extend((one.__cause__, one.__context__))


def _one_line(error: Exception) -> str:
    line = "".join(c if c.isprintable() else " " for c in str(error)[:_LENGTH_MAX])
    return " ".join(line.split()).rstrip(".") or type(error).__name__
