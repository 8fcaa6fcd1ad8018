"""Cuts outage reports into the days of the uptime bars, and keeps the finished days. No I/O.

Days are in UTC, and are numbered from the Unix epoch. A day has the kind of its worst outage.
Without one it is up, unless data is missing for most of the time that the name was monitored.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from dnslb.api.codec import from_time
from dnslb.api.report import Outage, Period, Report, Uptime, available_fraction

DAY_S = 86_400
DAY_COUNT = 90
DAY_KINDS = ("down", "partly-down", "planned", "up", "no-data")
"""The kinds of a day. The kinds of outages come first, with the worst leading."""
SETTLE_S = 300.0
"""How long after its end a day can still change, because outages are recorded with a delay."""

type Interval = tuple[float, float]


class DayOutage(NamedTuple):
    """The part of an outage that is within one day."""

    kind: str
    since_s: float
    seconds: float
    """Its duration, without the time that has no data."""
    cause: str
    is_ongoing: bool


class Day(NamedTuple):
    """One day of one name."""

    kind: str
    up_s: float = 0.0
    """Includes the time for which the name was partly down."""
    down_s: float = 0.0
    no_data_s: float = 0.0
    outages: tuple[DayOutage, ...] = ()
    is_outdated: bool = False
    """Whether an outage has begun or ended since the report; see `history_lag`."""


UP_DAY = Day("up", up_s=DAY_S)
NO_DATA_DAY = Day("no-data")
NO_DAYS = (NO_DATA_DAY,) * DAY_COUNT


@dataclass(frozen=True, slots=True)
class History:
    """The last `DAY_COUNT` days of all names, oldest first."""

    until_s: float
    days_by_name: Mapping[str, tuple[Day, ...]]

    @property
    def first_day(self) -> int:
        return first_day_at(self.until_s)

    @property
    def unfinished_since_s(self) -> float:
        """The start of the first day that a later report can still change."""
        return (self.until_s - SETTLE_S) // DAY_S * DAY_S

    def days_of(self, name: str) -> tuple[Day, ...]:
        return self.days_by_name.get(name, NO_DAYS)


def first_day_at(now_s: float) -> int:
    return int(now_s // DAY_S) - DAY_COUNT + 1


def availability(days: Iterable[Day]) -> float | None:
    """Return the fraction of up time, as the report computes it; None if there is no data."""
    up_s = down_s = 0.0
    for day in days:
        up_s += day.up_s
        down_s += day.down_s
    return available_fraction(up_s, down_s)


def extend_history(earlier: History | None, report: Report) -> History:
    """Return the days of a report that starts at midnight, preceded by those of ``earlier``."""
    until_s = from_time(report["until"])
    first_day = first_day_at(until_s)
    first_new_day = max(int(from_time(report["since"]) // DAY_S), first_day)
    new_days = range(first_new_day, first_day + DAY_COUNT)
    kept_count = first_new_day - first_day
    shared_gaps = _intervals(report["no_data"])
    outages_by_name: dict[str, list[Outage]] = {}
    for outage in report["outages"]:
        outages_by_name.setdefault(outage["name"], []).append(outage)

    def kept_days(name: str) -> tuple[Day, ...]:
        if earlier is None or earlier.first_day > first_day:
            return NO_DAYS[:kept_count]
        return (earlier.days_of(name)[first_day - earlier.first_day :] + NO_DAYS)[:kept_count]

    days_by_name = {
        name: kept_days(name) + NO_DAYS[kept_count:]
        for name in (earlier.days_by_name if earlier else ())
    }
    for uptime in report["uptime"]:
        name = uptime["name"]
        cutter = _DayCutter(uptime, outages_by_name.get(name, ()), shared_gaps, until_s)
        days_by_name[name] = kept_days(name) + tuple(map(cutter.cut, new_days))
    return History(until_s, {name: days for name, days in days_by_name.items() if days != NO_DAYS})


class _DayCutter:
    """The part of a report that is about one name, indexed by day."""

    def __init__(
        self,
        uptime: Uptime,
        outages: Sequence[Outage],
        shared_gaps: Sequence[Interval],
        until_s: float,
    ) -> None:
        self._until_s = until_s
        self._covered = from_time(uptime["covers_since"]), from_time(uptime["covers_until"])
        self._gaps_by_day: dict[int, list[Interval]] = {}
        for gap in _merge([*shared_gaps, *_intervals(uptime["no_data"])]):
            for day, part in _split_by_day(_overlap(gap, self._covered)):
                self._gaps_by_day.setdefault(day, []).append(part)
        self._outages_by_day: dict[int, list[DayOutage]] = {}
        for outage in outages:
            self._add_outage(outage)

    def _add_outage(self, outage: Outage) -> None:
        ended_at = outage["ended_at"]
        end_s = from_time(ended_at) if ended_at else self._until_s
        for day, part in _split_by_day((from_time(outage["since"]), end_s)):
            gaps = self._gaps_by_day.get(day, ())
            seconds = _length(part) - sum(_length(_overlap(gap, part)) for gap in gaps)
            if seconds > 0:
                is_ongoing = ended_at is None and part[1] == end_s
                entry = DayOutage(outage["kind"], part[0], seconds, outage["cause"], is_ongoing)
                self._outages_by_day.setdefault(day, []).append(entry)

    def cut(self, day: int) -> Day:
        start_s = day * DAY_S
        covered_s = _length(_overlap((start_s, start_s + DAY_S), self._covered))
        if not covered_s:
            return NO_DATA_DAY
        outages = self._outages_by_day.get(day, ())
        if not outages and day not in self._gaps_by_day and covered_s == DAY_S:
            return UP_DAY
        gap_s = sum(map(_length, self._gaps_by_day.get(day, ())))
        down_s = sum(outage.seconds for outage in outages if outage.kind == "down")
        planned_s = sum(outage.seconds for outage in outages if outage.kind == "planned")
        # The report has milliseconds, and a rounding error must not count as up time.
        up_s = max(round(covered_s - gap_s - down_s - planned_s, 3), 0.0)
        kinds = [outage.kind for outage in outages] or ["up" if up_s > gap_s else "no-data"]
        uncovered_s = min(DAY_S, self._until_s - start_s) - covered_s
        kind = min(kinds, key=DAY_KINDS.index)
        return Day(kind, up_s, down_s, gap_s + uncovered_s, tuple(outages))


def _intervals(periods: Iterable[Period]) -> list[Interval]:
    return [(from_time(period["since"]), from_time(period["until"])) for period in periods]


def _merge(intervals: Iterable[Interval]) -> list[Interval]:
    merged: list[Interval] = []
    for start_s, end_s in sorted(intervals):
        if merged and start_s <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(merged[-1][1], end_s)
        else:
            merged.append((start_s, end_s))
    return merged


def _overlap(a: Interval, b: Interval) -> Interval:
    return max(a[0], b[0]), min(a[1], b[1])


def _length(interval: Interval) -> float:
    return max(interval[1] - interval[0], 0.0)


def _split_by_day(interval: Interval) -> Iterator[tuple[int, Interval]]:
    start_s, end_s = interval
    while start_s < end_s:
        day = int(start_s // DAY_S)
        midnight_s = (day + 1) * DAY_S
        yield day, (start_s, min(midnight_s, end_s))
        start_s = midnight_s
