"""Runs many health checks concurrently; the caller decides when each starts and times out.

tcp and http checks share one epoll set instead of running as trio tasks, because a task with a
timeout per check costs much more (tests/bench/bench_prober.py). All other checks, and http
checks with a regular expression, run as tasks. An http check becomes a task when it is redirected.
`checks.registry` defines how each check type runs.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import Callable, Collection, Iterator
from types import TracebackType
from typing import Generic, TypeVar, assert_never

import trio

from dnslb.errors import LocalError
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.net.dns.resolver import SystemResolver
from dnslb.sources.prober.checks import exec as exec_check, tcp
from dnslb.sources.prober.checks.cname import TargetResolver
from dnslb.sources.prober.checks.registry import CheckContext, check_type_of
from dnslb.sources.prober.checks.service_base import ServerStates
from dnslb.sources.prober.checks.spoken_protocols import SpokenProtocols
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckExchange
from dnslb.sources.prober.checks.web.http import RequestTarget, TrustStore
from dnslb.sources.prober.checks.web.regex_client import RegexSearcher
from dnslb.sources.prober.https_limiter import AdmittedRequest, HandshakeLimiter
from dnslb.sources.prober.idle_connections import IdleConnections, Place, TrackedRequest
from dnslb.sources.prober.request_pacer import RequestPacer
from dnslb.sources.prober.result import (
    AGAIN,
    NOTHING_ASKED,
    CheckFailed,
    CheckResult,
    Progress,
    RunningCheck,
    failed_at_once,
)

_CONNECT_EVENTS = select.EPOLLOUT | select.EPOLLONESHOT
_REDIRECTED = CheckResult(None, Reason("other", "redirected"))
BATCH_MAX = 128
"""The maximum number of epoll events per `collect`, which blocks the event loop for a few ms."""

K = TypeVar("K")


class CheckRunner(Generic[K]):
    """Runs health checks and collects their results, each under a key chosen by the caller.

    Use it as a context manager inside a trio run. ``wake`` is called, from another task, whenever a
    check that runs as a task has finished.
    """

    def __init__(
        self,
        nursery: trio.Nursery,
        trust: TrustStore,
        wake: Callable[[], None],
        resolver: SystemResolver | None = None,
        spoken: SpokenProtocols | None = None,
    ) -> None:
        self._nursery = nursery
        self._trust = trust
        self._wake = wake
        try:
            self._epoll = select.epoll()
        except OSError as error:
            raise LocalError(f"health checks cannot start: {error.strerror}") from error
        self._connecting: dict[int, _TcpCheck[K] | _HttpCheck[K]] = {}
        self._ended: list[tuple[K, _TaskCheck[K], CheckResult | None]] = []
        self._idle_connections = IdleConnections[K](self._epoll)
        self._handshake_limiter = HandshakeLimiter()
        self._pacer = RequestPacer()
        self._servers = ServerStates(spoken)
        self._searcher = RegexSearcher(nursery)
        self._targets = TargetResolver(nursery, resolver)
        self._commands = trio.CapacityLimiter(exec_check.AT_ONCE_MAX)

    def __enter__(self) -> CheckRunner[K]:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for running in tuple(self._connecting.values()):
            running.cancel()
        self._idle_connections.close()
        self._servers.close()
        self._searcher.close()
        self._epoll.close()

    @property
    def held(self) -> int:
        """The number of idle connections that are kept open between checks."""
        return len(self._idle_connections)

    @property
    def backlog(self) -> int:
        """The number of started https checks that are waiting for the handshake limiter."""
        return self._handshake_limiter.backlog

    @property
    def is_busy(self) -> bool:
        """Whether TLS handshakes are queueing for CPU time on this machine."""
        return self._handshake_limiter.is_busy

    def retain(self, places: Collection[Place], is_current: Callable[[K], bool]) -> None:
        """Close idle connections whose target is not in ``places`` or whose check is gone."""
        self._idle_connections.retain(places, is_current)
        self._handshake_limiter.retain(places)
        self._pacer.forget_expired(mono_s())
        self._servers.retain({*places, *self._targets.retain(places)})

    def start(
        self, key: K, monitor: Monitor, names: Collection[str] = ()
    ) -> RunningCheck | CheckResult:
        """Start a check; return its handle, or its result if that is known immediately.

        ``names`` are the names and addresses under which the endpoint is published.
        """
        match runner := check_type_of(monitor).runner:
            case "epoll-tcp":
                return self._connect(key, monitor, names, sends_request=False)
            case "epoll-http" if self._pacer.servers and self._pacer.is_paced(monitor, mono_s()):
                return self._start_task(key, monitor, names)
            case "epoll-http" if http.expression_of(monitor) is None:
                return self._connect(key, monitor, names, sends_request=True)
            case "epoll-http" | "task":
                return self._start_task(key, monitor, names)
            case "command":
                task = self._new_task(key, monitor)
                self._nursery.start_soon(task.run_command, self._trust, names, self._commands)
                return task
            case "constant":
                return NOTHING_ASKED
            case _:
                assert_never(runner)

    def _connect(
        self, key: K, monitor: Monitor, names: Collection[str], *, sends_request: bool
    ) -> RunningCheck | CheckResult:
        """Start connecting for a tcp or http check, and register its socket with epoll.

        Returns the check's result instead if it fails immediately.
        """
        visit = self._idle_connections.begin(key, monitor, monitor.port) if monitor.hold else None
        try:
            sock = tcp.begin(monitor.host, monitor.port)
        except CheckFailed as failure:
            return self._not_begun(visit, failure.result)
        try:
            self._epoll.register(sock.fileno(), _CONNECT_EVENTS)
        # Registering fails if the kernel is out of memory or epoll watches; see epoll_ctl(2).
        except OSError as error:
            sock.close()
            return self._not_begun(visit, failed_at_once(error.errno or 0))
        if sends_request:
            return _HttpCheck(key, sock, monitor, names, self._connecting, self._epoll, visit)
        return _TcpCheck(key, sock, monitor.port, self._connecting, self._epoll, visit)

    async def explain(
        self, monitor: Monitor, names: Collection[str], why: Reason, *, has_lived: bool
    ) -> str | Reason:
        """Diagnose a failed check; return text to append to ``why``, or a reason to replace it."""
        if (diagnose := check_type_of(monitor).diagnose) is None:
            return ""
        return await diagnose(monitor, names, self._trust, why, has_lived=has_lived)

    def _not_begun(self, visit: TrackedRequest[K] | None, result: CheckResult) -> CheckResult:
        if visit is not None:
            self._idle_connections.end(visit, result.healthy, is_connected=False)
        return result

    def _start_task(
        self,
        key: K,
        monitor: Monitor,
        names: Collection[str],
        redirected_to: RequestTarget | None = None,
    ) -> _TaskCheck[K]:
        task = self._new_task(key, monitor)
        self._nursery.start_soon(task.run, self._trust, names, redirected_to, self._servers)
        return task

    def _new_task(self, key: K, monitor: Monitor) -> _TaskCheck[K]:
        return _TaskCheck(
            key,
            monitor,
            self._idle_connections,
            self._ended,
            self._wake,
            self._handshake_limiter,
            self._searcher,
            self._targets,
            self._pacer,
        )

    async def wait(self) -> None:
        """Wait until `collect` has work: a socket is ready, or a closing connection is due."""
        with trio.CancelScope(deadline=self._idle_connections.due_at):
            await trio.lowlevel.wait_readable(self._epoll.fileno())

    def collect(self) -> list[tuple[K, CheckResult | None]]:
        """Return the results that have become available, without blocking.

        A result of None asks for that check to be run immediately, for example because its idle
        connection was closed. One call handles at most `BATCH_MAX` epoll events.
        """
        results: list[tuple[K, CheckResult | None]] = []
        held = self._idle_connections
        for fd, _ in self._epoll.poll(0, BATCH_MAX):
            if (running := self._connecting.get(fd)) is None:
                if (key := held.handle_readable(fd)) is not None:
                    results.append((key, None))
                continue
            if isinstance(running, _HttpCheck):
                self._advance_http(running, results)
                continue
            results.append((running.key, running.finish(held)))
        held.close_blocking_connections()
        results += [(key, told) for key, asking, told in self._ended if not asking.cancelled]
        self._ended.clear()
        return results

    def _advance_http(
        self, running: _HttpCheck[K], results: list[tuple[K, CheckResult | None]]
    ) -> None:
        outcome = running.handle_event()
        if outcome is None:
            return
        if isinstance(outcome, CheckResult):
            if not outcome.healthy:
                self._pacer.note_failure(running.monitor, outcome.reason, mono_s())
            results += [
                (running.key, result) for result in running.finish(self._idle_connections, outcome)
            ]
        else:
            running.finish(self._idle_connections, _REDIRECTED)
            running.rest = self._start_task(running.key, running.monitor, running.names, outcome)


class _TcpCheck(Generic[K]):
    """A tcp check that is waiting in the epoll set for its connection."""

    __slots__ = ("_all", "_epoll", "_fd", "key", "port", "sock", "visit")

    delayed_s = 0.0
    failure_so_far = None
    is_connected = False
    """Always False, because a tcp check ends as soon as it is connected."""

    def __init__(
        self,
        key: K,
        sock: socket.socket,
        port: int,
        connecting: dict[int, _TcpCheck[K] | _HttpCheck[K]],
        epoll: select.epoll,
        visit: TrackedRequest[K] | None,
    ) -> None:
        self.key = key
        self.sock = sock
        self.port = port
        self.visit = visit
        self._fd = sock.fileno()
        self._all = connecting
        self._epoll = epoll
        connecting[self._fd] = self

    def cancel(self) -> None:
        if self._all.get(self._fd) is self:
            del self._all[self._fd]
            # Unregister explicitly. Closing is not enough while a starting child process holds a
            # copy of the descriptor (epoll(7)), and events would then arrive for a finished check.
            self._epoll.unregister(self._fd)
            self.sock.close()
            if self.visit is not None:
                self.visit.has_ended = True

    def finish(self, held: IdleConnections[K]) -> CheckResult:
        """Return the result once the socket is writable, and close or keep the connection."""
        result, visit = tcp.finish(self.sock, self.port), self.visit
        # The socket's one-shot event has fired, so it need not be unregistered.
        del self._all[self._fd]
        if not result.healthy:
            self.sock.close()
        elif visit is not None and visit.keeps:
            held.keep(visit, self.key, self.sock)
        else:
            held.close_gracefully(self.sock)
        if visit is not None:
            held.end(visit, result.healthy, is_connected=False)
        return result


_WRITE_EVENTS = select.EPOLLOUT | select.EPOLLONESHOT
_READ_EVENTS = select.EPOLLIN | select.EPOLLONESHOT


class _HttpCheck(Generic[K]):
    """An http check that is driven by epoll events.

    After a redirect, ``rest`` is the task that continues the check.
    """

    __slots__ = (
        "_all",
        "_epoll",
        "_exchange",
        "_fd",
        "_is_last",
        "_sock",
        "_stays_open",
        "_target",
        "_unsent",
        "_visit",
        "key",
        "monitor",
        "names",
        "rest",
    )

    failure_so_far = None

    def __init__(
        self,
        key: K,
        sock: socket.socket,
        monitor: Monitor,
        names: Collection[str],
        all_: dict[int, _TcpCheck[K] | _HttpCheck[K]],
        epoll: select.epoll,
        visit: TrackedRequest[K] | None,
    ) -> None:
        self.key = key
        self.monitor = monitor
        self.names = names
        self.rest: _TaskCheck[K] | None = None
        self._sock = sock
        self._fd = sock.fileno()
        self._all = all_
        self._epoll = epoll
        self._visit = visit
        self._exchange: CheckExchange | None = None
        self._unsent = b""
        self._stays_open = self._is_last = False
        all_[self._fd] = self

    @property
    def delayed_s(self) -> float:
        return 0.0 if self.rest is None else self.rest.delayed_s

    @property
    def is_connected(self) -> bool:
        return self._exchange is not None if self.rest is None else self.rest.is_connected

    def handle_event(self) -> CheckResult | RequestTarget | None:
        """Handle one epoll event; return the result, a redirect target, or None to keep waiting."""
        try:
            if (exchange := self._exchange) is None:
                result = tcp.finish(self._sock, self.monitor.port)
                if not result.healthy:
                    return result
                exchange = self._begin()
            if self._unsent:
                self._unsent = self._unsent[self._sock.send(self._unsent) :]
            elif (answer := exchange.receive(self._receive(exchange))) is not None:
                self._is_last = not self._keeps or exchange.server_closes(answer)
                judged = http.evaluate_response(self.monitor, self._target, answer, self.names)
                is_good = isinstance(judged, CheckResult) and bool(judged.healthy)
                self._stays_open = is_good and self._keeps and exchange.stays_open(answer)
                return judged
        except BlockingIOError:
            pass
        except CheckFailed as failure:
            return failure.result
        except OSError as error:
            return http.result_of_connection_error(error)
        self._epoll.modify(self._fd, _WRITE_EVENTS if self._unsent else _READ_EVENTS)
        return None

    @property
    def _keeps(self) -> bool:
        return self._visit is not None and self._visit.keeps

    def _begin(self) -> CheckExchange:
        place = self._target = http.first_target(self.monitor)
        exchange = CheckExchange(place.target, place.authority, self.monitor, self._keeps)
        self._exchange, self._unsent = exchange, exchange.request
        return exchange

    def _receive(self, exchange: CheckExchange) -> bytes:
        try:
            return self._sock.recv(http.CHUNK)
        except BlockingIOError:
            raise
        except OSError:
            if not exchange.has_begun:
                raise
            # Treat a reset as EOF: a server sends one if it closes without reading the whole
            # request.
            return b""

    def finish(
        self, held: IdleConnections[K], result: CheckResult
    ) -> tuple[CheckResult | None, ...]:
        """End the request, and close its connection or keep it as an idle connection.

        Returns ``(result,)``, or ``(result, None)`` if the check should be repeated immediately.
        """
        visit, is_to_repeat = self._visit, False
        # The socket's one-shot event has fired, so it need not be unregistered before it is closed.
        del self._all[self._fd]
        if visit is not None and self._stays_open:
            is_to_repeat = held.keep(visit, self.key, self._sock)
        elif self._is_last:
            self._epoll.unregister(self._fd)
            held.dismiss(self._sock)
        else:
            self._sock.close()
        if visit and held.end(visit, result.healthy, is_connected=self.is_connected):
            result = AGAIN
        return (result, None) if is_to_repeat else (result,)

    def cancel(self) -> None:
        if self.rest is not None:
            self.rest.cancel()
        elif self._all.get(self._fd) is self:
            del self._all[self._fd]
            self._epoll.unregister(self._fd)  # See `_TcpCheck.cancel`.
            self._sock.close()
            if self._visit is not None:
                self._visit.has_ended = True


class _TaskCheck(Generic[K]):
    """A check that runs as a trio task. Implements `CheckServices`."""

    __slots__ = (
        "_delayed_s",
        "_ended",
        "_handshake_limiter",
        "_idle_connections",
        "_key",
        "_monitor",
        "_pacer",
        "_progress",
        "_request",
        "_scope",
        "_searcher",
        "_should_repeat",
        "_targets",
        "_visit",
        "_waits_since",
        "_wake",
        "cancelled",
        "is_connected",
    )

    def __init__(
        self,
        key: K,
        monitor: Monitor,
        held: IdleConnections[K],
        ended: list[tuple[K, _TaskCheck[K], CheckResult | None]],
        wake: Callable[[], None],
        handshake_limiter: HandshakeLimiter,
        searcher: RegexSearcher,
        targets: TargetResolver,
        pacer: RequestPacer,
    ) -> None:
        self._pacer = pacer
        self._targets = targets
        self._progress = Progress()
        self._handshake_limiter = handshake_limiter
        self._searcher = searcher
        self._request: tuple[AdmittedRequest, float] | None = None
        self._delayed_s = 0.0
        self._waits_since: float | None = None
        self._key = key
        self._monitor = monitor
        self._idle_connections = held
        self._visit: TrackedRequest[K] | None = None
        self._should_repeat = False
        self._ended = ended
        self._wake = wake
        self._scope = trio.CancelScope()
        self.cancelled = self.is_connected = False

    def cancel(self) -> None:
        self.cancelled = True
        self._scope.cancel()

    async def run(
        self,
        trust: TrustStore,
        names: Collection[str],
        redirected_to: RequestTarget | None,
        servers: ServerStates,
    ) -> None:
        with self._scope:
            result = await self._check(
                CheckContext(trust, names, self, redirected_to, servers, progress=self._progress)
            )
            if not result.healthy:
                self._pacer.note_failure(self._monitor, result.reason, mono_s())
            if self._end_request(result.healthy):
                result = AGAIN
            self._ended.append((self._key, self, result))
            if self._should_repeat:
                self._ended.append((self._key, self, None))
            self._wake()
            return
        self._end_request(None)

    async def run_command(
        self, trust: TrustStore, names: Collection[str], places: trio.CapacityLimiter
    ) -> None:
        with self._scope:
            with self._being_delayed():
                await places.acquire_on_behalf_of(self)
            try:
                result = await self._check(CheckContext(trust, names))
            finally:
                places.release_on_behalf_of(self)
            self._ended.append((self._key, self, result))
            self._wake()

    async def _check(self, context: CheckContext) -> CheckResult:
        if self._monitor.cname is not None:
            found = await self._targets.find(self._monitor, self._being_delayed)
            if isinstance(found, CheckResult):
                return found
            context = context._replace(host=found)
        return await check_type_of(self._monitor).run(self._monitor, context)

    @property
    def delayed_s(self) -> float:
        waits_s = 0.0 if self._waits_since is None else mono_s() - self._waits_since
        return self._delayed_s + waits_s

    @property
    def failure_so_far(self) -> CheckResult | None:
        return self._progress.failure

    async def pace(self) -> None:
        if wait_s := self._pacer.take_turn(self._monitor, mono_s()):
            with self._being_delayed():
                await trio.sleep(wait_s)

    async def wait_for_server(self, port: int) -> None:
        place = (self._monitor.host, port)
        with self._being_delayed():
            request = await self._handshake_limiter.enter(self, place, self._monitor.timeout_s)
        self._request = request, self._delayed_s

    async def wait_turn(self) -> None:
        with self._being_delayed():
            await self._handshake_limiter.take_turn()

    async def search(self, expression: str, body: bytes) -> bool | None:
        with self._being_delayed():
            return await self._searcher.search(expression, body)

    @contextlib.contextmanager
    def _being_delayed(self) -> Iterator[None]:
        self._waits_since = began_at = mono_s()
        if self._visit is not None:
            self._visit.is_delayed = True
        try:
            yield
        finally:
            self._waits_since, delayed_s = None, mono_s() - began_at
            self._delayed_s += delayed_s
            if self._visit is not None:
                self._visit.is_delayed = False
                self._visit.delayed_s += delayed_s

    def begin(self, port: int) -> bool:
        self._end_request(None)
        self.is_connected = False
        self._visit = self._idle_connections.begin(self._key, self._monitor, port)
        return self._visit.keeps

    def connected(self) -> None:
        self.is_connected = True

    def keep(self, sock: socket.socket) -> None:
        if self._visit is not None:
            self._should_repeat = self._idle_connections.keep(self._visit, self._key, sock)

    def dismiss(self, sock: socket.socket) -> None:
        self._idle_connections.dismiss(sock)

    def _end_request(self, healthy: bool | None) -> bool:
        """End the current request; return whether to retry it (see `IdleConnections.end`)."""
        if self._request is not None:
            request, delayed_s = self._request
            self._request = None
            self._handshake_limiter.leave(self, request, self._delayed_s - delayed_s)
        if self._visit is None:
            return False
        return self._idle_connections.end(self._visit, healthy, is_connected=self.is_connected)
