"""The agent's main loops: fetch the monitors, check them with a `ReportSource`, and post results.

A network failure never stops the agent; it keeps checking the last list that it received. It always
posts the newest results, so a report never queues behind an older one.
"""

import contextlib
import logging
import math
import random
import socket
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple
from urllib.parse import urlsplit

import trio

from dnslb.agent.upstream import MonitorListResponse, UpstreamClient, UpstreamError
from dnslb.api.text import plural
from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UNKNOWN, UP, Report
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.ports import ReportSource
from dnslb.sources.receiver.codec import FetchedMonitorList, encode_statuses, parse_monitors

NEVER = math.inf
BACKOFF = Backoff(initial_s=0.5, max_s=10.0)
PROBLEMS_LOGGED_MAX = 5
INLINE_PARSE_BYTES_MAX = 64 * 1024
"""A larger monitor list is parsed in a thread, so that checks keep running."""


class _UpstreamVotes(NamedTuple):
    """A report's votes on the monitors of one upstream."""

    votes: bytes
    is_complete: bool
    """Whether every monitor in the upstream's list has been checked."""
    suspect_indices: frozenset[int] = frozenset()
    """The monitors that are still voted up although their last check failed.

    The legacy report format cannot express this.
    """
    presumed_indices: frozenset[int] = frozenset()
    """The monitors that are only presumed down. The upstream must learn when they really fail."""
    uncompared_indices: frozenset[int] = frozenset()
    """The monitors whose votes keep an AAAA record. The upstream must learn when that ends."""


def _reindex[T](
    values_by_index: Mapping[int, T], report_idxs: Sequence[int | None]
) -> dict[int, T]:
    """Convert the keys of ``values_by_index`` from a report's monitor indices to an upstream's."""
    index_pairs = enumerate(report_idxs) if values_by_index else ()
    return {i: values_by_index[j] for i, j in index_pairs if j is not None and j in values_by_index}


def _positions_of(indexes: frozenset[int], report_idxs: Sequence[int | None]) -> frozenset[int]:
    """Return where some of a report's monitors are in the upstream's list."""
    index_pairs = enumerate(report_idxs) if indexes else ()
    return frozenset(i for i, j in index_pairs if j in indexes)


def _pass_ages_at(report: Report, now_mono: float) -> dict[int, float]:
    """Return the present ages of a report's passes, in whole milliseconds to keep a POST short."""
    delay_s = max(now_mono - report.produced_mono, 0.0)
    return {i: round(age_s + delay_s, 3) for i, age_s in (report.pass_ages_s or {}).items()}


class UpstreamSession:
    """The agent's session with one upstream: its monitor list and the votes last posted to it.

    Votes are posted in the format and order of this upstream's own list.
    """

    def __init__(self, upstream: UpstreamClient, *, interval_s: float) -> None:
        self.upstream = upstream
        self.check_list: FetchedMonitorList | None = None
        # When the monitor list is next due to be fetched.
        self.next_sync_mono = 0.0
        # When the votes are next due to be posted, even if unchanged.
        self.next_post_mono = NEVER
        self.post_count = 0
        """The number of POSTs that the upstream has accepted."""
        self.recheck_support_event = trio.Event()
        """Set once the upstream is known to support long polls for recheck requests."""
        self._interval_s = interval_s
        self._list_response: MonitorListResponse | None = None
        self._posted_votes: _UpstreamVotes | None = None
        self._posted_report: Report | None = None
        self._index_cache: tuple[MonitorList, MonitorList, list[int | None]] | None = None
        self._errors_by_operation: dict[str, str] = {}

    @property
    def name(self) -> str:
        return self.upstream.name

    @property
    def is_working(self) -> bool:
        return self.check_list is not None and not self._errors_by_operation

    def status_line(self) -> str | None:
        """Return a one-line status of this upstream; None if it has not been contacted yet."""
        for failure in self._errors_by_operation.values():
            return failure
        if self.check_list is None:
            return None
        activity = "reporting on" if self.post_count else "no report sent yet for"
        return f"{self.name}: {activity} {plural(len(self.check_list.monitors), 'health check')}"

    async def sync_monitors(self) -> bool:
        """Fetch the monitor list and return whether it changed. Raises `UpstreamError`."""
        with self._logging_failures("fetch the health checks from"):
            return await self._sync_monitors()

    async def _sync_monitors(self) -> bool:
        response = await self.upstream.fetch_monitors()
        if response == self._list_response:
            return False
        parse_list = partial(
            parse_monitors, response.body, is_rich=response.is_rich, interval_s=self._interval_s
        )
        try:
            if len(response.body) <= INLINE_PARSE_BYTES_MAX:
                fetched_list = parse_list()
            else:
                fetched_list = await trio.to_thread.run_sync(parse_list)
        except SourceError as error:
            message = f"{self.name}: the response is invalid ({error})"
            raise UpstreamError(message, was_reached=True) from error
        self._list_response = response
        # Not before the list is parsed, because recheck requests refer to it.
        if response.is_rich:
            self.recheck_support_event.set()
        self._posted_votes = None
        if self.check_list is not None and fetched_list.monitors == self.check_list.monitors:
            # Keep the existing monitor list object, because the prober treats a new object as a
            # changed list.
            fetched_list = replace(fetched_list, monitors=self.check_list.monitors)
        self.check_list = fetched_list
        format_note = "" if fetched_list.is_rich else " (in the Go healthd's format)"
        check_count_text = plural(len(fetched_list.monitors), "health check")
        log.info("received %s from %s%s", check_count_text, self.name, format_note)
        for problem in fetched_list.problems[:PROBLEMS_LOGGED_MAX]:
            log.warning("%s: %s", self.name, problem)
        if (overflow := len(fetched_list.problems) - PROBLEMS_LOGGED_MAX) > 0:
            log.warning(
                "%s: this agent skips %d more health checks that it cannot run", self.name, overflow
            )
        return True

    def monitors_by_ids(self, ids: Sequence[str]) -> list[Monitor]:
        """Return the monitors with the given ids in this upstream's list, skipping unknown ids."""
        assert self.check_list is not None
        monitors = self.check_list.monitors.monitors
        index_by_id = dict(zip(self.check_list.ids, self.check_list.monitor_indexes, strict=False))
        return [monitors[i] for monitor_id in ids if (i := index_by_id.get(monitor_id)) is not None]

    def on_report_requested(self) -> None:
        """Make the monitor list and the votes due, after the upstream has restarted or stalled."""
        if self._posted_votes is not None:
            self._posted_votes = None
            self.next_sync_mono = 0.0

    def has_unposted_results(self, report: Report | None) -> bool:
        """Return whether ``report`` contains results that have not been posted to this upstream."""
        if self.check_list is None or report is None:
            return False
        if report.pass_ages_s and self.check_list.is_rich and report is not self._posted_report:
            return True
        votes = self._votes_for_upstream(self.check_list, report)
        # A complete report without any vote still shows the upstream that this agent is running.
        last_post = self._posted_votes or _UpstreamVotes(bytes(len(votes.votes)), False)
        if votes.presumed_indices != last_post.presumed_indices:
            return True
        if votes.uncompared_indices != last_post.uncompared_indices:
            return True
        return votes[:2] != last_post[:2] or not votes.suspect_indices <= last_post.suspect_indices

    async def post_votes(self, report: Report | None, now_mono: float) -> None:
        """Post all votes, with a blank status for each monitor that has not been checked yet.

        Raises `UpstreamError`.
        """
        fetched_list = self.check_list
        assert fetched_list is not None
        new_post = _UpstreamVotes(bytes(len(fetched_list.monitors)), False)
        indices: list[int | None] = []
        if report is not None:
            new_post = self._votes_for_upstream(fetched_list, report)
            indices = self._report_indices(fetched_list, report)
        last_post = self._posted_votes
        changes = set()
        if last_post is not None and last_post.votes != new_post.votes:
            vote_pairs = zip(new_post.votes, last_post.votes, strict=True)
            changes = {i for i, (vote, posted_vote) in enumerate(vote_pairs) if vote != posted_vote}
        redirects = report.https_redirects if report else frozenset()
        body = encode_statuses(
            fetched_list,
            new_post.votes,
            _reindex(report.reasons, indices) if report else {},
            changed_indexes=changes,
            is_complete=new_post.is_complete,
            expiries_by_index=_reindex(report.cert_expiries, indices) if report else {},
            origins_by_index=_reindex(report.origins, indices) if report else {},
            https_redirects={i for i, index in enumerate(indices) if index in redirects},
            pass_ages_s=_reindex(_pass_ages_at(report, now_mono), indices) if report else {},
            error_counts=_reindex(report.error_counts or {}, indices) if report else {},
        )
        with self._logging_failures("send reports to"):
            await self.upstream.post_statuses(body, rich=fetched_list.is_rich)
        self._posted_votes = new_post
        self._posted_report = report
        self.post_count += 1
        log.debug(
            "%s accepted %d check results, %d changed", self.name, len(new_post.votes), len(changes)
        )

    @contextlib.contextmanager
    def _logging_failures(self, operation: str) -> Iterator[None]:
        """Log the failures of an operation, once per distinct error, and log its recovery.

        ``operation`` is a phrase that the upstream's name completes, such as "send reports to".
        """
        try:
            yield
        except UpstreamError as error:
            if self._errors_by_operation.get(operation) != str(error):
                log.warning("cannot %s %s; retrying", operation, error)
            self._errors_by_operation[operation] = str(error)
            raise
        if self._errors_by_operation.pop(operation, None) is not None:
            log.info("recovered; now able to %s %s", operation, self.name)

    def _votes_for_upstream(self, check_list: FetchedMonitorList, report: Report) -> _UpstreamVotes:
        votes = report.votes
        reasons = report.reasons
        presumed = frozenset(report.presumed_indexes())
        uncompared = frozenset(report.uncompared_indexes())
        suspects = frozenset(i for i in reasons if votes[i] == UP and check_list.is_rich)
        if report.monitors is check_list.monitors:
            return _UpstreamVotes(votes, report.complete, suspects, presumed, uncompared)
        index = self._report_indices(check_list, report)
        return _UpstreamVotes(
            bytes([UNKNOWN if j is None else votes[j] for j in index]),
            report.complete and None not in index,
            _positions_of(suspects, index),
            _positions_of(presumed, index),
            _positions_of(uncompared, index),
        )

    def _report_indices(self, check_list: FetchedMonitorList, report: Report) -> list[int | None]:
        """Return the index in ``report`` of each monitor in the upstream's list; None if absent."""
        cache = self._index_cache
        if cache is None or cache[0] is not report.monitors or cache[1] is not check_list.monitors:
            fetched = check_list.monitors
            indices = [fetched.find_in(report.monitors, monitor) for monitor in fetched.monitors]
            cache = self._index_cache = (report.monitors, check_list.monitors, indices)
        return cache[2]


type HostResolver = Callable[[str], Awaitable[Sequence[str]]]
"""A function that resolves a host name to its addresses, or raises `ResolutionError`."""
ADDRESSES_MAX = 16
"""The most addresses used per host name. Those already in use take precedence over new ones."""
MISSED_LOOKUPS_MAX = 30
"""The number of consecutive lookups that must omit a working address before it is dropped.

Some DNS servers return only a subset of the addresses in each response.
"""
RESOLVE_INTERVAL_S = 10.0
"""The interval between lookups; short enough to find a replica's new address before reports expire.
"""
LOOKUP_INTERVAL_S_MIN = 1.0
"""The minimum time between two lookups, however often upstreams fail."""


class ResolutionError(SourceError):
    """A host name could not be resolved. The message gives the reason, but not the name."""


async def resolve_host(host: str) -> tuple[str, ...]:
    """Resolve ``host`` with the system resolver, and return its distinct addresses in order."""
    try:
        address_infos = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError as error:
        raise ResolutionError((error.strerror or str(error)).lower()) from error
    except UnicodeError as error:
        raise ResolutionError("not a valid host name") from error
    return tuple(dict.fromkeys(str(sockaddr[0]) for *_, sockaddr in address_infos))


class UpstreamSessionGroup:
    """Maintains an `UpstreamSession` to every address of one upstream URL, for upstream mode "all".

    For example, a headless Kubernetes service has one address per replica. An address is dropped
    only when lookups omit it: twice in a row if its session is failing, otherwise
    `MISSED_LOOKUPS_MAX` times. ``open_session`` creates the session for an address; this class
    closes it.
    """

    def __init__(
        self,
        url: str,
        open_session: Callable[[str], UpstreamSession],
        *,
        resolve_host: HostResolver = resolve_host,
        get_jitter: Callable[[], float] = random.random,
    ) -> None:
        self.url = url
        self._host = urlsplit(url).hostname or ""
        self._open_session = open_session
        self._resolve_host = resolve_host
        self._get_jitter = get_jitter
        self._sessions: dict[str, UpstreamSession] = {}
        self._cancel_scopes_by_ip: dict[str, trio.CancelScope] = {}
        self._missed_lookups_by_ip: dict[str, int] = {}
        self._skipped_count = 0
        self._lookup_error: str | None = None
        self._lookup_requested = trio.Event()

    @property
    def sessions(self) -> Sequence[UpstreamSession]:
        return tuple(self._sessions.values())

    def status_lines(self) -> Iterator[str]:
        """Yield a status line for each lookup problem and each address that has been contacted."""
        if self._lookup_error is not None:
            yield self._lookup_error
        for session in self._sessions.values():
            if line := session.status_line():
                yield line
        if self._skipped_count:
            yield self._address_limit_message()

    def request_lookup(self) -> None:
        """Request an early DNS lookup after a session has failed, because its address may have
        changed.
        """
        self._lookup_requested.set()

    async def run(self, serve: Callable[[UpstreamSession], Awaitable[None]]) -> None:
        """Resolve the upstream's host name periodically, until cancelled.

        Each address gets a session, and ``serve`` runs as a task for each session.
        """
        failure_count = 0
        async with trio.open_nursery() as nursery:
            while True:
                self._lookup_requested = trio.Event()
                try:
                    addresses = await self._resolve_host(self._host)
                except ResolutionError as error:
                    failure_count += 1
                    self._record_lookup_failure(error)
                else:
                    failure_count = 0
                    self._clear_lookup_failure()
                    for address in self._update_sessions(addresses):
                        nursery.start_soon(self._run_session, address, serve)
                if failure_count and not self._sessions:
                    await trio.sleep(BACKOFF.delay_s(failure_count, self._get_jitter()))
                    continue
                await trio.sleep(LOOKUP_INTERVAL_S_MIN)
                with trio.move_on_after(RESOLVE_INTERVAL_S - LOOKUP_INTERVAL_S_MIN):
                    await self._lookup_requested.wait()

    async def _run_session(
        self, address: str, serve_session: Callable[[UpstreamSession], Awaitable[None]]
    ) -> None:
        session = self._sessions[address]
        try:
            with self._cancel_scopes_by_ip[address]:
                await serve_session(session)
        finally:
            await session.upstream.aclose()

    def _update_sessions(self, addresses: Sequence[str]) -> list[str]:
        """Close the sessions of vanished addresses, open sessions to new ones, and return the new
        ones.
        """
        self._missed_lookups_by_ip = {
            address: 0 if address in addresses else self._missed_lookups_by_ip.get(address, 0) + 1
            for address in self._sessions
        }
        for address, miss_count in self._missed_lookups_by_ip.items():
            if miss_count >= (MISSED_LOOKUPS_MAX if self._sessions[address].is_working else 2):
                log.info("%s: %s is no longer in DNS; stopped reporting to it", self.url, address)
                del self._sessions[address]
                self._cancel_scopes_by_ip.pop(address).cancel()
        new_ips = [address for address in dict.fromkeys(addresses) if address not in self._sessions]
        added_ips = new_ips[: max(0, ADDRESSES_MAX - len(self._sessions))]
        for address in added_ips:
            log.info("%s: reporting to %s", self.url, address)
            self._sessions[address] = self._open_session(address)
            self._cancel_scopes_by_ip[address] = trio.CancelScope()
        prev_skipped_count, self._skipped_count = self._skipped_count, len(new_ips) - len(added_ips)
        if self._skipped_count and self._skipped_count != prev_skipped_count:
            log.warning("%s", self._address_limit_message())
        return added_ips

    def _address_limit_message(self) -> str:
        return (
            f"{self.url}: not reporting to {self._skipped_count} of this host name's "
            f"addresses; the limit is {ADDRESSES_MAX} addresses per host name"
        )

    def _record_lookup_failure(self, error: ResolutionError) -> None:
        ip_count = len(self._sessions)
        noun = "address" if ip_count == 1 else "addresses"
        fallback_text = f"reporting to the previously resolved {noun}"
        consequence = fallback_text if ip_count else "no reports are sent"
        message = f"{self.url}: the host name cannot be resolved ({error}); {consequence} meanwhile"
        if message != self._lookup_error:
            log.warning("%s", message)
        self._lookup_error = message

    def _clear_lookup_failure(self) -> None:
        if self._lookup_error is not None:
            log.info("%s: the host name resolves again", self.url)
        self._lookup_error = None


log = logging.getLogger(__name__)

FAILBACK_INTERVAL_S = 30.0
"""How often an agent that has failed over checks whether a preferred upstream has recovered."""
POST_INTERVAL_S_MIN = 0.05
"""The minimum time between two POSTs; changes in between are sent together."""


class HealthAgent:
    """A remote health agent that runs its upstreams' checks and posts the results to them.

    It runs until cancelled; network errors are never raised.

    - ``sessions``: the upstreams for mode "first", used one at a time in order of preference.
    - ``groups``: the upstreams for mode "all". The agent reports to every address of each of them.
    - ``recheck_if_up``: called with the monitors that other agents see failing.
    - ``force_recheck``: called with the monitors to check immediately, regardless of their votes.
    """

    def __init__(
        self,
        sessions: Sequence[UpstreamSession],
        report_source: ReportSource,
        clock: Clock,
        *,
        groups: Sequence[UpstreamSessionGroup] = (),
        sync_interval_s: float = 30.0,
        keep_alive_s: float = 30.0,
        get_jitter: Callable[[], float] = random.random,
        recheck_if_up: Callable[[Sequence[Monitor]], None] = lambda _: None,
        force_recheck: Callable[[Sequence[Monitor]], None] = lambda _: None,
    ) -> None:
        self._sessions = tuple(sessions)
        self._recheck_if_up = recheck_if_up
        self._force_recheck = force_recheck
        self._report_source = report_source
        self._clock = clock
        self._session_groups = tuple(groups)
        self._sync_interval_s = sync_interval_s
        self._keep_alive_interval_s = keep_alive_s
        self._get_jitter = get_jitter
        self._monitors: Watchable[MonitorList] = Watchable(MonitorList())
        self._active_monitor_lists: list[MonitorList] = []
        self._latest_report: Watchable[Report | None] = Watchable(None)

    async def run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._report_source.run, self._publish_report, self._monitors)
                for upstream in self._session_groups:
                    nursery.start_soon(upstream.run, partial(self._serve_with_retries, upstream))
                if self._sessions:
                    nursery.start_soon(self._serve_with_failover)
        finally:
            for session in self._sessions:
                await session.upstream.aclose()

    def status_line(self) -> str:
        """Return the status of all upstreams in one line."""
        lines = [session.status_line() for session in self._sessions]
        lines += [line for upstream in self._session_groups for line in upstream.status_lines()]
        text = "; ".join(filter(None, lines))
        return text or "no dnslb instance has responded to this agent yet"

    async def _publish_report(self, report: Report) -> None:
        self._latest_report.set(report)
        await trio.lowlevel.checkpoint()

    # ------------------------------------------------------------------------------ which upstream

    async def _serve_with_retries(
        self, upstream: UpstreamSessionGroup, session: UpstreamSession
    ) -> None:
        """Report to one upstream forever, retrying with back-off (mode "all")."""
        failure_count = 0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._poll_recheck_requests, session)
            while True:
                initial_post_count = session.post_count
                # The session has already logged the error.
                with contextlib.suppress(UpstreamError):
                    await self._serve_session(session)
                upstream.request_lookup()
                failure_count = failure_count + 1 if session.post_count == initial_post_count else 1
                await trio.sleep(BACKOFF.delay_s(failure_count, self._get_jitter()))

    async def _serve_with_failover(self) -> None:
        """Report to the first working upstream, and fail over to the next (mode "first")."""
        sessions = self._sessions
        session_idx = 0
        failure_count = 0
        while True:
            session = sessions[session_idx]
            initial_post_count = session.post_count
            failback_idx = await self._serve_until_failback(session, sessions[:session_idx])
            if failback_idx is not None:
                log.info("switching back to the preferred upstream %s", sessions[failback_idx].name)
                session_idx = failback_idx
                failure_count = 0
                continue
            failure_count = failure_count + 1 if session.post_count == initial_post_count else 1
            session_idx = (session_idx + 1) % len(sessions)
            round_count, remainder = divmod(failure_count, len(sessions))
            if round_count and not remainder:
                await trio.sleep(BACKOFF.delay_s(round_count, self._get_jitter()))

    async def _serve_until_failback(
        self, session: UpstreamSession, preferred_sessions: Sequence[UpstreamSession]
    ) -> int | None:
        """Report to ``session`` until it fails or a preferred upstream recovers.

        Returns the index of the recovered upstream in ``preferred_sessions``, or None after a
        failure.
        """
        failback_idx: int | None = None

        async def poll_preferred_upstreams() -> None:
            nonlocal failback_idx
            while True:
                await trio.sleep(FAILBACK_INTERVAL_S)
                for i, candidate in enumerate(preferred_sessions):
                    with contextlib.suppress(UpstreamError):
                        await candidate.sync_monitors()
                        failback_idx = i
                        nursery.cancel_scope.cancel()
                        return

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._poll_recheck_requests, session)
            if preferred_sessions:
                nursery.start_soon(poll_preferred_upstreams)
            with contextlib.suppress(UpstreamError):
                await self._serve_session(session)
            nursery.cancel_scope.cancel()
        return failback_idx

    # ---------------------------------------------------------------------------- one upstream

    async def _serve_session(self, session: UpstreamSession) -> None:
        """Keep fetching the list and posting votes, until a failure raises `UpstreamError`."""
        while True:
            now_mono = self._clock.now().mono
            if session.check_list is None or now_mono >= session.next_sync_mono:
                await self._sync_monitors(session)
            self._update_monitors(session)
            revision = self._latest_report.revision
            report = self._latest_report.value
            has_changes = session.has_unposted_results(report)
            if has_changes or self._clock.now().mono >= session.next_post_mono:
                await session.post_votes(report, self._clock.now().mono)
                session.next_post_mono = self._clock.now().mono + self._keep_alive_interval_s
                await trio.sleep(POST_INTERVAL_S_MIN)
            due_at_mono = min(session.next_sync_mono, session.next_post_mono)
            with trio.move_on_after(max(0.0, due_at_mono - self._clock.now().mono)):
                await self._latest_report.wait_changed(revision)

    async def _poll_recheck_requests(self, session: UpstreamSession) -> None:
        """Long-poll the upstream for monitors that other agents see failing, and recheck them.

        This only speeds up detection, and the first report after an upstream's restart or stall.
        If it fails, the regular checks and reports still do both.
        """
        await session.recheck_support_event.wait()
        poll_client = session.upstream.new_long_poll_client()
        failure_count = 0
        try:
            while True:
                try:
                    requests = await poll_client.poll_rechecks()
                except UpstreamError as error:
                    log.debug("%s", error)
                    failure_count += 1
                    await trio.sleep(BACKOFF.delay_s(failure_count, self._get_jitter()))
                    continue
                failure_count = 0
                if requests.send_report:
                    session.on_report_requested()
                    self._latest_report.set(self._latest_report.value)  # Wakes `_serve_session`.
                self._recheck_if_up(session.monitors_by_ids(requests.doubted))
                self._force_recheck(session.monitors_by_ids(requests.forced))
                await trio.sleep(POST_INTERVAL_S_MIN)
        finally:
            await poll_client.aclose()

    async def _sync_monitors(self, session: UpstreamSession) -> None:
        """Fetch the monitor list from the upstream.

        Raises `UpstreamError` on failure, unless the upstream did respond and an earlier list can
        still be used.
        """
        try:
            await session.sync_monitors()
        except UpstreamError as error:
            # If the upstream responded with an invalid monitor list, keep the previous list and go
            # on: the upstream may still accept our votes.
            if session.check_list is None or not error.was_reached:
                raise
        session.next_sync_mono = self._clock.now().mono + self._sync_interval_s
        if session.next_post_mono == NEVER:
            # Delay the first POST, so that it carries check results instead of blank statuses.
            session.next_post_mono = self._clock.now().mono + self._keep_alive_interval_s

    def _update_monitors(self, session: UpstreamSession) -> None:
        """Set the monitors to check: this upstream's list or, in mode "all", the union of all
        lists.
        """
        sessions = [s for group in self._session_groups for s in group.sessions] or [session]
        check_lists = [s.check_list.monitors for s in sessions if s.check_list is not None]
        if [id(m) for m in check_lists] == [id(m) for m in self._active_monitor_lists]:
            return
        self._active_monitor_lists = check_lists
        merged_list = check_lists[0] if len(check_lists) == 1 else MonitorList.union(check_lists)
        if merged_list is not self._monitors.value and merged_list != self._monitors.value:
            self._monitors.set(merged_list)
