"""Decides which provider's names have no ``@provider`` suffix when several providers host a zone.

Stored state is keyed by name, so a name must never move from one provider to another while both are
in use. A zone with one provider uses unqualified names, that is, names without the suffix. When
more providers are added, the original one keeps those names, and the others permanently use
``name@provider``.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from dnslb.model.names import lookup_by_zone, provider_of

ALL_ZONES_KEY = ""
"""The key in `State.zone_locations` that covers all zones without an entry of their own."""


class ZoneHolder(NamedTuple):
    """The provider whose names in a zone are stored and shown without an ``@provider`` suffix."""

    provider: str
    """The provider's name; "" if no provider owns the names without a suffix."""
    is_final: bool = False
    """Whether the assignment is permanent, because the zone has had several providers."""


type HolderMap = Mapping[str, ZoneHolder]
"""Maps each zone to the provider whose names in it have no ``@provider`` suffix.

An entry also covers subzones, and the key "" covers all other zones. The mapping is empty if the
configuration has no named providers.
"""


class ProviderIdentity(Protocol):
    """The attributes of a configured provider that `zone_holders` needs."""

    @property
    def name(self) -> str: ...

    @property
    def place(self) -> str: ...


def zone_holders(
    providers: Mapping[str, Sequence[ProviderIdentity]],
    old_map: HolderMap,
    locations_by_zone: Mapping[str, str],
) -> HolderMap:
    """Return, for each zone, the provider whose names in that zone have no ``@provider`` suffix.

    ``providers`` has each zone's configured providers. ``old_map`` and ``locations_by_zone`` come
    from the stored state.
    """
    written_zones = (zone for zone in locations_by_zone if not provider_of(zone))
    holders_by_zone: dict[str, ZoneHolder] = {}
    for zone in sorted({*providers, *old_map, *written_zones}, key=lambda zone: (len(zone), zone)):
        location = locations_by_zone.get(zone) or locations_by_zone.get(ALL_ZONES_KEY)
        hosting_providers = lookup_by_zone(zone, providers) or ()
        holder = _choose_holder(lookup_by_zone(zone, old_map), hosting_providers, location)
        if holder is not None and holder != lookup_by_zone(zone, holders_by_zone):
            holders_by_zone[zone] = holder
    return holders_by_zone


def _choose_holder(
    old_holder: ZoneHolder | None, providers: Sequence[ProviderIdentity], location: str | None
) -> ZoneHolder | None:
    if not providers or (old_holder is not None and old_holder.is_final):
        return old_holder
    if len(providers) == 1:
        return ZoneHolder(providers[0].name)
    if old_holder is not None and any(p.name == old_holder.provider for p in providers):
        return ZoneHolder(old_holder.provider, is_final=True)
    # The stored state does not say which provider has the names without a suffix, because it was
    # migrated or its provider had no name. Choose the provider that writes to the stored location.
    name = next((provider.name for provider in providers if provider.place == location), "")
    return ZoneHolder(name, is_final=True)
