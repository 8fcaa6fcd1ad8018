"""The console's endpoints, grouped by server. No I/O.

The index is built on first use, and a server is summed up again only after one of its endpoints has
changed. A console that shows no servers therefore pays nothing for them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import (
    NO_SERVER_NAMES,
    group_by_server,
    server_of,
)
from dnslb.api.servers import (
    ServerUse,
    removed_server,
    summarize_machine,
    summarize_server,
    with_scheduled_drain,
    with_stop_advice,
)
lazy from dnslb.api import messages
lazy from dnslbctl.state.balancer_model import BalancerModel, EndpointRow


@dataclass(frozen=True, slots=True)
class ServerKey:
    """The key of a server's row."""

    server: str
    """Its name, or its address if it has none."""


class ServerIndex:
    """The servers of ``lbs``, whose owner must report every change to it."""

    def __init__(self, lbs: Mapping[str, BalancerModel]) -> None:
        self._lbs = lbs
        self._places: dict[str, list[tuple[BalancerModel, int]]] | None = None
        """For each address, the load balancer and row index of each of its endpoints."""
        self.server_by_address = NO_SERVER_NAMES
        self._addresses_by_server: dict[str, list[str]] | None = None
        self._machines: dict[str, messages.Server] = {}
        self._summaries: dict[str, messages.Server] = {}
        self._unstable_alerts: dict[str, messages.Attention] = {}
        self._stop_advice: dict[str, messages.StopAdvice] = {}
        self._scheduled_drains: list[messages.ScheduledDrain] = []

    def reset(self) -> None:
        """Forget everything, because endpoints were added or removed."""
        self._places = self._addresses_by_server = None
        self._machines.clear()
        self._summaries.clear()

    def invalidate(self, addresses: Iterable[str]) -> None:
        """Forget the state of these servers."""
        if not self._summaries:
            return
        for address in addresses:
            self._summaries.pop(address, None)
            self._machines.pop(server_of(address, self.server_by_address), None)

    def update_names(self, server_by_address: Mapping[str, str]) -> bool:
        """Replace the names of the servers, and return whether they differ."""
        if server_by_address == self.server_by_address:
            return False
        self.server_by_address = server_by_address
        self.reset()
        return True

    def update_alerts(self, alerts: Iterable[messages.Attention]) -> bool:
        """Take note of the unstable servers, and return whether those are now others."""
        previous = self._unstable_alerts
        self._unstable_alerts = {a["subject"]: a for a in alerts if a["kind"] == Kind.UNSTABLE}
        self.invalidate((*previous, *self._unstable_alerts))
        return previous.keys() != self._unstable_alerts.keys()

    def update_scheduled_drains(self, drains: list[messages.ScheduledDrain]) -> bool:
        """Replace the scheduled drains, and return whether they differ."""
        if drains == self._scheduled_drains:
            return False
        self._scheduled_drains = drains
        self.reset()
        return True

    def update_stop_advice(self, advice: Mapping[str, messages.StopAdvice]) -> bool:
        """Replace the daemon's advice on the drained servers, and return whether it differs."""
        previous = self._stop_advice
        self._stop_advice = dict(advice)
        if previous == advice:
            return False
        self.invalidate((*previous, *advice))
        return True

    def stop_advice(self) -> dict[str, messages.StopAdvice]:
        """Return the advice that is still valid, by address."""
        servers = [self._summarize(a) for a in self._stop_advice if a in self._index()]
        servers += self.removed()
        return {server["address"]: server["stop"] for server in servers if "stop" in server}

    def stopped_too_early(self) -> list[str]:
        """Return the drained servers that fail a check while resolvers may still return them."""
        return [
            address
            for address, advice in sorted(self.stop_advice().items())
            if advice["cached_seconds"]
            if any(lb.rows[index].state == "down" for lb, index in self._index().get(address, ()))
        ]

    def __len__(self) -> int:
        return len(self._groups())

    @property
    def are_main_view(self) -> bool:
        """Whether servers are the better way to see the state: they are named, or the fewer."""
        return bool(self.server_by_address) or len(self._lbs) > len(self)

    def addresses_of(self, server: str) -> list[str]:
        """Return the addresses of the server that has this name or address."""
        return self._groups().get(server_of(server, self.server_by_address), [])

    def names_of(self, server: str) -> list[str]:
        addresses = self.addresses_of(server)
        return [name for name, lb in self._lbs.items() if lb.address_counts.keys() & addresses]

    def find(self, server: str) -> messages.Server | None:
        """Return the server with this name or address, or None if there is none."""
        if self._is_removed(server):
            return removed_server(server, self._stop_advice[server])
        server = server_of(server, self.server_by_address)
        return self._summarize_group(server) if server in self._groups() else None

    def all(self) -> list[messages.Server]:
        """Return the servers as the control API describes them with ``group=1``."""
        return [self._summarize_group(server) for server in self._groups()]

    def removed(self) -> list[messages.Server]:
        """Return the addresses that no name lists any more, but that the daemon still follows."""
        items = self._stop_advice.items()
        return [removed_server(a, advice) for a, advice in items if self._is_removed(a)]

    def rows(self) -> list[messages.Server]:
        """Return the rows of the table. Unlike the counts, it includes the removed addresses."""
        return self.all() + self.removed()

    def _is_removed(self, address: str) -> bool:
        return "removed" in self._stop_advice.get(address, ()) and address not in self._index()

    def _groups(self) -> dict[str, list[str]]:
        if self._addresses_by_server is None:
            addresses = (address for lb in self._lbs.values() for address in lb.address_counts)
            self._addresses_by_server = group_by_server(addresses, self.server_by_address)
        return self._addresses_by_server

    def _summarize_group(self, server: str) -> messages.Server:
        addresses = self._groups()[server]
        if server in addresses:
            return self._summarize(server)
        if server not in self._machines:
            parts = [self._summarize(address) for address in addresses]
            uses = [use for address in addresses for use in self._uses(address)]
            machine = summarize_machine(parts, uses, self._unstable_alerts)
            self._machines[server] = with_scheduled_drain(machine, self._scheduled_drains)
        return self._machines[server]

    def _uses(self, address: str) -> list[ServerUse]:
        name = self.server_by_address.get(address, "")
        return [to_use(lb, lb.rows[index], name) for lb, index in self._index()[address]]

    def _index(self) -> dict[str, list[tuple[BalancerModel, int]]]:
        if self._places is None:
            self._places = {}
            for lb in self._lbs.values():
                for index, row in enumerate(lb.rows):
                    self._places.setdefault(row.address, []).append((lb, index))
        return self._places

    def _summarize(self, address: str) -> messages.Server:
        if (server := self._summaries.get(address)) is None:
            uses = self._uses(address)
            server = summarize_server(address, uses, self._unstable_alerts.get(address))
            server = with_stop_advice(server, self._stop_advice.get(address))
            server = with_scheduled_drain(server, self._scheduled_drains)
            self._summaries[address] = server
        return server


def to_use(lb: BalancerModel, row: EndpointRow, server_name: str) -> ServerUse:
    return ServerUse(
        lb.name,
        row.state,
        row.counts_as,
        None if lb.head["published"] is None else row.published,
        row.since,
        row.settles_at is None,
        row.override,
        row.reason,
        row.site,
        row.host,
        lb.head["state"],
        server_name,
        row.address,
        row.priority,
        lb.head["desired"],
        row.address in lb.head.get("down_from_start", ()),
    )
