"""Refuses a declaration before it exceeds a limit that all names share (`votes.md` 3.19). No I/O.

Encoding everything for each declaration would be too slow, so sizes are estimated from above. The
tests compare the estimates with the real encodings. The limit on endpoints also bounds the reports
to dnslb's receiver, and the messages between Raft members.

A limit refuses growth, but never evicts a name or refuses the replacement of an address.

The last part of each limit is kept for namespaces that use little of it.
"""

from bisect import insort
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.json import encode

from dnslb.model.balancers.discovered_names import (
    Declarations,
    Discovered,
    source_id,
    table_of,
)
from dnslb.model.balancers.limits import ENDPOINTS_MAX, ETCD_ENDPOINTS_MAX, STATE_BYTES_MAX
from dnslb.model.balancers.loadbalancer import EndpointSource, address_limit
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.balancers.monitor_list import NEIGHBOURS_MAX
from dnslb.model.changed_keys import changed_keys
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ReleasedRRset

MONITOR_LIST_BYTES_MAX = 8 * 1024 * 1024
"""The largest monitor list that an agent fetches."""
RESERVED_SHARE = 0.05
"""The part of each limit that is kept for small namespaces."""
SMALL_SHARE = 0.01
"""A namespace is small if it uses at most this part of a limit."""
_ENTRY_BYTES = 220
"""The keys, punctuation and numbers of an entry in the monitor list."""
# What a name adds to the compressed state, even while all of its addresses fail over.
_RRSETS_BYTES = 50
_DECLARATION_BYTES = 15
_ADDRESS_BYTES = 40
_BYTES_PER_CHARACTER = 1.25
"""The size of random printable text after compression and base64. Repeated text counts once."""

type ReleasedRRsets = Mapping[RRsetKey, ReleasedRRset] | None
"""The RRsets that are still stored for released names; None unless the state is in a ConfigMap."""


@dataclass(slots=True)
class _NameUsage:
    """The endpoints and bytes that one name counts toward the shared limits."""

    name: str
    namespace: str | None = None
    """The namespace of a declared name; "" if it has none, and None for any other name."""
    counts: Counter[str] = field(default_factory=Counter)
    """The number of endpoints at each address."""
    list_bytes: int = 0
    state_bytes: int = 0
    """Its size in the compressed state, without ``texts``."""
    texts: set[str] = field(default_factory=set)

    def add_check(self, address: str, monitor: Monitor, *texts: str) -> None:
        """Add an endpoint with this check, to which ``texts`` are added in the monitor list."""
        secret = monitor.password.value if monitor.password else ""
        texts += (monitor.path, monitor.host, monitor.host_header or "", monitor.user)
        texts += (monitor.send, monitor.expect_text, secret, secret)
        if http := monitor.http:
            texts += (http.body, http.server_name or "", *(k + v.value for k, v in http.headers))
        # The name is the Host header, and a redirect target with its parent and its www name.
        self.list_bytes += _ENTRY_BYTES + 4 * len(self.name) + len(encode((texts, monitor.expect)))
        self.counts[address] += 1

    def add_targets(self, source: EndpointSource, targets: Iterable[Target], path: str) -> None:
        monitor = max((template.monitor for template in source.patterns), key=lambda m: len(m.path))
        for target in targets:
            texts = (target.host, target.address, target.path or path, *[target.name] * 4)
            self.add_check(target.dns_value, monitor, *texts)


class _Amounts(NamedTuple):
    """A value for each of the shared limits."""

    endpoints: int = 0
    list_bytes: int = 0
    state_bytes: int = 0


_RESOURCE_NAMES = ("endpoints", "bytes of the monitor list", "bytes of the ConfigMap")


class NameCapacityTracker:
    """The room that is left for declarations, given the stored ones in ``stored``.

    Half of a ConfigMap is for the declared and ``released`` names below the tables' domains.
    """

    def __init__(
        self, settings: Settings, stored: Discovered, released: ReleasedRRsets = None
    ) -> None:
        self._settings = settings
        self._ids = {url: source_id(url) for table in settings.name_tables for url in table.sources}
        self._stored = stored
        self._released = released
        self._is_outdated = True
        # What the totals include: the endpoints, the names, and the released RRsets.
        self._counted_endpoints: DiscoveredTargets = {}
        self._counted_names: dict[str, Declarations] = {}
        self._counted_released: Mapping[RRsetKey, ReleasedRRset] = {}
        self._configured_usages: list[_NameUsage] | None = None
        self.endpoint_count = self.list_bytes = self.state_bytes = 0
        self._amounts_by_namespace: dict[str, _Amounts] = {}
        self._text_refcounts = Counter[str]()
        self._namespace_text_refcounts = Counter[tuple[str, str]]()
        # For each address, the sorted lengths of its names, and their numbers of endpoints there.
        self._sizes_by_address: dict[str, tuple[list[int], list[int]]] = {}
        # The indexes in `_Amounts` of the limits that have refused a declaration.
        self._reached_limits: set[int] = set()

    def use_stored(self, stored: Discovered, released: ReleasedRRsets) -> None:
        """Replace the stored state, and with it all that `reserve` has taken."""
        self._stored = stored
        self._released = released
        self._is_outdated = True

    def reserve(self, name: str, before: Declarations, after: Declarations) -> str:
        """Take the room for a name's new declarations; see `admission.ReserveCapacity`."""
        if self._is_outdated:
            self._count_changes()
        old_usage = self._declared_usage(name, before)
        new_usage = self._declared_usage(name, after)
        sources = {declaration.source for declaration in after}
        limit = address_limit(source_key for source_key, id_ in self._ids.items() if id_ in sources)
        if len(new_usage.counts) > max(limit, len(old_usage.counts)):
            return f"the name would have more than {limit} addresses"
        old_totals = self._totals
        self._tally(old_usage, -1)
        self._tally(new_usage, 1)
        # A name must be able to follow its servers, even to longer addresses.
        only_moves = _shape_without_addresses(after) <= _shape_without_addresses(before)
        if reason := self._exceeded_limit(old_totals, new_usage, only_moves=only_moves):
            self._tally(new_usage, -1)
            self._tally(old_usage, 1)
            return reason
        self._counted_names[name] = after
        return ""

    def describe_largest_users(self) -> str:
        """Return a clause that names who uses most of each limit that has been reached, or ""."""
        if not self._amounts_by_namespace:
            return ""
        clauses = []
        for index in sorted(self._reached_limits):
            amount, namespace = max((a[index], n) for n, a in self._amounts_by_namespace.items())
            user = f"the namespace {namespace}" if namespace else "names without a namespace"
            clauses.append(f"the most {_RESOURCE_NAMES[index]} ({amount}) are used by {user}")
        return "; ".join(clauses)

    @property
    def _totals(self) -> _Amounts:
        return _Amounts(self.endpoint_count, self.list_bytes, self.state_bytes)

    def _exceeded_limit(self, old_totals: _Amounts, usage: _NameUsage, *, only_moves: bool) -> str:
        """Return the limit that the totals exceed now that they include ``usage``, or ""."""
        endpoints_max = ETCD_ENDPOINTS_MAX if self._settings.keeps_monitor_list else ENDPOINTS_MAX
        limits = [(endpoints_max, f"dnslb would have more than {endpoints_max} endpoints")]
        if not only_moves:
            excess = f"the agents' monitor list could exceed {MONITOR_LIST_BYTES_MAX >> 20} MiB"
            limits.append((MONITOR_LIST_BYTES_MAX, excess))
        if not only_moves and self._released is not None:
            excess = "discovered and released names could fill more than half of the ConfigMap"
            limits.append((STATE_BYTES_MAX // 2, excess))
        own_amounts = self._amounts_by_namespace.get(usage.namespace or "", _Amounts())
        for index, (limit, excess) in enumerate(limits):
            total = self._totals[index]
            if total <= max(old_totals[index], (1 - RESERVED_SHARE) * limit):
                continue
            if total > limit:
                self._reached_limits.add(index)
                return f"with it, {excess}"
            if own_amounts[index] > SMALL_SHARE * limit:
                self._reached_limits.add(index)
                return (
                    f"dnslb keeps the last {RESERVED_SHARE:.0%} of its limit of {limit} "
                    f"{_RESOURCE_NAMES[index]} for namespaces that use at most {SMALL_SHARE:.0%}"
                )
        return ""

    def _count_changes(self) -> None:
        """Bring the totals up to date with the stored state."""
        self._is_outdated = False
        keys = changed_keys(self._counted_endpoints, self._stored.endpoints)
        self._counted_endpoints = self._stored.endpoints
        if self._configured_usages is None or not self._settings.endpoint_sources.isdisjoint(keys):
            for usage in self._configured_usages or ():
                self._tally(usage, -1)
            self._configured_usages = list(self._usages_of_configuration())
            for usage in self._configured_usages:
                self._tally(usage, 1)
        stored_names = self._stored.declarations
        for name in changed_keys(self._counted_names, stored_names):
            for names, sign in ((self._counted_names, -1), (stored_names, 1)):
                self._tally(self._declared_usage(name, names.get(name, ())), sign)
        self._counted_names = dict(stored_names)
        released = self._released or {}
        for rrset_key in changed_keys(self._counted_released, released):
            for rrsets, sign in ((self._counted_released, -1), (released, 1)):
                if rrset_key in rrsets and table_of(rrset_key.name, self._settings.name_tables):
                    self._tally(_released_usage(rrset_key.name, rrsets[rrset_key]), sign)
        self._counted_released = dict(released)

    def _usages_of_configuration(self) -> Iterator[_NameUsage]:
        """Yield the usage of each configured name, and that of all CA bundles."""
        monitors = list(self._settings.anchors)
        for lb in (*self._settings.loadbalancers, *self._settings.templates):
            usage = _NameUsage(lb.name)
            for endpoint in lb.endpoints:
                usage.add_check(endpoint.address, endpoint.monitor, endpoint.address)
            for source in lb.sources:
                usage.add_targets(source, self._stored.endpoints.get(source.place, ()), "")
            yield usage
            templates = (template for source in lb.sources for template in source.patterns)
            monitors += (endpoint.monitor for endpoint in (*lb.endpoints, *templates))
        ca_bundles = {m.http.ca.value for m in monitors if m.http and m.http.ca}
        yield _NameUsage("", list_bytes=len(encode(list(ca_bundles))))

    def _declared_usage(self, name: str, declarations: Declarations) -> _NameUsage:
        usage = _NameUsage(name, max((entry.namespace for entry in declarations), default=None))
        table = table_of(name, self._settings.name_tables)
        templates = table.templates if table and declarations else ()
        # An object without a path may be checked with another object's.
        base_path = max((declaration.path for declaration in declarations), key=len, default="")
        targets: dict[tuple[str, str], set[Target]] = {}
        for declaration in declarations:
            source_and_path = (declaration.source, declaration.path or base_path)
            targets.setdefault(source_and_path, set()).update(declaration.targets)
            usage.texts.update((name, declaration.namespace, declaration.label, declaration.path))
            for t in declaration.targets:
                usage.texts.update((t.host, t.path, t.name, t.address, t.site))
            usage.state_bytes += _DECLARATION_BYTES * (1 + len(declaration.targets))
        for source in (source for lb in templates for source in lb.sources):
            for (target_source_id, path), source_targets in targets.items():
                if target_source_id == self._ids[source.place]:
                    usage.add_targets(source, source_targets, path)
        usage.state_bytes += len(templates) * (_RRSETS_BYTES + _ADDRESS_BYTES * len(usage.counts))
        return usage

    def _tally(self, usage: _NameUsage, sign: int) -> None:
        """Add a name's usage to the totals, or subtract it if ``sign`` is -1."""
        self.endpoint_count += sign * usage.counts.total()
        self.list_bytes += sign * usage.list_bytes
        self.state_bytes += sign * usage.state_bytes
        self.state_bytes += _tally_texts(self._text_refcounts, {t: t for t in usage.texts}, sign)
        if usage.namespace is not None:
            self._tally_namespace(usage.namespace, usage, sign)
        for address, count in usage.counts.items():
            sizes = self._sizes_by_address.setdefault(address, ([], []))
            self.list_bytes -= _neighbours_bytes(*sizes)
            for sorted_sizes, size in zip(sizes, (len(usage.name) + 3, count), strict=True):
                if sign > 0:
                    insort(sorted_sizes, size)
                else:
                    sorted_sizes.remove(size)
            self.list_bytes += _neighbours_bytes(*sizes)
            if not sizes[0]:
                del self._sizes_by_address[address]

    def _tally_namespace(self, namespace: str, usage: _NameUsage, sign: int) -> None:
        texts = {(namespace, text): text for text in usage.texts}
        text_bytes = _tally_texts(self._namespace_text_refcounts, texts, sign)
        old = self._amounts_by_namespace.pop(namespace, _Amounts())
        amounts = _Amounts(
            old.endpoints + sign * usage.counts.total(),
            old.list_bytes + sign * usage.list_bytes,
            old.state_bytes + sign * usage.state_bytes + text_bytes,
        )
        if any(amounts):
            self._amounts_by_namespace[namespace] = amounts


def _tally_texts[K](refcounts: Counter[K], text_by_key: Mapping[K, str], sign: int) -> int:
    """Add or remove one use of each text, and return the change in their compressed size."""
    size = 0
    for key, text in text_by_key.items():
        refcounts[key] += sign
        if refcounts[key] == max(sign, 0):
            size += sign * round(_BYTES_PER_CHARACTER * len(text.encode()))
        if not refcounts[key]:
            del refcounts[key]
    return size


def _released_usage(name: str, rrset: ReleasedRRset) -> _NameUsage:
    size = _RRSETS_BYTES + _ADDRESS_BYTES * len(rrset.addresses)
    return _NameUsage(name, state_bytes=size, texts={name, *rrset.addresses})


def _shape_without_addresses(declarations: Declarations) -> Counter[object]:
    return Counter((d[:4], len(t.name), t.path, t.site) for d in declarations for t in d.targets)


def _neighbours_bytes(name_sizes: list[int], counts: list[int]) -> int:
    """Return the most room that the names at one address can take in each other's entries.

    They are listed only while they are few, so this must also cover the removal of names.
    """
    return sum(name_sizes[-NEIGHBOURS_MAX:]) * sum(counts[-NEIGHBOURS_MAX:]) if counts[1:] else 0
