"""Decides which changes in the list of alerts are logged, and when. Does no I/O.

Each pass compares the active alerts with what was last logged about them. A line that a limit holds
back is therefore delayed, not lost: a later pass finds the same difference, unless it has vanished.

- A new or more severe alert is logged at once. A new `info` alert is logged only after `INFO_S`.
- A resolved or less severe alert is also logged at once. If the alert is flapping, it must first
  stay that way for `STABLE_S`.
- Changes of an alert's text are logged at growing intervals, since many texts contain a counter.
- Each combination of kind, severity and transition has its own rate limit, so that a flood of one
  kind never delays another kind, or a more severe alert.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple

from dnslb.model.views.status import MORE, SEVERITIES, Severity, StatusAlert

BURST = 20
LINES_PER_S = 1.0
"""The sustained rate of alert log lines, after an initial burst of `BURST` lines."""
BACKLOG_S = 60.0
"""The minimum time between two log lines reporting that a rate limit is delaying alerts."""
INFO_S = 2.0
"""How long an `info` alert must last before it is logged.

Shorter ones are routine: at startup, every load balancer has one until its first health check.
"""
FLAP_RECOVERIES, FLAP_WINDOW_S = 2, 600.0
"""An alert is flapping if it fires again after this many recoveries within this time."""
STABLE_S = 60.0
UPDATE_S = (10.0, 60.0, 300.0, 900.0, 3600.0)
"""The minimum seconds before logging the first, second, third... change of an alert's text.

The last value applies to all further changes.
"""

Transition = Literal["firing", "flapping", "updated", "resolved"]
AlertKey = tuple[str, str]
"""The identity of an alert: its kind and subject."""
_Limit = tuple[str, Severity, Transition]


class AlertChange(NamedTuple):
    """An alert transition to log.

    For a resolved alert, ``alert`` is the last version that was logged.
    """

    transition: Transition
    alert: StatusAlert
    before: StatusAlert | None = None
    """The last logged version of an alert that has become less severe."""


class Backlog(NamedTuple):
    """A count of the firing alerts of one kind that the log's rate limit has held back so far."""

    kind: str
    severity: Severity
    alerts: int


@dataclass(slots=True)
class _Logged:
    """The last logged state of one alert. Times are monotonic."""

    alert: StatusAlert | None = None
    """The alert as last logged; None once it has been logged as resolved."""
    at: float = 0.0
    """When the last line about this alert was logged."""
    updates: int = 0
    """The number of text changes logged since the alert's severity last changed."""
    recoveries: tuple[float, ...] = ()
    """The last times that the alert was logged as resolved or less severe; at most
    `FLAP_RECOVERIES`.
    """
    is_flapping: bool = False
    better_since: float | None = None
    """The time since which the alert has been resolved, or less severe than last logged, without
    interruption; None if it is neither.
    """

    def recent_recoveries(self, mono: float) -> int:
        return sum(mono - at < FLAP_WINDOW_S for at in self.recoveries)


class AlertChanges:
    """Turns successive lists of active alerts into rate-limited log lines."""

    def __init__(self) -> None:
        self._logged: dict[AlertKey, _Logged] = {}
        self._info_since: dict[AlertKey, float] = {}
        self._burst_refilled_at: dict[_Limit, float] = {}
        """When each rate limit will allow a full burst again."""
        self._backlog_at: dict[tuple[str, Severity], float] = {}

    def advance(self, alerts: Iterable[StatusAlert], mono: float) -> list[AlertChange | Backlog]:
        """Return the lines to log now. Call it when the alerts change, and once a second."""
        active = {(alert.kind, alert.subject): alert for alert in alerts}
        self._info_since = {
            key: self._info_since.get(key, mono)
            for key, alert in active.items()
            if alert.severity == "info"
        }
        lines: list[AlertChange | Backlog] = []
        delayed = Counter[tuple[str, Severity]]()
        for key in [*active, *(key for key in self._logged if key not in active)]:
            change = self._due(key, active.get(key), mono)
            if change is None:
                continue
            if self._admit(change, mono):
                self._record(key, change, mono)
                lines.append(change)
            elif change.transition in ("firing", "flapping"):
                delayed[change.alert.kind, change.alert.severity] += 1
        return [*lines, *self._backlogs(delayed, mono)]

    def forget(self, key: AlertKey) -> None:
        """Forget an alert that ended without a recovery, so that its return is not flapping."""
        self._logged.pop(key, None)

    def _due(self, key: AlertKey, alert: StatusAlert | None, mono: float) -> AlertChange | None:
        """Return the transition that should be logged for this alert now, ignoring rate limits."""
        logged = self._logged.get(key) or _Logged()
        before = logged.alert
        if before is not None and _rank(alert) < _rank(before):
            if logged.better_since is None:
                logged.better_since = mono
            if logged.is_flapping and mono - logged.better_since < STABLE_S:
                return None
            if alert is None:
                return AlertChange("resolved", before)
            return AlertChange("updated", alert, before)
        logged.better_since = None
        if alert is None:
            if not logged.recent_recoveries(mono):
                del self._logged[key]
            return None
        if before is None or _rank(alert) > _rank(before):
            if alert.severity == "info" and mono - self._info_since[key] < INFO_S:
                return None
            is_flapping = logged.recent_recoveries(mono) >= FLAP_RECOVERIES
            return AlertChange("flapping" if is_flapping else "firing", alert)
        wait_s = UPDATE_S[min(logged.updates, len(UPDATE_S) - 1)]
        if alert.sentence != before.sentence and mono - logged.at >= wait_s:
            return AlertChange("updated", alert)
        return None

    def _admit(self, change: AlertChange, mono: float) -> bool:
        """Charge one line to the change's rate limit; return False if the limit is exhausted."""
        transition, alert = change.transition, change.alert
        # This summary alert gives the size of a mass failure, so it is never delayed.
        if alert.subject == MORE:
            return True
        limit = (alert.kind, alert.severity, transition)
        full_at = max(self._burst_refilled_at.get(limit, mono), mono)
        if (full_at - mono) * LINES_PER_S > BURST - 0.5:
            return False
        self._burst_refilled_at[limit] = full_at + 1 / LINES_PER_S
        return True

    def _record(self, key: AlertKey, change: AlertChange, mono: float) -> None:
        logged = self._logged.setdefault(key, _Logged())
        alert = None if change.transition == "resolved" else change.alert
        logged.updates = logged.updates + 1 if _rank(alert) == _rank(logged.alert) else 0
        if _rank(alert) < _rank(logged.alert):
            logged.recoveries = (*logged.recoveries, mono)[-FLAP_RECOVERIES:]
            logged.is_flapping = False
        elif change.transition == "flapping":
            logged.is_flapping = True
        logged.alert, logged.at, logged.better_since = alert, mono, None

    def _backlogs(self, delayed: Counter[tuple[str, Severity]], mono: float) -> Iterator[Backlog]:
        for group, alerts in delayed.items():
            if group not in self._backlog_at or mono - self._backlog_at[group] >= BACKLOG_S:
                self._backlog_at[group] = mono
                yield Backlog(*group, alerts)


def _rank(alert: StatusAlert | None) -> int:
    """Return 0 for no alert, and a higher number the more severe it is."""
    return 0 if alert is None else len(SEVERITIES) - SEVERITIES.index(alert.severity)
