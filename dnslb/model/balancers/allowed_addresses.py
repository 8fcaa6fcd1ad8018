"""Decides which addresses a team's declaration may have dnslb check or publish."""

from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.caches import clearable_cache

_BROADCAST = IPv4Address("255.255.255.255")


def target_problem(target: Target, networks: tuple[str, ...]) -> str:
    """Return why a resolved target is refused, as a clause, or "".

    No ``networks`` allow all but loopback addresses, which need a network such as 127.0.0.0/8.
    """
    return _address_problem(target.host, networks) or _address_problem(target.dns_value, networks)


@clearable_cache(65_536)
def _address_problem(text: str, networks: tuple[str, ...]) -> str:
    address = ip_address(text)
    if isinstance(address, IPv6Address):
        # A connection to ::ffff:192.0.2.1 reaches 192.0.2.1.
        address = address.ipv4_mapped or address
    if address.is_multicast:
        return f"{text} is a multicast address"
    if address == _BROADCAST:
        return f"{text} is the broadcast address"
    if address.is_link_local:
        return f"{text} is a link-local address"
    if address.is_unspecified:
        return f"{text} is the unspecified address"
    own_networks = [network for network in map(_parse_network, networks) if address in network]
    if address.is_loopback and not any(network.is_loopback for network in own_networks):
        return f"{text} is a loopback address that the table's networks do not list"
    if networks and not own_networks:
        return f"{text} is outside the table's networks"
    return ""


_parse_network = lru_cache(maxsize=4096)(ip_network)
