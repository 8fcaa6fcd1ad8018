"""Describes a name that serves IPv6 clients, but has no healthy address for IPv4 clients."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import rtype_of


class Ipv4Loss(NamedTuple):
    """The IPv4 addresses of such a name, by what makes them unavailable."""

    down: tuple[str, ...]
    forced_down: tuple[str, ...]
    awaiting_failback: tuple[str, ...]
    drained: tuple[str, ...]
    unknown: tuple[str, ...]
    """Those whose unknown health keeps them from replacing ``last_resorts``."""
    last_resorts: tuple[str, ...]
    """The failed or fallback addresses that are selected or published; empty without a record."""

    @property
    def is_planned(self) -> bool:
        """Whether drains alone are the cause."""
        return not (self.down or self.forced_down or self.awaiting_failback or self.unknown)


def only_ipv4(addresses: Iterable[str]) -> set[str]:
    """Return the IPv4 addresses among ``addresses``."""
    return {address for address in addresses if rtype_of(address) == "A"}


def has_only_ipv6(addresses: Iterable[str]) -> bool:
    """Return whether there are addresses, and all of them are IPv6 addresses."""
    return set(map(rtype_of, addresses)) == {"AAAA"}


def loses_ipv4(before: Iterable[str], after: Iterable[str]) -> bool:
    """Return whether a change of a name's addresses deletes its A record, and leaves only IPv6."""
    return "A" in map(rtype_of, before) and has_only_ipv6(after)


def describe_ipv4_effect(names_text: str, losses: Iterable[Ipv4Loss | None]) -> str:
    """Return what the ``losses`` of some names mean for their clients.

    A last resort may still work, as when a firewall blocks only the health checks.
    """
    if any(loss and loss.last_resorts for loss in losses):
        return f"IPv4 clients get no healthy endpoint of {names_text}"
    return f"IPv4 clients cannot reach {names_text}"


def describe_lost_names(names: Sequence[str]) -> str:
    """Return the warning that a command's preview and its reply give for these names."""
    return f"IPv4 clients lose {join_limited(names, 3)}: no address is left for the A record"
