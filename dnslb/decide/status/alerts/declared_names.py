"""Adapts the alerts about declared names, which concern a team as well as the operator."""

from collections.abc import Iterable, Mapping

from dnslb.api.alert_kinds import entry_of
from dnslb.model.views.status import LoadBalancerView, StatusAlert


def for_teams(
    alerts: Iterable[StatusAlert], views: Mapping[str, LoadBalancerView]
) -> list[StatusAlert]:
    """Return the alerts with their namespaces, and as warnings if all their names are new."""
    return [_for_team(alert, views) for alert in alerts]


def _for_team(alert: StatusAlert, views: Mapping[str, LoadBalancerView]) -> StatusAlert:
    names = _names_of(alert)
    if not names or not all(name in views for name in names):
        return alert
    if alert.severity == "critical" and all(views[name].is_new for name in names):
        alert = alert._replace(severity="warning")
    namespaces = {views[name].namespace for name in names}
    if len(namespaces) > 1 or "" in namespaces:
        return alert
    return alert._replace(facts=alert.facts._replace(namespace=namespaces.pop()))


def _names_of(alert: StatusAlert) -> tuple[str, ...]:
    """Return all load balancers that an alert is about; () if it is about anything else."""
    facts = alert.facts
    if facts.affected_names:
        return facts.affected_names
    match entry_of(alert.kind).scope:
        case "name":
            return (alert.key.name,)
        case "change":
            return (facts.shown_subject,)
        case _:
            return ()
