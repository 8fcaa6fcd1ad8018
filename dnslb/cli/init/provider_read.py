"""Reads names through the configured provider, so that ``dnslb init`` sees what the daemon will
see.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from dnslb.cli.init.dns_queries import Standing
from dnslb.config.config import Config
from dnslb.daemon.factory import make_publication
from dnslb.daemon.publish.provider_bundle import Publication
from dnslb.decide.phrases import way_to_a_zone
from dnslb.errors import DnslbError
from dnslb.model.names import ancestors
from dnslb.model.records import RRsetKey, ZoneReading
from dnslb.net.clock import Clock

FOR_NOW = ("-election=singleton", "-owner-id=init")
"""Placeholder flags that make an incomplete configuration valid enough to open its provider."""


class Read(NamedTuple):
    """What the provider returned for one name."""

    zone: str
    standing: Standing
    owner_id: str | None
    """The owner id in the zone's ownership marker, if another dnslb already manages the zone."""


async def read_names(config: Config, names: Iterable[str]) -> Mapping[str, Read]:
    """Return the zone, records and owner of each name. Raises `DnslbError` if one has no zone."""
    publication = make_publication(config, Clock(), beside=True)
    try:
        zones: dict[str, list[str]] = {}
        for name in names:
            zone = await publication.provider.find_zone(name)
            if zone is None:
                step = way_to_a_zone(name, config.provider)
                raise DnslbError(f"{config.provider_text} has no zone for {name}: {step}")
            zones.setdefault(zone, []).append(name)
        found: dict[str, Read] = {}
        for zone, some in zones.items():
            found |= await _read_zone(publication, zone, some)
        return found
    finally:
        await publication.aclose()


async def _read_zone(publication: Publication, zone: str, names: list[str]) -> dict[str, Read]:
    wildcards = {name: _wildcards(name, zone) for name in names}
    asked = frozenset(names).union(*wildcards.values())
    reading = await publication.provider.read(zone, asked)
    held = None if publication.fence is None else await publication.fence.read(zone)
    owner_id = None if held is None else held.owner_id
    return {name: Read(zone, _standing(reading, name, wildcards[name]), owner_id) for name in names}


def _wildcards(name: str, zone: str) -> list[str]:
    """Return the wildcard names that could match ``name``, the closest first."""
    return [f"*.{one.partition('.')[2]}" for one in ancestors(name.removeprefix("*."), zone)]


def _standing(reading: ZoneReading, name: str, wildcards: Iterable[str]) -> Standing:
    for one in (name, *wildcards):
        rrsets = [reading.rrsets.get(RRsetKey(one, rtype)) for rtype in ("A", "AAAA")]
        addresses = sorted(value for rrset in rrsets if rrset for value in rrset.values)
        alias = reading.cnames.get(one, "")
        if addresses or alias:
            ttl = max((rrset.ttl for rrset in rrsets if rrset), default=0)
            return Standing(tuple(addresses), alias, "" if one == name else one, ttl)
    return Standing()


async def rehearse(config: Config, zone: str, name: str) -> None:
    """Test, without writing, whether the provider would allow updates to ``name``.

    Raises `DnslbError` if it would not.
    """
    publication = make_publication(config, Clock(), beside=True)
    try:
        if publication.rehearse is not None:
            await publication.rehearse(zone, [name])
    finally:
        await publication.aclose()
