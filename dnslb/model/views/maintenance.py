"""Answers whether a name is in maintenance, and why, from the stored windows.

A window's subject is the name as it appears in DNS, so it covers that name at every provider.
"""

from collections.abc import Iterable
from dataclasses import replace

from dnslb.api.labels import InvalidLabel, has_labels, parse_selector
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.names import parse_qualified_name, plain_name
from dnslb.model.operator_commands import LABEL_PREFIX, OperatorState
from dnslb.model.windows import Window


def maintenance_windows(operator: OperatorState, name: str, now_wall: float) -> list[Window]:
    """Return a load balancer's active and future windows, in the order of their start."""
    windows = operator.maintenance_by_name.get(plain_name(name), ())
    return [window for window in windows if not window.has_ended(now_wall)]


def active_maintenance(operator: OperatorState, name: str, now_wall: float) -> Window | None:
    """Return a load balancer's maintenance at this time, or None if it has none.

    Of several active windows, that is the one that ends last. Its end is extended through the
    windows that follow without a gap, so that it is when the name's alerts apply again.
    """
    if not operator.windows:
        return None
    windows = maintenance_windows(operator, name, now_wall)
    active = (window for window in windows if window.is_active(now_wall))
    window = max(active, key=lambda window: window.end_wall, default=None)
    return None if window is None else _extended(window, windows)


def next_maintenance(operator: OperatorState, name: str, now_wall: float) -> Window | None:
    """Return a load balancer's first window that has not started, or None."""
    if not operator.windows:
        return None
    windows = maintenance_windows(operator, name, now_wall)
    return next((window for window in windows if window.start_wall > now_wall), None)


def selects_name(subjects: Iterable[str], lb: LoadBalancer) -> bool:
    """Return whether a maintenance command's subjects select a load balancer."""
    return any(_selects(subject, lb) for subject in subjects)


def _selects(subject: str, lb: LoadBalancer) -> bool:
    try:
        if subject.startswith(LABEL_PREFIX):
            return has_labels(lb.labels, parse_selector(subject.removeprefix(LABEL_PREFIX)))
        return plain_name(parse_qualified_name(subject)) == plain_name(lb.name)
    except InvalidLabel, InvalidValue:
        return False  # The controller refuses the command, and says why.


def _extended(window: Window, sorted_windows: Iterable[Window]) -> Window:
    for other in sorted_windows:
        if other.start_wall <= window.end_wall < other.end_wall:
            window = replace(window, end_wall=other.end_wall)
    return window
