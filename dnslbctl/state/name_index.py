"""The console's rows of names. No I/O.

A name is summed up on first use, and again only after something that its row shows has changed.
"""

from collections.abc import Mapping

from dnslb.api.names import summarize_name
from dnslbctl.state.server_index import ServerIndex, to_use
lazy from dnslb.api import messages
lazy from dnslbctl.state.balancer_model import BalancerModel


class NameIndex:
    """Describes the names of ``lbs`` as the control API does."""

    def __init__(self, lbs: Mapping[str, BalancerModel], servers: ServerIndex) -> None:
        self._lbs = lbs
        self._servers = servers
        self.certificates: Mapping[str, messages.Certificate | None] = {}
        """The certificate of each name. The watch stream lacks them, so the console sets this."""
        self._cache: dict[str, tuple[object, messages.Name]] = {}
        """For each name, the inputs of its row, and that row."""

    def find(self, name: str) -> messages.Name | None:
        if (lb := self._lbs.get(name)) is None:
            return None
        server_by_address = self._servers.server_by_address
        certificate = self.certificates.get(name)
        inputs = (lb.head, tuple(lb.rows), server_by_address, certificate)
        if (entry := self._cache.get(name)) is None or entry[0] != inputs:
            uses = [to_use(lb, row, server_by_address.get(row.address, "")) for row in lb.rows]
            entry = inputs, summarize_name(name, lb.head, uses, server_by_address, certificate)
            self._cache[name] = entry
        return entry[1]

    def all(self) -> list[messages.Name]:
        for name in self._cache.keys() - self._lbs.keys():
            del self._cache[name]
        return [row for name in self._lbs if (row := self.find(name)) is not None]
