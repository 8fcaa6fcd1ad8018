"""Finds the CNAME load balancers whose clients reach a server through another name. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from dnslb.daemon.commands.routes.record_index import RecordIndex
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_pairs
from dnslb.model.names import plain_name
from dnslb.model.views.status import ControllerStatus, LoadBalancerView


class SiteCheck(NamedTuple):
    """A check of a CNAME's target, with the names to which it may follow redirects."""

    monitor: Monitor
    redirect_names: tuple[str, ...]


class CnameSite(NamedTuple):
    """The service of a CNAME on one address of a name to which that CNAME leads."""

    name: str
    checks: tuple[SiteCheck, ...]
    address: str
    """An address or, in the middle of a chain, a CNAME target."""
    other_addresses: tuple[str, ...]
    """What the address's own name publishes besides it."""
    is_voted_down: bool


def find_cname_sites(
    index: RecordIndex, pairs: Iterable[tuple[str, str]], managed_by_target: Mapping[str, str]
) -> list[CnameSite]:
    """Return the sites on these pairs of a name and an address.

    ``managed_by_target`` has the managed names to which unmanaged targets lead.
    """
    status = index.status
    lbs = status.loadbalancers
    cnames_by_target = index.cnames_by_target
    if not cnames_by_target:
        return []
    links = [(t, _as_target(lb.name)) for t, cnames in cnames_by_target.items() for lb in cnames]
    links += ((_as_target(name), target) for target, name in managed_by_target.items())
    for view in status.steered.values():
        if view.state != "inactive":
            steered = view.steered
            links += ((_as_target(pool), _as_target(steered.name)) for pool in steered.pool_names)
    aliases_by_target = group_pairs(links)
    sites: list[CnameSite] = []
    for name, address in pairs:
        if name not in lbs:
            continue
        others = tuple(value for value in lbs[name].published or () if value != address)
        sites += (
            CnameSite(cname.name, checks, address, others, target in cname.failing_since)
            for target in _with_aliases(_as_target(name), aliases_by_target)
            for cname in cnames_by_target.get(target, ())
            if (checks := tuple(_checks_of(status, cname, target)))
        )
    return sites


def is_down(status: ControllerStatus, name: str, address: str) -> bool:
    """Return whether the address is voted down in that name."""
    lb = status.loadbalancers.get(name)
    return lb is not None and address in lb.failing_since


def _as_target(name: str) -> str:
    return f"{plain_name(name)}."


def _with_aliases(target: str, aliases_by_target: Mapping[str, Iterable[str]]) -> Iterator[str]:
    """Yield a target and each name that leads to it, through any number of others."""
    seen = {target}
    pending = [target]
    while pending:
        current = pending.pop()
        yield current
        aliases = set(aliases_by_target.get(current, ())) - seen
        seen |= aliases
        pending += sorted(aliases)


def _checks_of(
    status: ControllerStatus, cname: LoadBalancerView, target: str
) -> Iterator[SiteCheck]:
    """Yield the checks that go to the target itself; that of another host may not apply to it."""
    for view in cname.endpoints:
        monitor = view.endpoint.monitor
        if view.endpoint.address == monitor.host == target:
            index = status.monitors.index_of.get(monitor)
            yield SiteCheck(monitor, () if index is None else status.monitors.names_of(index))
