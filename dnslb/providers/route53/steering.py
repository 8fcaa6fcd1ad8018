"""Steers a name at Route 53, with weighted, geolocation or latency aliases to its pools."""

import hashlib
import shlex
from collections.abc import Awaitable, Callable, Iterator, Sequence

from dnslb.api.text import join_limited
from dnslb.errors import ProviderRefusal
from dnslb.model.cname import CNAME, MANAGED_RTYPES
from dnslb.model.dns.records import RRset
from dnslb.model.steering import Pool, SteeredName
from dnslb.providers.common.steering import (
    BuiltRecords,
    NameContents,
    NameRecord,
    PublishedRtypes,
    SteeringRequest,
)
from dnslb.providers.route53.codec import RecordSet, escape_name
from dnslb.providers.route53.routing import ROUTING_FEATURES
from dnslb.providers.route53.zones import HostedZoneReader

_IDENTIFIER_LENGTH_MAX = 128
_FIELD_BY_KIND = {
    "aws": "Region",
    "continent": "GeoLocation/ContinentCode",
    "country": "GeoLocation/CountryCode",
    "default": "GeoLocation/CountryCode",
}

type ChangeRecordSets = Callable[
    [str, str, Sequence[RecordSet], Sequence[RecordSet]], Awaitable[None]
]
"""Sends one batch, given the zone, a description, the deletions and the creations."""


class Route53Steering:
    """Implements `dnslb.providers.common.steering.SteeringZone`."""

    needs_trial = False

    def __init__(self, reader: HostedZoneReader, change: ChangeRecordSets, zone: str) -> None:
        self._reader = reader
        self._change = change
        self._zone = zone

    async def read(self, name: str) -> NameContents:
        record_sets = await self._reader.record_sets_at(self._zone, name)
        replaced_sets = [rrset for rrset in record_sets if rrset.rtype in MANAGED_RTYPES]
        if any("TrafficPolicyInstanceId" in rrset.extra_fields for rrset in replaced_sets):
            raise ProviderRefusal(
                f"a Route 53 traffic policy manages {name}; delete its policy record first"
            )
        other_rtypes = frozenset(rrset.rtype for rrset in record_sets).difference(MANAGED_RTYPES)
        return NameContents([_to_name_record(rrset) for rrset in replaced_sets], other_rtypes)

    async def build_steering(self, request: SteeringRequest) -> BuiltRecords:
        zone_id = (await self._reader.resolve_zone(self._zone)).id
        records: list[NameRecord] = []
        notes: list[str] = []
        for rtype in sorted(request.rtypes):
            for pool in request.steered.used_pools:
                aliases = list(_build_aliases(request.steered.name, rtype, pool, zone_id))
                rtypes = {rrset.key.rtype for rrset in request.rrsets_by_pool[pool.name]}
                if rtypes and rtype not in rtypes:
                    # An alias can be created only while its target exists, but it can stay.
                    aliases = [alias for alias in aliases if alias in request.current.records]
                    notes.append(
                        f"{pool.name} has no {rtype} records, so Route 53 accepts no new {rtype} "
                        "alias to it; apply again once it has some"
                    )
                records += aliases
        current_sets = (r.raw for r in request.current.records if isinstance(r.raw, RecordSet))
        old_targets = {rrset.alias_target for rrset in current_sets if rrset.alias_target}
        if targets := sorted(old_targets.difference(request.steered.pool_names)):
            notes.append(
                f"resolvers cache the replaced alias for the TTL of {join_limited(targets)}, which "
                "drain --wait may not know; let that TTL pass before you stop a server"
            )
        return BuiltRecords(records, notes)

    async def is_applied(
        self, steered: SteeredName, current: NameContents, rtypes_by_pool: PublishedRtypes
    ) -> bool:
        zone_id = (await self._reader.resolve_zone(self._zone)).id
        records = set(current.records)
        for pool in steered.used_pools:
            present_rtypes = set()
            for rtype in MANAGED_RTYPES:
                aliases = set(_build_aliases(steered.name, rtype, pool, zone_id))
                if aliases <= records:
                    present_rtypes.add(rtype)
                    records -= aliases
            if not (present_rtypes and present_rtypes.issuperset(rtypes_by_pool[pool.name])):
                return False
        return not records

    def build_plain(self, rrset: RRset) -> Sequence[NameRecord]:
        return [_to_name_record(RecordSet(*rrset.key, rrset.ttl, rrset.values))]

    async def replace(self, old: Sequence[NameRecord], new: Sequence[NameRecord]) -> None:
        deletions = [r.raw for r in old if r not in new and isinstance(r.raw, RecordSet)]
        creations = [r.raw for r in new if r not in old and isinstance(r.raw, RecordSet)]
        await self._change(self._zone, f"updating {self._zone}", deletions, creations)


def _build_aliases(name: str, rtype: str, pool: Pool, zone_id: str) -> Iterator[NameRecord]:
    routes = [(str(c), _FIELD_BY_KIND[c.kind], c.value or "*") for c in pool.clients or ()]
    if pool.weight:
        routes = [(_identifier(pool.name), "Weight", str(pool.weight))]
    for identifier, field, value in routes:
        leaves = (
            ("SetIdentifier", identifier),
            (field, value),
            ("AliasTarget/HostedZoneId", zone_id),
            ("AliasTarget/DNSName", escape_name(pool.name)),
            ("AliasTarget/EvaluateTargetHealth", "false"),
        )
        yield _to_name_record(RecordSet(name, rtype, 0, (), alias_target=pool.name, leaves=leaves))


def _identifier(pool: str) -> str:
    if len(pool) <= _IDENTIFIER_LENGTH_MAX:
        return pool
    return hashlib.sha256(pool.encode()).hexdigest()


def _to_name_record(rrset: RecordSet) -> NameRecord:
    fields = [f"{path.rpartition('/')[2]}={shlex.quote(text)}" for path, text in rrset.leaves]
    fields = fields or [f"TTL={rrset.ttl}", *(f"Value={value}" for value in rrset.values)]
    values = (f"{rrset.alias_target}.",) if rrset.alias_target else rrset.values
    return NameRecord(
        " ".join((f"{rrset.name}.", rrset.rtype, *sorted(fields))),
        values,
        rrset,
        ttl=rrset.ttl,
        returns_cname=rrset.rtype == CNAME,
        features=tuple(_features(rrset)),
    )


def _features(rrset: RecordSet) -> Iterator[str]:
    if rrset.alias_target:
        yield f"the alias to {rrset.alias_target}"
    elif rrset.rtype == CNAME:
        yield from (f"the CNAME to {value.removesuffix('.')}" for value in rrset.values)
    for path, text in rrset.leaves:
        field = path.partition("/")[0]
        if field == "HealthCheckId":
            yield f"the Route 53 health check {text}"
        elif (path, text) == ("AliasTarget/EvaluateTargetHealth", "true"):
            yield "Route 53's evaluation of the target's health"
        elif field in ROUTING_FEATURES and field != "AliasTarget":
            yield ROUTING_FEATURES[field]
