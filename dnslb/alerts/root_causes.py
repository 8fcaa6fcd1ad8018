"""Links alerts that are only symptoms to the alert for their root cause.

The operator then sees one alert per cause.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.model.grouping import group_by
from dnslb.model.views.status import DNS_SUBJECT, NO_FACTS, StatusAlert, ZoneView

_CAUSES = frozenset(
    cause.id for kind in Kind if kind is not Kind.FAILOVER_BLOCKED for cause in kind.entry.causes
)


def group_by_kind(alerts: Iterable[StatusAlert]) -> dict[str, list[StatusAlert]]:
    """Return the alerts of each kind, in their original order."""
    return group_by(alerts, lambda alert: alert.kind)


def root_causes_by_subject(alerts: Iterable[StatusAlert]) -> dict[str, StatusAlert]:
    """Return the alerts that can be root causes, keyed as `StatusAlert.part_of` refers to them."""
    roots = [alert for alert in alerts if alert.part_of is None]
    # Any critical alert can be the obstacle of a failover, but the usual causes take precedence.
    critical_by_subject = {alert.subject: alert for alert in roots if alert.severity == "critical"}
    return critical_by_subject | {alert.subject: alert for alert in roots if alert.kind in _CAUSES}


def link_to_root_causes(
    alerts: Iterable[StatusAlert], zones: Mapping[str, ZoneView]
) -> list[StatusAlert]:
    """Return the alerts, with `StatusAlert.part_of` set on each one that has a root cause.

    ``zones`` is used to look up the provider for an alert about a zone.
    """
    return _link_named_causes(_link_symptoms(list(alerts), zones))


def _link_named_causes(alerts: list[StatusAlert]) -> list[StatusAlert]:
    """Link each alert that names its possible causes with them, so that one root remains.

    A critical one among them is the cause. A warning instead becomes part of a critical alert that
    names it, as when a blocked failover quotes its obstacle.
    """
    effects = [i for i, a in enumerate(alerts) if not a.part_of and a.facts and a.facts.causes]
    roots, positions = (root_causes_by_subject(alerts), _positions(alerts)) if effects else ({}, {})
    for i in effects:
        causes = (alerts[i].facts or NO_FACTS).causes
        cause_indexes = [positions[key] for key in causes if key in positions]
        root_alerts = (roots.get(alerts[j].part_of or "", alerts[j]) for j in cause_indexes)
        if (cause := next(filter(_is_critical_obstacle, root_alerts), None)) is not None:
            alerts[i] = alerts[i]._replace(part_of=cause.subject)
        for j in cause_indexes if alerts[i].severity == "critical" else ():
            if alerts[j].severity == "warning" and alerts[j].part_of is None:
                alerts[j] = alerts[j]._replace(part_of=alerts[i].part_of or alerts[i].subject)
    return alerts


def _is_critical_obstacle(a: StatusAlert) -> bool:
    return a.severity == "critical" and a.kind != Kind.FAILOVER_BLOCKED and not a.part_of


def _positions(alerts: Iterable[StatusAlert]) -> dict[tuple[str, str], int]:
    """Index the alerts by every key that `AlertFacts.causes` may use for them."""
    index_by_key: dict[tuple[str, str], int] = {}
    for i, alert in enumerate(alerts):
        index_by_key[alert.kind, alert.subject] = i
        index_by_key.setdefault((alert.kind, ""), i)
        # With several providers, a provider's own alerts end with its name in parentheses.
        index_by_key.setdefault((alert.kind, alert.subject.partition(" (")[0]), i)
    return index_by_key


def _link_symptoms(alerts: list[StatusAlert], zones: Mapping[str, ZoneView]) -> list[StatusAlert]:
    """Link each alert to the first of its kind's possible causes that is firing and fits it."""
    alerts_by_kind = group_by_kind(alert for alert in alerts if alert.kind in _CAUSES)
    disputed_lbs = {a.subject for a in alerts if a.kind in (Kind.UNKNOWN, Kind.DISAGREEMENT)}
    for i, alert in enumerate(alerts if alerts_by_kind else ()):
        if alert.part_of is not None or not _may_be_symptom(alert, disputed_lbs):
            continue
        groups = (alerts_by_kind.get(cause.id, ()) for cause in entry_of(alert.kind).causes)
        causes = (c for group in groups for c in group if _is_cause_of(c, len(group), alert, zones))
        if (cause := next(causes, None)) is not None:
            alerts[i] = alert._replace(part_of=cause.subject)
    return alerts


def _may_be_symptom(alert: StatusAlert, disputed_names: Container[str]) -> bool:
    match alert.kind:
        case Kind.DEGRADED:  # Agents explain only the endpoints that lack a majority.
            return alert.subject in disputed_names
        case Kind.RAFT_REFUSED:  # As a warning, it quotes a running member's own reason.
            return alert.severity == "info"
        case _:
            return alert.kind != Kind.FAILOVER_BLOCKED


def _is_cause_of(
    cause: StatusAlert, group_size: int, alert: StatusAlert, zones: Mapping[str, ZoneView]
) -> bool:
    """Return whether ``cause``, one of ``group_size`` alerts of its kind, explains ``alert``."""
    kind_entry, zone = entry_of(cause.kind), alert.subject.partition(" at ")[0].partition(" (")[0]
    provider = zones[zone].provider if zone in zones else ""
    # With several providers, a provider's own alerts end with its name in parentheses.
    subject = cause.subject.removesuffix(f" ({provider})")
    if kind_entry.by_error:
        # The zone's error may wrap the refusal, e.g. after a partial write.
        error = (cause.facts or NO_FACTS).provider_error
        return bool(error) and error in (alert.facts or NO_FACTS).provider_error
    match kind_entry.scope:
        case "outage":
            return False  # `OutageGrouper` knows which outage an alert belongs to.
        case "zone":
            return subject == zone and (alert.severity, cause.severity) != ("critical", "warning")
        case "provider":
            return subject in (DNS_SUBJECT, "file-reload-command", provider_alert_subject(provider))
        case "host" if entry_of(alert.kind).scope == "host":
            return cause.subject == alert.subject
    return group_size == 1


def provider_alert_subject(provider: str) -> str:
    """Return the subject of the alert that covers all failing zones of a provider."""
    return f"zones at {provider}" if provider else "zones"
