"""Tells a real recovery from the other ways in which an alert can end.

An alert is resolved only if its condition was evaluated and found to be false. It is not resolved
if another alert took over (`find_successor`), if the evidence for evaluating it is missing
(`missing_evidence`), or if the condition still holds (`still_true_reason`).
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping

from dnslb.advice.config_warnings import LOCAL_ONLY_ADDRESSES
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.daemon.alerting.log_fields import AlertSubjects
from dnslb.daemon.alerting.log_throttle import AlertKey
from dnslb.decide.status.alerts.root_causes import link_to_root_causes, root_causes_by_subject
from dnslb.model.views.status import MORE, OUTAGE, SEVERITIES, LoadBalancerView, Status, StatusAlert


def find_successor(
    alert: StatusAlert, lb: str | None, older_keys: Container[AlertKey], status: Status
) -> StatusAlert | None:
    """Return the alert that took over from an ended one, or None.

    A successor began when the alert ended, so it is not among ``older_keys``. It is either
    the alert's root cause, or about the same thing and at least as severe. ``lb`` is the load
    balancer that the ended alert was about, if any.
    """
    newer = [entry for entry in status.attention if (entry.kind, entry.subject) not in older_keys]
    subjects, rank = AlertSubjects(status), SEVERITIES.index
    for entry in newer:
        is_same_topic = _topic(entry.kind) == _topic(alert.kind) and entry.subject != MORE
        if not is_same_topic or rank(entry.severity) > rank(alert.severity):
            continue
        # The subject of a held change is an id, which changes whenever its addresses do.
        is_change = entry_of(alert.kind).scope == "change"
        if subjects.fields(entry).get("lb") == lb if is_change else entry.subject == alert.subject:
            return entry
    linked_alert = link_to_root_causes([*newer, alert._replace(part_of=None)], status.zones)[-1]
    return root_causes_by_subject(newer).get(linked_alert.part_of or "")


def _topic(kind: str) -> str:
    return entry_of(kind).topic or kind


def missing_evidence(alert: StatusAlert, context: Mapping[str, str], status: Status) -> str | None:
    """Explain why this status cannot tell whether an ended alert is still true, or return None.

    The text follows "cannot be checked while". ``context`` has the alert's ``lb`` and ``address``
    log fields.
    """
    entry = entry_of(alert.kind)
    if alert.kind in (OUTAGE, Kind.DISAGREEMENT, Kind.POSSIBLY_DOWN) or (
        Kind.OUTAGE.entry in entry.causes and entry.scope != "change"
    ):
        return _missing_health(alert, context, status)
    if alert.kind == Kind.AGENT_SUSPECT and any(
        agent.name == alert.subject and not agent.fresh for agent in status.agents
    ):
        return f"agent {alert.subject} is not reporting"
    view = status.loadbalancers.get(alert.subject) if alert.kind == Kind.NO_ZONE else None
    if (
        view
        and view.zone is None
        and any(entry.kind == Kind.ZONE_UNKNOWN for entry in status.attention)
    ):
        return f"the zone lookup for {view.name} is failing"
    return None


def _missing_health(alert: StatusAlert, context: Mapping[str, str], status: Status) -> str | None:
    addresses = context.get("address", "").split(",")
    for view in _views_of(alert, context, status):
        if view.frozen is not None:
            return f"dnslb is not updating {view.name}"
        if alert.kind == Kind.ALL_DOWN and view.unserved and view.living:
            continue  # Its state is unknown only because DNS does not serve its records.
        if alert.kind != OUTAGE and view.state == "unknown":
            return f"the health of {view.name} is unknown"
        for entry in view.endpoints if view.state != "healthy" else ():
            if entry.endpoint.address in addresses and entry.verdict.state == "unknown":
                return f"the health of {entry.endpoint.address.removesuffix('.')} is unknown"
    if any(entry.kind == Kind.NO_QUORUM_OF_AGENTS for entry in status.attention):
        return "too few agents are reporting"
    return None


def _views_of(
    alert: StatusAlert, context: Mapping[str, str], status: Status
) -> Iterator[LoadBalancerView]:
    """Yield the load balancers that an alert named, if they are still configured."""
    for name in dict.fromkeys([context.get("lb", ""), *(alert.facts.names if alert.facts else ())]):
        if name in status.loadbalancers:
            yield status.loadbalancers[name]


def still_true_reason(alert: StatusAlert, context: Mapping[str, str], status: Status) -> str | None:
    """Explain why an alert has ended although its text is still true, or return None."""
    if entry_of(alert.kind).event == "held" and alert.subject in status.operator.dropped:
        return "the change was rejected"
    is_configured = "lb" not in context or context["lb"] in status.loadbalancers
    if alert.kind == Kind.DROPPED and alert.subject in status.operator.dropped and is_configured:
        return "the change is not needed at the moment"
    view = (
        status.loadbalancers.get(alert.subject) if alert.kind == Kind.LOOPBACK_PUBLISHED else None
    )
    if view and any(entry.endpoint.address in LOCAL_ONLY_ADDRESSES for entry in view.endpoints):
        return "the address is still configured, but is not in use now"
    # A follower's outage alert gives way to the leader's, which may have another subject.
    addresses = context.get("address", "").split(",")
    for view in _views_of(alert, context, status) if alert.kind == OUTAGE else ():
        if any(entry.address in addresses for entry in view.down_addresses):
            return "the failure is now reported in another alert"
    return None
