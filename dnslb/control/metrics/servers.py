"""Lists the servers that are out of service, with few enough series for any installation."""

from __future__ import annotations

import heapq
from collections import Counter

from dnslb.model.views.status import Status

SERVERS_MAX = 500


def unavailable_servers(status: Status) -> dict[tuple[str, str], int]:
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
