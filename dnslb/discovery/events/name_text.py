"""Explains the DNS records and the health of a declared name to its team. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import is_or_are, join_limited
from dnslb.discovery.events.check_text import describe_address, describe_checks
from dnslb.discovery.events.report import Report
from dnslb.model.balancers.discovered_names import table_of
from dnslb.model.names import plain_name
from dnslb.model.views.status import NO_FACTS, LoadBalancerView, Status

_ASK = "Ask the DNS operator to"
_HELD = Report("Held", f"a DNS change waits for approval. {_ASK} review it with dnslbctl changes.")
_PAUSED = Report("Held", f"DNS updates are paused. {_ASK} resume them, if you cannot wait.")
_FROZEN = Report("Blocked", f"dnslb has stopped updating this name. {_ASK} run dnslbctl status.")
_UNSERVED = Report(
    "Blocked",
    "not published, because the name has a record of another type, or is outside the zones that "
    "dnslb can write. Use another host, or ask the DNS operator to run dnslbctl why.",
)
_NO_ZONE = Report(
    "Blocked",
    "not published, because dnslb finds no zone for it that it can write; it may be delegated to "
    "other name servers. Use another host, or ask the DNS operator to run dnslbctl status.",
)
_UNWRITABLE = Report(
    "Blocked", f"dnslb cannot update this name at the DNS provider. {_ASK} run dnslbctl status."
)
_OBSTACLE_REPORTS: Mapping[str, Report] = {
    Kind.CNAME: Report(
        "Blocked",
        "not published, because the name already has a record of another type, such as a CNAME. "
        "Use another host, or ask the DNS operator to remove that record.",
    ),
    Kind.NO_ZONE: _NO_ZONE,
    Kind.ZONE_UNKNOWN: _NO_ZONE,
    Kind.NOT_READY: _UNWRITABLE,
    Kind.ZONE_ERROR: _UNWRITABLE,
    Kind.HELD_FIRST_CONTACT: Report(
        "Held",
        "DNS is unchanged, because the name already has records that dnslb did not create. Use "
        "another host, or ask the DNS operator to approve replacing them (dnslbctl changes).",
    ),
    Kind.HELD_WILDCARD: Report(
        "Held",
        "not published yet, because a wildcard record already answers for this name. "
        f"{_ASK} approve the new record (dnslbctl changes).",
    ),
    Kind.HELD_WITHDRAWAL: Report(
        "Held",
        "an address stays in DNS, because too many were to be withdrawn at once. "
        f"{_ASK} approve the withdrawal (dnslbctl changes).",
    ),
}
"""By the kind of the operator's alert, whose own text may quote a provider or other names."""


def find_obstacles(status: Status) -> dict[str, Report]:
    """Return what keeps dnslb from updating a name, for each load balancer with an obstacle."""
    # The status lists all held changes, but only a limited number of their alerts.
    names_by_id = {
        change.id: change.key.name for change in status.changes if change.state == "held"
    }
    obstacles = dict.fromkeys(names_by_id.values(), _HELD)
    for alert in reversed(status.attention):
        if report := _OBSTACLE_REPORTS.get(alert.kind):
            subject = names_by_id.get(alert.subject, alert.subject)
            for name in (alert.facts or NO_FACTS).affected_names or (subject,):
                obstacles[name] = report
    return obstacles


def name_reports(
    view: LoadBalancerView, obstacles: Mapping[str, Report], status: Status
) -> list[Report]:
    """Return the reports about a load balancer; none while it is between two states."""
    obstacle = obstacles.get(view.name) or _other_obstacle(view, obstacles, status)
    reports = [obstacle] if obstacle else []
    reports += _health_reports(view, status)
    if not reports and view.published and _is_settled(view):
        text = f"DNS has {_in_dns(view)}.{_check_note(view)}{_override_note(view)}"
        reports.append(Report("Published", text))
    return reports


def released_report(host: str, views: Sequence[LoadBalancerView], status: Status) -> Report:
    """Return the report for an object that no longer declares a host; ``views`` has its name's."""
    text = "this object no longer declares the name"
    if any(view.declared_by for view in views):
        return Report("Released", f"{text}, but another object or a file does.")
    if views:
        return Report("Released", f"{text}. DNS is kept until dnslb can read all clusters again.")
    if host not in map(plain_name, status.released_names):
        return Report("Released", f"{text}.")
    table = table_of(host, status.name_tables)
    if table is not None and table.delete_after_s:
        ending = f"dnslb deletes those that it created after {table.delete_after_s:g} s or more."
    else:
        ending = f"{_ASK} delete them, if you no longer need the name."
    return Report("Released", f"{text}. Its records stay in DNS without failover. {ending}")


def _is_in_sync(view: LoadBalancerView) -> bool:
    return view.published is not None and set(view.published) == set(view.desired)


def _is_settled(view: LoadBalancerView) -> bool:
    """Return whether DNS is as desired, and no address waits for ``up-after`` or ``down-after``."""
    if view.state == "unknown" or not _is_in_sync(view):
        return False
    return all(endpoint.settles_wall is None for endpoint in view.endpoints)


def _in_dns(view: LoadBalancerView) -> str:
    return join_limited(sorted(view.published or ()))


def _other_obstacle(
    view: LoadBalancerView, obstacles: Mapping[str, Report], status: Status
) -> Report | None:
    if view.frozen is not None:
        return _FROZEN
    if not _is_in_sync(view):
        if status.pauses_covering(view.zone, view.name):
            return _PAUSED
        if view.zone and view.zone in obstacles and view.zone not in status.loadbalancers:
            return obstacles[view.zone]
    return _UNSERVED if view.is_unserved else None


def _check_note(view: LoadBalancerView) -> str:
    checked = [e for e in view.endpoints if e.published and e.endpoint.monitor.protocol != "none"]
    is_passing = {endpoint.verdict.state for endpoint in checked} == {"up"}
    return " The health check passes." if is_passing else ""


def _override_note(view: LoadBalancerView) -> str:
    excluded = [e for e in view.endpoints if e.override and e.override.kind != "force-up"]
    addresses = [*dict.fromkeys(describe_address(e) for e in excluded if not e.published)]
    if not addresses:
        return ""
    return f" {join_limited(addresses)} {is_or_are(addresses)} drained by the DNS operator."


def _health_reports(view: LoadBalancerView, status: Status) -> Iterator[Report]:
    down_addresses = {failure.address for failure in view.down_addresses}
    failing = [
        endpoint
        for endpoint in (view.endpoints if down_addresses else ())
        if endpoint.endpoint.address in down_addresses and endpoint.verdict.state == "down"
    ]
    if failing:
        result, advice = describe_checks(failing, status)
        failure = f"the health check fails for {result}"
        was_selected = any(down_addresses.intersection(d.desired) for d in view.history)
        is_replaced = bool(view.published) and down_addresses.isdisjoint(view.published or ())
        if view.living and is_replaced and was_selected:
            text = f"failed over to {_in_dns(view)}, because {failure}. {advice}"
            yield Report("FailedOver", text)
        else:
            yield Report("CheckFailed", f"{failure}. {_effect_on_dns(view)} {advice}")
    elif view.state == "unknown" and not (view.awaits_new_addresses or view.is_unserved):
        unknown = [endpoint for endpoint in view.endpoints if endpoint.verdict.state == "unknown"]
        if unknown:
            problem, _ = describe_checks(unknown, status)
            advice = f"{_ASK} run dnslbctl why for this name."
            yield Report("CheckUnknown", f"health is unknown for {problem}. DNS is kept. {advice}")


def _effect_on_dns(view: LoadBalancerView) -> str:
    if view.published:
        return f"DNS has {_in_dns(view)}."
    if view.living or view.is_unserved:
        return "The name is not published."
    return "The name is not published until the check passes."
