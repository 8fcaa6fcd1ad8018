"""Detects PowerDNS zone and server settings that would make a failover harmful or ineffective."""

from collections.abc import Collection, Mapping
from functools import partial

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import is_within
from dnslb.providers.common import http_api
from dnslb.providers.powerdns.api import ApiRRset, ApiZone, PowerDnsApi, normalize_name
from dnslb.providers.powerdns.reader import (
    NAMES_MAX,
    VERSION_AGE_S_MAX,
    gather_by_name,
    none_if_malformed,
)

LISTING_AGE_S_MAX = 60.0
"""The maximum age of the cached zone list that is searched for zone variants."""
_SECONDARY_KINDS = frozenset({"Slave", "Secondary", "Consumer"})
_NOTIFY_SETTINGS = ("primary", "master", "secondary", "slave", "forward-notify")
"""PowerDNS starts the thread that sends NOTIFY only if one of these is set."""
_OFF = frozenset({"no", "off", ""})


async def check_zone(api: PowerDnsApi, zone: ApiZone, settings_age_s_max: float) -> Blocker | None:
    """Return the reason why a write would not reach the secondary servers, or None.

    Raises `ProviderRefusal` if the zone must not be written at all.
    """
    name = normalize_name(zone.name)
    if zone.kind in _SECONDARY_KINDS:
        raise ProviderRefusal(
            f"{name} is a secondary zone at PowerDNS and cannot be updated there; point dnslb "
            "at its primary server, or remove its names from the configuration"
        )
    if zone.dnssec:
        await _check_signing(api, zone, settings_age_s_max)
    if not zone.is_primary:
        return None
    settings = await api.settings.get(settings_age_s_max)
    if settings and all(settings.get(key, "") in _OFF for key in _NOTIFY_SETTINGS):
        return Blocker(
            f"{name} is a primary zone, but PowerDNS is not configured to send NOTIFY, so "
            "secondary servers see a change only after the SOA refresh interval",
            "set primary=yes in pdns.conf and restart PowerDNS; if no server transfers the zone, "
            f"run 'pdnsutil set-kind {name} native'",
        )
    return None


async def _check_signing(api: PowerDnsApi, zone: ApiZone, settings_age_s_max: float) -> None:
    """Raise `ProviderRefusal` if a write would break DNSSEC validation."""
    name = normalize_name(zone.name)
    metadata = await api.read_metadata(zone)
    if metadata is None:
        # The zone's metadata is unavailable, so look for stored RRSIG records instead. PowerDNS
        # never stores the signatures that it makes itself, so such records mean that the zone is
        # presigned.
        is_presigned = any(rrset.type == "RRSIG" and rrset.values for rrset in zone.rrsets)
    else:
        is_presigned = metadata.get("PRESIGNED") == "1"
    if is_presigned:
        raise ProviderRefusal(
            f"{name} is presigned, so PowerDNS would not sign a change and DNSSEC validation "
            "would fail; either point dnslb at the unsigned zone that your signer reads, or "
            "let PowerDNS sign the zone"
        )
    if zone.api_rectify:
        return
    settings = await api.settings.get(settings_age_s_max)
    # Refuse a zone that PowerDNS does not rectify (update its NSEC data) on each API write.
    # Rectifying in a second call would let resolvers cache wrong NSEC records in between.
    if "API-RECTIFY" in (metadata or {}) or settings.get("default-api-rectify", "yes") in _OFF:
        raise ProviderRefusal(
            f"{name} is signed, but PowerDNS does not rectify it after a change through the API, "
            "so validating resolvers could return NXDOMAIN for a changed name; run "
            f"'pdnsutil set-meta {name} API-RECTIFY 1'"
        )


async def find_variant_blockers(
    api: PowerDnsApi, zone: str, keys: Collection[RRsetKey]
) -> dict[RRsetKey, Blocker]:
    """Return a blocker for each of ``keys`` that a zone variant (PowerDNS 5 views) overrides."""
    version = await api.major_version_cache.get(VERSION_AGE_S_MAX)
    if version is not None and version < 5:
        return {}
    variants: dict[RRsetKey, list[str]] = {}
    for variant, zone_id in sorted(_variants(await api.zones.get(LISTING_AGE_S_MAX), zone).items()):
        names = {key.name for key in keys if is_within(key.name, variant.partition("..")[0])}
        rrsets = await _read_variant(api, zone_id, variant, names)
        for key in {RRsetKey(normalize_name(r.name), r.type) for r in rrsets if r.values}:
            variants.setdefault(key, []).append(variant)
    return {
        key: Blocker(
            "this name also has records in a zone variant "
            f"({', '.join(variants[key])}). dnslb does not update variants, so clients in those "
            "PowerDNS views would get no failover",
            "make this name a CNAME to a name in a zone without variants, and let dnslb "
            "manage that name instead",
        )
        for key in keys
        if key in variants
    }


def _variants(zone_ids_by_name: Mapping[str, str], zone: str) -> dict[str, str]:
    """Return the API id of each variant of ``zone`` or of a subzone, by variant name.

    A variant is a copy of a zone for a PowerDNS view, named like ``example.org..internal``.
    """
    return {
        name: zone_id
        for name, zone_id in zone_ids_by_name.items()
        if ".." in name and is_within(name.partition("..")[0], zone)
    }


async def _read_variant(
    api: PowerDnsApi, zone_id: str, variant: str, names: Collection[str]
) -> list[ApiRRset]:
    """Return the RRsets of a zone variant (a PowerDNS view's copy of the zone), including at least
    those at ``names``.

    Returns an empty list if the variant has been deleted.
    """
    try:
        if len(names) > NAMES_MAX and (resp := await none_if_malformed(api.zone(zone_id, variant))):
            return list(resp.rrsets)
        zones_by_name = await gather_by_name(names, partial(api.zone, zone_id, variant))
    except ProviderRefusal as refusal:
        if http_api.http_status_of(refusal) != 404:
            raise
        return []
    return [rrset for name_zone in zones_by_name.values() for rrset in name_zone.rrsets]
