"""Detects a signed zone whose server cannot sign changes, as when its private keys are missing.

Only a real write reveals this, because `named` signs nothing for a no-op update. If `named` signs
the zone in place, it refuses the write with SERVFAIL. With ``inline-signing``, it accepts the write
into the unsigned zone but keeps serving the old signed zone. To detect that, dnslb queries for the
ownership marker that it has just written.
"""

import logging
from collections.abc import Sequence
from functools import partial
from itertools import batched
from typing import NamedTuple

import trio

from dnslb.errors import ProviderError
from dnslb.model.dns.readiness import Blocker, Caveat
from dnslb.model.names import marker_name
from dnslb.net.clock import Clock
from dnslb.net.dns.wire import RRSIG, TXT, encode_query
from dnslb.ports import ZoneChangeListener
from dnslb.providers.bind.connections import PIPELINE_MAX, DnsServerClient
from dnslb.providers.bind.reader import PrimaryZoneReader
from dnslb.providers.bind.update_messages import Prerequisite

POLL_INTERVAL_S = 5.0
SIGNING_S_MAX = 15.0
"""How long a server may take to serve an update that it has accepted."""
log = logging.getLogger("dnslb.providers.bind.signing")  # JSON logs show this name


async def signing_caveat(client: DnsServerClient, zone: str, *, uses_marker: bool) -> Caveat | None:
    """Return a warning that signing was not tested if the zone uses DNSSEC, or else None.

    Raises `ProviderError`.
    """
    response = await client.query(partial(encode_query, zone, "SOA", edns=True, dnssec_ok=True))
    if response.find_rrset(zone, RRSIG) is None:
        return None
    signing_note = "notices missing keys only when it first changes a record"
    if uses_marker:
        signing_note = "also tests signing, when it writes the ownership marker"
    return Caveat(
        "the zone uses DNSSEC, and this check did not test whether the server has the private "
        "keys to sign changes. To test that, run 'dnslb check provider --canary NAME'. A "
        f"running dnslb {signing_note}",
        is_warning=True,
    )


class _AcceptedMarker(NamedTuple):
    rdata: bytes
    deadline_mono: float


class ZoneSigningMonitor:
    """Checks, with one query per zone, that the primary server really serves each ownership marker
    that it has accepted in an update.
    """

    def __init__(self, client: DnsServerClient, reader: PrimaryZoneReader, clock: Clock) -> None:
        self._client = client
        self._reader = reader
        self._clock = clock
        self._pending_markers: dict[str, _AcceptedMarker] = {}
        """The accepted ownership markers that no query has returned yet, by zone."""
        self._unserved_zones: set[str] = set()

    def expect_marker(self, zone: str, rdata: bytes) -> None:
        """Start checking for an ownership marker that the server has just accepted."""
        self._pending_markers[zone] = _AcceptedMarker(rdata, self._clock.now().mono + SIGNING_S_MAX)

    def reset(self) -> None:
        """Drop all pending checks and results, because dnslb has switched to another server."""
        self._pending_markers.clear()
        self._unserved_zones.clear()

    def blocker_for_zone(self, zone: str) -> Blocker | None:
        """Return a blocker if the server accepts updates of ``zone`` but does not serve them."""
        if zone not in self._unserved_zones:
            return None
        return Blocker(
            f"the server {self._client.server} accepts updates of {zone} but does not serve "
            "them; with inline-signing, the private DNSSEC keys may be missing",
            "check the log of named. If it shows 'no active private keys', restore the "
            f".private files in the key-directory of {zone}, make them readable by named, and "
            "restart named",
        )

    async def run(self, listener: ZoneChangeListener) -> None:
        """Keep querying for ownership markers that the server has accepted but not yet served,
        until cancelled.

        When a zone starts or stops serving its marker, ask the controller to read that zone again.
        """
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            managed_zones = listener.zones() if self._pending_markers else ()
            zones = [zone for zone in managed_zones if zone in self._pending_markers]
            previously_unserved = set(self._unserved_zones)
            try:
                for batch in batched(zones, PIPELINE_MAX, strict=False):
                    if not self._client.has_waiting_updates:
                        await self._check_markers_served(batch)
            except ProviderError as error:
                # Only log the error: the SOA poller already alerts on an unresponsive server.
                log.debug(
                    "could not check whether the server serves the new ownership markers: %s", error
                )
            listener.report_changed(previously_unserved ^ self._unserved_zones)

    async def _check_markers_served(self, zones: Sequence[str]) -> None:
        expected_markers = [self._pending_markers.get(zone) for zone in zones]
        queries = [partial(encode_query, marker_name(zone), "TXT") for zone in zones]
        responses = await self._client.query_all(queries)
        for zone, accepted_marker, response in zip(zones, expected_markers, responses, strict=True):
            if accepted_marker is None:
                continue
            served_rrset = response.find_rrset(marker_name(zone), TXT)
            is_late = served_rrset is None or accepted_marker.rdata not in served_rrset.rdatas
            if is_late and self._clock.now().mono < accepted_marker.deadline_mono:
                continue
            # A marker that is not served indicates a signing problem only if it is still stored in
            # the zone. Otherwise another writer has replaced it.
            prerequisite = Prerequisite(marker_name(zone), "TXT", (accepted_marker.rdata,))
            is_late = is_late and bool(await self._reader.prerequisites_hold(zone, [prerequisite]))
            if self._pending_markers.get(zone) is not accepted_marker:
                continue
            if is_late:
                self._unserved_zones.add(zone)
            else:
                del self._pending_markers[zone]
                self._unserved_zones.discard(zone)
