"""Stores when drains ended, so that a restart does not hide a server that then stays down."""

from __future__ import annotations

import logging

from dnslb.daemon.notify.facts_writer import FactsWriter, Propose
from dnslb.model.state.facts import EndedDrain, Facts
from dnslb.model.state.stored_failures import failure_key, split_failure_key
from dnslb.net.clock import Clock

EndedDrains = dict[str, dict[str, float]]
"""By name and address, the monotonic time at which a drain ended."""

log = logging.getLogger(__name__)


class EndedDrainStore:
    """Keeps `Facts.ended_drains` up to date. ``propose`` writes to the instance's own store."""

    def __init__(self, propose: Propose, clock: Clock) -> None:
        self.writer = FactsWriter(propose, log, "the recently ended drains")
        self._clock = clock
        self._drains: EndedDrains = {}

    def load(self, facts: Facts) -> EndedDrains:
        """Return the drains that an earlier process has stored."""
        now = self._clock.now()
        self.writer.set_stored(Facts(ended_drains=facts.ended_drains))
        for key, row in facts.ended_drains.items():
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
        self.writer.update(Facts(ended_drains=rows))
