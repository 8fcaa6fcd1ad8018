"""Judges the reference installation from outside, by its clients, headlines and receivers.

The promise: while a client keeps failing beyond the documented deadline and the TTL, no headline
is HEALTHY, and a person has been notified.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.system.reference.clients import NO_ADDRESS, Clients, Failure
from tests.system.reference.installation import Receiver, ReferenceInstallation

# These are the manual's figures.
DETECTION_S = 12
"""A page is requested every 10 s, and a failed request is repeated."""
PAGE_DEADLINE_S = DETECTION_S + 30 + 30
"""A critical alert fires within 30 s, and is sent within another 30 s."""
WARNING_DEADLINE_S = DETECTION_S + 60
"""A warning is sent once it has fired for a minute."""
VERIFY_TIMEOUT_S = 60


class Observer:
    """Lets the clients request every name once a second, and records each broken promise."""

    def __init__(self, site: ReferenceInstallation) -> None:
        self.failures: list[Failure] = []
        """Every failed request so far."""
        self.violations: list[str] = []
        self._site = site
        self._deadline_s: float = PAGE_DEADLINE_S
        self._receiver: Receiver = site.pager
        self._failing_since: dict[tuple[str, str], float] = {}
        self._last_failure_at = 0.0
        self._last_round_at = 0.0
        self._repaired_at = 0.0
        self._overdue_rounds = 0
        self._accepted_failures: set[Failure] = set()

    def accept_warning(self, deadline_s: float = WARNING_DEADLINE_S) -> None:
        """Apply one of the guarantee's exceptions, for which the manual promises only a warning."""
        self._receiver = self._site.everything
        self._deadline_s = deadline_s

    def accept_cached_absence(self, names: Iterable[str]) -> None:
        """Apply the exception for A records that an operator deleted, and has restored.

        Resolvers remember their absence for the negative TTL, and no alert covers that time
        (docs/failover-time.md, "Deleted records").
        """
        self._accepted_failures = {Failure("IPv4-only", name, NO_ADDRESS) for name in names}

    def wait_until_clients_work(self) -> None:
        """Wait until no request has failed for longer than the resolver may cache a response."""
        began_at = time.monotonic()
        calm_s = self._site.ttl_s + 3
        self._wait(lambda: self._last_round_at > max(began_at, self._last_failure_at) + calm_s)

    def wait_until_judged(self) -> None:
        """Wait until clients have failed for so long that the promise has been checked."""
        rounds = self._overdue_rounds + 3
        self._wait(lambda: self._overdue_rounds >= rounds)

    def _wait(self, condition: Callable[[], bool]) -> None:
        self._site.wait(lambda: self.violations or condition(), 2 * self._deadline_s)
        assert not self.violations, self.violations[0]

    def run(self, should_stop: threading.Event) -> None:
        clients = Clients(self._site)
        while not should_stop.wait(1):
            now = time.monotonic()
            failures = [f for f in clients.request_all_names() if f not in self._accepted_failures]
            keys = [(failure.client, failure.name) for failure in failures]
            self._failing_since = {key: self._failing_since.get(key, now) for key in keys}
            if failures:
                self.failures += failures
                self._last_failure_at = now
                oldest = min(failures, key=lambda f: self._failing_since[f.client, f.name])
                since = max(self._failing_since[oldest.client, oldest.name], self._repaired_at)
                self._judge(oldest, now - since)
            self._last_round_at = now

    def _judge(self, failure: Failure, lasted_s: float) -> None:
        if lasted_s <= self._deadline_s + self._site.ttl_s:
            return
        problem = f"{failure} has lasted {lasted_s:.0f} s"
        for member in self._site.members:
            if self._site.headline(member) == "HEALTHY":
                self.violations.append(f"{problem}, but {member.name} is HEALTHY")
        if not self._receiver.open_incidents:
            self.violations.append(f"{problem}, but {self._receiver.file.name} has no incident")
        self._overdue_rounds += 1

    def begin_repair(self) -> None:
        """Start the deadline again, because resolvers keep wrong responses for another TTL."""
        self._repaired_at = time.monotonic()


@contextmanager
def observing(site: ReferenceInstallation) -> Iterator[Observer]:
    """Run an observer, and fail at the end if the promise was broken."""
    observer = Observer(site)
    should_stop = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        run = thread.submit(observer.run, should_stop)
        try:
            yield observer
        finally:
            should_stop.set()
            run.result()
    assert observer.violations == []
