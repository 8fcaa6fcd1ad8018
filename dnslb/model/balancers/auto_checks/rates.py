"""How often the websites of one server are checked, and how many of them stand for the server."""

import math
from collections.abc import Iterator, Mapping

from dnslb.model.balancers.auto_checks.kinds import is_paced_url, is_website_check
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import (
    Monitor,
)

PAGE_S = 10.0
"""Default interval and timeout of a page check. A page is slower and costlier than /healthz."""
FULL_RATE_NAMES_MAX = 10
"""The number of names on one server above which page checks are slowed down.

This keeps each agent at or below one page request per second and server.
"""
PAGE_INTERVAL_S_MAX = 3600.0
PAGE_INTERVALS_S = (*(PAGE_S * 2.0**doublings for doublings in range(9)), PAGE_INTERVAL_S_MAX)
"""The intervals of page checks. Each applies to twice as many names as the one before it."""
WEBSITE_REQUESTS_PER_S = 1 / 0.6
"""The rate of an agent's website checks of one address, with all their extra requests.

It is below mod_evasive's two in a second, and the 20 in 10 s of HAProxy's usual example.
"""
FIRST_CHECKS_S = 180.0
FIRST_CHECKS_PER_S_MAX = 10.0
"""The first checks of very many names are faster, to end within that time, up to this rate."""
INFREQUENT_PAGE_S = 20.0
"""From this interval on (over ten names on a server), no failover waits for a first check."""
SAMPLE_COUNT = 10
OUTAGE_COUNT = 7
"""A server's application has failed if this many of `SAMPLE_COUNT` websites have.

Some websites keep passing, so ten would rarely be reached. Five withdraws healthy websites.
"""
CONTRAST_COUNT = OUTAGE_COUNT - 1
"""How many of them another server must pass. The newest failure has no later pass yet."""


def is_infrequent_page_check(monitor: Monitor) -> bool:
    """Return whether ``monitor`` checks one of many websites, and its first result may be late."""
    is_page_check = is_website_check(monitor) or is_paced_url(monitor)
    return is_page_check and monitor.interval_s >= INFREQUENT_PAGE_S


def needs_turns(monitor: Monitor) -> bool:
    """Return whether each request of a check waits for the request budget of its address."""
    return is_website_check(monitor) or is_infrequent_page_check(monitor)


def first_checks_per_s(name_count: float) -> float:
    """Return the rate of an agent's first website checks of an address with that many names."""
    return min(max(name_count / FIRST_CHECKS_S, WEBSITE_REQUESTS_PER_S), FIRST_CHECKS_PER_S_MAX)


def page_check_interval_s(
    lb: LoadBalancer, server: EndpointSpec, name_counts: Mapping[str, int]
) -> float:
    interval_s = server.monitor.interval_s
    name_count = name_counts[server.address]
    if lb.has_own_interval or interval_s != PAGE_S or name_count <= FULL_RATE_NAMES_MAX:
        return interval_s
    return page_interval_s(name_count)


def page_interval_s(name_count: int) -> float:
    """Return the interval of the page checks of a server with more than `FULL_RATE_NAMES_MAX`.

    It grows in powers of two, so that adding a name rarely changes all checks of the server.
    """
    doublings = math.ceil(math.log2(name_count / FULL_RATE_NAMES_MAX))
    return PAGE_INTERVALS_S[min(doublings, len(PAGE_INTERVALS_S) - 1)]


def ids_at_other_page_intervals(monitor: Monitor) -> Iterator[str]:
    """Yield the ids that a page check has on members with fewer or more names, nearest first."""
    own_s = monitor.interval_s
    if not is_website_check(monitor) or own_s not in PAGE_INTERVALS_S:
        return
    other_intervals_s = (interval_s for interval_s in PAGE_INTERVALS_S if interval_s != own_s)
    for interval_s in sorted(
        other_intervals_s, key=lambda other_s: abs(math.log2(other_s / own_s))
    ):
        yield monitor.replace_unchecked(interval_s=interval_s).wire_id
