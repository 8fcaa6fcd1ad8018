"""Finds the periods in which DNS writes failed, from the provider responses in a journal."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from dnslb.decide.events_and_actions import LeaseChanged
from dnslb.decide.zones.failure_backoff import REFUSED_S_MAX
from dnslb.journal.codec.line_format import (
    AnyLine,
    DnsChangeLine,
    EventBatchLine,
    GenericEventLine,
    HeaderLine,
    InputLine,
)
from dnslb.journal.reader import JournalFile, read_lines
from dnslb.model.dns.records import Failure, Plan, RRsetKey

log = logging.getLogger(__name__)

_WRITE_DELAY_S = 1.0
"""Assumed delay between a decision or zone read and the write that follows it."""
_OUTCOMES = ("read", "written", "fence")
_NO_LEASE = msgspec.json.encode(LeaseChanged(None))


class _Outcome(msgspec.Struct):
    """The result of a provider call as recorded in the journal, reduced to the fields needed to
    find failures.
    """

    zone: str
    plan: str = ""
    took_s: float = 0.0
    failure: Failure | None = None
    exceptions: tuple[tuple[Failure, tuple[RRsetKey, ...]], ...] = ()


class FailurePeriod(NamedTuple):
    """A wall-clock period during which writes to a zone failed."""

    zone: str
    key: RRsetKey | None
    """The RRset whose changes the server refused, or None if all writes to the zone failed."""
    began_wall: float
    ended_wall: float


class SimulatedWriteOutcome(NamedTuple):
    """The simulated outcome of a write."""

    failure: Failure | None
    made_wall: float | None
    """The time at which the write is known to have been applied, or None if it was not applied.

    A write can be applied even though it was reported as failed.
    """


class FailedWrites:
    """The write failures in a set of journal files, so that a simulation can reproduce them."""

    def __init__(self, files: Sequence[JournalFile]) -> None:
        self._periods_by_zone: dict[str, list[FailurePeriod]] = {}
        spans = _FailurePeriodBuilder()
        self._unanswered = spans.unanswered
        for file in files:
            for line in read_lines(file.path, ("began", "event", "events", "change")):
                spans.add(line)
        for span in spans.all():
            self._periods_by_zone.setdefault(span.zone, []).append(span)

    def recoveries(self) -> list[tuple[float, str]]:
        """Return the time and zone of each recovery from write failures, oldest first."""
        spans = (span for spans in self._periods_by_zone.values() for span in spans)
        return sorted((span.ended_wall, span.zone) for span in spans)

    def outcome_of(self, plan: Plan, wall: float) -> SimulatedWriteOutcome:
        """Return the outcome that writing ``plan`` at time ``wall`` would have had."""
        keys = {None, *(change.key for change in plan.changes)}
        for _, key, began_wall, ended_wall in self._periods_by_zone.get(plan.zone, ()):
            if key in keys and began_wall <= wall < ended_wall:
                failure = Failure("refused" if key else "unknown", "the DNS update failed")
                return SimulatedWriteOutcome(
                    failure, None if key else self._pop_unanswered(plan.zone, wall)
                )
        return SimulatedWriteOutcome(None, wall)

    def _pop_unanswered(self, zone: str, wall: float) -> float | None:
        """Find a write to ``zone`` whose outcome was unknown at time ``wall``, but that turned out
        to be applied.

        Returns the time at which it was confirmed, or None if there is no such write. Each write is
        returned only once.
        """
        writes = self._unanswered.get(zone, {})
        for sent_wall, known_wall in writes.items():
            if sent_wall <= wall < known_wall:
                del writes[sent_wall]
                return known_wall
        return None


class _OngoingFailure:
    """A period of write failures that has not ended yet."""

    def __init__(self, began_wall: float) -> None:
        self.began_wall = self.sent_wall = began_wall
        # When the zone could be read again. The failure period ends at that time, unless the next
        # write fails too.
        self.read_wall = math.inf


class _FailurePeriodBuilder:
    """Builds the periods of write failures from journal lines added in order."""

    def __init__(self) -> None:
        # The writes that got no response but that a later read showed to be applied. For each zone,
        # this maps the time a write was sent to the time it was confirmed.
        self.unanswered: dict[str, dict[float, float]] = {}
        self._ended: list[FailurePeriod] = []
        self._ongoing_failures: dict[str, _OngoingFailure] = {}
        self._refused: dict[RRsetKey, FailurePeriod] = {}
        self._written_wall: dict[str, float] = {}
        self._keys: dict[str, set[RRsetKey]] = {}

    def add(self, line: AnyLine) -> None:
        match line:
            case DnsChangeLine(change=change) if change.state == "applying" and change.plan_id:
                self._keys.setdefault(change.plan_id, set()).add(change.key)
            case DnsChangeLine(change=change) if change.applied_wall is not None:
                span = self._refused.get(change.key)
                if span is not None and span.began_wall < change.applied_wall:
                    del self._refused[change.key]
                    self._ended.append(span._replace(ended_wall=change.applied_wall))
                current = self._ongoing_failures.get(change.zone)
                if current is not None and current.read_wall == change.applied_wall:
                    writes = self.unanswered.setdefault(change.zone, {})
                    writes[current.sent_wall] = current.read_wall
            case HeaderLine(first=True, wall=wall):
                self._end_all(wall)
            case GenericEventLine(name="lease", at=now, value=value) if bytes(value) == _NO_LEASE:
                self._end_all(now.wall)
            case GenericEventLine(name=name, value=value):
                self._add_outcomes(line, [(name, value)])
            case EventBatchLine(events=events):
                self._add_outcomes(line, events)
            case _:
                pass

    def _add_outcomes(self, step: InputLine, events: Sequence[tuple[str, msgspec.Raw]]) -> None:
        for name, value in events:
            if name not in _OUTCOMES:
                continue
            try:
                outcome = msgspec.json.decode(value, type=_Outcome)
            except msgspec.MsgspecError as error:
                log.debug("skipping an invalid provider response in the journal: %s", error)
            else:
                self._add_outcome(name, outcome, step.at.wall)

    def _add_outcome(self, name: str, outcome: _Outcome, wall: float) -> None:
        zone, failure = outcome.zone, outcome.failure
        current = self._ongoing_failures.get(zone)
        sent_wall = wall - outcome.took_s - (_WRITE_DELAY_S if name == "written" else 0.0)
        sent_wall = max(sent_wall, self._written_wall.get(zone, 0.0))
        for other, keys in outcome.exceptions:
            if other.kind != "gated":
                self._refuse(zone, keys, sent_wall, wall)
        if failure is None:
            if name == "written":
                self._end(zone, wall)
                self._written_wall[zone] = wall
            elif name == "read" and current is not None:
                current.read_wall = min(current.read_wall, wall)
        elif failure.kind != "gated":
            if (failure.kind == "refused" or failure.is_isolated) and name == "written":
                others = (keys for _, keys in outcome.exceptions)
                own = self._keys.get(outcome.plan, set()).difference(*others)
                self._refuse(zone, own, sent_wall, wall)
                return
            if current is not None and current.read_wall < sent_wall:
                self._end(zone, wall)
            span = self._ongoing_failures.setdefault(zone, _OngoingFailure(sent_wall))
            span.sent_wall, span.read_wall = sent_wall, math.inf

    def _refuse(self, zone: str, keys: Iterable[RRsetKey], sent_wall: float, wall: float) -> None:
        for key in keys:
            refused = self._refused.get(key) or FailurePeriod(zone, key, sent_wall, 0.0)
            self._refused[key] = refused._replace(ended_wall=wall + REFUSED_S_MAX)

    def _end(self, zone: str, wall: float) -> None:
        if (span := self._ongoing_failures.pop(zone, None)) is not None:
            ended_wall = min(span.read_wall, wall)
            self._ended.append(FailurePeriod(zone, None, span.began_wall, ended_wall))

    def _end_all(self, wall: float) -> None:
        """End all open periods, because this instance stopped writing and another may take over."""
        for zone in list(self._ongoing_failures):
            self._end(zone, wall)

    def all(self) -> Iterator[FailurePeriod]:
        self._end_all(math.inf)
        yield from self._ended
        yield from self._refused.values()
