"""Stores when drains ended, so that a restart does not hide a server that then stays down."""

import logging
from functools import partial

from dnslb.daemon.stored_table import StoredTable
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.stored_failures import failure_key, split_failure_key
from dnslb.model.state.table_rows import EndedDrain
from dnslb.net.clock import Clock

type EndedDrains = dict[str, dict[str, float]]
"""By name and address, the monotonic time at which a drain ended."""

log = logging.getLogger(__name__)


class EndedDrainStore:
    """Keeps `NotifierState.ended_drains` up to date in ``table``, which the notifier saves."""

    def __init__(self, clock: Clock) -> None:
        self.table = StoredTable[EndedDrain](
            NotifierState,
            "ended_drains",
            partial(log.info, "cannot store the recently ended drains for a restart: %s"),
        )
        self._clock = clock
        self._drains: EndedDrains = {}

    def load(self, state: NotifierState) -> EndedDrains:
        """Return the drains that an earlier process has stored."""
        now = self._clock.now()
        self.table.load(state)
        for key, row in state.ended_drains.items():
            name, address = split_failure_key(key)
            age_s = max(0.0, now.wall - row.ended_wall)
            self._drains.setdefault(name, {})[address] = now.mono - age_s
        return self._drains

    def update(self, drains: EndedDrains) -> None:
        if drains == self._drains:
            return
        self._drains = drains
        now = self._clock.now()
        rows = {
            failure_key(name, address): EndedDrain(now.wall - (now.mono - ended_mono))
            for name, by_address in self._drains.items()
            for address, ended_mono in by_address.items()
        }
        self.table.update(rows)
