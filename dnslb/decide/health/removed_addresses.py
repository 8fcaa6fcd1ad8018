"""Keeps checking addresses that are no longer configured or discovered, but are still in DNS.

Such an address may be the only one that works, so it stays until its replacement is known to be up
or down. It leaves at once if it is down, drained or forced down (`votes.md` 4.10).

After a restart, it borrows the checks of an endpoint of the best priority, if there is one. While
no endpoint is healthy:

- If DNS has only removed addresses that pass their checks, the name is degraded, with a warning. It
  is down as soon as one of them fails or has no result.
- A removed address stays beside republished ones (`votes.md` 4.9), even if their health becomes
  unknown, or it fails a check that it borrowed from them.

While a discovery source has never had a result, the published addresses that it may be replacing
are kept too (`votes.md` 3.11). That excludes an address which the configuration or another source
listed alongside that source.
"""

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace

from dnslb.decide.health.failure_clocks import FailureClock, address_states
from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, rtype_of
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import DOWN, UP

_COPIED_CHECK_DOWN_AFTER_S = 10.0
"""How long a check that was borrowed from another endpoint must fail before it counts.

The check may not suit the address, so its replacement gets time for a first result.
"""


def with_removed_endpoints(
    settings: Settings, old_cfg: Settings, owned: Callable[[str], Collection[str]]
) -> Settings:
    """Return ``settings`` with `LoadBalancer.removed` filled in.

    ``old_cfg`` are the settings in effect so far, and ``owned`` returns the addresses that dnslb
    may have published for a name, including those of unconfirmed writes.
    """
    lbs = []
    for lb in settings.loadbalancers:
        endpoints = removed_endpoints(lb, old_cfg.by_name.get(lb.name, lb), owned(lb.name))
        lbs.append(replace(lb, removed=endpoints) if endpoints else lb)
    return replace(settings, loadbalancers=tuple(lbs)) if any(o.removed for o in lbs) else settings


def removed_endpoints(
    lb: LoadBalancer, old_lb: LoadBalancer, owned_values: Collection[str]
) -> tuple[EndpointSpec, ...]:
    """Return the checks for the addresses in ``owned_values`` that ``lb`` no longer lists.

    An address keeps the checks that it had in ``old_lb``. If it had none, as after a restart, it
    borrows those of another endpoint.
    """
    removed_addresses = set(owned_values).difference(lb.addresses, lb.policy.fallback)
    if not removed_addresses:
        return ()
    by_address: dict[str, list[EndpointSpec]] = {}
    for endpoint in (*old_lb.endpoints, *old_lb.removed):
        if endpoint.address in removed_addresses and not old_lb.auto_checks.is_unproven(
            endpoint.address
        ):
            by_address.setdefault(endpoint.address, []).append(endpoint)
    templates = _template_endpoints(lb)
    return tuple(
        endpoint
        for address in sorted(removed_addresses)
        if rtype_of(address) in lb.rtypes
        for endpoint in by_address.get(address) or _copy_checks(templates, address)
    )


def _template_endpoints(lb: LoadBalancer) -> list[EndpointSpec]:
    """Return the endpoints of one address of the best priority whose checks could suit another."""
    templates = (template for source in lb.missing for template in source.patterns)
    best_priority = min((endpoint.priority for endpoint in (*lb.endpoints, *templates)), default=0)
    candidates = [
        endpoint
        for endpoint in lb.endpoints
        if endpoint.priority == best_priority
        and endpoint.monitor.host == endpoint.address
        and not lb.auto_checks.is_unproven(endpoint.address)
    ]
    return [endpoint for endpoint in candidates if endpoint.address == candidates[0].address]


def _copy_checks(templates: list[EndpointSpec], address: str) -> Iterator[EndpointSpec]:
    for source in templates:
        cname = source.monitor.cname and replace(source.monitor.cname, target=address)
        yield EndpointSpec(
            replace(source.monitor, host=address, cname=cname), address, source.priority
        )


class RemovedAddressTracker:
    """The health of one load balancer's removed addresses."""

    __slots__ = ("_bad_addrs", "_last_sources", "due_mono", "failed", "up_ips")

    def __init__(self) -> None:
        # For each address whose removal this process saw, the discovery sources that were
        # configured while it was still listed.
        self._last_sources: dict[str, Collection[str]] = {}
        # The addresses that were unhealthy, drained or forced down at their removal, or overridden
        # since.
        self._bad_addrs: set[str] = set()
        self.failed: Collection[str] = ()
        """The addresses that do not wait for a replacement."""
        self.up_ips: Collection[str] = ()
        self.due_mono = math.inf
        """When an address that is down will count as failed."""

    def memory(self) -> tuple[object, ...]:
        """Return the state that `update` does not derive again."""
        return frozenset(self._last_sources.items()), frozenset(self._bad_addrs)

    def note_removal(self, old: LoadBalancer, lb: LoadBalancer, bad_addrs: Collection[str]) -> None:
        """Record the addresses that ``old`` lists and ``lb`` does not."""
        removals = set(old.addresses).difference(lb.addresses)
        self._last_sources |= dict.fromkeys(removals, old.places)
        self._bad_addrs = (self._bad_addrs - removals) | removals.intersection(bad_addrs)

    def note_overridden(self, addresses: Collection[str]) -> None:
        """Record removed addresses that are drained or forced down, so that they do not wait."""
        self._bad_addrs.update(addresses)

    def update(
        self,
        lb: LoadBalancer,
        addrs: Collection[str],
        votes: VoteTally,
        clocks: Mapping[str, FailureClock],
        now_mono: float,
    ) -> None:
        """Update the health of ``addrs``, and forget all other addresses."""
        self._last_sources = {a: self._last_sources[a] for a in addrs if a in self._last_sources}
        self._bad_addrs.intersection_update(addrs)
        states = [votes.states[votes.details.monitors.index_of[e.monitor]] for e in lb.removed]
        state_by_addr = address_states(lb.removed, states)
        self.up_ips = [a for a in addrs if state_by_addr.get(a) == UP and a not in self._bad_addrs]
        failed_addresses = set(self._bad_addrs)
        self.due_mono = math.inf
        for address in (a for a in addrs if state_by_addr.get(a) == DOWN):
            delay_s_min = 0.0 if address in self._last_sources else _COPIED_CHECK_DOWN_AFTER_S
            due_mono = clocks[address].due_mono(max(lb.policy.down_after_s, delay_s_min))
            if now_mono >= due_mono:
                failed_addresses.add(address)
            else:
                self.due_mono = min(self.due_mono, due_mono)
        self.failed = failed_addresses

    @property
    def unproven_failures(self) -> set[str]:
        """The ``failed`` addresses against which there is only a borrowed check."""
        return set(self.failed).difference(self._last_sources, self._bad_addrs)

    def dropped_addresses(
        self, lb: LoadBalancer, owned: Collection[str], empty_sources: Collection[str]
    ) -> frozenset[str]:
        """Return the addresses that no discovery source without a result is expected to replace.

        Such a source was already configured while something else listed the address. For the
        removed addresses in ``owned`` whose removal this process did not see, the stored
        ``empty_sources`` are those sources.
        """
        missing_sources = {source.place for source in lb.missing}
        sources = self._last_sources
        if empty_sources:
            sources = dict.fromkeys(owned, empty_sources) | sources
        return frozenset(a for a, origins in sources.items() if missing_sources.issubset(origins))
