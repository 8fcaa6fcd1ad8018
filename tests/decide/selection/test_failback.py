"""With `failback = "manual"`, a failed address is published again only after approval."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.balancers.loadbalancer import EndpointSpec
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW, API = "www.example.org", "api.example.org"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "198.51.100.1"


def site_endpoint(site: str, address: str, priority: int = 0) -> EndpointSpec:
    return replace(make_endpoint(f"tcp://{address}:80", priority=priority), site=site)


def start_sim(*endpoints: str | EndpointSpec, **policy: object) -> ControllerSim:
    sim = ControllerSim(
        settings(make_balancer(WWW, *endpoints, failback="manual", **policy))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def fail_and_recover(sim: ControllerSim, *addresses: str) -> None:
    sim.vote_all(dict.fromkeys(addresses, "down"))
    sim.wait(5)
    sim.vote_all("up")
    sim.wait(10)


def test_the_first_publication_needs_no_approval() -> None:
    assert start_sim(IP_A, IP_B).dns(WWW) == (IP_A, IP_B)


def test_recovered_endpoint_is_held_until_approved() -> None:
    sim = start_sim(IP_A, IP_B)
    fail_and_recover(sim, IP_A)
    assert sim.dns(WWW) == (IP_B,)
    (held_id,) = sim.held_ids()
    lb_view = sim.status.loadbalancers[WWW]
    assert f"{IP_A} recovered" in lb_view.sentence
    assert (lb_view.endpoints[0].counts_as, lb_view.endpoints[0].published) == ("living", False)
    assert sim.command("approve", held_id).ok
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert not sim.held_ids()
    assert not sim.state.operator.approvals, "the write has used it up"

    fail_and_recover(sim, IP_A)
    assert sim.dns(WWW) == (IP_B,), "each death needs an approval of its own"


def test_an_address_that_never_left_dns_needs_no_approval() -> None:
    sim = start_sim(IP_A, IP_B, min_published=2)
    fail_and_recover(sim, IP_A)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.command("drain", IP_A, is_confirmed=True).ok
    assert sim.dns(WWW) == (IP_B,)
    assert sim.command("clear", IP_A).ok
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B), "an operator took it out, not a verdict"


@pytest.mark.parametrize("subject", [IP_A, WWW, f"tcp://{IP_A}:80", "site:fra"])
def test_failback_can_be_approved_by_endpoint_name_or_site(subject: str) -> None:
    sim = start_sim(site_endpoint("fra", IP_A), site_endpoint("ams", IP_B))
    fail_and_recover(sim, IP_A)
    assert not sim.command("approve", "site:ams").ok
    assert sim.command("approve", subject).ok
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_a_preferred_site_takes_over_again_only_on_approval() -> None:
    sim = start_sim(
        site_endpoint("fra", IP_A), site_endpoint("fra", IP_B), site_endpoint("ams", IP_C, 1)
    )
    fail_and_recover(sim, IP_A, IP_B)
    assert sim.dns(WWW) == (IP_C,)
    assert len(sim.held_ids()) == 2
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "held-return"]
    assert alert.next.startswith("dnslbctl approve site:fra")
    assert sim.command("approve", "site:fra").ok
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_recovered_standby_needs_no_approval() -> None:
    """Its recovery changes nothing in DNS, and a later failover needs all healthy addresses."""
    sim = start_sim(
        site_endpoint("fra", IP_A), site_endpoint("ams", IP_B, 1), site_endpoint("ams", IP_C, 1)
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B, IP_C)
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    sim.vote_all({IP_A: "up"})
    sim.wait(5)
    assert sim.command("approve", "site:fra").ok
    assert sim.dns(WWW) == (IP_A,)
    sim.vote_all({IP_B: "up"})
    sim.wait(10)
    assert not sim.held_ids()
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B, IP_C)


def test_recovered_endpoint_is_published_without_approval_if_no_other_is_healthy() -> None:
    sim = start_sim(IP_A, IP_B)
    fail_and_recover(sim, IP_A)
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A,)
    assert any(f"{IP_A} is published without failback approval" in text for _, text in sim.log)
    sim.vote_all({IP_B: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A,), "now it is the other one that came back"
    assert len(sim.held_ids()) == 1


def test_recovery_from_a_total_outage_needs_no_approval() -> None:
    sim = start_sim(IP_A, IP_B)
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B), "when-all-down keep undoes it"
    sim.vote_all("up")
    sim.wait(20)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert not sim.held_ids()


def test_held_failback_survives_restart_and_leader_change() -> None:
    sim = start_sim(IP_A, IP_B)
    fail_and_recover(sim, IP_A)
    successor = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now)
    successor.start(with_lease=False)
    successor.vote_all("up")
    successor.feed(LeaseChanged(successor.make_lease(term=1)))
    successor.wait(20)
    assert successor.dns(WWW) == (IP_B,)
    assert successor.held_ids() == sim.held_ids()


def test_rejected_failback_stays_withdrawn_and_raises_no_warning() -> None:
    sim = start_sim(IP_A, IP_B)
    fail_and_recover(sim, IP_A)
    assert sim.command("drop", IP_A).ok
    sim.wait(700)
    assert sim.dns(WWW) == (IP_B,)
    assert not [alert for alert in sim.status.attention if alert.severity != "info"]


def test_disabling_manual_failback_publishes_the_held_endpoint() -> None:
    sim = start_sim(IP_A, IP_B)
    fail_and_recover(sim, IP_A)
    sim.settings = settings(make_balancer(WWW, IP_A, IP_B))
    sim.feed(SettingsChanged(sim.settings))
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert not sim.state.guard.kept_out
