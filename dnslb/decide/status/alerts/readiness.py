"""Builds the readiness check's alerts: names that cannot fail over, with cause and fix."""

from collections.abc import Container, Mapping

from dnslb.api.alert_key import qualified
from dnslb.api.text import join_limited
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import NOT_READY, AlertFacts, StatusAlert

ZONE_CAUSES_MAX = 10
"""The maximum number of failover problems that get an alert per zone.

Without a limit, each of thousands of names could raise its own alert.
"""
_RECHECK_ADVICE = "once the cause is fixed, run dnslbctl sync to check again"


class ReadinessAlertCache:
    """Caches each zone's readiness alerts until its blockers or the configuration change."""

    def __init__(self) -> None:
        self._cache: dict[str, tuple[object, Settings, list[StatusAlert], frozenset[str]]] = {}

    def alerts(self, name: str, zone: ZoneState | None, settings: Settings) -> list[StatusAlert]:
        """Return the alerts of the zone ``name``; ``zone`` is None if it is no longer managed."""
        if zone is None or not (zone.records.blockers or zone.records.proxied):
            self._cache.pop(name, None)
            return []
        cache_entry = self._cache.get(name)
        if (
            cache_entry is None
            or cache_entry[0] is not zone.records.blockers
            or cache_entry[1] is not settings
            or cache_entry[3] is not zone.records.proxied
        ):
            alerts = _build_readiness_alerts(
                name, zone.records.all_blockers(settings), settings.by_name
            )
            cache_entry = self._cache[name] = (
                zone.records.blockers,
                settings,
                alerts,
                zone.records.proxied,
            )
        return cache_entry[2]


def names_by_blocker(
    blockers_by_key: Mapping[RRsetKey, Blocker], names: Container[str]
) -> dict[Blocker, list[str]]:
    """Group the blocked load balancers among ``names`` by blocker, in alphabetical order."""
    groups_by_blocker: dict[Blocker, dict[str, None]] = {}
    for key in sorted(blockers_by_key):
        if key.name in names:
            groups_by_blocker.setdefault(blockers_by_key[key], {})[key.name] = None
    return {blocker: list(blocked_names) for blocker, blocked_names in groups_by_blocker.items()}


def _build_readiness_alerts(
    zone: str, blockers_by_key: Mapping[RRsetKey, Blocker], configured_names: Container[str]
) -> list[StatusAlert]:
    """Return one critical alert for each cause. Its subject is the first name with that cause."""
    groups = list(names_by_blocker(blockers_by_key, configured_names).items())
    alerts: dict[str, StatusAlert] = {}
    for blocker, names in groups[:ZONE_CAUSES_MAX]:
        text = f"{join_limited(names, 3)} cannot fail over: {blocker.cause}"
        # Each alert needs a unique subject. A name appears twice if its A and AAAA records are
        # blocked for different reasons, so the second alert gets a suffix.
        subject = f"{names[0]} AAAA" if names[0] in alerts else names[0]
        next_step = blocker.fix or _RECHECK_ADVICE
        facts = AlertFacts(provider_error=blocker.cause, affected_names=tuple(names))
        if len(names) > 1:
            facts = facts._replace(shown_subject=join_limited(names, 2))
        alerts[subject] = StatusAlert.new("critical", NOT_READY, subject, text, next_step, facts)
    if omitted_names := sorted({name for _, names in groups[ZONE_CAUSES_MAX:] for name in names}):
        text = f"more names in zone {zone} cannot fail over: {join_limited(omitted_names, 3)}"
        next_step = "run 'dnslb check provider --config FILE' to list every cause"
        subject = qualified(zone, "more")
        facts = AlertFacts(affected_names=tuple(omitted_names))
        alerts[subject] = StatusAlert.new("critical", NOT_READY, subject, text, next_step, facts)
    return list(alerts.values())
