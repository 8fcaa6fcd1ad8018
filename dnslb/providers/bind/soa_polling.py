"""Detects external changes to a server's zones by polling their SOA records.

The responses are only hints and their signatures are not checked: at worst, a zone is read again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

import dns.rcode
import trio

from dnslb.errors import ProviderError
from dnslb.model.records import steps
from dnslb.net.clock import Backoff, Clock, Pace
from dnslb.net.dns.wire import (
    AUTHORITATIVE,
    CNAME,
    DNAME,
    SOA,
    BadMessage,
    Reader,
    name_wire,
    query,
    to_rcode,
)
from dnslb.ports import ZoneNews
from dnslb.providers.bind.connections import AT_ONCE, ServerLink
from dnslb.providers.bind.reader import Observed

ROUND_S = 2.0
"""The polling interval for each zone. It gets longer if there are very many zones."""
QUESTIONS_PER_S = 200
GIVE_WAY_S = 0.1
GIVE_WAY_MAX = 20
"""How many times in a row one batch of polls may be postponed for waiting updates."""
KEPT_S = 10.0
"""How long the records read while acquiring a marker stay usable.

The controller requests them soon, but there can be thousands of zones.
"""
PAUSE_S_MAX = 60.0
"""The longest interval between reads of a zone that is constantly being changed externally."""
SILENT_S = 10.0
"""How long the server may be unresponsive before an alert is raised; longer than a restart takes.
"""
_AGAIN = Backoff(first_s=ROUND_S, max_s=5.0, jitter=0.0)


class Glance(NamedTuple):
    """The result of one SOA poll for a name."""

    zone: bytes = b""
    """The name's zone in wire format; empty if the server has no such zone or the name is an alias.
    """
    serial: int = 0
    error: str = ""
    """A description of the failure, if the poll failed; the other fields are then unset."""


def glance_at(answer: bytes) -> Glance:
    """Parse the response to an SOA query, without verifying its signature."""
    try:
        message = Reader(answer)
        rcode = to_rcode(message.rcode)
        if rcode not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
            return Glance(error=dns.rcode.to_text(rcode))
        for _, owner, rtype, _, _, end in message.records():
            if rtype in (CNAME, DNAME):
                return Glance()
            if rtype == SOA and message.flags & AUTHORITATIVE:
                # The SOA data ends with five 32-bit numbers, the first of which is the serial.
                return Glance(owner, int.from_bytes(answer[end - 20 : end - 16], "big"))
        return Glance()
    except BadMessage:
        return Glance(error="a malformed response")


class _Kept(NamedTuple):
    """The records that were read while acquiring a zone's marker, and when."""

    observed: Observed
    at_mono: float


@dataclass(slots=True)
class WatchedZone:
    """The polling state of one zone, which tells our serial increments from external ones."""

    apex: bytes
    names: tuple[str, ...] = ()
    turn: int = 0
    serial: int | None = None
    updates: int = 0
    """The number of our updates that ``serial`` already includes."""
    updates_before: int = 0
    """The number of our updates that had completed when ``serial`` was queried."""
    error: str = ""
    elsewhere: dict[str, bytes] = field(default_factory=dict)
    """The managed names that belong to another zone, with that zone."""
    records: Pace = field(default_factory=lambda: Pace(ROUND_S, PAUSE_S_MAX))
    """Throttles the rereads that are triggered by serial changes."""
    place: Pace = field(default_factory=lambda: Pace(ROUND_S, PAUSE_S_MAX))
    """Throttles the rereads that are triggered by errors or by a name moving to another zone."""
    observed: _Kept | None = None
    """Records cached for the next read; cleared as soon as the zone may have changed."""

    def note(self, name: str, glance: Glance, before: int, now: int) -> None:
        """Process the result of polling ``name``, and flag the zone if it changed externally.

        ``before`` is the number of our updates that had completed when the query was sent; ``now``
        is the number that had been sent when the response arrived.
        """
        if glance.error != self.error:
            self.error = glance.error
            self.place.waits = True
        if glance.error:
            return
        there = None if glance.zone == self.apex else glance.zone
        if there != self.elsewhere.get(name):
            self.place.waits = True
        if there is not None:
            self.elsewhere[name] = there
            return
        self.elsewhere.pop(name, None)
        self.records.waits |= not self._is_ours(glance.serial, before, now)

    def _is_ours(self, serial: int, before: int, now: int) -> bool:
        """Record a polled serial, and return whether our own updates explain its increase."""
        if self.serial is None:
            self.serial, self.updates, self.updates_before = serial, before, before
            return True
        ahead = steps(self.serial, serial)
        ours = 0 <= ahead <= now - self.updates
        self.updates = self.updates + ahead if ours else before
        if before == self.updates_before:
            # All our updates should show in the serial by now. Count them as seen, so that a
            # missing increment cannot hide an external one later.
            self.updates = max(self.updates, before)
        self.serial, self.updates_before = serial, before
        return ours

    def is_news(self, mono: float) -> bool:
        """Return whether the zone has changed and is due to be read again."""
        due = [pace.is_due(mono) for pace in (self.records, self.place)]
        return any(due)

    def next_name(self) -> str | None:
        self.turn += 1
        return self.names[self.turn % len(self.names)] if self.names else None


class Look(NamedTuple):
    """One SOA query, for the managed ``name`` in ``zone``."""

    zone: str
    watched: WatchedZone
    name: str
    before: int = 0
    """The number of our updates to the zone that had completed when the query was sent."""

    def write(self, message_id: int) -> bytes:
        return query(self.name, "SOA", message_id)


class ZoneWatch:
    """Polls all zones of one server for external changes while `run` is active.

    Each poll is an SOA query for one managed name, so the response has the zone's serial and also
    shows whether the name is still in that zone. Serial increments caused by our own updates are
    ignored.
    """

    def __init__(self, link: ServerLink, clock: Clock) -> None:
        self._link = link
        self._clock = clock
        self._zones: dict[str, WatchedZone] = {}
        self._others = self._all_names()
        self._news: ZoneNews | None = None

    def forget(self) -> None:
        """Discard all state after a server switch, and have every zone read again."""
        self._zones.clear()
        if self._news is not None:
            self._news.touched(self._news.zones())

    async def begin_reading(self, zone: str, names: Collection[str]) -> None:
        """Record the zone's serial before a read, so that any later change is detected.

        Raises `ProviderError` if the query fails.
        """
        look = self.begin(zone, names)
        if self._news is not None and look.watched.serial is None:
            await self._look([look])

    def begin(self, zone: str, names: Collection[str]) -> Look:
        """Start watching ``zone``, and return an SOA query for the caller to send immediately.

        This lets the caller pipeline the query with others. Pass its response to `keep`.
        """
        watched = self._zones.setdefault(zone, WatchedZone(name_wire(zone)))
        watched.names = tuple(sorted(names))
        return self._sent(Look(zone, watched, watched.next_name() or zone))

    def keep(self, look: Look, answer: bytes, observed: Observed) -> None:
        """Cache the records ``observed``, which were read together with the SOA ``answer``.

        They can replace one read, for a short time, as long as the zone is not changed externally.
        """
        look.watched.observed = _Kept(observed, self._clock.now().mono)
        self._note(look, answer)

    def pop_kept(self, zone: str, names: Collection[str]) -> Observed | None:
        """Remove and return the cached records if they are current and for exactly ``names``."""
        watched = self._zones.get(zone)
        if watched is None or watched.observed is None:
            return None
        (observed, at_mono), watched.observed = watched.observed, None
        is_old = self._clock.now().mono > at_mono + KEPT_S
        return None if is_old or observed.rtypes.keys() != set(names) else observed

    async def run(self, news: ZoneNews) -> None:
        """Poll the zones and report changes and outages to ``news``, until cancelled."""
        self._news = news
        failures, answered_mono = 0, self._clock.now().mono
        while True:
            began_mono = self._clock.now().mono
            self._keep(news.zones())
            try:
                await self._round(news)
                failures, pause_s, answered_mono = 0, ROUND_S, began_mono
                news.silent(None)
            except ProviderError as error:
                # A failed poll says nothing about the zones, so none is reported as changed.
                failures += 1
                pause_s = _AGAIN.delay_s(failures, 0.0)
                if self._clock.now().mono - answered_mono >= SILENT_S:
                    news.silent(error)
            await trio.sleep(max(0.0, began_mono + pause_s - self._clock.now().mono))

    def _keep(self, zones: Collection[str]) -> None:
        for zone in self._zones.keys() - set(zones):
            del self._zones[zone]
        for zone in zones:
            if zone not in self._zones:
                self._zones[zone] = WatchedZone(name_wire(zone))

    async def _round(self, news: ZoneNews) -> None:
        """Poll one name of each zone, plus as many other names as the query budget allows."""
        looks = [
            Look(zone, watched, watched.next_name() or zone)
            for zone, watched in self._zones.items()
        ]
        room = max(int(ROUND_S * QUESTIONS_PER_S) - len(looks), len(looks) // 4)
        count = sum(len(watched.names) for watched in self._zones.values())
        asked = {(look.zone, look.name) for look in looks}
        more = islice(self._others, min(room, count))
        looks += [look for look in more if (look.zone, look.name) not in asked]
        for at in range(0, len(looks), AT_ONCE):
            part = looks[at : at + AT_ONCE]
            await self._give_way()
            if touched := await self._look(part):
                news.touched(touched)
            await trio.sleep(len(part) / QUESTIONS_PER_S)

    async def _give_way(self) -> None:
        """Pause polling for up to two seconds while updates are waiting to be sent."""
        for _ in range(GIVE_WAY_MAX):
            if not self._link.is_crowded:
                return
            await trio.sleep(GIVE_WAY_S)

    def _all_names(self) -> Iterator[Look]:
        """Cycle through all managed names forever. Must not be advanced while there are none."""
        while True:
            for zone, watched in list(self._zones.items()):
                for name in watched.names:
                    yield Look(zone, watched, name)

    async def _look(self, looks: Sequence[Look]) -> list[str]:
        """Send the SOA queries, and return the zones that have to be read again."""
        async with self._link.checkout() as checkout:
            looks = [self._sent(look) for look in looks]
            answers = await checkout.glance([look.write for look in looks])
        for look, answer in zip(looks, answers, strict=True):
            self._note(look, answer)
        mono = self._clock.now().mono
        return [look.zone for look in looks if look.watched.is_news(mono)]

    def _sent(self, look: Look) -> Look:
        return look._replace(before=self._link.updates_done[look.watched.apex])

    def _note(self, look: Look, answer: bytes) -> None:
        link, watched = self._link, look.watched
        # An update in flight may have raised the serial before its own response arrives.
        now = link.updates_done[watched.apex] + link.updates_under_way[watched.apex]
        watched.note(look.name, glance_at(answer), look.before, now)
        if watched.records.waits or watched.place.waits:
            watched.observed = None
