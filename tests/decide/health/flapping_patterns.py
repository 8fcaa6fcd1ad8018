"""Counts DNS changes for a flapping server, in thirteen patterns of one hour each.

The check schedule and flap damping run in simulated time. The server refuses connections while it
is down. The exit of its process is detected at once, as with http checks.
"""

import random
from collections.abc import Callable, Iterator
from itertools import repeat

from dnslb.decide.health.damping import FlapDamper
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.votes.health import VOTE_STATES
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from dnslb.sources.prober.scheduling.schedule import CheckScheduler
from dnslb.sources.receiver.reason_text import decode_reason

HOUR_S = 3600.0
REFUSED_RESULT = CheckResult(False, decode_reason("connection refused"))
type FlapPattern = Callable[[random.Random], Iterator[tuple[float, float]]]
"""The alternating durations for which a server is up and down."""


def fixed_pattern(up_s: float, down_s: float) -> FlapPattern:
    return lambda _: repeat((up_s, down_s))


def random_pattern(up_s: float, down_s: float) -> FlapPattern:
    """Return random durations with these means; a change is equally likely at any instant."""

    def durations(rng: random.Random) -> Iterator[tuple[float, float]]:
        while True:
            yield rng.expovariate(1 / up_s), rng.expovariate(1 / down_s)

    return durations


def backoff_pattern(up_s: float) -> FlapPattern:
    """Return the times of a Kubernetes crash loop: 10 s, doubling up to 300 s."""
    return lambda _: iter(
        [(up_s, min(10.0 * 2**attempt, 300.0)) for attempt in range(round(HOUR_S / 10))]
    )


PATTERNS_BY_NAME: dict[str, FlapPattern] = {
    "lives 1 s, away 1 s": fixed_pattern(1, 1),
    "lives 4 s, away 1 s": fixed_pattern(4, 1),
    "lives 5 s, away 10 s": fixed_pattern(5, 10),
    "lives 20 s, away 2 s": fixed_pattern(20, 2),
    "lives 1 min, away 2 s": fixed_pattern(60, 2),
    "lives 2 min, away 30 s": fixed_pattern(120, 30),
    "lives 5 min, away 3 s": fixed_pattern(299, 3),
    "lives 6 min, away 3 s": fixed_pattern(360, 3),
    "lives 15 min, away 10 s": fixed_pattern(900, 10),
    "a container that ends after 5 s": backoff_pattern(5),
    "a container that ends after 2 min": backoff_pattern(120),
    "at random: lives 1 min, away 10 s": random_pattern(60, 10),
    "at random: lives 10 s, away 10 s": random_pattern(10, 10),
}


def count_dns_changes(pattern: FlapPattern) -> int:
    """Count how often a long-published address enters or leaves DNS in an hour."""
    policy, rng = Policy(returns_at_once=True), random.Random(1)
    monitor = Monitor("http", "192.0.2.1", 80)
    schedule, damper = CheckScheduler(10), FlapDamper()
    schedule.set_monitors(MonitorList((monitor,), ()), 0.0)
    start_s = 2 * HOUR_S
    transitions = _transitions(pattern(rng), start_s)
    transition_at, will_be_up = next(transitions)
    now_s, due_s, is_published, change_count = 0.0, None, True, 0
    is_server_up, last_check = True, None
    while now_s < start_s + HOUR_S:
        while transition_at <= now_s:
            is_server_up = will_be_up
            if not will_be_up and last_check is not None:
                schedule.rechecks.recheck_suspect(last_check.probe, now_s)
            transition_at, will_be_up = next(transitions)
        _, due_checks = schedule.process_due(now_s)
        for last_check in due_checks:
            last_check.sent_at = now_s
            schedule.record_result(
                last_check, PASS_RESULT if is_server_up else REFUSED_RESULT, now_s
            )
        now = Now(now_s, now_s, now_s)
        damper.set_state(VOTE_STATES[schedule.report.votes[0]], now)
        due_s = damper.settle(policy, is_published, now)
        if damper.damped_state != "unknown" and is_published != (damper.damped_state == "healthy"):
            is_published = not is_published
            change_count += 1
        now_s = max(
            now_s + 0.001, min(schedule.next_due_at(), transition_at, due_s or transition_at)
        )
    return change_count


def _transitions(
    durations: Iterator[tuple[float, float]], time_s: float
) -> Iterator[tuple[float, bool]]:
    """Return when the server fails or recovers, and whether it is up afterwards."""
    for up_s, down_s in durations:
        yield time_s, False
        yield time_s + down_s, True
        time_s += down_s + up_s
