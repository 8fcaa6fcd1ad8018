"""The console's endpoints, grouped by server. No I/O.

The index is built on first use, and a server is summed up again only after one of its endpoints has
changed. A console that shows no servers therefore pays nothing for them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dnslb.api.alert_kinds import Kind
from dnslb.api.servers import ServerUse, summarize_server, with_stop_advice

if TYPE_CHECKING:
    from dnslb.api import messages
    from dnslbctl.state.balancer_model import BalancerModel, EndpointRow


@dataclass(frozen=True, slots=True)
class ServerKey:
    """The key of a server's row."""

    address: str


class ServerIndex:
    """The servers of ``lbs``, whose owner must report every change to it."""

    def __init__(self, lbs: Mapping[str, BalancerModel]) -> None:
        self._lbs = lbs
        self._places: dict[str, list[tuple[BalancerModel, int]]] | None = None
        """For each address, the load balancer and row index of each of its endpoints."""
        self._count: int | None = None
        self._summaries: dict[str, messages.Server] = {}
        self._unstable_alerts: dict[str, messages.Attention] = {}
        self._stop_advice: dict[str, messages.StopAdvice] = {}

    def reset(self) -> None:
        """Forget everything, because endpoints were added or removed."""
        self._places = self._count = None
        self._summaries.clear()

    def invalidate(self, addresses: Iterable[str]) -> None:
        """Forget the state of these servers."""
        if not self._summaries:
            return
        for address in addresses:
            self._summaries.pop(address, None)

    def update_alerts(self, alerts: Iterable[messages.Attention]) -> bool:
        """Take note of the unstable servers, and return whether those are now others."""
        previous = self._unstable_alerts
        self._unstable_alerts = {a["subject"]: a for a in alerts if a["kind"] == Kind.UNSTABLE}
        self.invalidate((*previous, *self._unstable_alerts))
        return previous.keys() != self._unstable_alerts.keys()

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
        servers = filter(None, map(self.find, self._stop_advice))
        return {server["address"]: server["stop"] for server in servers if "stop" in server}

    def stopped_too_early(self) -> list[str]:
        """Return the drained servers that fail a check while resolvers may still return them."""
        return [
            address
            for address, advice in sorted(self.stop_advice().items())
            if advice["cached_seconds"]
            if any(lb.rows[index].state == "down" for lb, index in self._index()[address])
        ]

    def __len__(self) -> int:
        if self._count is None:
            self._count = len(set[str]().union(*(lb.address_counts for lb in self._lbs.values())))
        return self._count

    @property
    def are_shared(self) -> bool:
        """Whether names outnumber servers, so that servers are the shorter way to see the state."""
        return len(self._lbs) > len(self)

    def names_of(self, address: str) -> list[str]:
        return [name for name, lb in self._lbs.items() if address in lb.address_counts]

    def find(self, address: str) -> messages.Server | None:
        """Return a server as the control API describes it, or None if no name uses it."""
        return self._summarize(address) if address in self._index() else None

    def all(self) -> list[messages.Server]:
        return [self._summarize(address) for address in self._index()]

    def _index(self) -> dict[str, list[tuple[BalancerModel, int]]]:
        if self._places is None:
            self._places = {}
            for lb in self._lbs.values():
                for index, row in enumerate(lb.rows):
                    self._places.setdefault(row.address, []).append((lb, index))
        return self._places

    def _summarize(self, address: str) -> messages.Server:
        if (server := self._summaries.get(address)) is None:
            uses = [_to_use(lb, lb.rows[index]) for lb, index in self._index()[address]]
            server = summarize_server(address, uses, self._unstable_alerts.get(address))
            server = with_stop_advice(server, self._stop_advice.get(address))
            self._summaries[address] = server
        return server


def _to_use(lb: BalancerModel, row: EndpointRow) -> ServerUse:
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
    )
