"""Withdraws or reports the IPv6 addresses that may be on a failed server (`votes.md` 4.16).

An *unpaired* address cannot be checked, and belongs to no named server. It may be on the same
machine as any IPv4 address that has its priority, site and host name, unless ``[servers]`` gives
that machine another IPv6 address. These are its *possible owners*.

While a possible owner is unhealthy and another IPv4 address is healthy, there are two cases:

- The owner responds with an error, and the IPv6 addresses are enough for each owner to have one.
  One of them then fails too, and most clients prefer it, so all leave DNS. Clients use IPv4, also
  behind NAT64, and only those without any way to reach IPv4 lose the name.
- Otherwise they may all work, because only IPv4 has failed, or the server has no IPv6. They stay
  in DNS as *suspects*, which raises a critical alert.

Failed owners do not count if as many IPv6 addresses are drained or forced down.

An address returns when all possible owners have recovered, if it has been in DNS before. As with
a named server, an up vote keeps it from leaving, and a down vote keeps it from returning.
"""

from collections.abc import Collection, Sequence

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.grouping import group_by


def follow_possible_owners(
    candidates: Sequence[AddressCandidate],
    unpaired: Collection[str],
    health: BalancerHealth,
    context: EvaluationContext,
) -> list[AddressCandidate]:
    """Return the candidates, with the state of each unpaired address adjusted to its owners."""
    if not any(c.is_ipv4 and c.state == "healthy" for c in candidates):
        return list(candidates)
    indexes = {e.address: [health.indexes[p] for p in e.positions] for e in health.addresses}
    votes = context.votes
    by_address = {c.address: c for c in candidates}
    for group in _groups(candidates, health.lb):
        owners = _relevant_owners(group, health)
        failed = [c for c in owners if _has_failed(c, health)]
        has_recovered = bool(owners) and all(_has_recovered(c, health) for c in owners)
        has_error = any(votes.was_rejected(i) for c in failed for i in indexes[c.address])
        is_certain = has_error and 2 * sum(c.is_ipv4 for c in group) <= len(group)
        for candidate in (c for c in group if c.address in unpaired and c.state == "unknown"):
            address = candidate.address
            was_published = address in context.unchecked_ipv6
            if not failed:
                is_disputed = any(votes.downs[index] for index in indexes[address])
                may_return = has_recovered and was_published and not is_disputed
                by_address[address] = candidate._replace(returns_with_server=may_return)
            elif all(votes.ups[index] for index in indexes[address]):
                continue
            elif candidate.is_in_dns and not is_certain:
                by_address[address] = candidate._replace(is_suspect=True)
            elif candidate.is_in_dns or was_published:
                by_address[address] = candidate._replace(
                    state="unhealthy",
                    inferred_failure="possible-owner-down",
                    last_healthy_mono=min(c.last_healthy_mono for c in failed),
                )
    return list(by_address.values())


def _groups(
    candidates: Sequence[AddressCandidate], lb: LoadBalancer
) -> Collection[list[AddressCandidate]]:
    """Group the addresses that may share a machine, without those of dual-stack named servers.

    An IPv6 address whose site or host name has no IPv4 address is on a machine of its own.
    """
    servers = lb.server_by_address
    ipv6_servers = {server for address, server in servers.items() if ":" in address}
    hosts = {address: host for host, address in lb.host_names}
    groups = group_by(
        (c for c in candidates if servers.get(c.address) not in ipv6_servers),
        lambda c: (min(c.listed_priorities), lb.site_by_ip.get(c.address), hosts.get(c.address)),
    )
    return groups.values()


def _relevant_owners(
    group: Sequence[AddressCandidate], health: BalancerHealth
) -> list[AddressCandidate]:
    """Return a group's IPv4 addresses, without failed ones whose IPv6 the operator took out."""
    owners = [c for c in group if c.is_ipv4]
    working = [c for c in owners if not _has_failed(c, health)]
    excluded_ipv6_count = sum(c.is_excluded for c in group if not c.is_ipv4)
    return working if excluded_ipv6_count >= len(owners) - len(working) else owners


def _has_failed(owner: AddressCandidate, health: BalancerHealth) -> bool:
    """Return whether an address is unhealthy by its checks, even if it is also drained."""
    return health.dampers[owner.address].damped_state == "unhealthy"


def _has_recovered(owner: AddressCandidate, health: BalancerHealth) -> bool:
    if owner.state == "unknown":
        return owner.is_in_dns or health.is_unproven(owner.address)
    return owner.last_resort != "awaiting-failback"
