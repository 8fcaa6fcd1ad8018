"""The series for servers that are out of service."""

from __future__ import annotations

from dnslb.control.metrics.servers import SERVERS_MAX, unavailable_servers
from dnslb.model.operator_commands import OperatorState, Override
from dnslb.model.views.status import DownAddress, LoadBalancerView
from tests.doubles.operations import NOW_WALL, ep, make_lb_view, make_status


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
