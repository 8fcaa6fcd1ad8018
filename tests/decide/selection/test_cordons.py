"""A cordoned Kubernetes node is drained, unless DNS needs it."""

from __future__ import annotations

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.views.status import EndpointView
from tests.decide.world import World, endpoint, settings

WWW, PLACE = "www.example.org", "k8s://nodes"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def edge(**policy: object) -> LoadBalancer:
    sources = (EndpointSource(PLACE, (endpoint(f"tcp://{ANY_ADDRESS}:80"),)),)
    return LoadBalancer(WWW, (), Policy(**policy), sources)  # type: ignore[arg-type]


def report(world: World, *addresses: str, cordoned: tuple[str, ...] = ()) -> None:
    targets = (
        Target(a).cordoned(f"node-{a[-1]}") if a in cordoned else Target(a) for a in addresses
    )
    world.feed(EndpointsDiscovered({PLACE: tuple(targets)}))


def in_dns(world: World) -> tuple[str, ...]:
    return (*world.dns(WWW), *world.dns(WWW, "AAAA"))


def publishing(*addresses: str, **policy: object) -> World:
    world = World(settings(edge(**policy))).start()
    report(world, *addresses)
    world.vote_all("up")
    world.wait(5)
    assert in_dns(world) == addresses
    return world


def row(world: World, address: str) -> EndpointView:
    rows = world.status.loadbalancers[WWW].endpoints
    return next(one for one in rows if one.endpoint.address == address)


def test_cordon_withdraws_at_once_and_uncordon_publishes_again() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(B,))
    assert in_dns(world) == (A,)
    view = world.status.loadbalancers[WWW]
    assert (view.state, world.kinds()) == ("healthy", [])
    reason = "drained by Kubernetes (node node-2 is cordoned)"
    assert reason in world.status.changes[0].reason
    shown = why_message(world.status, view, world.now)["endpoints"][1]
    assert shown["reason"].startswith(reason)
    assert shown["override"]["node"] == "node-2"
    report(world, A, B)
    assert in_dns(world) == (A, B)
    assert "no longer drained by Kubernetes (node node-2)" in world.status.changes[0].reason


def test_cordons_neither_need_nor_use_up_the_withdrawal_limit() -> None:
    world = publishing(A, B, C, D, max_withdraw=0.5)
    report(world, A, B, C, D, cordoned=(A, B))
    world.vote_all({C: "down"})
    world.wait(1)
    assert (in_dns(world), world.held()) == ((D,), [])
    world = publishing(A, B, C, D, max_withdraw=0.0)
    report(world, A, B, C, D, cordoned=(A, B, C))
    assert (in_dns(world), world.held()) == ((D,), [])


def test_last_node_stays_without_bringing_back_those_drained_earlier() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(A,))
    report(world, A, B, cordoned=(A, B))
    world.wait(10)
    assert in_dns(world) == (B,)
    sentence = world.status.loadbalancers[WWW].sentence
    assert "node node-2 is cordoned in Kubernetes but not drained" in sentence
    assert (row(world, B).override, row(world, B).counts_as) == (None, "living")


def test_last_node_stays_until_its_replacement_is_healthy() -> None:
    world = publishing(A)
    report(world, A, B, cordoned=(A,))
    world.vote_all({A: "up", B: "down"})
    world.wait(10)
    assert in_dns(world) == (A,)
    world.vote_all("up")
    world.wait(10)
    assert in_dns(world) == (B,)


@pytest.mark.parametrize("policy", ["keep", "none"])
def test_last_node_stays_while_its_health_is_unknown(policy: str) -> None:
    world = publishing(A, when_all_down=policy)
    report(world, A, cordoned=(A,))
    world.wait(120, keep_fresh=False)
    assert row(world, A).counts_as == "unknown"
    assert in_dns(world) == (A,)


def test_cordoned_node_returns_only_while_all_others_are_down() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(B,))
    world.vote_all({A: "down"})
    world.wait(1)
    assert in_dns(world) == (B,)
    world.vote_all("up")
    world.wait(30)
    assert in_dns(world) == (A,)


def test_reboot_of_a_cordoned_node_needs_no_failback_approval() -> None:
    world = publishing(A, B, failback="manual")
    report(world, A, B, cordoned=(B,))
    for state in ("down", "up"):
        world.vote_all({B: state})
        world.wait(5)
    report(world, A, B)
    assert (in_dns(world), row(world, B).flaps) == ((A, B), 0)


def test_force_up_overrules_a_cordon_and_clear_points_to_kubectl() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(B,))
    refusal = world.command("clear", B)
    assert not refusal.ok
    assert "kubectl uncordon node-2" in refusal.sentence
    assert world.command("force-up", B).ok
    assert in_dns(world) == (A, B)
    assert world.command("clear", B).ok
    assert in_dns(world) == (A,)


@pytest.mark.parametrize("minimum", [2, 0.5])
def test_cordons_stop_at_min_published_until_a_replacement_is_healthy(minimum: float) -> None:
    world = publishing(A, B, C, D, min_published=minimum)
    report(world, A, B, C, D, cordoned=(A, B, C))
    world.wait(10)
    assert in_dns(world) == (A, D)
    sentence = world.status.loadbalancers[WWW].sentence
    assert "node node-1 is cordoned" in sentence
    assert "min-published" in sentence
    (alert,) = world.status.attention
    assert (alert.severity, alert.kind) == ("warning", "cordon-ignored")
    assert "node node-1 is cordoned" in alert.sentence
    report(world, A, B, C, D, cordoned=(A, C))
    assert (in_dns(world), world.kinds()) == ((B, D), [])


def test_min_published_keeps_a_healthy_cordoned_node_instead_of_a_failed_one() -> None:
    world = publishing(A, B, C, min_published=2)
    world.vote_all({A: "down"})
    world.wait(1)
    report(world, A, B, C, cordoned=(C,))
    assert in_dns(world) == (B, C)
    world.vote_all({C: "down"})
    world.wait(1)
    assert in_dns(world) == (B,)


def test_cordon_does_not_remove_the_last_healthy_address_of_an_ip_version() -> None:
    a6, b6 = "2001:db8::1", "2001:db8::2"
    world = publishing(A, B, a6, b6)
    world.vote_all({A: "down"})
    world.wait(1)
    report(world, A, B, a6, b6, cordoned=(B, b6))
    assert in_dns(world) == (B, a6)
    assert "no uncordoned IPv4 endpoint" in world.status.loadbalancers[WWW].sentence
    world.vote_all("up")
    world.wait(30)
    assert in_dns(world) == (A, a6)
    world.vote_all({A: "down"})
    world.wait(1)
    assert in_dns(world) == (B, a6)


def test_node_that_joins_cordoned_does_not_add_an_ip_version() -> None:
    world = publishing(A)
    report(world, A, "2001:db8::2", cordoned=("2001:db8::2",))
    world.vote_all("up")
    world.wait(10)
    assert in_dns(world) == (A,)


def test_cordoned_primaries_do_not_prevent_a_failover_to_the_standby() -> None:
    world = World(settings(edge(min_published=2))).start()
    primaries, standby = (Target(A), Target("2001:db8::1")), Target(B, priority=1)
    world.feed(EndpointsDiscovered({PLACE: (*primaries, standby)}))
    world.vote_all("up")
    world.wait(5)
    cordoned = (one.cordoned("node-1") for one in primaries)
    world.feed(EndpointsDiscovered({PLACE: (*cordoned, standby)}))
    assert in_dns(world) == (B,)


def test_nodes_beyond_the_size_of_an_rrset_replace_cordoned_ones() -> None:
    """A rolling replacement of 1,000 dual-stack nodes briefly has more than 2,000 addresses."""
    old = [f"198.18.{i // 250}.{i % 250 + 1}" for i in range(1000)]
    old += [f"2001:db8::{i + 1:x}" for i in range(1000)]
    world = World(settings(edge(up_after_s=0))).start()
    report(world, *old)
    world.vote_all("up")
    report(world, A, *old)
    world.vote_all("up")
    assert set(in_dns(world)) == set(old)
    assert "1 more address is not published" in world.status.loadbalancers[WWW].sentence
    report(world, A, *old, cordoned=(old[0],))
    assert set(in_dns(world)) == {A, *old[1:]}
    assert world.kinds() == []
