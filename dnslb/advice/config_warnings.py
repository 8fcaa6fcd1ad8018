"""Warnings about configurations that are valid but almost certainly unintended."""

from collections.abc import Container, Iterable, Iterator
from typing import NamedTuple

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import and_more
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, LoadBalancer

LOCAL_ONLY_ADDRESSES = frozenset({"127.0.0.1", "127.0.1.1", "::1", "0.0.0.0", "::"})
"""Addresses at which no other machine can reach this one. Debian maps the host name to 127.0.1.1.

Any other loopback address is assumed to be published on purpose.
"""


class ConfigWarning(NamedTuple):
    """A warning about the configuration, with advice on how to fix it."""

    kind: Kind
    """The kind of the alert in the status."""
    sentence: str
    next_step: str
    """What to configure instead."""


def find_config_warnings(
    lb: LoadBalancer, addresses: Iterable[str], managed_names: Container[str]
) -> Iterator[ConfigWarning]:
    """Yield the configuration warnings for one load balancer.

    ``addresses`` are the addresses that it will publish; ``managed_names`` are the names of all
    load balancers.
    """
    if address := next((address for address in addresses if address in LOCAL_ONLY_ADDRESSES), None):
        yield ConfigWarning(
            Kind.LOOPBACK_PUBLISHED,
            f"{lb.name} is configured to publish {address}, which clients cannot reach",
            'write each endpoint as { monitor = "URL", address = "PUBLIC_IP" }',
        )
    unchecked_addresses = (
        e.address for e in lb.endpoints if lb.lacks_role_check(e.address, e.priority)
    )
    if lb.role is not None and (addrs := list(dict.fromkeys(unchecked_addresses))):
        more_suffix = and_more(len(addrs) - 1)
        yield ConfigWarning(
            Kind.ROLE_UNCHECKED,
            f'{lb.name} requires role = "{lb.role}", but no check verifies the role of '
            f"{addrs[0]}{more_suffix}. Such an address is withdrawn if its check fails, but never "
            "added to DNS",
            "give each address a redis:// check, or remove role",
        )
    for source in lb.sources:
        host = source.place.removesuffix(".")
        source_addrs = [p.address for p in source.patterns if p.address != ANY_ADDRESS]
        if host in managed_names and source_addrs:
            yield ConfigWarning(
                Kind.CIRCULAR_CHECK,
                f"the health check of {source_addrs[0]} for {lb.name} may reach the wrong server, "
                f"because it connects to {host}, whose DNS records dnslb itself changes",
                f"set monitor to the server's own address instead of {host}",
            )
