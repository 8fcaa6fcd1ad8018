"""Queries all programs for the same name at the same instants, and records their responses."""

from __future__ import annotations

import contextlib
import select
import socket
import time
from collections.abc import Callable, Iterable, Sequence

from tests.bench.side_by_side.observer import Counts, Observer, make_query, read_answer
from tests.bench.side_by_side.programs import Program, Site
from tests.system.ports import HOST

TICK_S = 0.01
_LATE_S = 0.1
"""A response that arrives later than this counts as missing."""
_CALM_TICKS = 5
"""Names with no pending change are queried only once in this many ticks.

On a small machine, more queries would delay what is being measured.
"""

Script = Iterable[tuple[float, Callable[[], None]]]
"""What to do, each so many seconds after the begin."""


class Watch:
    """Queries all programs. The caller closes it.

    ``observers`` has one observer per site for each program, in their order.
    """

    def __init__(self, programs: Sequence[Program], sites: Sequence[Site]) -> None:
        self.observers = [[Observer() for _ in sites] for _ in programs]
        self.pause_s_max = 0.0
        """The longest time between two queries: how exact the times are."""
        self._ticks = 0
        self._queries = [make_query(site.name, number) for number, site in enumerate(sites)]
        self._by_fd: dict[int, tuple[socket.socket, list[Observer]]] = {}
        self._poll = select.epoll()
        for program, observers in zip(programs, self.observers, strict=True):
            asker = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            asker.setblocking(False)
            asker.connect((HOST, program.port))
            self._poll.register(asker, select.EPOLLIN)
            self._by_fd[asker.fileno()] = asker, observers

    def close(self) -> None:
        for asker, _ in self._by_fd.values():
            asker.close()
        self._poll.close()

    def run(
        self,
        seconds: float,
        script: Script = (),
        until: Callable[[], bool] = lambda: False,
        *,
        sparing: bool = False,
    ) -> float:
        """Query for this long, or until the script is done and ``until`` is true; return the
        seconds.

        With ``sparing``, only names with a pending change are queried every `TICK_S`.
        """
        begin = asked_at = time.monotonic()
        acts = sorted(script, key=lambda item: item[0], reverse=True)
        self.pause_s_max = 0.0
        while (now := time.monotonic()) < begin + seconds and (acts or not until()):
            if acts and now >= begin + acts[-1][0]:
                acts.pop()[1]()
            if now >= asked_at + TICK_S:
                self.pause_s_max = max(self.pause_s_max, now - asked_at)
                asked_at = now
                self._ask(self._awaited() if sparing else range(len(self._queries)))
            self._hear(asked_at + TICK_S - now)
        ended_at = time.monotonic()
        while time.monotonic() < ended_at + _LATE_S:
            self._hear(_LATE_S / 10)
        return ended_at - begin

    def new_counts(self) -> list[Counts]:
        """Reset the counters, and return each program's counts so far."""
        counted = []
        for observers in self.observers:
            counted.append(Counts())
            for observer in observers:
                counted[-1].add(observer.counts)
                observer.counts = Counts()
        return counted

    def _awaited(self) -> list[int]:
        """Return the numbers of the names to query now, which are the same for all programs."""
        self._ticks += 1
        return [
            number
            for number, observers in enumerate(zip(*self.observers, strict=True))
            if (self._ticks + number) % _CALM_TICKS == 0 or any(o.is_waiting for o in observers)
        ]

    def _ask(self, names: Iterable[int]) -> None:
        for asker, observers in self._by_fd.values():
            for number in names:
                observers[number].counts.asked += 1
                with contextlib.suppress(ConnectionRefusedError):  # It is not running, or not yet.
                    asker.send(self._queries[number])

    def _hear(self, seconds: float) -> None:
        for fd, _ in self._poll.poll(max(0.0, seconds)):
            asker, observers = self._by_fd[fd]
            with contextlib.suppress(BlockingIOError, ConnectionRefusedError):
                while True:
                    answer = asker.recv(4096)
                    number = int.from_bytes(answer[:2])
                    shown = read_answer(answer, self._queries[number])
                    observers[number].see(shown, time.monotonic())
