"""Unreadable sources keep a name declared, unless the operator releases it."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered, LeaseChanged
from dnslb.model.balancers.discovered_names import SourceGaps
from tests.decide.controller_sim import ControllerSim, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB = f"web.{DOMAIN}"
IP_A = "192.0.2.1"
ORIGIN = ("Ingress shop/web", FRA_SOURCE)
DELETED_IN_FRA = SourceGaps((AMS_SOURCE,), {WEB: (ORIGIN,)})
FRA_UNREADABLE = SourceGaps((FRA_SOURCE,))


def declared_sim(gaps):
    sim = ControllerSim(settings(name_tables=(make_name_table(FRA_SOURCE, AMS_SOURCE),))).start()
    sim.feed(EndpointsDiscovered(stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A))))
    sim.vote_all("up")
    sim.wait(3)
    sim.feed(EndpointsDiscovered(gaps=gaps))
    return sim


def test_deleted_object_is_not_listed_while_its_name_is_kept():
    sim = declared_sim(DELETED_IN_FRA)
    assert sim.status.loadbalancers[WEB].declared_by == ()
    assert sim.dns(WEB) == (IP_A,)
    sim.feed(LeaseChanged(None))
    assert sim.status.unreadable_sources == ()


@pytest.mark.parametrize("gaps", [DELETED_IN_FRA, FRA_UNREADABLE])
@pytest.mark.parametrize(("delete", "addresses"), [(False, (IP_A,)), (True, ())])
def test_name_that_no_readable_source_declares_can_be_released(gaps, delete, addresses):
    sim = declared_sim(gaps)
    assert sim.command("release", WEB, delete=delete).ok
    sim.wait(3)
    assert sim.dns(WEB) == addresses
    assert not sim.status.loadbalancers
    assert not sim.state.owned
    assert sim.alert_kinds() == []


@pytest.mark.parametrize("gaps", [SourceGaps(), SourceGaps((AMS_SOURCE,))])
def test_name_is_not_released_unless_its_own_source_has_failed(gaps):
    response = declared_sim(gaps).command("release", WEB, delete=True)
    assert not response.ok
    assert "is still declared by Ingress shop/web" in response.sentence


def test_log_has_one_line_when_a_name_is_declared_and_one_when_it_is_undeclared():
    sim = declared_sim(SourceGaps())
    moved = make_declaration(FRA_SOURCE, "192.0.2.2")
    sim.feed(EndpointsDiscovered(stored_declarations(WEB, moved)))
    sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
    assert [message for kind, message in sim.log if "declared" in kind] == [
        f"{WEB} is declared by Ingress shop/web",
        f"{WEB} is no longer declared",
    ]
