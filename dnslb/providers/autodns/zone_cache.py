"""What each zone was last read to be, so that many zones are changed and compared in few calls."""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable

import trio

from dnslb.errors import ProviderError
from dnslb.model.lease import FencingToken
from dnslb.model.rate_limit import Cost, RoutineBudget
from dnslb.model.records import Receipt
from dnslb.net.clock import mono_s
from dnslb.ports import ZoneNews
from dnslb.providers.autodns.rate_limit import HALF_LIMITS, Urgency
from dnslb.providers.autodns.service import AutoDnsService
from dnslb.providers.autodns.zone import head_of
from dnslb.providers.service import Compared, PlanWrite, Session, Work, Write
from dnslb.providers.service_zone import View

log = logging.getLogger("dnslb.providers.autodns.readings")  # JSON logs show this name

_ONE_CALL = Cost(1)
LIST_EVERY_S = 60.0
WHOLE_S_MAX = 3600.0
"""Each zone is read whole at least so often, whatever AutoDNS lists."""
COMPARED_S_MAX = 900.0
"""How old the last list may be for the last reading of a zone to be an answer. What the list casts
doubt on is read in its turn."""


class Readings:
    """A reading counts only while nothing was written after it began, and for writing only under
    the lease whose marker it shows. `watch` reads back what was written in a batch and compares all
    zones in the background: AutoDNS lists when each was last changed, a thousand a call. So no
    comparison waits in the call budget with a change behind it.

    ``work_on``: makes `NotedWork` of a session. ``name_servers``: host names, as each zone was last
    read.
    """

    def __init__(self, service: AutoDnsService, work_on: Callable[[Session], Work]) -> None:
        self._service = service
        self._work_on = work_on
        self.name_servers: dict[str, tuple[str, ...]] = {}
        self._known: dict[str, View] = {}
        self._read_mono: dict[str, float] = {}
        self._compared_mono = float("-inf")
        self._writes: dict[str, int] = {}
        self._names: dict[str, frozenset[str]] = {}
        self._unconfirmed: dict[str, PlanWrite] = {}
        self._doubted: dict[str, None] = {}
        self._some = trio.Event()
        self._listed_mono = float("-inf")
        self._is_watching = False
        self._routine = RoutineBudget(HALF_LIMITS)

    @property
    def unconfirmed(self) -> int:
        """Zones that were written, and not read since."""
        return len(self._unconfirmed)

    # --------------------------------------------------------------------------- what is known

    def known(self, zone: str, names: frozenset[str], token: FencingToken) -> View | None:
        """The zone as it was read under the lease of ``token``; None when it has to be read."""
        view = self._known.get(zone)
        return None if view is None or not names <= view.names or view.token != token else view

    def compared(self, zone: str, names: frozenset[str]) -> View | None:
        """The zone as it was last read, while changes are looked for here; None when it has to be
        read."""
        view = self._known.get(zone)
        if not self._is_watching or view is None or not names <= view.names:
            return None
        return view if mono_s() - self._compared_mono <= COMPARED_S_MAX else None

    # --------------------------------------------------------------------------------- reading

    def ask_for(self, zone: str, names: frozenset[str]) -> None:
        """``names`` are all of ours in ``zone``; every reading has them from now on."""
        self._names[zone] = names

    async def note(
        self,
        zone: str,
        names: frozenset[str],
        read: Callable[[str, frozenset[str]], Awaitable[View]],
    ) -> View:
        """Keeps what ``read`` returns, unless the zone is written meanwhile."""
        writes = self._writes.get(zone, 0)
        view = await read(zone, names | self._names.get(zone, frozenset()))
        self.name_servers[zone] = head_of(view.contents).name_servers
        if writes == self._writes.get(zone, 0):
            self._known[zone] = view
            self._read_mono[zone] = mono_s()
            self._unconfirmed.pop(zone, None)
            self._doubted.pop(zone, None)
        return view

    def forget(self, zone: str) -> None:
        """The zone is being written, so what was read, or is being read, is out of date."""
        self._writes[zone] = self._writes.get(zone, 0) + 1
        self._known.pop(zone, None)
        self._unconfirmed.pop(zone, None)
        self._doubted.pop(zone, None)

    def expect(self, write: PlanWrite) -> None:
        """AutoDNS has accepted this. It is read back in its turn."""
        self._unconfirmed[write.zone] = write
        self._some.set()

    # -------------------------------------------------------------------------- the background

    async def watch(self, news: ZoneNews) -> None:
        """Reads back and compares until cancelled, what was written first. Where a zone is not as
        it was, or cannot be read, the controller looks at it."""
        self._is_watching = True
        try:
            while True:
                if mono_s() - self._listed_mono >= LIST_EVERY_S and news.zones():
                    self._routine.spend(_ONE_CALL, mono_s())
                    await self._list()
                ready_mono = self._routine.ready_mono(_ONE_CALL) if self._doubted else math.inf
                if self._unconfirmed:
                    await self._look(next(iter(self._unconfirmed)), Urgency.CHANGE, news)
                elif ready_mono <= mono_s():
                    self._routine.spend(_ONE_CALL, mono_s())
                    await self._look(next(iter(self._doubted)), Urgency.ROUTINE, news)
                else:
                    self._some = trio.Event()
                    with trio.move_on_at(min(ready_mono, mono_s() + LIST_EVERY_S)):
                        await self._some.wait()
        finally:
            self._is_watching = False

    async def _list(self) -> None:
        """Finds the zones that may have changed since they were read."""
        self._listed_mono = mono_s()
        try:
            updated = await self._service.updated(LIST_EVERY_S / 2)
        except ProviderError as error:
            log.warning("the AutoDNS zones are compared later: %s", error)
            return
        self._compared_mono = self._listed_mono
        for zone, view in self._known.items():
            is_due = self._listed_mono - self._read_mono[zone] > WHOLE_S_MAX
            as_read = head_of(view.contents).updated
            if is_due or not as_read or updated.get(zone) != as_read:
                self._doubted.setdefault(zone)

    async def _look(self, zone: str, urgency: Urgency, news: ZoneNews) -> None:
        write, before = self._unconfirmed.get(zone), self._known.get(zone)
        writes = self._writes.get(zone, 0)
        if zone in news.zones():
            why = "it is not as it was"
            try:
                async with self._work_on(self._service.session(urgency=urgency)) as work:
                    view = await work.read(zone, frozenset())
                if write is not None:
                    write.outcome(view)
                if before is None or _shown(view) == _shown(before):
                    return
            except ProviderError as error:
                why = str(error)
            if writes != self._writes.get(zone, 0):
                return  # it was written meanwhile, and is read back after that
            log.warning("%s is read again: %s", zone, why)
            news.touched((zone,))
        # Else another instance may write by now, and reads everything anew.
        if self._unconfirmed.get(zone) is write:
            self._unconfirmed.pop(zone, None)
        self._doubted.pop(zone, None)


def _shown(view: View) -> tuple[object, ...]:
    """The part that concerns us."""
    return view.rrsets, view.cnames, view.marker_texts, view.contents.wildcards


class NotedWork(Work):
    """Its readings are kept."""

    def __init__(
        self,
        service: AutoDnsService,
        session: Session,
        held_records: set[str],
        readings: Readings,
    ) -> None:
        super().__init__(service, session, held_records)
        self._readings = readings

    async def read(self, zone: str, names: frozenset[str]) -> View:
        return await self._readings.note(zone, names, super().read)

    async def carry_out(self, write: Write, compared: Compared) -> Receipt:
        self._readings.forget(write.zone)
        return await super().carry_out(write, compared)
