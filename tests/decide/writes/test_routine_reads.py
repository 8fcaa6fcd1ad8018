"""A zone read that finds no change causes no work for the names of a failed server."""

import pytest

from dnslb.decide.health.damping import FLAP_WINDOW_S
from dnslb.decide.health.recurrence import LASTING_FAILURES_MIN
from dnslb.decide.watchdog.dns_view import DnsView
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"


def sim_after_failures(count: int, *, up_s: float = 30) -> ControllerSim:
    """Return a leader that has just withdrawn `A` for the ``count``th time."""
    sim = ControllerSim(settings(make_balancer(NAME, A, B))).start()
    for _ in range(count):
        sim.wait(5)
        sim.vote_all("up")
        sim.wait(up_s)
        assert sim.dns(NAME) == (A, B)
        sim.vote_all({A: "down"})
        assert sim.dns(NAME) == (B,)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize(("failure_count", "up_s"), [(1, 30), (2, FLAP_WINDOW_S), (2, 30)])
def test_unchanged_read_neither_evaluates_nor_scans_a_name_that_has_failed_over(
    failure_count: int, up_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    sim = sim_after_failures(failure_count, up_s=up_s)
    sim.wait(30)
    view = sim.status.loadbalancers[NAME]
    scanned_names = []
    published = DnsView.published

    def record_scan(dns, lb, failed_addresses):
        scanned_names.append(lb.name)
        return published(dns, lb, failed_addresses)

    monkeypatch.setattr(DnsView, "published", record_scan)
    sim.wait(60)
    assert sim.status.zones["example.org"].last_read_wall >= sim.now.wall - 10
    assert sim.status.loadbalancers[NAME] is view
    assert not scanned_names


@pytest.mark.slow
def test_read_that_finds_the_failed_address_again_starts_its_deadline() -> None:
    sim = sim_after_failures(1)
    sim.wait(60)
    sim.refuse_writes(Failure("temporary", "the server is down"))
    sim.publish(NAME, A, B)
    sim.wait(60)
    assert "failover-blocked" in sim.alert_kinds()


@pytest.mark.slow
def test_flap_count_still_decays_while_the_address_stays_down() -> None:
    sim = sim_after_failures(2)
    assert sim.status.loadbalancers[NAME].flapping == ((A, 1),)
    sim.wait(FLAP_WINDOW_S + 30)
    assert sim.status.loadbalancers[NAME].flapping == ()


def test_failure_that_lasts_still_completes_a_series() -> None:
    sim = sim_after_failures(LASTING_FAILURES_MIN, up_s=60)
    assert not sim.status.loadbalancers[NAME].repeated_failures
    sim.wait(30)
    assert sim.status.loadbalancers[NAME].repeated_failures
