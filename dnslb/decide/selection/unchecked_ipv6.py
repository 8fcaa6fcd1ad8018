"""Lets an IPv6 address that cannot be checked follow its named server (`votes.md` 4.16).

Many hosts have no IPv6. Such an address would stay in DNS for ever with unknown health, and most
clients prefer it. It therefore leaves DNS when its server's IPv4 addresses are unhealthy. It
returns with them only if it has been in DNS before, since nothing else shows that it works.

An up vote keeps it from leaving, and a down vote keeps it from returning. dnslb stores these
addresses until their own checks have a majority. `unpaired_ipv6.py` covers unnamed servers.

``clear --wait`` judges such an address by the checks of its server's IPv4 address. One `unknown`
warning covers all names. It applies only to addresses that have passed since the last restart, or
whose check is auto-detected.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

from dnslb.decide.health.addresses import BalancerHealth, MonitoredAddress
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.grouping import group_pairs
from dnslb.model.votes.health import DOWN, UNKNOWN

type Followers = Mapping[str, Sequence[str]]
"""The IPv6 addresses that cannot be checked, each with the IPv4 addresses of its server."""


def find_uncheckable(health: BalancerHealth, votes: VoteTally) -> Sequence[str]:
    """Return the IPv6 addresses that the agents cannot check."""
    if UNKNOWN not in health.states:
        return ()
    ipv6 = (entry for entry in health.addresses if rtype_of(entry.address) == "AAAA")
    return [entry.address for entry in ipv6 if _cannot_be_checked(entry, health, votes)]


def find_followers(lb: LoadBalancer, uncheckable: Collection[str]) -> Followers:
    """Return the IPv6 addresses that follow the IPv4 addresses of their named servers."""
    if not uncheckable:
        return {}
    servers = lb.server_by_address
    ipv4_by_server = group_pairs((s, a) for a, s in servers.items() if rtype_of(a) == "A")
    return {
        address: ipv4_by_server[server]
        for address in uncheckable
        if (server := servers.get(address, "")) in ipv4_by_server
    }


def _cannot_be_checked(entry: MonitoredAddress, health: BalancerHealth, votes: VoteTally) -> bool:
    """Return whether inconclusive results leave no majority, and no check of the address fails.

    A command that runs on the agent may give a result although the agent has no route.
    """
    indexes = [health.indexes[position] for position in entry.positions]
    if entry.best_role(health.states)[1] == DOWN:
        return False
    return any(2 * votes.details.inconclusive_count(i) >= votes.agent_count > 0 for i in indexes)


def follow_servers(
    candidates: Sequence[AddressCandidate],
    followers: Followers,
    health: BalancerHealth,
    context: EvaluationContext,
) -> list[AddressCandidate]:
    """Return the candidates, with each follower's state adjusted to that of its server.

    A follower never becomes healthy, and an agent that can check it overrules its server.
    """
    by_address = {c.address: c for c in candidates}
    for entry in health.addresses:
        candidate = by_address[entry.address]
        if entry.address not in followers or candidate.state != "unknown":
            continue
        indexes = [health.indexes[position] for position in entry.positions]
        peers = [by_address[address] for address in followers[entry.address]]
        if all(health.dampers[peer.address].damped_state == "unhealthy" for peer in peers):
            if not all(context.votes.ups[index] for index in indexes):
                by_address[entry.address] = candidate._replace(
                    state="unhealthy",
                    inferred_failure="server-down",
                    last_healthy_mono=max(peer.last_healthy_mono for peer in peers),
                )
        elif any(peer.state == "healthy" for peer in peers):
            is_disputed = any(context.votes.downs[index] for index in indexes)
            if entry.address in context.unchecked_ipv6 and not is_disputed:
                by_address[entry.address] = candidate._replace(returns_with_server=True)
    return list(by_address.values())


def addresses_that_may_return(
    followers: Iterable[str], health: BalancerHealth, context: EvaluationContext
) -> Collection[str]:
    """Return the new value of `OwnedRRset.unchecked_ipv6`.

    An address is forgotten once it is unlisted, or its own checks have a majority.
    """
    addresses = {*context.unchecked_ipv6, *set(followers).intersection(context.dns_addrs or ())}
    if not addresses:
        return ()
    unknown = (a for a in health.addresses if a.best_role(health.states)[1] == UNKNOWN)
    return addresses.intersection(entry.address for entry in unknown)
