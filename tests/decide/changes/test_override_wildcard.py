"""``override-wildcard`` lifts the hold for a wildcard, and no other (`guard.md` 3.13)."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import Policy
from tests.decide.changes.wildcard_setup import IPV4, SHOP, ZONE, WildcardSim
from tests.decide.controller_sim import settings
from tests.doubles.name_tables import (
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)


def declare(vote, *existing_values, wildcard_rtypes=("A",), **policy):
    table = make_name_table(domain=ZONE, policy=Policy(**policy))
    sim = WildcardSim(settings(name_tables=(table,)))
    sim.wildcard_rtypes = wildcard_rtypes
    sim.publish(SHOP, *existing_values)
    sim.start()
    sim.feed(EndpointsDiscovered(stored_declarations(SHOP, make_declaration(FRA_SOURCE, IPV4))))
    sim.vote_all(vote)
    sim.wait(5)
    return sim


def test_declared_name_needs_no_approval():
    sim = declare("up", overrides_wildcard=True)
    assert (sim.dns(SHOP), sim.held_ids()) == ((IPV4,), [])


def test_name_that_would_lose_a_record_type_is_held():
    sim = declare("up", wildcard_rtypes=("A", "MX"), overrides_wildcard=True)
    assert (sim.dns(SHOP), sim.alert_kinds()) == ((), ["held-wildcard"])


def test_existing_record_stays_protected():
    sim = declare("up", "198.51.100.7", overrides_wildcard=True)
    assert (sim.dns(SHOP), sim.alert_kinds()) == (("198.51.100.7",), ["held-first-contact"])


@pytest.mark.parametrize("overrides", [False, True])
def test_failing_name_below_a_wildcard_is_published_only_with_both_keys(overrides):
    sim = declare("down", publishes_before_healthy=True, overrides_wildcard=overrides)
    assert (bool(sim.dns(SHOP)), bool(sim.held_ids())) == (overrides, not overrides)
