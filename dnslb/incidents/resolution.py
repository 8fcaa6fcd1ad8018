"""Decides whether an alert that no longer fires has ended, for the log and the incidents. No I/O.

An alert also stops firing when dnslb loses the data to evaluate it, or when a worse one replaces
it. The log then calls it closed rather than resolved, and its incident stays open. This is the case
while health is unknown, while the websites that could show it await their first checks, while a
source or zone cannot be read, while there is no leader, and while the name has a total outage (rule
7 of `paging.md`). Removing a name from all instances does end its alerts.

Each rule returns its reason as a clause for the log, or "" if the alert has ended.
"""

import re
from collections.abc import Callable, Iterable

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.text import endpoint_name
from dnslb.incidents.problems import lacks_quorum
from dnslb.model.balancers.discovered_names import is_covered
from dnslb.model.views.recurrence import STABLE_AFTER_S
from dnslb.model.views.status import MORE, ControllerStatus, LoadBalancerView, Severity

type GetClusterReason = Callable[[str, str], str]
"""Returns why the cluster cannot evaluate the alert with a kind and subject, or "" if it can."""

STILL_IN_DNS = "the failed address is not known to have left DNS"
_REPORTED_ELSEWHERE = "the failure is now reported in another alert"
_DATE_RE = re.compile(r"\d{4}-\d\d-\d\d")


def unresolved_reason(
    status: ControllerStatus,
    key: AlertKey,
    addresses: frozenset[str],
    is_consequence: bool = False,
    *,
    names: Iterable[str] = (),
    get_cluster_reason: GetClusterReason = lambda kind, subject: "",
) -> str:
    """Return why an absent alert may still be true, or "" if it has ended.

    The ``key`` of a held change begins with its load balancer, not its id. ``addresses`` are the
    ones that had failed when it last fired; empty if they are not known, as after a restart.
    ``is_consequence`` is whether its incident is about something else, such as a provider.
    ``names`` are the load balancers of an outage.
    """
    if reason := get_cluster_reason(*key):
        return reason
    if not status.has_all_names:
        return _unchecked("names await their first evaluation")
    if get_reason := _REASON_BY_KIND.get(key.kind):
        return get_reason(status, key)
    if key.kind == Kind.PAUSED:
        return _pause_reason(status, key.subject, addresses)
    match entry_of(key.kind).scope:
        case "outage":
            return _outage_reason(status, names, addresses)
        case "zone":
            return _zone_reason(status, key)
        case "name" | "change":
            return _name_reason(status, key, addresses, is_consequence)
        case _:
            return ""


def may_serve_failure(view: LoadBalancerView, failed_addresses: Iterable[str]) -> bool:
    """Return whether one of an alert's failed addresses is still down, and may be in DNS."""
    addresses = {*view.down_since, *view.removed_down_since}.intersection(failed_addresses)
    return bool(addresses if view.published is None else addresses.intersection(view.published))


def has_recovered_for_now(view: LoadBalancerView, kind: str, severity: Severity) -> bool:
    """Return whether a name is free of the failure of an alert that its maintenance has ended."""
    if kind in (Kind.ALL_DOWN, Kind.UNSTABLE) and severity == "critical":
        return view.state in ("healthy", "degraded") and not view.has_outage
    return view.state == "healthy"


def _unchecked(obstacle: str) -> str:
    return f"cannot be checked while {obstacle}"


# ------------------------------------------------------------------- kinds with a rule of their own


def _steering_reason(status: ControllerStatus, key: AlertKey) -> str:
    view = status.steered.get(key.subject)
    if view is not None and view.state == "unverified" and not view.has_recovered:
        return _unchecked(f"the record of {key.subject} is unverified")
    return ""


def _declaration_reason(status: ControllerStatus, key: AlertKey) -> str:
    sources = {source for table in status.name_tables for source in table.sources}
    readable = sources.difference(status.unreadable_sources)
    if status.unreadable_sources and not any(map(key.is_in_source, readable)):
        return _unchecked("a discovery source is unreadable")
    return ""


def _agent_reason(status: ControllerStatus, key: AlertKey) -> str:
    if any(agent.name == key.subject and not agent.fresh for agent in status.agents):
        return _unchecked(f"agent {key.subject} is not reporting")
    return ""


def _quorum_reason(status: ControllerStatus) -> str:
    return _unchecked("too few agents are reporting") if lacks_quorum(status) else ""


def _instability_reason(status: ControllerStatus, key: AlertKey) -> str:
    """Return why failures could recur unnoticed. A new process has to count them again."""
    view = status.loadbalancers.get(key.subject)
    if view is None and any(o.target == key.subject for o in status.operator.overrides.values()):
        return ""
    if status.at.mono - status.started_mono < STABLE_AFTER_S:
        return "dnslb has not been running for long enough to rule out further failures"
    return _quorum_reason(status) if view is None else _unknown_name_reason(view)


def _site_reason(status: ControllerStatus, key: AlertKey) -> str:
    """Return a reason if a site has no healthy address, and may have one of unknown health."""
    name = key.subject
    if (site := next((site for site in status.sites if site.name == name), None)) is None:
        return _missing_names_reason(status)
    if site.counts.healthy:
        return ""
    views = (view for view in status.loadbalancers.values() if name in view.sites)
    endpoints = (endpoint for view in views for endpoint in view.endpoints)
    if any(e.counts_as == "unknown" and e.endpoint.site == name for e in endpoints):
        return _unchecked("the site's health is unknown")
    return ""


def _pause_reason(status: ControllerStatus, subject: str, addresses: frozenset[str]) -> str:
    """Return a reason if a pause lasts, and one of its failed addresses is not known to be up."""
    pause = status.operator.pauses.get("" if subject == "everything" else subject)
    if pause is None:
        return ""
    unhealthy = {
        endpoint.endpoint.address
        for view in status.loadbalancers.values()
        if view.healthy_count < view.total and pause in status.pauses_covering(view.zone, view.name)
        for endpoint in view.endpoints
        if endpoint.verdict.state != "up" and (endpoint.published or view.published is None)
    }
    if addresses:
        unhealthy &= addresses
    return STILL_IN_DNS if unhealthy else ""


def _certificate_reason(status: ControllerStatus, key: AlertKey) -> str:
    """The subject is a date for the servers' certificates, and a path for a client certificate."""
    is_about_servers = _DATE_RE.fullmatch(key.subject)
    return _responses_reason(status.loadbalancers.values()) if is_about_servers else ""


def _responses_reason(views: Iterable[LoadBalancerView]) -> str:
    """Return a reason if a website has no result yet. Among hundreds, that can take minutes."""
    if any(view.lacks_website_results for view in views):
        return _unchecked("the first website checks are running")
    return ""


_REASON_BY_KIND: dict[str, Callable[[ControllerStatus, AlertKey], str]] = {
    Kind.STEERING: _steering_reason,
    Kind.DECLARATION_REFUSED: _declaration_reason,
    Kind.AGENT_SUSPECT: _agent_reason,
    Kind.AGENT_SILENT: _agent_reason,
    # It is only a notice while the agents may be restarting.
    Kind.NO_QUORUM_OF_AGENTS: lambda status, _: _quorum_reason(status),
    Kind.UNSTABLE: _instability_reason,
    Kind.SITE_DOWN: _site_reason,
    Kind.SITE_DEGRADED: _site_reason,
    Kind.CERTIFICATE_EXPIRES: _certificate_reason,
    Kind.RESPONSE_STALE: lambda status, _: _responses_reason(status.loadbalancers.values()),
    Kind.RESPONSE_STATIC: lambda status, _: _responses_reason(status.loadbalancers.values()),
}


# -------------------------------------------------------------------------------------------- zones


def _zone_reason(status: ControllerStatus, key: AlertKey) -> str:
    zone = status.zones.get(key.name)
    if key.kind == Kind.ZONE_ERROR and zone is not None and zone.dormant_names:
        return _unchecked(f"unknown health suspends the change of {min(zone.dormant_names)}")
    if reason := _unread_reason(status, key.name, key.name):
        return reason
    return _missing_names_reason(status) if zone is None else ""


def _unread_reason(status: ControllerStatus, zone_name: str | None, name: str) -> str:
    """Return a reason if the leader has yet to find the zone of ``name``, or to read it."""
    zone = status.zones.get(zone_name or "")
    if zone is None and any(alert.kind == Kind.ZONE_UNKNOWN for alert in status.attention):
        return _unchecked(f"the zone lookup for {name} is failing")
    if zone is not None and zone.is_stale and status.lease is not None:  # Only the leader reads.
        return _unchecked(f"the current records of {zone.name} are unknown")
    return ""


def _missing_names_reason(status: ControllerStatus) -> str:
    return _unchecked("the leader's configuration lacks names") if status.missing_names else ""


# ------------------------------------------------------------------------------ names and addresses


def _name_reason(
    status: ControllerStatus, key: AlertKey, addresses: frozenset[str], is_consequence: bool
) -> str:
    entry = entry_of(key.kind)
    if key.subject == MORE and _depends_on_health(key.kind):
        return _quorum_reason(status)
    if (view := status.loadbalancers.get(key.name)) is None:
        # The name was removed, unless only this leader's configuration lacks it.
        return _missing_names_reason(status) if is_covered(key.name, status.missing_names) else ""
    if key.kind == Kind.FAILOVER_BLOCKED and 0 < view.healthy_count == view.total:
        return ""
    needs_records = entry.stops_failover and entry.topic != "health"
    if needs_records and (reason := _unread_reason(status, view.zone, view.name)):
        return reason
    if key.kind == Kind.DISAGREEMENT:
        return _frozen_reason(view) or _unknown_name_reason(view)
    if key.kind == Kind.VISITORS:
        return _responses_reason([view])
    if not _depends_on_health(key.kind):
        return ""
    # `all-down` replaces the other alerts about failed servers. An obstacle's incident still ends.
    is_outage = view.state == "down" and view.maintenance is None
    if is_outage and not (is_consequence and entry.stops_failover):
        return f"{view.name} is down"
    return _frozen_reason(view) or _health_reason(status, key.kind, view, addresses)


def _depends_on_health(kind: str) -> bool:
    is_outage_effect = Kind.OUTAGE.entry in entry_of(kind).causes
    return is_outage_effect or kind in (Kind.FAILOVER_BLOCKED, Kind.POSSIBLY_DOWN)


def _health_reason(
    status: ControllerStatus, kind: str, view: LoadBalancerView, addresses: frozenset[str]
) -> str:
    if not view.healthy_count:
        return _unknown_name_reason(view)
    if kind == Kind.ALL_DOWN or view.healthy_count == view.total:
        return ""
    is_unstable = any(one.address in view.down_since for one in view.repeated_failures)
    if kind == Kind.DEGRADED and is_unstable:
        return _REPORTED_ELSEWHERE
    if kind in (Kind.FAILOVER_BLOCKED, Kind.FAMILY_DOWN) and view.serves_unknown_ipv4:
        return _unchecked(f"the health of the IPv4 addresses of {view.name} is unknown")
    # A blocked failover without addresses was about a name of unknown health, which has ended.
    if not addresses and kind != Kind.FAILOVER_BLOCKED:
        suspects = (e for e in view.endpoints if e.verdict.downs or not e.published)
        addresses = frozenset(e.endpoint.address for e in suspects)
    # An address that has left DNS needs no failover.
    if entry_of(kind).stops_failover and view.published is not None:
        addresses = addresses.intersection(view.published)
    if not addresses:
        return ""
    # Only the leader reports a blocked failover while it leads.
    is_withheld = kind == Kind.FAILOVER_BLOCKED and status.lease is None
    down_addresses = (e.endpoint.address for e in view.endpoints if e.counts_as == "dead")
    if is_withheld and not addresses.isdisjoint(down_addresses):
        return STILL_IN_DNS
    return _unknown_address_reason(view, addresses)


def _outage_reason(
    status: ControllerStatus, names: Iterable[str], addresses: frozenset[str]
) -> str:
    for view in filter(None, map(status.loadbalancers.get, names)):
        if reason := _frozen_reason(view):
            return reason
        if view.state != "healthy" and (reason := _unknown_address_reason(view, addresses)):
            return reason
        # A follower's outage alert gives way to the leader's, which may have another subject.
        if any(down.address in addresses for down in view.down_addresses):
            return _REPORTED_ELSEWHERE
        if may_serve_failure(view, addresses):
            return STILL_IN_DNS
    return _quorum_reason(status)


def _frozen_reason(view: LoadBalancerView) -> str:
    return "" if view.frozen is None else _unchecked(f"dnslb is not updating {view.name}")


def _unknown_name_reason(view: LoadBalancerView) -> str:
    return _unchecked(f"the health of {view.name} is unknown") if view.state == "unknown" else ""


def _unknown_address_reason(view: LoadBalancerView, addresses: frozenset[str]) -> str:
    for endpoint in view.endpoints:
        address = endpoint.endpoint.address
        if address in addresses and endpoint.counts_as == "unknown":
            return _unchecked(f"the health of {endpoint_name(address)} is unknown")
    return ""
