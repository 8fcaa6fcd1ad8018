"""With `failback = "manual"`, a failed address is published again only after approval."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.balancers.loadbalancer import Endpoint
from tests.decide.world import World, balancer, endpoint, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "198.51.100.1"


def at(site: str, address: str, priority: int = 0) -> Endpoint:
    return replace(endpoint(f"tcp://{address}:80", priority=priority), site=site)


def live(*endpoints: str | Endpoint, **policy: object) -> World:
    world = World(settings(balancer(WWW, *endpoints, failback="manual", **policy))).start()
    world.vote_all("up")
    world.wait(5)
    return world


def die_and_return(world: World, *addresses: str) -> None:
    world.vote_all(dict.fromkeys(addresses, "down"))
    world.wait(5)
    world.vote_all("up")
    world.wait(10)


def test_the_first_publication_needs_no_approval() -> None:
    assert live(A, B).dns(WWW) == (A, B)


def test_recovered_endpoint_is_held_until_approved() -> None:
    world = live(A, B)
    die_and_return(world, A)
    assert world.dns(WWW) == (B,)
    (held,) = world.held()
    view = world.status.loadbalancers[WWW]
    assert f"{A} recovered" in view.sentence
    assert (view.endpoints[0].counts_as, view.endpoints[0].published) == ("living", False)
    assert world.command("approve", held).ok
    assert world.dns(WWW) == (A, B)
    assert not world.held()
    assert not world.state.operator.approvals, "the write has used it up"

    die_and_return(world, A)
    assert world.dns(WWW) == (B,), "each death needs an approval of its own"


def test_an_address_that_never_left_dns_needs_no_approval() -> None:
    world = live(A, B, min_published=2)
    die_and_return(world, A)
    assert world.dns(WWW) == (A, B)
    assert world.command("drain", A, insist=True).ok
    assert world.dns(WWW) == (B,)
    assert world.command("clear", A).ok
    world.wait(5)
    assert world.dns(WWW) == (A, B), "an operator took it out, not a verdict"


@pytest.mark.parametrize("subject", [A, WWW, f"tcp://{A}:80", "site:fra"])
def test_failback_can_be_approved_by_endpoint_name_or_site(subject: str) -> None:
    world = live(at("fra", A), at("ams", B))
    die_and_return(world, A)
    assert not world.command("approve", "site:ams").ok
    assert world.command("approve", subject).ok
    assert world.dns(WWW) == (A, B)


def test_a_preferred_site_takes_over_again_only_on_approval() -> None:
    world = live(at("fra", A), at("fra", B), at("ams", C, 1))
    die_and_return(world, A, B)
    assert world.dns(WWW) == (C,)
    assert len(world.held()) == 2
    (row,) = [row for row in world.status.attention if row.kind == "held-return"]
    assert row.next.startswith("dnslbctl approve site:fra")
    assert world.command("approve", "site:fra").ok
    assert world.dns(WWW) == (A, B)


def test_recovered_standby_needs_no_approval() -> None:
    """Its recovery changes nothing in DNS, and a later failover needs all healthy addresses."""
    world = live(at("fra", A), at("ams", B, 1), at("ams", C, 1))
    world.vote_all({A: "down"})
    world.wait(5)
    assert world.dns(WWW) == (B, C)
    world.vote_all({B: "down"})
    world.wait(5)
    world.vote_all({A: "up"})
    world.wait(5)
    assert world.command("approve", "site:fra").ok
    assert world.dns(WWW) == (A,)
    world.vote_all({B: "up"})
    world.wait(10)
    assert not world.held()
    world.vote_all({A: "down"})
    world.wait(5)
    assert world.dns(WWW) == (B, C)


def test_recovered_endpoint_is_published_without_approval_if_no_other_is_healthy() -> None:
    world = live(A, B)
    die_and_return(world, A)
    world.vote_all({B: "down"})
    world.wait(5)
    assert world.dns(WWW) == (A,)
    assert any(f"{A} is published without failback approval" in text for _, text in world.log)
    world.vote_all({B: "up"})
    world.wait(5)
    assert world.dns(WWW) == (A,), "now it is the other one that came back"
    assert len(world.held()) == 1


def test_recovery_from_a_total_outage_needs_no_approval() -> None:
    world = live(A, B)
    world.vote_all({A: "down"})
    world.wait(5)
    world.vote_all({B: "down"})
    world.wait(5)
    assert world.dns(WWW) == (A, B), "when-all-down keep undoes it"
    world.vote_all("up")
    world.wait(20)
    assert world.dns(WWW) == (A, B)
    assert not world.held()


def test_held_failback_survives_restart_and_leader_change() -> None:
    world = live(A, B)
    die_and_return(world, A)
    successor = World(world.settings, records=world.records, state=world.state, now=world.now)
    successor.start(lease=False)
    successor.vote_all("up")
    successor.feed(LeaseChanged(successor.lease(term=1)))
    successor.wait(20)
    assert successor.dns(WWW) == (B,)
    assert successor.held() == world.held()


def test_rejected_failback_stays_withdrawn_and_raises_no_warning() -> None:
    world = live(A, B)
    die_and_return(world, A)
    assert world.command("drop", A).ok
    world.wait(700)
    assert world.dns(WWW) == (B,)
    assert not [row for row in world.status.attention if row.severity != "info"]


def test_disabling_manual_failback_publishes_the_held_endpoint() -> None:
    world = live(A, B)
    die_and_return(world, A)
    world.settings = settings(balancer(WWW, A, B))
    world.feed(SettingsChanged(world.settings))
    world.wait(5)
    assert world.dns(WWW) == (A, B)
    assert not world.state.checkpoint.guard.kept_out
