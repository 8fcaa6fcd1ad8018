"""Comparisons and drift repair stay within half of a rate limit, and no failover waits for them."""

from collections import Counter
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import WriteEnded, ZonesPossiblyChanged
from dnslb.model.dns.rate_limit import CallLimits, RateLimit
from dnslb.model.dns.records import Capabilities, Failure, Plan, ZoneReading
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

pytestmark = pytest.mark.slow

IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
CALL_LIMITS = CallLimits((RateLimit(600, 300.0),), reads_per_write=4, calls_per_record=2)
CALLS_PER_READ = 5
ZONES = tuple(f"zone{n}.example" for n in range(20))
LAST_NAME = f"www.{ZONES[-1]}"


class MeteredSim(ControllerSim):
    """A provider that counts its calls, by the second."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.calls = Counter[int]()

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        self.calls[int(self.now.mono)] += CALLS_PER_READ
        reading = super()._read(zone, names)
        return reading if isinstance(reading, Failure) else replace(reading, calls=CALLS_PER_READ)

    def _write(self, plan: Plan) -> WriteEnded:
        self.calls[int(self.now.mono)] += 4 * CALLS_PER_READ + 4 * len(plan.changes)
        return super()._write(plan)

    def peak_window_calls(self) -> int:
        return max(sum(self.calls[start_s + s] for s in range(300)) for start_s in list(self.calls))


def saturated_sim(names: list[str]) -> MeteredSim:
    """Return a simulation in which comparisons alone would exceed the limit several times."""
    balancers = [
        make_balancer(name, *((IP_C, IP_D) if name == LAST_NAME else (IP_A, IP_B)))
        for name in names
    ]
    capabilities = Capabilities(call_limits=CALL_LIMITS)
    sim = MeteredSim(
        settings(*balancers, capabilities=capabilities, download_interval_s=5.0), ZONES
    )
    sim.start().vote_all("up")
    sim.wait(60)
    sim.calls.clear()
    return sim


def test_every_zone_is_compared_and_repaired_within_half_of_the_limit() -> None:
    names = [f"www.{zone}" for zone in ZONES]
    sim = saturated_sim(names)
    for name in names:
        sim.publish(name, *sim.dns(name), ttl=9)
    sim.wait(1800)
    assert 150 < sim.peak_window_calls() <= 300
    assert all(ttl != 9 for ttl, _ in sim.records.values())


def test_large_repair_is_spread_over_several_writes() -> None:
    names = [f"host{n}.{ZONES[0]}" for n in range(80)]
    sim = saturated_sim(names)
    for name in names:
        sim.publish(name, IP_A, IP_B, ttl=9)
    sim.wait(1800)
    assert sim.peak_window_calls() <= 300
    assert all(ttl != 9 for ttl, _ in sim.records.values())


def test_withdrawal_does_not_wait_for_the_budget_even_after_a_conflict() -> None:
    sim = saturated_sim([f"www.{zone}" for zone in ZONES])
    sim.publish(LAST_NAME, IP_C, IP_D, ttl=9)
    sim.vote_all({IP_C: "down"})
    sim.wait(3)
    assert sim.dns(LAST_NAME) == (IP_D,)


def test_failed_comparisons_are_paced_until_a_withdrawal_needs_the_zone() -> None:
    sim = saturated_sim([f"www.{zone}" for zone in ZONES])
    sim.refuse_reads("HTTP 429")
    sim.wait(900)
    assert sim.peak_window_calls() <= 300
    sim.refuse_reads(None)
    sim.vote_all({IP_C: "down"})
    sim.wait(25)
    assert sim.dns(LAST_NAME) == (IP_D,)


def test_emptied_name_is_restored_ahead_of_waiting_comparisons() -> None:
    sim = saturated_sim([f"www.{zone}" for zone in ZONES])
    sim.publish(LAST_NAME)
    sim.feed(ZonesPossiblyChanged((ZONES[-1],)))
    sim.wait(8)
    assert sim.dns(LAST_NAME) == (IP_C, IP_D)


def test_comparisons_leave_room_to_restore_a_name_under_a_daily_limit() -> None:
    capabilities = Capabilities(call_limits=CallLimits((RateLimit(500, 86_400.0),)))
    sim = MeteredSim(
        settings(make_balancer(LAST_NAME, IP_C, IP_D), capabilities=capabilities), ZONES
    )
    sim.start().vote_all("up")
    sim.wait(3600)
    for _ in range(3):
        sim.publish(LAST_NAME)
        sim.feed(ZonesPossiblyChanged((ZONES[-1],)))
        sim.wait(8)
        assert sim.dns(LAST_NAME) == (IP_C, IP_D)
