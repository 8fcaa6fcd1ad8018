"""Verifies that name servers have loaded what dnslb wrote to a zone file.

A server that rejects one record keeps serving the old zone, and loses the whole zone at its next
restart. So a change that might be rejected is watched until a server has loaded it, and rolled back
if none does.

The rollback covers the RRsets that dnslb added or removed, and its changes of TTLs. It passes the
write gate like any other write. A change of the addresses within an RRset is never rolled back
(`leadership.md` 2.6).
"""

import random
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.model.dns.records import (
    Plan,
    Rollback,
    RRsetChange,
    RRsetKey,
    ServerSerial,
    is_newer_serial,
)
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.local_address import is_local_address
from dnslb.ports import Alerts
from dnslb.providers.zonefile.serial_store import ZonesGetter

LOAD_S_MAX = 10.0
LOAD_BYTES_PER_S = 1 << 20
"""The assumed speed at which a name server loads a zone file.

A server is allowed `LOAD_S_MAX` plus the time that the file takes at this speed.
"""
ROLLBACK_ALERT_KIND = Kind.NOT_LOADED
ROLLBACK_ALERT_TTL_S = 600.0
_RETRY_BACKOFF = Backoff(initial_s=0.02, max_s=1.0, jitter=0.2)


type RiskyChange = tuple[RRsetKey, int | None]
"""A change that a name server might reject: an RRset is created, deleted or given a new TTL.

The value is the RRset's key and its new TTL, which is None for a deletion.
"""
type QuerySerials = Callable[[str], Awaitable[Collection[ServerSerial]]]
"""Queries the name servers of a zone for their serials; returns nothing if there are none to query.
"""
type SerialsByServer = Mapping[str, int]
"""SOA serials by server. A server that signs the zone has its own, usually ahead of the file's."""


class ZoneLoadChecker:
    """Checks whether a name server loads a new zone file, by polling SOA serials.

    The file counts as rejected only if a local server that had loaded the previous version does not
    load it. Any other server may just be a secondary that lags behind.
    """

    def __init__(self, query_serials: QuerySerials, clock: Clock) -> None:
        self._query_servers = query_serials
        self._clock = clock

    async def up_to_date_local_servers(self, zone: str, serial: int) -> SerialsByServer:
        """Return the serial of each local server that has loaded the file with ``serial``."""
        return {
            response.server: response.serial
            for response in await self._query_servers(zone)
            if response.serial is not None
            and not is_newer_serial(serial, response.serial)
            and is_local_address(response.address)
        }

    async def wait_until_loaded(
        self, zone: str, serial: int, size_bytes: int, serials_before: SerialsByServer
    ) -> str | None:
        """Wait until a server has loaded the new file, which has the given serial and size.

        Returns an error message if the servers in ``serials_before`` do not load it in time.
        Returns None on success, and also if they stop responding, which says nothing about the
        file.
        """
        if not serials_before:
            return None
        deadline_mono = self._clock.now().mono + LOAD_S_MAX + size_bytes / LOAD_BYTES_PER_S
        attempt = 0
        while True:
            responses = await self._query_servers(zone)
            if any(_has_loaded(response, serial, serials_before) for response in responses):
                return None
            if self._clock.now().mono >= deadline_mono:
                break
            attempt += 1
            await trio.sleep(_RETRY_BACKOFF.delay_s(attempt, random.random()))
        stale_responses = (r for r in responses if r.server in serials_before and r.has_responded)
        reply = next(stale_responses, None)
        return None if reply is None else f"{reply.server} {reply.sentence} instead of {serial}"


class RollbackAlertTracker:
    """Maintains an alert for each zone in which a change was rolled back.

    The change is retried within five minutes, so an alert that is not renewed expires by itself.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._rollbacks: dict[str, tuple[frozenset[RiskyChange], float]] = {}
        self._alerts: Alerts | None = None

    def put(self, zone: str, risky: frozenset[RiskyChange], sentence: str) -> None:
        if self._alerts is not None:
            self._rollbacks[zone] = risky, self._clock.now().mono + ROLLBACK_ALERT_TTL_S
            next_step = "search that server's log for the zone to see which record it rejects"
            self._alerts.put("critical", ROLLBACK_ALERT_KIND, zone, sentence, next_step)

    def clear(self, zone: str, risky: frozenset[RiskyChange]) -> None:
        """Clear the zone's rollback alert if a name server has now loaded a change (in ``risky``)
        to an RRset that it rejected before.
        """
        refused_changes, _ = self._rollbacks.get(zone, (frozenset(), 0.0))
        if {key for key, _ in refused_changes} & {key for key, _ in risky}:
            self._resolve_alert(zone)

    def _resolve_alert(self, zone: str) -> None:
        assert self._alerts is not None
        del self._rollbacks[zone]
        self._alerts.clear(ROLLBACK_ALERT_KIND, zone)

    async def run(self, alerts: Alerts) -> None:
        self._alerts = alerts
        while True:
            await trio.sleep(ROLLBACK_ALERT_TTL_S / 10)
            now_mono = self._clock.now().mono
            for zone in [zone for zone, (_, until) in self._rollbacks.items() if until <= now_mono]:
                self._resolve_alert(zone)


def _has_loaded(response: ServerSerial, serial: int, serials_before: SerialsByServer) -> bool:
    if response.serial is None or is_newer_serial(serial, response.serial):
        return False
    previous_serial = serials_before.get(response.server)
    return previous_serial is None or is_newer_serial(response.serial, previous_serial)


def risky_changes(plan: Plan) -> frozenset[RiskyChange]:
    changes = filter(_may_be_refused, plan.changes)
    return frozenset((c.key, None if c.after is None else c.after.ttl) for c in changes)


def _may_be_refused(change: RRsetChange) -> bool:
    """Return whether the change creates or deletes an RRset, or changes its TTL.

    Changing only the addresses is safe, since servers have already loaded others at that name.
    """
    old_rrset = change.before
    new_rrset = change.after
    return old_rrset is None or new_rrset is None or old_rrset.ttl != new_rrset.ttl


def build_rollback(plan: Plan, msg: str) -> Rollback:
    """Build a plan that undoes those changes in ``plan`` that a name server may have rejected.

    Changes that only replace addresses are not undone.
    """
    reverts = []
    for change in filter(_may_be_refused, plan.changes):
        before = change.before
        after = change.after
        if before is not None and after is not None:
            before = replace(after, ttl=before.ttl)
        reverts.append(replace(change, before=after, after=before, reason=msg, empties_because=msg))
    return Rollback(replace(plan, changes=tuple(reverts), basis=None), msg)


OWN_WRITE_LOAD_S = 15.0
"""The time that a server gets to load a file after dnslb has written and reloaded it."""
EXTERNAL_EDIT_LOAD_S = 60.0
"""The time that a name server gets to load a zone file that someone else edited.

It is longer than `OWN_WRITE_LOAD_S`, because the operator may reload the zone later.
"""
POLL_INTERVAL_S = 5.0
RECHECK_S = 15.0
PARALLEL_QUERIES_MAX = 8
NOT_LOADED_ALERT_KIND = Kind.OLD_ZONE_SERVED


class _PendingCheck(NamedTuple):
    serial: int
    due_mono: float


class LoadedSerialMonitor:
    """A monitor that alerts if no name server has loaded the current version of a zone file.

    One server with the current version is enough; lagging servers are reported elsewhere.

    ``get_zone_path`` returns a zone's file, for messages. ``has_other_alert`` returns whether the
    zone has a pending reload or an unreadable file, both of which have their own alerts.
    """

    def __init__(
        self,
        get_zones: ZonesGetter,
        query_serials: QuerySerials,
        get_zone_path: Callable[[str], object],
        has_other_alert: Callable[[str], bool],
        clock: Clock,
    ) -> None:
        self._get_zones = get_zones
        self._query_servers = query_serials
        self._get_zone_path = get_zone_path
        self._has_other_alert = has_other_alert
        self._clock = clock
        self._checks_by_zone: dict[str, _PendingCheck] = {}
        self._expected_serial_by_zone: dict[str, int] = {}
        self._alerted_zones: set[str] = set()
        # The expected serials that other threads have queued. The event loop assigns their due
        # times, because trio's clock cannot be read from another thread.
        self._queued_serial_by_zone: dict[str, tuple[int, float]] = {}

    def expect_serial(self, zone: str, serial: int, timeout_s: float) -> None:
        """Expect servers to load ``serial`` within ``timeout_s`` seconds. Thread-safe."""
        if self._expected_serial_by_zone.get(zone) != serial:
            self._expected_serial_by_zone[zone] = serial
            self._queued_serial_by_zone[zone] = serial, timeout_s

    async def run(self, alerts: Alerts) -> None:
        """Check the expected serials until cancelled, rechecking zones that are not loaded."""
        limiter = trio.CapacityLimiter(PARALLEL_QUERIES_MAX)
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            now_mono = self._clock.now().mono
            while self._queued_serial_by_zone:
                zone, (serial, timeout_s) = self._queued_serial_by_zone.popitem()
                # If the zone has an alert, check immediately so that it clears without delay.
                wait_s = 0.0 if zone in self._alerted_zones else timeout_s
                self._checks_by_zone[zone] = _PendingCheck(serial, now_mono + wait_s)
            managed_zones = self._get_zones()
            for zone in [zone for zone in self._alerted_zones if zone not in managed_zones]:
                self._clear_alert(zone, alerts)
            async with trio.open_nursery() as nursery:
                for zone, check in list(self._checks_by_zone.items()):
                    if check.due_mono <= now_mono and zone in managed_zones:
                        nursery.start_soon(self._check_zone, zone, check, alerts, limiter)

    async def _check_zone(
        self, zone: str, check: _PendingCheck, alerts: Alerts, limiter: trio.CapacityLimiter
    ) -> None:
        async with limiter:
            replies = await self._query_servers(zone)
        if self._checks_by_zone.get(zone) != check:
            return  # The file changed during the query, so the result is outdated.
        resp = next((r for r in replies if r.has_responded and is_local_address(r.address)), None)
        if resp is None or any(_has_loaded(r, check.serial, serials_before={}) for r in replies):
            del self._checks_by_zone[zone]
            self._clear_alert(zone, alerts)
            return
        self._checks_by_zone[zone] = _PendingCheck(check.serial, self._clock.now().mono + RECHECK_S)
        if self._has_other_alert(zone):
            self._clear_alert(zone, alerts)
        else:
            self._alerted_zones.add(zone)
            file = self._get_zone_path(zone)
            alerts.put(
                "critical",
                NOT_LOADED_ALERT_KIND,
                zone,
                f"{resp.server} {resp.sentence}, but {file} has serial {check.serial}: the "
                "server has not loaded the file, so it serves outdated records",
                f"reload the zone. If that fails, run named-checkzone {zone} {file} or check "
                "the server's log. If the file is invalid, fix it first: a restart of the "
                "server would take the whole zone offline",
            )

    def _clear_alert(self, zone: str, alerts: Alerts) -> None:
        self._alerted_zones.discard(zone)
        alerts.clear(NOT_LOADED_ALERT_KIND, zone)
