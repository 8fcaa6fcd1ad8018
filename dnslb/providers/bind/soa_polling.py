"""Detects external changes to a server's zones by polling their SOA records.

The responses are only hints and their signatures are not checked: at worst, a zone is read again.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import batched, islice
from typing import NamedTuple

import dns.rcode
import trio

from dnslb.errors import ProviderError
from dnslb.model.dns.records import serial_distance
from dnslb.net.backoff import Backoff
from dnslb.net.clock import ChangeThrottle, Clock
from dnslb.net.dns.wire import (
    AUTHORITATIVE,
    CNAME,
    DNAME,
    SOA,
    BadMessage,
    DnsMessageReader,
    encode_name,
    encode_query,
    to_rcode,
)
from dnslb.ports import ZoneChangeListener
from dnslb.providers.bind.connections import PIPELINE_MAX, DnsServerClient
from dnslb.providers.bind.reader import ObservedRecords
from dnslb.providers.bind.recent_readings import RecentReading

ROUND_S = 2.0
"""The polling interval for each zone. It gets longer if there are very many zones."""
QUERIES_PER_S = 200
NAME_POLLS_PER_ROUND = 20
"""How many names are polled in addition to one per zone, to notice that they changed zones."""
POLL_DEFERRAL_S = 0.1
POLL_DEFERRALS_MAX = 20
"""How many times in a row a batch of SOA polls may be postponed, to let waiting updates
go first.
"""
CACHE_AGE_S_MAX = 10.0
"""How long to cache the records that were read while acquiring a zone's ownership marker.

The controller asks for them right afterwards, but with thousands of zones that can take seconds.
"""
PAUSE_S_MAX = 60.0
"""The longest pause between two reads of a zone that someone else keeps changing."""
UNRESPONSIVE_S = 10.0
"""How long the server may be unresponsive before an alert is raised; longer than a restart takes.
"""
_RETRY_BACKOFF = Backoff(initial_s=ROUND_S, max_s=5.0, jitter=0.0)


class SoaPollResult(NamedTuple):
    """The result of one SOA poll for a name."""

    zone: bytes = b""
    """The name's zone in wire format; empty if the server has no such zone or the name is an alias.
    """
    serial: int = 0
    error: str = ""
    """A description of the failure, if the poll failed; the other fields are then unset."""


def parse_soa_response(response: bytes) -> SoaPollResult:
    """Parse the response to an SOA query, without verifying its signature."""
    try:
        message = DnsMessageReader(response)
        rcode = to_rcode(message.rcode)
        if rcode not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
            return SoaPollResult(error=dns.rcode.to_text(rcode))
        for _, owner, rtype, _, _, end in message.records():
            if rtype in (CNAME, DNAME):
                return SoaPollResult()
            if rtype == SOA and message.flags & AUTHORITATIVE:
                # The SOA data ends with five 32-bit numbers, the first of which is the serial.
                return SoaPollResult(owner, int.from_bytes(response[end - 20 : end - 16], "big"))
        return SoaPollResult()
    except BadMessage:
        return SoaPollResult(error="a malformed response")


class _CachedRecords(NamedTuple):
    """The records that were read while acquiring a zone's marker, and when."""

    records: ObservedRecords
    cached_mono: float


@dataclass(slots=True)
class WatchedZone:
    """The polling state of one zone, which tells our serial increments from external ones."""

    apex: bytes
    names: tuple[str, ...] = ()
    name_index: int = 0
    serial: int | None = None
    update_count: int = 0
    """How many of dnslb's own updates to the zone are already reflected in ``serial``."""
    done_at_last_poll: int = 0
    """The number of our updates that had completed when ``serial`` was queried."""
    error: str = ""
    other_zones_by_name: dict[str, bytes] = field(default_factory=dict)
    """The managed names that belong to another zone, with that zone."""
    records: ChangeThrottle = field(default_factory=lambda: ChangeThrottle(ROUND_S, PAUSE_S_MAX))
    """Throttles the rereads that are triggered by serial changes."""
    throttle: ChangeThrottle = field(default_factory=lambda: ChangeThrottle(ROUND_S, PAUSE_S_MAX))
    """Throttles the rereads that are triggered by errors or by a name moving to another zone."""
    cached_records: _CachedRecords | None = None
    """Records cached for the next read; cleared as soon as the zone may have changed."""
    recent_reading: RecentReading = field(default_factory=RecentReading)
    """Replaced with an empty one as soon as the zone may have changed."""

    def record_poll(self, name: str, soa_result: SoaPollResult, done_count: int, now: int) -> None:
        """Process the result of polling ``name``, and flag the zone if it changed externally.

        ``done_count`` is the number of our updates that had completed when the query was sent;
        ``now`` is the number that had been sent when the response arrived.
        """
        if soa_result.error != self.error:
            self.error = soa_result.error
            self.throttle.is_pending = True
        if soa_result.error:
            return
        other_zone = None if soa_result.zone == self.apex else soa_result.zone
        if other_zone != self.other_zones_by_name.get(name):
            self.throttle.is_pending = True
        if other_zone is not None:
            self.other_zones_by_name[name] = other_zone
            return
        self.other_zones_by_name.pop(name, None)
        self.records.is_pending |= not self._is_own_increment(soa_result.serial, done_count, now)

    def _is_own_increment(self, serial: int, done_count: int, now: int) -> bool:
        """Record a polled serial, and return whether our own updates explain its increase."""
        if self.serial is None:
            self.serial = serial
            self.update_count = done_count
            self.done_at_last_poll = done_count
            return True
        increment = serial_distance(self.serial, serial)
        is_own = 0 <= increment <= now - self.update_count
        self.update_count = self.update_count + increment if is_own else done_count
        if done_count == self.done_at_last_poll:
            # dnslb has completed no update since the previous poll, so the serial should reflect
            # all of our updates. Count them all as seen; otherwise an update that did not raise the
            # serial could hide a later external change.
            self.update_count = max(self.update_count, done_count)
        self.serial = serial
        self.done_at_last_poll = done_count
        return is_own

    def take_due_reread(self, now_mono: float) -> bool:
        """Return whether the zone has changed and is due to be read again."""
        due_flags = [throttle.take_if_due(now_mono) for throttle in (self.records, self.throttle)]
        return any(due_flags)

    def next_name(self) -> str | None:
        self.name_index += 1
        return self.names[self.name_index % len(self.names)] if self.names else None


class SoaPoll(NamedTuple):
    """One SOA query, for the managed ``name`` in ``zone``."""

    zone: str
    zone_state: WatchedZone
    name: str
    updates_done: int = 0
    """The number of our updates to the zone that had completed when the query was sent."""

    def to_wire(self, message_id: int) -> bytes:
        return encode_query(self.name, "SOA", message_id)


class SoaPoller:
    """Polls all zones of one server for external changes while `run` is active.

    Each poll is an SOA query for one managed name, so the response has the zone's serial and also
    shows whether the name is still in that zone. Serial increments caused by our own updates are
    ignored.
    """

    def __init__(self, client: DnsServerClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._zones_by_name: dict[str, WatchedZone] = {}
        self._extra_polls = self._cycle_polls()
        self._change_listener: ZoneChangeListener | None = None

    def reset(self) -> None:
        """Discard all state after a server switch, and have every zone read again."""
        self._zones_by_name.clear()
        if self._change_listener is not None:
            self._change_listener.report_changed(self._change_listener.polled_zones())

    async def record_baseline(self, zone: str, names: Collection[str]) -> None:
        """Record the zone's serial before a read, so that any later change is detected.

        Raises `ProviderError` if the query fails.
        """
        poll = self.prepare_baseline_poll(zone, names)
        if self._change_listener is not None and poll.zone_state.serial is None:
            await self._poll_changed_zones([poll])

    def recent_reading(self, zone: str) -> RecentReading:
        """Return the zone's last reading; it is empty unless polling has found no change since."""
        zone_state = self._zones_by_name.get(zone)
        if zone_state is None or self._change_listener is None:
            return RecentReading()
        return zone_state.recent_reading

    async def poll_now(self, zone: str) -> None:
        """Poll a zone out of turn, and report a change. Raises `ProviderError`."""
        zone_state = self._zones_by_name.get(zone)
        if zone_state is not None and self._change_listener is not None:
            changed_zones = await self._poll_changed_zones([SoaPoll(zone, zone_state, zone)])
            if changed_zones:
                self._change_listener.report_changed(changed_zones)

    def prepare_baseline_poll(self, zone: str, names: Collection[str]) -> SoaPoll:
        """Start watching ``zone``, and return an SOA query for the caller to send immediately.

        This lets the caller pipeline the query with others. Pass its response to `cache_records`.
        """
        zone_state = self._zones_by_name.setdefault(zone, WatchedZone(encode_name(zone)))
        zone_state.names = tuple(sorted(names))
        return self._with_update_count(SoaPoll(zone, zone_state, zone_state.next_name() or zone))

    def cache_records(self, poll: SoaPoll, response: bytes, records: ObservedRecords) -> None:
        """Cache ``records``, which were read together with the SOA response
        ``response``.

        The next read of the zone can use them instead of querying the server, if it comes soon and
        no other writer has changed the zone.
        """
        poll.zone_state.cached_records = _CachedRecords(records, self._clock.now().mono)
        self._record_response(poll, response)

    def pop_cached_records(self, zone: str, names: Collection[str]) -> ObservedRecords | None:
        """Remove and return the cached records if they are current and for exactly ``names``."""
        zone_state = self._zones_by_name.get(zone)
        if zone_state is None or zone_state.cached_records is None:
            return None
        (records, cached_mono), zone_state.cached_records = zone_state.cached_records, None
        is_stale = self._clock.now().mono > cached_mono + CACHE_AGE_S_MAX
        return None if is_stale or records.rtypes.keys() != set(names) else records

    async def run(self, listener: ZoneChangeListener) -> None:
        """Poll the zones and report changes and outages to ``listener``, until cancelled.

        A round without zones ends an outage, so polling continues through a lapse of the lease.
        """
        self._change_listener = listener
        failure_count = 0
        last_response_mono = self._clock.now().mono
        while True:
            start_mono = self._clock.now().mono
            self._set_zones(listener.polled_zones())
            try:
                await self._poll_round(listener)
                failure_count = 0
                pause_s = ROUND_S
                last_response_mono = start_mono
                listener.report_unresponsive(None)
            except ProviderError as error:
                # A failed poll says nothing about the zones, so none is reported as changed.
                failure_count += 1
                pause_s = _RETRY_BACKOFF.delay_s(failure_count, 0.0)
                if self._clock.now().mono - last_response_mono >= UNRESPONSIVE_S:
                    listener.report_unresponsive(error)
            await trio.sleep(max(0.0, start_mono + pause_s - self._clock.now().mono))

    def _set_zones(self, zones: Collection[str]) -> None:
        for zone in self._zones_by_name.keys() - set(zones):
            del self._zones_by_name[zone]
        for zone in zones:
            if zone not in self._zones_by_name:
                self._zones_by_name[zone] = WatchedZone(encode_name(zone))

    async def _poll_round(self, listener: ZoneChangeListener) -> None:
        """Poll one name of each zone, plus as many other names as the query budget allows."""
        polls = [
            SoaPoll(zone, zone_state, zone_state.next_name() or zone)
            for zone, zone_state in self._zones_by_name.items()
        ]
        extra_poll_budget = max(NAME_POLLS_PER_ROUND, len(polls) // 4)
        name_count = sum(len(zone_state.names) for zone_state in self._zones_by_name.values())
        polled_keys = {(poll.zone, poll.name) for poll in polls}
        extra_polls = islice(self._extra_polls, min(extra_poll_budget, name_count))
        polls += [poll for poll in extra_polls if (poll.zone, poll.name) not in polled_keys]
        for batch in batched(polls, PIPELINE_MAX, strict=False):
            await self._yield_to_updates()
            if changed_zones := await self._poll_changed_zones(batch):
                listener.report_changed(changed_zones)
            await trio.sleep(len(batch) / QUERIES_PER_S)

    async def _yield_to_updates(self) -> None:
        """Pause polling for up to two seconds while updates are waiting to be sent."""
        for _ in range(POLL_DEFERRALS_MAX):
            if not self._client.has_waiting_updates:
                return
            await trio.sleep(POLL_DEFERRAL_S)

    def _cycle_polls(self) -> Iterator[SoaPoll]:
        """Cycle through all managed names forever. Must not be advanced while there are none."""
        while True:
            for zone, zone_state in list(self._zones_by_name.items()):
                for name in zone_state.names:
                    yield SoaPoll(zone, zone_state, name)

    async def _poll_changed_zones(self, polls: Sequence[SoaPoll]) -> list[str]:
        """Send the SOA queries, and return the zones that have to be read again."""
        async with self._client.checkout() as checkout:
            polls = [self._with_update_count(poll) for poll in polls]
            responses = await checkout.query_unverified([poll.to_wire for poll in polls])
        for poll, response in zip(polls, responses, strict=True):
            self._record_response(poll, response)
        now_mono = self._clock.now().mono
        return [poll.zone for poll in polls if poll.zone_state.take_due_reread(now_mono)]

    def _with_update_count(self, poll: SoaPoll) -> SoaPoll:
        return poll._replace(updates_done=self._client.update_counts[poll.zone_state.apex])

    def _record_response(self, poll: SoaPoll, response: bytes) -> None:
        client = self._client
        zone_state = poll.zone_state
        # Count our updates in flight too: one of them may already have raised the serial, although
        # its response has not arrived.
        now = client.update_counts[zone_state.apex] + client.in_flight_by_zone[zone_state.apex]
        zone_state.record_poll(poll.name, parse_soa_response(response), poll.updates_done, now)
        if zone_state.records.is_pending or zone_state.throttle.is_pending:
            zone_state.cached_records = None
            zone_state.recent_reading = RecentReading()
