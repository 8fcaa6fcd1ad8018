"""Queries all programs for the same name at the same instants, and records their responses."""

import contextlib
import select
import socket
import time
from collections.abc import Callable, Iterable, Sequence

from tests.bench.side_by_side.observer import (
    QueryCounts,
    ResponseObserver,
    make_query,
    parse_response,
)
from tests.bench.side_by_side.programs import Program, Site
from tests.system.ports import HOST

TICK_S = 0.01
_RESPONSE_TIMEOUT_S = 0.1
"""A response that arrives later than this counts as missing."""
_IDLE_QUERY_TICKS = 5
"""Names with no pending change are queried only once in this many ticks.

On a small machine, more queries would delay what is being measured.
"""

type TimedActions = Iterable[tuple[float, Callable[[], None]]]
"""What to do, each so many seconds after the begin."""


class DnsWatcher:
    """Queries all programs. The caller closes it.

    ``observers_by_program`` has one observer per site for each program, in their order.
    """

    def __init__(self, programs: Sequence[Program], sites: Sequence[Site]) -> None:
        self.observers_by_program = [[ResponseObserver() for _ in sites] for _ in programs]
        self.query_gap_s_max = 0.0
        """The longest time between two queries: how exact the times are."""
        self._tick_count = 0
        self._queries = [make_query(site.name, index) for index, site in enumerate(sites)]
        self._socket_and_observers_by_fd: dict[
            int, tuple[socket.socket, list[ResponseObserver]]
        ] = {}
        self._epoll = select.epoll()
        for program, observers in zip(programs, self.observers_by_program, strict=True):
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sock.setblocking(False)
            sock.connect((HOST, program.port))
            self._epoll.register(sock, select.EPOLLIN)
            self._socket_and_observers_by_fd[sock.fileno()] = sock, observers

    def close(self) -> None:
        for sock, _ in self._socket_and_observers_by_fd.values():
            sock.close()
        self._epoll.close()

    def run(
        self,
        seconds: float,
        script: TimedActions = (),
        until: Callable[[], bool] = lambda: False,
        *,
        sparing: bool = False,
    ) -> float:
        """Query for this long, or until the script is done and ``until`` is true; return the
        seconds.

        With ``sparing``, only names with a pending change are queried every `TICK_S`.
        """
        started_at = queried_at = time.monotonic()
        actions = sorted(script, key=lambda action: action[0], reverse=True)
        self.query_gap_s_max = 0.0
        while (now := time.monotonic()) < started_at + seconds and (actions or not until()):
            if actions and now >= started_at + actions[-1][0]:
                actions.pop()[1]()
            if now >= queried_at + TICK_S:
                self.query_gap_s_max = max(self.query_gap_s_max, now - queried_at)
                queried_at = now
                self._send_queries(
                    self._indexes_to_query() if sparing else range(len(self._queries))
                )
            self._receive_responses(queried_at + TICK_S - now)
        ended_at = time.monotonic()
        while time.monotonic() < ended_at + _RESPONSE_TIMEOUT_S:
            self._receive_responses(_RESPONSE_TIMEOUT_S / 10)
        return ended_at - started_at

    def pop_query_counts(self) -> list[QueryCounts]:
        """Reset the counters, and return each program's counts so far."""
        totals = []
        for observers in self.observers_by_program:
            totals.append(QueryCounts())
            for observer in observers:
                totals[-1].add(observer.counts)
                observer.counts = QueryCounts()
        return totals

    def _indexes_to_query(self) -> list[int]:
        """Return the numbers of the names to query now, which are the same for all programs."""
        self._tick_count += 1
        return [
            index
            for index, observers in enumerate(zip(*self.observers_by_program, strict=True))
            if (self._tick_count + index) % _IDLE_QUERY_TICKS == 0
            or any(o.is_waiting for o in observers)
        ]

    def _send_queries(self, name_indexes: Iterable[int]) -> None:
        for sock, observers in self._socket_and_observers_by_fd.values():
            for index in name_indexes:
                observers[index].counts.query_count += 1
                with contextlib.suppress(ConnectionRefusedError):  # It is not running, or not yet.
                    sock.send(self._queries[index])

    def _receive_responses(self, seconds: float) -> None:
        for fd, _ in self._epoll.poll(max(0.0, seconds)):
            sock, observers = self._socket_and_observers_by_fd[fd]
            with contextlib.suppress(BlockingIOError, ConnectionRefusedError):
                while True:
                    response = sock.recv(4096)
                    query_id = int.from_bytes(response[:2])
                    octets = parse_response(response, self._queries[query_id])
                    observers[query_id].record_response(octets, time.monotonic())
