"""The ordered list of all monitors, which the votes in an agent's report refer to.

If a reload changes only the interval or kind of a check, it keeps its vote (`MonitorList.find_in`),
and its next run is not postponed. The daemon also still accepts its former ID, which standalone
agents use until they fetch the list again.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, fields
from functools import cached_property
from itertools import compress, count
from operator import attrgetter, is_not

from dnslb.model.balancers.auto_checks.endpoints import port_check_of
from dnslb.model.balancers.auto_checks.kinds import is_paced_url
from dnslb.model.balancers.auto_checks.rates import is_infrequent_page_check
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.fingerprint import digest_of
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name

NEIGHBOURS_MAX = 20
_SCHEDULE_FIELDS = ("interval_s", "kind", "unverified", "usual_statuses")
"""The fields with which a check keeps its votes: when it runs, and what detection adds to it."""
without_schedule = attrgetter(*(f.name for f in fields(Monitor) if f.name not in _SCHEDULE_FIELDS))
"""Returns a monitor's key, which stays the same when only those fields change."""


class _NamesByAddress:
    """Index of the names published at each address, to which a check may follow redirects.

    A browser that is redirected to such a name stays on the same server. Every check carries its
    own list, so for an address with many names only the usual redirect targets are returned: the
    ``www`` name and the parent domain.
    """

    def __init__(self, loadbalancers: Iterable[LoadBalancer]) -> None:
        all_names: defaultdict[str, list[str]] = defaultdict(list)
        bare_addresses: set[str] = set()
        for lb in loadbalancers:
            name = plain_name(lb.name)
            for address in lb.addresses:
                all_names[address].append(name)
            for server in lb.auto_checks.servers:
                bare_addresses.add(server.address)
        # Track only the addresses that several names share or that use auto-detected checks. Any
        # other address has one name, which its explicit check already knows.
        self._names_by_address = {
            address: dict.fromkeys(all_names[address])
            for address in (*all_names, *bare_addresses)
            if len(all_names[address]) > 1 or address in bare_addresses
        }

    def __contains__(self, address: str) -> bool:
        return address in self._names_by_address

    def add_neighbours(self, names: dict[str, None], name: str, address: str) -> None:
        """Add the names to which a check of ``name`` at ``address`` may follow redirects."""
        neighbours = self._names_by_address[address]
        if len(neighbours) <= NEIGHBOURS_MAX:
            names.update(neighbours)
            return
        for candidate in (name, f"www.{name}", name.partition(".")[2]):
            if candidate in neighbours:
                names[candidate] = None


def _add_own_names(names: dict[str, None], name: str, endpoint: EndpointSpec) -> None:
    """Add the name and the address that an HTTP check's endpoint publishes to ``names``."""
    if endpoint.monitor.protocol in HTTP_PROTOCOLS:
        names[name] = None
        if endpoint.address != endpoint.monitor.host:
            names[endpoint.address] = None


def _add_peer_names(
    loadbalancers: Iterable[LoadBalancer], names_of: Callable[[Monitor], dict[str, None]]
) -> None:
    """Give each check that has a `Monitor.exchange` the names that it shares with its peers.

    If one server has an exchange on several ports, some may expect TLS or a PROXY header. Only
    checks of the same port are then peers, and their name ends with that port.
    """
    for lb in loadbalancers:
        monitors = [e.monitor for e in (*lb.endpoints, *lb.removed) if e.monitor.exchange]
        if not monitors:
            continue
        ports = {(m.exchange, m.host, m.port) for m in monitors}
        port_counts = Counter((exchange, host) for exchange, host, _ in ports)
        multiport_exchanges = {exchange for (exchange, _), n in port_counts.items() if n > 1}
        for monitor in monitors:
            suffix = f":{monitor.port}" if monitor.exchange in multiport_exchanges else ""
            names_of(monitor)[plain_name(lb.name) + suffix] = None


def _port_checks_of_urls(monitors: Iterable[Monitor]) -> list[Monitor]:
    """Return the checks by which an agent notices that a port with many URL checks is down."""
    urls = filter(is_infrequent_page_check, filter(is_paced_url, monitors))
    return [port_check_of(url, url.port) for url in urls]


def _shared_length(first: Iterable[Monitor], second: Iterable[Monitor], length_max: int) -> int:
    """Return for how many items two sequences begin with the same objects."""
    return min(
        next(compress(count(), map(is_not, first, second, strict=False)), length_max), length_max
    )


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

    A service or DNS check has the names from `_add_peer_names` instead. Optional.
    """

    @classmethod
    def of(
        cls, loadbalancers: Iterable[LoadBalancer], anchors: Iterable[Monitor] = ()
    ) -> MonitorList:
        """Build the list for ``loadbalancers``, followed by any ``anchors`` not already in it."""
        loadbalancers = tuple(loadbalancers)
        index_by_monitor: dict[Monitor, int] = {}
        slots: list[int] = []
        names: defaultdict[int, dict[str, None]] = defaultdict(dict)

        def index_for(monitor: Monitor) -> int:
            return index_by_monitor.setdefault(monitor, len(index_by_monitor))

        for lb in loadbalancers:
            name = plain_name(lb.name)
            for endpoint in lb.endpoints:
                slots.append(index_for(endpoint.monitor))
                _add_own_names(names[slots[-1]], name, endpoint)
        endpoint_monitor_count = len(index_by_monitor)
        name_index = _NamesByAddress(loadbalancers)
        endpoint_slots = iter(slots)
        for lb in loadbalancers:
            name = plain_name(lb.name)
            for candidate in lb.auto_checks.detection_only:
                index_for(candidate.monitor)
            for e in lb.removed:
                _add_own_names(names[index_for(e.monitor)], name, e)
            for e, index in zip(lb.endpoints, endpoint_slots, strict=False):
                if e.address in name_index and e.monitor.protocol in HTTP_PROTOCOLS:
                    name_index.add_neighbours(names[index], name, e.address)
            for e in (*lb.auto_checks.checks, *lb.auto_checks.detection_only, *lb.removed):
                if e.address in name_index and e.monitor.protocol in HTTP_PROTOCOLS:
                    name_index.add_neighbours(names[index_for(e.monitor)], name, e.address)
        _add_peer_names(loadbalancers, lambda monitor: names[index_for(monitor)])
        for monitor in (*_port_checks_of_urls(index_by_monitor), *anchors):
            index_for(monitor)
        # Each monitor that belongs to no endpoint gets one slot, after those of the endpoints.
        slots += range(endpoint_monitor_count, len(index_by_monitor))
        name_lists = tuple([tuple(names[index]) for index in index_by_monitor.values()])
        monitor_list = cls(tuple(index_by_monitor), tuple(slots), name_lists)
        vars(monitor_list)["index_of"] = index_by_monitor
        return monitor_list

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

        It is the `Monitor.wire_id`, plus a digest of the settings which that omits if two checks
        need it. Otherwise members may differ in those settings, such as a password's path.
        """
        wire_ids = [monitor.wire_id for monitor in self.monitors]
        counts = Counter(wire_ids)

        def unique_id(wire_id: str, monitor: Monitor) -> str:
            login = monitor.password and monitor.password.source
            is_confined = monitor.http is not None and monitor.http.confines_credentials
            settings: tuple[object, ...]
            settings = (monitor.greeting_s, login, is_confined, monitor.has_own_expect)
            settings += (monitor.unverified, monitor.usual_statuses)
            if monitor.bypasses_caches is False:
                settings += ("plain",)
            if monitor.other_host:
                settings += (monitor.other_host,)
            has_settings = any(settings) or monitor.usual_statuses is not None
            return f"{wire_id}-{digest_of(settings, 4).hex()}" if has_settings else wire_id

        return tuple(
            wire_id if counts[wire_id] == 1 else unique_id(wire_id, monitor)
            for wire_id, monitor in zip(wire_ids, self.monitors, strict=True)
        )

    @cached_property
    def index_by_id(self) -> dict[str, int]:
        return {id_: i for i, id_ in enumerate(self.ids)}

    @cached_property
    def index_of(self) -> dict[Monitor, int]:
        return {monitor: i for i, monitor in enumerate(self.monitors)}

    @cached_property
    def _monitors_by_hash(self) -> dict[int, list[Monitor]]:
        """The monitors by their hash, which omits the schedule.

        Keys from `without_schedule` would take twice as much memory as the monitors themselves.
        """
        return group_by(self.monitors, hash)

    def _with_any_schedule(self, monitor: Monitor) -> list[Monitor]:
        """Return our monitors that are the same check as ``monitor``, apart from the schedule."""
        check = without_schedule(monitor)
        candidates = self._monitors_by_hash.get(hash(monitor), ())
        return [candidate for candidate in candidates if without_schedule(candidate) == check]

    def find_in(self, other: MonitorList, monitor: Monitor) -> int | None:
        """Return the index in ``other`` of one of our monitors, or None if it lacks that check.

        A check whose interval or kind has changed is still the same check, and keeps its votes.
        Adding one name can change the interval of all page checks. No two monitors get the same
        index.
        """
        if (index := other.index_of.get(monitor)) is not None:
            return index
        if not (theirs := other._with_any_schedule(monitor)):
            return None
        own = self._with_any_schedule(monitor)
        own_unmatched = (candidate for candidate in own if candidate not in theirs)
        their_unmatched = (candidate for candidate in theirs if candidate not in own)
        match = dict(zip(own_unmatched, their_unmatched, strict=False)).get(monitor)
        return None if match is None else other.index_of[match]

    def indexes_in(self, other: MonitorList) -> list[int]:
        """Return the index of each monitor in ``other``, or its length for one that it lacks."""
        # A change usually leaves both ends of the list alone, and those need no lookups.
        own, theirs = self.monitors, other.monitors
        length_max = min(len(own), len(theirs))
        head = _shared_length(own, theirs, length_max)
        tail = _shared_length(reversed(own), reversed(theirs), length_max - head)
        found = (self.find_in(other, monitor) for monitor in own[head : len(own) - tail])
        middle = (len(theirs) if index is None else index for index in found)
        return [*range(head), *middle, *range(len(theirs) - tail, len(theirs))]

    @cached_property
    def by_host_port(self) -> dict[tuple[str, int], list[Monitor]]:
        """The monitors grouped by (address, port)."""
        return group_by(self.monitors, lambda monitor: (monitor.host, monitor.port))

    def on_ports_of(self, monitors: Iterable[Monitor]) -> Iterator[list[Monitor]]:
        """Yield all checks of each address, port and protocol that one of ``monitors`` has."""
        for host, port, protocol in dict.fromkeys((m.host, m.port, m.protocol) for m in monitors):
            on_port = self.by_host_port.get((host, port), ())
            if checks := [monitor for monitor in on_port if monitor.protocol == protocol]:
                yield checks

    def __len__(self) -> int:
        return len(self.monitors)
