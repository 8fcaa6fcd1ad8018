"""Safety rule 4.7: flap damping never causes an outage."""

import pytest

from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint
from tests.decide.interruptions import WWW, A, B, healthy_sim

pytestmark = pytest.mark.slow

FALLBACK = "192.0.2.99"


def with_damped_primary(**policy):
    """Return a controller whose primary has just recovered from its fifth failure."""
    standby = make_endpoint(f"tcp://{B}:80", priority=1)
    sim = healthy_sim(make_balancer(WWW, A, standby, **{"returns_at_once": True, **policy}))
    for _ in range(5):
        sim.wait(90)
        sim.vote_all({A: "down"})
        sim.wait(1)
        sim.vote_all({A: "up"})
    sim.wait(1)
    assert sim.dns(WWW) == (B,)
    return sim


def test_damping_delays_an_address_beside_one_that_is_up():
    sim = with_damped_primary()
    sim.wait(40)
    assert sim.dns(WWW) == (B,)


@pytest.mark.parametrize("policy", [{}, {"when_all_down": "fallback", "fallback": (FALLBACK,)}])
@pytest.mark.parametrize("vote", ["down", "unknown"])
def test_damped_address_returns_when_no_published_one_is_up(policy, vote):
    sim = with_damped_primary(**policy)
    sim.vote_all({B: vote})
    assert "all-down" not in sim.alert_kinds()
    sim.wait(1)
    assert sim.dns(WWW) == (A,)


def test_damped_address_replaces_an_overridden_one():
    sim = with_damped_primary()
    assert sim.command("force-down", B, is_confirmed=True).ok
    sim.wait(1)
    assert sim.dns(WWW) == (A,)


def test_manual_failback_keeps_the_standby_until_it_fails():
    sim = with_damped_primary(failback="manual")
    sim.wait(400)
    assert sim.dns(WWW) == (B,)
    sim.vote_all({B: "down"})
    sim.wait(1)
    assert sim.dns(WWW) == (A,)


def test_needed_address_still_waits_for_a_configured_up_after():
    sim = with_damped_primary(returns_at_once=False, up_after_s=10, when_all_down="none")
    sim.vote_all({B: "down"})
    sim.wait(8)
    assert sim.dns(WWW) == ()
    sim.wait(2)
    assert sim.dns(WWW) == (A,)


def bounce(sim, address):
    sim.vote_all({address: "down"})
    sim.wait(1)
    sim.vote_all({address: "up"})
    sim.wait(1)


def test_servers_that_fail_in_turn_return_at_once():
    sim = healthy_sim(make_balancer(WWW, A, B))
    for address in (A, B, A):
        bounce(sim, address)
    assert sim.dns(WWW) == (B,)
    for address in (B, A) * 3:
        bounce(sim, address)
        assert sim.dns(WWW) == (A, B)


def with_flapping_alternative(*more_addresses):
    """Return a controller in which B has just returned to DNS after its third restart."""
    sim = healthy_sim(make_balancer(WWW, A, B, *more_addresses))
    for _ in range(3):
        bounce(sim, B)
        sim.wait(12)
    assert sim.dns(WWW) == (A, B)
    return sim


def test_crashing_server_is_damped_until_an_alternative_that_was_restarted_fails_again():
    sim = with_flapping_alternative()
    bounce(sim, A)
    for _ in range(3):
        bounce(sim, A)
        assert sim.dns(WWW) == (B,)
    bounce(sim, B)
    bounce(sim, A)
    assert sim.dns(WWW) == (A, B)


def test_stable_ipv6_address_is_no_alternative_to_ipv4_addresses_that_fail_in_turn():
    sim = with_flapping_alternative("2001:db8::1")
    for address in (A, B, A):
        bounce(sim, address)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.parametrize(("stable_s", "expected"), [(270, (A, B)), (290, (B,))])
def test_alternative_that_failed_later_is_stable_five_minutes_after_its_flap(stable_s, expected):
    sim = with_flapping_alternative()
    for address in (A, B):
        bounce(sim, address)
    sim.wait(15)
    bounce(sim, A)
    sim.wait(stable_s)
    bounce(sim, A)
    assert sim.dns(WWW) == expected


@pytest.mark.parametrize(("stable_s", "expected"), [(270, (A, B)), (290, (B,)), (640, (B,))])
def test_after_a_restart_an_alternative_is_stable_five_minutes_after_its_flap(stable_s, expected):
    sim = with_flapping_alternative()
    sim.wait(stable_s)
    bounce(sim, A)
    sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    sim.vote_all("up")
    bounce(sim, A)
    assert sim.dns(WWW) == expected
