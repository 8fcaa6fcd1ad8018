"""The first record at a name that a wildcard covers needs approval or adopt-existing."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import ZonesPossiblyChanged
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure, RRsetKey, ZoneReading
from dnslb.model.dns.wildcards import find_wildcards
from tests.decide.world import World, balancer, settings

ZONE, SHOP = "example.org", "shop.example.org"
A, V6 = "192.0.2.1", "2001:db8::1"


class WithWildcard(World):
    rtypes: tuple[str, ...] = ("A", "AAAA", "MX")

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        found = super()._read(zone, names)
        assert isinstance(found, ZoneReading)
        records = [*self.records, *((f"*.{ZONE}", rtype) for rtype in self.rtypes)]
        return replace(found, wildcards=find_wildcards(zone, names, records))


def started(
    *balancers: LoadBalancer, rtypes: tuple[str, ...] = WithWildcard.rtypes, adopt: bool = True
) -> World:
    world = WithWildcard(settings(*balancers, adopt_existing=adopt))
    world.rtypes = rtypes
    world.start()
    world.vote_all("up")
    world.wait(5)
    return world


@pytest.mark.parametrize("rtypes", [("A",), ("A", "AAAA")])
def test_adopt_existing_creates_a_name_that_keeps_its_record_types(rtypes: tuple[str, ...]) -> None:
    world = started(balancer(SHOP, A, V6), rtypes=rtypes)
    assert (world.dns(SHOP), world.dns(SHOP, "AAAA"), world.held()) == ((A,), (V6,), [])


@pytest.mark.parametrize(
    ("name", "rtypes", "adopt"),
    [
        pytest.param(SHOP, ("A",), False, id="without adopt-existing"),
        pytest.param(SHOP, ("A", "AAAA"), True, id="loses AAAA"),
        pytest.param(SHOP, ("CNAME",), True, id="loses CNAME"),
        pytest.param(f"a.{SHOP}", ("A",), True, id="names beside it stop resolving"),
    ],
)
def test_creation_is_held(name: str, rtypes: tuple[str, ...], adopt: bool) -> None:
    world = started(balancer(name, A), rtypes=rtypes, adopt=adopt)
    assert ([row.kind for row in world.status.attention], world.records) == (["held-wildcard"], {})


def test_one_approval_publishes_both_address_families() -> None:
    world = started(balancer(SHOP, A, V6))
    (row,) = world.status.attention
    assert (row.kind, world.records) == ("held-wildcard", {})
    assert row.sentence.endswith(
        f"override the wildcard, and names below {SHOP} would stop resolving. The name would lose "
        "its MX records"
    )
    assert world.command("approve", row.subject).ok
    assert (world.dns(SHOP), world.dns(SHOP, "AAAA")) == ((A,), (V6,))
    assert not world.state.operator.approvals


def test_adding_a_record_at_the_name_ends_the_hold() -> None:
    world = started(balancer(SHOP, A))
    world.records[RRsetKey(SHOP, "MX")] = (60, ())
    world.feed(ZonesPossiblyChanged((ZONE,)))
    assert (world.dns(SHOP), world.held()) == ((A,), [])


def test_name_is_not_held_once_a_sibling_record_stops_the_wildcard_matching() -> None:
    world = started(balancer(f"a.{SHOP}", A), balancer(f"b.{SHOP}", A))
    world.command("approve", world.held()[0])
    world.wait(2)
    assert (len(world.records), world.held()) == (2, [])


def test_externally_removed_record_is_restored_without_approval() -> None:
    world = started(balancer(SHOP, A))
    world.command("approve", *world.held())
    world.publish(SHOP)
    world.feed(ZonesPossiblyChanged((ZONE,)))
    assert world.dns(SHOP) == (A,)


def test_name_that_was_emptied_while_all_was_down_recovers_without_approval() -> None:
    world = started(balancer(SHOP, A, when_all_down="none", max_withdraw=1.0))
    world.command("approve", *world.held())
    world.vote_all("down")
    world.wait(400)
    assert world.dns(SHOP) == ()
    world.vote_all("up")
    world.wait(30)
    assert world.dns(SHOP) == (A,)
