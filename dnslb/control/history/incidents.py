"""Rebuilds past incidents and their timelines from the event log."""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

import msgspec
import trio

from dnslb.api import messages
from dnslb.api.codec import Malformed, from_time, to_time
from dnslb.control.alert_facts import ack_message
from dnslb.control.history.events import query_log
from dnslb.control.history.queries import HistoryQueries, HistoryResult
from dnslb.control.serializers import event_message
from dnslb.errors import HistoryUnavailable
from dnslb.incidents.incident_events import INCIDENT_EVENT, incident_fields
from dnslb.model.views.status import LogEntry, OpenIncident, Severity
from dnslb.model.windows import Window

LEAD_TIME_S = 45.0
"""A timeline starts this long before its incident, to include what led to it."""
_TRAILING_TIME_S = 30.0
"""A timeline continues this long after the resolution, to include its notification."""
_START_SPREAD_S = 60.0
"""How far members may differ on the start of an incident that each of them opens by itself."""
_IMPACTS_BY_GRAVITY = (False, None, True)
_MINOR_KINDS = frozenset({"published", "learned", "stall"})


class _Fields(msgspec.Struct):
    """The fields of an incident event; see `incident_fields`."""

    incident: str
    severity: Severity
    title: str
    cause: str
    since: str
    ended_at: str | None
    affected_clients: bool | None
    phase: str


@dataclass(slots=True)
class IncidentHistory:
    """One occurrence of an incident. Some ids recur, because all members derive the same one."""

    record: messages.IncidentRecord
    since_wall: float
    resolved_wall: float | None = None

    def includes(self, fields: _Fields) -> bool:
        """Return whether a later event with this id is about this occurrence."""
        since_wall = from_time(fields.since)
        if self.resolved_wall is not None:
            return since_wall < self.resolved_wall
        return fields.phase != "opened" or since_wall < self.since_wall + _START_SPREAD_S


def collect_incidents(
    entries: Iterable[LogEntry], open_incidents: Iterable[OpenIncident]
) -> HistoryResult[list[IncidentHistory]]:
    """Return the incidents of these events, and the open ones: open first, then newest first."""
    by_id: dict[str, list[IncidentHistory]] = {}
    warning = ""
    for entry in entries:
        try:
            _add_event(by_id, entry.fields, entry.at_wall)
        except msgspec.ValidationError, Malformed:
            warning = f"the journal has a damaged incident event at {to_time(entry.at_wall)}"
    for incident in open_incidents:
        _add_event(by_id, {**incident_fields(incident), "phase": "opened"}, math.inf)
        by_id[incident.id][-1].record["state"] = "open"
    incidents = [incident for occurrences in by_id.values() for incident in occurrences]
    incidents.sort(key=lambda incident: (incident.record["state"] != "open", -incident.since_wall))
    return HistoryResult(incidents, warning)


def _add_event(
    by_id: dict[str, list[IncidentHistory]], values: Mapping[str, object], at_wall: float
) -> None:
    fields = msgspec.convert(values, _Fields)
    is_resolved = fields.phase == "resolved"
    ended_wall = from_time(fields.ended_at) if fields.ended_at else at_wall
    record: messages.IncidentRecord = {
        "id": fields.incident,
        "state": "resolved" if is_resolved else "unknown",
        "severity": fields.severity,
        "title": fields.title,
        "cause": fields.cause,
        "since": fields.since,
        "ended_at": to_time(ended_wall) if is_resolved or fields.ended_at else None,
        "affected_clients": fields.affected_clients,
    }
    incident = IncidentHistory(record, from_time(fields.since), at_wall if is_resolved else None)
    occurrences = by_id.setdefault(fields.incident, [])
    if occurrences and occurrences[-1].includes(fields):
        earlier = occurrences.pop()
        incident.since_wall = min(incident.since_wall, earlier.since_wall)
        record["since"] = to_time(incident.since_wall)
        impacts = earlier.record["affected_clients"], fields.affected_clients
        record["affected_clients"] = max(impacts, key=_IMPACTS_BY_GRAVITY.index)
        # A member that was stopped meanwhile logs an outdated copy, and notices its end late.
        if earlier.resolved_wall is not None and at_wall < math.inf and not fields.ended_at:
            incident = earlier
    occurrences.append(incident)


@dataclass(frozen=True, slots=True)
class IncidentQueries:
    """Lists incidents from the journals and the current state. ``history`` is None without one."""

    history: HistoryQueries | None
    live_entries: Sequence[LogEntry]
    open_incidents: Collection[OpenIncident]
    acks: Mapping[str, Window] = frozendict()
    """The acknowledgements in effect, by the id of their incident."""

    async def list_since(self, since_wall: float) -> HistoryResult[list[IncidentHistory]]:
        """Return the incidents that were open at any time since ``since_wall``."""
        log = await query_log(self.history, self.live_entries, since_wall, kinds=(INCIDENT_EVENT,))
        incidents, damage = collect_incidents(log.value, self.open_incidents)
        for record in (incident.record for incident in incidents):
            if record["state"] == "open" and (ack := self.acks.get(record["id"])):
                record["ack"] = ack_message(ack)
        return HistoryResult(incidents, "; ".join(filter(None, (log.missing, damage))))

    async def timeline(
        self, incident_id: str, since_wall: float | None
    ) -> HistoryResult[messages.IncidentTimeline]:
        """Return the first occurrence of an incident since ``since_wall``, or else the latest.

        Raises `HistoryUnavailable` if there is none.
        """
        incidents, warning = await self.list_since(since_wall or 0.0)
        if not (matches := [one for one in incidents if one.record["id"] == incident_id]):
            note = f" ({warning})" if warning else ""
            raise HistoryUnavailable(
                f"no incident has the id {incident_id[:40]}{note}; dnslbctl incidents lists them"
            )
        incident = matches[0 if since_wall is None else -1]
        start_wall = incident.since_wall - LEAD_TIME_S
        resolved_wall = incident.resolved_wall or math.inf
        end_wall = resolved_wall + _TRAILING_TIME_S
        entries, warning = await query_log(self.history, self.live_entries, start_wall, end_wall)
        relevant = (
            entry
            for entry in entries
            if entry.kind not in _MINOR_KINDS
            if entry.fields.get("incident", incident_id) == incident_id
            if entry.at_wall <= resolved_wall or "incident" in entry.fields
        )
        events = await trio.to_thread.run_sync(
            lambda: [event_message(seq, entry) for seq, entry in enumerate(relevant, 1)]
        )
        return HistoryResult({**incident.record, "events": events}, warning)
