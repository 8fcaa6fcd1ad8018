"""The first record at a name that a wildcard covers needs approval or adopt-existing."""

import pytest

from dnslb.decide.events_and_actions import ZonesPossiblyChanged
from dnslb.model.dns.records import RRsetKey
from tests.decide.changes.wildcard_setup import IPV4, IPV6, SHOP, ZONE, start_sim
from tests.decide.controller_sim import make_balancer


@pytest.mark.parametrize("rtypes", [("A",), ("A", "AAAA")])
def test_adopt_existing_creates_a_name_that_keeps_its_record_types(rtypes: tuple[str, ...]) -> None:
    sim = start_sim(make_balancer(SHOP, IPV4, IPV6), rtypes=rtypes)
    assert (sim.dns(SHOP), sim.dns(SHOP, "AAAA"), sim.held_ids()) == ((IPV4,), (IPV6,), [])


@pytest.mark.parametrize(
    ("name", "rtypes", "adopt_existing"),
    [
        pytest.param(SHOP, ("A",), False, id="without adopt-existing"),
        pytest.param(SHOP, ("A", "AAAA"), True, id="loses AAAA"),
        pytest.param(SHOP, ("CNAME",), True, id="loses CNAME"),
        pytest.param(f"a.{SHOP}", ("A",), True, id="names beside it stop resolving"),
    ],
)
def test_creation_is_held(name: str, rtypes: tuple[str, ...], adopt_existing: bool) -> None:
    sim = start_sim(make_balancer(name, IPV4), rtypes=rtypes, adopt_existing=adopt_existing)
    assert ([alert.kind for alert in sim.status.attention], sim.records) == (["held-wildcard"], {})


def test_one_approval_publishes_both_address_families() -> None:
    sim = start_sim(make_balancer(SHOP, IPV4, IPV6))
    (alert,) = sim.status.attention
    assert (alert.kind, sim.records) == ("held-wildcard", {})
    assert alert.sentence.endswith(
        f"override the wildcard, and names below {SHOP} would stop resolving. The name would lose "
        "its MX records"
    )
    assert sim.command("approve", alert.subject).ok
    assert (sim.dns(SHOP), sim.dns(SHOP, "AAAA")) == ((IPV4,), (IPV6,))
    assert not sim.state.operator.approvals


def test_adding_a_record_at_the_name_ends_the_hold() -> None:
    sim = start_sim(make_balancer(SHOP, IPV4))
    sim.records[RRsetKey(SHOP, "MX")] = (60, ())
    sim.feed(ZonesPossiblyChanged((ZONE,)))
    assert (sim.dns(SHOP), sim.held_ids()) == ((IPV4,), [])


def test_name_is_not_held_once_a_sibling_record_stops_the_wildcard_matching() -> None:
    sim = start_sim(make_balancer(f"a.{SHOP}", IPV4), make_balancer(f"b.{SHOP}", IPV4))
    sim.command("approve", sim.held_ids()[0])
    sim.wait(2)
    assert (len(sim.records), sim.held_ids()) == (2, [])


def test_externally_removed_record_is_restored_without_approval() -> None:
    sim = start_sim(make_balancer(SHOP, IPV4))
    sim.command("approve", *sim.held_ids())
    sim.publish(SHOP)
    sim.feed(ZonesPossiblyChanged((ZONE,)))
    assert sim.dns(SHOP) == (IPV4,)


@pytest.mark.slow
def test_name_that_was_emptied_while_all_was_down_recovers_without_approval() -> None:
    sim = start_sim(make_balancer(SHOP, IPV4, when_all_down="none", max_withdraw=1.0))
    sim.command("approve", *sim.held_ids())
    sim.vote_all("down")
    sim.wait(400)
    assert sim.dns(SHOP) == ()
    sim.vote_all("up")
    sim.wait(30)
    assert sim.dns(SHOP) == (IPV4,)


def test_emptied_name_recovers_without_approval_after_a_restart() -> None:
    sim = start_sim(make_balancer(SHOP, IPV4, when_all_down="none", max_withdraw=1.0))
    sim.command("approve", *sim.held_ids())
    sim.vote_all("down")
    sim.wait(30)
    assert sim.dns(SHOP) == ()
    sim = type(sim)(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    sim.vote_all("up")
    sim.wait(30)
    assert sim.dns(SHOP) == (IPV4,)
    assert sim.state.emptied_names == {}
