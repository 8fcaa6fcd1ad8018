"""Computes the digests of a load balancer, and compares it with those that are stored."""

from collections.abc import Iterable

from dnslb.decide.changes.record_diff import RRsetDifference
from dnslb.model.balancers.discovered_names import table_key
from dnslb.model.balancers.loadbalancer import EndpointSource, EndpointSpec, LoadBalancer
from dnslb.model.balancers.paced_urls import as_configured
from dnslb.model.balancers.standby_pools import without_inherited
from dnslb.model.cname import CNAME
from dnslb.model.fingerprint import digest_of
from dnslb.model.grouping import group_pairs
from dnslb.model.state.decision_settings import Settings

_DIGEST_BYTES = 5
_FALLBACK_PRIORITY = -1
"""The pseudo-priority under which fallback addresses are hashed."""


def _digest(*facts: object) -> bytes:
    return digest_of(facts, _DIGEST_BYTES)


def mixed_digest(first_digest: str, second_digest: str) -> str:
    """Return the digest that stands for a mixture of two configurations."""
    return _digest(first_digest, second_digest).hex()


def _priorities(endpoints: Iterable[EndpointSpec]) -> dict[str, object]:
    """Map each address to its priority or, if it has several, to (priority, monitor id) pairs."""
    by_address: dict[str, set[tuple[int, str]]] = {}
    for endpoint in endpoints:
        by_address.setdefault(endpoint.address, set()).add((endpoint.priority, endpoint.monitor.id))
    return {
        address: min(pairs)[0] if min(pairs)[0] == max(pairs)[0] else sorted(pairs)
        for address, pairs in by_address.items()
    }


def _check_ids_by_address(
    lb: LoadBalancer, endpoints: Iterable[EndpointSpec]
) -> dict[str, list[str]]:
    """Return what identifies the checks of each address: their ids, and the ``options-path``."""
    ids_by_address = group_pairs((endpoint.address, endpoint.monitor.id) for endpoint in endpoints)
    if lb.auto_checks.options_path:
        for server in lb.auto_checks.servers:
            ids_by_address[server.address].append(lb.auto_checks.options_path)
    return ids_by_address


def load_balancer_digests(lb: LoadBalancer) -> bytes:
    """Return the concatenated digests of a load balancer, stored for the next leader to compare.

    The first digest covers the whole load balancer. Each address has two more: one of its monitors
    and one of its priority. Discovered endpoints are represented by their sources, since all
    members use the same discovery results.
    """
    lb = without_inherited(lb)
    endpoints = _configured_endpoints(lb)
    ids_by_addr = _check_ids_by_address(lb, endpoints)
    option_paths = (lb.auto_checks.options_path,) if lb.auto_checks.options_path else ()
    priorities = {**dict.fromkeys(lb.policy.fallback, _FALLBACK_PRIORITY), **_priorities(endpoints)}
    digests = {_digest(address, sorted(check_ids)) for address, check_ids in ids_by_addr.items()}
    digests |= {_digest(address, priority) for address, priority in priorities.items()}
    sources = (_digest(lb.sources),) if lb.sources else ()
    fingerprints = sorted(endpoint.fingerprint() for endpoint in endpoints)
    full_digest = _digest(lb.policy, fingerprints, *sources, *option_paths)
    return full_digest + b"".join(sorted(digests.union(sources)))


def endpoint_digests(digests: bytes) -> set[bytes]:
    """Split a result of `load_balancer_digests`, without the digest of the whole load balancer."""
    step = _DIGEST_BYTES
    return {digests[i : i + step] for i in range(step, len(digests), step)}


def deletion_digests(settings: Settings) -> dict[str, bytes]:
    """Return the digest of each table's ``delete-after``, which its templates do not have."""
    tables = (table for table in settings.name_tables if table.delete_after_s)
    return {table_key(lb): _digest(t.delete_after_s) for t in tables for lb in t.templates}


def _configured_endpoints(lb: LoadBalancer) -> tuple[EndpointSpec, ...]:
    """Return the endpoints as configured, without discovered ones or auto-detected checks."""
    endpoints = tuple(map(as_configured, lb.endpoints[: len(lb.endpoints) - len(lb.found)]))
    if not lb.auto_checks.servers:
        return endpoints
    return (*(ep for ep in endpoints if ep not in lb.auto_checks.checks), *lb.auto_checks.servers)


class DigestComparison:
    """Compares one of our load balancers with its digests in the active configuration."""

    def __init__(
        self,
        digests: bytes,
        lb: LoadBalancer,
        sources: tuple[EndpointSource, ...],
        *,
        is_migrated: bool,
    ) -> None:
        lb = without_inherited(lb)
        self._active_digests = endpoint_digests(digests)
        self._is_migrated = is_migrated
        endpoints = (*_configured_endpoints(lb), *map(as_configured, lb.found))
        self._monitor_ids_by_addr = _check_ids_by_address(lb, endpoints)
        fallback = dict.fromkeys(lb.policy.fallback, _FALLBACK_PRIORITY)
        self._priorities = {**fallback, **_priorities(endpoints)}
        self._discovered_addresses = {endpoint.address for endpoint in lb.found}
        self._has_same_sources = bool(sources) and self._has_checks(sources)

    def _has_checks(self, *facts: object) -> bool:
        """Return whether the active configuration may have these facts, which include checks."""
        return self._is_migrated or _digest(*facts) in self._active_digests

    def _has_same_priority(self, address: str) -> bool:
        priority = self._priorities.get(address)
        if isinstance(priority, list):
            return self._has_checks(address, priority)
        return priority is not None and _digest(address, priority) in self._active_digests

    def has_all_our_addresses(self) -> bool:
        """Return whether the active configuration has our addresses, with the same priorities."""
        return all(
            map(self._has_same_priority, self._priorities.keys() - self._discovered_addresses)
        )

    def has_same_monitors(self, address: str) -> bool:
        """Return whether the address has the same monitors in both configurations."""
        if address in self._discovered_addresses:
            return self._has_same_sources
        check_ids = self._monitor_ids_by_addr.get(address)
        return check_ids is not None and self._has_checks(address, sorted(check_ids))

    def has_same_priority_and_monitors(self, address: str) -> bool:
        """Return whether the address has the same priority and monitors in both configurations."""
        if address in self._discovered_addresses:
            return self._has_same_sources
        if not self._has_same_priority(address):
            return False
        return address not in self._monitor_ids_by_addr or self.has_same_monitors(address)


def without_configuration_changes(
    d: RRsetDifference, comparison: DigestComparison | None
) -> RRsetDifference:
    """Return ``d`` without the changes that only this instance's configuration causes.

    ``comparison`` is None if the active configuration does not have this load balancer.
    """
    ttl = d.rrset.ttl if d.rrset else d.ttl
    if comparison is None:
        return d._replace(wanted=d.before, ttl=ttl)
    balancer = d.balancer
    ours: set[str] = set()
    if d.owned:
        ours.update(*d.owned.possible_values)
    is_unchanged = all(map(comparison.has_same_priority_and_monitors, balancer.choice.addresses))

    def may_withdraw(address: str) -> bool:
        if address in balancer.excluded or address not in ours:
            return True
        is_unhealthy = address not in balancer.healthy and comparison.has_same_monitors(address)
        return is_unhealthy or (is_unchanged and comparison.has_same_priority_and_monitors(address))

    withdrawals = {a for a in d.removals if may_withdraw(a)}
    # An address that only an earlier write had may have been removed by the active configuration.
    newest = d.owned.newest if d.owned else ()
    additions = {a for a in d.wanted if a in newest or comparison.has_same_priority_and_monitors(a)}
    new_values = tuple(sorted((set(d.before) - withdrawals) | additions))
    if d.key.rtype == CNAME and len(new_values) != 1:
        # A CNAME needs exactly one target, so if only half of the switch is allowed, keep the
        # current target.
        new_values = d.before
    return d._replace(wanted=new_values, ttl=d.owned.ttl if d.owned else ttl)
