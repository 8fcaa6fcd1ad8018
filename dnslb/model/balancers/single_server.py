"""Recognizes and describes the names that have only one server, and so cannot be drained."""

from collections.abc import Collection, Sequence

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import LoadBalancer


def has_no_other_server(lb: LoadBalancer, addresses: Collection[str]) -> bool:
    """Return whether a name lists only these addresses, and others of the same named servers.

    A discovery source without a result may have another server.
    """
    names = lb.server_by_address
    servers = {names.get(address, address) for address in addresses}
    listed = {names.get(address, address) for address in lb.addresses}
    return bool(listed) and listed <= servers and not lb.missing


def describe_single_server_names(names: Sequence[str], server: str) -> str:
    verb = "has" if len(names) == 1 else "have"
    return (
        f"{join_limited(names)} {verb} no other server, and will be down while {server} is stopped"
    )
