"""Expands the names that teams have declared into load balancers. No I/O.

A ``[discover."DOMAIN"]`` table has the policy and the checks. The lease holder stores which objects
declare each name, and with which addresses, so that all members expand the same names.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import permutations
from typing import NamedTuple

from dnslb.model.balancers.allowed_addresses import target_problem
from dnslb.model.balancers.loadbalancer import EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import (
    DiscoveredTargets,
    Target,
    with_discovered_endpoints,
)
from dnslb.model.balancers.source_scope import cluster_of
from dnslb.model.checks.monitor import HTTP_PROTOCOLS
from dnslb.model.fingerprint import digest_of, fingerprint_fields
from dnslb.model.names import lookup_by_zone, plain_name

RESERVATION_S = 600.0
"""How long a name stays with its namespace after it was last declared there."""
TABLE_NAMES_MAX = 1000
NAMESPACE_NAMES_MAX = 250


@dataclass(frozen=True)
class NameTable:
    """A domain below which teams may declare names, and the settings of those names."""

    domain: str
    templates: tuple[LoadBalancer, ...]
    """For each provider of the domain, a load balancer ``*.DOMAIN`` with the table's sources."""
    names_max: int = TABLE_NAMES_MAX
    namespace_names_max: int = NAMESPACE_NAMES_MAX
    delete_after_s: float | None = None
    """How long after a name was undeclared its records are deleted; None to keep them."""
    networks: tuple[str, ...] = ()
    """The networks in which declarations may check or publish addresses; see `target_problem`."""

    def fingerprint(self) -> str:
        """Return the text that cluster digests hash; see `dnslb.model.fingerprint`."""
        template_fields = [(lb.name, lb.policy, lb.sources) for lb in self.templates]
        limits = (self.names_max, self.namespace_names_max, self.delete_after_s)
        fields: dict[str, object] = {"templates": template_fields, "limits": limits}
        if self.networks:
            fields["networks"] = self.networks
        if items := [
            (lb.name, *item) for lb in self.templates for item in lb.name_settings.items()
        ]:
            fields["name_settings"] = items
        return fingerprint_fields("NameTable", fields)

    @cached_property
    def sources(self) -> tuple[str, ...]:
        """The sources that declare names."""
        return tuple(dict.fromkeys(source.place for lb in self.templates for source in lb.sources))


class Declaration(NamedTuple):
    """The declaration of one name by one Kubernetes object or targets file."""

    source: str
    """The `source_id` of the source that listed it."""
    namespace: str
    """The namespace that it claims the name for; "" if a file claims it for none."""
    label: str
    """The object's name in messages, such as "Ingress shop/web"; "" for a file."""
    path: str
    """The path of the HTTP check; "" for the table's."""
    targets: tuple[Target, ...]

    @property
    def kind(self) -> str:
        """The object's kind, such as "Ingress"; "" for a file."""
        return self.label.partition(" ")[0]


type Declarations = tuple[Declaration, ...]
type DeclaredNames = Mapping[str, Declarations]
"""The declarations of each name. In a change, a name without any is no longer declared."""


class Tombstone(NamedTuple):
    """Records when a name of a table with ``delete-after`` was undeclared."""

    domain: str
    since_wall: int
    needs_approval: bool = False
    """Whether it disappeared with more than half of the table's names."""


@dataclass(frozen=True, slots=True)
class Discovered:
    """The tables of `State` that hold the results of discovery, or updates to their rows."""

    endpoints: DiscoveredTargets = field(default_factory=dict)
    declarations: DeclaredNames = field(default_factory=dict)
    claims: DeclaredNames = field(default_factory=dict)
    tombstones: Mapping[str, Tombstone] = field(default_factory=dict)

    def __len__(self) -> int:
        """Return the number of rows."""
        return sum(map(len, (self.endpoints, self.declarations, self.claims, self.tombstones)))

    def __or__(self, updates: Discovered) -> Discovered:
        """Return the rows of both; those of ``updates`` take precedence."""
        return Discovered(
            {**self.endpoints, **updates.endpoints},
            {**self.declarations, **updates.declarations},
            {**self.claims, **updates.claims},
            {**self.tombstones, **updates.tombstones},
        )

    def without_empty_rows(self) -> Discovered:
        """Return the rows that would be stored, since an empty one stands for a removal."""
        return Discovered(
            {source: targets for source, targets in self.endpoints.items() if targets},
            {name: entries for name, entries in self.declarations.items() if entries},
            {name: entries for name, entries in self.claims.items() if entries},
            self.tombstones,
        )


@dataclass(frozen=True, slots=True)
class SourceGaps:
    """The unreadable sources of names, because of which stored declarations may be wrong."""

    unreadable: tuple[str, ...] = ()
    """The sources that have failed. One that has not responded yet is not among them."""
    deleted: Mapping[str, tuple[tuple[str, str], ...]] = field(default_factory=dict)
    """By name, the entries of `LoadBalancer.declared_by` that their sources no longer list.

    They stay in effect, because the name may have moved to a source that cannot be read.
    """

    def existing(self, lb: LoadBalancer) -> tuple[tuple[str, str], ...]:
        """Return ``lb.declared_by`` without the objects that are known to be gone."""
        if not (deleted := self.deleted.get(plain_name(lb.name))):
            return lb.declared_by
        return tuple(origin for origin in lb.declared_by if origin not in deleted)

    def confirmed(self, lb: LoadBalancer) -> tuple[tuple[str, str], ...]:
        """Return those of the `existing` objects whose source has not failed."""
        return tuple(origin for origin in self.existing(lb) if origin[1] not in self.unreadable)


def source_id(source: str) -> str:
    """Return the short form in which a source is stored with each of its names."""
    return digest_of(source, 4).hex()


def table_key(template: LoadBalancer) -> str:
    """Return what stands for a template's names in the active configuration, and in messages."""
    return f'discover."{template.name.removeprefix("*.")}"'


def template_name(key: str) -> str:
    """Return ``*.DOMAIN`` for a `table_key`, and a load balancer's name unchanged."""
    return key.replace('discover."', "*.").removesuffix('"')


def is_covered(name: str, keys: Container[str]) -> bool:
    """Return whether ``keys`` has a load balancer's name, or the `table_key` of a parent domain."""
    labels = name.split(".")
    domains = (".".join(labels[start:]) for start in range(1, len(labels)))
    return name in keys or any(f'discover."{domain}"' in keys for domain in domains)


def table_of(name: str, tables: Iterable[NameTable]) -> NameTable | None:
    """Return the table with the longest domain that ``name`` is below, if there is one."""
    return lookup_by_zone(plain_name(name).partition(".")[2], {t.domain: t for t in tables})


def describe_origin(label: str, source: str) -> str:
    """Name an entry of `LoadBalancer.declared_by` in a message."""
    return f"{label} in {source}" if label else source


def declaring_namespace(declarations: Declarations) -> str:
    """Return the namespace that has a name with these declarations, or ""."""
    return next((entry.namespace for entry in declarations if entry.namespace), "")


class _Expansion(NamedTuple):
    """The load balancers of one name, and the inputs that produced them."""

    templates: tuple[LoadBalancer, ...]
    declarations: Declarations
    loadbalancers: tuple[LoadBalancer, ...]


type NameCache = dict[str, _Expansion]
"""The last expansion of each name. Among a thousand names, few change at a time."""


def discovered_loadbalancers(
    tables: Sequence[NameTable],
    discovered: Discovered,
    configured_names: Container[str],
    cache: NameCache,
) -> tuple[LoadBalancer, ...]:
    """Return the load balancers of the declared names, except for ``configured_names``."""
    targets = discovered.endpoints
    lbs_by_domain = {table.domain: _with_fallback(table.templates, targets) for table in tables}
    tables_by_domain = {table.domain: table for table in tables}
    snapshot = dict(cache)
    cache.clear()
    for name, declarations in sorted(discovered.declarations.items()):
        table = lookup_by_zone(name.partition(".")[2], tables_by_domain)
        if table is None or name in configured_names:
            continue
        lbs = lbs_by_domain[table.domain]
        entry = snapshot.get(name)
        if entry is None or (entry.templates, entry.declarations) != (lbs, declarations):
            # The addresses may have been stored before ``networks`` was set.
            allowed = [_within_networks(d, table.networks) for d in declarations]
            entry = _Expansion(lbs, declarations, expand_name(name, lbs, allowed))
        cache[name] = entry
    return tuple(lb for expansion in cache.values() for lb in expansion.loadbalancers)


def _within_networks(declaration: Declaration, networks: tuple[str, ...]) -> Declaration:
    targets = (target for target in declaration.targets if not target_problem(target, networks))
    return declaration._replace(targets=tuple(targets))


def _with_fallback(
    templates: Iterable[LoadBalancer], targets: DiscoveredTargets
) -> tuple[LoadBalancer, ...]:
    """Return the templates with the addresses of the host names in their ``fallback``."""
    return tuple(
        replace(template, policy=with_discovered_endpoints((template,), targets)[0].policy)
        if template.policy.fallback_names
        else template
        for template in templates
    )


def expand_name(
    name: str, templates: Sequence[LoadBalancer], declarations: Sequence[Declaration]
) -> tuple[LoadBalancer, ...]:
    """Return a name's load balancer for each provider whose sources declare it."""
    by_source: dict[str, list[Declaration]] = {}
    for declaration in declarations:
        if declaration.targets:
            by_source.setdefault(declaration.source, []).append(declaration)
    # After a source's URL was edited, its successor is awaited like a source that has not answered.
    stale_ids = by_source.keys() - {source_id(s.place) for lb in templates for s in lb.sources}
    lbs = (_expand(name, template, by_source, keep_all=bool(stale_ids)) for template in templates)
    return tuple(lb for lb in lbs if lb is not None)


def _expand(
    name: str, template: LoadBalancer, by_source: Mapping[str, list[Declaration]], *, keep_all: bool
) -> LoadBalancer | None:
    lb_name = name + template.name.removeprefix(plain_name(template.name))
    listings = {source: by_source.get(source_id(source.place), []) for source in template.sources}
    sources = tuple(source for source in listings if listings[source] or keep_all)
    if not (sources or (template.fault and keep_all)):
        return None
    host = "" if template.policy.is_cname else name
    targets = {src.place: tuple(_targets_with_checks(src, listings[src], host)) for src in sources}
    targets = _with_inherited_paths(sources, listings, targets)
    origins = tuple((entry.label, source.place) for source in sources for entry in listings[source])
    namespaces = (entry.namespace for entries in by_source.values() for entry in entries)
    lb = replace(
        template,
        name=lb_name,
        sources=sources,
        table=table_key(template),
        declared_by=origins,
        namespace=next(filter(None, namespaces), ""),
    )
    return with_discovered_endpoints((lb,), targets)[0]


def _targets_with_checks(
    source: EndpointSource, declarations: Sequence[Declaration], host: str
) -> Iterator[Target]:
    """Yield a source's targets for one name, with its path and the ``host`` of its requests."""
    is_http = source.patterns[0].monitor.protocol in HTTP_PROTOCOLS
    # Several objects often share a host, and the path that one of them sets applies to all.
    shared_path = next((declaration.path for declaration in declarations if declaration.path), "")
    for declaration in declarations:
        path = (declaration.path or shared_path) if is_http else ""
        for target in declaration.targets:
            yield target._replace(name=host or target.name, path=target.path or path)


def _with_inherited_paths(
    sources: Sequence[EndpointSource],
    listings: Mapping[EndpointSource, Sequence[Declaration]],
    targets: DiscoveredTargets,
) -> dict[str, tuple[Target, ...]]:
    """Give each target without a path the one that an object of another kind has for its server.

    An Ingress and an HTTPRoute with the same cluster, address and port reach the same application.
    """
    kinds = {
        source: listings[source][0].kind
        for source in sources
        if listings[source] and source.patterns[0].monitor.protocol in HTTP_PROTOCOLS
    }
    result = dict(targets)
    for heir, donor in permutations(kinds, 2):
        if kinds[heir] != kinds[donor] and _cluster_and_port(heir) == _cluster_and_port(donor):
            paths = {target.host: target.path for target in reversed(targets[donor.place])}
            result[heir.place] = tuple(
                target._replace(path=target.path or paths.get(target.host, ""))
                for target in result[heir.place]
            )
    return result


def _cluster_and_port(source: EndpointSource) -> tuple[object, int]:
    return cluster_of(source.place), source.patterns[0].monitor.port
