"""Serves history queries from the journals of this instance and the other members.

Every running member receives all agents' reports, but only the leader at the time knows what it
planned and wrote, so the journals are merged. The queries do not need a current leader.
"""

from __future__ import annotations

import json
import math
import zlib
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Generic, NamedTuple, TypeVar

import trio

from dnslb.api import messages
from dnslb.api.codec import from_time, to_time
from dnslb.api.version import PREFIX
from dnslb.control import serializers
from dnslb.control.history.availability import compute_availability
from dnslb.control.history.merge import (
    MemberChanges,
    MemberEvents,
    is_applied_by_peer,
    merge_member_changes,
    merged_events,
)
from dnslb.control.why import why_message
from dnslb.errors import HistoryUnavailable
from dnslb.model.balancers.discovered_names import table_of
from dnslb.model.election.cluster import MemberResponses
from dnslb.model.views.status import ChangeView, LogEntry
from dnslb.ports import Archive

EVENTS_MAX = 100_000
"""Maximum number of events in one response; the newest are kept."""
RESPONSE_BYTES_MAX = 256 << 20
"""Maximum uncompressed size of another member's response."""
T = TypeVar("T")

QueryMembers = Callable[[str, Mapping[str, str]], Awaitable[MemberResponses]]
"""Sends a query to all other members, each of which responds from its own journal only."""


async def query_no_members(path: str, parameters: Mapping[str, str]) -> MemberResponses:
    """Return no responses; the `QueryMembers` implementation for an instance without peers."""
    return MemberResponses({}, {})


class HistoryResult(NamedTuple, Generic[T]):
    """The result of a history query, with a warning if it may be incomplete."""

    value: T
    missing: str = ""
    """What may be missing and why, or "" if the result is complete."""


class HistoryQueries:
    """Runs history queries against the local journal and those of the other members.

    The methods raise `HistoryUnavailable` if no journal covers the requested time.
    """

    def __init__(self, archive: Archive, query_members: QueryMembers = query_no_members) -> None:
        self._archive = archive
        self._send_query = query_members

    async def explain_at(self, name: str, at_wall: float) -> HistoryResult[messages.Why]:
        """Explain the state of the load balancer ``name`` at a past time."""
        history_error: HistoryUnavailable | None = None
        explanations: list[_MemberExplanation] = []
        try:
            explain = partial(_explain_from_journal, name=name, at_wall=at_wall)
            explanations.append(await self._query_journal(explain))
        except HistoryUnavailable as error:
            history_error = error
        responses = _MemberResponses({}, {})
        if not (explanations and explanations[0].led and explanations[0].why["plan_id"]):
            parameters = {"at": to_time(at_wall)}
            responses = await self._query_members(f"{PREFIX}/why/{name}", parameters)
            explanations += (_MemberExplanation(**reply) for reply in responses.by_member.values())
        if not explanations:
            raise history_error or HistoryUnavailable(
                f"no cluster member has journal data for {name} at {to_time(at_wall)}"
            )
        best = next((candidate for candidate in explanations if candidate.led), explanations[0])
        for entry in explanations:
            best.why["plan_id"] = best.why["plan_id"] or entry.why["plan_id"]
            best.why["term"] = entry.why["term"] if best.why["term"] is None else best.why["term"]
        warning = "" if best.led else responses.gap_warning("the leader's decision and its reasons")
        return HistoryResult(best.why, warning)

    async def query_changes(
        self,
        since_wall: float,
        live_changes: Sequence[ChangeView] = (),
        received_changes: Sequence[messages.Change] = (),
    ) -> HistoryResult[list[messages.Change]]:
        """Return the DNS changes since ``since_wall``, newest first.

        A change inferred from the replicated state is omitted if the member that wrote it responds.
        ``live_changes`` holds recent changes that may not be in the journal yet.
        ``received_changes`` holds changes reported by a leader that may no longer be running.
        """
        local_changes, kept_since = await self._query_journal(
            lambda a: (a.changes(since_wall), a.oldest_time())
        )
        recent = [change for change in reversed(live_changes) if change.ended_wall >= since_wall]
        responses = await self._query_members(f"{PREFIX}/changes", {"since": to_time(since_wall)})
        remote_changes = [*responses.by_member.values(), *responses.received, [*received_changes]]
        merge = partial(_all_changes, [*reversed(local_changes), *recent], remote_changes)
        changes = await trio.to_thread.run_sync(merge, abandon_on_cancel=True)
        return HistoryResult(changes, responses.gap_warning("some reasons", since_wall, kept_since))

    async def query_availability(
        self, since_wall: float, now_wall: float
    ) -> HistoryResult[list[messages.Availability]]:
        """Return the availability of each load balancer, followed by that of its endpoints."""
        history = await self._query_journal(
            lambda a: (a.timelines(since_wall), a.changes(since_wall), a.oldest_time())
        )
        parameters = {"since": to_time(since_wall)}
        responses = await self._query_members(f"{PREFIX}/availability", parameters)
        remote_replies = responses.by_member.values()

        def build_rows() -> list[messages.Availability]:
            timelines = [history[0], *(reply["timelines"] for reply in remote_replies)]
            changes = _all_changes(history[1][::-1], (reply["changes"] for reply in remote_replies))
            all_stats = compute_availability(timelines, changes, now_wall)
            return [serializers.availability_message(stats) for stats in all_stats]

        rows = await trio.to_thread.run_sync(build_rows, abandon_on_cancel=True)
        warning = responses.gap_warning("some outages and withdrawal times", since_wall, history[2])
        return HistoryResult(rows, warning)

    async def query_events(
        self, since_wall: float, live_entries: Sequence[LogEntry]
    ) -> HistoryResult[list[LogEntry]]:
        """Return the events since ``since_wall``, oldest first.

        ``live_entries`` is the in-memory event log, whose entries may not be in the journal yet.
        """
        first_live_wall = live_entries[0].at_wall if live_entries else math.inf
        local_events, oldest_wall = await self._query_journal(
            lambda archive: (
                _read_member_events(archive, since_wall, first_live_wall),
                archive.oldest_time(),
            )
        )
        recent_entries = [entry for entry in live_entries if entry.at_wall >= since_wall]
        local_events = local_events._replace(events=[*local_events.events, *recent_entries])
        responses = await self._query_members(f"{PREFIX}/events", {"since": to_time(since_wall)})

        def merge_events() -> list[LogEntry]:
            events_by_member = {
                name: MemberEvents(reply["runs"], [LogEntry(*entry) for entry in reply["events"]])
                for name, reply in responses.by_member.items()
            }
            return merged_events(local_events, events_by_member)[-EVENTS_MAX:]

        entries = await trio.to_thread.run_sync(merge_events, abandon_on_cancel=True)
        return HistoryResult(entries, responses.gap_warning("some events", since_wall, oldest_wall))

    async def serve_peer_query(
        self, path: str, parameters: Mapping[str, str], peer_changes: Iterable[messages.Change] = ()
    ) -> bytes:
        """Serve another member's history query from the local journal only.

        Returns compressed JSON for `_query_members` to decode, or b"" if there is no data.
        ``peer_changes`` has the DNS changes that a leader reported to this member; they are
        included because that leader may be down by now.
        """
        query_wall = from_time(parameters.get("at") or parameters.get("since", ""))

        def build_reply(archive: Archive) -> bytes:
            if math.isinf(oldest_wall := archive.oldest_time()):
                return b""
            segments = path.split("/")[2:]
            result = _run_local_query(archive, segments, query_wall)
            message = {"told": result, "kept_since": oldest_wall}
            if segments == ["changes"]:
                message["heard"] = [change for change in peer_changes if change["applied_at"]]
            return zlib.compress(serializers.to_json(message))

        try:
            return await self._query_journal(build_reply)
        except HistoryUnavailable:
            return b""

    async def _query_journal(self, query: Callable[[Archive], T]) -> T:
        """Run a journal query in a thread, because it can take seconds."""
        try:
            return await trio.to_thread.run_sync(query, self._archive, abandon_on_cancel=True)
        except OSError as error:
            reason = f"{error.filename}: {error.strerror}" if error.strerror else error
            raise HistoryUnavailable(f"the journal cannot be read: {reason}") from error

    async def _query_members(self, path: str, parameters: Mapping[str, str]) -> _MemberResponses:
        """Send a history query to the other members and decode their responses."""
        payloads_by_member, errors_by_member = await self._send_query(path, parameters)

        def decode_responses() -> _MemberResponses:
            by_member: dict[str, Any] = {}
            received_changes: list[list[messages.Change]] = []
            oldest_wall = math.inf
            for name, payload in sorted(payloads_by_member.items()):
                try:
                    reply = _decompress_json(payload) if payload else None
                # A leader that runs an older release responds in another format.
                except (zlib.error, ValueError):
                    errors_by_member[name] = (
                        "unreadable response; it may be running a different dnslb version"
                    )
                    continue
                if reply is not None:
                    by_member[name] = reply["told"]
                    received_changes.append(reply.get("heard", []))  # Older releases omit this key.
                    oldest_wall = min(oldest_wall, reply["kept_since"])
            return _MemberResponses(by_member, errors_by_member, oldest_wall, received_changes)

        return await trio.to_thread.run_sync(decode_responses, abandon_on_cancel=True)


class _MemberResponses(NamedTuple):
    """The other members' responses to a history query."""

    by_member: dict[str, Any]
    """The decoded responses, by member id."""
    unreachable: Mapping[str, str]
    """For each member that did not respond, the reason why, by member id."""
    kept_since: float = math.inf
    """The earliest time that any of the responding members' journals covers."""
    received: Sequence[list[messages.Change]] = ()
    """For each member, the changes reported to it by a leader that may no longer be running."""

    def gap_warning(
        self, missing_data: str, since_wall: float = math.inf, oldest_wall: float = math.inf
    ) -> str:
        """Return a warning about gaps in the merged result, or "" if there are none.

        ``missing_data`` names the data that only an unreachable member may have. ``since_wall`` is
        the start of the requested period, and ``oldest_wall`` the start of the local journal.
        """
        warnings = []
        if since_wall < (start_wall := min(oldest_wall, self.kept_since)) < math.inf:
            warnings.append(f"the journal has no data before {to_time(start_wall)}")
        if self.unreachable:
            members = ", ".join(f"{name} ({err})" for name, err in sorted(self.unreachable.items()))
            warnings.append(f"could not query {members}, so {missing_data} may be missing")
        return "; ".join(warnings)


class _MemberExplanation(NamedTuple):
    """One member's explanation of a load balancer's past state."""

    why: messages.Why
    led: bool
    """Whether the member that gave this explanation was the leader at the time in question."""


def _run_local_query(archive: Archive, segments: Sequence[str], query_wall: float) -> object:
    match segments:
        case ["why", name]:
            return _explain_from_journal(archive, name, query_wall)._asdict()
        case ["changes"]:
            return _latest_change_messages(archive.changes(query_wall))
        case ["availability"]:
            changes = _latest_change_messages(archive.changes(query_wall))
            return {"timelines": archive.timelines(query_wall), "changes": changes}
        case ["events"]:
            return _read_member_events(archive, query_wall)._asdict()
        case _:
            raise HistoryUnavailable(f"unknown history query {'/'.join(segments)}")


def _decompress_json(data: bytes) -> Any:
    return json.loads(zlib.decompressobj().decompress(data, RESPONSE_BYTES_MAX))


def _explain_from_journal(archive: Archive, name: str, at_wall: float) -> _MemberExplanation:
    status, past_time = archive.status_at(at_wall)
    lb = status.loadbalancers.get(name)
    if lb is None:
        verb = "declared" if table_of(name, status.name_tables) else "configured"
        raise HistoryUnavailable(f"load balancer {name} was not {verb} at {to_time(at_wall)}")
    explanation = why_message(status, lb, past_time)
    if status.lease is None:
        explanation["term"] = archive.term_at(at_wall)
    return _MemberExplanation(explanation, led=status.lease is not None)


def _read_member_events(
    archive: Archive, since_wall: float, until_wall: float = math.inf
) -> MemberEvents:
    entries = (entry for entry in archive.events(since_wall) if entry.at_wall < until_wall)
    return MemberEvents(archive.runs(since_wall), [*deque(entries, maxlen=EVENTS_MAX)])


def _latest_change_messages(changes: Iterable[ChangeView]) -> list[messages.Change]:
    by_identity = {(change.id, change.created_wall): change for change in changes}
    return [serializers.change_message(c) for c in by_identity.values() if c.state != "superseded"]


def _all_changes(
    local_changes: Iterable[ChangeView], remote_changes: Iterable[list[messages.Change]]
) -> list[messages.Change]:
    """Merge local changes (oldest first) with those of other members; return them newest first."""
    member_changes: list[MemberChanges] = []
    seen_keys: set[tuple[str, str]] = set()
    for changes in (_latest_change_messages(local_changes), *remote_changes):
        own_writes: list[messages.Change] = []
        for change in changes:
            identity = change["id"], change["created_at"]
            if not is_applied_by_peer(change) and identity not in seen_keys:
                seen_keys.add(identity)
                own_writes.append(change)
        member_changes.append(MemberChanges(own_writes, [*filter(is_applied_by_peer, changes)]))
    return merge_member_changes(member_changes)
