"""Extends ``drain --wait`` from a pool to the steered names that return its addresses. No I/O.

Such a record has a TTL of its own. That of a CNAME to the pool does not matter.

The wait also covers the TTL of records that ``dnslb steer apply`` has replaced, plus a minute. It
cannot do so for a Route 53 alias, because dnslb cannot read the TTL of the alias's target.
"""

from collections.abc import Iterable, Iterator, Mapping

from dnslb.daemon.commands.routes.affected_records import Record
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.served_answers import ServedAnswers
from dnslb.model.names import plain_name, qualify_name
from dnslb.model.steered_facts import SteeredFacts
from dnslb.model.steering import SteeredView
from dnslb.model.views.status import ControllerStatus
from dnslb.model.views.steered_pools import PoolLookup


def _views_using(status: ControllerStatus, lb_names: Iterable[str]) -> Iterator[SteeredView]:
    pools = set(map(plain_name, lb_names))
    for view in status.steered.values():
        if view.state != "inactive" and not pools.isdisjoint(view.steered.pool_names):
            yield view


def steered_records(status: ControllerStatus, pool_records: Iterable[Record]) -> Iterator[Record]:
    """Yield the records at steered names that must lose an address, because all pools do."""
    for record in pool_records:
        for view in _views_using(status, [record.name]):
            lookup = PoolLookup(status)
            lbs = (lb for pool in view.steered.pool_names for lb in lookup.loadbalancers(pool))
            if any(record.address in lb.desired for lb in lbs):
                continue
            for zone in lookup.zones_to_query(view.steered):
                name = view.steered.name
                name = qualify_name(name, zone.provider) if zone.provider else name
                yield Record(name, record.address, zone.name, False, view.address_ttl)


def steered_ttl(
    status: ControllerStatus, record: Record, answers_by_key: Mapping[RRsetKey, ServedAnswers]
) -> int:
    """Return for how long resolvers may cache a pool's address under a steered name; else 0."""
    ttls: list[int] = []
    for view in _views_using(status, [record.name]):
        stored = status.steered_facts.get(view.steered.name, SteeredFacts())
        ttls += (view.address_ttl, stored.address_ttl)
    # The wait's own queries count too, because a new leader may not have checked the name yet.
    keys = (steered.key for steered in steered_records(status, [record]))
    ttls += (answers_by_key[key].ttl or 0 for key in keys if key in answers_by_key)
    return max(ttls, default=0)


def replaced_record_expiries(status: ControllerStatus, record: Record) -> Iterator[float]:
    """Yield until when resolvers may have the address from records that ``steer`` has replaced."""
    for name, facts in status.steered_facts.items():
        for replaced in facts.replaced:
            names = [name, *replaced.pools]
            if view := status.steered.get(name):
                names += view.steered.pool_names
            may_have_address = not replaced.addresses or record.address in replaced.addresses
            if may_have_address and plain_name(record.name) in names:
                yield replaced.until_wall


def unverified_steering_notes(status: ControllerStatus, lb_names: Iterable[str]) -> Iterator[str]:
    """Yield a line for each steered name of these pools whose TTL may be unknown."""
    for view in _views_using(status, lb_names):
        if view.state != "verified" and not view.is_answering:
            yield (
                f"the steered name {view.steered.name} is not verified, so dnslb may not have "
                f"waited for its own TTL: {view.sentence}"
            )
