"""Decides which changes in the list of alerts are logged, and when. Does no I/O.

Each pass compares the active alerts with what was last logged about them. A line that a limit holds
back is therefore delayed, not lost: a later pass finds the same difference, unless it has vanished.

- A new or more severe alert is logged at once. A new `info` alert is logged only after
  `INFO_DELAY_S`.
- A resolved or less severe alert is also logged at once. If the alert is flapping, it must first
  stay that way for `STABLE_PERIOD_S`.
- Changes of an alert's text are logged at growing intervals, since many texts contain a counter.
- Each combination of kind, severity and transition has its own rate limit, so that a flood of one
  kind never delays another kind, or a more severe alert.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple

from dnslb.api.alert_key import AlertKey
from dnslb.model.views.status import MORE, SEVERITIES, Severity, StatusAlert

BURST_LINES = 20
LINES_PER_S = 1.0
"""The sustained rate of alert log lines, after an initial burst of `BURST_LINES` lines."""
BACKLOG_PERIOD_S = 60.0
"""The minimum time between two log lines reporting that a rate limit is delaying alerts."""
INFO_DELAY_S = 2.0
"""How long an `info` alert must last before it is logged.

Shorter ones are routine: at startup, every load balancer has one until its first health check.
"""
FLAP_RECOVERIES_MIN = 2
"""An alert is flapping if it fires again after this many recoveries within `FLAP_WINDOW_S`."""
FLAP_WINDOW_S = 600.0
STABLE_PERIOD_S = 60.0
UPDATE_INTERVALS_S = (10.0, 60.0, 300.0, 900.0, 3600.0)
"""The minimum seconds before logging the first, second, third... change of an alert's text.

The last value applies to all further changes.
"""

type Transition = Literal["firing", "flapping", "updated", "resolved"]
"""What a log line reports about an alert."""
type _RateLimitKey = tuple[str, Severity, Transition]


class AlertChange(NamedTuple):
    """An alert transition to log.

    For a resolved alert, ``alert`` is the last version that was logged.
    """

    transition: Transition
    alert: StatusAlert
    old_alert: StatusAlert | None = None
    """The last logged version of an alert that has become less severe."""


class Backlog(NamedTuple):
    """A count of the firing alerts of one kind that the log's rate limit has held back so far."""

    kind: str
    severity: Severity
    alert_count: int


@dataclass(slots=True)
class _LogState:
    """The last logged state of one alert. Times are monotonic."""

    alert: StatusAlert | None = None
    """The alert as last logged; None once it has been logged as resolved."""
    logged_mono: float = 0.0
    """When the last line about this alert was logged."""
    update_count: int = 0
    """The number of text changes logged since the alert's severity last changed."""
    recovery_times: tuple[float, ...] = ()
    """The last times that the alert was logged as resolved or less severe; at most
    `FLAP_RECOVERIES_MIN`.
    """
    is_flapping: bool = False
    improved_since: float | None = None
    """The time since which the alert has been resolved, or less severe than last logged, without
    interruption; None if it is neither.
    """

    def count_recent_recoveries(self, now_mono: float) -> int:
        return sum(now_mono - recovered_at < FLAP_WINDOW_S for recovered_at in self.recovery_times)


class AlertLogThrottle:
    """Turns successive lists of active alerts into rate-limited log lines."""

    def __init__(self) -> None:
        self._log_states: dict[AlertKey, _LogState] = {}
        self._info_since_mono: dict[AlertKey, float] = {}
        self._refill_time_by_limit: dict[_RateLimitKey, float] = {}
        """When each rate limit will allow a full burst again."""
        self._backlog_ts: dict[tuple[str, Severity], float] = {}

    def advance(self, alerts: Iterable[StatusAlert], mono: float) -> list[AlertChange | Backlog]:
        """Return the lines to log now. Call it when the alerts change, and once a second."""
        alerts_by_key = {alert.key: alert for alert in alerts}
        self._info_since_mono = {
            key: self._info_since_mono.get(key, mono)
            for key, alert in alerts_by_key.items()
            if alert.severity == "info"
        }
        log_entries: list[AlertChange | Backlog] = []
        delayed_counts = Counter[tuple[str, Severity]]()
        for key in [*alerts_by_key, *(key for key in self._log_states if key not in alerts_by_key)]:
            change = self._due_change(key, alerts_by_key.get(key), mono)
            if change is None:
                continue
            if self._charge_rate_limit(change, mono):
                self._record_logged_change(key, change, mono)
                log_entries.append(change)
            elif change.transition in ("firing", "flapping"):
                delayed_counts[change.alert.kind, change.alert.severity] += 1
        return [*log_entries, *self._backlogs(delayed_counts, mono)]

    def forget(self, key: AlertKey) -> None:
        """Forget an alert that ended without a recovery, so that its return is not flapping."""
        self._log_states.pop(key, None)

    def rename(self, old_key: AlertKey, new_key: AlertKey) -> None:
        """Continue a logged alert under another key."""
        log_state = self._log_states.pop(old_key)
        log_state.alert = log_state.alert and log_state.alert._replace(subject=new_key.subject)
        self._log_states[new_key] = log_state

    def _due_change(
        self, key: AlertKey, alert: StatusAlert | None, now_mono: float
    ) -> AlertChange | None:
        """Return the transition that should be logged for this alert now, ignoring rate limits."""
        log_state = self._log_states.get(key) or _LogState()
        old_alert = log_state.alert
        if old_alert is not None and _rank(alert) < _rank(old_alert):
            if log_state.improved_since is None:
                log_state.improved_since = now_mono
            if log_state.is_flapping and now_mono - log_state.improved_since < STABLE_PERIOD_S:
                return None
            if alert is None:
                return AlertChange("resolved", old_alert)
            return AlertChange("updated", alert, old_alert)
        log_state.improved_since = None
        if alert is None:
            if not log_state.count_recent_recoveries(now_mono):
                del self._log_states[key]
            return None
        if old_alert is None or _rank(alert) > _rank(old_alert):
            if alert.severity == "info" and now_mono - self._info_since_mono[key] < INFO_DELAY_S:
                return None
            is_flapping = log_state.count_recent_recoveries(now_mono) >= FLAP_RECOVERIES_MIN
            return AlertChange("flapping" if is_flapping else "firing", alert)
        interval_s = UPDATE_INTERVALS_S[min(log_state.update_count, len(UPDATE_INTERVALS_S) - 1)]
        if alert.sentence != old_alert.sentence and now_mono - log_state.logged_mono >= interval_s:
            return AlertChange("updated", alert)
        return None

    def _charge_rate_limit(self, change: AlertChange, now_mono: float) -> bool:
        """Charge one line to the change's rate limit; return False if the limit is exhausted."""
        transition = change.transition
        alert = change.alert
        # This summary alert gives the size of a mass failure, so it is never delayed.
        if alert.subject == MORE:
            return True
        limit_key = (alert.kind, alert.severity, transition)
        refilled_at = max(self._refill_time_by_limit.get(limit_key, now_mono), now_mono)
        if (refilled_at - now_mono) * LINES_PER_S > BURST_LINES - 0.5:
            return False
        self._refill_time_by_limit[limit_key] = refilled_at + 1 / LINES_PER_S
        return True

    def _record_logged_change(self, key: AlertKey, change: AlertChange, now_mono: float) -> None:
        state = self._log_states.setdefault(key, _LogState())
        alert = None if change.transition == "resolved" else change.alert
        state.update_count = state.update_count + 1 if _rank(alert) == _rank(state.alert) else 0
        if _rank(alert) < _rank(state.alert):
            state.recovery_times = (*state.recovery_times, now_mono)[-FLAP_RECOVERIES_MIN:]
            state.is_flapping = False
        elif change.transition == "flapping":
            state.is_flapping = True
        state.alert = alert
        state.logged_mono = now_mono
        state.improved_since = None

    def _backlogs(self, counts: Counter[tuple[str, Severity]], mono: float) -> Iterator[Backlog]:
        for group, alert_count in counts.items():
            if group not in self._backlog_ts or mono - self._backlog_ts[group] >= BACKLOG_PERIOD_S:
                self._backlog_ts[group] = mono
                yield Backlog(*group, alert_count)


def _rank(alert: StatusAlert | None) -> int:
    """Return 0 for no alert, and a higher number the more severe it is."""
    return 0 if alert is None else len(SEVERITIES) - SEVERITIES.index(alert.severity)
