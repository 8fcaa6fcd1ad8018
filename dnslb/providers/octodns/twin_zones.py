"""Tells apart zones of one name, such as a public and a private one, by their records. No I/O.

The evidence is the same as in `dnslb.providers.hosted.zone_choice`, but it applies to all names at
once, because an octoDNS class can use only one of these zones.
"""

from collections.abc import Mapping, Sequence

from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.names import marker_name
from dnslb.providers.common import marker
from dnslb.providers.common.service_zone import ServiceRecord
from dnslb.providers.octodns.worker_protocol import ZoneHints


def likeliest_zones(
    zone: str, records_by_id: Mapping[str, Sequence[ServiceRecord]], hints: ZoneHints
) -> list[str]:
    """Return the id of the zone to use, or several if nothing tells them apart.

    In order of preference, that is the zone with our ownership marker, the one with records at the
    managed names, or the one in which those records have a configured address.
    """

    def has_our_marker(records: Sequence[ServiceRecord]) -> bool:
        texts = [r.value for r in records if (r.name, r.rtype) == (marker_name(zone), "TXT")]
        token = marker.newest_token_or_none(zone, texts)
        return token is not None and token.owner_id == hints.owner_id

    def has_managed_name(records: Sequence[ServiceRecord]) -> bool:
        return any(r.name in hints.addresses and r.rtype in MANAGED_RTYPES for r in records)

    def has_configured_address(records: Sequence[ServiceRecord]) -> bool:
        return any(r.value in hints.addresses.get(r.name, ()) for r in records)

    zone_ids = list(records_by_id)
    for is_likely in (has_our_marker, has_managed_name, has_configured_address):
        zone_ids = [id_ for id_ in zone_ids if is_likely(records_by_id[id_])] or zone_ids
    return zone_ids
