"""Resolves the argument of a history query, which may name something that no longer exists."""

from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.views.status import ControllerStatus


def selected_addresses(subject: str, status: ControllerStatus) -> set[str]:
    """Return the servers that an argument selects, including an address that has been removed."""
    selector = normalize_selector(subject)
    views = (view for lb in status.loadbalancers.values() for view in lb.endpoints)
    return {selector, *(view.endpoint.address for view in views if view.matches_selector(selector))}
