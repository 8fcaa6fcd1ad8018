"""Merges the DNS changes and events that several members recorded into one history. No I/O."""

from bisect import bisect_right, insort
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslb.api.legacy_text import change_in_event
from dnslb.incidents.incident_events import INCIDENT_EVENT
from dnslb.model.views.status import LogEntry

CLOCK_SKEW_S_MAX = 1.0
_DUPLICATED_KINDS = frozenset({"agent", "elsewhere", "election", "verdict"})
"""Event kinds that every member logs, and that must therefore be deduplicated."""
_INCIDENT_STATE_FIELDS = ("incident", "since", "severity", "affected_clients")
_WRITE_S_MAX = 10.0


def is_applied_by_peer(change: messages.Change) -> bool:
    """Return whether another instance applied this change; see `ChangeView.is_from_other_instance`.

    The timestamps of such a change are slightly earlier than the actual DNS write.
    """
    return change["state"] == "applied" and change["plan_id"] is None


def _created_wall(change: messages.Change) -> float:
    return from_time(change["created_at"])


def _change_key(change: messages.Change) -> tuple[str, ...]:
    old_values = sorted(change["before"])
    new_values = sorted(change["after"])
    return change["name"], change["type"], *old_values, "to", *new_values


class MemberChanges(NamedTuple):
    """The DNS changes that one member knows about."""

    own_changes: Sequence[messages.Change]
    """Changes that the member wrote itself."""
    inferred_changes: Sequence[messages.Change]
    """Changes by other members, inferred from the replicated state."""


def merge_member_changes(members: Sequence[MemberChanges]) -> list[messages.Change]:
    """Merge the members' DNS changes into one list, newest first.

    An inferred change is omitted if the member that wrote it also reports it. The inferred version
    may be dated much later, and may combine several changes.
    """
    changes = [change for member in members for change in member.own_changes]
    by_rrset: dict[tuple[str, str], list[messages.Change]] = {}
    for change in sorted(changes, key=_created_wall):
        if change["applied_at"] is not None:
            by_rrset.setdefault((change["name"], change["type"]), []).append(change)
    for member in members:
        writes = (change for peer in members if peer is not member for change in peer.own_changes)
        matched_ids: set[int] = set()
        for change in _drop_reported_by_writer(member.inferred_changes, writes):
            rrset_changes = by_rrset.setdefault((change["name"], change["type"]), [])
            if not _is_already_covered(rrset_changes, change, matched_ids):
                insort(rrset_changes, change, key=_created_wall)
                changes.append(change)
                matched_ids.add(id(change))
    return sorted(changes, key=_created_wall, reverse=True)


def _drop_reported_by_writer(
    peer_changes: Iterable[messages.Change], writes: Iterable[messages.Change]
) -> Iterator[messages.Change]:
    times_by_key: dict[tuple[str, ...], deque[float]] = {}
    for change in sorted(writes, key=_created_wall):
        if change["applied_at"] is not None:
            times_by_key.setdefault(_change_key(change), deque()).append(_created_wall(change))
    for change in sorted(peer_changes, key=_created_wall):
        times = times_by_key.get(_change_key(change))
        if times and times[0] <= _created_wall(change) + CLOCK_SKEW_S_MAX:
            times.popleft()
        else:
            yield change


def _is_already_covered(
    changes: Sequence[messages.Change], change: messages.Change, matched_ids: Collection[int]
) -> bool:
    """Return whether ``change``, inferred from stored state, duplicates a change in
    ``changes``.

    ``changes`` has the known changes of the same RRset. ``change`` is a duplicate if the RRset
    already had the same resulting addresses at that time. It is also a duplicate if a change at
    about that time started from the same addresses, because the leader can store one change and
    then write a different one.

    ``matched_ids`` has the Python `id` of each change inferred by the same member as ``change``;
    those are never duplicates of it.
    """
    start = bisect_right(changes, _created_wall(change) - CLOCK_SKEW_S_MAX, key=_created_wall)
    end = bisect_right(changes, _created_wall(change) + CLOCK_SKEW_S_MAX, key=_created_wall)
    neighbours = [candidate for candidate in changes[start:end] if id(candidate) not in matched_ids]
    old_values = sorted(change["before"])
    new_values = sorted(change["after"])
    return any(sorted(candidate["before"]) == old_values for candidate in neighbours) or any(
        sorted(c["after"]) == new_values for c in (*neighbours, *changes[max(end - 1, 0) : end])
    )


class MemberEvents(NamedTuple):
    """The events in one member's journal, and the periods during which the member ran."""

    runs: Sequence[tuple[float, float | None]]
    """Start and end time of each run; the end is None if the member is still running."""
    events: Sequence[LogEntry]
    """The logged events, oldest first."""

    def was_running_at(self, at_wall: float) -> bool:
        return any(start <= at_wall and (end is None or at_wall < end) for start, end in self.runs)


def merged_events(local: MemberEvents, peer_events: Mapping[str, MemberEvents]) -> list[LogEntry]:
    """Merge the members' events into one list, oldest first.

    Events from other members get a ``member`` field with that member's name. An event that every
    member logs is taken from the first member that was running at the time. The leader's own record
    of a change replaces those that followers inferred.
    """
    entries = [*local.events]
    prior_members = [local]
    for name, member in peer_events.items():
        entries += (
            entry._replace(fields={**entry.fields, "member": name})
            for entry in member.events
            if entry.kind not in _DUPLICATED_KINDS
            or not any(r.was_running_at(entry.at_wall) for r in prior_members)
        )
        prior_members.append(member)
    entries.sort(key=lambda entry: entry.at_wall)
    return [*_drop_repeated_incidents(_drop_inferred_duplicates(entries))]


def _drop_repeated_incidents(events: Iterable[LogEntry]) -> Iterator[LogEntry]:
    """Yield the events, without the copies of an incident's event from other members and runs."""
    seen_keys: set[tuple[str, ...]] = set()
    for entry in events:
        if entry.kind == INCIDENT_EVENT:
            key = tuple(str(entry.fields.get(name)) for name in _INCIDENT_STATE_FIELDS)
            is_resolution = entry.fields.get("phase") == "resolved"
            key += (str(entry.fields.get("ended_at")),) if is_resolution else ()
            if key in seen_keys:
                continue
            seen_keys.add(key)
        yield entry


def _drop_inferred_duplicates(events: Sequence[LogEntry]) -> Iterator[LogEntry]:
    """Yield the events, without followers' duplicate reports of a DNS change.

    A follower logs the leader's change as an ``elsewhere`` event. That event is dropped if the
    leader's own ``applied`` event for the same change is present.
    """
    applied: dict[tuple[str, ...], list[float]] = {}
    for entry in events:
        if entry.kind == "applied":
            applied.setdefault(change_in_event(entry.message), []).append(entry.at_wall)
    for entry in events:
        times = applied.get(change_in_event(entry.message), ()) if entry.kind == "elsewhere" else ()
        if not any(abs(applied_wall - entry.at_wall) < _WRITE_S_MAX for applied_wall in times):
            yield entry
