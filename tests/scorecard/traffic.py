"""Clients who follow cached DNS answers to servers that have a few workers and a queue.

Times count from the start of the event. The clients use IPv4, and skip an unreachable server.
"""

import heapq
import math
import random
from collections import Counter, deque
from typing import NamedTuple

from tests.generated.scenario import record_type, server_at
from tests.scorecard.case import Case
from tests.scorecard.world import UNREACHABLE_STATES, World

PATIENCE_S = 15
RESOLVER_COUNT = 3
LEAD_S = 10
"""The clients begin this long before the event."""
INTERVAL_S = 10
OVERLOADED_SHARE = 0.1
"""An interval is overloaded if more than this share of its requests fail at working servers."""


class Application(NamedTuple):
    workers: int
    page_s: float
    wait_s_max: float
    """A request that would wait longer gets an error. Others are served even if abandoned."""


APPLICATIONS = {
    "php": Application(workers=5, page_s=0.7, wait_s_max=60),
    "fast": Application(workers=5, page_s=0.1, wait_s_max=10),
    "shedding": Application(workers=1, page_s=0.5, wait_s_max=2.5),
    "php-20": Application(workers=20, page_s=0.7, wait_s_max=60),
}


class Servers:
    """The servers' queues. Requests must arrive in the order of their times."""

    def __init__(self, case: Case) -> None:
        self._application = APPLICATIONS[case.application]
        self._world = World()
        self._future_changes = deque(case.changes)
        # For each server, a heap of the times at which its workers become free.
        self._free_at = {
            server: [-math.inf] * self._application.workers for server in case.priorities
        }

    @property
    def requests_per_s_max(self) -> float:
        return len(self._free_at) * self._application.workers / self._application.page_s

    def state(self, address: str, label: str, at: float) -> str:
        while self._future_changes and self._future_changes[0].at <= at:
            self._world.apply(self._future_changes.popleft())
        return self._world.state(address, label)

    def serve(self, address: str, label: str, at: float) -> float | None:
        """Queue a request, and return when it succeeds; None if it fails at once."""
        state = self.state(address, label, at)
        if state not in ("up", "hang"):
            return None
        server = server_at(address)
        starts_at = max(at, self._free_at[server][0])
        if state == "hang":
            recovery = next(
                change
                for change in self._future_changes
                if server in change.servers and change.part in ("", label)
            )
            if recovery.part or recovery.at - at > self._application.wait_s_max:
                return recovery.at  # It waits elsewhere, and takes none of these workers.
            starts_at = max(starts_at, recovery.at)
        elif starts_at - at > self._application.wait_s_max:
            return None
        done_at = starts_at + self._application.page_s
        heapq.heapreplace(self._free_at[server], done_at)
        return done_at


class _CachedAnswer(NamedTuple):
    expires_at: float
    addresses: list[str]


class Traffic:
    """Sends the same requests for the same ``seed``, whatever DNS returns."""

    def __init__(self, case: Case, seed: int) -> None:
        self._case = case
        self._labels = case.labels
        self._ends_at = case.event.load_s
        self._servers = Servers(case)
        self._requests_per_s = case.event.load * self._servers.requests_per_s_max
        self._random = random.Random(seed)
        self._next_at: float = -LEAD_S
        static = self._ipv4_addresses(case.static_values)
        self._answers = dict.fromkeys(self._labels, static)
        self._cache = {
            (label, resolver): _CachedAnswer(self._random.uniform(0, case.ttl_s) - LEAD_S, static)
            for label in self._labels
            for resolver in range(RESOLVER_COUNT)
        }
        self._failure_count = 0
        self._requests_by_interval: Counter[float] = Counter()
        self._overloads_by_interval: Counter[float] = Counter()

    @property
    def failed_percent(self) -> float:
        return round(100 * self._failure_count / self._requests_by_interval.total(), 1)

    @property
    def overloaded_s(self) -> float:
        return INTERVAL_S * sum(
            count > OVERLOADED_SHARE * self._requests_by_interval[interval]
            for interval, count in self._overloads_by_interval.items()
        )

    def publish(self, label: str, values: tuple[str, ...], at: float) -> None:
        self.advance(at)
        self._answers[label] = self._ipv4_addresses(values)

    def serve_check(self, address: str, label: str, at: float) -> float | None:
        """Queue a health check behind the clients' requests; see `Servers.serve`."""
        self.advance(at)
        return self._servers.serve(address, label, at)

    def advance(self, until: float) -> None:
        while self._next_at < min(until, self._ends_at):
            self._send_request(self._next_at)
            self._next_at += self._random.expovariate(self._requests_per_s)

    def _ipv4_addresses(self, values: tuple[str, ...]) -> list[str]:
        return [address for address in self._case.resolve(values) if record_type(address) == "A"]

    def _send_request(self, at: float) -> None:
        label = self._random.choice(self._labels)
        choice = self._random.random()
        self._requests_by_interval[at // INTERVAL_S] += 1
        reachable = [
            address
            for address in self._look_up(label, at)
            if self._servers.state(address, label, at) not in UNREACHABLE_STATES
        ]
        if not reachable:
            self._failure_count += 1
            return
        address = reachable[int(choice * len(reachable))]
        done_at = self._servers.serve(address, label, at)
        if done_at is None or done_at - at > PATIENCE_S:
            self._failure_count += 1
            if self._servers.state(address, label, at) == "up":
                self._overloads_by_interval[at // INTERVAL_S] += 1

    def _look_up(self, label: str, at: float) -> list[str]:
        key = label, self._random.randrange(RESOLVER_COUNT)
        if self._cache[key].expires_at <= at:
            self._cache[key] = _CachedAnswer(at + self._case.ttl_s, self._answers[label])
        return self._cache[key].addresses
