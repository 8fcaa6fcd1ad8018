"""The first record at a name that a wildcard answers for waits for approval."""

from __future__ import annotations

from dataclasses import replace

from dnslb.decide.events_and_actions import ZonesPossiblyChanged
from dnslb.model.loadbalancer import LoadBalancer
from dnslb.model.records import Failure, RRsetKey, ZoneReading
from dnslb.model.wildcards import find_wildcards
from tests.decide.world import World, balancer, settings

ZONE, SHOP = "example.org", "shop.example.org"
A, V6 = "192.0.2.1", "2001:db8::1"


class WithWildcard(World):
    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        found = super()._read(zone, names)
        assert isinstance(found, ZoneReading)
        records = [*self.records, *((f"*.{ZONE}", rtype) for rtype in ("A", "AAAA", "MX"))]
        return replace(found, wildcards=find_wildcards(zone, names, records))


def started(*balancers: LoadBalancer) -> World:
    world = WithWildcard(settings(*balancers, adopt_existing=True)).start()
    world.vote_all("up")
    world.wait(5)
    return world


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


def test_our_record_that_somebody_removed_is_restored_without_approval() -> None:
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
