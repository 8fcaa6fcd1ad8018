"""TCP connections to one DNS server: pooled, limited in number, used by one task at a time.

A query may be sent twice, an update never. An answer without the key's signature does not count. A
connection on which an exchange failed or was cancelled is not used again.
"""

from __future__ import annotations

import os
import random
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from types import TracebackType
from typing import Self, TypeVar

import dns.rcode
import trio
from trio.abc import Stream

from dnslb.errors import (
    ConfigError,
    OutcomeUnknown,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.net.clock import Clock
from dnslb.net.dns.client import ClosedByServer, MessageStream
from dnslb.net.dns.wire import BadMessage, NotSigned, Request, Response, Signer, read, sign
from dnslb.providers.bind.server import (
    NO_UPDATES,
    KeyRefused,
    Server,
    TsigKey,
    cut_off,
    key_refused,
    no_trust,
    unreachable,
    unsigned_notauth,
)

CONNECT_S_MAX = 3.0
ANSWER_S_MAX = 5.0
UPDATE_S_MAX = 10.0
"""How long an update may be under way before its outcome is called unknown."""
UPDATES_MAX = 16
"""BIND drops updates, without an answer, when more than 100 wait in all."""
QUERIES_MAX = 8
AT_ONCE = 20
"""BIND works on at most 23 questions of one connection at a time."""
IDLE_S_MAX = 20.0
"""BIND closes a connection after 30 s without a request."""
LIVELY_S = 2.5
"""So long after an answer a connection counts as alive without another question. Longer than the
time between two looks of `ZoneWatch`."""

Connect = Callable[[str, int], Awaitable[Stream]]
Write = Callable[[int], bytes]
"""Writes a message under a given id."""
T = TypeVar("T")


class BrokenOff(Exception):
    """The connection ended, or no answer came in time; ``str()`` says which."""


class Connection:
    """``clean``: nothing is left over from an earlier exchange. ``worn``: used before, so the
    server may have closed it meanwhile."""

    def __init__(self, stream: Stream, server: Server) -> None:
        self.server = server
        self._stream = stream
        self._messages = MessageStream(stream)
        self.clean = True
        self.worn = False
        self.idle_since_mono = 0.0

    @property
    def has_ended(self) -> bool:
        """Whether the server has closed it while it was idle. Only known of TCP."""
        stream = self._stream
        return isinstance(stream, trio.SocketStream) and stream.socket.is_readable()

    async def exchange(self, wire: bytes, limit_s: float) -> bytes:
        """Sends one message, its first byte at once, and waits for one. Raises `BrokenOff`."""
        (answer,) = await self.exchange_all([wire], limit_s)
        return answer

    async def exchange_all(self, wires: Sequence[bytes], limit_s: float) -> list[bytes]:
        """Sends messages at once, and waits for as many, which may come in another order."""
        with _Limited(limit_s):
            await self._send(wires)
            answers = [await self._messages.receive() for _ in wires]
        self.clean, self.worn = not self._messages.has_rest, True
        return answers

    async def send(self, *wires: bytes, limit_s: float) -> None:
        with _Limited(limit_s):
            await self._send(wires)

    async def receive(self, limit_s: float) -> bytes:
        with _Limited(limit_s):
            return await self._messages.receive()

    async def _send(self, wires: Sequence[bytes]) -> None:
        self.clean = False
        await self._messages.send(wires)

    async def aclose(self) -> None:
        """At once: what is left unsaid does not matter."""
        await trio.aclose_forcefully(self._stream)


class _Limited:
    """Raises `BrokenOff` when the connection breaks, or when the limit is reached. A class, since a
    generator costs more than the rest of a short exchange."""

    __slots__ = ("_limit_s", "_scope")

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._scope = trio.move_on_after(limit_s)

    def __enter__(self) -> None:
        self._scope.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._scope.__exit__(kind, error, traceback)
        if self._scope.cancelled_caught:
            raise BrokenOff(f"nothing came within {self._limit_s:g} s") from error
        if isinstance(error, trio.BrokenResourceError | trio.ClosedResourceError):
            in_order = isinstance(error, ClosedByServer)
            raise BrokenOff(str(error) if in_order else "the connection broke") from error


class ServerLink:
    """The way to one server, which a reload can replace by another one, or by another key.

    ``connect``: how a connection is made, where that is not TCP. ``read_key``: reads the key's file
    again, for when the server refuses the key; it blocks, and raises `ConfigError`."""

    def __init__(
        self,
        server: Server,
        clock: Clock | None = None,
        connect: Connect | None = None,
        read_key: Callable[[], TsigKey] | None = None,
    ) -> None:
        self.server = server
        self.on_move: Callable[[], None] = lambda: None
        self._read_key = read_key
        self.updates = trio.CapacityLimiter(UPDATES_MAX)
        self._queries = trio.CapacityLimiter(QUERIES_MAX)
        self._clock = clock or Clock()
        self._connect = connect or _connect_tcp
        self._idle: deque[Connection] = deque()
        self.clock_skew_s: float | None = None
        self.updates_done: Counter[bytes] = Counter()
        """By zone, as its name is on the wire: so often we raised its serial."""
        self.updates_under_way: Counter[bytes] = Counter()
        """Those that may have raised it already: their answers are not here yet."""

    def move(self, server: Server) -> None:
        """From now on this one is asked. Nothing happens where that is so already."""
        if server != self.server:
            self.server = server
            self.on_move()

    @asynccontextmanager
    async def at_one_server(
        self, error: type[ProviderError] = ProviderTemporary
    ) -> AsyncIterator[None]:
        """Raises ``error`` at the end if the server has changed meanwhile: what began at one is
        never taken for the state of the next one. If the server refuses the key, the key's file is
        read again."""
        server = self.server
        try:
            yield
        except KeyRefused as refusal:
            await self._renew_key(server, refusal)
            raise
        self.check_is(server, error)

    def check_is(self, server: Server, error: type[ProviderError] = ProviderTemporary) -> None:
        """Raises ``error`` if that is no longer the server."""
        now = self.server
        if now is server:
            return
        if (now.host, now.port) == (server.host, server.port):
            raise error(
                f"The key of the name server {now.host} has changed: everything is read again."
            )
        raise error(
            f"By a reload the name server is {now.host} port {now.port}, no longer {server.host} "
            f"port {server.port}: everything is read again."
        )

    async def _renew_key(self, server: Server, refusal: KeyRefused) -> None:
        """Signs with what the key's file has by now. Raises `ProviderError` if that helps, or says
        more than ``refusal``."""
        self.check_is(server)
        if self._read_key is None or server.key is None:
            return
        try:
            found = await trio.to_thread.run_sync(self._read_key)
        except ConfigError as error:
            raise ProviderRefusal(f"{refusal} The key cannot be read again: {error}.") from refusal
        if found == server.key or self.server is not server:
            return
        if found.name != server.key.name:
            # It may lead into another view, with other records.
            raise ProviderRefusal(
                f"The key's file has the key {found.name!r} by now: 'dnslbctl reload' uses it. "
                f"{refusal}"
            ) from refusal
        self.move(replace(server, key=found))
        self.check_is(server)

    async def ask(self, write: Write) -> Response:
        """The answer to a query, or to an update that changes nothing."""
        async with self._queries, self.checkout() as checkout:
            return await checkout.ask(write)

    async def ask_all(self, writes: Sequence[Write]) -> list[Response]:
        """As `ask`, for up to `AT_ONCE` at once."""
        async with self._queries, self.checkout() as checkout:
            return await checkout.ask_all(writes)

    def checkout(self) -> Checkout:
        """A connection of one's own for a while: an async context manager."""
        return Checkout(self)

    async def take_connection(self) -> tuple[Connection, bool]:
        """For `Checkout` alone: a connection, and whether the server answered on it just before."""
        now_mono = self._clock.now().mono
        while self._idle and (
            self._idle[0].server is not self.server
            or self._idle[0].idle_since_mono < now_mono - IDLE_S_MAX
        ):
            await self._idle.popleft().aclose()
        if not self._idle:
            return await self.connect(), False
        connection = self._idle.pop()
        is_recent = connection.idle_since_mono > now_mono - LIVELY_S
        return connection, is_recent and not connection.has_ended

    async def connect(self) -> Connection:
        """A new connection. Raises `ProviderTemporary`."""
        server = self.server
        try:
            with trio.fail_after(CONNECT_S_MAX):
                return Connection(await self._connect(server.host, server.port), server)
        except trio.TooSlowError as e:
            why = f"no connection within {CONNECT_S_MAX:g} s"
            raise unreachable(server, why) from e
        except (OSError, trio.BrokenResourceError) as e:
            raise unreachable(server, _spoken(e)) from e

    def check_in(self, connection: Connection) -> None:
        """Takes a clean connection back."""
        connection.idle_since_mono = self._clock.now().mono
        self._idle.append(connection)

    @property
    def signer(self) -> Signer | None:
        """The key of the server."""
        return self.server.key.signer if self.server.key else None

    @property
    def is_crowded(self) -> bool:
        """Whether updates wait for one of the places."""
        return self.updates.statistics().tasks_waiting > 0

    @property
    def idle(self) -> int:
        """Connections that wait to be used again."""
        return len(self._idle)

    def sign(self, write: Write, message_id: int | None = None) -> Request:
        if message_id is None:
            # On TCP with signatures an id needs to be different, not secret.
            message_id = random.getrandbits(16)
        return sign(write(message_id), self.signer, self._clock.now().wall)

    def read(self, wire: bytes, request: Request) -> Response:
        """Raises `BadMessage`, and `ProviderError` where the server refuses the key."""
        try:
            answer = read(wire, request)
        except BadMessage as e:
            if (refused := key_refused(self.server, e)) is not None:
                raise refused from e
            if isinstance(e, NotSigned) and wire[3] & 15 == dns.rcode.NOTAUTH:
                raise unsigned_notauth(self.server) from e
            raise BadMessage(_with_rcode(str(e), wire)) from e
        if answer.signed_at is not None:
            self.clock_skew_s = answer.signed_at - self._clock.now().wall
        return answer

    async def aclose(self) -> None:
        while self._idle:
            await self._idle.popleft().aclose()


class Checkout:
    """One user of one connection, between `open` and `aclose`. ``is_lively``: the server answered
    on it just before."""

    def __init__(self, link: ServerLink) -> None:
        self.is_lively = False
        self._link = link
        self._connection: Connection | None = None

    async def open(self) -> None:
        self._connection, self.is_lively = await self._link.take_connection()

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def ask(self, write: Write) -> Response:
        """A question that may be asked twice, since it changes nothing: once more on a new
        connection, when the server had closed this one. Afterwards it is known to be alive."""
        link = self._link

        async def exchange(connection: Connection) -> Response:
            request = link.sign(write)
            wire = await connection.exchange(request.wire, ANSWER_S_MAX)
            return link.read(wire, request)

        return await self._twice(exchange)

    async def ask_all(self, writes: Sequence[Write]) -> list[Response]:
        """As `ask`, for up to `AT_ONCE` questions that are sent at once."""

        async def exchange(connection: Connection) -> list[Response]:
            pairs = await self._exchange_all(connection, writes)
            return [self._link.read(wire, request) for request, wire in pairs]

        return await self._twice(exchange)

    async def glance(self, writes: Sequence[Write]) -> list[bytes]:
        """As `ask_all`, but the answers are as they came: nobody has checked whether the server
        signed them. For hints only."""

        async def exchange(connection: Connection) -> list[bytes]:
            return [wire for _, wire in await self._exchange_all(connection, writes)]

        return await self._twice(exchange)

    async def ask_and_glance(
        self, writes: Sequence[Write], glance: Write
    ) -> tuple[list[Response], bytes]:
        """`ask_all`, with a `glance` at one more answer."""

        async def exchange(connection: Connection) -> tuple[list[Response], bytes]:
            pairs = await self._exchange_all(connection, [*writes, glance])
            answers = [self._link.read(wire, request) for request, wire in pairs[:-1]]
            return answers, pairs[-1][1]

        return await self._twice(exchange)

    async def _exchange_all(
        self, connection: Connection, writes: Sequence[Write]
    ) -> list[tuple[Request, bytes]]:
        """The answers may come in another order; here they are in that of the questions."""
        first_id = random.getrandbits(16)
        requests = [self._link.sign(w, (first_id + i) & 0xFFFF) for i, w in enumerate(writes)]
        answers = await connection.exchange_all([r.wire for r in requests], ANSWER_S_MAX)
        by_id = {int.from_bytes(answer[:2], "big"): answer for answer in answers}
        if by_id.keys() != {request.id for request in requests}:
            raise BadMessage("it answers something else")
        return [(request, by_id[request.id]) for request in requests]

    async def _twice(self, exchange: Callable[[Connection], Awaitable[T]]) -> T:
        """Raises `ProviderError`."""
        server = self._link.server
        while True:
            connection = self._get()
            worn = connection.worn
            try:
                return await exchange(connection)
            except BrokenOff as e:
                if not worn:
                    raise cut_off(server, str(e)) from e
            except BadMessage as e:
                connection.clean = False
                raise no_trust(server, str(e)) from e
            self._connection = None
            await connection.aclose()
            self._connection = await self._link.connect()

    async def send(self, request: Request) -> Response:
        """Sends an update, once, its first byte at once. Raises `OutcomeUnknown` without an
        answer that can be trusted."""
        link, connection = self._link, self._get()
        link.check_is(connection.server)
        link.updates_under_way[request.zone] += 1
        try:
            wire = await connection.exchange(request.wire, UPDATE_S_MAX)
            answer = link.read(wire, request)
        except BrokenOff as e:
            raise OutcomeUnknown(
                f"An update was sent to the server {link.server} and no answer came ({e}), so "
                "what stands there has to be read again."
            ) from e
        except (BadMessage, ProviderError) as e:
            # That a key is refused is said without a signature: anybody could say it afterwards.
            connection.clean = False
            raise OutcomeUnknown(
                f"The answer of the server {link.server} to an update was dropped ({e}), so what "
                "stands there has to be read again."
            ) from e
        finally:
            link.updates_under_way[request.zone] -= 1
            if not link.updates_under_way[request.zone]:
                del link.updates_under_way[request.zone]
        if answer.rcode == dns.rcode.NOERROR:
            link.updates_done[request.zone] += 1
        return answer

    async def aclose(self) -> None:
        """Gives the connection back, or closes it when something is left on it; safe to repeat."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        if connection.clean and connection.server is self._link.server:
            self._link.check_in(connection)
        else:
            await connection.aclose()

    def _get(self) -> Connection:
        if self._connection is None:
            raise RuntimeError("this checkout is over")
        return self._connection


async def _connect_tcp(host: str, port: int) -> Stream:
    return await trio.open_tcp_stream(host, port)


def _with_rcode(why: str, wire: bytes) -> str:
    """What an answer that is not believed claims is a hint all the same."""
    if not wire[3:]:
        return why
    rcode = dns.rcode.Rcode(wire[3] & 15)
    # NSD does not sign this.
    hint = f": {NO_UPDATES}" if rcode == dns.rcode.NOTIMP else ""
    return f"{why} (and says {dns.rcode.to_text(rcode)}{hint})"


def _spoken(error: BaseException) -> str:
    """The innermost words of an error that may be wrapped or a group."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    cause = error.__cause__
    if isinstance(cause, BaseExceptionGroup | OSError):
        return _spoken(cause)
    if isinstance(error, OSError) and error.strerror:
        # Trio puts the address before it, which the sentence has already.
        return os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror
    return str(error) or type(error).__name__
