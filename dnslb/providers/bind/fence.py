"""Manages the ownership markers of zones on a server that accepts dynamic updates.

A marker is written by compare-and-set: a single update replaces it only if it is still exactly what
was read. After a conflict it is read and evaluated again (`leadership.md` 2.2).
"""

from collections.abc import Callable, Collection
from functools import partial

import dns.rcode

from dnslb.errors import (
    InvalidValue,
    MarkerChanged,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
)
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.model.names import marker_name
from dnslb.net.dns.wire import DnsResponse, encode_query
from dnslb.providers.bind.connections import (
    PIPELINE_MAX,
    ConnectionCheckout,
    DnsServerClient,
    repeat_with_new_secret,
)
from dnslb.providers.bind.primary_server import UNMET, update_error
from dnslb.providers.bind.reader import (
    ADDRESS_TYPES,
    ObservedRecords,
    PrimaryZoneReader,
    WireRRset,
    interpret_response,
)
from dnslb.providers.bind.soa_polling import SoaPoll, SoaPoller
from dnslb.providers.bind.update_messages import (
    DynamicUpdate,
    MessageTooLarge,
    Prerequisite,
    txt_rdata,
)
from dnslb.providers.common import marker
from dnslb.providers.common.call_order import CURRENT_TURN

MARKER_TTL_S = 60
PREFETCH_NAMES_MAX = (PIPELINE_MAX - 2) // len(ADDRESS_TYPES)


class Rfc2136Fence:
    """Implements `dnslb.ports.Fence` with RFC 2136 prerequisites.

    A prerequisite must match the whole record, so this class remembers each zone's last seen
    ownership marker, including its list of names.

    If a zone has few managed names, their records are queried together with the marker, and the
    update that writes the marker also confirms them. They are then cached in ``poller``, so that
    the controller's first read needs no queries. ``on_marker_written`` is called with the zone and
    rdata of each marker that the server accepts.
    """

    def __init__(
        self,
        client: DnsServerClient,
        reader: PrimaryZoneReader,
        poller: SoaPoller | None = None,
        on_marker_written: Callable[[str, bytes], None] = lambda zone, rdata: None,
    ) -> None:
        self._client = client
        self._reader = reader
        self._poller = poller
        self._on_marker_written = on_marker_written
        self._last_markers_by_zone: dict[str, tuple[FencingToken, bytes]] = {}

    @repeat_with_new_secret
    async def read(self, zone: str) -> FencingToken | None:
        async with self._client.guard_server_switch():
            return self._cache_token(zone, await self._read_marker_records(zone))

    @repeat_with_new_secret
    async def take(
        self, zone: str, token: FencingToken, takeover: Takeover = Takeover()
    ) -> tuple[str, ...]:
        async with self._client.guard_server_switch():
            return await self._claim(zone, token, takeover)

    async def _claim(self, zone: str, token: FencingToken, takeover: Takeover) -> tuple[str, ...]:
        names = takeover.names if self._poller and len(takeover.names) <= PREFETCH_NAMES_MAX else ()
        listed_names = await self._take_fast_path(zone, token, takeover, names)
        if listed_names is None and names:
            # Retry without the prerequisites on the managed names. A wildcard, or a signed zone
            # that lags behind, can make them fail although the marker can be claimed.
            listed_names = await self._take_fast_path(zone, token, takeover, ())
        if listed_names is not None:
            return listed_names
        marker_rrset = await self._read_marker_records(zone)
        current_token = self._cache_token(zone, marker_rrset)
        listed_names = marker.parse_marker_names(zone, map(_decode_txt_rdata, marker_rrset.rdatas))
        marker.check_can_acquire(zone, current_token, token, takeover, listed_names)
        if current_token == token:
            return listed_names
        rdata = marker_rdata(token, zone, takeover.names)
        update = DynamicUpdate(zone)
        update.require(_prerequisite(zone, marker_rrset))
        update.replace(marker_name(zone), "TXT", MARKER_TTL_S, [rdata])
        if not await self._try_update(zone, update):
            raise MarkerChanged(
                f"another instance acquired the ownership marker of {zone} first; dnslb will "
                "read the marker again to see which instance may write"
            )
        self._last_markers_by_zone[zone] = (token, rdata)
        self._on_marker_written(zone, rdata)
        return listed_names

    async def _take_fast_path(
        self, zone: str, token: FencingToken, takeover: Takeover, names: Collection[str]
    ) -> tuple[str, ...] | None:
        """Try to acquire the marker in two round trips instead of four.

        The update carries the query results as prerequisites, so its success confirms them. The
        queries also prove that the connection is alive. The records at ``names`` are confirmed too,
        and cached for the next read.

        Returns the names that the old marker listed. Returns None, with nothing changed, in any
        unusual case; the slow path then determines the outcome and the error.
        """
        client = self._client
        name = marker_name(zone)
        records = ObservedRecords(dict.fromkeys(names, ADDRESS_TYPES))
        keys = [(name, "TXT"), *((n, rtype) for n in names for rtype in ADDRESS_TYPES)]
        await CURRENT_TURN.get().yield_to_failovers()
        async with client.update_limiter, client.checkout() as checkout:
            poll, responses, soa_result = await self._query_rrsets(checkout, zone, keys, names)
            try:
                for key, response in zip(keys, responses, strict=True):
                    records.found[key] = interpret_response(client.server, zone, *key, response)
                txt_result = records.found[name, "TXT"]
                current_token = _parse_token(zone, txt_result.records)
                marker.check_can_acquire(zone, current_token, token, takeover)
            except ProviderError:
                return None
            if txt_result.zone_error or txt_result.alias.rdatas or current_token == token:
                return None
            if CURRENT_TURN.get().must_yield:
                return None  # Do not hold one of the update slots while a failover goes first.
            update = DynamicUpdate(zone)
            update.require(_prerequisite(zone, txt_result.records), *records.prerequisites(names))
            if current_token is None:
                # Require that there is no CNAME: BIND would silently drop a marker next to one.
                update.require(Prerequisite(name, "CNAME"))
            rdata = marker_rdata(token, zone, takeover.names)
            update.replace(name, "TXT", MARKER_TTL_S, [rdata])
            try:
                request = client.sign(update.to_wire)
            except MessageTooLarge:
                return None
            response = await checkout.send_update(request)
        if response.rcode != dns.rcode.NOERROR:
            return None
        self._last_markers_by_zone[zone] = (token, rdata)
        self._on_marker_written(zone, rdata)
        if self._poller is not None and poll is not None:
            self._poller.cache_records(poll, soa_result, records)
        return marker.parse_marker_names(zone, map(_decode_txt_rdata, txt_result.records.rdatas))

    async def _query_rrsets(
        self,
        checkout: ConnectionCheckout,
        zone: str,
        keys: list[tuple[str, str]],
        names: Collection[str],
    ) -> tuple[SoaPoll | None, list[DnsResponse], bytes]:
        """Query the RRsets in ``keys``.

        If ``names`` is not empty, also query the zone's SOA, which gives `SoaPoller` the serial to
        compare later polls with.
        """
        builders = [partial(encode_query, *key) for key in keys]
        if self._poller is None or not names:
            return None, await checkout.query_all(builders), b""
        poll = self._poller.prepare_baseline_poll(zone, names)
        return poll, *await checkout.query_all_with_soa(builders, poll.to_wire)

    @repeat_with_new_secret
    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        """Delete the zone's ownership marker, even if it cannot be parsed."""
        async with self._client.guard_server_switch():
            marker_rrset = await self._read_marker_records(zone)
            if not marker_rrset.rdatas:
                return
            if only is not None:
                marker.check_can_reset(zone, self._cache_token(zone, marker_rrset), only)
            update = DynamicUpdate(zone)
            update.require(_prerequisite(zone, marker_rrset))
            update.delete_rrset(marker_name(zone), "TXT")
            if not await self._try_update(zone, update):
                raise ProviderConflict(
                    f"the ownership marker of {zone} was not removed, because it changed during "
                    "the attempt: an instance is still writing to this zone"
                )

    async def check(self, zone: str, token: FencingToken) -> None:
        """Raise an error, as `marker.check_can_write` does, unless the marker holds ``token``."""
        prerequisite = self.ownership_prerequisite(zone, token)
        if await self._reader.prerequisites_hold(zone, [prerequisite]):
            return
        marker.check_can_write(zone, await self.read(zone), token)
        if self.ownership_prerequisite(zone, token) != prerequisite:
            raise ProviderConflict(
                f"the ownership marker of {zone} was modified since it was read (its list of "
                "names differs), so nothing was written; the update will be retried"
            )

    def ownership_prerequisite(self, zone: str, token: FencingToken) -> Prerequisite:
        """Return the update prerequisite that the zone's ownership marker still holds ``token``.

        The prerequisite must match the whole record, so it includes the list of names that was last
        seen in the marker.
        """
        entry = self._last_markers_by_zone.get(zone)
        rdata = entry[1] if entry is not None and entry[0] == token else marker_rdata(token)
        return Prerequisite(marker_name(zone), "TXT", (rdata,))

    def _cache_token(self, zone: str, marker_rrset: WireRRset) -> FencingToken | None:
        token = _parse_token(zone, marker_rrset)
        if token is not None:
            self._last_markers_by_zone[zone] = (token, marker_rrset.rdatas[0])
        return token

    async def _read_marker_records(self, zone: str) -> WireRRset:
        name = marker_name(zone)
        records = await self._reader.read_records(zone, {name: ("TXT",)})
        if reason := records.other_zone_message(name):
            raise ProviderRefusal(f"cannot store an ownership marker in {zone}: {reason}")
        if alias_result := records.alias_result(name):
            raise ProviderRefusal(
                f"cannot store an ownership marker in {zone}, because {name} is an alias of "
                f"{alias_result.target}; remove the CNAME record"
            )
        return records.records(name, "TXT")

    async def _try_update(self, zone: str, update: DynamicUpdate) -> bool:
        """Send ``update``; return True if it was applied and False if a prerequisite failed."""
        client = self._client
        async with client.update_limiter, client.checkout() as checkout:
            # Send only the update's prerequisites first. If the connection turns out to be broken,
            # the zone is then certain to be unchanged.
            response = await checkout.query(update.to_dry_run_wire)
            dry_run_passed = response.rcode == dns.rcode.NOERROR
            if dry_run_passed:
                response = await checkout.send_update(client.sign(update.to_wire))
        rcode = response.rcode
        if rcode == dns.rcode.NOERROR or rcode in UNMET:
            return rcode == dns.rcode.NOERROR
        # If the server accepted the no-op version of this update, it refused only the write to the
        # ownership marker, so name that record in the error.
        names = [marker_name(zone)] if dry_run_passed else []
        raise update_error(
            client.server, zone, rcode, uses_marker=True, rehearsed=dry_run_passed, names=names
        )


def marker_rdata(token: FencingToken, zone: str = "", names: tuple[str, ...] = ()) -> bytes:
    try:
        return txt_rdata(marker.format_marker(token, zone, names))
    except InvalidValue as error:
        raise ProviderRefusal(f"cannot write the ownership marker: {error}") from error


def _prerequisite(zone: str, marker_rrset: WireRRset) -> Prerequisite:
    return Prerequisite(marker_name(zone), "TXT", marker_rrset.rdatas)


def _parse_token(zone: str, marker_rrset: WireRRset) -> FencingToken | None:
    if not marker_rrset.rdatas:
        return None
    if len(marker_rrset.rdatas) > 1:
        raise ProviderRefusal(
            f"there are {len(marker_rrset.rdatas)} TXT records at {marker_name(zone)} instead of "
            "one ownership marker, so the zone's owner is ambiguous. If no other instance "
            f"writes to this zone, 'dnslb fence reset {zone} --config FILE' removes them"
        )
    try:
        return marker.parse_marker(_decode_txt_rdata(marker_rrset.rdatas[0]))
    except InvalidValue as error:
        raise ProviderRefusal(
            f"the TXT record at {marker_name(zone)} was not written by dnslb ({error}); if nothing "
            f"else needs it, 'dnslb fence reset {zone} --config FILE' removes it"
        ) from error


def _decode_txt_rdata(rdata: bytes) -> str:
    strings = []
    offset = 0
    while offset < len(rdata):
        end = offset + 1 + rdata[offset]
        strings.append(rdata[offset + 1 : end].decode("ascii", "backslashreplace"))
        offset = end
    return " + ".join(strings)
