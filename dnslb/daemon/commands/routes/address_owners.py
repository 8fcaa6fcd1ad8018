"""Remembers the server of each address in ``[servers]``, also after the address has left the file.

The current owners are stored too, because the file may be edited while dnslb is not running.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping

import trio

from dnslb.daemon.commands.routes.affected_records import values_in_use
from dnslb.errors import StoreError
from dnslb.model.state.facts import AddressOwner, Facts, diff_facts
from dnslb.model.views.status import Status
from dnslb.net.watchable import Watchable
from dnslb.ports import StateStore

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.daemon.commands.address_owners")

RETRY_S = 5.0
PRUNE_INTERVAL_S = 60.0


class AddressOwners:
    """The table `Facts.address_owners`. A change applies at once; the leader's `run` saves it."""

    def __init__(self, configured: Mapping[str, str]) -> None:
        self.configured = configured
        """The server of each address in ``[servers]``, even if no load balancer lists it."""
        self.last = dict(configured)
        """The same, and the last server of each removed address that clients may still get."""
        self._stored_rows: Mapping[str, AddressOwner] = {}
        self._save_requested = trio.Event()

    def reconfigure(self, configured: Mapping[str, str]) -> None:
        self.configured = configured
        self.last = _updated(self.last, configured)
        self.request_save()

    def use_stored(self, facts: Facts) -> None:
        """Adopt a state from the store, and keep the owners that have not been saved yet."""
        if facts.address_owners == self._stored_rows:
            return
        unsaved = {a: server for a, server in self.last.items() if a not in self._stored_rows}
        self._stored_rows = facts.address_owners
        stored = {address: row.server for address, row in self._stored_rows.items()}
        self.last = unsaved | _updated(stored, self.configured)
        self.request_save()

    def request_save(self) -> None:
        """Wake `run`, for example because this instance has become the leader."""
        self._save_requested.set()

    async def run(
        self, store: StateStore, status: Watchable[Status], may_store: Callable[[], bool]
    ) -> None:
        """Save changes and drop obsolete rows while ``may_store`` allows it, until cancelled."""
        has_failed = False
        while True:
            self._save_requested = trio.Event()
            wait_s = PRUNE_INTERVAL_S if self.last != self.configured else math.inf
            try:
                if may_store():
                    await self._save(store)
            except StoreError as error:
                if not has_failed:
                    log.warning("cannot store the servers' addresses; retrying: %s", error)
                has_failed = True
                wait_s = RETRY_S
            else:
                has_failed = False
            with trio.move_on_after(wait_s) as timer:
                await self._save_requested.wait()
            # Right after a reload or an election, the status does not reflect it yet.
            if timer.cancelled_caught and may_store():
                self._prune(status.value)

    def _prune(self, status: Status) -> None:
        if all(lb.published is not None for lb in status.loadbalancers.values()):
            needed = values_in_use(status).union(self.configured)
            self.last = {a: server for a, server in self.last.items() if a in needed}

    async def _save(self, store: StateStore) -> None:
        rows = {address: AddressOwner(server) for address, server in self.last.items()}
        stored = Facts(address_owners=self._stored_rows)
        if change := diff_facts(stored, Facts(address_owners=rows)):
            state = await store.propose((change,))
            self._stored_rows = state.facts.address_owners


def _updated(owners: Mapping[str, str], configured: Mapping[str, str]) -> dict[str, str]:
    """Apply a file to ``owners``. A renamed server keeps the addresses that it had before."""
    vanished = set(owners.values()).difference(configured.values())
    new_names = {owners[a]: name for a, name in configured.items() if owners.get(a) in vanished}
    renamed = {address: new_names.get(server, server) for address, server in owners.items()}
    return {**renamed, **configured}
