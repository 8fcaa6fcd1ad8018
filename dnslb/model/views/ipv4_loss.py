"""Describes a name that has AAAA records but no A record, so that IPv4 clients cannot reach it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import rtype_of


class Ipv4Loss(NamedTuple):
    """The IPv4 addresses of such a name, by what keeps them out of DNS."""

    down: tuple[str, ...]
    forced_down: tuple[str, ...]
    awaiting_failback: tuple[str, ...]
    drained: tuple[str, ...]

    @property
    def is_planned(self) -> bool:
        """Whether drains alone are the cause."""
        return not (self.down or self.forced_down or self.awaiting_failback)


def has_only_ipv6(addresses: Iterable[str]) -> bool:
    """Return whether there are addresses, and all of them are IPv6 addresses."""
    return set(map(rtype_of, addresses)) == {"AAAA"}


def loses_ipv4(before: Iterable[str], after: Iterable[str]) -> bool:
    """Return whether a change of a name's addresses deletes its A record, and leaves only IPv6."""
    return "A" in map(rtype_of, before) and has_only_ipv6(after)


def describe_lost_names(names: Sequence[str]) -> str:
    """Return the warning that a command's preview and its reply give for these names."""
    return f"IPv4 clients lose {join_limited(names, 3)}: no address is left for the A record"
