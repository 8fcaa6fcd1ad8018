"""Finds the items of `docs/go-live.md` that a configuration still lacks.

They are advice rather than warnings, because each can be left out on purpose.
"""

from collections.abc import Iterator

from dnslb.api.text import join_limited
from dnslb.config.config import Config
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.names import plain_name

NAMES_SHOWN_MAX = 3


def go_live_lines(config: Config) -> list[str]:
    """Return a heading and a line for each missing item, or nothing if none is missing."""
    items = list(_missing_items(config)) if config.lbs_and_templates else []
    if not items:
        return []
    return ["before you go live (see docs/go-live.md):", *(f"  {item}" for item in items)]


def _missing_items(config: Config) -> Iterator[str]:
    if config.notify is None or not config.notify.sends_alerts:
        yield "add a receiver to [notify], unless Prometheus sends dnslb's alerts"
    if config.notify is None or config.notify.heartbeat is None:
        yield "set heartbeat in [notify], unless your monitoring notices when dnslb is down"
    unpaired_lbs = filter(_has_unpaired_addresses, config.loadbalancers)
    if names := list(dict.fromkeys(plain_name(lb.name) for lb in unpaired_lbs)):
        yield (
            "list each machine's IPv4 and IPv6 addresses together in [servers], for "
            f"{join_limited(names, NAMES_SHOWN_MAX)}"
        )


def _has_unpaired_addresses(lb: LoadBalancer) -> bool:
    """Return whether a dual-stack name has an IPv6 address that belongs to no named server."""
    ipv6_addresses = [address for address in lb.addresses if ":" in address]
    is_dual_stack = len(ipv6_addresses) < len(lb.addresses)
    return is_dual_stack and any(address not in lb.server_by_address for address in ipv6_addresses)
