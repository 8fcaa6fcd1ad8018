"""Probes which records our TSIG key may change, using updates that cannot take effect.

A probe has a prerequisite that never holds (the zone has no SOA) and removes only records that do
not exist. Since 9.18.11, BIND checks its update policy for each record first, so it returns either
REFUSED or a failed prerequisite. Older versions and other servers may evaluate the prerequisite
first; a permission that is missing for only some names then goes unnoticed.
"""

from collections.abc import Callable, Sequence
from itertools import batched

import dns.rcode

from dnslb.errors import ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.readiness import Blocker, blocker_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import marker_name
from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import UNMET, KeyRefused, granted_types, update_error
from dnslb.providers.bind.update_messages import (
    DynamicUpdate,
    Prerequisite,
    address_rdata,
    txt_rdata,
    value_rdata,
)

PROBE_NAMES_MAX = 200
RRSETS_MAX = 2 * PROBE_NAMES_MAX
"""The maximum number of RRsets in one probe."""
SEARCH_PROBES_MAX = 128
"""The most test updates to send per zone read when searching for the RRsets that the server denies,
because the server logs each refusal.

Denied RRsets that the search does not reach are reported once the first ones have been fixed.
"""
# A permission probe asks the server to delete these records. That changes nothing, because they
# never exist: they are documentation addresses, an invalid name and an invalid ownership marker.
_NONEXISTENT_RECORDS = {
    "A": address_rdata("192.0.2.255"),
    "AAAA": address_rdata("2001:db8::ffff"),
    "CNAME": value_rdata("CNAME", "dnslb.invalid."),
}
_NONEXISTENT_MARKER = txt_rdata("dnslb asks whether it may write here")


async def find_denied_rrsets(
    client: DnsServerClient,
    zone: str,
    keys: Sequence[RRsetKey],
    *,
    is_fenced: bool,
    must_stop: Callable[[], bool] = lambda: False,
) -> dict[RRsetKey, Blocker] | None:
    """Return a blocker for each of ``keys`` that the server would refuse to change.

    If all are allowed, this takes one probe per `RRSETS_MAX` keys. Raises `ProviderError` if the
    server gives no usable response. Returns None if ``must_stop`` ends the search for the denied
    keys.
    """
    batches = list(batched(keys, RRSETS_MAX, strict=False))
    denied_batches = [batch for batch in batches if await _is_denied(client, zone, batch)]
    if not denied_batches:
        return {}
    if (refusal := await _probe(client, zone, DynamicUpdate(zone), marked=is_fenced)) is not None:
        return dict.fromkeys(keys, blocker_of(refusal))
    denied_rtypes_by_name: dict[str, list[str]] = {}
    probe_count = 0
    denied_batches.reverse()
    while denied_batches:
        batch = denied_batches.pop()
        if len(batch) == 1:
            denied_rtypes_by_name.setdefault(batch[0].name, []).append(batch[0].rtype)
        elif must_stop():
            return None
        elif probe_count < SEARCH_PROBES_MAX:
            halves = batch[len(batch) // 2 :], batch[: len(batch) // 2]
            denied_batches += [half for half in halves if await _is_denied(client, zone, half)]
            probe_count += len(halves)
    return {
        RRsetKey(name, rtype): _denial_blocker(client, zone, name, rtypes)
        for name, rtypes in denied_rtypes_by_name.items()
        for rtype in rtypes
    }


def _denial_blocker(
    client: DnsServerClient, zone: str, name: str, rtypes: Sequence[str]
) -> Blocker:
    server = client.server
    records_text = f"the {' and '.join(rtypes)} records of {name}"
    cause = f"the server {server} does not allow {server.key_description} to update {records_text}"
    if server.key is None:
        fix = "set bind-key-file to a TSIG key that is allowed to change these records"
        return Blocker(cause, fix)
    return Blocker(
        cause,
        f"add 'grant \"{server.key.name}.\" name {name}. {granted_types(rtypes)};' to the "
        f"update-policy of {zone}, before any rule that denies it (for Knot, check the acl), and "
        "reload the server",
    )


async def _is_denied(client: DnsServerClient, zone: str, keys: Sequence[RRsetKey]) -> bool:
    update = DynamicUpdate(zone)
    for name, rtype in keys:
        update.delete_record(name, rtype, _NONEXISTENT_RECORDS[rtype])
    return await _probe(client, zone, update) is not None


async def _probe(
    client: DnsServerClient, zone: str, update: DynamicUpdate, *, marked: bool = False
) -> ProviderRefusal | None:
    try:
        error = await _send_probe(client, zone, update, (), uses_marker=marked)
    except KeyRefused:
        # Knot reports an ACL denial as an unknown key, but this key has just read the zone.
        return ProviderRefusal(
            f"the server {client.server} refuses updates of {zone} for "
            f"{client.server.key_description}; allow the action 'update' in the acl of the zone "
            "(knot.conf)"
        )
    if error is None or isinstance(error, ProviderRefusal):
        return error
    raise error


async def check_permission(
    client: DnsServerClient, zone: str, names: Sequence[str], *, is_fenced: bool
) -> None:
    """Check that the server would accept our updates to ``zone``, without changing anything.

    Raises `ProviderError` for the first name at which no A, AAAA or CNAME may be written. A name
    that allows only some of those types passes here; `find_denied_rrsets` checks each type. With
    ``is_fenced``, permission to write the ownership marker is checked too.
    """
    if is_fenced and (error := await _probe_marker(client, zone, [marker_name(zone)])) is not None:
        try:
            await check_permission(client, zone, names, is_fenced=False)
        except ProviderRefusal:  # Address updates are refused too, not only the marker.
            raise await _probe_marker(client, zone, []) or error from None
        raise await _diagnose_missing_grant(client, zone, marker_name(zone), error) or error
    for batch in batched(names, PROBE_NAMES_MAX, strict=False):
        await _check_names_writable(client, zone, batch)


async def _diagnose_missing_grant(
    client: DnsServerClient, zone: str, name: str, error: ProviderError
) -> ProviderError | None:
    """Return a more exact error than ``error`` if the zone accepts updates, but not of ``name``."""
    if not isinstance(error, KeyRefused) or await _probe(client, zone, DynamicUpdate(zone)):
        return None
    return update_error(
        client.server, zone, dns.rcode.REFUSED, uses_marker=False, rehearsed=True, names=[name]
    )


async def _probe_marker(
    client: DnsServerClient, zone: str, names: Sequence[str]
) -> ProviderError | None:
    update = DynamicUpdate(zone)
    update.delete_record(marker_name(zone), "TXT", _NONEXISTENT_MARKER)
    return await _send_probe(client, zone, update, names, uses_marker=True)


async def _check_names_writable(client: DnsServerClient, zone: str, names: Sequence[str]) -> None:
    for rtype, rdata in _NONEXISTENT_RECORDS.items():
        update = DynamicUpdate(zone)
        for name in names:
            update.delete_record(name, rtype, rdata)
        if (error := await _send_probe(client, zone, update, names)) is None:
            return
        if not isinstance(error, ProviderRefusal):
            raise error
        refusal = error
    if len(names) == 1:
        grant_error = await _diagnose_missing_grant(client, zone, names[0], refusal)
        raise grant_error or type(refusal)(f"cannot update {names[0]}: {refusal}") from refusal
    midpoint = len(names) // 2
    await _check_names_writable(client, zone, names[:midpoint])
    await _check_names_writable(client, zone, names[midpoint:])


async def _send_probe(
    client: DnsServerClient,
    zone: str,
    update: DynamicUpdate,
    names: Sequence[str],
    *,
    uses_marker: bool = False,
) -> ProviderError | None:
    update.require(Prerequisite(zone, "SOA"))
    response = await client.query(update.to_wire)
    rcode = response.rcode
    if rcode in UNMET:
        return None
    if rcode == dns.rcode.NOERROR:
        return ProviderTemporary(
            f"the server {client.server} is not safe to use with dnslb: it accepted a test "
            f"update of {zone} despite a failed prerequisite; this violates RFC 2136, and "
            "means that dnslb could overwrite changes made by others"
        )
    return update_error(client.server, zone, rcode, uses_marker=uses_marker, names=names)
