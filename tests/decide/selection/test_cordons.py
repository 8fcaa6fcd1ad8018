"""A cordoned Kubernetes node is drained, unless DNS needs it."""

from __future__ import annotations

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.views.status import EndpointView
from tests.decide.controller_sim import ControllerSim, endpoint, settings

WWW, SOURCE = "www.example.org", "k8s://nodes"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def edge_lb(**policy: object) -> LoadBalancer:
    sources = (EndpointSource(SOURCE, (endpoint(f"tcp://{ANY_ADDRESS}:80"),)),)
    return LoadBalancer(WWW, (), Policy(**policy), sources)  # type: ignore[arg-type]


def report(sim: ControllerSim, *addresses: str, cordoned: tuple[str, ...] = ()) -> None:
    targets = (
        Target(a).as_cordoned(f"node-{a[-1]}") if a in cordoned else Target(a) for a in addresses
    )
    sim.feed(EndpointsDiscovered({SOURCE: tuple(targets)}))


def published_ips(sim: ControllerSim) -> tuple[str, ...]:
    return (*sim.dns(WWW), *sim.dns(WWW, "AAAA"))


def published_sim(*addresses: str, **policy: object) -> ControllerSim:
    sim = ControllerSim(settings(edge_lb(**policy))).start()
    report(sim, *addresses)
    sim.vote_all("up")
    sim.wait(5)
    assert published_ips(sim) == addresses
    return sim


def endpoint_view(sim: ControllerSim, address: str) -> EndpointView:
    views = sim.status.loadbalancers[WWW].endpoints
    return next(view for view in views if view.endpoint.address == address)


def test_cordon_withdraws_at_once_and_uncordon_publishes_again() -> None:
    sim = published_sim(A, B)
    report(sim, A, B, cordoned=(B,))
    assert published_ips(sim) == (A,)
    view = sim.status.loadbalancers[WWW]
    assert (view.state, sim.kinds()) == ("healthy", [])
    reason = "drained by Kubernetes (node node-2 is cordoned)"
    assert reason in sim.status.changes[0].reason
    message = why_message(sim.status, view, sim.now)["endpoints"][1]
    assert message["reason"].startswith(reason)
    assert message["override"]["node"] == "node-2"
    report(sim, A, B)
    assert published_ips(sim) == (A, B)
    assert "no longer drained by Kubernetes (node node-2)" in sim.status.changes[0].reason


def test_cordons_neither_need_nor_use_up_the_withdrawal_limit() -> None:
    sim = published_sim(A, B, C, D, max_withdraw=0.5)
    report(sim, A, B, C, D, cordoned=(A, B))
    sim.vote_all({C: "down"})
    sim.wait(1)
    assert (published_ips(sim), sim.held_ids()) == ((D,), [])
    sim = published_sim(A, B, C, D, max_withdraw=0.0)
    report(sim, A, B, C, D, cordoned=(A, B, C))
    assert (published_ips(sim), sim.held_ids()) == ((D,), [])


def test_last_node_stays_without_bringing_back_those_drained_earlier() -> None:
    sim = published_sim(A, B)
    report(sim, A, B, cordoned=(A,))
    report(sim, A, B, cordoned=(A, B))
    sim.wait(10)
    assert published_ips(sim) == (B,)
    sentence = sim.status.loadbalancers[WWW].sentence
    assert "node node-2 is cordoned in Kubernetes but not drained" in sentence
    assert (endpoint_view(sim, B).override, endpoint_view(sim, B).counts_as) == (None, "living")


def test_last_node_stays_until_its_replacement_is_healthy() -> None:
    sim = published_sim(A)
    report(sim, A, B, cordoned=(A,))
    sim.vote_all({A: "up", B: "down"})
    sim.wait(10)
    assert published_ips(sim) == (A,)
    sim.vote_all("up")
    sim.wait(10)
    assert published_ips(sim) == (B,)


@pytest.mark.parametrize("policy", ["keep", "none"])
def test_last_node_stays_while_its_health_is_unknown(policy: str) -> None:
    sim = published_sim(A, when_all_down=policy)
    report(sim, A, cordoned=(A,))
    sim.wait(120, keep_fresh=False)
    assert endpoint_view(sim, A).counts_as == "unknown"
    assert published_ips(sim) == (A,)


def test_cordoned_node_returns_only_while_all_others_are_down() -> None:
    sim = published_sim(A, B)
    report(sim, A, B, cordoned=(B,))
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert published_ips(sim) == (B,)
    sim.vote_all("up")
    sim.wait(30)
    assert published_ips(sim) == (A,)


def test_reboot_of_a_cordoned_node_needs_no_failback_approval() -> None:
    sim = published_sim(A, B, failback="manual")
    report(sim, A, B, cordoned=(B,))
    for state in ("down", "up"):
        sim.vote_all({B: state})
        sim.wait(5)
    report(sim, A, B)
    assert (published_ips(sim), endpoint_view(sim, B).flaps) == ((A, B), 0)


def test_force_up_overrules_a_cordon_and_clear_points_to_kubectl() -> None:
    sim = published_sim(A, B)
    report(sim, A, B, cordoned=(B,))
    refusal = sim.command("clear", B)
    assert not refusal.ok
    assert "kubectl uncordon node-2" in refusal.sentence
    assert sim.command("force-up", B).ok
    assert published_ips(sim) == (A, B)
    assert sim.command("clear", B).ok
    assert published_ips(sim) == (A,)


@pytest.mark.parametrize("minimum", [2, 0.5])
def test_cordons_stop_at_min_published_until_a_replacement_is_healthy(minimum: float) -> None:
    sim = published_sim(A, B, C, D, min_published=minimum)
    report(sim, A, B, C, D, cordoned=(A, B, C))
    sim.wait(10)
    assert published_ips(sim) == (A, D)
    sentence = sim.status.loadbalancers[WWW].sentence
    assert "node node-1 is cordoned" in sentence
    assert "min-published" in sentence
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind) == ("warning", "cordon-ignored")
    assert "node node-1 is cordoned" in alert.sentence
    report(sim, A, B, C, D, cordoned=(A, C))
    assert (published_ips(sim), sim.kinds()) == ((B, D), [])


def test_min_published_keeps_a_healthy_cordoned_node_instead_of_a_failed_one() -> None:
    sim = published_sim(A, B, C, min_published=2)
    sim.vote_all({A: "down"})
    sim.wait(1)
    report(sim, A, B, C, cordoned=(C,))
    assert published_ips(sim) == (B, C)
    sim.vote_all({C: "down"})
    sim.wait(1)
    assert published_ips(sim) == (B,)


def test_cordon_does_not_remove_the_last_healthy_address_of_an_ip_version() -> None:
    a6, b6 = "2001:db8::1", "2001:db8::2"
    sim = published_sim(A, B, a6, b6)
    sim.vote_all({A: "down"})
    sim.wait(1)
    report(sim, A, B, a6, b6, cordoned=(B, b6))
    assert published_ips(sim) == (B, a6)
    assert "no uncordoned IPv4 endpoint" in sim.status.loadbalancers[WWW].sentence
    sim.vote_all("up")
    sim.wait(30)
    assert published_ips(sim) == (A, a6)
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert published_ips(sim) == (B, a6)


def test_node_that_joins_cordoned_does_not_add_an_ip_version() -> None:
    sim = published_sim(A)
    report(sim, A, "2001:db8::2", cordoned=("2001:db8::2",))
    sim.vote_all("up")
    sim.wait(10)
    assert published_ips(sim) == (A,)


def test_cordoned_primaries_do_not_prevent_a_failover_to_the_standby() -> None:
    sim = ControllerSim(settings(edge_lb(min_published=2))).start()
    primaries, standby = (Target(A), Target("2001:db8::1")), Target(B, priority=1)
    sim.feed(EndpointsDiscovered({SOURCE: (*primaries, standby)}))
    sim.vote_all("up")
    sim.wait(5)
    cordoned = (one.as_cordoned("node-1") for one in primaries)
    sim.feed(EndpointsDiscovered({SOURCE: (*cordoned, standby)}))
    assert published_ips(sim) == (B,)


def test_nodes_beyond_the_size_of_an_rrset_replace_cordoned_ones() -> None:
    """A rolling replacement of 1,000 dual-stack nodes briefly has more than 2,000 addresses."""
    old_addresses = [f"198.18.{i // 250}.{i % 250 + 1}" for i in range(1000)]
    old_addresses += [f"2001:db8::{i + 1:x}" for i in range(1000)]
    sim = ControllerSim(settings(edge_lb(up_after_s=0))).start()
    report(sim, *old_addresses)
    sim.vote_all("up")
    report(sim, A, *old_addresses)
    sim.vote_all("up")
    assert set(published_ips(sim)) == set(old_addresses)
    assert "1 more address is not published" in sim.status.loadbalancers[WWW].sentence
    (omitted,) = (one for one in sim.status.loadbalancers[WWW].endpoints if not one.published)
    assert omitted.reason.startswith("over the limit of 1000 addresses per IP version; ")
    report(sim, A, *old_addresses, cordoned=(old_addresses[0],))
    assert set(published_ips(sim)) == {A, *old_addresses[1:]}
    assert sim.kinds() == []
