"""Resolves and admits what the sources of ``[discover]`` tables list."""

from collections.abc import Callable, Container, Generator, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from itertools import chain

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.discovery.declaring_object import DeclaringObject, HostProblem
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.kubernetes.objects import is_publishable
from dnslb.discovery.kubernetes.source_url import K8S, parse_url
from dnslb.discovery.names.admission import TableAdmission
from dnslb.discovery.names.alerts import Problems, refusal_problems, unreadable_problem
from dnslb.discovery.names.capacity import NameCapacityTracker, ReleasedRRsets
from dnslb.discovery.names.host_trackers import HostTrackers
from dnslb.discovery.names.lookups import HostLookup, HostLookups
from dnslb.discovery.names.object_index import Readings
from dnslb.discovery.names.ownership import NO_EVIDENCE, OwnershipEvidence
from dnslb.discovery.names.source_objects import SourceObjects
from dnslb.discovery.names.sources import NameSource, open_source
from dnslb.discovery.names.waiting_claims import claim_changes
from dnslb.discovery.refusal import Refusal
from dnslb.model.balancers.allowed_addresses import target_problem
from dnslb.model.balancers.discovered_names import (
    Declarations,
    DeclaredNames,
    Discovered,
    NameTable,
    table_of,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.changed_keys import changed_keys
from dnslb.model.names import is_within
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import Resolver
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
lazy from dnslb.net.dns.resolver import SystemResolver

_STEPS_PER_TURN = 100
"""How many hosts are admitted before other tasks may run: about 3 ms of work."""


class _Admissions:
    """The admission of all tables, for as long as the settings stay the same."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        tables = settings.name_tables
        self.by_domain = {t.domain: TableAdmission(t, tables, settings.dns_names) for t in tables}
        self.sources = {(t.domain, key): SourceObjects(t) for t in tables for key in t.sources}
        self.capacity = NameCapacityTracker(settings, Discovered())
        self.stored_by_domain: dict[str, dict[str, Declarations]] = {t.domain: {} for t in tables}
        self._declarations: DeclaredNames = {}

    def use_stored(self, discovered: Discovered, released: ReleasedRRsets) -> None:
        """Sort the stored names that have changed into their tables."""
        self.capacity.use_stored(discovered, released)
        declarations = discovered.declarations
        for name in changed_keys(self._declarations, declarations):
            if table := table_of(name, self.settings.name_tables):
                stored = self.stored_by_domain[table.domain]
                stored[name] = declarations.get(name, ())
                if not stored[name]:
                    del stored[name]
        self._declarations = declarations


class NameReader:
    """Turns what the sources list into the names to store. Its caller runs the `watchers`."""

    def __init__(
        self,
        clock: Clock,
        trackers: HostTrackers,
        kubeconfigs: KubeconfigSelector,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._open = partial(open_source, kubeconfigs=kubeconfigs, on_change=on_change)
        self._sources: dict[str, NameSource] = {}
        self._lookups = HostLookups(trackers, clock, on_change)
        self._admissions = _Admissions(Settings())
        self._refusals_by_domain: dict[str, list[Refusal]] = {}
        # The alerts about `refusals`, and the note on capacity that they contain.
        self._refusal_problems: Problems = {}
        self._capacity_note = ""
        # What is refused. The refusals of a source stay while it cannot be read.
        self.refusals: list[Refusal] = []
        # The objects of the sources that can be read, with their host names still unresolved.
        self.objects_by_source: dict[str, Sequence[DeclaringObject]] = {}
        self.problems: Problems = {}
        # Whether every source and lookup has had a result or has failed.
        self.has_all_responses = False
        # The sources whose names the last `read_changes` has covered completely.
        self.readable_sources: tuple[str, ...] = ()

    @property
    def watchers(self) -> list[NameSource | HostLookup]:
        """The sources and lookups that the last `read_changes` needed."""
        return [*self._sources.values(), *self._lookups.by_name.values()]

    @property
    def contested_names(self) -> tuple[str, ...]:
        """The names for which the last `read_changes` needed `OwnershipEvidence.published`."""
        admissions = self._admissions.by_domain.values()
        return tuple(sorted(name for table in admissions for name in table.contested_names))

    @property
    def sources(self) -> Mapping[str, NameSource]:
        return self._sources

    @property
    def failed_sources(self) -> list[str]:
        """The sources that the last `read_changes` could not read because of an error."""
        unread = (key for key in self._sources if key not in self.objects_by_source)
        return [key for key in unread if self._sources[key].problem]

    def refusals_of(self, name: str) -> Iterator[Refusal]:
        """Yield the refusals of a name, including those of whole objects that list it."""
        for refusal in self.refusals:
            if refusal.name == name:
                yield refusal
        invalid_objects = {(r.place, r.label): r for r in self.refusals if not r.name}
        for source, objects in self.objects_by_source.items():
            for obj in objects:
                if name in obj.hosts and (source, obj.label) in invalid_objects:
                    yield invalid_objects[source, obj.label]

    async def read_changes(
        self,
        settings: Settings,
        discovered: Discovered,
        released: ReleasedRRsets = None,
        evidence: OwnershipEvidence = NO_EVIDENCE,
    ) -> Discovered:
        """Return the changes to the names in ``discovered``, and update `problems`.

        Other tasks run meanwhile. What they change is covered by the next call.
        """
        tables = settings.name_tables
        if settings != self._admissions.settings:
            self._admissions = _Admissions(settings)
        admissions = self._admissions
        admissions.settings = settings  # An equal copy would be compared in depth on every call.
        admissions.use_stored(discovered, released)
        readings_by_domain = self._read_sources(tables, discovered.declarations)
        self._update_source_states(discovered, evidence.reserved)
        changes: dict[str, Declarations] = {}
        claims: dict[str, Declarations] = {}
        unread_keys: set[str] = set()
        for table in tables:
            stored = admissions.stored_by_domain[table.domain]
            readings = readings_by_domain[table.domain]
            unread_sources = (self._sources[key] for key in table.sources if key not in readings)
            if not stored and not all(source.problem for source in unread_sources):
                readings = {}  # Otherwise the fastest source would win every contested name.
            steps = admissions.by_domain[table.domain].admit(
                stored, readings, admissions.capacity.reserve, evidence
            )
            changes.update(sorted((await _run_in_turns(steps)).items()))
            claims |= admissions.by_domain[table.domain].waiting_claims
            unread_keys.update(key for key in table.sources if key not in readings)
        self._update_refusals(tables)
        new_claims = claim_changes(claims, discovered.claims, evidence.reserved, unread_keys)
        return Discovered(declarations=changes, claims=new_claims)

    def _read_sources(
        self, tables: Sequence[NameTable], declarations: DeclaredNames
    ) -> dict[str, Readings]:
        """Return the resolved objects of each table, and start the lookups that they need."""
        source_keys = (key for table in tables for key in table.sources)
        self._sources = {key: self._sources.get(key) or self._open(key) for key in source_keys}
        self.objects_by_source = {
            key: objects
            for key, source in self._sources.items()
            if (objects := source.read_objects()) is not None
        }
        for (_, key), source_objects in self._admissions.sources.items():
            source_objects.update(self.objects_by_source.get(key, ()))
        self._update_lookups(tables, declarations)
        self.problems = {}
        readings_by_domain: dict[str, Readings] = {
            table.domain: {
                key: self._resolved_objects(key, table)
                for key in table.sources
                if key in self.objects_by_source
            }
            for table in tables
        }
        return readings_by_domain

    def _resolved_objects(self, key: str, table: NameTable) -> list[DeclaringObject]:
        source_objects = self._admissions.sources[table.domain, key]
        objects = list(source_objects.objects)
        for index, obj in source_objects.unresolved.items():
            objects[index] = self._resolve(obj, key, table)
        return objects

    def _update_refusals(self, tables: Sequence[NameTable]) -> None:
        previous_by_domain = self._refusals_by_domain
        self._refusals_by_domain = {}
        for table in tables:
            refusals = self._admissions.by_domain[table.domain].refusals
            if unread := set(table.sources).difference(self.objects_by_source):
                previous = previous_by_domain.get(table.domain, ())
                refusals += (refusal for refusal in previous if refusal.place in unread)
            self._refusals_by_domain[table.domain] = refusals
        note = self._admissions.capacity.describe_largest_users()
        if (self._refusals_by_domain, note) != (previous_by_domain, self._capacity_note):
            self._capacity_note = note
            self.refusals = [*chain.from_iterable(self._refusals_by_domain.values())]
            self._refusal_problems = refusal_problems(self.refusals, note)
        self.problems |= self._refusal_problems

    def _update_source_states(self, stored: Discovered, reserved: Container[str]) -> None:
        """Add the sources' problems, and update `readable_sources` and `has_all_responses`."""
        read_keys = self.objects_by_source.keys()
        for key, source in self._sources.items():
            if problem := source.problem:
                if key not in read_keys:
                    problem = unreadable_problem(key, problem, stored.declarations)
                self.problems[Kind.ENDPOINTS_FROM, _alert_subject(key)] = problem
        pending = {name for name, entry in self._lookups.by_name.items() if entry.problem is None}
        # A pending lookup may bring back a name whose records or reservation are about to end.
        # Any other must not delay that for the names of other teams.
        unresolved_names = self._names_awaiting(pending) if pending else ()
        may_return = any(n in reserved or n in stored.tombstones for n in unresolved_names)
        is_waiting = any(source.is_waiting for source in self._sources.values())
        self.readable_sources = () if may_return or is_waiting else tuple(read_keys)
        self.has_all_responses = not (pending or is_waiting) and all(
            key in read_keys or source.problem for key, source in self._sources.items()
        )

    def _names_awaiting(self, host_names: Container[str]) -> Iterator[str]:
        """Yield the hosts of the objects that have one of ``host_names`` as an address."""
        for obj in chain.from_iterable(self.objects_by_source.values()):
            if any(target.name in host_names for target in obj.targets):
                yield from (host.removesuffix(".") for host in obj.hosts)

    def _update_lookups(self, tables: Sequence[NameTable], declarations: DeclaredNames) -> None:
        """Look up the host names of each namespace, and of each file that names none."""
        names_by_team: dict[str, list[str]] = {}
        for table in tables:
            for key in table.sources:
                for obj in self._admissions.sources[table.domain, key].unresolved.values():
                    for name in _host_names_to_resolve(obj, table):
                        names_by_team.setdefault(obj.namespace or key, []).append(name)
        self._lookups.update(names_by_team, declarations)

    def _resolve(self, obj: DeclaringObject, key: str, table: NameTable) -> DeclaringObject:
        """Return an object with only its usable addresses, including those of its host names."""
        targets, reasons = self._resolve_host_names(obj, key, table)
        problem_by_target = {target: target_problem(target, table.networks) for target in targets}
        usable_targets = tuple(t for t, problem in problem_by_target.items() if not problem)
        problems = obj.host_problems
        if reason := next(filter(None, problem_by_target.values()), ""):
            problems += (
                HostProblem("", "unusable-address" if usable_targets else "invalid", reason),
            )
        elif reasons and not usable_targets:
            problems += (HostProblem("", "invalid", reasons[0]),)
        return obj._replace(targets=usable_targets, host_problems=problems)

    def _resolve_host_names(
        self, obj: DeclaringObject, key: str, table: NameTable
    ) -> tuple[list[Target], list[str]]:
        """Return an object's targets with addresses for their host names, and what has failed."""
        usable_names = set(_host_names_to_resolve(obj, table))
        targets = [target for target in obj.targets if target.host]
        reasons = []
        for target in (target for target in obj.targets if not target.host):
            name = target.name.removesuffix(".")
            if target.name not in usable_names:
                reasons.append(f"its address {name} is itself within {table.domain}")
                continue
            lookup = self._lookups.by_name[target.name]
            hosts, reason = _addresses_to_publish(lookup, key)
            targets += (target._replace(host=host, name=name) for host in hosts)
            if reason:
                reasons.append(f"{name} {reason}")
            if lookup.problem and (hosts or len(obj.targets) > 1):
                self.problems[Kind.ENDPOINTS_FROM, _alert_subject(key)] = SourceProblem(
                    f"{key}: {reasons[-1]}; dnslb keeps any addresses that it last had",
                    f"run `getent ahosts {name}` on this machine to check the lookup",
                )
        return targets, reasons


async def _run_in_turns[T](steps: Generator[None, None, T]) -> T:
    """Run a generator to completion, and let other tasks run in between."""
    while True:
        try:
            for _ in range(_STEPS_PER_TURN):
                next(steps)
        except StopIteration as stop:
            result: T = stop.value
            return result
        await trio.lowlevel.checkpoint()


_parse_source_key = lru_cache(maxsize=1024)(parse_url)


def _addresses_to_publish(lookup: HostLookup, source_key: str) -> tuple[list[str], str | None]:
    """Return a host name's addresses that a source publishes, and any problem as a predicate."""
    source = _parse_source_key(source_key) if source_key.startswith(K8S) else None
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
) -> tuple[Discovered, list[SourceProblem]]:
    """Return the names that a new installation would store, and all problems, for ``check``."""
    clock = Clock()
    reader = NameReader(clock, HostTrackers(get_resolver, clock), kubeconfigs)
    read_watchers = set[object]()
    while True:
        discovered = await reader.read_changes(settings, Discovered(), released_rrsets)
        if not (batch := [watcher for watcher in reader.watchers if watcher not in read_watchers]):
            return discovered, list(reader.problems.values())
        read_watchers.update(batch)
        async with trio.open_nursery() as nursery:
            for watcher in batch:
                nursery.start_soon(watcher.read_once)


def make_resolver() -> Resolver:
    """Create the resolver for endpoints that are configured by host name."""
    return SystemResolver()
