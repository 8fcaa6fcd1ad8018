"""Works out how the records of one steered name would change at one provider."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from dnslb.config.config import Config
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import DnslbError
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import CNAME
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.grouping import group_by
from dnslb.model.names import is_ip_address, plain_name, qualify_name
from dnslb.model.steering import SteeredName
from dnslb.providers.common.steering import (
    BuiltRecords,
    NameRecord,
    SteeringRequest,
    SteeringZone,
    SupportsSteering,
)


class Target(NamedTuple):
    """A steered name at one provider."""

    steered: SteeredName
    config: Config
    """The configuration of that provider."""

    def qualify(self, name: str) -> str:
        provider = self.config.provider_name
        return qualify_name(name, provider) if provider else name

    @property
    def label(self) -> str:
        return self.qualify(self.steered.name)

    @property
    def used_lbs(self) -> list[LoadBalancer]:
        names = {pool.name for pool in self.steered.used_pools}
        return [lb for lb in self.config.loadbalancers if plain_name(lb.name) in names]


@dataclass(frozen=True)
class SteeringPlan:
    """The records of a name now and afterwards."""

    zone: str
    request: SteeringRequest
    after: BuiltRecords

    @property
    def before(self) -> Sequence[NameRecord]:
        return self.request.current.records

    @property
    def has_changes(self) -> bool:
        return set(self.before) != set(self.after.records)

    @property
    def published_by_pool(self) -> dict[str, frozenset[str]]:
        return {
            pool: frozenset(value for rrset in rrsets for value in rrset.values)
            for pool, rrsets in self.request.rrsets_by_pool.items()
        }

    @property
    def unpublished_pools(self) -> list[str]:
        pools = self.request.steered.used_pools
        return [pool.name for pool in pools if not self.request.rrsets_by_pool[pool.name]]

    def reachable_values(self, records: Sequence[NameRecord]) -> set[str]:
        """Return what clients can get from these records, directly or through the pools."""
        published = self.published_by_pool
        values = {value for record in records for value in record.values}
        return values.union(*(published.get(value.removesuffix("."), ()) for value in values))

    def describe(self) -> Iterator[str]:
        """Yield the lines that show the pools, the records and the effect on clients."""
        steered = self.request.steered
        published = self.published_by_pool
        for pool in steered.pools:
            addresses = ", ".join(sorted(published[pool.name])) or "not published"
            yield f"pool {pool.name} ({steered.share_text(pool)}): {addresses}"
        yield "now:" if self.before else "now: no records"
        yield from (f"  {record.text}" for record in self.before)
        if self.has_changes:
            yield "afterwards:"
            yield from (f"  {record.text}" for record in self.after.records)
            added = self.reachable_values(self.after.records) - self.reachable_values(self.before)
            added &= frozenset().union(*published.values())
            yield f"addresses that clients would newly get: {', '.join(sorted(added)) or 'none'}"
            yield from self._describe_losses()
        yield from (f"note: {note}" for note in self.after.notes)
        yield from (f"warning: {warning}" for warning in self.after.warnings)

    def _describe_losses(self) -> Iterator[str]:
        """Yield what the current records do that the planned ones will not."""
        lost_values = self.reachable_values(self.before) - self.reachable_values(self.after.records)
        if addresses := sorted(filter(is_ip_address, lost_values)):
            yield f"addresses that clients would no longer get: {', '.join(addresses)}"
        features = {feature for record in self.before for feature in record.features}
        features -= {feature for record in self.after.records for feature in record.features}
        if features:
            yield f"the name would no longer use: {', '.join(sorted(features))}"


def open_zone(bundle: ProviderBundle, zone: str) -> SteeringZone:
    assert isinstance(bundle.raw_provider, SupportsSteering), "the configuration has checked this"
    return bundle.raw_provider.steering_zone(zone)


async def make_plan(target: Target, bundle: ProviderBundle, *, is_undo: bool) -> SteeringPlan:
    """Read a name and its pools, and plan its steering record or, with ``is_undo``, plain ones."""
    name = target.steered.name
    zone = await _find_common_zone(target.steered, bundle)
    steering_zone = open_zone(bundle, zone)
    current = await steering_zone.read(name)
    rrsets_by_pool = await _read_pools(target.steered, zone, bundle)
    rrsets = [rrset for pool in target.steered.used_pools for rrset in rrsets_by_pool[pool.name]]
    rtypes = {rrset.key.rtype for rrset in rrsets}
    for lb in target.used_lbs:
        rtypes.update(map(rtype_of, (*lb.addresses, *lb.policy.fallback)))
    if CNAME in rtypes and current.other_rtypes:
        raise DnslbError(
            f"the pools publish CNAME records, which cannot coexist with the "
            f"{min(current.other_rtypes)} records of {name}"
        )
    ttls = [rrset.ttl for rrset in rrsets] or [lb.policy.ttl for lb in target.used_lbs]
    request = SteeringRequest(target.steered, current, rrsets_by_pool, rtypes, min(ttls, default=0))
    if not is_undo:
        return SteeringPlan(zone, request, await steering_zone.build_steering(request))
    plain_rrsets = _merge_rrsets(name, rrsets)
    records = [record for rrset in plain_rrsets for record in steering_zone.build_plain(rrset)]
    return SteeringPlan(zone, request, BuiltRecords(records))


async def _find_common_zone(steered: SteeredName, bundle: ProviderBundle) -> str:
    """Return the zone of a name, which must also have its pools.

    A Route 53 alias cannot leave its zone, and a PowerDNS secondary may lack the other one.
    """
    # The pools go first, because their records decide among hosted zones that share a name.
    zones = {pool: await bundle.provider.find_zone(pool) for pool in steered.pool_names}
    zone = await bundle.provider.find_zone(steered.name)
    if zone is None:
        raise DnslbError(f"the provider has no zone for {steered.name}")
    for pool, pool_zone in zones.items():
        if pool_zone != zone:
            raise DnslbError(f"the pool {pool} must be in the steered name's zone, {zone}")
    return zone


async def _read_pools(
    steered: SteeredName, zone: str, bundle: ProviderBundle
) -> Mapping[str, Sequence[RRset]]:
    reading = await bundle.provider.read(zone, frozenset(steered.pool_names))
    rrsets_by_name = group_by(reading.rrsets.values(), lambda rrset: rrset.key.name)
    return {pool: rrsets_by_name.get(pool, []) for pool in steered.pool_names}


def _merge_rrsets(name: str, rrsets: Sequence[RRset]) -> Iterator[RRset]:
    """Yield the union of the pools' RRsets at ``name``. Of several CNAMEs, the first wins."""
    if not rrsets:
        raise DnslbError("no pool is published, so the name would have no addresses")
    for rtype, group in group_by(rrsets, lambda rrset: rrset.key.rtype).items():
        sources = group[:1] if rtype == CNAME else group
        values = sorted({value for rrset in sources for value in rrset.values})
        yield RRset(RRsetKey(name, rtype), min(rrset.ttl for rrset in sources), tuple(values))
