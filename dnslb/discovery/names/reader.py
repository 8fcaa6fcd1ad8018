"""Resolves and admits what the sources of ``[discover]`` tables list."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.kubernetes.objects import is_publishable
from dnslb.discovery.kubernetes.source_url import K8S, parse_url
from dnslb.discovery.names.admission import Declarations, Refusal, admit
from dnslb.discovery.names.alerts import Problems, refusal_problems, unreadable_problem
from dnslb.discovery.names.capacity import NameCapacityTracker, ReleasedRRsets
from dnslb.discovery.names.sources import HostLookup, NameSource, open_source
from dnslb.model.balancers.discovered_names import (
    DECLARED,
    NameTable,
    decode_declarations,
    encode_declarations,
    stored_names,
    table_of,
)
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.names import is_within
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import Resolver
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector

CONCURRENT_LOOKUPS_MAX = 20
"""The maximum number of concurrent DNS lookups."""


class NameReader:
    """Turns what the sources list into the names to store. Its caller runs the `watchers`."""

    def __init__(
        self,
        clock: Clock,
        get_resolver: Callable[[], Resolver],
        kubeconfigs: KubeconfigSelector,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        limiter = trio.CapacityLimiter(CONCURRENT_LOOKUPS_MAX)
        self._open = partial(open_source, kubeconfigs=kubeconfigs, on_change=on_change)
        self._look_up = partial(HostLookup, get_resolver, clock, limiter, on_change)
        self._sources: dict[str, NameSource] = {}
        self._lookups: dict[str, HostLookup] = {}
        # The refusals of each table, by domain. They stay while their source cannot be read.
        self._refusals_by_domain: dict[str, list[Refusal]] = {}
        self.problems: Problems = {}
        # Whether every source and lookup has had a result or has failed.
        self.has_all_responses = False
        # The sources whose names the last `read_changes` has covered completely.
        self.readable_sources: tuple[str, ...] = ()

    @property
    def watchers(self) -> list[NameSource | HostLookup]:
        """The sources and lookups that the last `read_changes` needed."""
        return [*self._sources.values(), *self._lookups.values()]

    def read_changes(
        self, settings: Settings, stored_targets: DiscoveredTargets, released: ReleasedRRsets = None
    ) -> dict[str, tuple[Target, ...]]:
        """Return the changes to the names in ``stored_targets``, and update `problems`."""
        tables = settings.name_tables
        source_keys = (key for table in tables for key in table.sources)
        self._sources = {key: self._sources.get(key) or self._open(key) for key in source_keys}
        by_source = {key: source.objects for key, source in self._sources.items()}
        objects_by_key = {key: objects for key, objects in by_source.items() if objects is not None}
        self._update_lookups(tables, objects_by_key, stored_targets)
        self.problems, by_domain = {}, {}
        changed_targets_by_key: dict[str, tuple[Target, ...]] = {}
        reserve = NameCapacityTracker(settings, stored_targets, released).reserve
        for table in tables:
            declarations = _stored_declarations(table, tables, stored_targets)
            declarers = {
                key: [self._resolve(declarer, key, table) for declarer in objects_by_key[key]]
                for key in table.sources
                if key in objects_by_key
            }
            admission = admit(table, tables, declarations, declarers, settings.dns_names, reserve)
            changed_targets_by_key |= _changes_between(declarations, admission.declarations_by_name)
            prev = self._refusals_by_domain.get(table.domain, ())
            unread = set(table.sources).difference(objects_by_key)
            by_domain[table.domain] = admission.refusals + [r for r in prev if r.place in unread]
        self._refusals_by_domain = by_domain
        self.problems |= refusal_problems(chain.from_iterable(by_domain.values()))
        self._update_source_states(objects_by_key, stored_targets)
        return changed_targets_by_key

    def _update_source_states(self, read_keys: Collection[str], targets: DiscoveredTargets) -> None:
        """Add the sources' problems, and update `readable_sources` and `has_all_responses`."""
        for key, source in self._sources.items():
            if problem := source.problem:
                problem = problem if key in read_keys else unreadable_problem(key, problem, targets)
                self.problems[Kind.ENDPOINTS_FROM, _alert_subject(key)] = problem
        is_resolved = all(lookup.problem is not None for lookup in self._lookups.values())
        self.readable_sources = tuple(read_keys) if is_resolved else ()
        self.has_all_responses = is_resolved and all(
            key in read_keys or source.problem for key, source in self._sources.items()
        )

    def _update_lookups(
        self,
        tables: Sequence[NameTable],
        objects_by_key: Mapping[str, Sequence[DeclaringObject]],
        targets: DiscoveredTargets,
    ) -> None:
        host_names = dict.fromkeys(
            name
            for table in tables
            for key in table.sources
            for declarer in objects_by_key.get(key, ())
            for name in _host_names_to_resolve(declarer, table)
        )
        host_ips: dict[str, list[str]] = {}
        for _, entries in stored_names(targets) if host_names.keys() - self._lookups.keys() else ():
            for target in entries:
                host_ips.setdefault(target.name, []).append(target.host)
        self._lookups = {
            name: self._lookups.get(name) or self._look_up(name, host_ips.get(name.rstrip("."), ()))
            for name in host_names
        }

    def _resolve(self, declarer: DeclaringObject, key: str, table: NameTable) -> DeclaringObject:
        """Return an object with its host names replaced by their addresses."""
        if all(target.host for target in declarer.targets):
            return declarer
        usable_names = set(_host_names_to_resolve(declarer, table))
        targets, reasons = [target for target in declarer.targets if target.host], []
        for target in (target for target in declarer.targets if not target.host):
            name = target.name.removesuffix(".")
            if target.name not in usable_names:
                reasons.append(f"its address {name} is itself within {table.domain}")
                continue
            lookup = self._lookups[target.name]
            hosts, reason = _addresses_to_publish(lookup, key)
            targets += (target._replace(host=host, name=name) for host in hosts)
            if reason:
                reasons.append(f"{name} {reason}")
            if lookup.problem and (hosts or len(declarer.targets) > 1):
                self.problems[Kind.ENDPOINTS_FROM, _alert_subject(key)] = SourceProblem(
                    f"{key}: {reasons[-1]}; dnslb keeps any addresses that it last had",
                    f"run `getent ahosts {name}` on this machine to check the lookup",
                )
        error = declarer.error or ("" if targets else next(iter(reasons), ""))
        return declarer._replace(targets=tuple(dict.fromkeys(targets)), error=error)


def _stored_declarations(
    table: NameTable, tables: Sequence[NameTable], targets: DiscoveredTargets
) -> dict[str, Declarations]:
    table_entries = (
        (name, items) for name, items in stored_names(targets) if table_of(name, tables) is table
    )
    return {name: decode_declarations(name_targets) for name, name_targets in table_entries}


def _changes_between(
    old_map: Mapping[str, Declarations], new_map: Mapping[str, Declarations]
) -> dict[str, tuple[Target, ...]]:
    """Return the stored form of each name that has changed; () for an undeclared name."""
    names = (name for name in {*old_map, *new_map} if new_map.get(name) != old_map.get(name))
    return {DECLARED + n: encode_declarations(new_map.get(n, ())) for n in sorted(names)}


def _addresses_to_publish(lookup: HostLookup, source_key: str) -> tuple[list[str], str | None]:
    """Return a host name's addresses that a source publishes, and any problem as a predicate."""
    source = parse_url(source_key) if source_key.startswith(K8S) else None
    hosts = [host for host in lookup.addresses if source is None or is_publishable(source, host)]
    if source and lookup.addresses and not (hosts or lookup.problem):
        return hosts, f"has no address for publish={source.publish}"
    return hosts, lookup.problem


def _host_names_to_resolve(declarer: DeclaringObject, table: NameTable) -> Iterator[str]:
    """Yield the host names to resolve for an object that has a host in the table's domain.

    A host name within the domain may resolve to what dnslb has published, so a withdrawn address
    would never be discovered again.
    """

    def is_in_table_domain(name: str) -> bool:
        return is_within(name.lower().removesuffix("."), table.domain)

    names = [target.name for target in declarer.targets if not target.host]
    if names and any(map(is_in_table_domain, declarer.hosts)):
        yield from (name for name in names if not is_in_table_domain(name))


def _alert_subject(source_key: str) -> str:
    """Return the subject of a source's alert. A file may also be a source of endpoints."""
    return source_key if source_key.startswith(K8S) else f"names in {source_key}"


async def read_names_once(
    settings: Settings,
    get_resolver: Callable[[], Resolver],
    kubeconfigs: KubeconfigSelector,
    released_rrsets: ReleasedRRsets = None,
) -> tuple[DiscoveredTargets, list[SourceProblem]]:
    """Return the names that a new installation would store, and all problems, for ``check``."""
    reader, read_watchers = NameReader(Clock(), get_resolver, kubeconfigs), set[object]()
    while True:
        targets_by_key = reader.read_changes(settings, {}, released_rrsets)
        if not (batch := [watcher for watcher in reader.watchers if watcher not in read_watchers]):
            return targets_by_key, list(reader.problems.values())
        read_watchers.update(batch)
        async with trio.open_nursery() as nursery:
            for watcher in batch:
                nursery.start_soon(watcher.read_once)


def make_resolver() -> Resolver:
    """Create the resolver for endpoints that are configured by host name."""
    from dnslb.net.dns.resolver import SystemResolver  # noqa: PLC0415 - lazy: start-up cost

    return SystemResolver()
