"""Finds out whether name servers have loaded what was written to a zone file.

A server that refuses one record still answers the old zone, and loses all of it at its next
restart. So a change that could be refused is watched until a server has loaded it, and is taken
back if none does.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import trio

from dnslb.model.records import Change, Plan, RRsetKey, ServerSerial, TakeBack, is_newer
from dnslb.net.clock import Backoff, Clock
from dnslb.net.own_address import is_own
from dnslb.ports import Alerts
from dnslb.providers.zonefile.versions import Zones

LOAD_S_MAX = 10.0
LOAD_BYTES_PER_S = 1 << 20
"""What a server may take to load a file, both together."""
KIND = "not-loaded"
ROW_S_MAX = 600.0
_AGAIN = Backoff(first_s=0.02, max_s=1.0, jitter=0.2)


RiskyChange = tuple[RRsetKey, int | None]
"""What a server may refuse: an RRset that begins to exist, or changes its TTL, with that TTL; or
one that ceases to exist, with None."""
Ask = Callable[[str], Awaitable[Collection[ServerSerial]]]
"""Zone → the word of each of its servers; none where nobody can be asked."""
Serials = Mapping[str, int]
"""By server; a server that signs the zone counts its own, mostly ahead of the file's."""


class ServedCheck:
    """Uses the servers of this machine that had loaded the version before. Others may be
    secondaries that are late."""

    def __init__(self, ask: Ask, clock: Clock) -> None:
        self._ask = ask
        self._clock = clock

    async def judges(self, zone: str, serial: int) -> Serials:
        """The servers of this machine that have loaded the file with ``serial``."""
        return {
            one.server: one.serial
            for one in await self._ask(zone)
            if one.serial is not None and not is_newer(serial, one.serial) and is_own(one.address)
        }

    async def why_unserved(self, zone: str, serial: int, size: int, judges: Serials) -> str | None:
        """Returns as soon as a server has loaded the new file, which has ``serial`` and ``size``
        bytes. Returns a sentence if the servers had enough time and did not. None also if they do
        not answer any more, which says nothing of the file."""
        if not judges:
            return None
        end_mono = self._clock.now().mono + LOAD_S_MAX + size / LOAD_BYTES_PER_S
        attempt = 0
        while True:
            answers = await self._ask(zone)
            if any(_has_loaded(one, serial, judges) for one in answers):
                return None
            if self._clock.now().mono >= end_mono:
                break
            attempt += 1
            await trio.sleep(_AGAIN.delay_s(attempt, random.random()))
        against = (one for one in answers if one.server in judges and one.speaks)
        one = next(against, None)
        return None if one is None else f"{one.server} {one.sentence} and not {serial}"


class RefusalRows:
    """An alert for each zone of which something was taken back. It is tried again within five
    minutes, so an alert that is not renewed ends by itself."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._refused: dict[str, tuple[frozenset[RiskyChange], float]] = {}
        self._alerts: Alerts | None = None

    def put(self, zone: str, risky: frozenset[RiskyChange], sentence: str) -> None:
        if self._alerts is not None:
            self._refused[zone] = risky, self._clock.now().mono + ROW_S_MAX
            step = "look for the zone in the log of that server: it says which record it refuses"
            self._alerts.put("critical", KIND, zone, sentence, step)

    def clear(self, zone: str, risky: frozenset[RiskyChange]) -> None:
        """The servers have loaded ``risky`` now: these RRsets, perhaps with another TTL."""
        refused, _ = self._refused.get(zone, (frozenset(), 0.0))
        if {key for key, _ in refused} & {key for key, _ in risky}:
            self._end(zone)

    def _end(self, zone: str) -> None:
        assert self._alerts is not None
        del self._refused[zone]
        self._alerts.clear(KIND, zone)

    async def run(self, alerts: Alerts) -> None:
        self._alerts = alerts
        while True:
            await trio.sleep(ROW_S_MAX / 10)
            mono = self._clock.now().mono
            for zone in [zone for zone, (_, end) in self._refused.items() if end <= mono]:
                self._end(zone)


def _has_loaded(one: ServerSerial, serial: int, judges: Serials) -> bool:
    if one.serial is None or is_newer(serial, one.serial):
        return False
    before = judges.get(one.server)
    return before is None or is_newer(one.serial, before)


def risky_changes(plan: Plan) -> frozenset[RiskyChange]:
    return frozenset(
        (change.key, None if change.after is None else change.after.ttl)
        for change in plan.changes
        if _may_be_refused(change)
    )


def _may_be_refused(change: Change) -> bool:
    """New addresses in an existing RRset cannot be refused, since servers have loaded others
    there."""
    before, after = change.before, change.after
    return before is None or after is None or before.ttl != after.ttl


def to_take_back(plan: Plan, why: str) -> TakeBack:
    """The plan that undoes those changes of ``plan`` that may be refused. The others stay."""
    undo = []
    for change in filter(_may_be_refused, plan.changes):
        before, after = change.before, change.after
        if before is not None and after is not None:
            before = replace(after, ttl=before.ttl)
        undo.append(replace(change, before=after, after=before, reason=why, empties_because=why))
    return TakeBack(replace(plan, changes=tuple(undo), basis=None), why)


OURS_S = 15.0
"""After a reload a server should have loaded the file by then."""
OTHERS_S = 60.0
"""People may edit first, and reload later."""
LOOK_S = 5.0
AGAIN_S = 15.0
AT_ONCE_MAX = 8
NOT_LOADED = "old-zone-served"


class _Due(NamedTuple):
    serial: int
    at_mono: float


class LoadedWatch:
    """Raises an alert if no server of this machine has loaded a file as it is now. One server that
    has loaded it is enough: others that lag are reported elsewhere.
    ``file_of``: zone → its file, for people. ``waits``: whether the zone is still to be
    reloaded, or its file cannot be read; both are told elsewhere."""

    def __init__(
        self,
        zones: Zones,
        ask: Ask,
        file_of: Callable[[str], object],
        waits: Callable[[str], bool],
        clock: Clock,
    ) -> None:
        self._zones = zones
        self._ask = ask
        self._file_of = file_of
        self._waits = waits
        self._clock = clock
        self._due: dict[str, _Due] = {}
        self._expected: dict[str, int] = {}
        self._told: set[str] = set()
        # Only the event loop has the clock.
        self._new: dict[str, tuple[int, float]] = {}

    def expect(self, zone: str, serial: int, within_s: float) -> None:
        """The file has ``serial`` now. May be called from any thread."""
        if self._expected.get(zone) != serial:
            self._expected[zone] = serial
            self._new[zone] = serial, within_s

    async def run(self, alerts: Alerts) -> None:
        """Looks until cancelled, and longer at what is not loaded."""
        limiter = trio.CapacityLimiter(AT_ONCE_MAX)
        while True:
            await trio.sleep(LOOK_S)
            mono = self._clock.now().mono
            while self._new:
                zone, (serial, within_s) = self._new.popitem()
                # An alert has to end as soon as it is not true any more.
                wait_s = 0.0 if zone in self._told else within_s
                self._due[zone] = _Due(serial, mono + wait_s)
            ours = self._zones()
            for zone in [zone for zone in self._told if zone not in ours]:
                self._clear(zone, alerts)
            async with trio.open_nursery() as nursery:
                for zone, due in list(self._due.items()):
                    if due.at_mono <= mono and zone in ours:
                        nursery.start_soon(partial(self._look, zone, due, alerts, limiter))

    async def _look(
        self, zone: str, due: _Due, alerts: Alerts, limiter: trio.CapacityLimiter
    ) -> None:
        async with limiter:
            answers = await self._ask(zone)
        if self._due.get(zone) != due:
            return  # It was changed meanwhile.
        late = next((one for one in answers if one.speaks and is_own(one.address)), None)
        if any(one.serial is not None and not is_newer(due.serial, one.serial) for one in answers):
            late = None
        if late is None:
            del self._due[zone]
            self._clear(zone, alerts)
            return
        self._due[zone] = _Due(due.serial, self._clock.now().mono + AGAIN_S)
        if self._waits(zone):
            self._clear(zone, alerts)
        else:
            self._told.add(zone)
            file = self._file_of(zone)
            alerts.put(
                "critical",
                NOT_LOADED,
                zone,
                f"{late.server} {late.sentence}, and {file} has serial {due.serial}: the server "
                "has not loaded it",
                f"reload the zone; if the server refuses it, named-checkzone {zone} {file} or its "
                "log says why, and the whole zone is lost at its next restart",
            )

    def _clear(self, zone: str, alerts: Alerts) -> None:
        self._told.discard(zone)
        alerts.clear(NOT_LOADED, zone)
