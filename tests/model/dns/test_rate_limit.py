"""Routine calls of all instances together stay within half of a service's rate limit."""

import math
import random

import pytest

from dnslb.model.dns.rate_limit import CallLimits, Cost, RateLimit, RoutineCallBudget

CLOUDFLARE_LIMITS = CallLimits((RateLimit(1200, 300.0),))


def spend_greedily(
    budget: RoutineCallBudget, rng: random.Random, cost_max: int
) -> list[tuple[float, int]]:
    """Return when a caller with occasional breaks spends how much, as soon as it may."""
    call_log, now_mono = [], 0.0
    while now_mono < 1500:
        cost = Cost(rng.choice((1, 2, 5, cost_max)))
        now_mono = max(now_mono + (400 if rng.random() < 0.02 else 0), budget.ready_mono(cost))
        budget.spend(cost, now_mono)
        call_log.append((now_mono, cost.calls))
    return call_log


@pytest.mark.parametrize("seed", range(5))
def test_leader_and_probes_together_use_at_most_half_of_any_window(seed: int) -> None:
    rng = random.Random(seed)
    call_log = spend_greedily(
        RoutineCallBudget(CLOUDFLARE_LIMITS), rng, cost_max=rng.choice((5, 90, 300))
    )
    for _ in range(2):
        call_log += spend_greedily(
            RoutineCallBudget.for_probes(CLOUDFLARE_LIMITS, 2), rng, cost_max=20
        )
    peak_calls = max(
        sum(n for spent_at, n in call_log if window_start <= spent_at < window_start + 300)
        for window_start, _ in call_log
    )
    assert 200 < peak_calls <= 600


def test_limit_on_writes_does_not_delay_reads() -> None:
    budget = RoutineCallBudget(CallLimits((RateLimit(300, 86_400.0, writes_only=True),)))
    budget.spend(Cost(0, writes=100), 0.0)
    assert budget.ready_mono(Cost(5)) == -math.inf
    assert budget.ready_mono(Cost(5, writes=1)) > 3600


def test_refund_makes_room_again() -> None:
    budget = RoutineCallBudget(CLOUDFLARE_LIMITS)
    budget.spend(Cost(96), 0.0)
    assert budget.ready_mono(Cost(10)) > 0
    budget.spend(Cost(-20), 0.0)
    assert budget.ready_mono(Cost(10)) < 0


def test_service_without_limits_never_waits() -> None:
    budget = RoutineCallBudget(None)
    budget.spend(Cost(10**6), 0.0)
    assert budget.ready_mono(Cost(10**6)) == -math.inf
