"""Holds the alerts raised by the daemon itself.

These alerts concern the process, its configuration (a rejected reload, a setting that needs a
restart) and its provider accounts. `dnslbctl status` shows them together with the controller's
alerts. Each is cleared when its cause goes away.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import replace

from dnslb.alerts.root_causes import link_to_root_causes
from dnslb.api.alert_key import AlertKey, qualified
from dnslb.api.alert_kinds import Kind, PeerKind, entry_of
from dnslb.model.caches import CacheKey
from dnslb.model.views.status import (
    NO_FACTS,
    OUTAGE,
    AlertFacts,
    Severity,
    Status,
    StatusAlert,
    alert_sort_key,
)
from dnslb.ports import Alerts

CONFIG_REFUSED = Kind.CONFIG_REFUSED
_SAME_OUTAGE_WINDOW_S = 5.0
"""If this instance notices an outage at most this many seconds after the leader did, both count as
the same outage.
"""


class ActiveAlerts:
    """The daemon's firing alerts, keyed by kind and subject.

    Raising an alert again keeps its start time. ``wall_clock`` reads the wall clock in seconds.
    ``on_change`` is called whenever an alert fires, changes or resolves.
    """

    def __init__(self, wall_clock: Callable[[], float], on_change: Callable[[], None]) -> None:
        self._wall_clock = wall_clock
        self._on_change = on_change
        self._alerts: dict[AlertKey, StatusAlert] = {}
        self._merge_inputs = CacheKey()
        self._merged_alerts: tuple[StatusAlert, ...] = ()

    def put(
        self,
        severity: Severity,
        kind: Kind | PeerKind,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts | None = NO_FACTS,
    ) -> None:
        old_alert = self._alerts.get(AlertKey(kind, subject))
        since_wall = self._wall_clock() if old_alert is None else old_alert.since_wall
        alert = StatusAlert(severity, kind, subject, since_wall, sentence, next_step, facts=facts)
        if alert != old_alert:
            self._alerts = {**self._alerts, alert.key: alert}
            self._on_change()

    def clear(self, kind: Kind | PeerKind, subject: str | None = None) -> None:
        remaining_by_key = {
            key: alert
            for key, alert in self._alerts.items()
            if key.kind != kind or subject not in (None, key.subject)
        }
        if len(remaining_by_key) != len(self._alerts):
            self._alerts = remaining_by_key
            self._on_change()

    def merge_into(self, status: Status) -> Status:
        """Return ``status`` with the daemon's alerts merged in, most urgent first.

        The leader knows more about an outage, so its outage alert replaces this instance's.
        """
        if self._merge_inputs.update(status.attention, self._alerts):
            self._merged_alerts = self._merge_alerts(status)
        return replace(status, attention=self._merged_alerts)

    def without_local_alerts(self, alerts: Iterable[StatusAlert]) -> list[StatusAlert]:
        """Return the alerts that also apply to other instances, dropping the local ones."""
        return [
            alert
            for alert in alerts
            if entry_of(alert.kind).is_shared or alert.key not in self._alerts
        ]

    def _merge_alerts(self, status: Status) -> tuple[StatusAlert, ...]:
        outage_start_times = [
            alert.since_wall for alert in self._alerts.values() if alert.kind == OUTAGE
        ]
        same_outage_until_wall = max(outage_start_times, default=-math.inf) + _SAME_OUTAGE_WINDOW_S
        kept_keys = {
            alert.key
            for alert in status.attention
            if alert.kind != OUTAGE or alert.since_wall > same_outage_until_wall
        }
        alerts = [alert for alert in status.attention if alert.key in kept_keys]
        alerts += (alert for key, alert in self._alerts.items() if key not in kept_keys)
        alerts.sort(key=alert_sort_key)
        return tuple(link_to_root_causes(alerts, status.zones))


class ProviderAlerts:
    """The alerts of one provider in a multi-provider setup.

    The provider's name is appended to each subject, and `clear` only affects this provider's
    alerts.
    """

    def __init__(self, alerts: Alerts, provider: str) -> None:
        self._alerts = alerts
        self._provider = provider
        self._firing_keys: set[tuple[Kind | PeerKind, str]] = set()

    def put(
        self,
        severity: Severity,
        kind: Kind | PeerKind,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts | None = NO_FACTS,
    ) -> None:
        self._firing_keys.add((kind, subject))
        self._alerts.put(severity, kind, self._with_provider(subject), sentence, next_step, facts)

    def clear(self, kind: Kind | PeerKind, subject: str | None = None) -> None:
        for firing_kind, firing_subject in list(self._firing_keys):
            if firing_kind == kind and subject in (None, firing_subject):
                self._firing_keys.remove((kind, firing_subject))
                self._alerts.clear(kind, self._with_provider(firing_subject))

    def clear_all(self) -> None:
        for kind in {kind for kind, _ in self._firing_keys}:
            self.clear(kind)

    def _with_provider(self, subject: str) -> str:
        return qualified(subject, self._provider)
