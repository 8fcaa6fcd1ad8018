"""A provider that joins a zone must not publish a server that an operator has taken out.

So a name of which nothing is ours yet begins with the drains and force-downs that the same
servers have under this name at other providers, also at those that have left. In another view, a
server has the same check and may have another address. A name that returns by a reload gets those
that were given while it was away.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable
from dataclasses import replace

from dnslb.errors import InvalidValue
from dnslb.model.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.names import plain_name
from dnslb.model.operator import OperatorState, Override, plain_id
from dnslb.model.settings import Settings
from dnslb.model.sites import to_subject


class Newcomers:
    """The lease holder calls `look` in each pass, and stores what is `lacking`. That begins before
    the zone of a new name is read, so it is stored before the first write there."""

    def __init__(self) -> None:
        self._settings: Settings | None = None
        self._loads = 0
        self._left_wall: dict[str, float] = {}
        """Our names that are not configured, and since when that is known."""
        self._due: dict[tuple[str, str], Override] = {}

    def look(
        self,
        settings: Settings,
        loads: int,
        operator: OperatorState,
        owned_names: Callable[[], set[str]],
        wall: float,
    ) -> None:
        """``loads``: how often the decisions were loaded from the store."""
        if settings is self._settings and loads == self._loads:
            return
        owned, left_wall = owned_names(), self._left_wall
        known = {} if self._settings is None else self._settings.by_name
        self._left_wall = {
            name: left_wall.get(name, wall if name in known else -math.inf)
            for name in owned - settings.by_name.keys()
        }
        # What a name that has returned still lacks is not found a second time.
        self._due = {key: order for key, order in self._due.items() if key[0] in settings.by_name}
        self._settings, self._loads = settings, loads
        by_name: dict[str, list[Override]] = {}
        for order in operator.overrides.values():
            if order.kind != "force-up":
                by_name.setdefault(plain_name(order.lb), []).append(order)
        if not by_name:
            return
        for lb in settings.loadbalancers:
            since_wall = left_wall.get(lb.name, math.inf) if lb.name in owned else -math.inf
            given = by_name.get(plain_name(lb.name), ())
            if orders := [order for order in given if order.created_wall >= since_wall]:
                self._due |= _at_other_addresses(lb, orders, settings)
                subjects = _subjects(lb)
                self._due |= {(lb.name, o.endpoint): o for o in orders if o.endpoint in subjects}

    def lacking(self, operator: OperatorState) -> tuple[Override, ...]:
        """Until they are in ``operator``, or the orders that they are copies of have ended."""
        orders = operator.overrides
        self._due = {k: o for k, o in self._due.items() if k not in orders and o.key in orders}
        return tuple(
            replace(orders[o.key], lb=lb, endpoint=subject)
            for (lb, subject), o in self._due.items()
        )


def _at_other_addresses(
    lb: LoadBalancer, orders: list[Override], settings: Settings
) -> dict[tuple[str, str], Override]:
    """The orders for endpoints of ``lb`` whose check has another address where the order is."""
    ours: dict[str, list[str]] = {}
    for one in lb.endpoints:
        ours.setdefault(one.label, []).append(one.id)
    subjects = _subjects(lb)
    theirs = {
        name: _subjects(settings.by_name[name])
        for name in {order.lb for order in orders} & settings.by_name.keys()
    }
    due: dict[tuple[str, str], Override] = {}
    for order in orders:
        there = theirs.get(order.lb, {order.endpoint})
        if order.lb == lb.name or order.endpoint in subjects or order.endpoint not in there:
            continue
        with contextlib.suppress(InvalidValue):  # An order on a site or a plain address.
            alike = ours.get(Endpoint.from_id(order.endpoint).label, ())
            due |= {(lb.name, id_): order for id_ in alike if id_ not in there}
    return due


def _subjects(lb: LoadBalancer) -> set[str]:
    """All that an order can be given on."""
    return {
        subject
        for one in lb.endpoints
        for subject in (one.id, plain_id(one.address), to_subject(one.site))
    }
