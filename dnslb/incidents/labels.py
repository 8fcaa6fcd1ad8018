"""Refers to an alert by its title and subject, in log lines and notifications."""

from collections.abc import Iterable

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_label, display_subject, has_change_id, outage_subject
from dnslb.model.operator_commands import subject_address
from dnslb.model.views.status import OUTAGE, ControllerStatus, StatusAlert


def label_of(alert: StatusAlert, lb: str | None = None) -> str:
    """Return an alert's title and subject; ``lb`` is the load balancer it concerns, if known."""
    facts = alert.facts
    subject = display_subject(alert.kind, alert.subject, facts.server)
    if alert.kind == OUTAGE:
        names = facts.names or ([lb] if lb else [])
        subject = facts.shown_subject or outage_subject(alert.subject, alert.severity, names)
        if facts.is_only_held and alert.severity == "critical":
            return alert_label(Kind.HELD_WITHDRAWAL, alert.severity, subject)
    elif lb and has_change_id(alert.kind):
        subject += f" for {lb}"
    elif facts.shown_subject not in ("", subject):
        subject = f"{subject} for {facts.shown_subject}" if facts.held_ids else facts.shown_subject
    return alert_label(alert.kind, alert.severity, subject)


def named_addresses(alerts: Iterable[StatusAlert], status: ControllerStatus) -> dict[str, str]:
    """Return the addresses of named servers that the alerts are about, with their names."""
    addresses: set[str] = set()
    for alert in alerts:
        facts = alert.facts
        if alert.kind in (OUTAGE, Kind.ALL_DOWN, Kind.FAMILY_DOWN, Kind.DEGRADED):
            names = facts.affected_names or facts.names or [alert.subject]
            views = filter(None, map(status.loadbalancers.get, names))
            addresses.update(down.address for view in views for down in view.down_addresses)
        else:
            addresses.update(facts.failed, [subject_address(alert.subject)])
    return {a: name for a, name in status.server_by_address.items() if a in addresses}


def with_shown_subject(alert: StatusAlert, status: ControllerStatus) -> StatusAlert:
    """Return an outage alert with what it is about in ``status``, for a later `label_of`.

    Its own subject is the address that failed first, which may have recovered or belong to only one
    of its names. Those names also include the ones that are only degraded.
    """
    if alert.kind != OUTAGE:
        return alert
    candidates = (status.loadbalancers.get(name) for name in alert.facts.names)
    views = [lb for lb in candidates if lb is not None and lb.down_addresses]
    if not views:
        return alert
    addrs = set.intersection(*({addr.address for addr in lb.down_addresses} for lb in views))
    if (address := alert.key.name) not in addrs:
        address = addrs.pop() if len(addrs) == 1 else ""
    lbs = []
    if alert.severity == "critical":
        lbs = [lb.name for lb in views if lb.state == "down" or lb.has_ipv4_outage]
    held_lbs = {change.key.name for change in status.changes if change.id in alert.facts.held_ids}
    subject = outage_subject(address, alert.severity, lbs or sorted(held_lbs) or alert.facts.names)
    return alert._replace(facts=alert.facts._replace(shown_subject=subject))
