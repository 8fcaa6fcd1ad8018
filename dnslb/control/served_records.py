"""Determines which records clients get from DNS. No I/O.

The name servers' responses are used where they are known, and otherwise what dnslb wrote.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.control.client_impact import client_impact
from dnslb.control.steered_names import steered_messages
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.views.status import NO_PROVIDER, ControllerStatus, LoadBalancerView, ZoneView

LISTED_NAMES_MAX = 20


def served_dns_message(status: ControllerStatus) -> messages.Answers:
    """Summarize whether DNS serves what dnslb wrote, and which failed addresses it returns."""
    failed_in_dns = _failed_in_dns_message([*_failed_addresses_in_dns(status)])
    message: messages.Answers = {
        "dns": _dns_state(status),
        "dead_in_dns": failed_in_dns,
        "impact": client_impact(status, failed_in_dns),
        "asked_zones": sum(zone.unverified is None for zone in status.zones.values()),
    }
    if status.steered:
        message["steered"] = steered_messages(status, status.steered.values())
    return message


def _dns_state(status: ControllerStatus) -> messages.DnsState:
    if status.lease is None and not status.dry_run:
        return "unknown"
    if any(alert.kind == NO_PROVIDER for alert in status.attention):
        return "unknown"
    lbs = status.loadbalancers.values()
    zones = status.zones.values()
    is_written = not any(change.state in ("pending", "applying") for change in status.changes)
    if not (is_written and status.has_all_names) or any(lb.published is None for lb in lbs):
        return "unwritten"
    if any(zone.error is not None for zone in zones):
        return "unwritten"
    if any(zone.unverified is None and (zone.lagging or not zone.is_confirmed) for zone in zones):
        return "unanswered"
    return "unasked" if any(zone.unverified is not None for zone in zones) else "answered"


class _FailedAddresses(NamedTuple):
    """The failed addresses of one name that DNS still returns."""

    down_since_wall: float
    """When the first of these addresses failed."""
    name: str
    addresses: tuple[str, ...]
    is_observed: bool
    """Whether name servers were queried, as opposed to assuming that they serve what was written.
    """


def _failed_addresses_in_dns(status: ControllerStatus) -> Iterator[_FailedAddresses]:
    for lb in status.loadbalancers.values():
        if not (lb.down_since or lb.removed_down_since) or lb.is_unserved:
            continue
        down_since = {**lb.down_since, **lb.removed_down_since}
        if lb.maintenance:  # What it keeps as a last resort is part of the planned downtime.
            down_since = {a: wall for a, wall in down_since.items() if a not in lb.desired}
        zone = status.zones.get(lb.zone or "")
        addresses = [a for a in down_since if a in served_addresses(lb, rtype_of(a), zone)]
        if addresses:
            down_since_wall = min(down_since[address] for address in addresses)
            is_observed = bool(zone and zone.has_responding_server)
            yield _FailedAddresses(down_since_wall, lb.name, tuple(addresses), is_observed)


def served_addresses(lb: LoadBalancerView, rtype: str, zone: ZoneView | None) -> tuple[str, ...]:
    """Return the addresses that clients get: the provider's, unless a name server differs."""
    ips_by_rrset: Mapping[RRsetKey, tuple[str, ...]] = {} if zone is None else zone.served_ips
    written_values = (address for address in lb.published or () if rtype_of(address) == rtype)
    return ips_by_rrset.get(RRsetKey(lb.name, rtype), tuple(written_values))


def _failed_in_dns_message(failures: list[_FailedAddresses]) -> messages.DeadInDns:
    """Summarize the addresses that are down but still in DNS.

    If the name servers were seen to return some of them, only those are reported. Otherwise the
    summary is based on what dnslb wrote.
    """
    entries = sorted(failure for failure in failures if failure.is_observed) or sorted(failures)
    return {
        "addresses": len({address for failure in entries for address in failure.addresses}),
        "names": len(entries),
        "since": to_time(entries[0].down_since_wall) if entries else None,
        "observed": all(failure.is_observed for failure in entries),
        "of": [
            {
                "name": failure.name,
                "addresses": list(failure.addresses),
                "since": to_time(failure.down_since_wall),
            }
            for failure in entries[:LISTED_NAMES_MAX]
        ],
    }
