"""What a configuration may say, but hardly anybody means."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from typing import NamedTuple

from dnslb.model.loadbalancer import ANY_ADDRESS, LoadBalancer

_ONLY_HERE = frozenset({"127.0.0.1", "127.0.1.1", "::1", "0.0.0.0", "::"})
"""Nobody else reaches this machine by these. Debian gives the second one to the name of the host.
Whoever publishes another loopback address means it."""


class Pitfall(NamedTuple):
    """``kind``: that of the row in the status. ``mend``: what to write instead."""

    kind: str
    sentence: str
    mend: str


def pitfalls(
    lb: LoadBalancer, addresses: Iterable[str], names: Container[str]
) -> Iterator[Pitfall]:
    """``addresses``: those that are to be in DNS. ``names``: of all load balancers."""
    if address := next((one for one in addresses if one in _ONLY_HERE), None):
        yield Pitfall(
            "loopback-published",
            f"{lb.name} is published with {address}, which leads visitors to their own machines",
            "give each endpoint the address for visitors, such as "
            '{ monitor = "http://127.0.0.1:8080/", address = "192.0.2.1" }',
        )
    for source in lb.sources:
        place = source.place.removesuffix(".")
        published = [one.address for one in source.patterns if one.address != ANY_ADDRESS]
        if place in names and published:
            yield Pitfall(
                "circular-check",
                f"the check of {published[0]} for {lb.name} asks {place}, which dnslb publishes "
                "itself: any server that is in DNS may answer",
                f"write the server's own address instead of {place} in monitor",
            )
