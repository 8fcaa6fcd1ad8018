"""Connections that stay open between checks, so that the end of a server is noticed at once.

The kernel closes the connections of a process that ends. That proves nothing by itself: the caller
is told, and checks the endpoint. Each address and port has one such connection at most, for
all its monitors. The next good check replaces it, so that new connections are tested each time.

The connection must cost the server nothing. So the next check, which follows at once, tests whether
the server has places to spare. Later the connection is closed when a check waits or fails beside
it: the server may need the place, or wait for its clients to end. Such a failure does not count,
and the check is made again. If it succeeds then, the server is left alone for some time, and so is
one that soon closes idle connections.
"""

from __future__ import annotations

import contextlib
import heapq
import itertools
import logging
import resource
import select
import socket
from collections.abc import Callable, Container
from typing import Generic, TypeVar

from dnslb.model.loadbalancer import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.tcp import begin
from dnslb.sources.prober.graceful_close import Farewells
from dnslb.sources.prober.result import CheckFailed

K = TypeVar("K")
log = logging.getLogger("dnslb.sources.prober.held")  # JSON logs show this name
Place = tuple[str, int]
"""An address and a port."""

HELD_MAX = 20_000
SPARE = 3
"""Places that a server must have besides. Where there are only a few, others would be refused long
before a check is. Idle connections test it, which Apache does not count (TCP_DEFER_ACCEPT)."""
DROPPED_MAX = 64 * 1024
"""Bytes that may arrive on a held connection, such as the rest of a body."""
PATIENCE_S = 0.25
"""A check that lasts longer than this, and than twice the one before, may be waiting for a server
that is busy with the connection that we hold."""
TRIAL_S = 0.05
"""The same while we do not know whether the server has places to spare: others may be waiting."""
LOOK_S_MAX = 0.08
"""While checks are under way we look more often than this. Otherwise our own event loop stood
still, and answers may be waiting for it."""
CLOSINGS_MAX = 2
CLOSINGS_COUNTED_MAX = 13
REFUSAL = 7
"""A check that failed because of a held connection weighs as many closings: an hour's rest. Others
may have been refused, too, and nobody told us."""
SURVIVED = 0.9
"""By this, the number of closings shrinks with each connection that lived until its replacement."""
REST_S = 60.0
REST_S_MAX = 86_400.0

_WATCHED = select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET


def default_held_max() -> int:
    """A quarter of the file descriptors that this process may have."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return HELD_MAX if soft == resource.RLIM_INFINITY else min(soft // 4, HELD_MAX)


class _State(Generic[K]):
    """What is known of one place.

    ``key``: whose check made the connection ``sock``, at ``held_at``; that took ``took_s``.
    ``shares``: whether the server has answered another check while a connection was held.
    ``closings``: how often lately it closed one and went on serving, or had a check wait.
    ``gave_way``: the last connection that was closed for a check that waited or failed.
    ``failing``: monitors whose newest check failed. ``again``: the one whose check is made again
    because a connection was held; until that has ended, none is held.
    """

    __slots__ = (
        "again",
        "closings",
        "dropped",
        "failing",
        "gave_way",
        "held_at",
        "key",
        "rests_until",
        "shares",
        "sock",
        "took_s",
    )

    def __init__(self) -> None:
        self.sock: socket.socket | None = None
        self.gave_way: socket.socket | None = None
        self.again: Monitor | None = None
        self.failing: set[Monitor] = set()
        self.key: K | None = None
        self.held_at = 0.0
        self.took_s = 0.0
        self.dropped = 0
        self.shares = False
        self.closings = 0.0
        self.rests_until = 0.0


class Visit(Generic[K]):
    """One request to a place. ``keeps``: whether its connection is to stay open. ``beside``: the
    connection that was held when it began. ``is_again``: whether it repeats a check that failed
    beside one. ``spare_s``: how much longer it may wait, once, because our own event loop stood
    still. ``is_delayed``: whether it waits for us, not for the server; ``delayed_s``: for how long
    it did. ``is_trial``: whether it tells if the server has places to spare. ``taken``: idle
    connections that occupy these meanwhile.
    """

    __slots__ = (
        "began_at",
        "beside",
        "delayed_s",
        "has_ended",
        "is_again",
        "is_delayed",
        "is_trial",
        "keeps",
        "monitor",
        "place",
        "spare_s",
        "state",
        "taken",
    )

    def __init__(
        self,
        monitor: Monitor,
        place: Place,
        state: _State[K],
        keeps: bool,
        now: float,
        spare_s: float,
    ) -> None:
        self.monitor = monitor
        self.place = place
        self.state = state
        self.keeps = keeps
        self.began_at = now
        self.beside = state.sock
        self.is_again = state.again is not None and state.again == monitor
        self.has_ended = False
        self.is_delayed = self.is_trial = False
        self.delayed_s = 0.0
        self.spare_s = spare_s
        self.taken: list[socket.socket] = []

    @property
    def has_made_room(self) -> bool:
        """Whether what was held had to be closed first, for this request or for another one that
        waited at the same time."""
        return self.beside is not None and self.beside is self.state.gave_way


class HeldConnections(Generic[K]):
    """``epoll``: the set in which they are watched; `look` takes its events."""

    def __init__(self, epoll: select.epoll, count_max: int | None = None) -> None:
        self._epoll = epoll
        self._count_max = default_held_max() if count_max is None else count_max
        self._farewells = Farewells(epoll)
        self._states: dict[Place, _State[K]] = {}
        self._by_fd: dict[int, _State[K]] = {}
        self._unanswered: list[tuple[float, int, Visit[K]]] = []
        self._numbers = itertools.count()
        self._looked_at = 0.0
        self._was_full = False

    def __len__(self) -> int:
        return len(self._by_fd)

    def close(self) -> None:
        """Closes all of them."""
        for state in tuple(self._by_fd.values()):
            self._release(state)
        for _, _, visit in self._unanswered:
            self._leave_places(visit)
        self._farewells.close()

    def part(self, sock: socket.socket) -> None:
        """Closes the connection of a check that needs no more of it."""
        self._farewells.close_in_order(sock)

    def dismiss(self, sock: socket.socket) -> None:
        """Closes the connection of an answer as soon as the server has sent the rest of it."""
        self._farewells.take(sock)

    @property
    def due_at(self) -> float:
        """When `make_room` is to be called, even if nothing arrives."""
        return self._farewells.due_at

    def retain(self, places: Container[Place], is_current: Callable[[K], bool]) -> None:
        """Closes and forgets what is elsewhere, and closes what was made for a check that is no
        longer made: nobody would hear of its end."""
        for place in [place for place in self._states if place not in places]:
            self._release(self._states.pop(place))
        for state in self._states.values():
            state.failing.clear()
            state.again = None
            if state.key is not None and not is_current(state.key):
                self._release(state)

    # --------------------------------------------------------------------------- one request

    def begin(self, key: K, monitor: Monitor, port: int) -> Visit[K]:
        """A request of the monitor's check is to begin; ``port`` is another one after a
        redirect."""
        now, place = mono_s(), (monitor.host, port)
        if (state := self._states.get(place)) is None:
            state = _State()
            if monitor.hold:
                self._states[place] = state
        spare_s = min(PATIENCE_S, monitor.timeout_s / 4)
        visit = Visit(
            monitor, place, state, self._is_wanted(state, key, monitor, now), now, spare_s
        )
        if state.sock is not None:
            patience_s = max(PATIENCE_S if state.shares else TRIAL_S, 2 * state.took_s)
            patience_s = min(patience_s, monitor.timeout_s / 2)
            heapq.heappush(self._unanswered, (now + patience_s, next(self._numbers), visit))
            visit.is_trial = state.key is key
            if visit.is_trial and not state.shares and monitor.protocol == "http":
                self._take_places(visit)  # with TLS, Go would log each one as an error
        return visit

    def _take_places(self, visit: Visit[K]) -> None:
        with contextlib.suppress(CheckFailed):
            while len(visit.taken) < SPARE:
                visit.taken.append(begin(*visit.place))

    def _leave_places(self, visit: Visit[K]) -> None:
        while visit.taken:
            self._farewells.close_in_order(visit.taken.pop())

    def _is_wanted(self, state: _State[K], key: K, monitor: Monitor, now: float) -> bool:
        if not monitor.hold or now < state.rests_until or state.again is not None:
            return False
        if state.sock is None:
            if is_full := len(self._by_fd) >= self._count_max:
                self._note_full()
            return not is_full
        # Another monitor's check takes over what its own check no longer replaces.
        return state.key is key or now >= state.held_at + monitor.interval_s

    def _note_full(self) -> None:
        if not self._was_full:
            self._was_full = True
            log.warning(
                "only %d connections stay open between checks: at the other endpoints, dnslb "
                "notices the end of a server later. Allow this process four times as many open "
                "files as there are endpoints (LimitNOFILE)",
                self._count_max,
            )

    def keep(self, visit: Visit[K], key: K, sock: socket.socket) -> bool:
        """Takes the connection of a good check. Returns whether to repeat the check at once, to see
        whether the server answers others meanwhile."""
        state, now = visit.state, mono_s()
        is_wanted = self._states.get(visit.place) is state and not self._epoll.closed
        if visit.has_made_room or state.again is not None or not is_wanted:
            sock.close()
            return False
        if state.sock is not None:
            state.closings *= SURVIVED
            self._release(state)
        try:
            self._epoll.register(sock.fileno(), _WATCHED)
        except OSError:  # no memory, or too many watched already: epoll_ctl(2)
            sock.close()
            return False
        self._by_fd[sock.fileno()] = state
        state.sock, state.key, state.dropped = sock, key, 0
        state.held_at, state.took_s = now, now - visit.began_at
        return not state.shares and visit.beside is None

    def end(self, visit: Visit[K], healthy: bool | None, *, is_connected: bool = True) -> bool:
        """The request is over; `keep` comes before. ``healthy`` None: it has decided nothing.
        Returns whether its failure does not count, since a connection was held: the check is to be
        made again. If the kernel refused the connection, nobody listens, whatever we hold."""
        state, monitor, visit.has_ended = visit.state, visit.monitor, True
        self._leave_places(visit)
        if visit.is_again and healthy is not None:
            state.again = None
        if healthy:
            if state.failing:  # to hash a monitor takes long
                state.failing.discard(monitor)
            if visit.is_again:
                self._leave_alone(state, REFUSAL)
            elif visit.has_made_room:
                if not state.shares:
                    self._leave_alone(state)
            elif visit.is_trial:
                state.shares = True
        elif healthy is False:
            is_new = monitor not in state.failing
            state.failing.add(monitor)
            if is_new and visit.beside is not None:
                self._give_way(state)
                if is_connected:
                    state.again = monitor
                    return True
            state.closings = 0.0  # what closed its connection was a failure, not a habit
        return False

    # ---------------------------------------------------------------------- while they are held

    def look(self, fd: int) -> K | None:
        """Something arrived. Returns whose check is to be made at once, if it was the end."""
        if self._farewells.look(fd):
            return None
        if (state := self._by_fd.get(fd)) is None or state.sock is None:
            return None
        try:
            while data := state.sock.recv(DROPPED_MAX):
                state.dropped += len(data)
                if state.dropped > DROPPED_MAX:
                    self._leave_alone(state)
                    self._release(state)
                    return None
        except BlockingIOError:
            return None
        except OSError:
            pass  # a reset is an end, too
        key = state.key
        self._count_closing(state)
        self._release(state)
        return key

    def make_room(self) -> None:
        """Closes connections that may be what a check is waiting for."""
        self._farewells.expire()
        now = mono_s()
        stood_still = now - self._looked_at > LOOK_S_MAX
        self._looked_at = now
        while self._unanswered and self._unanswered[0][0] <= now:
            _, _, visit = heapq.heappop(self._unanswered)
            self._leave_places(visit)
            visit.is_trial = False
            if visit.has_ended or visit.state.sock is not visit.beside:
                continue
            if visit.is_delayed or visit.delayed_s:
                again_at, visit.delayed_s = now + (visit.delayed_s or LOOK_S_MAX), 0.0
                heapq.heappush(self._unanswered, (again_at, next(self._numbers), visit))
                continue
            if stood_still and visit.spare_s:
                again_at, visit.spare_s = now + visit.spare_s, 0.0
                heapq.heappush(self._unanswered, (again_at, next(self._numbers), visit))
                continue
            self._give_way(visit.state)
            if visit.state.shares:  # Perhaps it was only slow.
                self._count_closing(visit.state)

    def _give_way(self, state: _State[K]) -> None:
        state.gave_way = state.sock or state.gave_way
        self._release(state)

    def _leave_alone(self, state: _State[K], closings: float = CLOSINGS_MAX - 1) -> None:
        if mono_s() < state.rests_until:
            return
        state.shares = False
        state.closings = max(state.closings, closings)
        self._count_closing(state)

    def _count_closing(self, state: _State[K]) -> None:
        state.closings = min(state.closings + 1, CLOSINGS_COUNTED_MAX)
        if state.closings >= CLOSINGS_MAX:
            rest_s: float = REST_S * 2 ** (state.closings - CLOSINGS_MAX)
            state.rests_until = mono_s() + min(rest_s, REST_S_MAX)

    def _release(self, state: _State[K]) -> None:
        sock, state.sock, state.key = state.sock, None, None
        if sock is None:
            return
        del self._by_fd[sock.fileno()]
        self._epoll.unregister(sock.fileno())
        self._farewells.close_in_order(sock)
