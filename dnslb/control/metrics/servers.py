"""Describes the servers for /metrics, with few enough series for any installation."""

import heapq
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache
from typing import NamedTuple

import trio

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.api.servers import SORT_KEYS, ServerUse, summarize_server
from dnslb.control.servers import server_use, unstable_alerts
from dnslb.model.views.status import ControllerStatus, LoadBalancerView

SERVERS_MAX = 500
_ENDPOINT_STATES = ("up", "down", "unknown", "drained", "spare")
_ITEMS_PER_STEP = 300


class ServerFigures(NamedTuple):
    """The rows of ``dnslbctl servers``, and the endpoint states that they are based on."""

    by_label: Mapping[str, messages.Server]
    """Up to `SERVERS_MAX` servers: those in the worst state, and then those in the most names."""
    endpoint_counts: Mapping[str, int]
    """The number of endpoints in each state, on all servers."""


NO_SERVERS = ServerFigures({}, {})


class ServerFiguresCache:
    """Computes the figures in small steps, and only if a load balancer or an alert has changed."""

    def __init__(self) -> None:
        self._inputs: object = None
        self._figures = NO_SERVERS

    async def get(self, status: ControllerStatus) -> ServerFigures:
        if not status.has_all_names:
            return NO_SERVERS
        # Views compare by identity.
        inputs = [*status.loadbalancers.values()], unstable_alerts(status)
        if inputs != self._inputs:
            self._figures = await _compute_figures(*inputs)
            self._inputs = inputs
        return self._figures


async def _compute_figures(
    lbs: Sequence[LoadBalancerView], alerts: Mapping[str, messages.Attention]
) -> ServerFigures:
    uses_by_address: dict[str, list[ServerUse]] = {}
    endpoint_counts = dict.fromkeys(_ENDPOINT_STATES, 0)
    format_time = cache(to_time)
    pairs = ((lb, view) for lb in lbs for view in lb.endpoints)
    for index, (lb, view) in enumerate(pairs):
        use = server_use(lb, view, format_time)
        uses_by_address.setdefault(view.endpoint.address, []).append(use)
        endpoint_counts["spare" if use.is_spare else use.condition] += 1
        if index % _ITEMS_PER_STEP == 0:
            await trio.lowlevel.checkpoint()
    servers = []
    for index, (address, uses) in enumerate(uses_by_address.items()):
        servers.append(summarize_server(address, uses, alerts.get(address)))
        if index % _ITEMS_PER_STEP == 0 or len(uses) > _ITEMS_PER_STEP:
            await trio.lowlevel.checkpoint()
    kept = heapq.nsmallest(
        SERVERS_MAX, servers, key=lambda s: (SORT_KEYS["state"](s), -s["names"], s["address"])
    )
    return ServerFigures({s["address"].removesuffix("."): s for s in kept}, endpoint_counts)


def unavailable_servers(status: ControllerStatus) -> dict[tuple[str, str], int]:
    """Return 1 for each server that is down, drained or forced down, by server and state.

    Beyond `SERVERS_MAX`, those in the most load balancers are kept. Ties are broken by name, so
    that each scrape and each member selects the same ones.
    """
    tally = Counter(
        (down_address.address.removesuffix("."), "down")
        for lb in status.loadbalancers.values()
        for down_address in lb.down_addresses
    )
    tally.update(
        (override.target.removesuffix("."), override.kind)
        for override in status.operator.overrides.values()
        if override.kind != "force-up" and (override.lb or override.site)
    )
    return dict.fromkeys(heapq.nsmallest(SERVERS_MAX, tally, key=lambda key: (-tally[key], key)), 1)
