"""Failover restrictions for names behind a DNS service's proxy (Cloudflare). No I/O.

The name servers return the proxy's addresses for such a name. Its records hold the addresses of the
origin servers, which must stay hidden.
"""

import ipaddress
from collections.abc import Iterable

from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import is_cname_target
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey

PROXY_SETTLE_S = 10
"""The time allowed for a confirmed change to reach all of the proxy's servers.

Cloudflare publishes no upper limit.
"""
_PRIVATE_NETWORKS = tuple(
    ipaddress.ip_network(network)
    for network in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "127.0.0.0/8", "fc00::/7")
)
"""Private networks. Cloudflare rejects a proxied record with an address in them (error 9003)."""


def find_proxy_blockers(proxied_lbs: Iterable[LoadBalancer]) -> dict[RRsetKey, Blocker]:
    """Return the configuration problems that would block a failover of these proxied names."""
    blockers: dict[RRsetKey, Blocker] = {}
    for lb in proxied_lbs:
        if lb.policy.when_all_down == "none":
            blockers |= {RRsetKey(lb.name, t): last_record_blocker(lb.name) for t in lb.rtypes}
        for address in filter(_is_private, (*lb.addresses, *lb.policy.fallback)):
            blockers[RRsetKey(lb.name, rtype_of(address))] = Blocker(
                "the record is proxied, and the provider's proxy does not accept the private "
                f"address {address}",
                "configure the public address of that endpoint, or turn the proxy off",
            )
    return blockers


def _is_private(address: str) -> bool:
    if is_cname_target(address):
        return False
    ip = ipaddress.ip_address(address)
    return any(ip in network for network in _PRIVATE_NETWORKS)


def last_record_blocker(name: str) -> Blocker:
    """Return the blocker for deleting a proxied name's last record and its proxy setting."""
    return Blocker(
        f"dnslb does not remove the last record of {name}, because its proxy setting would be "
        "lost. A record created later could then be unproxied and expose the origin server",
        'set when-all-down to a value other than "none" for this name',
    )
