"""The ordered list of all monitors, which the votes in an agent's report refer to."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.fingerprint import digest_of
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name

NEIGHBOURS_MAX = 20


class _NamesByAddress:
    """Index of the names published at each address, to which a check may follow redirects.

    A browser that is redirected to such a name stays on the same server. Every check carries its
    own list, so for an address with many names only the usual redirect targets are returned: the
    ``www`` name and the parent domain.
    """

    def __init__(self, loadbalancers: Iterable[LoadBalancer]) -> None:
        self._names_by_address: dict[str, dict[str, None]] = {}
        # Track only the addresses that several names share or that use auto-detected checks. Any
        # other address has one name, which its explicit check already knows.
        lb_count_by_address = Counter(address for lb in loadbalancers for address in lb.addresses)
        self.addresses = {address for address, count in lb_count_by_address.items() if count > 1}
        self.addresses.update(e.address for lb in loadbalancers for e in lb.visits.servers)
        for lb in loadbalancers if self.addresses else ():
            for address in self.addresses.intersection(lb.addresses):
                self._names_by_address.setdefault(address, {})[plain_name(lb.name)] = None

    def names_at(self, name: str, address: str) -> dict[str, None]:
        names = self._names_by_address.get(address, {})
        if len(names) <= NEIGHBOURS_MAX:
            return names
        candidates = (name, f"www.{name}", name.partition(".")[2])
        return {candidate: None for candidate in candidates if candidate in names}


def _add_own_names(names: dict[str, None], lb: LoadBalancer, endpoint: Endpoint) -> None:
    """Add the name and the address that an HTTP check's endpoint publishes to ``names``."""
    if endpoint.monitor.protocol in HTTP_PROTOCOLS:
        names[plain_name(lb.name)] = None
        if endpoint.address != endpoint.monitor.host:
            names[endpoint.address] = None


@dataclass(frozen=True)
class MonitorList:
    """The deduplicated monitors of a configuration."""

    monitors: tuple[Monitor, ...] = ()
    slots: tuple[int, ...] = ()
    """For each configured endpoint, the index of its monitor in ``monitors``.

    The Go programs list one monitor per endpoint, in this order (`health-protocol.md`).
    """
    names: tuple[tuple[str, ...], ...] = ()
    """For each monitor, its published names and addresses, to which it may follow redirects.

    Optional.
    """

    @classmethod
    def of(
        cls, loadbalancers: Iterable[LoadBalancer], anchors: Iterable[Monitor] = ()
    ) -> MonitorList:
        """Build the list for ``loadbalancers``, followed by any ``anchors`` not already in it."""
        loadbalancers = tuple(loadbalancers)
        index_by_monitor: dict[Monitor, int] = {}
        slots: list[int] = []
        names_for: defaultdict[Monitor, dict[str, None]] = defaultdict(dict)
        for lb in loadbalancers:
            for endpoint in lb.endpoints:
                slots.append(index_by_monitor.setdefault(endpoint.monitor, len(index_by_monitor)))
                _add_own_names(names_for[endpoint.monitor], lb, endpoint)
        name_index = _NamesByAddress(loadbalancers)
        for lb in loadbalancers:
            for candidate in lb.visits.asked:
                names_for.setdefault(candidate.monitor, {})
            for e in lb.removed:
                _add_own_names(names_for[e.monitor], lb, e)
            for e in (*lb.endpoints, *lb.visits.checks, *lb.visits.asked, *lb.removed):
                if e.address in name_index.addresses and e.monitor.protocol in HTTP_PROTOCOLS:
                    names_for[e.monitor].update(name_index.names_at(plain_name(lb.name), e.address))
        for anchor in anchors:
            names_for.setdefault(anchor, {})
        # Each monitor that belongs to no endpoint gets one slot, after those of the endpoints.
        slots += range(len(index_by_monitor), len(names_for))
        return cls(tuple(names_for), tuple(slots), tuple(map(tuple, names_for.values())))

    @classmethod
    def union(cls, monitor_lists: Iterable[MonitorList]) -> MonitorList:
        """Merge several lists into one, keeping the order and dropping duplicates."""
        names: dict[Monitor, dict[str, None]] = {}
        for monitor_list in monitor_lists:
            for i, monitor in enumerate(monitor_list.monitors):
                names.setdefault(monitor, {}).update(dict.fromkeys(monitor_list.names_of(i)))
        return cls(tuple(names), tuple(range(len(names))), tuple(map(tuple, names.values())))

    def names_of(self, index: int) -> tuple[str, ...]:
        """Return the known published names and addresses of the monitor at ``index``."""
        return self.names[index] if self.names else ()

    @cached_property
    def ids(self) -> tuple[str, ...]:
        """The id of each monitor in messages between agents and members, unique within this list.

        A service check (such as MySQL) has the same `Monitor.id` as a plain TCP check of the same
        port. If the list has both, the service's name is appended to the id of the service check.
        Checks that older releases treat as one also get a digest of the settings that differ.
        """
        variant_counts = Counter((monitor.id, monitor.service) for monitor in self.monitors)
        service_count_by_id = Counter(id_ for id_, _ in variant_counts)

        def id_of(m: Monitor) -> str:
            id_ = f"{m.id}-{m.service}" if m.service and service_count_by_id[m.id] > 1 else m.id
            login = m.password.source if m.password else m.user
            is_confined = m.http is not None and m.http.confines_credentials
            if (m.greeting_s or login or is_confined) and variant_counts[m.id, m.service] > 1:
                return f"{id_}-{digest_of((m.greeting_s, login), 4).hex()}"
            return id_

        return tuple(map(id_of, self.monitors))

    @cached_property
    def index_by_id(self) -> dict[str, int]:
        return {id_: i for i, id_ in enumerate(self.ids)}

    @cached_property
    def index_of(self) -> dict[Monitor, int]:
        return {monitor: i for i, monitor in enumerate(self.monitors)}

    @cached_property
    def by_host_port(self) -> dict[tuple[str, int], list[Monitor]]:
        """The monitors grouped by (address, port)."""
        return group_by(self.monitors, lambda monitor: (monitor.host, monitor.port))

    def __len__(self) -> int:
        return len(self.monitors)
