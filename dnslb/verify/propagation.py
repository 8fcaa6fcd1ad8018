"""Asks the servers of each zone until they answer what was applied.

An RRset counts as seen when every server that can be asked has answered it. If no server can be
asked, nothing counts as seen. Each result is reported once, and nothing waits for it.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

import trio

from dnslb.model.records import (
    ANSWERED_MAX,
    Expected,
    Lag,
    RRsetKey,
    Seen,
    Serials,
    Sighting,
    is_newer,
)
from dnslb.net.clock import Backoff, Clock
from dnslb.net.own_address import is_own
from dnslb.verify.dns_query import (
    NO_TCP,
    Answer,
    Exchange,
    Question,
    Records,
    Server,
    Silence,
    to_serial,
)
from dnslb.verify.servers import ASK_S_MAX, HERE, Found, NotKnown, ServerFinder, Views

BATCH_MAX = 8
BATCHES_MAX = 32
"""Questions in one round. Between rounds, new records are added and results are reported."""
UNHURRIED_S = 0.05
"""Pause between batches of records from the start of the lease, which may be a large zone."""
NAMES_TOLD_MAX = 3
ANSWER_S = (0.5, 1.0, 2.0)
"""How long an answer may take, by attempt. Lost packets are repeated soon."""
TOLD_AFTER_S = 1.0
"""A lag is reported from this age on. NOTIFY and a transfer take less."""
SLOW_S = 10.0
"""Between rounds at most, once everything that is missing is overdue."""
ANSWERED_S = 30.0
"""Between two words on what people get at names where a server lags, if nothing else is new."""
REPLACED_MAX = 16
"""Records that were replaced before a server had them, and are remembered for each RRset."""
GUESS_S = 30.0
"""Between rounds, while a server that was only guessed gives no answer."""
GUESS_TRIES = 3
"""So many questions without an answer, and a server that was only guessed is none of the zone's."""
_PACE = Backoff(first_s=0.02, max_s=2.0, factor=1.5, jitter=0.2)


class Miss(NamedTuple):
    """What a server answered instead of the expected records."""

    sentence: str
    answer: Answer | None = None

    @property
    def silent(self) -> bool:
        return not isinstance(self.answer, Records)


class ServerWatch:
    """One server of one zone, and the records that it has not answered yet.

    It is asked in rounds, which grow only while it answers as expected. So a server that lags or is
    silent gets one question a round, however much is missing there. A record that is missing goes
    to the end of ``missing``, so that the others are asked for, too. Newer records do not make the
    time shorter for which the server has been late. ``was_read``: the records at the start of the
    lease were read from this server. ``serves``: which servers have ever answered for the zone; it
    is shared by all watches of the zone.
    """

    def __init__(
        self,
        zone: str,
        server: Server,
        exchange: Exchange,
        serves: dict[Server, bool],
        *,
        was_read: bool,
    ) -> None:
        self.server = server
        self.is_own = is_own(server.address)
        self.missing: dict[RRsetKey, Expected] = {}
        self._replaced: dict[RRsetKey, list[Expected]] = {}
        self.attempt = 0
        self.unreachable: Silence | None = None
        self.news = trio.Event()
        self._zone = zone
        self._exchange = exchange
        self._was_read = was_read
        self._serves = serves
        self._misses: dict[RRsetKey, Miss] = {}
        self._last_miss = Miss("was not asked yet")
        self._other_view = False
        self._serials: Serials | None = None
        self._is_older = False

    def expect(
        self,
        new: Mapping[RRsetKey, Expected],
        gone: set[RRsetKey],
        doubts: Collection[RRsetKey] = (),
    ) -> None:
        """``new`` comes first, since the server may have it already. ``doubts``: what may not be
        answered any more, also where it was read."""
        if self._was_read:
            gone = gone | {k for k, one in new.items() if one.plan_id is None and k not in doubts}
            new = {key: expected for key, expected in new.items() if key not in gone}
        for key in gone:
            self._forget(key)
        if new:
            for key in new.keys() & self.missing.keys():
                replaced = self._replaced.setdefault(key, [])
                if len(replaced) < REPLACED_MAX:
                    replaced.append(self.missing[key])
            old = {k: e for k, e in self.missing.items() if k not in new}
            self.missing = {**new, **old}
            for key in new:
                if key in self._misses and not self._misses[key].silent:
                    del self._misses[key]
            self.attempt = 0
            self.unreachable = None
            self.news.set()

    def _forget(self, key: RRsetKey) -> None:
        self.missing.pop(key, None)
        self._misses.pop(key, None)
        self._replaced.pop(key, None)

    async def round(self) -> bool:
        """Asks for missing records, as many as fit into one round. Returns whether all were
        there."""
        size, missed = 1, False
        for _ in range(BATCHES_MAX):
            asked = list(islice(self.missing.values(), size))
            if not asked or missed:
                break
            answers = await self._ask_all(asked)
            taken = [self._apply_answer(*pair) for pair in zip(asked, answers, strict=True)]
            missed = not all(taken)
            size = BATCH_MAX
            if self.missing and all(expected.plan_id is None for expected in asked):
                with trio.move_on_after(UNHURRIED_S):
                    await self.news.wait()
        self.attempt = self.attempt + 1 if missed else 0
        return not missed

    def _apply_answer(self, expected: Expected, answer: Answer) -> bool:
        """Whether the answer is as expected, or something else is expected by now."""
        key = expected.key
        self.unreachable = None
        if isinstance(answer, Records):
            self._serves[self.server] = True
        if self.missing.get(key) is not expected:
            return True
        if isinstance(answer, Records) and not answer.alias:
            if expected.is_met_by(answer.values, answer.ttl):
                self._forget(key)
                return True
            self._note_progress(key, answer)
        elif isinstance(answer, Silence) and (answer.unreachable or self._is_no_server(answer)):
            self.unreachable = answer
        self.missing[key] = self.missing.pop(key)
        is_silent = isinstance(answer, Silence)
        miss = Miss(str(answer) if is_silent else f"{answer} for {key}", answer)
        self._misses[key] = self._last_miss = miss
        return False

    def _note_progress(self, key: RRsetKey, answer: Records) -> None:
        """A server that follows slowly has what was expected a while ago."""
        replaced = self._replaced.get(key, [])
        for i, earlier in enumerate(replaced):
            if earlier.is_met_by(answer.values, answer.ttl):
                self._replaced[key] = replaced[i + 1 :]

    def _is_no_server(self, silence: Silence) -> bool:
        """Whether the server was only guessed, and does not serve the zone to this machine."""
        if not self.server.guessed or self._serves.get(self.server):
            return False
        if silence.rcode in ("SERVFAIL", NO_TCP):
            return False
        is_known = self.server in self._serves or bool(silence.rcode)
        if is_known or self.attempt + 1 >= GUESS_TRIES:
            self._serves[self.server] = False
            return True
        return False

    async def _ask_all(self, asked: list[Expected]) -> list[Answer]:
        if len(asked) == 1:
            return [await self._ask(asked[0])]
        answers: dict[RRsetKey, Answer] = {}

        async def ask(expected: Expected) -> None:
            answers[expected.key] = await self._ask(expected)

        async with trio.open_nursery() as nursery:
            for expected in asked:
                nursery.start_soon(ask, expected)
        return [answers[expected.key] for expected in asked]

    async def _ask(self, expected: Expected) -> Answer:
        name, rtype = expected.key
        answer = await self._question(name, rtype)
        if expected.rrset is None and isinstance(answer, Records) and answer.values:
            return await self._without_wildcard(answer, name, rtype)
        return answer

    async def _without_wildcard(self, answer: Records, name: str, rtype: str) -> Answer:
        """If a name is gone, a wildcard above may answer for it. That counts as no record."""
        while name != self._zone and "." in name:
            name = name.partition(".")[2]
            above = await self._question(f"*.{name}", rtype)
            if isinstance(above, Records) and frozenset(above.values) == frozenset(answer.values):
                return Records()
        return answer

    async def _question(self, name: str, rtype: str) -> Answer:
        limit_s = ANSWER_S[min(self.attempt, len(ANSWER_S) - 1)]
        answer = await self._exchange.ask(self.server, Question(name, rtype), limit_s)
        if isinstance(answer, Silence) and answer.rcode == "SERVFAIL" and self.server.guessed:
            # A resolver without a network fails for every name. This one never exists (RFC 6761).
            other = await self._exchange.ask(self.server, Question("invalid", "A"), limit_s)
            if isinstance(other, Silence) and other.rcode == answer.rcode:
                return Silence(
                    "answers SERVFAIL to all questions", unreachable=True, not_serving=True
                )
        return answer

    async def serial(self) -> int | None:
        """The serial that it answers; None if there is no answer that counts."""
        asked = Question(self._zone, "SOA")
        response = await self._exchange.exchange(self.server, asked, ASK_S_MAX)
        serial = response if isinstance(response, Silence) else to_serial(asked, response)
        return None if isinstance(serial, Silence) else serial

    async def look_closer(self, zone: ZoneWatch, mono: float, timeout_s: float) -> None:
        """Finds out, once a record is overdue, why the server has other ones: because it shows
        another view, or by its serial."""
        self._other_view, self._serials, self._is_older = False, None, False
        if not self.missing or not self._misses or not self._is_overdue(mono, timeout_s):
            return
        key = min(self._misses)
        expected, answer = self.missing[key], self._misses[key].answer
        if not isinstance(answer, Records):
            return
        self._other_view = await zone.views.explain(self.server, expected, answer)
        if not self._other_view and (serial := await self.serial()) is not None:
            self._is_older = zone.had_serial(serial)
            if (newest := await zone.newest_serial(self)) is not None:
                self._serials = Serials(serial, *newest)

    def _is_overdue(self, mono: float, timeout_s: float) -> bool:
        return mono - self._oldest().applied_mono >= timeout_s

    def _oldest(self) -> Expected:
        """What has been missing for the longest time, be it replaced by now."""
        replaced = (earlier[0] for earlier in self._replaced.values() if earlier)
        return min((*self.missing.values(), *replaced), key=attrgetter("applied_mono"))

    def pause_s(self, mono: float, timeout_s: float, jitter: float) -> float:
        """The pause until the next round, after one in which something was missing."""
        if self.unreachable is not None and self.server.guessed:
            return GUESS_S
        newest_mono = max(expected.applied_mono for expected in self.missing.values())
        if mono - newest_mono >= timeout_s:
            return max(min(SLOW_S, timeout_s), _PACE.max_s)
        return _PACE.delay_s(max(self.attempt, 1), jitter)

    def answers(self) -> dict[RRsetKey, tuple[str, ...]]:
        """The addresses that it answers at names where others are expected."""
        misses = ((key, miss.answer) for key, miss in self._misses.items())
        return {key: answer.values for key, answer in misses if isinstance(answer, Records)}

    def _has_our_zone(self) -> bool:
        """Whether what a guessed server answers is an older version of what is written, and not
        another zone of the same name, which may be right for this machine."""
        if self._last_miss.silent or self._is_older:
            return True
        found = self.answers()
        return any(
            expected.rrset is not None and not set(expected.rrset.values).isdisjoint(found[key])
            for key, expected in self.missing.items()
            if key in found
        )

    def to_lag(
        self, mono: float, timeout_s: float, reload_s: float, *, is_new_here: bool
    ) -> Lag | None:
        """None if nothing has been missing for long. ``reload_s``: what a guessed server may take.
        ``is_new_here``: whether another server of this machine has everything."""
        if not self.missing or not self._misses or self.unreachable is not None:
            return None
        oldest = self._oldest()
        oldest_s = mono - oldest.applied_mono
        if oldest_s < TOLD_AFTER_S:
            return None
        # Of the first one, so that the sentence stays; unless the server is another case by now.
        miss = self._misses[min(self._misses)]
        if miss.silent != self._last_miss.silent:
            miss = self._last_miss
        return Lag(
            server=str(self.server),
            silent=miss.silent,
            sentence=miss.sentence,
            names=tuple(str(key) for key in heapq.nsmallest(NAMES_TOLD_MAX, self.missing)),
            count=len(self.missing),
            since_wall=oldest.applied_wall,
            overdue=oldest_s >= timeout_s,
            other_view=self._other_view and not miss.silent,
            serials=None if miss.silent else self._serials,
            is_fault=not self.server.guessed or (oldest_s >= reload_s and self._has_our_zone()),
            is_here=self.is_own and not is_new_here,
            rcode=miss.answer.rcode if isinstance(miss.answer, Silence) else "",
        )


SERVERS_S_MAX = 300.0
"""After this time, the servers of a zone are looked up again."""
_SEARCH = Backoff(first_s=1.0, max_s=60.0, factor=2.0, jitter=0.2)

Tell = Callable[[Sighting], None]
Jitter = Callable[[], float]
FileSerials = Callable[[str], tuple[int, int] | None]
"""Zone → the first serial that its zone file is known to have had, and the newest."""


class Watch:
    """A task for each zone from which records are expected, and in it one for each server.
    ``timeout_s``: `-verify-timeout`. ``reload_s``: how long a guessed server may have an old zone,
    since somebody else reloads it."""

    def __init__(
        self,
        finder: ServerFinder,
        exchange: Exchange,
        clock: Clock,
        timeout_s: float,
        jitter: Jitter = random.random,
        *,
        file_serials: FileSerials = lambda zone: None,
        reload_s: float = 0.0,
    ) -> None:
        self._finder = finder
        self._exchange = exchange
        self._clock = clock
        self.timeout_s = timeout_s
        self.jitter = jitter
        self.file_serials = file_serials
        self.reload_s = max(timeout_s, reload_s)
        self._serves: dict[str, dict[Server, bool]] = {}
        self._zones: dict[str, ZoneWatch] = {}
        self._found: dict[str, tuple[Found, float]] = {}
        self.views = Views(finder, exchange)
        self._nursery: trio.Nursery | None = None
        self._tell: Tell | None = None

    def expect_nowait(self, zone: str, expected: Mapping[RRsetKey, Expected]) -> None:
        """As `dnslb.ports.Verifier`."""
        if (watch := self._zone(zone, is_new=bool(expected))) is not None:
            watch.expect(expected)
            if not expected:
                watch.tell_anew()

    def doubt_nowait(self, zone: str, doubts: Mapping[RRsetKey, Expected]) -> None:
        """These may not be answered any more. Replaces those that were told before."""
        if (watch := self._zone(zone, is_new=bool(doubts))) is not None:
            watch.doubt(doubts)

    def doubts_in(self, zone: str) -> Collection[RRsetKey]:
        """What is not settled yet of `doubt_nowait`."""
        watch = self._zones.get(zone)
        return () if watch is None else watch.doubts.keys()

    def is_of_zone(self, zone: str, server: Server) -> bool:
        """Whether the server has to answer for the zone, as far as is known."""
        return not server.guessed or self._serves.get(zone, {}).get(server, False)

    def _zone(self, zone: str, *, is_new: bool) -> ZoneWatch | None:
        watch = self._zones.get(zone)
        if watch is None and is_new:
            watch = self._zones[zone] = ZoneWatch(zone, self)
            if self._nursery is not None:
                self._nursery.start_soon(self._run_zone, watch)
        return watch

    async def run(self, tell: Tell) -> None:
        self._tell = tell
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            for watch in self._zones.values():
                nursery.start_soon(self._run_zone, watch)
            await trio.sleep_forever()

    async def _run_zone(self, watch: ZoneWatch) -> None:
        await watch.run()
        # No wait since it found that nothing is expected: what comes now needs a new watch.
        del self._zones[watch.zone]

    # ------------------------------------------------------------------- for the zones' watches

    def tell(self, sighting: Sighting) -> None:
        assert self._tell is not None
        self._tell(sighting)

    def watch_server(self, zone: str, server: Server, *, was_read: bool) -> ServerWatch:
        serves = self._serves.setdefault(zone, {})
        return ServerWatch(zone, server, self._exchange, serves, was_read=was_read)

    async def find_primary(self) -> tuple[Server, ...]:
        try:
            return await self._finder.find_primary()
        except NotKnown:
            return ()

    def mono(self) -> float:
        return self._clock.now().mono

    async def find(self, zone: str) -> Found:
        """The servers as found lately, or older ones if they cannot be found now. Raises
        `NotKnown`."""
        known = self._found.get(zone)
        if known is not None and self.mono() < known[1] + SERVERS_S_MAX:
            return known[0]
        try:
            found = await self._finder.find(zone)
        except NotKnown:
            if known is None:
                raise
            found = known[0]
        self._found[zone] = (found, self.mono())
        return found


class ZoneWatch:
    """The records that are expected in one zone, and its servers."""

    def __init__(self, zone: str, watch: Watch) -> None:
        self.zone = zone
        self._watch = watch
        self._expected: dict[RRsetKey, Expected] = {}
        self.doubts: dict[RRsetKey, Expected] = {}
        self._servers: dict[Server, ServerWatch] = {}
        self._left_out: tuple[str, ...] = ()
        self._told = Sighting(zone)
        self._told_mono = float("-inf")
        self._over = trio.Event()
        self.views = watch.views

    def had_serial(self, serial: int) -> bool:
        """Whether the zone file is known to have had it."""
        if (serials := self._watch.file_serials(self.zone)) is None:
            return False
        first, newest = serials
        return not (is_newer(first, serial) or is_newer(serial, newest))

    async def newest_serial(self, late: ServerWatch) -> tuple[int, str] | None:
        """That of what is written, and where it is, by the zone file or a server that is not
        ``late``."""
        if (serials := self._watch.file_serials(self.zone)) is not None:
            return serials[1], "the zone file"
        others = [one for one in self._servers.values() if not one.missing]
        others += (
            self._watch.watch_server(self.zone, server, was_read=False)
            for server in await self._watch.find_primary()
        )
        for one in others:
            if one.server.address == late.server.address:
                continue
            if (serial := await one.serial()) is not None:
                return serial, str(one.server)
        return None

    def doubt(self, doubts: Mapping[RRsetKey, Expected]) -> None:
        """Replaces the records that may not be answered any more."""
        expected = {k: e for k, e in self._expected.items() if k not in self.doubts}
        self.doubts = {k: e for k, e in doubts.items() if k not in expected}
        self.expect(expected)
        if not self._expected:
            self._tell_state(Sighting(self.zone))

    def tell_anew(self) -> None:
        """What was told of the zone is forgotten there."""
        self._told = Sighting(self.zone)

    def expect(self, expected: Mapping[RRsetKey, Expected]) -> None:
        """Replaces the expected records, but for those in doubt. Those that stay the same are still
        watched."""
        self.doubts = {k: e for k, e in self.doubts.items() if k not in expected}
        expected = {**self.doubts, **expected}
        known = self._expected.get
        # Most objects are the same as before, and there can be thousands.
        new = {k: e for k, e in expected.items() if known(k) is not e and known(k) != e}
        gone = self._expected.keys() - expected.keys()
        # Objects that are being asked for are kept: `ServerWatch` compares them by identity.
        kept = {k: e for k, e in self._expected.items() if k in expected and k not in new}
        self._expected = {**new, **kept}
        for server in self._servers.values():
            server.expect(new, gone, self.doubts)
        if not self._expected:
            self._over.set()

    async def run(self) -> None:
        """Runs until nothing is expected."""
        while self._expected:
            self._over = trio.Event()
            found = await self._find()
            if found is not None:
                await self._ask(found)

    async def _find(self) -> Found | None:
        """The servers to ask; None if nothing is expected any more."""
        attempt = 0
        while self._expected:
            try:
                return await self._watch.find(self.zone)
            except NotKnown as e:
                self._tell_state(Sighting(self.zone, unverified=str(e)))
            attempt += 1
            with trio.move_on_after(_SEARCH.delay_s(attempt, self._watch.jitter())):
                await self._over.wait()
        return None

    async def _ask(self, found: Found) -> None:
        """Asks until nothing is expected, or until the servers have to be looked up again."""
        old, self._servers = self._servers, {}
        self._left_out = found.left_out
        # Several addresses may be several machines, and only one of them was read.
        has_one_key = sum(server.has_key for server in found.servers) == 1
        for server in found.servers:
            watch = old.get(server)
            if watch is None:
                was_read = server.has_key and has_one_key
                watch = self._watch.watch_server(self.zone, server, was_read=was_read)
                watch.expect(self._expected, set(), self.doubts)
            self._servers[server] = watch
        self._settle()  # the last one that lagged may be none of them any more
        if not self._expected:
            return
        async with trio.open_nursery() as nursery:
            for watch in self._servers.values():
                nursery.start_soon(self._ask_server, watch)
            with trio.move_on_after(SERVERS_S_MAX):
                await self._over.wait()
            nursery.cancel_scope.cancel()

    async def _ask_server(self, server: ServerWatch) -> None:
        while True:
            server.news = trio.Event()
            pause_s = float("inf")
            watch = self._watch
            if server.missing:
                await server.round()
                await server.look_closer(self, watch.mono(), watch.timeout_s)
                self._settle()
            if server.missing:
                pause_s = server.pause_s(watch.mono(), watch.timeout_s, watch.jitter())
            with trio.move_on_after(pause_s):
                await server.news.wait()

    def _settle(self) -> None:
        """Ends the watch of records that all servers have answered, and reports what is new."""
        mono = self._watch.mono()
        servers = [server for server in self._servers.values() if server.unreachable is None]
        seen: list[Seen] = []
        if servers:
            missing = set().union(*(server.missing for server in servers))
            for key in [key for key in self._expected if key not in missing]:
                expected = self._expected.pop(key)
                self.doubts.pop(key, None)
                seen.append(Seen(expected, mono - expected.applied_mono))
                for server in self._servers.values():
                    server.expect({}, {key})
        cut_off = [
            (f"{one.server} {one.unreachable}", one.unreachable.not_serving)
            for one in self._servers.values()
            # One on this machine need not serve the zone if others do.
            if one.unreachable is not None and not (servers and one.server == HERE)
        ]
        unasked = (*self._left_out, *(why for why, _ in cut_off))
        watch = self._watch
        is_new_here = any(server.is_own and not server.missing for server in servers)
        lags = {
            one: one.to_lag(mono, watch.timeout_s, watch.reload_s, is_new_here=is_new_here)
            for one in servers
        }
        state = Sighting(
            self.zone,
            lagging=tuple(lag for lag in lags.values() if lag is not None),
            unasked=unasked if servers else (),
            not_serving=tuple(why for why, responds in cut_off if responds and servers),
            unverified=None if servers else "; ".join(unasked),
            answered=self._answered([one for one, lag in lags.items() if lag], servers),
            silent=bool(lags) and all(lag is not None and lag.silent for lag in lags.values()),
        )
        self._tell_state(state, tuple(seen))
        if not self._expected:
            self._over.set()

    def _answered(
        self, late: Collection[ServerWatch], servers: Collection[ServerWatch]
    ) -> tuple[tuple[RRsetKey, tuple[str, ...]], ...]:
        """What people get at names where a server is ``late``."""
        found: dict[RRsetKey, set[str]] = {}
        for one in late:
            for key, values in one.answers().items():
                found.setdefault(key, set()).update(values)
        for key, values_ in found.items():
            rrset = self._expected[key].rrset
            if rrset is not None and any(key not in one.missing for one in servers):
                values_.update(rrset.values)
        first = heapq.nsmallest(ANSWERED_MAX, found)
        return tuple((key, tuple(sorted(found[key]))) for key in first)

    def _tell_state(self, state: Sighting, seen: tuple[Seen, ...] = ()) -> None:
        mono, told = self._watch.mono(), self._told
        is_soon = told.answered and mono < self._told_mono + ANSWERED_S
        if is_soon and set(told.answered) < set(state.answered):
            # More is learnt with each question, and each word makes the controller take a step.
            state = replace(state, answered=told.answered)
        if seen or state != self._told:
            self._told, self._told_mono = state, mono
            self._watch.tell(replace(state, seen=seen))
