"""Explains how long one broken website can go unnoticed on a server that hosts many names."""

import math

from dnslb.api.text import join_limited
from dnslb.model.balancers.auto_checks.expansion import with_auto_checks
from dnslb.model.balancers.auto_checks.rates import needs_turns
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.paced_urls import with_paced_urls

UNMENTIONED_INTERVAL_S_MAX = 60.0
ADDRESSES_SHOWN_MAX = 3


def describe_page_interval(lbs: tuple[LoadBalancer, ...]) -> str:
    """Return a note on the longest interval of a page check if that exceeds a minute, or ""."""
    lbs = with_paced_urls(with_auto_checks(lbs, {}, {}), {})
    checks = [check for lb in lbs for check in lb.endpoints if needs_turns(check.monitor)]
    interval_s = max((check.monitor.interval_s for check in checks), default=0.0)
    if interval_s <= UNMENTIONED_INTERVAL_S_MAX:
        return ""
    addresses = sorted({c.address for c in checks if c.monitor.interval_s == interval_s})
    return (
        f"{interval_s:g} s on {join_limited(addresses, ADDRESSES_SHOWN_MAX)}, so one broken "
        f"website can go unnoticed for up to {math.ceil(interval_s / 60)} minutes; ports are "
        "checked every second. To check an important name more often, give it interval = 15"
    )
