"""Follows the records of a name. `dnslb.net.dns.resolver` asks for them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

from dnslb.errors import SourceError
from dnslb.model.loadbalancer import rtype_of
from dnslb.net.clock import Clock
from dnslb.net.dns.cooperative_parsing import wait_turn

TTL_S_MIN, TTL_S_MAX = 5.0, 300.0
RETRY_S = 5.0
MISSED_MIN = 3
"""No record is gone after fewer answers without it."""
CHANCE = 1e-6
"""A record is gone if chance would explain its absence less often than this."""
REMEMBERED = 100
"""Answers, for each record: older ones count less and less."""
RECORDS_MAX = 100
"""More are only known if the newest answer has them: `named` takes no more at one name."""
T = TypeVar("T")


class LookupFailed(SourceError):
    """There was no answer that counts; the sentence continues after the name. ``listed``: what
    counts instead while no other record is known."""

    def __init__(self, sentence: str, listed: tuple[Any, ...] = ()) -> None:
        super().__init__(sentence)
        self.listed = listed


class Service(NamedTuple):
    """A row of an SRV record. ``host``: without the final dot."""

    host: str
    port: int
    priority: int


class Answer(NamedTuple, Generic[T]):
    """``records``: none if there is no such record. ``failed``: "A" or "AAAA" if only the other one
    was answered."""

    records: tuple[T, ...]
    ttl_s: float = RETRY_S
    failed: str = ""


class Resolver(Protocol):
    """For one name. A final dot says that it is complete. Both raise `LookupFailed`."""

    async def find_addresses(self, name: str) -> Answer[str]: ...

    async def find_services(self, name: str) -> Answer[Service]: ...


class _Attendance:
    """How often the answers had a record. ``missing``: from how many it is missing now; ``lacked``:
    from how many it was missing before it came back."""

    __slots__ = ("had", "has_left", "lacked", "missing")

    def __init__(self) -> None:
        self.had = self.lacked = 0.0
        self.missing = 0
        self.has_left = False

    def note(self, is_there: bool) -> None:
        if not is_there:
            self.missing += 1
            return
        self.had, self.lacked = self.had + 1, self.lacked + self.missing
        self.missing, self.has_left = 0, False
        share = min(1.0, REMEMBERED / (self.had + self.lacked))
        self.had, self.lacked = self.had * share, self.lacked * share


class Lookup(Generic[T]):
    """One question, asked again when the answer is as old as its TTL.

    Many servers give only a part of their records in each answer. So a record that is missing is
    kept until its absence is no chance any more, going by how often this name's records were
    missing and came back. A name whose answers were always complete loses a record after three
    answers without it, and after some more while few answers are known. An empty answer takes
    nothing away.

    A fixed time, as HAProxy has it, is too long for the one kind of name or too short for the
    other. As long as the checks succeed, as with Envoy, is too long where the address belongs to
    somebody else by now, since what is found here is published.

    ``known``: the records of an earlier process. ``is_dead``: whether the checks of a record fail;
    then it is gone after `MISSED_MIN` answers. ``problem``: what is wrong with the newest answer,
    after the name, or "".
    """

    def __init__(
        self,
        ask: Callable[[], Awaitable[Answer[T]]],
        known: Iterable[T],
        clock: Clock,
        is_dead: Callable[[T], bool] = lambda record: False,
    ) -> None:
        self._ask = ask
        self._seen = {record: _Attendance() for record in known}
        self._clock = clock
        self._is_dead = is_dead
        self.due_mono = float("-inf")
        self.problem = ""

    @property
    def known(self) -> tuple[T, ...]:
        return tuple(record for record, seen in self._seen.items() if not seen.has_left)

    async def records(self) -> tuple[T, ...]:
        """All that are known; asks if the answer is too old."""
        if self._clock.now().mono >= self.due_mono:
            self.problem = ""
            try:
                answer = await self._ask()
            except LookupFailed as error:
                answer = Answer[T](error.listed if set(self.known) <= {*error.listed} else ())
                self.problem = "" if answer.records else str(error)
            else:
                self.problem = "" if answer.records else "has no records"
            if answer.records:
                await wait_turn(len(answer.records))
                self._add(answer)
            ttl_s = min(max(TTL_S_MIN, answer.ttl_s), TTL_S_MAX)
            self.due_mono = self._clock.now().mono + ttl_s
        return self.known

    def _add(self, answer: Answer[T]) -> None:
        records = set(answer.records)
        for record in answer.records:
            self._seen.setdefault(record, _Attendance())
        for record, seen in self._seen.items():
            if record in records or rtype_of(str(record)) != answer.failed:
                seen.note(record in records)
        usual = _absence(self._seen.values())
        for record, seen in self._seen.items():
            if seen.missing >= MISSED_MIN and not seen.has_left:
                chance = max(usual, _absence([seen])) ** seen.missing
                seen.has_left = chance < CHANCE or self._is_dead(record)
        missing = [seen for seen in self._seen.values() if seen.missing and not seen.has_left]
        room = max(RECORDS_MAX - len(records), 0)
        for seen in sorted(missing, key=lambda one: one.missing)[room:]:
            seen.has_left = True
        # What has left is remembered for a while: if it comes back, it left by chance.
        self._seen = {
            record: seen
            for record, seen in self._seen.items()
            if not seen.has_left or seen.missing < REMEMBERED
        }


def _absence(some: Iterable[_Attendance]) -> float:
    """How likely a record that exists is missing from an answer, by Laplace's rule of succession.
    An absence that has not ended proves nothing."""
    had = lacked = 0.0
    for seen in some:
        had, lacked = had + seen.had, lacked + seen.lacked
    return (lacked + 1) / (had + lacked + 2)
