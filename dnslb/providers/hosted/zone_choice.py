"""Chooses a name's zone where several zones of a hosted service could hold it.

The longest match is not always right: an account can have a private zone, or a leftover public one
that no parent delegates to, beside the zone that clients query.

At Route 53, dnslb uses the first of these:

1. the longest match in ``route53-zones``
2. the zone in which it already manages the name
3. the only zone that has address, CNAME or alias records at the name
4. the only zone in which those records have one of the name's configured addresses or targets
5. if several private or delegated zones have such records, none: the name raises ``zone-error``
   until ``route53-zones`` decides
6. the longest match that is not an undelegated public zone

A public zone is undelegated if the account has a public parent zone without NS records for it. A
parent never keeps a name that it delegates.

At Cloudflare, dnslb uses the longest active zone, unless an inactive subzone is where it already
manages the name, or alone has its records.
"""

import logging
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Hashable,
    Iterable,
    Sequence,
)
from contextlib import asynccontextmanager
from typing import NamedTuple

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.caches import drop_oldest_unused
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.names import marker_name
from dnslb.providers.common import marker
from dnslb.providers.common.generic_provider import AsyncCache
from dnslb.providers.common.http_api import http_status_of, is_denied
from dnslb.providers.common.service_zone import ServiceRecord

log = logging.getLogger(__name__)

DENIED_AGE_S_MAX = 5.0
"""After a denied request, a zone is looked up again unless its last lookup is this recent."""
OPTIONAL_CHECK_S_MAX = 2.0
"""The time allowed for a check that is not essential, because a failover may be waiting."""


class KeyedAsyncCache[T]:
    """An `AsyncCache` for each key, so that one zone's failure does not affect the others."""

    def __init__(self) -> None:
        self._caches_by_key: dict[Hashable, AsyncCache[T]] = {}

    async def get(self, key: Hashable, age_s_max: float, load: Callable[[], Awaitable[T]]) -> T:
        return await self._caches_by_key.setdefault(key, AsyncCache(load)).get(age_s_max, load)

    def drop_oldest(self) -> None:
        """Keep only the newest keys; for a cache whose keys come and go."""
        drop_oldest_unused(self._caches_by_key, ())


@asynccontextmanager
async def refresh_on_error(look_up: Callable[[float], Awaitable[object]]) -> AsyncIterator[None]:
    """Call ``look_up`` with a maximum cache age if a request is denied or finds no zone.

    The next attempt then finds a zone that was recreated with a new id.
    """
    try:
        yield
    except ProviderRefusal as refusal:
        if is_denied(refusal) or http_status_of(refusal) == 404:
            try:
                await look_up(DENIED_AGE_S_MAX if is_denied(refusal) else 0.0)
            except ProviderError as error:
                log.debug("could not look the zone up again after a refusal: %s", error)
        raise


async def none_if_denied[T](request: Awaitable[T]) -> T | None:
    """Return the result of ``request``, or None if the credentials may not access that zone."""
    try:
        return await request
    except ProviderRefusal as refusal:
        if not is_denied(refusal):
            raise
        return None


class CandidateZone(NamedTuple):
    """A zone that could hold a name."""

    name: str
    id: str
    is_private: bool = False
    is_undelegated: bool = False
    """Whether the zone is public, but known not to be delegated to."""


def _without_delegating_parents(zones: Sequence[CandidateZone]) -> list[CandidateZone]:
    """Drop the public zones above a delegated one, because they do not serve its names."""
    min_len = max((len(z.name) for z in zones if not (z.is_private or z.is_undelegated)), default=0)
    return [z for z in zones if z.is_private or len(z.name) >= min_len]


def _served(zones: Sequence[CandidateZone]) -> list[CandidateZone]:
    return [z for z in zones if not z.is_undelegated]


def _longest_served_zones(zones: Sequence[CandidateZone]) -> list[CandidateZone]:
    zones = _served(zones) or zones
    max_length = max(len(z.name) for z in zones)
    return [z for z in zones if len(z.name) == max_length]


def _record_values_at(name: str, records: Iterable[ServiceRecord]) -> set[str]:
    """Return the values of the address, CNAME and alias records at ``name``."""
    # A slash marks a vendor's alias type.
    rrs = (r for r in records if r.name == name and (r.rtype in MANAGED_RTYPES or "/" in r.rtype))
    return {_normalize(record.value) for record in rrs}


def _normalize(value: str) -> str:
    return address_of(value, "AAAA") or value.lower().removesuffix(".")


class ZoneChooser:
    """Chooses among the zones that could hold a name, for the installation ``owner_id``."""

    def __init__(self, owner_id: str) -> None:
        self._owner_id = owner_id
        self._zone_by_name: dict[str, str] = {}
        self._names_by_zone: dict[str, dict[str, None]] = {}

    def record_managed_names(self, zone: str, names: Collection[str]) -> None:
        """Record that dnslb manages ``names`` in ``zone``, so that they stay there."""
        if not names:
            return  # A test of access reads no names, although the zone still has them.
        known_names = self._names_by_zone.setdefault(zone, {})
        known_names |= dict.fromkeys(names)
        self._zone_by_name |= dict.fromkeys(names, zone)
        for name in drop_oldest_unused(known_names, set(names)):
            if self._zone_by_name.get(name) == zone:
                del self._zone_by_name[name]

    async def choose(
        self,
        name: str,
        zones: Sequence[CandidateZone],
        read_records: Callable[[CandidateZone], Awaitable[Sequence[ServiceRecord]]],
        endpoints: Collection[str] = (),
    ) -> list[CandidateZone]:
        """Return the zone for ``name``, or several if nothing tells them apart.

        ``read_records`` returns a zone's records at the name and at the ownership marker, and
        possibly others; none if access is denied. In order of preference, the result is the zone in
        which dnslb already manages the name, the only zone with its records, the only one in which
        they have one of the addresses ``endpoints``, or the longest match that is not an
        undelegated public zone. If several served zones have the records, their lengths decide
        nothing.
        """
        zones = _without_delegating_parents(zones)
        zones = [z for z in zones if z.name == self._zone_by_name.get(name)] or zones
        if len(zones) == 1:
            return zones
        records = {zone: await read_records(zone) for zone in zones}
        marker_zones = [z for z in zones if self._marker_lists_name(name, z.name, records[z])]
        ips_by_zone = {zone: _record_values_at(name, records[zone]) for zone in zones}
        zones_with_addresses = [z for z in zones if ips_by_zone[z]]
        matches = [z for z in zones if not ips_by_zone[z].isdisjoint(map(_normalize, endpoints))]
        for preferred_zones in (marker_zones, zones_with_addresses, matches):
            if len(preferred_zones) == 1:
                return preferred_zones
        return _served(matches) or _served(zones_with_addresses) or _longest_served_zones(zones)

    def _marker_lists_name(self, name: str, zone: str, records: Iterable[ServiceRecord]) -> bool:
        """Return whether the zone's ownership marker is ours and lists ``name`` as managed."""
        key = (marker_name(zone), "TXT")
        texts = [r.value.strip('"') for r in records if (r.name, r.rtype) == key]
        token = marker.newest_token_or_none(zone, texts)
        is_own_marker = token is not None and token.owner_id == self._owner_id
        return is_own_marker and name in marker.parse_marker_names(zone, texts)
