"""Finds the load balancer and the addresses that an alert is about, for its log fields."""

from collections.abc import Iterable
from functools import cached_property

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.model.names import is_ip_address
from dnslb.model.views.status import OUTAGE, ChangeView, ControllerStatus, StatusAlert

ADDRESSES_MAX = 10


def _reports_failed_addresses(alert: StatusAlert) -> bool:
    """Return whether an alert is about one name's addresses that are down."""
    catalog_entry = entry_of(alert.kind)
    return catalog_entry.scope == "name" and Kind.OUTAGE.entry in catalog_entry.causes


class AlertSubjectResolver:
    """Maps each alert in a status to the load balancer and addresses that it concerns."""

    def __init__(self, status: ControllerStatus) -> None:
        self._status = status

    def fields(self, alert: StatusAlert) -> dict[str, str]:
        """Return the alert's ``lb`` and ``address`` log fields, where they apply.

        Addresses are comma-separated.
        """
        lb, addresses = self._lb_and_addresses(alert)
        log_fields = {"lb": lb, "address": ",".join(sorted(set(addresses))[:ADDRESSES_MAX])}
        return {name: value for name, value in log_fields.items() if value}

    def _lb_and_addresses(self, alert: StatusAlert) -> tuple[str, Iterable[str]]:
        status = self._status
        first_word = alert.key.name
        scope = entry_of(alert.kind).scope
        if scope == "change" and alert.subject in self._held_changes_by_id:
            change = self._held_changes_by_id[alert.subject]
            return change.key.name, set(change.before) ^ set(change.after)
        if scope == "override":
            return self._override_scope(alert.subject)
        if alert.kind == OUTAGE:
            return self._outage_lb_and_addrs(alert.subject, first_word)
        lb_view = status.loadbalancers.get(first_word)
        if lb_view is None or (first_word in status.zones and scope != "name"):
            return "", ()
        down_addresses = lb_view.down_addresses if _reports_failed_addresses(alert) else ()
        return lb_view.name, (down_address.address for down_address in down_addresses)

    def _outage_lb_and_addrs(self, subject: str, first_address: str) -> tuple[str, Iterable[str]]:
        """Return the load balancer (if only one is affected) and the address of an outage alert.

        An outage is named after the address that failed first, and may span many load balancers.
        Once that address has recovered, the addresses that are still down take its place.
        """
        dependent_alerts = (alert for alert in self._status.attention if alert.part_of == subject)
        lb_names = {alert.subject for alert in dependent_alerts if _reports_failed_addresses(alert)}
        is_single_lb = len(lb_names) == 1 and lb_names <= self._status.loadbalancers.keys()
        lbs = (self._status.loadbalancers.get(name) for name in lb_names)
        addrs = {addr.address for lb in lbs if lb is not None for addr in lb.down_addresses}
        addresses = addrs if addrs and first_address not in addrs else {first_address}
        return (lb_names.pop() if is_single_lb else ""), addresses

    def _override_scope(self, subject: str) -> tuple[str, Iterable[str]]:
        overrides = [o for o in self._status.operator.overrides.values() if o.endpoint == subject]
        lb_view = self._status.loadbalancers.get(overrides[0].lb) if overrides else None
        if lb_view is None:
            return "", ()
        lb = lb_view.name if len(overrides) == 1 else ""
        if is_ip_address(subject):
            return lb, [subject]
        return lb, (e.endpoint.address for e in lb_view.endpoints if e.override == overrides[0])

    @cached_property
    def _held_changes_by_id(self) -> dict[str, ChangeView]:
        return {change.id: change for change in self._status.changes if change.state == "held"}
