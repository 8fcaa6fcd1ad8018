"""Groups alerts into incidents and decides when to send notifications. No I/O.

Alerts that start together form one incident, whichever load balancers and agents they concern. A
notification is sent when an incident starts, when it gets worse, and when it resolves. Here, a
"problem" is a critical or warning alert.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from dnslb.api.alert_kinds import entry_of
from dnslb.api.alert_titles import alert_label, display_subject, has_change_id
from dnslb.api.text import plural
from dnslb.daemon.alerting.labels import label_of, with_shown_subject
from dnslb.decide.status.alerts.root_causes import root_causes_by_subject
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import (
    FAILOVER_BLOCKED,
    MORE,
    NO_FACTS,
    OUTAGE,
    SEVERITIES,
    Severity,
    Status,
    StatusAlert,
    worst_severity,
)

CALM_S = 10.0
"""How long to wait after the latest critical alert, so that further ones join the same incident."""
BURST_S_MAX = 30.0
"""The longest delay from the first critical alert to its notification, even if more keep firing."""
WARNING_S = 60.0
"""How long a warning must last before a notification is sent.

Most warnings, such as those caused by a restart, resolve sooner.
"""
PAUSE_S = 60.0
"""The minimum interval between two new incidents of the same severity."""
GONE_S = 60.0
"""How long an alert must stay absent before it counts as resolved."""
START_S = 120.0
"""The time allowed after startup or a leader change for all alerts to be detected again."""
RESOLVED_TRIES_MAX = 30
"""The maximum number of attempts to deliver a resolved notification: about two hours, at five
minutes apart.
"""
WARNING: Severity = "warning"

Key = tuple[str, str]
"""The identity of an alert: its kind and subject."""


def problems_in(status: Status) -> dict[Key, StatusAlert]:
    """Return the status's critical and warning alerts, keyed by a stable identity.

    Held changes are keyed by RRset, because a change gets a new id whenever its addresses change.

    An outage alert summarizes several other alerts, and the next leader may group those
    differently. So each of the summarized alerts gets its own entry, with the text of the outage
    alert.
    """
    causes = root_causes_by_subject([with_shown_subject(row, status) for row in status.attention])
    rows = [row for row in status.attention if row.severity != "info" and row.kind != OUTAGE]
    held = {}
    if any(entry_of(row.kind).needs_approval for row in rows):
        held = {change.id: str(change.key) for change in status.changes}
    found: dict[Key, StatusAlert] = {}
    for row in rows:
        cause = causes.get(row.part_of or "")
        told = row if cause is None else cause._replace(severity=row.severity)
        found.setdefault((row.kind, held.get(row.subject, row.subject)), told)
    return found


class Headline(NamedTuple):
    """The short description of an incident in log lines and resolved notifications."""

    label: str
    """The title and subject of its most severe alert."""
    others: int = 0
    """The number of its other alerts."""

    @property
    def with_others(self) -> str:
        return f", with {plural(self.others, 'other alert')}" if self.others else ""


_UNKNOWN_HEADLINE = Headline("an earlier alert")
"""The headline of an incident whose alerts had all ended before a restart or leader change."""


@dataclass(frozen=True, slots=True)
class Notification:
    """A notification that an incident is firing or has resolved."""

    incident: Incident
    state: Literal["firing", "resolved"]
    rows: tuple[StatusAlert, ...] = ()
    """The incident's firing alerts, most severe first; empty once it has resolved."""
    headline: Headline = _UNKNOWN_HEADLINE
    impact: str = ""
    """Whether clients are affected, as of sending."""

    @property
    def id(self) -> str:
        """The notification's id, which stays the same on a retry and changes when the incident
        changes.
        """
        text = f"{self.state} {sorted(self.incident.problems)}"
        return f"{self.incident.id}-{_digest(text)}"


class _PendingAlert(NamedTuple):
    """An alert that is waiting to be notified: the monotonic times at which it was first and last
    seen.
    """

    first: float
    last: float


class IncidentLog:
    """Tracks which incidents have been notified, and produces the next notification.

    A new alert waits briefly, so that related alerts are notified together as one incident. Once
    delivered, the incident moves to ``told``. An alert leaves its incident after it has been absent
    for `GONE_S`, and an incident without alerts is notified as resolved.
    """

    def __init__(self, told: Iterable[Incident], now: Now) -> None:
        # The incidents that have been notified. The caller must store them after each change: a
        # delivery, or an alert joining or leaving an incident.
        self.told = tuple(told)
        # By incident id. Older releases stored no title, so one is derived from the alerts' keys.
        self._headlines = {one.id: _stored_headline(one) for one in self.told}
        self._resolve_not_before_mono = now.mono + START_S - GONE_S
        self._rows: Mapping[Key, StatusAlert] = {}
        self._pending_alerts: dict[Key, _PendingAlert] = {}
        self._resolved_since_mono: dict[Key, float] = {}
        self._undelivered: Incident | None = None
        self._attempts: dict[str, int] = {}
        self._begun_at: dict[Severity, float] = {}

    def update(self, rows: Mapping[Key, StatusAlert], now: Now) -> None:
        """Update the incidents from ``rows``, the complete set of currently firing alerts."""
        self._rows = rows
        self._add_warnings()
        self._add_effects()
        known = self._known()
        if self._undelivered is not None:
            untold = tuple(
                p for p in self._undelivered.problems if _notified_severity(known, p[:2]) is None
            )
            if not untold:
                self._headlines.pop(self._undelivered.id, None)
            self._undelivered = replace(self._undelivered, problems=untold) if untold else None
        new = {k: seen for k, seen in self._pending_alerts.items() if now.mono - seen.last < GONE_S}
        for key, row in rows.items():
            if _is_news(known, key, row):
                new[key] = _PendingAlert(new[key].first if key in new else now.mono, now.mono)
            else:
                new.pop(key, None)
        self._pending_alerts = new
        gone = [key for key in known if not self._lasts(key)]
        since = max(now.mono, self._resolve_not_before_mono)
        self._resolved_since_mono = {key: self._resolved_since_mono.get(key, since) for key in gone}
        ended = {key for key, at in self._resolved_since_mono.items() if now.mono - at >= GONE_S}
        if ended:
            self.told = tuple(self._without(ended, incident) for incident in self.told)

    def next_message(self, now: Now) -> Notification | None:
        """Return the notification that is due now, if any.

        Report its result with `delivered` or `failed`.
        """
        if (message := self._next_firing(now)) is not None:
            return message
        over = [incident for incident in self.told if not incident.problems]
        missed = self._undelivered
        if missed is not None and not any(self._lasts(problem[:2]) for problem in missed.problems):
            over.append(missed)
        if not over:
            return None
        # Send the resolved incident with the fewest delivery attempts, so that one rejected
        # notification does not block the rest.
        incident = min(over, key=lambda one: self._attempts.get(one.id, 0))
        headline = self._headlines.get(incident.id, _UNKNOWN_HEADLINE)
        return Notification(incident, "resolved", headline=headline)

    def delivered(self, message: Notification, now: Now) -> None:
        incident = message.incident
        is_known = self._is_known(incident)
        self._forget(incident)
        if message.state == "firing":
            self.told += (incident,)
            self._headlines[incident.id] = message.headline
            if not is_known:
                self._begun_at[incident.severity] = now.mono

    def failed(self, message: Notification) -> None:
        """Record a failed delivery.

        A firing incident is retried for as long as it lasts; a resolved one at most
        `RESOLVED_TRIES_MAX` times.
        """
        incident = message.incident
        if message.state == "firing":
            if not self._is_known(incident):
                self._undelivered = incident
                self._headlines[incident.id] = message.headline
            return
        self._attempts[incident.id] = self._attempts.get(incident.id, 0) + 1
        if self._attempts[incident.id] >= RESOLVED_TRIES_MAX:
            self._forget(incident)

    def _forget(self, incident: Incident) -> None:
        self._attempts.pop(incident.id, None)
        self._headlines.pop(incident.id, None)
        self.told = tuple(one for one in self.told if one.id != incident.id)
        if self._undelivered is not None and self._undelivered.id == incident.id:
            self._undelivered = None

    # ------------------------------------------------------------------------------ what is known

    def _known(self) -> dict[Key, Severity]:
        return {(k, s): severity for one in self.told for k, s, severity in one.problems}

    def _is_known(self, incident: Incident) -> bool:
        return any(one.id == incident.id for one in self.told)

    def _lasts(self, key: Key) -> bool:
        return key in self._rows or (key[0], MORE) in self._rows

    def _without(self, ended: Collection[Key], incident: Incident) -> Incident:
        """Return the incident without its ``ended`` alerts, which count as new if they fire again.

        If an ended alert is the summary (`MORE`) of many alerts of one kind, the alerts of that
        kind that are still firing take its place.
        """
        known, lasting = self._known(), []
        for kind, subject, severity in incident.problems:
            if (kind, subject) not in ended:
                lasting.append((kind, subject, severity))
            elif subject == MORE:
                listed = (key for key in self._rows if key[0] == kind and key not in known)
                lasting += [(*key, severity) for key in listed]
        return replace(incident, problems=tuple(lasting))

    def _add_warnings(self) -> None:
        """Attach new warnings to a notified incident that already has a critical alert on the same
        subject.
        """
        known = self._known()
        news = [
            key
            for key, row in self._rows.items()
            if row.severity == "warning" and _notified_severity(known, key) is None
        ]
        if not news:
            return
        told = []
        for incident in self.told:
            critical = {s for _, s, severity in incident.problems if severity == "critical"}
            related = [key for key in news if key[1] in critical - {MORE}]
            news = [key for key in news if key not in related]
            warnings = tuple((*key, WARNING) for key in related)
            told.append(replace(incident, problems=incident.problems + warnings))
        self.told = tuple(told)

    def _add_effects(self) -> None:
        """Record effects as notified if an incident has reported their cause at their severity.

        An outage that takes down further names is notified again, because its impact has changed.
        """
        known = self._known()
        news = {
            key: row
            for key, row in self._rows.items()
            if _is_news(known, key, row) and (row.kind != OUTAGE or key[0] == FAILOVER_BLOCKED)
        }
        told = []
        for incident in self.told if news else ():
            problems = {problem[:2]: problem[2] for problem in incident.problems}
            reported = {
                (row.kind, row.subject, covered)
                for key, severity in problems.items()
                if (row := self._rows.get(key)) is not None
                for covered in (severity, WARNING)
            }
            for key, row in list(news.items()):
                is_ours = key in problems or key not in known
                if is_ours and (row.kind, row.subject, row.severity) in reported:
                    problems[key] = news.pop(key).severity
            told.append(replace(incident, problems=_collapse_into_summaries(problems)))
        self.told = tuple(told) or self.told

    # -------------------------------------------------------------------------------- what is new

    def _next_firing(self, now: Now) -> Notification | None:
        """Return the next firing notification that is due, if any.

        New alerts come first, together as one incident. Otherwise the notification is for an
        incident that was already notified and has got worse.
        """
        known = self._known()
        present = [key for key in self._pending_alerts if key in self._rows]
        news = [key for key in present if _notified_severity(known, key) is None]
        if news and self._is_due(news, now) and self._may_begin(self._worst(news), now):
            return self._firing(self._undelivered, news, now)
        for incident in self.told:
            ours = {problem[:2] for problem in incident.problems}
            worse = [
                key
                for key in present
                if key in ours or (key not in known and (key[0], MORE) in ours)
            ]
            if worse and self._is_due(worse, now):
                return self._firing(incident, worse, now)
        return None

    def _worst(self, keys: Iterable[Key]) -> Severity:
        return worst_severity(self._rows[key].severity for key in keys)

    def _may_begin(self, severity: Severity, now: Now) -> bool:
        begun_at = self._begun_at.get(severity)
        return begun_at is None or now.mono - begun_at >= PAUSE_S

    def _is_due(self, keys: Sequence[Key], now: Now) -> bool:
        severity = self._worst(keys)
        since = [
            self._pending_alerts[key].first for key in keys if self._rows[key].severity == severity
        ]
        if severity == "warning":
            return now.mono - min(since) >= WARNING_S
        return now.mono - max(since) >= CALM_S or now.mono - min(since) >= BURST_S_MAX

    def _firing(self, before: Incident | None, keys: Sequence[Key], now: Now) -> Notification:
        """Build a firing notification for the alerts in ``keys``, extending the incident ``before``
        if given.
        """
        problems = {problem[:2]: problem[2] for problem in before.problems} if before else {}
        for key in (*problems, *keys):
            if key in self._rows:
                severity = self._rows[key].severity
                problems[key] = worst_severity((severity, problems.get(key, severity)))
        lasting = (self._rows[key] for key in problems if key in self._rows)
        ranked = sorted(
            lasting,
            key=lambda row: (SEVERITIES.index(row.severity), row.since_wall, row.subject == MORE),
        )
        # The entries for the effects of one outage all carry the same outage alert, so list that
        # alert only once.
        told: dict[Key, StatusAlert] = {}
        for row in ranked:
            told.setdefault((row.kind, row.subject), row)
        rows = tuple(told.values())
        since_wall = min(row.since_wall for row in rows)
        others = sum(max((row.facts or NO_FACTS).omitted, 1) for row in rows) - 1
        others += sum(key not in self._rows for key in problems)
        more = f" (and {plural(others, 'other alert')})" if others else ""
        incident = Incident(
            before.id if before else _new_id(rows[0], now),
            rows[0].severity,
            min(since_wall, before.since_wall) if before else since_wall,
            rows[0].sentence + more,
            _collapse_into_summaries(problems),
            label_of(rows[0]),
        )
        return Notification(incident, "firing", rows, Headline(incident.title, others))


def _stored_headline(incident: Incident) -> Headline:
    """Return the headline of an incident that was notified before a restart or leader change."""
    if not incident.problems:
        return Headline(incident.title) if incident.title else _UNKNOWN_HEADLINE
    kind, subject, severity = min(incident.problems, key=lambda one: SEVERITIES.index(one[2]))
    # A held change is stored under its RRset, not its id.
    is_rrset = has_change_id(kind) and subject != MORE
    shown = subject if is_rrset else display_subject(kind, subject)
    return Headline(
        incident.title or alert_label(kind, severity, shown), len(incident.problems) - 1
    )


def _notified_severity(known: Mapping[Key, Severity], key: Key) -> Severity | None:
    """Return the severity at which an alert was notified, individually or through its kind's
    summary.
    """
    return known.get(key, known.get((key[0], MORE)))


def _is_news(known: Mapping[Key, Severity], key: Key, row: StatusAlert) -> bool:
    """Return whether an alert has not been notified, or only at a lower severity."""
    severity = _notified_severity(known, key)
    return severity is None or worst_severity((row.severity, severity)) != severity


def _collapse_into_summaries(
    problems: Mapping[Key, Severity],
) -> tuple[tuple[str, str, Severity], ...]:
    """Collapse the alerts of each kind that has a summary entry (`MORE`) into that entry.

    This keeps the stored incident small, however many alerts fire and resolve.
    """
    short: dict[Key, Severity] = {}
    for (kind, subject), severity in problems.items():
        key = (kind, MORE if (kind, MORE) in problems else subject)
        short[key] = worst_severity((severity, short.get(key, severity)))
    return tuple((*key, severity) for key, severity in short.items())


def _new_id(row: StatusAlert, now: Now) -> str:
    return _digest(f"{now.wall} {row.kind} {row.subject}")


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()
