"""Idle connections that stay open between checks, to detect a server's exit immediately.

The kernel closes the connections of a process that exits. A closed connection alone proves nothing,
so it only triggers a check. Each address and port has at most one idle connection, shared by all
its monitors. Every successful check replaces it, so that checks always test a new connection.

An idle connection must never harm the server, which may have few connection slots or be waiting for
its clients to disconnect:

- Right after the first one is opened, a trial check tests whether the server has spare capacity.
- It is closed whenever a check to the same server is slow or fails, because it may have taken the
  server's last slot. The check is retried, and the first failure counts only if nothing was
  listening (`checks.md` 4.11).
- If the retry succeeds, or the server keeps closing idle connections, none is kept for a back-off
  period.

The test for spare capacity is skipped for HTTPS, and cannot show that Apache is short of workers.
No connection is kept after a response with ``Connection: close``, or after one of more than 32 KiB.
An idle connection delays a server's graceful shutdown at most until the next check. At most
`CONNS_MAX` are kept.
"""

import contextlib
import heapq
import itertools
import logging
import resource
import select
import socket
from collections.abc import Callable, Container
from dataclasses import dataclass, field

from dnslb.model.checks.monitor import HostPort, Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.tcp import start_connect
from dnslb.sources.prober.graceful_close import GracefulCloser
from dnslb.sources.prober.result import CheckFailed

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.sources.prober.held")

CONNS_MAX = 20_000
SPARE_CONNECTIONS = 3
"""How many more connections a server must be able to accept for dnslb to keep an idle one.

With fewer to spare, clients would be refused long before a check is. To test the server, dnslb
opens this many extra connections during one check. It sends no data on them, so Apache does not
count them (TCP_DEFER_ACCEPT).
"""
DROPPED_BYTES_MAX = 64 * 1024
"""The most data that is discarded from an idle connection, such as the rest of a response body."""
SLOW_CHECK_S = 0.25
"""If a check takes longer than this, and twice as long as the previous check, the idle connection
to its server is closed.

The server may be unable to respond because that connection occupies it.
"""
TRIAL_S = 0.05
"""How long a check may take before the idle connection to its server is closed, while the server is
not yet known to have spare capacity.

This is shorter than the usual `SLOW_CHECK_S`, because the idle connection may be blocking clients
too.
"""
POLL_GAP_S_MAX = 0.08
"""The longest normal gap between two polls of the checks' sockets while checks are running.

A longer gap means that dnslb's event loop stalled, and that responses may be waiting unread.
"""
EARLY_CLOSES_MAX = 2
EARLY_CLOSE_SCORE_MAX = 13
REFUSAL_PENALTY = 7
"""If an idle connection made a check fail, that counts as this many closed idle connections.

dnslb then keeps no idle connection to that server for about an hour, because clients may have been
refused too, unnoticed.
"""
EARLY_CLOSE_SCORE_DECAY = 0.9
"""Each server has a count of idle connections that were closed prematurely.

The count is multiplied by this factor whenever an idle connection stays open until dnslb replaces
it.
"""
INITIAL_BACKOFF_S = 60.0
BACKOFF_S_MAX = 86_400.0

_EPOLL_EVENTS = select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET


def default_idle_connections_max() -> int:
    """Return the default limit on idle connections: a quarter of the file descriptor limit."""
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return CONNS_MAX if soft_limit == resource.RLIM_INFINITY else min(soft_limit // 4, CONNS_MAX)


@dataclass(slots=True, eq=False)
class _ServerState[K]:
    """The idle connection to one address and port, and what is known about that server."""

    sock: socket.socket | None = None
    evicted_sock: socket.socket | None = None
    """The last idle connection that was closed because a check was slow or failed."""
    retry_monitor: Monitor | None = None
    """The monitor whose check is being retried without an idle connection.

    No idle connection is kept until that retry ends.
    """
    failing_monitors: set[Monitor] = field(default_factory=set)
    """The monitors whose latest check failed."""
    key: K | None = None
    """The check that opened the idle connection."""
    idle_since: float = 0.0
    """When that check finished."""
    latency_s: float = 0.0
    """How long that check took."""
    dropped_bytes: int = 0
    """How many bytes have been discarded from the idle connection."""
    has_capacity: bool = False
    """Whether the server has answered another check while an idle connection was open."""
    early_close_score: float = 0.0
    """How often the server, while healthy, recently closed an idle connection or delayed a check.
    """
    backoff_until: float = 0.0
    """The end of the back-off, during which no idle connection is kept."""


@dataclass(slots=True, eq=False)
class TrackedRequest[K]:
    """One request of a health check, and how it interacts with the idle connection to the same
    server.
    """

    monitor: Monitor
    server: HostPort
    state: _ServerState[K]
    keep_open: bool
    """Whether this request's connection should become the idle connection."""
    began_at: float
    grace_s: float
    """Extra time that this request gets, once, so that an event loop stall does not make it slow.
    """
    idle_sock: socket.socket | None
    """The idle connection that was open when the request began."""
    is_retry: bool
    """Whether this retries a check that failed while an idle connection was open."""
    has_ended: bool = False
    is_delayed: bool = False
    """Whether the request is held up by dnslb itself, not by the server."""
    delayed_s: float = 0.0
    """How long the request was delayed because dnslb itself was busy."""
    is_trial: bool = False
    """Whether the request tests that the server responds while the idle connection is open."""
    trial_socks: list[socket.socket] = field(default_factory=list)
    """The extra connections that were opened to test whether the server has spare capacity."""

    @property
    def has_evicted_idle_sock(self) -> bool:
        """Whether the idle connection was closed to make room for this or a concurrent request."""
        return self.idle_sock is not None and self.idle_sock is self.state.evicted_sock


class IdleConnectionManager[K]:
    """Manages the idle connections to all checked servers.

    For each request, call `begin`, then `keep` if its connection is to stay open, then `end`. The
    sockets are registered in ``epoll``; the caller passes their events to `handle_readable`.
    """

    def __init__(self, epoll: select.epoll, count_max: int | None = None) -> None:
        self._epoll = epoll
        self._connections_max = default_idle_connections_max() if count_max is None else count_max
        self._graceful_closer = GracefulCloser(epoll)
        self._states_by_server: dict[HostPort, _ServerState[K]] = {}
        self._states_by_fd: dict[int, _ServerState[K]] = {}
        self._pending_requests: list[tuple[float, int, TrackedRequest[K]]] = []
        self._sequence = itertools.count()
        self._polled_at = 0.0
        self._has_warned_of_limit = False

    def __len__(self) -> int:
        return len(self._states_by_fd)

    def close(self) -> None:
        """Close all idle, trial and draining connections."""
        for state in tuple(self._states_by_fd.values()):
            self._close_idle_connection(state)
        for _, _, request in self._pending_requests:
            self._close_trial_connections(request)
        self._graceful_closer.close()

    def close_gracefully(self, sock: socket.socket) -> None:
        """Gracefully close the connection of a finished check that expects no more data."""
        self._graceful_closer.close_now(sock)

    def drain_and_close(self, sock: socket.socket) -> None:
        """Close a connection once the server has sent the rest of its response."""
        self._graceful_closer.drain_and_close(sock)

    @property
    def next_deadline_mono(self) -> float:
        """The monotonic time at which `close_blocking_connections` must be called even without an
        event.
        """
        return self._graceful_closer.next_deadline_mono

    def retain_servers(self, servers: Container[HostPort], is_current: Callable[[K], bool]) -> None:
        """Forget the servers that are not in ``servers``, and close the idle connections of removed
        checks.

        An idle connection is only useful while there is a check to rerun when the server closes it.
        """
        for server in [server for server in self._states_by_server if server not in servers]:
            self._close_idle_connection(self._states_by_server.pop(server))
        for state in self._states_by_server.values():
            state.failing_monitors.clear()
            state.retry_monitor = None
            if state.key is not None and not is_current(state.key):
                self._close_idle_connection(state)

    # --------------------------------------------------------------------------- one request

    def begin(self, key: K, monitor: Monitor, port: int) -> TrackedRequest[K]:
        """Register the start of a request.

        ``port`` may differ from the monitor's after a redirect.
        """
        now = mono_s()
        server = (monitor.host, port)
        if (state := self._states_by_server.get(server)) is None:
            state = _ServerState()
            if monitor.hold:
                self._states_by_server[server] = state
        grace_s = min(SLOW_CHECK_S, monitor.timeout_s / 4)
        keep_open = self._should_keep(state, key, monitor, now)
        is_retry = state.retry_monitor is not None and state.retry_monitor == monitor
        request = TrackedRequest(
            monitor, server, state, keep_open, now, grace_s, state.sock, is_retry
        )
        if state.sock is not None:
            slow_s = max(SLOW_CHECK_S if state.has_capacity else TRIAL_S, 2 * state.latency_s)
            slow_s = min(slow_s, monitor.timeout_s / 2)
            heapq.heappush(self._pending_requests, (now + slow_s, next(self._sequence), request))
            request.is_trial = state.key is key
            is_plain_http = monitor.protocol == "http" and not monitor.proxy_protocol
            if request.is_trial and not state.has_capacity and is_plain_http:
                # Trial connections send nothing. A server that expects TLS or a PROXY header may
                # log each as an error, so they are opened only for plain HTTP.
                self._open_trial_connections(request)
        return request

    def _open_trial_connections(self, request: TrackedRequest[K]) -> None:
        with contextlib.suppress(CheckFailed):
            while len(request.trial_socks) < SPARE_CONNECTIONS:
                request.trial_socks.append(start_connect(*request.server))

    def _close_trial_connections(self, request: TrackedRequest[K]) -> None:
        while request.trial_socks:
            self._graceful_closer.close_now(request.trial_socks.pop())

    def _should_keep(self, state: _ServerState[K], key: K, monitor: Monitor, now: float) -> bool:
        if not monitor.hold or now < state.backoff_until or state.retry_monitor is not None:
            return False
        if state.sock is None:
            if is_full := len(self._states_by_fd) >= self._connections_max:
                self._warn_limit_reached()
            return not is_full
        # Normally only the check that opened the idle connection replaces it. Another monitor of
        # the same server takes over once the connection is older than its interval.
        return state.key is key or now >= state.idle_since + monitor.interval_s

    def _warn_limit_reached(self) -> None:
        if not self._has_warned_of_limit:
            self._has_warned_of_limit = True
            log.warning(
                "idle connection limit reached (%d endpoints); failures of the remaining "
                "endpoints are detected more slowly. Raise the open file limit (LimitNOFILE) "
                "to four times the number of endpoints",
                self._connections_max,
            )

    def keep(self, request: TrackedRequest[K], key: K, sock: socket.socket) -> bool:
        """Keep the socket of a successful check as the server's idle connection.

        Returns whether to repeat the check at once, to test that the server still accepts other
        clients.
        """
        state = request.state
        now = mono_s()
        is_wanted = self._states_by_server.get(request.server) is state and not self._epoll.closed
        if request.has_evicted_idle_sock or state.retry_monitor is not None or not is_wanted:
            sock.close()
            return False
        if state.sock is not None:
            state.early_close_score *= EARLY_CLOSE_SCORE_DECAY
            self._close_idle_connection(state)
        try:
            try:
                self._epoll.modify(sock.fileno(), _EPOLL_EVENTS)
            except FileNotFoundError:  # A check that ran as a task was not in the epoll set.
                self._epoll.register(sock.fileno(), _EPOLL_EVENTS)
        # Registering fails if the kernel is out of memory or epoll watches; see epoll_ctl(2).
        except OSError:
            sock.close()
            return False
        self._states_by_fd[sock.fileno()] = state
        state.sock = sock
        state.key = key
        state.dropped_bytes = 0
        state.idle_since = now
        state.latency_s = now - request.began_at
        return not state.has_capacity and request.idle_sock is None

    def end(
        self,
        request: TrackedRequest[K],
        healthy: bool | None,
        *,
        is_connected: bool = True,
        may_be_rate_limit: bool = False,
    ) -> bool:
        """Register the end of a request; return whether to ignore its failure and retry the check.

        A new failure is retried if an idle connection was open and may have caused it. A refused
        connection always counts, because it means that nothing is listening. ``healthy`` is None
        for an inconclusive request. Call `keep` before this method.
        """
        state = request.state
        monitor = request.monitor
        request.has_ended = True
        self._close_trial_connections(request)
        if request.is_retry and healthy is not None:
            state.retry_monitor = None
        if healthy:
            # Skip the set lookup if no monitor is failing, because hashing a monitor is slow.
            if state.failing_monitors:
                state.failing_monitors.discard(monitor)
            if request.is_retry:
                self._back_off(state, REFUSAL_PENALTY)
            elif request.has_evicted_idle_sock:
                if not state.has_capacity:
                    self._back_off(state)
            elif request.is_trial:
                state.has_capacity = True
        elif healthy is False:
            return self._record_failure(
                request, is_connected=is_connected, may_be_rate_limit=may_be_rate_limit
            )
        return False

    def _record_failure(
        self, request: TrackedRequest[K], *, is_connected: bool, may_be_rate_limit: bool
    ) -> bool:
        """Register a failed request; return whether to ignore it and retry the check."""
        state = request.state
        monitor = request.monitor
        is_new_failure = monitor not in state.failing_monitors
        state.failing_monitors.add(monitor)
        if is_new_failure and request.idle_sock is not None:
            self._close_to_make_room(state)
            if is_connected and not state.has_capacity:
                # The server may limit its request rate. Every trial check that follows a new
                # idle connection would then fail, so back off.
                self._back_off(state, REFUSAL_PENALTY)
            if is_connected:
                state.retry_monitor = monitor
                return True
        # The server is down, so the outage, not an idle timeout, closed its idle connections.
        # A single rate-limited response does not show that.
        if not (is_new_failure and may_be_rate_limit):
            state.early_close_score = 0.0
        return False

    # ---------------------------------------------------------------------- while they are held

    def handle_readable(self, fd: int) -> K | None:
        """Handle an idle connection that has become readable.

        If the server closed the connection, return the key of the check that opened it, which
        should run again now.
        """
        if self._graceful_closer.handle_readable(fd):
            return None
        if (state := self._states_by_fd.get(fd)) is None or state.sock is None:
            return None
        try:
            while data := state.sock.recv(DROPPED_BYTES_MAX):
                state.dropped_bytes += len(data)
                if state.dropped_bytes > DROPPED_BYTES_MAX:
                    self._back_off(state)
                    self._close_idle_connection(state)
                    return None
        except BlockingIOError:
            return None
        except OSError:
            pass  # A reset also means that the server closed the connection.
        key = state.key
        self._count_early_close(state)
        self._close_idle_connection(state)
        return key

    def close_blocking_connections(self) -> None:
        """Close the idle connections that may be blocking a slow check."""
        self._graceful_closer.close_expired()
        now = mono_s()
        has_stalled = now - self._polled_at > POLL_GAP_S_MAX
        self._polled_at = now
        while self._pending_requests and self._pending_requests[0][0] <= now:
            _, _, request = heapq.heappop(self._pending_requests)
            self._close_trial_connections(request)
            request.is_trial = False
            if request.has_ended or request.state.sock is not request.idle_sock:
                continue
            if request.is_delayed or request.delayed_s:
                due_at = now + (request.delayed_s or POLL_GAP_S_MAX)
                request.delayed_s = 0.0
                heapq.heappush(self._pending_requests, (due_at, next(self._sequence), request))
                continue
            if has_stalled and request.grace_s:
                due_at = now + request.grace_s
                request.grace_s = 0.0
                heapq.heappush(self._pending_requests, (due_at, next(self._sequence), request))
                continue
            self._close_to_make_room(request.state)
            # If the server has had spare capacity before, the idle connection may not be why it was
            # slow. So only count this closing; dnslb stops keeping a connection after several.
            if request.state.has_capacity:
                self._count_early_close(request.state)

    def _close_to_make_room(self, state: _ServerState[K]) -> None:
        state.evicted_sock = state.sock or state.evicted_sock
        self._close_idle_connection(state)

    def _back_off(self, state: _ServerState[K], close_count: float = EARLY_CLOSES_MAX - 1) -> None:
        if mono_s() < state.backoff_until:
            return
        state.has_capacity = False
        state.early_close_score = max(state.early_close_score, close_count)
        self._count_early_close(state)

    def _count_early_close(self, state: _ServerState[K]) -> None:
        state.early_close_score = min(state.early_close_score + 1, EARLY_CLOSE_SCORE_MAX)
        if state.early_close_score >= EARLY_CLOSES_MAX:
            backoff_s: float = INITIAL_BACKOFF_S * 2 ** (state.early_close_score - EARLY_CLOSES_MAX)
            state.backoff_until = mono_s() + min(backoff_s, BACKOFF_S_MAX)

    def _close_idle_connection(self, state: _ServerState[K]) -> None:
        sock, state.sock, state.key = state.sock, None, None
        if sock is None:
            return
        del self._states_by_fd[sock.fileno()]
        self._epoll.unregister(sock.fileno())
        self._graceful_closer.close_now(sock)
