"""Finds the periods in which DNS writes failed, from the provider responses in a journal."""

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
_OUTCOME_EVENTS = ("read", "written", "fence")
_LEASE_LOST = msgspec.json.encode(LeaseChanged(None))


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
    applied_wall: float | None
    """The time at which the write is known to have been applied, or None if it was not applied.

    A write can be applied even though it was reported as failed.
    """


class WriteFailureSimulator:
    """The write failures in a set of journal files, so that a simulation can reproduce them."""

    def __init__(self, files: Sequence[JournalFile]) -> None:
        self._periods_by_zone: dict[str, list[FailurePeriod]] = {}
        builder = _FailurePeriodBuilder()
        self._unconfirmed_writes_by_zone = builder.unconfirmed_by_zone
        for file in files:
            for line in read_lines(file.path, ("began", "event", "events", "change")):
                builder.add_line(line)
        for period in builder.all_periods():
            self._periods_by_zone.setdefault(period.zone, []).append(period)

    def recoveries(self) -> list[tuple[float, str]]:
        """Return the time and zone of each recovery from write failures, oldest first."""
        periods = (period for spans in self._periods_by_zone.values() for period in spans)
        return sorted((period.ended_wall, period.zone) for period in periods)

    def simulate_write(self, plan: Plan, at_wall: float) -> SimulatedWriteOutcome:
        """Return the outcome that writing ``plan`` at time ``at_wall`` would have had."""
        keys = {None, *(change.key for change in plan.changes)}
        for _, key, began_wall, ended_wall in self._periods_by_zone.get(plan.zone, ()):
            if key in keys and began_wall <= at_wall < ended_wall:
                failure = Failure("refused" if key else "unknown", "the DNS update failed")
                applied_wall = None if key else self._pop_confirmation_time(plan.zone, at_wall)
                return SimulatedWriteOutcome(failure, applied_wall)
        return SimulatedWriteOutcome(None, at_wall)

    def _pop_confirmation_time(self, zone: str, at_wall: float) -> float | None:
        """Find a write to ``zone`` that was applied, but whose outcome was unknown at ``at_wall``.

        Returns the time at which it was confirmed, or None if there is no such write. Each write is
        returned only once.
        """
        confirmed_wall_by_sent = self._unconfirmed_writes_by_zone.get(zone, {})
        for sent_wall, confirmed_wall in confirmed_wall_by_sent.items():
            if sent_wall <= at_wall < confirmed_wall:
                return confirmed_wall_by_sent.pop(sent_wall)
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
        self.unconfirmed_by_zone: dict[str, dict[float, float]] = {}
        self._ended_periods: list[FailurePeriod] = []
        self._ongoing_failures_by_zone: dict[str, _OngoingFailure] = {}
        self._refusal_periods: dict[RRsetKey, FailurePeriod] = {}
        self._last_write_wall_by_zone: dict[str, float] = {}
        self._keys: dict[str, set[RRsetKey]] = {}

    def add_line(self, line: AnyLine) -> None:
        match line:
            case DnsChangeLine(change=change) if change.state == "applying" and change.plan_id:
                self._keys.setdefault(change.plan_id, set()).add(change.key)
            case DnsChangeLine(change=change) if change.applied_wall is not None:
                period = self._refusal_periods.get(change.key)
                if period is not None and period.began_wall < change.applied_wall:
                    del self._refusal_periods[change.key]
                    self._ended_periods.append(period._replace(ended_wall=change.applied_wall))
                ongoing_failure = self._ongoing_failures_by_zone.get(change.zone)
                if ongoing_failure is not None and ongoing_failure.read_wall == change.applied_wall:
                    confirmed_wall_by_sent = self.unconfirmed_by_zone.setdefault(change.zone, {})
                    confirmed_wall_by_sent[ongoing_failure.sent_wall] = ongoing_failure.read_wall
            case HeaderLine(first=True, wall=at_wall):
                self._end_open_periods(at_wall)
            case GenericEventLine(name="lease", at=now, value=value) if bytes(value) == _LEASE_LOST:
                self._end_open_periods(now.wall)
            case GenericEventLine(name=name, value=value):
                self._add_outcomes(line, [(name, value)])
            case EventBatchLine(events=events):
                self._add_outcomes(line, events)
            case _:
                pass

    def _add_outcomes(self, line: InputLine, events: Sequence[tuple[str, msgspec.Raw]]) -> None:
        for name, raw_value in events:
            if name not in _OUTCOME_EVENTS:
                continue
            try:
                outcome = msgspec.json.decode(raw_value, type=_Outcome)
            except msgspec.MsgspecError as error:
                log.debug("skipping an invalid provider response in the journal: %s", error)
            else:
                self._add_outcome(name, outcome, line.at.wall)

    def _add_outcome(self, name: str, outcome: _Outcome, at_wall: float) -> None:
        zone = outcome.zone
        failure = outcome.failure
        ongoing_failure = self._ongoing_failures_by_zone.get(zone)
        sent_wall = at_wall - outcome.took_s - (_WRITE_DELAY_S if name == "written" else 0.0)
        sent_wall = max(sent_wall, self._last_write_wall_by_zone.get(zone, 0.0))
        for part_failure, keys in outcome.exceptions:
            if part_failure.kind != "gated":
                self._refuse(zone, keys, sent_wall, at_wall)
        if failure is None:
            if name == "written":
                self._end_period(zone, at_wall)
                self._last_write_wall_by_zone[zone] = at_wall
            elif name == "read" and ongoing_failure is not None:
                ongoing_failure.read_wall = min(ongoing_failure.read_wall, at_wall)
        elif failure.kind != "gated":
            if (failure.kind == "refused" or failure.is_isolated) and name == "written":
                exception_keys = (keys for _, keys in outcome.exceptions)
                remaining_keys = self._keys.get(outcome.plan, set()).difference(*exception_keys)
                self._refuse(zone, remaining_keys, sent_wall, at_wall)
                return
            if ongoing_failure is not None and ongoing_failure.read_wall < sent_wall:
                self._end_period(zone, at_wall)
            period = self._ongoing_failures_by_zone.setdefault(zone, _OngoingFailure(sent_wall))
            period.sent_wall = sent_wall
            period.read_wall = math.inf

    def _refuse(self, zone: str, keys: Iterable[RRsetKey], sent_wall: float, wall: float) -> None:
        for key in keys:
            period = self._refusal_periods.get(key) or FailurePeriod(zone, key, sent_wall, 0.0)
            self._refusal_periods[key] = period._replace(ended_wall=wall + REFUSED_S_MAX)

    def _end_period(self, zone: str, end_wall: float) -> None:
        if (period := self._ongoing_failures_by_zone.pop(zone, None)) is not None:
            ended_wall = min(period.read_wall, end_wall)
            self._ended_periods.append(FailurePeriod(zone, None, period.began_wall, ended_wall))

    def _end_open_periods(self, end_wall: float) -> None:
        """End all open periods, because this instance stopped writing and another may take over."""
        for zone in list(self._ongoing_failures_by_zone):
            self._end_period(zone, end_wall)

    def all_periods(self) -> Iterator[FailurePeriod]:
        self._end_open_periods(math.inf)
        yield from self._ended_periods
        yield from self._refusal_periods.values()
