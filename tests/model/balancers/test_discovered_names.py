"""Stored declarations expand into load balancers with their table's policy and checks."""

import pytest

from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.allowed_addresses import target_problem
from dnslb.model.balancers.discovered_names import (
    discovered_loadbalancers,
    table_of,
)
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.state.stored_state import State
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB_NAME = f"web.{DOMAIN}"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def expand(table, *declarations, name=WEB_NAME, configured_names=()):
    stored = stored_declarations(name, *declarations)
    return discovered_loadbalancers([table], stored, configured_names, {})


def checks_of(lb):
    monitors = (endpoint.monitor for endpoint in lb.endpoints)
    return [(monitor.host, monitor.host_header, monitor.path) for monitor in monitors]


def test_declarations_are_read_as_they_were_stored():
    declarations = (
        make_declaration(FRA_SOURCE, IP_A, IP_B, path="/ready"),
        make_declaration(FRA_SOURCE, name="empty"),
        make_declaration(AMS_SOURCE, IP_C, namespace=""),
    )
    state = State(declarations={WEB_NAME: declarations})
    assert from_bytes(to_bytes(SavedState(state)), "a test").state == state


def test_name_has_the_addresses_of_all_sources_and_its_tables_policy():
    table = make_name_table(policy=Policy(ttl=30))
    (lb,) = expand(table, make_declaration(FRA_SOURCE, IP_A), make_declaration(AMS_SOURCE, IP_B))
    assert (lb.name, lb.policy.ttl) == (WEB_NAME, 30)
    assert checks_of(lb) == [(IP_A, WEB_NAME, "/"), (IP_B, WEB_NAME, "/")]


def test_declared_path_applies_to_all_objects_of_its_source_only():
    (lb,) = expand(
        make_name_table(),
        make_declaration(FRA_SOURCE, IP_A),
        make_declaration(FRA_SOURCE, IP_B, name="other", path="/ready"),
        make_declaration(AMS_SOURCE, IP_C),
    )
    assert [path for _, _, path in checks_of(lb)] == ["/ready", "/ready", "/"]


def test_configured_name_is_not_expanded():
    declaration = make_declaration(FRA_SOURCE, IP_A)
    assert expand(make_name_table(), declaration, configured_names={WEB_NAME}) == ()


def test_name_outside_the_domain_is_not_expanded():
    declaration = make_declaration(FRA_SOURCE, IP_A)
    assert expand(make_name_table(), declaration, name="web.example.org") == ()


def test_declaration_without_addresses_yields_no_load_balancer():
    assert expand(make_name_table(), make_declaration(FRA_SOURCE)) == ()


def test_cached_name_is_expanded_again_only_after_a_change():
    cache = {}
    tables = [make_name_table()]
    stored = stored_declarations(WEB_NAME, make_declaration(FRA_SOURCE, IP_A))
    (first,) = discovered_loadbalancers(tables, stored, (), cache)
    assert discovered_loadbalancers(tables, stored, (), cache)[0] is first
    stored = stored_declarations(WEB_NAME, make_declaration(FRA_SOURCE, IP_B))
    (moved,) = discovered_loadbalancers(tables, stored, (), cache)
    assert checks_of(moved) == [(IP_B, WEB_NAME, "/")]
    tables = [make_name_table(policy=Policy(ttl=30))]
    assert discovered_loadbalancers(tables, stored, (), cache)[0].policy.ttl == 30


def test_name_belongs_to_the_table_with_the_longest_domain_above_it():
    outer = make_name_table()
    inner = make_name_table(domain=f"shop.{DOMAIN}")
    assert table_of(f"web.shop.{DOMAIN}", [outer, inner]) is inner
    assert table_of(f"shop.{DOMAIN}", [outer, inner]) is outer
    assert table_of(DOMAIN, [outer, inner]) is None


@pytest.mark.parametrize(
    ("networks", "is_allowed"),
    [((), False), (("0.0.0.0/0",), False), (("127.0.1.0/24",), False), (("127.0.0.0/8",), True)],
)
def test_loopback_address_needs_a_loopback_network(networks, is_allowed):
    assert (target_problem(Target("127.0.0.1"), networks) == "") == is_allowed


def test_addresses_that_were_stored_before_networks_was_set_are_not_used():
    table = make_name_table(networks=(f"{IP_A}/32",))
    (lb,) = expand(table, make_declaration(FRA_SOURCE, IP_A, IP_B))
    assert [endpoint.address for endpoint in lb.endpoints] == [IP_A]
    assert expand(table, make_declaration(FRA_SOURCE, IP_B)) == ()
