"""Recognizes the records that dnslb left at a provider that no longer has their zone.

They stay owned under a name that no configured provider has, so they are reported like those of a
removed load balancer until the operator releases them (`guard.md` 3.4).
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY, HolderMap
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import lookup_by_zone, plain_name, provider_of, qualify_name
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.decision_settings import NO_PROVIDER, Settings

PREVIOUS_PROVIDER = "previous"
"""The suffix for records at a server or account that new provider settings have replaced."""


def lacks_provider(name: str, settings: Settings) -> bool:
    """Return whether providers are configured, but none for this name or zone."""
    return bool(settings.providers) and settings.provider_of(name) is NO_PROVIDER


def is_abandoned(name: str, zone: str, location: str, settings: Settings) -> bool:
    """Return whether no configured provider reaches the records written at ``location``."""
    has_no_provider = lacks_provider(zone, settings) and lacks_provider(name, settings)
    return has_no_provider and not _is_still_hosted(zone, location, settings)


def _is_still_hosted(zone: str, location: str, settings: Settings) -> bool:
    """Return whether one of the zone's providers, under whatever name, writes to ``location``."""
    plain_zone = plain_name(zone)
    spellings = (plain_zone, *(qualify_name(plain_zone, p.name) for p in settings.providers))
    return any(settings.provider_of(spelling).place == location for spelling in spellings)


def records_left_by_move(
    owned: Mapping[RRsetKey, OwnedRRset],
    old_locations: Mapping[str, str],
    old_holders: HolderMap,
    settings: Settings,
) -> Iterator[tuple[RRsetKey, OwnedRRset, str]]:
    """Yield the RRsets whose unqualified names have passed to another provider.

    Each comes with the ``@provider`` suffix of the provider that had it, and its location there.
    """
    if not old_holders:
        return
    for key, rrset in owned.items():
        holder = lookup_by_zone(rrset.zone, old_holders)
        if provider_of(rrset.zone) or holder is None or not holder.provider:
            continue
        provider = settings.provider_of(rrset.zone)
        if provider is NO_PROVIDER or provider.name == holder.provider:
            continue
        location = old_locations.get(rrset.zone) or old_locations.get(ALL_ZONES_KEY)
        if location and not _is_still_hosted(rrset.zone, location, settings):
            old_key = RRsetKey(qualify_name(key.name, holder.provider), key.rtype)
            yield old_key, replace(rrset, zone=qualify_name(rrset.zone, holder.provider)), location


def records_left_by_new_settings(
    rrsets: Mapping[RRsetKey, OwnedRRset], location: str, settings: Settings
) -> Iterator[tuple[RRsetKey, OwnedRRset]]:
    """Yield the RRsets that were written at ``location``, with the suffix `PREVIOUS_PROVIDER`."""
    for key, rrset in rrsets.items():
        name = qualify_name(plain_name(key.name), PREVIOUS_PROVIDER)
        zone = qualify_name(plain_name(rrset.zone), PREVIOUS_PROVIDER)
        if any(rrset.possible_values) and is_abandoned(name, zone, location, settings):
            yield RRsetKey(name, key.rtype), replace(rrset, zone=zone)
