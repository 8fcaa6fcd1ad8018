"""Tells a real recovery from the other ways in which an alert can end.

An alert is resolved only if its condition was evaluated and found to be false. It is not resolved
if another alert took over (`find_successor`), if the evidence for evaluating it is missing
(`missing_evidence`), or if the condition still holds (`still_true_reason`).
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping

from dnslb.advice.config_warnings import LOCAL_ONLY_ADDRESSES
from dnslb.alerts.recovery import is_site_unknown
from dnslb.alerts.root_causes import cause_chain, link_to_root_causes
from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.daemon.alerting.log_fields import AlertSubjectResolver
from dnslb.model.views.status import (
    MORE,
    NO_FACTS,
    OUTAGE,
    SEVERITIES,
    LoadBalancerView,
    Status,
    StatusAlert,
)

_STILL_IN_DNS = "the failed address is not known to have left DNS"


class OutageRenameDetector:
    """Detects outage alerts whose subject changes from one status to the next.

    An outage is named after the failure that an instance saw first. The subject can therefore
    change whenever a follower switches between its own alert and the leader's.
    """

    def __init__(self) -> None:
        self._keys_by_failures: dict[frozenset[tuple[str, str]], AlertKey] = {}
        self._outage_keys: set[AlertKey] = set()

    def advance(self, status: Status) -> list[tuple[AlertKey, AlertKey]]:
        """Return the old and the new key of each outage that was renamed since the last call."""
        outages = [alert for alert in status.attention if alert.kind == OUTAGE]
        old_keys_by_failures = self._keys_by_failures
        keys = {outage.key for outage in outages}
        ended_keys = self._outage_keys - keys
        new_keys = keys - self._outage_keys
        self._outage_keys = keys
        # Of several outages with the same names, the most urgent one counts. It is listed first.
        self._keys_by_failures = {_failures(a, status): a.key for a in reversed(outages)}
        return [
            (old_keys_by_failures[failures], key)
            for failures, key in self._keys_by_failures.items()
            if failures and key in new_keys and old_keys_by_failures.get(failures) in ended_keys
        ]


def _failures(outage: StatusAlert, status: Status) -> frozenset[tuple[str, str]]:
    """Return the name and address of each failure in the load balancers that an outage lists."""
    views = _affected_lb_views(outage, {}, status)
    return frozenset((lb.name, down.address) for lb in views for down in lb.down_addresses)


def find_successor(
    alert: StatusAlert, lb: str | None, older_keys: Container[AlertKey], status: Status
) -> StatusAlert | None:
    """Return the alert that took over from an ended one, or None.

    A successor began when the alert ended, so it is not among ``older_keys``. It is either
    the alert's root cause, or about the same thing and at least as severe. ``lb`` is the load
    balancer that the ended alert was about, if any.
    """
    alerts = [a for a in status.attention if a.key not in older_keys]
    subjects = AlertSubjectResolver(status)
    severity_rank = SEVERITIES.index
    for other in alerts:
        is_same_topic = _topic(other.kind) == _topic(alert.kind) and other.subject != MORE
        if not is_same_topic or severity_rank(other.severity) > severity_rank(alert.severity):
            continue
        # The subject of a held change is an id, which changes whenever its addresses do.
        is_change = entry_of(alert.kind).scope == "change"
        if subjects.fields(other).get("lb") == lb if is_change else other.subject == alert.subject:
            return other
    facts = (alert.facts or NO_FACTS)._replace(linked_to=None)
    unlinked = alert._replace(part_of=None, facts=facts)
    linked = link_to_root_causes([*alerts, unlinked], status.zones)[-1]
    root = cause_chain(linked, {other.key: other for other in alerts})[-1]
    return None if root is linked or root.part_of else root


def _topic(alert_kind: str) -> str:
    return entry_of(alert_kind).topic or alert_kind


def missing_evidence(alert: StatusAlert, fields: Mapping[str, str], status: Status) -> str | None:
    """Explain why this status cannot tell whether an ended alert is still true, or return None.

    The text follows "cannot be checked while". ``fields`` has the alert's ``lb`` and ``address``
    log fields.
    """
    catalog_entry = entry_of(alert.kind)
    if alert.kind == Kind.SITE_DOWN and is_site_unknown(status, alert.subject):
        return "the site's health is unknown"
    if alert.kind in (OUTAGE, Kind.DISAGREEMENT, Kind.POSSIBLY_DOWN) or (
        Kind.OUTAGE.entry in catalog_entry.causes and catalog_entry.scope != "change"
    ):
        return _no_health_reason(alert, fields, status)
    if alert.kind == Kind.AGENT_SUSPECT and any(
        agent.name == alert.subject and not agent.fresh for agent in status.agents
    ):
        return f"agent {alert.subject} is not reporting"
    zone = status.zones.get(alert.subject) if alert.kind == Kind.ZONE_ERROR else None
    if zone and zone.dormant_names:
        return f"unknown health suspends the change of {min(zone.dormant_names)}"
    lb_view = status.loadbalancers.get(alert.subject) if alert.kind == Kind.NO_ZONE else None
    if lb_view and lb_view.zone is None and _is_firing(status, Kind.ZONE_UNKNOWN):
        return f"the zone lookup for {lb_view.name} is failing"
    return None


def _is_firing(status: Status, kind: Kind) -> bool:
    return any(alert.kind == kind for alert in status.attention)


def _no_health_reason(alert: StatusAlert, fields: Mapping[str, str], status: Status) -> str | None:
    addresses = fields.get("address", "").split(",")
    for lb_view in _affected_lb_views(alert, fields, status):
        if lb_view.frozen is not None:
            return f"dnslb is not updating {lb_view.name}"
        if alert.kind == Kind.ALL_DOWN and lb_view.is_unserved and lb_view.living:
            continue  # Its state is unknown only because DNS does not serve its records.
        if alert.kind != OUTAGE and lb_view.state == "unknown":
            return f"the health of {lb_view.name} is unknown"
        for endpoint in lb_view.endpoints if lb_view.state != "healthy" else ():
            if endpoint.endpoint.address in addresses and endpoint.verdict.state == "unknown":
                return f"the health of {endpoint.endpoint.address.removesuffix('.')} is unknown"
    if _is_firing(status, Kind.NO_QUORUM_OF_AGENTS):
        return "too few agents are reporting"
    return None


def _affected_lb_views(
    alert: StatusAlert, fields: Mapping[str, str], status: Status
) -> Iterator[LoadBalancerView]:
    """Yield the load balancers that an alert named, if they are still configured."""
    for name in dict.fromkeys([fields.get("lb", ""), *(alert.facts.names if alert.facts else ())]):
        if name in status.loadbalancers:
            yield status.loadbalancers[name]


def still_true_reason(alert: StatusAlert, fields: Mapping[str, str], status: Status) -> str | None:
    """Explain why an alert has ended although its text is still true, or return None."""
    if entry_of(alert.kind).event == "held" and alert.subject in status.operator.dropped:
        return "the change was rejected"
    is_configured = "lb" not in fields or fields["lb"] in status.loadbalancers
    if alert.kind == Kind.DROPPED and alert.subject in status.operator.dropped and is_configured:
        return "the change is not needed at the moment"
    lb = status.loadbalancers.get(alert.subject) if alert.kind == Kind.LOOPBACK_PUBLISHED else None
    if lb and any(e.endpoint.address in LOCAL_ONLY_ADDRESSES for e in lb.endpoints):
        return "the address is still configured, but is not in use now"
    lb = status.loadbalancers.get(alert.subject) if alert.kind == Kind.FAILOVER_BLOCKED else None
    if lb and _may_serve_failure(lb, alert.facts.failed if alert.facts else ()):
        return _STILL_IN_DNS
    # A follower's outage alert gives way to the leader's, which may have another subject.
    addresses = fields.get("address", "").split(",")
    for lb in _affected_lb_views(alert, fields, status) if alert.kind == OUTAGE else ():
        if any(down_address.address in addresses for down_address in lb.down_addresses):
            return "the failure is now reported in another alert"
        if _may_serve_failure(lb, addresses):
            return _STILL_IN_DNS
    return None


def _may_serve_failure(lb: LoadBalancerView, failed_addresses: Iterable[str]) -> bool:
    """Return whether one of an alert's failed addresses is still down, and may be in DNS."""
    down_addresses = lb.down_since.keys() | lb.removed_down_since.keys()
    addresses = down_addresses.intersection(failed_addresses)
    return bool(addresses if lb.published is None else addresses.intersection(lb.published))
