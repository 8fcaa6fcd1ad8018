"""The history behind the outage report: when each name and server changed its condition, and why.

The field names and the order of the fields in `ConditionChange` are stored for 13 months.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Literal, NamedTuple

import msgspec

from dnslb.model.grouping import group_pairs

FULL_MONTHS_KEPT = 13
FIRST_CHECKS_S = 60.0
"""How long the first checks after a start may take."""

type Condition = Literal["up", "partly-down", "down", "planned", "spare", "unknown"]

type Cause = tuple[tuple[str, tuple[str, ...]], ...]
"""Errors or an operator's reason, each with the addresses or names to which it is limited."""

type Reading = tuple[Condition, Cause]

type SubjectKind = Literal["name", "server"]


class ConditionChange(msgspec.Struct, array_like=True, gc=False):
    """A new condition of names, or of servers' addresses. One failure often changes thousands."""

    wall: float
    reading: Reading | None
    """None if they are no longer monitored."""
    subjects: list[str]


class Recording(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The conditions that one process observed without interruption; all end with it."""

    run: str
    """Identifies the process."""
    since_wall: float
    until_wall: float
    jumped_s: float = 0.0
    """How far the wall clock jumped just before ``since_wall``."""
    names: list[ConditionChange] = []
    """Oldest first, like ``servers``."""
    servers: list[ConditionChange] = []

    def between(self, since_wall: float, until_wall: float) -> Recording:
        """Return the part within a period, which must overlap the recording."""
        since_wall = max(since_wall, self.since_wall)
        until_wall = min(until_wall, self.until_wall)
        return Recording(
            run=self.run,
            since_wall=since_wall,
            until_wall=until_wall,
            jumped_s=self.jumped_s if since_wall == self.since_wall else 0.0,
            names=_changes_between(self.names, since_wall, until_wall),
            servers=_changes_between(self.servers, since_wall, until_wall),
        )


def _changes_between(
    changes: list[ConditionChange], since_wall: float, until_wall: float
) -> list[ConditionChange]:
    initial = last_readings(change for change in changes if change.wall <= since_wall)
    later = (change for change in changes if since_wall < change.wall < until_wall)
    return [*changes_at(since_wall, initial.items()), *later]


def last_readings(changes: Iterable[ConditionChange]) -> dict[str, Reading]:
    """Return the reading of each subject that is monitored after these changes."""
    readings: dict[str, Reading | None] = {}
    for change in changes:
        readings.update(dict.fromkeys(change.subjects, change.reading))
    return {subject: reading for subject, reading in readings.items() if reading is not None}


def changes_at(
    wall: float, readings: Iterable[tuple[str, Reading | None]]
) -> Iterator[ConditionChange]:
    """Yield one change for each distinct reading, given the readings of distinct subjects."""
    for reading, subjects in group_pairs((new, subject) for subject, new in readings).items():
        yield ConditionChange(wall, reading, subjects)


class Month(NamedTuple):
    """A calendar month in UTC."""

    year: int
    number: int

    @classmethod
    def at(cls, wall: float) -> Month:
        moment = datetime.fromtimestamp(wall, UTC)
        return cls(moment.year, moment.month)

    def plus(self, count: int) -> Month:
        years, index = divmod(self.number - 1 + count, 12)
        return Month(self.year + years, index + 1)

    @property
    def start_wall(self) -> float:
        return datetime(self.year, self.number, 1, tzinfo=UTC).timestamp()

    @property
    def end_wall(self) -> float:
        return self.plus(1).start_wall


def months_between(since_wall: float, until_wall: float) -> Iterator[Month]:
    """Yield the months that overlap a period, oldest first."""
    month = Month.at(since_wall)
    while month.start_wall < until_wall:
        yield month
        month = month.plus(1)
