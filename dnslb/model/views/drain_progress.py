"""Whether a drain can be judged yet, how far it has come, and which addresses are drained."""

from collections.abc import Iterable
from typing import NamedTuple

from dnslb.model.operator_commands import OperatorState
from dnslb.model.views.removed_addresses import RemovedRecord
from dnslb.model.views.status import ControllerStatus, EndpointView, LoadBalancerView


class DrainProgress(NamedTuple):
    """The facts that decide whether clients may still get a drained or removed address."""

    blocker: str = ""
    """Why clients get the address, or may get it again at any time; "" if they do not."""
    pending: str = ""
    """What dnslb is waiting for, other than the TTL; "" if nothing."""
    cached_s: float | None = None
    """For how much longer resolvers may return the address; None if that is not known."""
    doubt: str = ""
    """What dnslb cannot verify, however long it waits; "" if nothing."""
    removed: tuple[RemovedRecord, ...] = ()
    """The address's records, if no name lists it any more."""
    pending_subject: str = ""
    """The address or CNAME target as ``pending`` spells it; "" if that does not name it."""


def is_drained(view: EndpointView, operator: OperatorState) -> bool:
    """Return whether an operator or a cordon drains the endpoint, alone or with its site."""
    override = view.override
    if override is None or override.kind == "force-up":
        return False
    # A drain may lie beneath a force-down.
    stack = operator.stacks.get((override.lb, override.target), ())
    return any(entry.kind == "drain" for entry in (override, *stack))


def has_first_results(status: ControllerStatus, selector: str) -> bool:
    """Return whether no name that ``selector`` may select still awaits its first check results."""
    new_views = (view for view in status.loadbalancers.values() if view.awaits_new_addresses)
    return status.gate is None and not _selects_any(selector, new_views)


def awaits_website_checks(status: ControllerStatus, selector: str) -> bool:
    """Return whether a selected name is unknown only until its first website checks get a turn."""
    views = status.loadbalancers.values()
    queued_views = (view for view in views if view.awaits_new_addresses and view.awaits_page_checks)
    return _selects_any(selector, queued_views)


def _selects_any(selector: str, views: Iterable[LoadBalancerView]) -> bool:
    return any(e.matches_selector(selector) for view in views for e in view.endpoints)
