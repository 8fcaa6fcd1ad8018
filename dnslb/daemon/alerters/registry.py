"""Holds the alerts raised by the daemon itself.

These alerts concern the process, its configuration (a rejected reload, a setting that needs a
restart) and its provider accounts. `dnslbctl status` shows them together with the controller's
alerts. Each is cleared when its cause goes away.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from dnslb.api.alert_key import AlertKey, qualified
from dnslb.api.alert_kinds import Kind, PeerKind, entry_of
from dnslb.decide.status.alerts.zones import for_released_zone
from dnslb.incidents.follower_view import alerts_to_report, alerts_to_show
from dnslb.incidents.root_causes import link_to_root_causes
from dnslb.model.caches import CacheKey
from dnslb.model.names import qualify_if_known
from dnslb.model.state.notified_incidents import Incident, OpenAlert
from dnslb.model.views.status import (
    NO_FACTS,
    AlertFacts,
    ControllerStatus,
    RelayedAlerts,
    Severity,
    StatusAlert,
    alert_sort_key,
)
from dnslb.ports import Alerts

CONFIG_REFUSED = Kind.CONFIG_REFUSED
_SHARED_SCOPES = ("name", "zone", "provider")
"""Alerts about these apply to every member, whichever raises them."""


class ActiveAlerts:
    """The daemon's firing alerts, keyed by kind and subject.

    Raising an alert again keeps its start time. ``wall_clock`` reads the wall clock in seconds.
    ``on_change`` is called whenever an alert fires, changes or resolves. ``get_incidents`` returns
    the open incidents.
    """

    def __init__(
        self,
        wall_clock: Callable[[], float],
        on_change: Callable[[], None],
        get_incidents: Callable[[], Iterable[Incident]] = tuple,
    ) -> None:
        self._wall_clock = wall_clock
        self._on_change = on_change
        self._get_incidents = get_incidents
        self._alerts: dict[AlertKey, StatusAlert] = {}
        self._merge_inputs = CacheKey()
        self._relayed = RelayedAlerts()
        self._relayed_by_key: dict[AlertKey, StatusAlert] = {}
        # The results of the last merge.
        self._controller_keys: set[AlertKey] = set()
        self._shown_alerts: tuple[StatusAlert, ...] = ()
        self._reported_alerts: tuple[StatusAlert, ...] | None = None

    def put(
        self,
        severity: Severity,
        kind: Kind | PeerKind,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts = NO_FACTS,
    ) -> None:
        since_wall = self._since_wall(AlertKey(kind, subject))
        alert = StatusAlert(severity, kind, subject, since_wall, sentence, next_step, facts=facts)
        if alert != self._alerts.get(alert.key):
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

    def in_open_incidents(self, kind: Kind) -> Mapping[str, OpenAlert]:
        return {
            alert.subject: OpenAlert(alert.severity, incident.since_wall)
            for incident in self._get_incidents()
            if not incident.ended_wall
            for alert in incident.problems
            if alert.kind == kind
        }

    def set_relayed(self, relayed: RelayedAlerts) -> None:
        """Replace the leader's alerts, which stay apart from this instance's own."""
        alerts = tuple(a._replace(since_wall=self._since_wall(a.key)) for a in relayed.alerts)
        relayed = relayed._replace(alerts=alerts)
        if relayed != self._relayed:
            self._relayed = relayed
            self._relayed_by_key = {alert.key: alert for alert in alerts}
            self._on_change()

    def _since_wall(self, key: AlertKey) -> float:
        old_alert = self._alerts.get(key) or self._relayed_by_key.get(key)
        return self._wall_clock() if old_alert is None else old_alert.since_wall

    def merge_into(self, status: ControllerStatus) -> ControllerStatus:
        """Return ``status`` with the daemon's and the leader's alerts, most urgent first."""
        if self._relayed.is_left_to_other_release:
            status = _without_cluster_alerts(status)
        inputs = (status.attention, status.names_by_released_zone, self._alerts, self._relayed)
        if self._merge_inputs.update(*inputs):
            self._merge_alerts(status)
        return replace(status, attention=self._shown_alerts, own_attention=self._reported_alerts)

    def without_local_alerts(self, alerts: Iterable[StatusAlert]) -> list[StatusAlert]:
        """Return the alerts that also apply to other instances, dropping the local ones."""
        shared_keys = self._controller_keys.union(k for k in self._alerts if _is_shared(k.kind))
        return [alert for alert in alerts if alert.key in shared_keys]

    def _merge_alerts(self, status: ControllerStatus) -> None:
        self._controller_keys = {alert.key for alert in status.attention}
        own = list(status.attention)
        own += (
            _limit_severity(alert, status)
            for key, alert in self._alerts.items()
            if key not in self._controller_keys
        )
        shown = alerts_to_show(own, self._relayed)
        reported = alerts_to_report(own, self._relayed)
        self._shown_alerts = _sorted_and_linked(shown, status)
        self._reported_alerts = None if reported == shown else _sorted_and_linked(reported, status)


def _without_cluster_alerts(status: ControllerStatus) -> ControllerStatus:
    """Return the controller's status with only the alerts about this member."""
    attention = tuple(a for a in status.attention if entry_of(a.kind).owner == "member")
    return replace(status, attention=attention, unlisted_alerts=())


def _limit_severity(alert: StatusAlert, status: ControllerStatus) -> StatusAlert:
    """Turn a provider's critical alert about a zone with only released names into a warning."""
    if alert.severity != "critical" or entry_of(alert.kind).scope != "zone":
        return alert
    zone = qualify_if_known(alert.key.zone, alert.key.qualifier, status.zones)
    released_names = status.names_by_released_zone.get(zone)
    return for_released_zone(alert, released_names) if released_names else alert


def _is_shared(kind: str) -> bool:
    entry = entry_of(kind)
    return entry.is_shared or entry.scope in _SHARED_SCOPES


def _sorted_and_linked(
    alerts: Iterable[StatusAlert], status: ControllerStatus
) -> tuple[StatusAlert, ...]:
    return tuple(link_to_root_causes(sorted(alerts, key=alert_sort_key), status.zones))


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
        facts: AlertFacts = NO_FACTS,
    ) -> None:
        self._firing_keys.add((kind, subject))
        self._alerts.put(severity, kind, self._with_provider(subject), sentence, next_step, facts)

    def clear(self, kind: Kind | PeerKind, subject: str | None = None) -> None:
        for firing_kind, firing_subject in list(self._firing_keys):
            if firing_kind == kind and subject in (None, firing_subject):
                self._firing_keys.remove((kind, firing_subject))
                self._alerts.clear(kind, self._with_provider(firing_subject))

    def in_open_incidents(self, kind: Kind) -> Mapping[str, OpenAlert]:
        suffix = self._with_provider("")
        return {
            subject.removesuffix(suffix): alert
            for subject, alert in self._alerts.in_open_incidents(kind).items()
            if subject.endswith(suffix)
        }

    def clear_all(self) -> None:
        for kind in {kind for kind, _ in self._firing_keys}:
            self.clear(kind)

    def _with_provider(self, subject: str) -> str:
        return qualified(subject, self._provider)
