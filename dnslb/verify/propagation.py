"""Polls each zone's name servers until they serve the records that were written.

An RRset counts as propagated once every reachable server has returned it. If no server is
reachable, nothing counts as propagated. A server that returned outdated records is assumed to serve
them until it shows otherwise. Each result is reported once, and no write waits for it.
"""

import heapq
import random
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

import trio

from dnslb.errors import NameServersUnknown
from dnslb.model.dns.records import (
    ConfirmedRRset,
    ExpectedRRset,
    RRsetKey,
    SerialComparison,
    ServerLag,
    VerificationReport,
    is_newer_serial,
)
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.concurrency import gather
from dnslb.net.local_address import is_local_address
from dnslb.ports import OnReport
from dnslb.verify.dns_query import (
    TCP_FAILED,
    Answer,
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
    to_serial,
)
from dnslb.verify.servers import (
    LOCAL_SERVER,
    QUERY_S_MAX,
    ServerFinder,
    SplitViewDetector,
    ZoneServers,
)

BATCH_MAX = 8
BATCHES_PER_ROUND_MAX = 32
"""The maximum number of query batches in one round.

New records are added and results are reported between rounds.
"""
BATCH_PAUSE_S = 0.05
"""The pause between batches of queries when a new leader verifies all existing records, of which
there may be many.
"""
NAMES_REPORTED_MAX = 3
QUERY_TIMEOUTS_S = (0.5, 1.0, 2.0)
"""The query timeout for each successive attempt.

It starts short, so that lost packets are retried quickly.
"""
REPORT_AFTER_S = 1.0
"""How long a server must lag before it is reported.

A NOTIFY and zone transfer normally take less.
"""
SLOW_POLL_INTERVAL_S = 10.0
"""The longest interval between polling rounds once all missing records are overdue."""
REPORT_INTERVAL_S_MIN = 30.0
"""The minimum interval between two reports if the only change is which outdated addresses the
lagging servers return.
"""
FULL_QUERY_LEAD_S = 5.0
"""How long before a server is overdue it is queried for all records. This exceeds one round."""
REPLACED_VERSIONS_MAX = 16
"""The number of superseded versions remembered for each RRset that a server has not caught up on.
"""
DETECTED_SERVER_POLL_S = 30.0
"""The polling interval for an auto-detected server that does not respond."""
DETECTED_SERVER_TRIES = 3
"""The number of unanswered queries after which an auto-detected server is assumed not to serve the
zone.
"""
_POLL_BACKOFF = Backoff(initial_s=0.02, max_s=2.0, factor=1.5, jitter=0.2)


class Mismatch(NamedTuple):
    """The reason that a name server is not confirmed to serve the expected records."""

    sentence: str
    answer: Answer | None = None

    @property
    def is_unanswered(self) -> bool:
        return not isinstance(self.answer, Records)


def _matches(answer: Records, expected_rrset: ExpectedRRset) -> bool:
    return not answer.cname and expected_rrset.is_met_by(answer.values, answer.ttl)


class ServerWatch:
    """Polls one name server of a zone for the records that it does not serve yet.

    The server is queried in rounds, which continue only while it returns the expected records. A
    lagging or unresponsive server therefore gets one or two queries per round, however many records
    it lacks, apart from one `query_unchecked`. A record that is still missing moves to the end of
    ``missing``, so that the others get their turn. Newer versions of a record do not reset the time
    for which the server has lagged.

    ``was_read`` means that the zone was read from this server when the lease was acquired.
    ``serves_zone_by_server`` records which servers have ever answered for the zone, and is shared
    by all of the zone's watches.
    """

    def __init__(
        self,
        zone: str,
        server: NameServer,
        client: DnsQueryClient,
        serves_zone_by_server: dict[NameServer, bool],
        *,
        was_read: bool,
    ) -> None:
        self.server = server
        self.is_local = is_local_address(server.address)
        self.missing: dict[RRsetKey, ExpectedRRset] = {}
        self._replaced_versions: dict[RRsetKey, list[ExpectedRRset]] = {}
        self.attempt = 0
        self.route_failure: QueryFailure | None = None
        self.wakeup_event = trio.Event()
        self._zone = zone
        self._client = client
        self._was_read = was_read
        self._serves_zone_by_server = serves_zone_by_server
        self._mismatches: dict[RRsetKey, Mismatch] = {}
        # The last records that the server returned for each RRset in `missing`.
        self._last_records: dict[RRsetKey, Records] = {}
        self._last_mismatch = Mismatch("has not been queried yet")
        self._is_other_view = False
        self._serial_comparison: SerialComparison | None = None
        self._has_older_serial = False

    def expect(
        self,
        rrsets: Mapping[RRsetKey, ExpectedRRset],
        gone: set[RRsetKey],
        suspects: Collection[RRsetKey] = (),
    ) -> None:
        """Start polling for the records in ``rrsets``, and stop for those in ``gone``.

        New records are queried first, since the server may already have them. ``suspects`` are
        records for which a periodic check got an unexpected response. They are queried even on the
        server that the zone was read from.
        """
        if self._was_read:
            gone = gone | {k for k, e in rrsets.items() if e.plan_id is None and k not in suspects}
            rrsets = {key: expectation for key, expectation in rrsets.items() if key not in gone}
        for key in gone:
            self._forget(key)
        if rrsets:
            for key in rrsets.keys() & self.missing.keys():
                old_versions = self._replaced_versions.setdefault(key, [])
                if len(old_versions) < REPLACED_VERSIONS_MAX:
                    old_versions.append(self.missing[key])
            for key in rrsets.keys() - self.missing.keys():
                self._assume_last_response(rrsets[key])
            still_missing_by_key = {k: e for k, e in self.missing.items() if k not in rrsets}
            self.missing = {**rrsets, **still_missing_by_key}
            # An outdated response stays known until its record's next turn, unless it now matches.
            for key in rrsets.keys() & self._mismatches.keys():
                answer = self._mismatches[key].answer
                if isinstance(answer, Records) and rrsets[key].is_met_by(answer.values, answer.ttl):
                    del self._mismatches[key]
            self.attempt = 0
            self.route_failure = None
            self.wakeup_event.set()

    def _assume_last_response(self, expected_rrset: ExpectedRRset) -> None:
        """Continue from what this server returned to an earlier leader, if that was outdated."""
        response = expected_rrset.last_response
        if str(self.server) in response.servers:
            values = expected_rrset.rrset.values if expected_rrset.rrset else ()
            self._last_records[expected_rrset.key] = Records((*values, *response.withdrawn_values))
            self._serves_zone_by_server[self.server] = True

    def _forget(self, key: RRsetKey) -> None:
        self.missing.pop(key, None)
        self._mismatches.pop(key, None)
        self._last_records.pop(key, None)
        self._replaced_versions.pop(key, None)

    async def poll_once(self) -> None:
        """Query this server for the records that it lacked, until a response is unexpected.

        A server receives writes in order. If it lacks one, it may thus already have earlier ones,
        so those are queried next, beginning with the oldest.
        """
        lacked_rrset = await self._query_until_mismatch(self._next_in_turn)
        if lacked_rrset is not None and not self._last_mismatch.is_unanswered:
            await self._query_until_mismatch(partial(self._written_before, lacked_rrset))
        self.attempt = 0 if lacked_rrset is None else self.attempt + 1

    def _next_in_turn(self) -> Iterable[ExpectedRRset]:
        return self.missing.values()

    def _written_before(self, later_rrset: ExpectedRRset) -> list[ExpectedRRset]:
        earlier_rrsets = (
            rrset
            for rrset in self.missing.values()
            if rrset.plan_id is not None and rrset.applied_mono < later_rrset.applied_mono
        )
        return heapq.nsmallest(BATCH_MAX, earlier_rrsets, key=attrgetter("applied_mono"))

    async def _query_until_mismatch(
        self, next_rrsets: Callable[[], Iterable[ExpectedRRset]]
    ) -> ExpectedRRset | None:
        """Send at most `BATCHES_PER_ROUND_MAX` batches; return the record that mismatched."""
        batch_size = 1
        for _ in range(BATCHES_PER_ROUND_MAX):
            batch = list(islice(next_rrsets(), batch_size))
            if not batch:
                break
            answers = await self._query_all(batch)
            lacked_rrsets = [
                rrset
                for rrset, answer in zip(batch, answers, strict=True)
                if not self._apply_answer(rrset, answer)
            ]
            batch_size = BATCH_MAX
            if self.missing and all(expectation.plan_id is None for expectation in batch):
                with trio.move_on_after(BATCH_PAUSE_S):
                    await self.wakeup_event.wait()
            if lacked_rrsets:
                return lacked_rrsets[0]
        return None

    async def query_unchecked(self, now_mono: float, timeout_s: float) -> None:
        """Query a server that will soon be overdue once for each record with no known response.

        In rounds alone, many names would not get their alerts by `verify-timeout`.
        """
        if not self.missing or not self._is_overdue(now_mono, timeout_s - FULL_QUERY_LEAD_S):
            return
        backlog = iter([e for key, e in self.missing.items() if key not in self._mismatches])
        while not self._last_mismatch.is_unanswered and (batch := list(islice(backlog, BATCH_MAX))):
            for pair in zip(batch, await self._query_all(batch), strict=True):
                self._apply_answer(*pair)

    def _apply_answer(self, expected_rrset: ExpectedRRset, answer: Answer) -> bool:
        """Record the server's response to a query for ``expected_rrset``.

        Returns True if the response matches, or if it is irrelevant because the expected records
        changed while the query was in flight.
        """
        key = expected_rrset.key
        self.route_failure = None
        if isinstance(answer, Records):
            self._serves_zone_by_server[self.server] = True
        elif answer.rcode == "SERVFAIL" or (answer.is_unreachable and answer.not_serving):
            # Clients get SERVFAIL too. Any other failure may concern only this host's queries.
            self._last_records.pop(key, None)
        if self.missing.get(key) is not expected_rrset:
            return True
        if isinstance(answer, Records):
            if _matches(answer, expected_rrset):
                self._forget(key)
                return True
            self._last_records[key] = answer
            if not answer.cname:
                self._note_progress(key, answer)
        elif not self._last_records and (
            answer.is_unreachable or self._does_not_serve_zone(answer)
        ):
            self.route_failure = answer
        self.missing[key] = self.missing.pop(key)
        has_failed = isinstance(answer, QueryFailure)
        mismatch = Mismatch(str(answer) if has_failed else f"{answer} for {key}", answer)
        self._mismatches[key] = self._last_mismatch = mismatch
        return False

    def _note_progress(self, key: RRsetKey, answer: Records) -> None:
        """Record partial progress if the server returns an earlier version of the RRset that dnslb
        wrote.

        The server then counts as lagging only behind the later versions.
        """
        old_versions = self._replaced_versions.get(key, [])
        for i, version in enumerate(old_versions):
            if version.is_met_by(answer.values, answer.ttl):
                self._replaced_versions[key] = old_versions[i + 1 :]

    def _does_not_serve_zone(self, failure: QueryFailure) -> bool:
        """Return whether this is an auto-detected server that does not serve the zone to this
        machine.
        """
        if not self.server.detected or self._serves_zone_by_server.get(self.server):
            return False
        if failure.rcode in ("SERVFAIL", TCP_FAILED):
            return False
        is_known = self.server in self._serves_zone_by_server or bool(failure.rcode)
        if is_known or self.attempt + 1 >= DETECTED_SERVER_TRIES:
            self._serves_zone_by_server[self.server] = False
            return True
        return False

    async def _query_all(self, batch: list[ExpectedRRset]) -> list[Answer]:
        if len(batch) == 1:
            return [await self._query(batch[0])]
        return await gather(batch, self._query)

    async def _query(self, expected_rrset: ExpectedRRset) -> Answer:
        name, rtype = expected_rrset.key
        answer = await self._query_with_timeout(name, rtype)
        if expected_rrset.rrset is None and isinstance(answer, Records) and answer.values:
            return await self._without_wildcard(answer, name, rtype)
        return answer

    async def _without_wildcard(self, answer: Records, name: str, rtype: str) -> Answer:
        """Return an empty answer if a wildcard record produced ``answer``, and otherwise ``answer``
        itself.

        After a name is deleted, a wildcard may still answer for it. That must not look like a
        lagging server.
        """
        while name != self._zone and "." in name:
            name = name.partition(".")[2]
            reply = await self._query_with_timeout(f"*.{name}", rtype)
            if isinstance(reply, Records) and frozenset(reply.values) == frozenset(answer.values):
                return Records()
        return answer

    async def _query_with_timeout(self, name: str, rtype: str) -> Answer:
        timeout_s = QUERY_TIMEOUTS_S[min(self.attempt, len(QUERY_TIMEOUTS_S) - 1)]
        answer = await self._client.query(self.server, Question(name, rtype), timeout_s)
        if isinstance(answer, QueryFailure) and answer.rcode == "SERVFAIL" and self.server.detected:
            # Distinguish a broken zone from an offline resolver by querying a name that never
            # exists (RFC 6761). An offline resolver returns SERVFAIL for that name too.
            probe_reply = await self._client.query(self.server, Question("invalid", "A"), timeout_s)
            if isinstance(probe_reply, QueryFailure) and probe_reply.rcode == answer.rcode:
                reason = "returns SERVFAIL for all queries"
                return QueryFailure(reason, is_unreachable=True, not_serving=True)
        return answer

    async def query_serial(self) -> int | None:
        """Return the zone serial that this server serves, or None without an authoritative
        response.
        """
        question = Question(self._zone, "SOA")
        response = await self._client.exchange(self.server, question, QUERY_S_MAX)
        serial = response if isinstance(response, QueryFailure) else to_serial(question, response)
        return None if isinstance(serial, QueryFailure) else serial

    async def diagnose_lag(self, zone: ZoneWatch, now_mono: float, timeout_s: float) -> None:
        """Diagnose an overdue record: check whether the server shows another view, or else compare
        serials.
        """
        self._is_other_view = False
        self._serial_comparison = None
        self._has_older_serial = False
        if not self.missing or not self._mismatches or not self._is_overdue(now_mono, timeout_s):
            return
        key = min(self._mismatches)
        rrset = self.missing[key]
        answer = self._mismatches[key].answer
        if not isinstance(answer, Records):
            return
        self._is_other_view = await zone.views.is_explained_by_view(self.server, rrset, answer)
        if not self._is_other_view and (serial := await self.query_serial()) is not None:
            self._has_older_serial = zone.is_in_file_serial_range(serial)
            if (newest_serial := await zone.fetch_newest_serial(self)) is not None:
                self._serial_comparison = SerialComparison(serial, *newest_serial)

    def _is_overdue(self, now_mono: float, timeout_s: float) -> bool:
        return any(now_mono - rrset.applied_mono >= timeout_s for rrset in self._missing_versions())

    def _missing_versions(self) -> Iterator[ExpectedRRset]:
        """Yield the record versions that the server may lack, even if they have been superseded."""
        yield from self.missing.values()
        for versions in self._replaced_versions.values():
            yield from versions

    def _counts_as_lag(self, rrset: ExpectedRRset) -> bool:
        """Return False for a record from before the lease that a responding server may well have.

        Such a record can be hours old, so it would make any brief lag overdue.
        """
        is_queried = rrset.key in self._mismatches or rrset.key in self._last_records
        return rrset.plan_id is not None or is_queried or self._last_mismatch.is_unanswered

    def pause_s(self, now_mono: float, timeout_s: float, jitter: float) -> float:
        """Return how long to wait before querying this server again for the records that it still
        lacks.
        """
        if self.route_failure is not None and self.server.detected:
            return DETECTED_SERVER_POLL_S
        newest_mono = max(expected_rrset.applied_mono for expected_rrset in self.missing.values())
        if now_mono - newest_mono >= timeout_s:
            return max(min(SLOW_POLL_INTERVAL_S, timeout_s), _POLL_BACKOFF.max_s)
        return _POLL_BACKOFF.delay_s(max(self.attempt, 1), jitter)

    def served_values(self) -> dict[RRsetKey, tuple[str, ...]]:
        """Return the addresses that this server last returned for the RRsets where they differ
        from the expected ones.
        """
        answers = self._last_records.items()
        return {key: old.values for key, old in answers if not _matches(old, self.missing[key])}

    def _has_our_zone(self) -> bool:
        """Return whether an auto-detected name server seems to serve an outdated version of our
        zone.

        If not, it may serve an unrelated zone of the same name, such as an internal view, and its
        different responses are no fault.
        """
        if self._last_mismatch.is_unanswered or self._has_older_serial:
            return True
        for key, served_values in self.served_values().items():
            expected = self.missing[key]
            written_values = expected.rrset.values if expected.rrset else ()
            if not set(served_values).isdisjoint((*written_values, *expected.endpoint_addresses)):
                return True
        return False

    def to_lag(
        self, now_mono: float, timeout_s: float, reload_s: float, *, is_new_here: bool
    ) -> ServerLag | None:
        """Return a report of this server's lag, or None if it is unreachable or not lagging
        noticeably.

        ``reload_s`` is the time allowed for an auto-detected server to load the zone.
        ``is_new_here`` means that another server on this machine is up to date.
        """
        if not self.missing or not self._mismatches or self.route_failure is not None:
            return None
        lagging_versions = filter(self._counts_as_lag, self._missing_versions())
        oldest_rrset = min(lagging_versions, key=attrgetter("applied_mono"))
        lag_s = now_mono - oldest_rrset.applied_mono
        if lag_s < REPORT_AFTER_S:
            return None
        # Describe the unexpected response for the alphabetically first RRset, so that the alert
        # text does not keep changing. If the server has since started or stopped responding,
        # describe the latest unexpected response instead.
        mismatch = self._mismatches[min(self._mismatches)]
        if mismatch.is_unanswered != self._last_mismatch.is_unanswered:
            mismatch = self._last_mismatch
        return ServerLag(
            server=str(self.server),
            silent=mismatch.is_unanswered,
            sentence=mismatch.sentence,
            names=tuple(str(key) for key in heapq.nsmallest(NAMES_REPORTED_MAX, self.missing)),
            count=len(self.missing),
            since_wall=oldest_rrset.applied_wall,
            overdue=lag_s >= timeout_s,
            other_view=self._is_other_view and not mismatch.is_unanswered,
            serials=None if mismatch.is_unanswered else self._serial_comparison,
            is_fault=not self.server.detected or (lag_s >= reload_s and self._has_our_zone()),
            is_here=self.is_local and not is_new_here,
            rcode=mismatch.answer.rcode if isinstance(mismatch.answer, QueryFailure) else "",
            was_outdated=mismatch.is_unanswered and bool(self.served_values()),
        )


SERVER_CACHE_TTL_S = 300.0
"""How long a zone's list of name servers is cached."""
_SERVER_LOOKUP_BACKOFF = Backoff(initial_s=1.0, max_s=60.0, factor=2.0, jitter=0.2)

type JitterFn = Callable[[], float]
type FileSerialsLookup = Callable[[str], tuple[int, int] | None]
"""Returns the oldest known and the latest serial of a zone's file, or None if it has no file."""


class _CachedServers(NamedTuple):
    servers: ZoneServers
    expires_mono: float
    refresh_count: int
    """How many refreshes had been requested for the zone when the lookup began."""


class PropagationWatcher:
    """Verifies that written records reach all name servers, with one task per zone and server.

    ``timeout_s`` is `--verify-timeout`. ``reload_s`` is how long an auto-detected server may serve
    an old zone when something other than dnslb reloads it.
    """

    def __init__(
        self,
        server_finder: ServerFinder,
        client: DnsQueryClient,
        clock: Clock,
        timeout_s: float,
        jitter: JitterFn = random.random,
        *,
        get_file_serials: FileSerialsLookup = lambda zone: None,
        reload_s: float = 0.0,
    ) -> None:
        self._server_finder = server_finder
        self._client = client
        self._clock = clock
        self.timeout_s = timeout_s
        self.jitter = jitter
        self.get_file_serials = get_file_serials
        self.reload_s = max(timeout_s, reload_s)
        self._is_serving_by_zone: dict[str, dict[NameServer, bool]] = {}
        self._watches_by_zone: dict[str, ZoneWatch] = {}
        self._servers_by_zone: dict[str, _CachedServers] = {}
        self._refresh_counts = Counter[str]()
        self.view_detector = SplitViewDetector(server_finder, client)
        self._nursery: trio.Nursery | None = None
        self._send_report: OnReport | None = None

    def expect_nowait(self, zone: str, expected: Mapping[RRsetKey, ExpectedRRset]) -> None:
        """Replace the records expected in a zone; see `dnslb.ports.Verifier.expect_nowait`."""
        if (watch := self._get_zone_watch(zone, should_create=bool(expected))) is not None:
            had_suspects = bool(watch.suspect_rrsets)
            watch.expect(expected)
            if had_suspects or not expected:
                watch.repeat_report()

    def set_suspects_nowait(self, zone: str, suspects: Mapping[RRsetKey, ExpectedRRset]) -> None:
        """Set the records that must be queried again because a name server may have stopped serving
        them.
        """
        if (watch := self._get_zone_watch(zone, should_create=bool(suspects))) is not None:
            watch.set_suspects(suspects)

    def refresh_servers_nowait(self, zone: str) -> None:
        """Look up the zone's name servers again; see `dnslb.ports.Verifier`."""
        self._refresh_counts[zone] += 1
        if (watch := self._watches_by_zone.get(zone)) is not None:
            watch.restart()

    def suspects_in(self, zone: str) -> Collection[RRsetKey]:
        """Return the records passed to `set_suspects_nowait` that at least one name server still
        fails to serve.
        """
        watch = self._watches_by_zone.get(zone)
        return () if watch is None else watch.suspect_rrsets.keys()

    def must_serve_zone(self, zone: str, server: NameServer) -> bool:
        """Return whether the server must serve the zone.

        An auto-detected server must do so only if it has answered for the zone before.
        """
        return not server.detected or self._is_serving_by_zone.get(zone, {}).get(server, False)

    def _get_zone_watch(self, zone: str, *, should_create: bool) -> ZoneWatch | None:
        watch = self._watches_by_zone.get(zone)
        if watch is None and should_create:
            watch = self._watches_by_zone[zone] = ZoneWatch(zone, self)
            if self._nursery is not None:
                self._nursery.start_soon(self._run_zone, watch)
        return watch

    async def run(self, on_report: OnReport) -> None:
        self._send_report = on_report
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            for watch in self._watches_by_zone.values():
                nursery.start_soon(self._run_zone, watch)
            await trio.sleep_forever()

    async def _run_zone(self, watch: ZoneWatch) -> None:
        await watch.run()
        # The zone's watch has nothing left to verify, and no other task has run since it checked.
        # Deleting the watch therefore loses no records; later records get a new watch.
        del self._watches_by_zone[watch.zone]

    # ------------------------------------------------------------------- for the zones' watches

    def send_report(self, report: VerificationReport) -> None:
        assert self._send_report is not None
        self._send_report(report)

    def watch_server(self, zone: str, server: NameServer, *, was_read: bool) -> ServerWatch:
        serves_zone_by_server = self._is_serving_by_zone.setdefault(zone, {})
        return ServerWatch(zone, server, self._client, serves_zone_by_server, was_read=was_read)

    async def find_primary(self) -> tuple[NameServer, ...]:
        try:
            return await self._server_finder.find_primary()
        except NameServersUnknown:
            return ()

    def now_mono(self) -> float:
        return self._clock.now().mono

    async def find_servers(self, zone: str) -> ZoneServers:
        """Return the zone's name servers, from the cache if it is fresh or the lookup fails.

        Raises `NameServersUnknown` if the lookup fails and nothing is cached.
        """
        cached = self._servers_by_zone.get(zone)
        refresh_count = self._refresh_counts[zone]
        if (
            cached
            and cached.refresh_count == refresh_count
            and self.now_mono() < cached.expires_mono
        ):
            return cached.servers
        try:
            zone_servers = await self._server_finder.find(zone)
        except NameServersUnknown:
            if cached is None:
                raise
            zone_servers = cached.servers
        expires_mono = self.now_mono() + SERVER_CACHE_TTL_S
        self._servers_by_zone[zone] = _CachedServers(zone_servers, expires_mono, refresh_count)
        return zone_servers


class ZoneWatch:
    """Tracks the expected records of one zone, and polls each of its name servers for them.

    A record stops being watched once every reachable server has returned it. The task ends when no
    records remain.
    """

    def __init__(self, zone: str, watcher: PropagationWatcher) -> None:
        self.zone = zone
        self._watch = watcher
        self._expected: dict[RRsetKey, ExpectedRRset] = {}
        self.suspect_rrsets: dict[RRsetKey, ExpectedRRset] = {}
        self._watches: dict[NameServer, ServerWatch] = {}
        self._skipped_reasons: tuple[str, ...] = ()
        self._last_report = VerificationReport(zone)
        self._reported_mono = float("-inf")
        self._must_repeat_report = False
        self._interrupt = trio.Event()
        self.views = watcher.view_detector

    def is_in_file_serial_range(self, serial: int) -> bool:
        """Return whether the SOA serial lies between the first and the newest serial seen in the
        zone file.
        """
        if (serials := self._watch.get_file_serials(self.zone)) is None:
            return False
        first_serial, last_serial = serials
        return not (is_newer_serial(first_serial, serial) or is_newer_serial(serial, last_serial))

    async def fetch_newest_serial(self, lagging_server: ServerWatch) -> tuple[int, str] | None:
        """Return the zone's current serial and its source: the zone file, or a server other than
        ``lagging_server``.
        """
        if (serials := self._watch.get_file_serials(self.zone)) is not None:
            return serials[1], "the zone file"
        current_servers = [watch for watch in self._watches.values() if not watch.missing]
        current_servers += (
            self._watch.watch_server(self.zone, server, was_read=False)
            for server in await self._watch.find_primary()
        )
        for watch in current_servers:
            if watch.server.address == lagging_server.server.address:
                continue
            if (serial := await watch.query_serial()) is not None:
                return serial, str(watch.server)
        return None

    def set_suspects(self, suspects_by_key: Mapping[RRsetKey, ExpectedRRset]) -> None:
        """Set the published records to query again because a server may have stopped
        serving them.
        """
        expected_by_key = {k: e for k, e in self._expected.items() if k not in self.suspect_rrsets}
        self.suspect_rrsets = {k: e for k, e in suspects_by_key.items() if k not in expected_by_key}
        self.expect(expected_by_key)
        if not self._expected:
            self._report_state(VerificationReport(self.zone))

    def repeat_report(self) -> None:
        """Report again what is still wrong, because the controller may have discarded it.

        It does so when it expects no more records, and when it acquires a new lease.
        """
        if not self._expected:
            self._last_report = VerificationReport(self.zone)
        self._must_repeat_report = self._last_report != VerificationReport(self.zone)
        for server in self._watches.values():
            server.wakeup_event.set()

    def expect(self, rrsets: Mapping[RRsetKey, ExpectedRRset]) -> None:
        """Replace the written records that the name servers are expected to return.

        Unchanged records stay watched, and so do those from `set_suspects`.
        """
        self.suspect_rrsets = {k: e for k, e in self.suspect_rrsets.items() if k not in rrsets}
        rrsets = {**self.suspect_rrsets, **rrsets}
        get_old = self._expected.get
        # Compare by identity first: there can be thousands of records, and most are unchanged
        # objects.
        updates = {k: e for k, e in rrsets.items() if get_old(k) is not e and get_old(k) != e}
        removed_keys = self._expected.keys() - rrsets.keys()
        # Keep the existing objects of unchanged records, because `ServerWatch` compares them by
        # identity.
        old_rrsets = {k: e for k, e in self._expected.items() if k in rrsets and k not in updates}
        self._expected = {**updates, **old_rrsets}
        for server in self._watches.values():
            server.expect(updates, removed_keys, self.suspect_rrsets)
        if not self._expected:
            self._interrupt.set()

    def restart(self) -> None:
        """Get the list of name servers again, and continue with those."""
        self._interrupt.set()

    async def run(self) -> None:
        """Poll the zone's name servers until no records remain to be verified."""
        while self._expected:
            zone_servers = await self._find_servers()
            if zone_servers is not None:
                await self._poll_servers(zone_servers)

    async def _find_servers(self) -> ZoneServers | None:
        """Look up the zone's name servers, retrying on failure; return None once nothing is left to
        verify.
        """
        attempt = 0
        while self._expected:
            self._interrupt = trio.Event()
            try:
                return await self._watch.find_servers(self.zone)
            except NameServersUnknown as error:
                self._report_state(VerificationReport(self.zone, unverified=str(error)))
            attempt += 1
            with trio.move_on_after(_SERVER_LOOKUP_BACKOFF.delay_s(attempt, self._watch.jitter())):
                await self._interrupt.wait()
        return None

    async def _poll_servers(self, zone_servers: ZoneServers) -> None:
        """Poll the servers until all records are verified or the server list is due to be
        refreshed.
        """
        old_watches_by_server, self._watches = self._watches, {}
        self._skipped_reasons = zone_servers.skip_reasons
        # If the primary name server has several addresses, they may be different machines, and the
        # zone was read from only one of them.
        has_one_key = sum(server.owns_key for server in zone_servers.servers) == 1
        for server in zone_servers.servers:
            watch = old_watches_by_server.get(server)
            if watch is None:
                was_read = server.owns_key and has_one_key
                watch = self._watch.watch_server(self.zone, server, was_read=was_read)
                watch.expect(self._expected, set(), self.suspect_rrsets)
            self._watches[server] = watch
        # Re-evaluate the records now, because the only lagging server may have left the list.
        self._finish_verified_records()
        if not self._expected:
            return
        async with trio.open_nursery() as nursery:
            for watch in self._watches.values():
                nursery.start_soon(self._poll_server, watch)
            with trio.move_on_after(SERVER_CACHE_TTL_S):
                await self._interrupt.wait()
            nursery.cancel_scope.cancel()

    async def _poll_server(self, server: ServerWatch) -> None:
        while True:
            server.wakeup_event = trio.Event()
            pause_s = float("inf")
            watcher = self._watch
            if server.missing:
                await server.poll_once()
                await server.query_unchecked(watcher.now_mono(), watcher.timeout_s)
                await server.diagnose_lag(self, watcher.now_mono(), watcher.timeout_s)
                self._finish_verified_records()
            if server.missing:
                pause_s = server.pause_s(watcher.now_mono(), watcher.timeout_s, watcher.jitter())
            with trio.move_on_after(pause_s):
                await server.wakeup_event.wait()

    def _finish_verified_records(self) -> None:
        """Stop watching records that all reachable servers have returned, and report changes."""
        now_mono = self._watch.now_mono()
        servers = [server for server in self._watches.values() if server.route_failure is None]
        confirmations: list[ConfirmedRRset] = []
        if servers:
            missing_keys = set().union(*(server.missing for server in servers))
            for key in [key for key in self._expected if key not in missing_keys]:
                rrset = self._expected.pop(key)
                self.suspect_rrsets.pop(key, None)
                confirmations.append(ConfirmedRRset(rrset, now_mono - rrset.applied_mono))
                for server in self._watches.values():
                    server.expect({}, {key})
        self._report_state(self._verification_report(servers, now_mono), tuple(confirmations))
        if not self._expected:
            self._interrupt.set()

    def _verification_report(
        self, servers: Collection[ServerWatch], mono: float
    ) -> VerificationReport:
        """Describe the zone's name servers, of which ``servers`` are the reachable ones."""
        failures = [
            (f"{server.server} {server.route_failure}", server.route_failure.not_serving)
            for server in self._watches.values()
            # Do not report an unusable name server on this machine if other servers serve the zone.
            if server.route_failure is not None and not (servers and server.server == LOCAL_SERVER)
        ]
        skip_reasons = (*self._skipped_reasons, *(reason for reason, _ in failures))
        watcher = self._watch
        is_new_here = any(server.is_local and not server.missing for server in servers)
        lags = {
            s: lag
            for s in servers
            if (lag := s.to_lag(mono, watcher.timeout_s, watcher.reload_s, is_new_here=is_new_here))
        }
        return VerificationReport(
            self.zone,
            lagging=tuple(lags.values()),
            unasked=skip_reasons if servers else (),
            not_serving=tuple(reason for reason, responds in failures if responds and servers),
            unverified=None if servers else "; ".join(skip_reasons),
            served_ips=self._addresses_served_by_lagging(list(lags), servers),
            silent=bool(servers) and sum(lag.silent for lag in lags.values()) == len(servers),
            queried_servers=tuple(str(server.server) for server in servers),
        )

    def _addresses_served_by_lagging(
        self, lagging_servers: Collection[ServerWatch], servers: Collection[ServerWatch]
    ) -> tuple[tuple[RRsetKey, tuple[str, ...]], ...]:
        """Return the addresses clients may get for each RRset that lags on ``lagging_servers``."""
        values_by_key: dict[RRsetKey, set[str]] = {}
        for server in lagging_servers:
            for key, values in server.served_values().items():
                values_by_key.setdefault(key, set()).update(values)
        for key, served_values in values_by_key.items():
            rrset = self._expected[key].rrset
            if rrset is not None and any(key not in server.missing for server in servers):
                served_values.update(rrset.values)
        return tuple((key, tuple(sorted(values_by_key[key]))) for key in sorted(values_by_key))

    def _report_state(
        self, report: VerificationReport, confirmations: tuple[ConfirmedRRset, ...] = ()
    ) -> None:
        now_mono = self._watch.now_mono()
        last_report = self._last_report
        is_early = last_report.served_ips and now_mono < self._reported_mono + REPORT_INTERVAL_S_MIN
        is_same_lag = replace(report, served_ips=last_report.served_ips) == last_report
        if is_early and is_same_lag and set(last_report.served_ips) < set(report.served_ips):
            # If the only change is that lagging servers returned further outdated addresses, report
            # it later. Each query can add such an address, and each report makes the controller run
            # a pass.
            report = last_report
        if confirmations or report != self._last_report or self._must_repeat_report:
            self._must_repeat_report = False
            self._last_report = report
            self._reported_mono = now_mono
            self._watch.send_report(replace(report, seen=confirmations))
