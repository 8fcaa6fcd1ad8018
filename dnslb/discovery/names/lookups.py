"""Resolves the host names that declarations list as targets, for one team at a time in turn."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager

import trio

from dnslb.discovery.names.host_trackers import HostTrackers
from dnslb.discovery.names.sources import POLL_INTERVAL_S
from dnslb.model.balancers.discovered_names import DeclaredNames
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import RecordTracker

CONCURRENT_LOOKUPS_MAX = 20
TEAM_LOOKUPS_MAX = CONCURRENT_LOOKUPS_MAX // 2
"""The limit per team, so that its unresponsive name server delays no other team."""


class _TeamQueue:
    """The lookups of one team that wait for one of the ``shared_slots``."""

    def __init__(self, shared_slots: trio.CapacityLimiter) -> None:
        self._shared_slots = shared_slots
        self._own_slots = trio.CapacityLimiter(TEAM_LOOKUPS_MAX)
        # Only its holder waits for a shared slot. That queue is FIFO, so the teams take turns.
        self._turnstile = trio.Lock()

    @asynccontextmanager
    async def slot(self) -> AsyncIterator[None]:
        async with self._own_slots:
            async with self._turnstile:
                await self._shared_slots.acquire()
            try:
                yield
            finally:
                self._shared_slots.release()


class HostLookup:
    """The addresses of a host name, kept up to date by `run`, so that nothing waits for DNS."""

    def __init__(
        self,
        tracker: RecordTracker[str],
        queue: _TeamQueue,
        clock: Clock,
        on_change: Callable[[], None],
    ) -> None:
        self._tracker = tracker
        self._queue = queue
        self._clock = clock
        self._on_change = on_change
        self._wait_scope = trio.CancelScope()
        self.addresses = sorted(tracker.known_records)
        # The problem with the latest lookup, or ""; None before the first one has ended.
        self.problem: str | None = None

    def move_to(self, queue: _TeamQueue) -> None:
        """Use another team's queue, also for a lookup that is already waiting."""
        if queue is not self._queue:
            self._queue = queue
            self._wait_scope.cancel()

    async def run(self) -> None:
        while True:
            with trio.CancelScope() as self._wait_scope:
                await self.read_once()
                due_s = self._tracker.due_mono - self._clock.now().mono
                await trio.sleep(max(due_s, POLL_INTERVAL_S))

    async def read_once(self) -> None:
        async with self._queue.slot():
            # The lookup has its slot, so `move_to` must no longer interrupt it.
            self._wait_scope = trio.CancelScope()
            addresses = sorted(await self._tracker.poll_records())
        if (addresses, self._tracker.problem) != (self.addresses, self.problem):
            self.addresses = addresses
            self.problem = self._tracker.problem
            self._on_change()


class HostLookups:
    """One lookup for each host name that a team needs."""

    def __init__(self, trackers: HostTrackers, clock: Clock, on_change: Callable[[], None]) -> None:
        self._trackers = trackers
        self._clock = clock
        self._on_change = on_change
        self._slots = trio.CapacityLimiter(CONCURRENT_LOOKUPS_MAX)
        self._queues: dict[str, _TeamQueue] = {}
        self.by_name: dict[str, HostLookup] = {}

    def update(
        self, names_by_team: Mapping[str, Sequence[str]], declarations: DeclaredNames
    ) -> None:
        """Keep exactly these lookups. A name's stored addresses stay if its first lookup fails.

        A name that several teams need waits with the team that has the fewest.
        """
        self._queues = {t: self._queues.get(t) or _TeamQueue(self._slots) for t in names_by_team}
        queue_by_name: dict[str, _TeamQueue] = {}
        for team in sorted(names_by_team, key=lambda team: -len(set(names_by_team[team]))):
            queue_by_name |= dict.fromkeys(names_by_team[team], self._queues[team])
        self._trackers.update(queue_by_name.keys(), declarations)
        old_lookups = self.by_name
        self.by_name = {}
        for name, queue in queue_by_name.items():
            self.by_name[name] = old_lookups.get(name) or self._open(name, queue)
            self.by_name[name].move_to(queue)

    def _open(self, name: str, queue: _TeamQueue) -> HostLookup:
        return HostLookup(self._trackers.tracker_of(name), queue, self._clock, self._on_change)
