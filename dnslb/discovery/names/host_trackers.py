"""Remembers the responses for the host names that declarations list as targets."""

from collections.abc import Callable, Set as AbstractSet
from functools import partial

from dnslb.model.balancers.discovered_names import DeclaredNames
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import RecordTracker, Resolver


class HostTrackers:
    """One `RecordTracker` for each host name, for as long as it is needed or has stored addresses.

    A tracker counts the responses that lacked an address. It therefore outlasts its lookup, which
    ends when the lease lapses or a source cannot be read. ``is_down`` returns whether an address
    fails the checks of a discovered name.
    """

    def __init__(
        self,
        get_resolver: Callable[[], Resolver],
        clock: Clock,
        is_down: Callable[[str, str], bool] = lambda name, address: False,
    ) -> None:
        self._get_resolver = get_resolver
        self._clock = clock
        self._is_down = is_down
        self._trackers_by_host: dict[str, RecordTracker[str]] = {}
        self._declarations: DeclaredNames = {}
        # The discovered names that have each stored address of each host name; built on demand.
        self._index: dict[str, dict[str, list[str]]] | None = None

    def update(self, needed_hosts: AbstractSet[str], declarations: DeclaredNames) -> None:
        """Use the stored names, and drop the trackers that have no use any more."""
        self._declarations = declarations
        self._index = None
        for host in self._trackers_by_host.keys() - needed_hosts:
            if not self._names_by_address(host):
                del self._trackers_by_host[host]

    def clear(self) -> None:
        """Start again from the stored addresses."""
        self._trackers_by_host.clear()

    def tracker_of(self, host: str) -> RecordTracker[str]:
        """Return a host name's tracker. A new one starts with the stored addresses."""
        if host not in self._trackers_by_host:
            look_up = partial(self._get_resolver().find_addresses, host)
            is_down = partial(self._is_down_everywhere, host)
            tracker = RecordTracker(look_up, self._names_by_address(host), self._clock, is_down)
            self._trackers_by_host[host] = tracker
        return self._trackers_by_host[host]

    def _is_down_everywhere(self, host: str, address: str) -> bool:
        names = self._names_by_address(host).get(address, ())
        return bool(names) and all(self._is_down(name, address) for name in names)

    def _names_by_address(self, host: str) -> dict[str, list[str]]:
        if self._index is None:
            self._index = {}
            for name, entries in self._declarations.items():
                for target in (target for entry in entries for target in entry.targets):
                    self._index.setdefault(target.name, {}).setdefault(target.host, []).append(name)
        return self._index.get(host.rstrip("."), {})
