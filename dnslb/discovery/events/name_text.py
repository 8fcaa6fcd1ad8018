"""Explains the DNS records and the health of a declared name to its team. No I/O."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import is_or_are, join_limited
from dnslb.discovery.events.check_text import describe_address, describe_checks
from dnslb.discovery.events.report import Report
from dnslb.model.balancers.discovered_names import table_of
from dnslb.model.names import plain_name
from dnslb.model.views.status import ControllerStatus, EndpointView, LoadBalancerView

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
_RIVAL_NOTE = (
    " An object in another namespace also claims this host. dnslb ignores it, but the ingress "
    f"controller may send your requests to it. {_ASK} find it with dnslbctl why."
)


class NameContext(NamedTuple):
    """The facts that a team needs about a load balancer, beyond its view."""

    withdrawn: frozenset[str]
    """The failed addresses that were seen to leave DNS because of their current failure."""
    has_rival: bool
    """Whether an object in another namespace lists the host."""

    @property
    def rival_note(self) -> str:
        return _RIVAL_NOTE if self.has_rival else ""


def find_obstacles(status: ControllerStatus) -> dict[str, Report]:
    """Return what keeps dnslb from updating a name, for each load balancer with an obstacle."""
    # The status lists all held changes, but only a limited number of their alerts.
    names_by_id = {
        change.id: change.key.name for change in status.changes if change.state == "held"
    }
    obstacles = dict.fromkeys(names_by_id.values(), _HELD)
    for alert in reversed(status.attention):
        if report := _OBSTACLE_REPORTS.get(alert.kind):
            subject = names_by_id.get(alert.subject, alert.subject)
            for name in alert.facts.affected_names or (subject,):
                obstacles[name] = report
    return obstacles


def name_reports(
    view: LoadBalancerView,
    context: NameContext,
    obstacles: Mapping[str, Report],
    status: ControllerStatus,
) -> list[Report]:
    """Return the reports about a load balancer. Every state has one, to replace the last Event."""
    obstacle = obstacles.get(view.name) or _other_obstacle(view, obstacles, status)
    health = _failure_report(view, context, status) or _unknown_health_report(view, status)
    if problems := [report for report in (obstacle, health) if report]:
        return problems
    if view.published and _is_settled(view):
        notes = f"{_check_note(view)}{_override_note(view)}{context.rival_note}"
        return [Report("Published", f"DNS has {_in_dns(view)}.{notes}")]
    return [_waiting_report(view)]


def released_report(
    host: str, views: Sequence[LoadBalancerView], status: ControllerStatus
) -> Report:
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
    view: LoadBalancerView, obstacles: Mapping[str, Report], status: ControllerStatus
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


def _addresses_of(endpoints: Sequence[EndpointView]) -> str:
    return join_limited([*dict.fromkeys(map(describe_address, endpoints))])


def _failure_report(
    view: LoadBalancerView, context: NameContext, status: ControllerStatus
) -> Report | None:
    down_addresses = {failure.address for failure in view.down_addresses}
    if not down_addresses:
        return None
    failing = [
        endpoint
        for endpoint in view.endpoints
        if endpoint.endpoint.address in down_addresses and endpoint.verdict.state == "down"
    ]
    if not failing:
        return None
    failing.sort(key=lambda endpoint: endpoint.endpoint.address not in context.withdrawn)
    result, advice = describe_checks(failing, status, has_path_passed=view.has_path_passed)
    failure = f"the health check fails for {result}"
    advice = f"{context.rival_note} {advice}"
    is_replaced = bool(view.published) and down_addresses.isdisjoint(view.published or ())
    if view.healthy_count and is_replaced and failing[0].endpoint.address in context.withdrawn:
        return Report("FailedOver", f"failed over to {_in_dns(view)}, because {failure}.{advice}")
    return Report("CheckFailed", f"{failure}. {_describe_dns(view)}{advice}")


def _unknown_health_report(view: LoadBalancerView, status: ControllerStatus) -> Report | None:
    if view.state != "unknown" or view.awaits_new_addresses or view.is_unserved:
        return None
    unknown = [endpoint for endpoint in view.endpoints if endpoint.verdict.state == "unknown"]
    if not unknown:
        return None
    problem, _ = describe_checks(unknown, status)
    text = f"health is unknown for {problem}. DNS is kept. {_ASK} run dnslbctl why for this name."
    return Report("CheckUnknown", text, is_transient=True)


def _waiting_report(view: LoadBalancerView) -> Report:
    """Return the report for a name that waits for a check, for flap damping or for a write."""
    waiting = [endpoint for endpoint in view.endpoints if endpoint.settles_wall is not None]
    is_transient = True
    if failing := [endpoint for endpoint in waiting if endpoint.verdict.state == "down"]:
        cause = f"the health check fails for {_addresses_of(failing)}, but not yet for long enough"
        cause += " to count as down"
    elif passing := [endpoint for endpoint in waiting if endpoint.verdict.state == "up"]:
        cause = f"the health check passes for {_addresses_of(passing)}, but not yet for long enough"
        cause += " to count as healthy"
        # After a recovery, the newest Event still reports the failure.
        is_transient = not view.down_addresses
    elif view.state == "unknown":
        cause = "dnslb is waiting for the results of the health check"
    elif not _is_in_sync(view):
        cause = "dnslb has not brought DNS up to date yet"
    else:
        cause = "no address can be published"
    return Report("Pending", f"{cause}. {_describe_dns(view)}{_override_note(view)}", is_transient)


def _describe_dns(view: LoadBalancerView) -> str:
    if view.published:
        return f"DNS has {_in_dns(view)}."
    if view.published is None and not view.is_unserved:
        return "dnslb has not read the name's records yet."
    if view.healthy_count or view.is_unserved:
        return "The name is not published."
    return "The name is not published until an address is healthy."
