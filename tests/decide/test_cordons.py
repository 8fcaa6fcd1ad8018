"""A cordoned Kubernetes node is drained, unless DNS needs it."""

from __future__ import annotations

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events import EndpointsDiscovered
from dnslb.model.discovery import Target
from dnslb.model.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer, Policy
from dnslb.model.status import EndpointView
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


def publishing(*addresses: str, **policy: object) -> World:
    world = World(settings(edge(**policy))).start()
    report(world, *addresses)
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == addresses
    return world


def row(world: World, address: str) -> EndpointView:
    rows = world.status.loadbalancers[WWW].endpoints
    return next(one for one in rows if one.endpoint.address == address)


def test_cordon_withdraws_at_once_and_uncordon_publishes_again() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(B,))
    assert world.dns(WWW) == (A,)
    view = world.status.loadbalancers[WWW]
    assert (view.state, world.kinds()) == ("healthy", [])
    reason = "drained by Kubernetes: node node-2 is cordoned"
    assert reason in world.status.changes[0].reason
    shown = why_message(world.status, view, world.now)["endpoints"][1]
    assert shown["reason"].startswith(reason)
    assert shown["override"]["node"] == "node-2"
    report(world, A, B)
    assert world.dns(WWW) == (A, B)


def test_cordons_neither_need_nor_use_up_the_withdrawal_limit() -> None:
    world = publishing(A, B, C, D, max_withdraw=0.5)
    report(world, A, B, C, D, cordoned=(A, B))
    world.vote_all({C: "down"})
    world.wait(1)
    assert (world.dns(WWW), world.held()) == ((D,), [])
    world = publishing(A, B, C, D, max_withdraw=0.0)
    report(world, A, B, C, D, cordoned=(A, B, C))
    assert (world.dns(WWW), world.held()) == ((D,), [])


def test_last_node_stays_without_bringing_back_those_drained_earlier() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(A,))
    report(world, A, B, cordoned=(A, B))
    world.wait(10)
    assert world.dns(WWW) == (B,)
    sentence = world.status.loadbalancers[WWW].sentence
    assert "node node-2 is cordoned in Kubernetes but not drained" in sentence
    assert (row(world, B).override, row(world, B).counts_as) == (None, "living")


def test_last_node_stays_until_its_replacement_is_healthy() -> None:
    world = publishing(A)
    report(world, A, B, cordoned=(A,))
    world.vote_all({A: "up", B: "down"})
    world.wait(10)
    assert world.dns(WWW) == (A,)
    world.vote_all("up")
    world.wait(10)
    assert world.dns(WWW) == (B,)


@pytest.mark.parametrize("policy", ["keep", "none"])
def test_last_node_stays_while_its_health_is_unknown(policy: str) -> None:
    world = publishing(A, when_all_down=policy)
    report(world, A, cordoned=(A,))
    world.wait(120, keep_fresh=False)
    assert row(world, A).counts_as == "unknown"
    assert world.dns(WWW) == (A,)


def test_cordoned_node_returns_only_while_all_others_are_down() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(B,))
    world.vote_all({A: "down"})
    world.wait(1)
    assert world.dns(WWW) == (B,)
    world.vote_all("up")
    world.wait(30)
    assert world.dns(WWW) == (A,)


def test_reboot_of_a_cordoned_node_needs_no_failback_approval() -> None:
    world = publishing(A, B, failback="manual")
    report(world, A, B, cordoned=(B,))
    for state in ("down", "up"):
        world.vote_all({B: state})
        world.wait(5)
    report(world, A, B)
    assert (world.dns(WWW), row(world, B).flaps) == ((A, B), 0)


def test_force_up_overrules_a_cordon_and_clear_points_to_kubectl() -> None:
    world = publishing(A, B)
    report(world, A, B, cordoned=(B,))
    refusal = world.command("clear", B)
    assert not refusal.ok
    assert "kubectl uncordon node-2" in refusal.sentence
    assert world.command("force-up", B).ok
    assert world.dns(WWW) == (A, B)
    assert world.command("clear", B).ok
    assert world.dns(WWW) == (A,)
