"""Notices changes that others make to the zones of a server, by polling SOA records.

Answers are hints whose signatures are not checked: all that follows is that a zone is read again.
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
"""Each zone is looked at once in this time; in more, if there are too many."""
QUESTIONS_PER_S = 200
GIVE_WAY_S = 0.1
GIVE_WAY_MAX = 20
"""While updates wait, each `AT_ONCE` questions wait too, but not more often."""
KEPT_S = 10.0
"""How long a reading counts that was made along with the marker: the controller asks for it soon,
but there can be thousands of zones."""
PAUSE_S_MAX = 60.0
"""Between two readings of a zone that others change all the time."""
SILENT_S = 10.0
"""After this time without an answer a person is told; a restart of the server is shorter."""
_AGAIN = Backoff(first_s=ROUND_S, max_s=5.0, jitter=0.0)


class Glance(NamedTuple):
    """What an answer says of a name. ``zone``: the zone it lies in, as on the wire; empty where
    none of this server has it, or an alias stands there. ``error``: instead of all this."""

    zone: bytes = b""
    serial: int = 0
    error: str = ""


def glance_at(answer: bytes) -> Glance:
    """Reads the answer to a question for the SOA of a name."""
    try:
        message = Reader(answer)
        rcode = to_rcode(message.rcode)
        if rcode not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
            return Glance(error=dns.rcode.to_text(rcode))
        for _, owner, rtype, _, _, end in message.records():
            if rtype in (CNAME, DNAME):
                return Glance()
            if rtype == SOA and message.flags & AUTHORITATIVE:
                # Five numbers stand at its end, the serial first.
                return Glance(owner, int.from_bytes(answer[end - 20 : end - 16], "big"))
        return Glance()
    except BadMessage:
        return Glance(error="an answer that cannot be read")


class _Kept(NamedTuple):
    """What was read together with the marker, and when."""

    observed: Observed
    at_mono: float


@dataclass(slots=True)
class WatchedZone:
    """What the server said last of one zone.

    ``updates``: how many of ours ``serial`` has in it, and ``updates_before``: how many had been
    answered when it was asked for. ``elsewhere``: names that lie in another zone, and in which.
    ``observed``: None as soon as the zone may have changed since.
    """

    apex: bytes
    names: tuple[str, ...] = ()
    turn: int = 0
    serial: int | None = None
    updates: int = 0
    updates_before: int = 0
    error: str = ""
    elsewhere: dict[str, bytes] = field(default_factory=dict)
    records: Pace = field(default_factory=lambda: Pace(ROUND_S, PAUSE_S_MAX))
    place: Pace = field(default_factory=lambda: Pace(ROUND_S, PAUSE_S_MAX))
    observed: _Kept | None = None

    def note(self, name: str, glance: Glance, before: int, now: int) -> None:
        """``before``: how many updates of ours had been answered when the question was sent;
        ``now``: how many had been sent when its answer came."""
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
        """Whether each step of the serial is an update of ours."""
        if self.serial is None:
            self.serial, self.updates, self.updates_before = serial, before, before
            return True
        ahead = steps(self.serial, serial)
        ours = 0 <= ahead <= now - self.updates
        self.updates = self.updates + ahead if ours else before
        if before == self.updates_before:
            # The server had the time to raise the serial for all of them: a step that did not come
            # must not hide somebody else's.
            self.updates = max(self.updates, before)
        self.serial, self.updates_before = serial, before
        return ours

    def is_news(self, mono: float) -> bool:
        """Whether the zone should be read again now."""
        due = [pace.is_due(mono) for pace in (self.records, self.place)]
        return any(due)

    def next_name(self) -> str | None:
        self.turn += 1
        return self.names[self.turn % len(self.names)] if self.names else None


class Look(NamedTuple):
    """One question: for ``name`` of ``zone``. ``before``: how many updates of ours had been
    answered when it was sent."""

    zone: str
    watched: WatchedZone
    name: str
    before: int = 0

    def write(self, message_id: int) -> bytes:
        return query(self.name, "SOA", message_id)


class ZoneWatch:
    """All zones of one server. Until `run` runs, nothing is asked.

    Each question is for the SOA of one of our names, so its answer has the serial of the zone and
    also says whether the name still lies in it. A serial that our own updates alone have raised is
    no news.
    """

    def __init__(self, link: ServerLink, clock: Clock) -> None:
        self._link = link
        self._clock = clock
        self._zones: dict[str, WatchedZone] = {}
        self._others = self._all_names()
        self._news: ZoneNews | None = None

    def forget(self) -> None:
        """The zones are on another server now."""
        self._zones.clear()
        if self._news is not None:
            self._news.touched(self._news.zones())

    async def begin_reading(self, zone: str, names: Collection[str]) -> None:
        """Before a reading: whatever changes from now on is news. Raises `ProviderError`."""
        look = self.begin(zone, names)
        if self._news is not None and look.watched.serial is None:
            await self._look([look])

    def begin(self, zone: str, names: Collection[str]) -> Look:
        """What `begin_reading` asks, to be sent now, along with other questions; `keep` takes the
        answer."""
        watched = self._zones.setdefault(zone, WatchedZone(name_wire(zone)))
        watched.names = tuple(sorted(names))
        return self._sent(Look(zone, watched, watched.next_name() or zone))

    def keep(self, look: Look, answer: bytes, observed: Observed) -> None:
        """``observed`` was read when ``answer`` came. It can be used instead of a reading, once,
        for a short time, and only while nobody else changes the zone."""
        look.watched.observed = _Kept(observed, self._clock.now().mono)
        self._note(look, answer)

    def pop_kept(self, zone: str, names: Collection[str]) -> Observed | None:
        """What was read of exactly these names, if it still counts."""
        watched = self._zones.get(zone)
        if watched is None or watched.observed is None:
            return None
        (observed, at_mono), watched.observed = watched.observed, None
        is_old = self._clock.now().mono > at_mono + KEPT_S
        return None if is_old or observed.rtypes.keys() != set(names) else observed

    async def run(self, news: ZoneNews) -> None:
        """Until cancelled."""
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
                # Nothing is known of the zones, so none is touched.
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
        """One name of each zone, and others as far as there is time."""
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
        """Writes come first, for some seconds."""
        for _ in range(GIVE_WAY_MAX):
            if not self._link.is_crowded:
                return
            await trio.sleep(GIVE_WAY_S)

    def _all_names(self) -> Iterator[Look]:
        """All names in turn, for ever; only to be asked while there are some."""
        while True:
            for zone, watched in list(self._zones.items()):
                for name in watched.names:
                    yield Look(zone, watched, name)

    async def _look(self, looks: Sequence[Look]) -> list[str]:
        """Asks, and returns the zones to be read again."""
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
        # An update that is under way may have raised the serial before its own answer is here.
        now = link.updates_done[watched.apex] + link.updates_under_way[watched.apex]
        watched.note(look.name, glance_at(answer), look.before, now)
        if watched.records.waits or watched.place.waits:
            watched.observed = None
