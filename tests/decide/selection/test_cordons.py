"""A cordoned Kubernetes node is drained, unless DNS needs it."""

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.views.status import EndpointView
from tests.decide.controller_sim import ControllerSim, make_endpoint, settings

WWW, SOURCE = "www.example.org", "k8s://nodes"
IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def edge_lb(**policy: object) -> LoadBalancer:
    sources = (EndpointSource(SOURCE, (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),)),)
    return LoadBalancer(WWW, (), Policy(**policy), sources)  # type: ignore[arg-type]


def report_nodes(sim: ControllerSim, *addresses: str, cordoned_ips: tuple[str, ...] = ()) -> None:
    targets = (
        Target(ip, cordoned_node=f"node-{ip[-1]}") if ip in cordoned_ips else Target(ip)
        for ip in addresses
    )
    sim.feed(EndpointsDiscovered(Discovered(endpoints={SOURCE: tuple(targets)})))


def published_ips(sim: ControllerSim) -> tuple[str, ...]:
    return (*sim.dns(WWW), *sim.dns(WWW, "AAAA"))


def published_sim(*addresses: str, **policy: object) -> ControllerSim:
    sim = ControllerSim(settings(edge_lb(**policy))).start()
    report_nodes(sim, *addresses)
    sim.vote_all("up")
    sim.wait(5)
    assert published_ips(sim) == addresses
    return sim


def endpoint_view(sim: ControllerSim, address: str) -> EndpointView:
    endpoint_views = sim.status.loadbalancers[WWW].endpoints
    return next(view for view in endpoint_views if view.endpoint.address == address)


def test_cordon_withdraws_at_once_and_uncordon_publishes_again() -> None:
    sim = published_sim(IP_A, IP_B)
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_B,))
    assert published_ips(sim) == (IP_A,)
    lb_view = sim.status.loadbalancers[WWW]
    assert (lb_view.state, sim.alert_kinds()) == ("healthy", [])
    reason = "drained by Kubernetes (node node-2 is cordoned)"
    assert reason in sim.status.changes[0].reason
    message = why_message(sim.status, lb_view, sim.now)["endpoints"][1]
    assert message["reason"].startswith(reason)
    assert message["override"]["node"] == "node-2"
    report_nodes(sim, IP_A, IP_B)
    assert published_ips(sim) == (IP_A, IP_B)
    assert "no longer drained by Kubernetes (node node-2)" in sim.status.changes[0].reason


@pytest.mark.slow
def test_cordons_neither_need_nor_use_up_the_withdrawal_limit() -> None:
    sim = published_sim(IP_A, IP_B, IP_C, IP_D, max_withdraw=0.5)
    report_nodes(sim, IP_A, IP_B, IP_C, IP_D, cordoned_ips=(IP_A, IP_B))
    sim.vote_all({IP_C: "down"})
    sim.wait(1)
    assert (published_ips(sim), sim.held_ids()) == ((IP_D,), [])
    sim = published_sim(IP_A, IP_B, IP_C, IP_D, max_withdraw=0.0)
    report_nodes(sim, IP_A, IP_B, IP_C, IP_D, cordoned_ips=(IP_A, IP_B, IP_C))
    assert (published_ips(sim), sim.held_ids()) == ((IP_D,), [])


def test_last_node_stays_without_bringing_back_those_drained_earlier() -> None:
    sim = published_sim(IP_A, IP_B)
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_A,))
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_A, IP_B))
    sim.wait(10)
    assert published_ips(sim) == (IP_B,)
    summary = sim.status.loadbalancers[WWW].sentence
    assert "node node-2 is cordoned in Kubernetes but not drained" in summary
    assert (endpoint_view(sim, IP_B).override, endpoint_view(sim, IP_B).counts_as) == (
        None,
        "living",
    )


def test_last_node_stays_until_its_replacement_is_healthy() -> None:
    sim = published_sim(IP_A)
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_A,))
    sim.vote_all({IP_A: "up", IP_B: "down"})
    sim.wait(10)
    assert published_ips(sim) == (IP_A,)
    sim.vote_all("up")
    sim.wait(10)
    assert published_ips(sim) == (IP_B,)


@pytest.mark.parametrize("when_all_down", ["keep", "none"])
def test_last_node_stays_while_its_health_is_unknown(when_all_down: str) -> None:
    sim = published_sim(IP_A, when_all_down=when_all_down)
    report_nodes(sim, IP_A, cordoned_ips=(IP_A,))
    sim.wait(120, keep_fresh=False)
    assert endpoint_view(sim, IP_A).counts_as == "unknown"
    assert published_ips(sim) == (IP_A,)


def test_cordoned_node_returns_only_while_all_others_are_down() -> None:
    sim = published_sim(IP_A, IP_B)
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_B,))
    sim.vote_all({IP_A: "down"})
    sim.wait(1)
    assert published_ips(sim) == (IP_B,)
    sim.vote_all("up")
    sim.wait(30)
    assert published_ips(sim) == (IP_A,)


def test_reboot_of_a_cordoned_node_needs_no_failback_approval() -> None:
    sim = published_sim(IP_A, IP_B, failback="manual")
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_B,))
    for vote in ("down", "up"):
        sim.vote_all({IP_B: vote})
        sim.wait(5)
    report_nodes(sim, IP_A, IP_B)
    assert (published_ips(sim), endpoint_view(sim, IP_B).flap_count) == ((IP_A, IP_B), 0)


def test_force_up_overrules_a_cordon_and_clear_points_to_kubectl() -> None:
    sim = published_sim(IP_A, IP_B)
    report_nodes(sim, IP_A, IP_B, cordoned_ips=(IP_B,))
    response = sim.command("clear", IP_B)
    assert not response.ok
    assert "kubectl uncordon node-2" in response.sentence
    assert sim.command("force-up", IP_B).ok
    assert published_ips(sim) == (IP_A, IP_B)
    assert sim.command("clear", IP_B).ok
    assert published_ips(sim) == (IP_A,)


@pytest.mark.parametrize("min_published", [2, 0.5])
def test_cordons_stop_at_min_published_until_a_replacement_is_healthy(min_published: float) -> None:
    sim = published_sim(IP_A, IP_B, IP_C, IP_D, min_published=min_published)
    report_nodes(sim, IP_A, IP_B, IP_C, IP_D, cordoned_ips=(IP_A, IP_B, IP_C))
    sim.wait(10)
    assert published_ips(sim) == (IP_A, IP_D)
    summary = sim.status.loadbalancers[WWW].sentence
    assert "node node-1 is cordoned" in summary
    assert "min-published" in summary
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind) == ("warning", "cordon-ignored")
    assert "node node-1 is cordoned" in alert.sentence
    report_nodes(sim, IP_A, IP_B, IP_C, IP_D, cordoned_ips=(IP_A, IP_C))
    assert (published_ips(sim), sim.alert_kinds()) == ((IP_B, IP_D), [])


def test_min_published_keeps_a_healthy_cordoned_node_instead_of_a_failed_one() -> None:
    sim = published_sim(IP_A, IP_B, IP_C, min_published=2)
    sim.vote_all({IP_A: "down"})
    sim.wait(1)
    report_nodes(sim, IP_A, IP_B, IP_C, cordoned_ips=(IP_C,))
    assert published_ips(sim) == (IP_B, IP_C)
    sim.vote_all({IP_C: "down"})
    sim.wait(1)
    assert published_ips(sim) == (IP_B,)


def test_cordon_does_not_remove_the_last_healthy_address_of_an_ip_version() -> None:
    ipv6_a, ipv6_b = "2001:db8::1", "2001:db8::2"
    sim = published_sim(IP_A, IP_B, ipv6_a, ipv6_b)
    sim.vote_all({IP_A: "down"})
    sim.wait(1)
    report_nodes(sim, IP_A, IP_B, ipv6_a, ipv6_b, cordoned_ips=(IP_B, ipv6_b))
    assert published_ips(sim) == (IP_B, ipv6_a)
    assert "no uncordoned IPv4 endpoint" in sim.status.loadbalancers[WWW].sentence
    sim.vote_all("up")
    sim.wait(30)
    assert published_ips(sim) == (IP_A, ipv6_a)
    sim.vote_all({IP_A: "down"})
    sim.wait(1)
    assert published_ips(sim) == (IP_B, ipv6_a)


def test_node_that_joins_cordoned_does_not_add_an_ip_version() -> None:
    sim = published_sim(IP_A)
    report_nodes(sim, IP_A, "2001:db8::2", cordoned_ips=("2001:db8::2",))
    sim.vote_all("up")
    sim.wait(10)
    assert published_ips(sim) == (IP_A,)


def test_cordoned_primaries_do_not_prevent_a_failover_to_the_standby() -> None:
    sim = ControllerSim(settings(edge_lb(min_published=2))).start()
    primaries, standby = (Target(IP_A), Target("2001:db8::1")), Target(IP_B, priority=1)
    sim.feed(EndpointsDiscovered(Discovered(endpoints={SOURCE: (*primaries, standby)})))
    sim.vote_all("up")
    sim.wait(5)
    cordoned_targets = (target._replace(cordoned_node="node-1") for target in primaries)
    sim.feed(EndpointsDiscovered(Discovered(endpoints={SOURCE: (*cordoned_targets, standby)})))
    assert published_ips(sim) == (IP_B,)


@pytest.mark.slow
def test_nodes_beyond_the_size_of_an_rrset_replace_cordoned_ones() -> None:
    """A rolling replacement of 1,000 dual-stack nodes briefly has more than 2,000 addresses."""
    old_addresses = [f"198.18.{i // 250}.{i % 250 + 1}" for i in range(1000)]
    old_addresses += [f"2001:db8::{i + 1:x}" for i in range(1000)]
    sim = ControllerSim(settings(edge_lb(up_after_s=0))).start()
    report_nodes(sim, *old_addresses)
    sim.vote_all("up")
    report_nodes(sim, IP_A, *old_addresses)
    sim.vote_all("up")
    assert set(published_ips(sim)) == set(old_addresses)
    assert "1 more address is not published" in sim.status.loadbalancers[WWW].sentence
    (omitted_view,) = (
        view for view in sim.status.loadbalancers[WWW].endpoints if not view.published
    )
    assert omitted_view.reason.startswith("over the limit of 1000 addresses per IP version; ")
    report_nodes(sim, IP_A, *old_addresses, cordoned_ips=(old_addresses[0],))
    assert set(published_ips(sim)) == {IP_A, *old_addresses[1:]}
    assert sim.alert_kinds() == []
