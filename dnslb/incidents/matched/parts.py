"""Follows the part of an incident that concerns each ``match``. No I/O.

Labels never split an incident. A receiver with ``match`` gets it under its id, but as if it had
only the alerts about that receiver's own names. That *part* has a life of its own:

1. It opens when the incident first has such an alert, with the highest severity among those.
2. It is sent again when that severity rises. A critical part is sent again as worsened when it
   first affects clients, and when it first has a name that is down.
3. It resolves when its alerts of that severity have left the incident, even if others keep the
   incident open. If one returns, the part opens again. The resolution has an end only if all of
   them have ended, also those that left earlier, as when their name was relabelled.

Each part records its own deliveries, in `Incident.matches`. A receiver with ``match`` therefore
never counts as the delivery of a page, and neither its failure nor its arrival repeats a message
for the other receivers.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from msgspec import UNSET

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.text import plural
from dnslb.incidents.display import stored_alert, summary_of
from dnslb.incidents.labels import label_of
from dnslb.incidents.matched.audiences import NO_AUDIENCES, Audiences
from dnslb.incidents.matched.text import own_alert
from dnslb.incidents.notification import Notification, firing_notes
from dnslb.incidents.problems import Problem, fires
from dnslb.incidents.receipts import Receipts, Recipient
from dnslb.incidents.recovery import RecoveryTimers
from dnslb.incidents.resolution import has_recovered_for_now
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident, IncidentAlert, IncidentPart
from dnslb.model.views.status import SEVERITIES, Severity, StatusAlert

_STORED_ALERTS_MAX = 20
"""How many alerts of a part are stored. The next leader finds the others while they fire."""
_NOT_RECOVERED_NOTE = (
    "This does not confirm a recovery. If the problem continues, a new message follows."
)


class IncidentFacts(NamedTuple):
    """The facts that the parts need about their incident at one update."""

    id: str
    members: Mapping[AlertKey, Severity]
    """Its alerts, each with its highest severity."""
    problems: Mapping[AlertKey, Problem]
    """All firing alerts, also those of other incidents."""
    grouped_keys: Mapping[AlertKey, object]
    """The alerts that belong to any incident."""
    timers: RecoveryTimers
    is_detecting: bool
    """Whether it was restored so recently that some of its alerts may not have been detected."""


class _OwnProblem(NamedTuple):
    """A firing alert of the incident, for one name that satisfies a match."""

    key: AlertKey
    name: str
    problem: Problem

    @property
    def is_down(self) -> bool:
        return self.key.kind == Kind.ALL_DOWN and self.problem.severity == "critical"

    @property
    def is_harmful(self) -> bool:
        return self.problem.severity == "critical" and bool(self.problem.harm)

    @property
    def rank(self) -> tuple[int, bool, bool, str]:
        """The sort key that puts the worst first."""
        severity_rank = SEVERITIES.index(self.problem.severity)
        return severity_rank, not self.is_down, not self.is_harmful, self.name


@dataclass(slots=True)
class _Part:
    incident: Incident
    """The incident as the receivers of the match know it."""
    alerts: dict[AlertKey, Severity]
    """The alerts that keep it open; `Incident.problems` has only the first few."""
    departed_keys: Sequence[AlertKey] = ()
    """The alerts that have left it without having recovered."""
    firing: Sequence[_OwnProblem] = ()
    """The worst comes first."""
    receipts: Receipts = field(default_factory=Receipts)


class MatchedParts:
    """The parts of one incident, by match. It continues those that ``incident`` has stored."""

    def __init__(self, incident: Incident) -> None:
        self._parts = {
            stored.match: _Part(
                stored.as_incident(incident.id), {a.key: a.severity for a in stored.problems}
            )
            for stored in (() if incident.matches is UNSET else incident.matches)
        }
        self._audiences = NO_AUDIENCES
        self._names: set[str] = set()
        """All load balancers that the incident's firing alerts are about."""

    @property
    def stored(self) -> tuple[IncidentPart, ...]:
        return tuple(IncidentPart.of(match, part.incident) for match, part in self._parts.items())

    def merge(self, other: MatchedParts) -> None:
        """Add the parts of another copy of the incident, so that none loses its resolution."""
        for match, part in other._parts.items():
            if part.incident.problems or match not in self._parts:
                self._parts[match] = part

    # ------------------------------------------------------------------------------------- updating

    def update(self, facts: IncidentFacts, audiences: Audiences, now: Now) -> None:
        """Open, worsen and resolve the parts. Call this after each update of the incident."""
        self._audiences = audiences
        firing_by_match = self._find_firing(facts) if audiences.receiver_ids_by_match else {}
        for match in self._parts.keys() - audiences.receiver_ids_by_match.keys():
            del self._parts[match]
        for match in dict.fromkeys([*self._parts, *firing_by_match]):
            firing = sorted(firing_by_match.get(match, ()), key=lambda own: own.rank)
            if firing:
                self._open_or_worsen(match, firing, facts.id, now)
            part = self._parts[match]
            part.firing = firing
            if part.incident.problems:
                self._follow_alerts(part, match, facts, now)
            self._settle(match, audiences.receiver_ids_by_match[match])

    def _find_firing(self, facts: IncidentFacts) -> dict[str, list[_OwnProblem]]:
        firing_by_match: dict[str, list[_OwnProblem]] = {}
        self._names = set()
        for key in facts.members:
            if (problem := facts.problems.get(key)) is None:
                continue
            self._names.update(problem.names)
            for name in problem.names:
                for match in self._audiences.matches_of(name):
                    firing_by_match.setdefault(match, []).append(_OwnProblem(key, name, problem))
        return firing_by_match

    def _open_or_worsen(
        self, match: str, firing: Sequence[_OwnProblem], incident_id: str, now: Now
    ) -> None:
        """Make a message due if the firing alerts are worse than what the part has reported."""
        part = self._parts.get(match)
        if part is not None and not _is_news(firing[0], part.incident):
            return
        incident = self._describe(incident_id, firing, now)
        if part is None:
            self._parts[match] = _Part(incident, {})
            return
        old = part.incident
        if old.problems:
            incident = replace(incident, since_wall=old.since_wall)
        if old.severity == incident.severity:
            # A pager has a further key for a page that has worsened, which must be resolved too.
            incident = replace(
                incident,
                sent_wall=old.sent_wall,
                affects_clients=incident.affects_clients or old.affects_clients,
                has_worsened=bool(old.problems) or old.has_worsened,
            )
        departed_keys = part.departed_keys if old.problems else ()
        self._parts[match] = _Part(incident, part.alerts, departed_keys)

    def _describe(self, incident_id: str, firing: Sequence[_OwnProblem], now: Now) -> Incident:
        """Return a new part with these alerts, whose first message is due."""
        worst = firing[0]
        alert, *others = alerts = self._own_alerts(firing)
        return Incident(
            incident_id,
            alert.severity,
            min(one.since_wall for one in alerts),
            summary_of(alert, len(others)),
            (IncidentAlert(*worst.key, alert.severity),),
            title=label_of(alert),
            kind=alert.kind,
            subject=alert.subject,
            others=len(others),
            unsent=1,
            affects_clients=worst.is_harmful,
            changed_wall=now.wall,
        )

    def _follow_alerts(self, part: _Part, match: str, facts: IncidentFacts, now: Now) -> None:
        """Update the alerts of an open part, and resolve it if none is left."""
        severity = part.incident.severity
        own_keys = {own.key: None for own in part.firing if own.problem.severity == severity}
        old_keys = [key for key, old_severity in part.alerts.items() if old_severity == severity]
        kept_keys = [key for key in old_keys if self._keeps_open(key, severity, match, facts)]
        keys = [*dict.fromkeys([*kept_keys, *own_keys])]
        if not keys and facts.is_detecting and facts.members:
            return
        part.alerts = dict.fromkeys(keys, severity)
        left_keys = {*part.departed_keys, *old_keys}.difference(part.alerts)
        part.departed_keys = [k for k in left_keys if not self._has_recovered(k, severity, facts)]
        ended_wall = 0.0
        if not own_keys:
            ended_wall = part.incident.ended_wall or self._ended_wall(part, old_keys, facts, now)
        problems = tuple(IncidentAlert(*key, severity) for key in keys[:_STORED_ALERTS_MAX])
        part.incident = replace(part.incident, problems=problems, ended_wall=ended_wall)

    def _has_recovered(self, key: AlertKey, severity: Severity, facts: IncidentFacts) -> bool:
        if (timer := facts.timers.get(key)) is not None:
            return timer.has_recovered
        view = self._audiences.views.get(key.name)  # Maintenance has dropped its timer.
        return view is not None and has_recovered_for_now(view, key.kind, severity)

    @staticmethod
    def _ended_wall(
        part: _Part, old_keys: Sequence[AlertKey], facts: IncidentFacts, now: Now
    ) -> float:
        """Return when the last of a part's alerts ended; 0 if one may still be true."""
        keys = [*(part.alerts or old_keys), *part.departed_keys]
        ended_monos = []
        for key in keys:
            timer = facts.timers.get(key)
            if timer is not None and timer.has_ended(now.mono):
                ended_monos.append(timer.gone_from_mono)
            elif timer is None and key not in part.departed_keys:
                ended_monos.append(now.mono)  # Its name is healthy as its maintenance starts.
            else:
                return 0.0
        return now.wall - (now.mono - max(ended_monos)) if ended_monos else 0.0

    def _keeps_open(
        self, key: AlertKey, severity: Severity, match: str, facts: IncidentFacts
    ) -> bool:
        """Return whether an alert that a part has reported still belongs to it."""
        if not fires(facts.problems, key, severity):
            is_name = key.name in self._audiences.views and entry_of(key.kind).scope == "name"
            if is_name and match not in self._audiences.matches_of(key.name):
                return False
            return facts.members.get(key) in (severity, "critical")
        names = facts.problems[key].names
        if not any(match in self._audiences.matches_of(name) for name in names):
            return False
        # An incident that becomes critical releases its warnings, and takes most of them in again.
        return key in facts.members or (bool(facts.members) and key not in facts.grouped_keys)

    # -------------------------------------------------------------------------------------- sending

    def known_to(self, recipient: Recipient) -> Incident | None:
        """Return a receiver's part with its own delivery state, unless it has the resolution."""
        part = self._parts.get(recipient.match)
        if part is None or recipient.id in part.receipts.resolved_ids:
            return None
        return part.receipts.as_known_to(recipient.id, part.incident)

    def due_messages(
        self, now: Now, remind_s: float | None, recipient: Recipient
    ) -> Iterator[Notification]:
        """Yield a receiver's due message, if it has one, until it is recorded as delivered."""
        if (incident := self.known_to(recipient)) is None:
            return
        firing = self._parts[recipient.match].firing if incident.problems else ()
        if incident.unsent and (incident.problems or incident.severity == "critical"):
            yield self._firing_message(incident, firing, recipient)
        elif not incident.problems:
            yield self._resolution(incident, recipient)
        elif remind_s and _needs_reminder(incident, firing, remind_s, now):
            message = self._firing_message(incident, firing, recipient)
            summary = summary_of(message.alerts[0], len(message.alerts) - 1)
            yield replace(message, incident=replace(incident, summary=summary), is_reminder=True)

    def _resolution(self, incident: Incident, recipient: Recipient) -> Notification:
        if incident.ended_wall:
            return Notification(incident, "resolved", recipient=recipient)
        view = self._audiences.views.get(incident.subject)
        if view is not None and view.maintenance:
            incident = replace(incident, is_closed_by_maintenance=True)
        return Notification(incident, "resolved", notes=(_NOT_RECOVERED_NOTE,), recipient=recipient)

    def _firing_message(
        self, incident: Incident, firing: Sequence[_OwnProblem], recipient: Recipient
    ) -> Notification:
        alerts = self._own_alerts(firing)
        if not alerts or alerts[0].severity != incident.severity:
            alerts.insert(0, stored_alert(incident))  # What it was opened for no longer fires.
        notes = firing_notes(incident)
        if other_count := len(self._names.difference(own.name for own in firing)):
            others = plural(other_count, "other name", grouped=True)
            notes += (f"The incident also has alerts about {others}.",)
        return Notification(incident, "firing", tuple(alerts), notes=notes, recipient=recipient)

    def _own_alerts(self, firing: Sequence[_OwnProblem]) -> list[StatusAlert]:
        """Return one alert for each kind and name, the worst first."""
        by_kind_and_name: dict[tuple[str, str], StatusAlert] = {}
        for key, name, problem in firing:
            if (key.kind, name) not in by_kind_and_name:
                view = self._audiences.views[name]
                alert = own_alert(str(key.kind), problem.severity, problem.since_wall, view)
                by_kind_and_name[key.kind, name] = alert
        return list(by_kind_and_name.values())

    def record_delivery(self, message: Notification, now: Now) -> None:
        """Record a delivery, unless the part has become worse or has opened again meanwhile."""
        recipient = message.recipient
        part = self._parts.get(recipient.match)
        if part is None:
            return
        sent = message.incident
        if message.state == "firing" and _stage(sent, message) == _stage(part.incident):
            unsent = part.incident.unsent
            part.receipts.record_firing(recipient.id, sent, unsent, now.wall, is_skipped=False)
        elif message.state == "resolved" and not part.incident.problems:
            part.receipts.resolved_ids.add(recipient.id)
        self._settle(recipient.match, recipient.all_ids)

    def _settle(self, match: str, receiver_ids: frozenset[int]) -> None:
        part = self._parts[match]
        part.incident = part.receipts.settle(part.incident, receiver_ids)
        if receiver_ids <= part.receipts.resolved_ids:
            del self._parts[match]


def _is_news(worst: _OwnProblem, reported: Incident) -> bool:
    """Return whether a part must be sent again, now that ``worst`` is its worst firing alert."""
    if worst.problem.severity != reported.severity:
        # A warning opens its own part once the page's resolution has been delivered.
        return worst.problem.severity == "critical"
    if not reported.problems:
        return True
    is_first_down = worst.is_down and reported.kind not in (Kind.ALL_DOWN, Kind.UNSTABLE)
    return is_first_down or (worst.is_harmful and not reported.affects_clients)


def _needs_reminder(
    incident: Incident, firing: Sequence[_OwnProblem], remind_s: float, now: Now
) -> bool:
    is_paging = bool(firing) and firing[0].problem.severity == "critical"
    return is_paging and now.wall - (incident.sent_wall or incident.since_wall) >= remind_s


def _stage(incident: Incident, message: Notification | None = None) -> tuple[str, str, bool]:
    """Return what tells a part's firing messages apart."""
    severity = "critical" if message and message.is_late_page else incident.severity
    return severity, incident.title, incident.has_worsened
