"""Remembers the server of each address in ``[servers]``, also after the address has left the file.

``drain --wait`` needs the owners, because it also covers other records that lead to the same
machine (`drains.md` 8.4).

The current owners are stored too, because the file may be edited while dnslb is not running.
"""

import logging
import math
from collections.abc import Callable, Mapping
from functools import partial

from dnslb.daemon.commands.routes.affected_records import values_in_use
from dnslb.daemon.stored_table import StoredTable
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import AddressOwner
from dnslb.model.views.status import ControllerStatus
from dnslb.net.watchable import Watchable
from dnslb.ports import StateStore

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.daemon.commands.address_owners")

RETRY_S = 5.0
PRUNE_INTERVAL_S = 60.0


class AddressOwners:
    """The table `State.address_owners`. A change applies at once; the leader's `run` saves it."""

    def __init__(self, configured: Mapping[str, str]) -> None:
        self.configured = configured
        """The server of each address in ``[servers]``, even if no load balancer lists it."""
        self._table = StoredTable[AddressOwner](
            State,
            "address_owners",
            partial(log.warning, "cannot store the servers' addresses; retrying: %s"),
        )
        self._set_last(configured)

    @property
    def last(self) -> Mapping[str, str]:
        """`configured`, and the last server of each removed address that clients may still get."""
        return self._last

    def _set_last(self, owners: Mapping[str, str]) -> None:
        self._last = owners
        self._table.rows = {address: AddressOwner(server) for address, server in owners.items()}

    def reconfigure(self, configured: Mapping[str, str]) -> None:
        self.configured = configured
        self._set_last(_updated(self.last, configured))
        self.request_save()

    def use_stored(self, state: State) -> None:
        """Adopt a state from the store, and keep the owners that have not been saved yet."""
        if state.address_owners == self._table.stored_rows:
            return
        unsaved = {a: server for a, server in self.last.items() if a not in self._table.stored_rows}
        self._table.load(state)
        stored = {address: row.server for address, row in self._table.stored_rows.items()}
        self._set_last(unsaved | _updated(stored, self.configured))
        self.request_save()

    def request_save(self) -> None:
        """Wake `run`, for example because this instance has become the leader."""
        self._table.request_save()

    async def run(
        self, store: StateStore, status: Watchable[ControllerStatus], may_store: Callable[[], bool]
    ) -> None:
        """Save changes and drop obsolete rows while ``may_store`` allows it, until cancelled."""
        await self._table.run(
            store,
            retry_s=RETRY_S,
            may_store=may_store,
            # Pruning must wait: right after a reload or an election, the status is outdated.
            prune=lambda: self._prune(status.value),
            get_interval_s=lambda: PRUNE_INTERVAL_S if self.last != self.configured else math.inf,
        )

    def _prune(self, status: ControllerStatus) -> None:
        views = status.loadbalancers.values()
        if status.has_all_names and all(lb.published is not None for lb in views):
            needed = values_in_use(status).union(self.configured)
            self._set_last({a: server for a, server in self.last.items() if a in needed})


def _updated(owners: Mapping[str, str], configured: Mapping[str, str]) -> dict[str, str]:
    """Apply a file to ``owners``. A renamed server keeps the addresses that it had before."""
    vanished = set(owners.values()).difference(configured.values())
    new_names = {owners[a]: name for a, name in configured.items() if owners.get(a) in vanished}
    renamed = {address: new_names.get(server, server) for address, server in owners.items()}
    return {**renamed, **configured}
