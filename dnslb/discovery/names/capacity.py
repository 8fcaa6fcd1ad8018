"""Refuses a declaration before it exceeds a limit that all names share (`safety.md` 3.19). No I/O.

Encoding everything for each declaration would be too slow, so sizes are estimated from above. The
tests compare the estimates with the real encodings. The limit on endpoints also bounds the reports
to dnslb's receiver, and the messages between Raft members.
"""

from __future__ import annotations

from bisect import insort
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from msgspec.json import encode

from dnslb.discovery.names.admission import Declarations
from dnslb.model.balancers.discovered_names import (
    decode_declarations,
    source_id,
    stored_names,
    table_of,
)
from dnslb.model.balancers.limits import ENDPOINTS_MAX, GO_HEALTHD_BODY_BYTES_MAX, STATE_BYTES_MAX
from dnslb.model.balancers.loadbalancer import EndpointSource, address_limit
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.balancers.monitor_list import NEIGHBOURS_MAX
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ReleasedRRset

MONITOR_LIST_BYTES_MAX = 8 * 1024 * 1024
"""The largest monitor list that an agent fetches."""
ETCD_ENDPOINTS_MAX = GO_HEALTHD_BODY_BYTES_MAX // 92
"""How many statuses of 92 bytes fit into a report to the Go healthd. Their list then fits etcd."""
_ENTRY_BYTES = 220
"""The keys, punctuation and numbers of an entry in the monitor list."""
# What a name adds to the compressed state, even while all of its addresses fail over.
_RRSETS_BYTES, _DECLARATION_BYTES, _ADDRESS_BYTES = 50, 15, 40
_BYTES_PER_CHARACTER = 1.25
"""The size of random printable text after compression and base64. Repeated text counts once."""

ReleasedRRsets = Mapping[RRsetKey, ReleasedRRset] | None
"""The RRsets that are still stored for released names; None unless the state is in a ConfigMap."""


@dataclass(slots=True)
class _NameUsage:
    """The endpoints and bytes that one name counts toward the shared limits."""

    name: str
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


class NameCapacityTracker:
    """The room that is left for declarations, given the stored ones in ``stored_targets``.

    Half of a ConfigMap is for the declared and ``released`` names below the tables' domains.
    """

    def __init__(
        self, settings: Settings, stored_targets: DiscoveredTargets, released: ReleasedRRsets = None
    ) -> None:
        self._settings, self._stored_targets, self._released = settings, stored_targets, released
        self._ids = {url: source_id(url) for table in settings.name_tables for url in table.sources}
        self._has_usage_totals = False
        self.endpoint_count = self.list_bytes = self.state_bytes = 0
        self._text_refcounts = Counter[str]()
        # For each address, the sorted lengths of its names, and their numbers of endpoints there.
        self._sizes_by_address: dict[str, tuple[list[int], list[int]]] = {}

    def reserve(self, name: str, before: Declarations, after: Declarations) -> str:
        """Take the room for a name's new declarations; see `admission.ReserveCapacity`."""
        if not self._has_usage_totals:
            self._compute_usage()
        old_usage, new_usage = self._declared_usage(name, before), self._declared_usage(name, after)
        sources = {declaration.source for declaration in after}
        limit = address_limit(source_key for source_key, id_ in self._ids.items() if id_ in sources)
        if len(new_usage.counts) > max(limit, len(old_usage.counts)):
            return f"the name would have more than {limit} addresses"
        prev_count, prev_bytes, state_bytes = self.endpoint_count, self.list_bytes, self.state_bytes
        self._tally(old_usage, -1)
        self._tally(new_usage, 1)
        limit = ETCD_ENDPOINTS_MAX if self._settings.keeps_monitor_list else ENDPOINTS_MAX
        if self.endpoint_count > max(limit, prev_count):
            reason = f"dnslb would have more than {limit} endpoints"
        elif _shape_without_addresses(after) <= _shape_without_addresses(before):
            return ""  # A name must be able to follow its servers, even to longer addresses.
        elif self.list_bytes > max(MONITOR_LIST_BYTES_MAX, prev_bytes):
            reason = f"the agents' monitor list could exceed {MONITOR_LIST_BYTES_MAX >> 20} MiB"
        elif self._released is None or self.state_bytes <= max(STATE_BYTES_MAX // 2, state_bytes):
            return ""
        else:
            reason = "discovered and released names could fill more than half of the ConfigMap"
        self._tally(new_usage, -1)
        self._tally(old_usage, 1)
        return f"with it, {reason}"

    def _compute_usage(self) -> None:
        self._has_usage_totals, settings = True, self._settings
        monitors = list(settings.anchors)
        for lb in (*settings.loadbalancers, *settings.templates):
            usage = _NameUsage(lb.name)
            for endpoint in lb.endpoints:
                usage.add_check(endpoint.address, endpoint.monitor, endpoint.address)
            for source in lb.sources:
                usage.add_targets(source, self._stored_targets.get(source.place, ()), "")
            self._tally(usage, 1)
            templates = (template for source in lb.sources for template in source.patterns)
            monitors += (endpoint.monitor for endpoint in (*lb.endpoints, *templates))
        ca_bundles = {m.http.ca.value for m in monitors if m.http and m.http.ca}
        self.list_bytes += len(encode(list(ca_bundles)))
        for name, targets in stored_names(self._stored_targets):
            self._tally(self._declared_usage(name, decode_declarations(targets)), 1)
        for (name, _), rrset in (self._released or {}).items():
            if table_of(name, settings.name_tables):
                size = _RRSETS_BYTES + _ADDRESS_BYTES * len(rrset.addresses)
                self._tally(_NameUsage(name, state_bytes=size, texts={name, *rrset.addresses}), 1)

    def _declared_usage(self, name: str, declarations: Declarations) -> _NameUsage:
        usage, table = _NameUsage(name), table_of(name, self._settings.name_tables)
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
        for text in usage.texts:
            self._text_refcounts[text] += sign
            if self._text_refcounts[text] == max(sign, 0):
                self.state_bytes += sign * round(_BYTES_PER_CHARACTER * len(text.encode()))
        for address, count in usage.counts.items():
            sizes = self._sizes_by_address.setdefault(address, ([], []))
            self.list_bytes -= _neighbours_bytes(*sizes)
            for sorted_sizes, size in zip(sizes, (len(usage.name) + 3, count), strict=True):
                if sign > 0:
                    insort(sorted_sizes, size)
                else:
                    sorted_sizes.remove(size)
            self.list_bytes += _neighbours_bytes(*sizes)


def _shape_without_addresses(declarations: Declarations) -> Counter[object]:
    return Counter((d[:4], len(t.name), t.path, t.site) for d in declarations for t in d.targets)


def _neighbours_bytes(name_sizes: list[int], counts: list[int]) -> int:
    """Return the most room that the names at one address can take in each other's entries.

    They are listed only while they are few, so this must also cover the removal of names.
    """
    return sum(name_sizes[-NEIGHBOURS_MAX:]) * sum(counts[-NEIGHBOURS_MAX:]) if counts[1:] else 0
