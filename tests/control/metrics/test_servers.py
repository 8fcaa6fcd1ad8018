"""The series that describe servers."""

from dataclasses import replace

import pytest

from dnslb.control.metrics.families import Counters, collect_metrics
from dnslb.control.metrics.servers import SERVERS_MAX, ServerFiguresCache, unavailable_servers
from dnslb.model.operator_commands import OperatorState, Override
from dnslb.model.views.status import ControllerStatus, DownAddress, LoadBalancerView
from tests.control.metrics.samples import BUILD_INFO, Samples, parse_samples
from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import API, IP_1, IP_2, IP_3, WWW, settle, start
from tests.dnslbctl.shared_servers import MACHINES, named_servers
from tests.doubles.operations import (
    NOW,
    NOW_WALL,
    SINGLETON_CLUSTER,
    ep,
    make_alert,
    make_lb_view,
    make_status,
)


def lb_with_down_addresses(name: str, *addresses: str) -> LoadBalancerView:
    down_addresses = tuple(DownAddress(address, "", 1, 0.0, False) for address in addresses)
    return make_lb_view(name, ep("tcp://192.0.2.1:80"), down_addresses=down_addresses)


def test_server_has_one_series_per_state_however_many_names_use_it() -> None:
    overrides = (
        Override("a.example.org", "192.0.2.1", "drain", "", "me", NOW_WALL),
        Override("b.example.org", "192.0.2.1", "drain", "", "me", NOW_WALL),
        Override("a.example.org", "site:fra", "force-down", "", "me", NOW_WALL),
        Override("a.example.org", "192.0.2.9", "force-up", "", "me", NOW_WALL),
    )
    status = make_status(
        lb_with_down_addresses("a.example.org", "192.0.2.1", "target.example.net."),
        lb_with_down_addresses("b.example.org", "192.0.2.1"),
        operator=OperatorState({(o.lb, o.endpoint): o for o in overrides}),
    )
    assert unavailable_servers(status) == {
        ("192.0.2.1", "down"): 1,
        ("192.0.2.1", "drain"): 1,
        ("target.example.net", "down"): 1,
        ("site:fra", "force-down"): 1,
    }


def test_limit_keeps_the_most_used_servers_regardless_of_order() -> None:
    addresses = [f"2001:db8::{index}" for index in range(2 * SERVERS_MAX)]
    shared_lb = lb_with_down_addresses("b.example.org", "2001:db8::999")
    counts_by_server = unavailable_servers(
        make_status(lb_with_down_addresses("a.example.org", *addresses), shared_lb)
    )
    assert len(counts_by_server) == SERVERS_MAX
    assert ("2001:db8::999", "down") in counts_by_server
    reversed_status = make_status(
        shared_lb, lb_with_down_addresses("a.example.org", *reversed(addresses))
    )
    assert unavailable_servers(reversed_status) == counts_by_server


async def scrape(status: ControllerStatus) -> Samples:
    figures = await ServerFiguresCache().get(status)
    families = collect_metrics(status, SINGLETON_CLUSTER, Counters(), BUILD_INFO, NOW, figures)
    return parse_samples("".join(family.text() for family in families))


async def test_each_server_has_its_state_and_the_number_of_names_in_dns() -> None:
    sim = start(make_balancer(WWW, IP_1, IP_2, IP_3), make_balancer(API, IP_1, IP_2))
    samples = await scrape(settle(sim, IP_2).status)
    assert samples["dnslb_server_state"] == {(IP_1, "up"): 1, (IP_2, "down"): 1, (IP_3, "up"): 1}
    assert samples["dnslb_server_names"] == {(IP_1,): 2, (IP_2,): 2, (IP_3,): 1}
    assert samples["dnslb_server_published_names"] == {(IP_1,): 2, (IP_2,): 0, (IP_3,): 1}


@pytest.mark.slow
async def test_replica_is_a_spare_only_while_its_name_has_enough_addresses() -> None:
    sim = start(make_balancer(WWW, IP_1, IP_2, enough=1))
    assert (IP_2, "down") in (await scrape(settle(sim, IP_2).status))["dnslb_server_state"]
    sim.failure_text = "HTTP 503"
    samples = await scrape(settle(sim, IP_2).status)
    assert samples["dnslb_lb_state"] == {(WWW, "healthy"): 1}
    assert samples["dnslb_server_state"] == {(IP_1, "up"): 1, (IP_2, "spare"): 1}
    assert samples["dnslb_endpoints"][("down",)] == 0
    samples = await scrape(settle(sim, IP_1, IP_2).status)
    assert samples["dnslb_server_state"] == {(IP_1, "down"): 1, (IP_2, "down"): 1}
    assert samples["dnslb_endpoints"][("down",)] == 2


async def test_replica_that_also_fails_in_another_name_is_down() -> None:
    sim = start(make_balancer(WWW, IP_1, IP_2, enough=1), make_balancer(API, IP_1, IP_2))
    sim.failure_text = "HTTP 503"
    assert (IP_2, "down") in (await scrape(settle(sim, IP_2).status))["dnslb_server_state"]


async def test_server_with_unread_records_is_not_reported_as_out_of_dns() -> None:
    samples = await scrape(make_status(make_lb_view(WWW, ep(f"tcp://{IP_1}:80"), published=None)))
    assert "dnslb_server_published_names" not in samples
    assert samples["dnslb_server_unread_names"] == {(IP_1,): 1}


async def test_limit_keeps_the_servers_that_are_down() -> None:
    healthy = [ep(f"tcp://10.0.{i // 250}.{i % 250 + 1}:80") for i in range(SERVERS_MAX)]
    lb = make_lb_view(WWW, *healthy, ep(f"tcp://{IP_1}:80", "down"), state="degraded")
    figures = await ServerFiguresCache().get(make_status(lb))
    assert len(figures.by_label) == figures.endpoint_counts["up"] == SERVERS_MAX
    assert IP_1 in figures.by_label


async def test_figures_are_reused_until_health_or_an_unstable_alert_changes() -> None:
    cache = ServerFiguresCache()
    sim = start(make_balancer(WWW, IP_1, IP_2))
    assert await cache.get(sim.status) is await cache.get(replace(sim.status, revision=0))
    assert (await cache.get(settle(sim, IP_2).status)).by_label[IP_2]["state"] == "down"
    alert = make_alert("warning")._replace(kind="unstable", subject=IP_1)
    figures = await cache.get(replace(sim.status, attention=(alert,)))
    assert figures.by_label[IP_1]["state"] == "unstable"


async def test_names_of_servers_are_an_info_metric_and_other_series_stay_per_address() -> None:
    samples = await scrape(named_servers(1).status)
    pairs = [(address, name) for name, addresses in MACHINES.items() for address in addresses]
    assert samples["dnslb_server_info"] == dict.fromkeys(pairs, 1)
    assert samples["dnslb_server_state"] == {(address, "up"): 1 for address, _ in pairs}
