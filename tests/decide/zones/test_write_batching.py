"""Changes to a zone are batched between writes, and the delay grows while changes continue."""

import pytest

from dnslb.decide.zones.zone import ZoneState
from dnslb.model.dns.records import Plan
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

PLAN = Plan("example.org", (), term=1)


def simulate_write_pauses(upload_interval_s, min_pause_s, *waits_s):
    """Return the pause after each write, which comes this long after the previous pause."""
    zone, now, pauses_s = ZoneState("example.org"), 1000.0, []
    for wait_s in (0.0, *waits_s):
        now = max(now, zone.writes.next_write_mono(upload_interval_s)) + wait_s
        zone.writes.begin(PLAN, min_pause_s, now)
        pauses_s.append(round(zone.writes.next_write_mono(upload_interval_s) - now, 6))
    return pauses_s


def test_write_interval_doubles_up_to_one_second_while_changes_continue():
    assert simulate_write_pauses(None, 0.05, *[0.0] * 6) == [0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0]


def test_write_interval_resets_after_an_idle_second():
    assert simulate_write_pauses(None, 0.05, 0.0, 0.0, 1.5, 0.9) == [0.05, 0.1, 0.2, 0.05, 0.1]


def test_provider_minimum_write_interval_always_applies():
    assert simulate_write_pauses(None, 1.0, 0.0, 5.0) == [1.0, 1.0, 1.0]


def test_rate_limited_provider_has_no_write_interval():
    assert simulate_write_pauses(None, 0.0, 0.0, 0.0, 5.0) == [0.0] * 4


@pytest.mark.parametrize("upload_interval_s", [0.0, 60.0])
def test_configured_write_interval_does_not_grow(upload_interval_s):
    assert (
        simulate_write_pauses(upload_interval_s, 0.05, 0.0, 0.0, 100.0) == [upload_interval_s] * 4
    )


def test_zone_is_shown_as_blocked_only_while_a_change_is_pending():
    lb = make_balancer("www.example.org", "192.0.2.1", "192.0.2.2", up_after_s=0)
    sim = ControllerSim(settings(lb, upload_interval_s=60.0)).start()
    sim.vote_all({"192.0.2.1": "up"})
    sim.vote_all({"192.0.2.2": "up"})
    assert "zone-sync-interval-upload" in sim.status.zones["example.org"].blocked
    sim.wait(61)
    assert len(sim.dns("www.example.org")) == 2
    assert sim.status.zones["example.org"].blocked is None
