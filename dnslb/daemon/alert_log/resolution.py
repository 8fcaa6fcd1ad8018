"""Words the log line of an alert that has stopped firing without a recovery.

`dnslb.incidents.resolution` decides whether it has ended. This module finds the alert that took
over (`find_successor`), and explains an end that fixed nothing, like a rejection
(`still_true_reason`).
"""

from collections.abc import Container, Mapping

from dnslb.advice.config_warnings import LOCAL_ONLY_ADDRESSES
from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.daemon.alert_log.fields import AlertSubjectResolver
from dnslb.incidents.resolution import STILL_IN_DNS, may_serve_failure
from dnslb.incidents.root_causes import cause_chain, link_to_root_causes
from dnslb.model.views.status import (
    MORE,
    OUTAGE,
    SEVERITIES,
    ControllerStatus,
    StatusAlert,
)


class OutageRenameDetector:
    """Detects outage alerts whose subject changes from one status to the next.

    An outage is named after the failure that an instance saw first. The subject can therefore
    change whenever a follower switches between its own alert and the leader's.
    """

    def __init__(self) -> None:
        self._keys_by_failures: dict[frozenset[tuple[str, str]], AlertKey] = {}
        self._outage_keys: set[AlertKey] = set()

    def advance(self, status: ControllerStatus) -> list[tuple[AlertKey, AlertKey]]:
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


def _failures(outage: StatusAlert, status: ControllerStatus) -> frozenset[tuple[str, str]]:
    """Return the name and address of each failure in the load balancers that an outage lists."""
    views = filter(None, map(status.loadbalancers.get, outage.facts.names))
    return frozenset((lb.name, down.address) for lb in views for down in lb.down_addresses)


def find_successor(
    alert: StatusAlert, lb: str | None, older_keys: Container[AlertKey], status: ControllerStatus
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
    facts = alert.facts._replace(linked_to=None)
    unlinked = alert._replace(part_of=None, facts=facts)
    linked = link_to_root_causes([*alerts, unlinked], status.zones)[-1]
    root = cause_chain(linked, {other.key: other for other in alerts})[-1]
    return None if root is linked or root.part_of else root


def _topic(alert_kind: str) -> str:
    return entry_of(alert_kind).topic or alert_kind


def still_true_reason(
    alert: StatusAlert, fields: Mapping[str, str], status: ControllerStatus
) -> str | None:
    """Explain why an alert has ended although its text is still true, or return None."""
    if entry_of(alert.kind).event == "held" and alert.subject in status.operator.rejections:
        return "the change was rejected"
    is_configured = "lb" not in fields or fields["lb"] in status.loadbalancers
    if alert.kind == Kind.DROPPED and alert.subject in status.operator.rejections and is_configured:
        return "the change is not needed at the moment"
    lb = status.loadbalancers.get(alert.subject) if alert.kind == Kind.LOOPBACK_PUBLISHED else None
    if lb and any(e.endpoint.address in LOCAL_ONLY_ADDRESSES for e in lb.endpoints):
        return "the address is still configured, but is not in use now"
    lb = status.loadbalancers.get(alert.subject) if alert.kind == Kind.FAILOVER_BLOCKED else None
    if lb and may_serve_failure(lb, alert.facts.failed):
        return STILL_IN_DNS
    return None
