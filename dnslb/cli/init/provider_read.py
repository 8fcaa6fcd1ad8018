"""Reads names through the configured provider, so that ``dnslb init`` sees what the daemon will
see.
"""

from collections.abc import Collection, Iterable, Mapping
from contextlib import aclosing
from typing import NamedTuple

from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.pacing import Progress
from dnslb.config.config import Config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.decide.status.explanations import missing_zone_next_step
from dnslb.errors import DnslbError
from dnslb.model.cname import CNAME
from dnslb.model.dns.records import RRsetKey, ZoneReading
from dnslb.model.dns.wildcards import wildcards_above
from dnslb.net.clock import Clock

PLACEHOLDER_FLAGS = ("-election=singleton", "-owner-id=init")
"""Placeholder flags that make an incomplete configuration valid enough to open its provider."""


class ProviderNameLookup(NamedTuple):
    """The result of looking up one name at the provider."""

    zone: str
    records: ExistingRecords
    owner_id: str | None
    """The owner id in the zone's ownership marker, if another dnslb already manages the zone."""


async def read_names(config: Config, names: Collection[str]) -> Mapping[str, ProviderNameLookup]:
    """Return the zone, records and owner of each name. Raises `DnslbError` if one has no zone."""
    async with aclosing(make_provider_bundle(config, Clock(), may_share_state=True)) as bundle:
        names_by_zone: dict[str, list[str]] = {}
        progress = Progress("finding the provider's zones", len(names))
        for name in names:
            zone = await bundle.provider.find_zone(name)
            if zone is None:
                next_step = missing_zone_next_step(name, config.provider)
                raise DnslbError(f"{config.provider_text} has no zone for {name}: {next_step}")
            names_by_zone.setdefault(zone, []).append(name)
            progress.advance()
        progress = Progress("reading the provider's zones", len(names))
        lookups_by_name: dict[str, ProviderNameLookup] = {}
        for zone, zone_names in names_by_zone.items():
            lookups_by_name |= await _read_zone(bundle, zone, zone_names)
            progress.advance(len(zone_names))
        return lookups_by_name


async def _read_zone(
    bundle: ProviderBundle, zone: str, names: list[str]
) -> dict[str, ProviderNameLookup]:
    wildcards = {name: wildcards_above(name.removeprefix("*."), zone) for name in names}
    query_names = frozenset(names).union(*wildcards.values())
    reading = await bundle.provider.read(zone, query_names)
    marker = None if bundle.fence is None else await bundle.fence.read(zone)
    owner_id = None if marker is None else marker.owner_id
    return {
        name: ProviderNameLookup(zone, _existing_records(reading, name, wildcards[name]), owner_id)
        for name in names
    }


def _existing_records(reading: ZoneReading, name: str, wildcards: Iterable[str]) -> ExistingRecords:
    for owner in (name, *wildcards):
        rrsets = [reading.rrsets.get(RRsetKey(owner, rtype)) for rtype in ("A", "AAAA")]
        addresses = sorted(value for rrset in rrsets if rrset for value in rrset.values)
        cname_target = reading.cnames.get(owner, "")
        if addresses or cname_target:
            cname_rrset = reading.rrsets.get(RRsetKey(owner, CNAME))
            ttl = max((rrset.ttl for rrset in (*rrsets, cname_rrset) if rrset), default=0)
            wildcard = "" if owner == name else owner
            is_plain_cname = not cname_target or (owner == name and cname_rrset is not None)
            blocker = reading.blockers.get(RRsetKey(name, "A")) if not is_plain_cname else None
            return ExistingRecords(
                tuple(addresses),
                cname_target,
                wildcard,
                0 if owner in reading.proxied else ttl,  # Clients do not cache an origin's address.
                is_proxied=owner in reading.proxied,
                blocker=str(blocker or ""),
                is_plain_cname=is_plain_cname,
            )
    return ExistingRecords()


async def check_write_permission(config: Config, zone: str, name: str) -> None:
    """Test, without writing, whether the provider would allow updates to ``name``.

    Raises `DnslbError` if it would not.
    """
    async with aclosing(make_provider_bundle(config, Clock(), may_share_state=True)) as bundle:
        await bundle.rehearse(zone, [name])
