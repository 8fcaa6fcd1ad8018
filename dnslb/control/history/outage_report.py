"""Lists the outages in timelines, and sums up the uptime. No I/O.

An outage lasts through a restart of dnslb or unknown health, and ends with any other condition.
The totals come from `AvailabilityStats`, as those of ``dnslbctl availability`` do.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from operator import itemgetter

from dnslb.api.codec import to_time
from dnslb.api.report import (
    PARTLY_DOWN_S_MIN,
    Outage,
    OutageKind,
    Period,
    Report,
    Uptime,
    available_fraction,
)
from dnslb.api.server_names import NO_SERVER_NAMES, server_labels
from dnslb.api.text import join_limited
from dnslb.control.history.outage_timelines import OutageHistory, Span, Timeline
from dnslb.model.votes.availability import AvailabilityStats
from dnslb.model.votes.conditions import FIRST_CHECKS_S, Cause, Condition, SubjectKind

_SERVERS_NAMED_MAX = 3


@dataclass(slots=True)
class _Spell:
    """An outage, before it is cut to the period of the report."""

    kind: OutageKind
    cause: Cause
    spans: list[Span]
    """When it was observed."""
    end_wall: float
    """Until when it may have lasted, which includes unknown health after the last span."""


class ReportBuilder:
    """Builds the report of one period."""

    def __init__(
        self,
        history: OutageHistory,
        kind: SubjectKind,
        period: Span,
        server_by_address: Mapping[str, str],
    ) -> None:
        self._timelines = history.timelines
        self._kind: SubjectKind = kind
        self._period = period
        self._recorded = [*_clip(history.recorded, period)]
        # A partly down server's cause names the address that failed.
        self._server_by_address = server_by_address if kind == "name" else NO_SERVER_NAMES
        self._format_time = cache(to_time)
        self._format_cause = cache(self._describe_cause)

    def build(self) -> Report:
        summarize = cache(self._summarize)  # Most names have the same history as many others.
        outages: list[tuple[float, Outage]] = []
        uptime: list[Uptime] = []
        for name, timeline in sorted(self._timelines.items(), key=itemgetter(0)):
            if (summary := summarize(tuple(timeline))) is not None:
                own_outages, totals = summary
                outages += [(wall, {**outage, "name": name}) for wall, outage in own_outages]
                uptime.append({**totals, "name": name})
        return {
            "since": to_time(self._period[0]),
            "until": to_time(self._period[1]),
            "by": self._kind,
            "outages": [outage for _, outage in sorted(outages, key=itemgetter(0))],
            "uptime": uptime,
            "no_data": [*map(self._format_period, _gaps(self._recorded, self._period))],
        }

    def _summarize(self, timeline: Timeline) -> tuple[list[tuple[float, Outage]], Uptime] | None:
        """Return the outages with their starts, and the totals; None if it was not monitored."""
        stats = AvailabilityStats("")
        known_spans: list[Span] = []
        covers_until = None
        for (start_wall, end_wall), condition in self._conditions_in_period(timeline):
            stats.record_transition("up" if condition == "partly-down" else condition, start_wall)
            if condition is not None:
                covers_until = end_wall
            if condition not in (None, "unknown", "spare"):
                known_spans.append((start_wall, end_wall))
        if stats.covers_since is None or covers_until is None:
            return None
        stats.record_transition(None, covers_until)
        outages = [*self._outages(timeline)]
        partly_s = sum(row["seconds"] for _, row in outages if row["kind"] == "partly-down")
        known_s = stats.up_s + stats.down_s + stats.planned_s
        return outages, {
            "name": "",
            "available": available_fraction(stats.up_s, stats.down_s),
            "up_seconds": _seconds(stats.up_s - partly_s),
            "partly_down_seconds": _seconds(partly_s),
            "down_seconds": _seconds(stats.down_s),
            "planned_seconds": _seconds(stats.planned_s),
            "no_data_seconds": _seconds(covers_until - stats.covers_since - known_s),
            "outages": stats.outages,
            "covers_since": self._format_time(stats.covers_since),
            "covers_until": self._format_time(covers_until),
            "no_data": [*self._own_gaps(known_spans, (stats.covers_since, covers_until))],
        }

    def _conditions_in_period(self, timeline: Timeline) -> Iterator[tuple[Span, Condition | None]]:
        since_wall, until_wall = self._period
        for (wall, reading), (next_wall, _) in pairwise(timeline):
            if next_wall > since_wall and wall < until_wall:
                yield (max(wall, since_wall), min(next_wall, until_wall)), reading and reading[0]

    def _own_gaps(self, known_spans: Iterable[Span], covered: Span) -> Iterator[Period]:
        """Yield the periods without a known condition in which dnslb was recording."""
        for gap in _gaps(known_spans, covered):
            yield from map(self._format_period, _clip(self._recorded, gap))

    def _outages(self, timeline: Timeline) -> Iterator[tuple[float, Outage]]:
        spells = _find_spells(timeline)
        for index, spell in enumerate(spells):
            if spell.kind == "partly-down" and self._is_routine(spells, index):
                continue
            if spans := [*_clip(spell.spans, self._period)]:
                start_wall, end_wall = spans[0][0], spans[-1][1]
                has_ended = spell.end_wall < self._period[1]
                outage: Outage = {
                    "name": "",
                    "since": self._format_time(start_wall),
                    "ended_at": self._format_time(end_wall) if has_ended else None,
                    "seconds": _seconds(_duration_s(spans)),
                    "kind": spell.kind,
                    "cause": self._format_cause(spell.cause),
                }
                yield start_wall, outage

    def _is_routine(self, spells: Sequence[_Spell], index: int) -> bool:
        """Return whether a partial outage is only a failover, or the edge of a server's failure."""
        spans = spells[index].spans
        if _duration_s(spans) > PARTLY_DOWN_S_MIN:
            return False
        follows_other = index > 0 and spells[index - 1].end_wall >= spans[0][0]
        precedes_other = any(s.spans[0][0] <= spans[-1][1] for s in spells[index + 1 : index + 2])
        return self._kind == "name" or follows_other or precedes_other

    def _format_period(self, span: Span) -> Period:
        return {"since": self._format_time(span[0]), "until": self._format_time(span[1])}

    def _describe_cause(self, cause: Cause) -> str:
        parts = []
        for text, subjects in cause:
            labels = server_labels(subjects, self._server_by_address, with_addresses="if-partial")
            prefix = f"{join_limited(labels, _SERVERS_NAMED_MAX)}: " if labels else ""
            parts.append(prefix + text)
        return "; ".join(parts)


def _find_spells(timeline: Timeline) -> list[_Spell]:
    spells: list[_Spell] = []
    current: _Spell | None = None
    was_blind = False
    for (wall, reading), (next_wall, _) in pairwise(timeline):
        condition, cause = reading or (None, ())
        if condition in ("down", "partly-down", "planned"):
            is_same = current is not None and current.kind == condition
            if current and is_same and (condition != "planned" or cause == current.cause):
                current.spans.append((wall, next_wall))
                current.end_wall = next_wall
            else:
                current = _Spell(condition, cause, [(wall, next_wall)], next_wall)
                spells.append(current)
        elif current and condition == "unknown":
            current.end_wall = next_wall
        elif current and condition is not None:
            # After a start, a passing check can have its result before the failed one.
            awaits_checks = was_blind and condition == "up" and next_wall - wall < FIRST_CHECKS_S
            if not (awaits_checks and current.kind == "partly-down"):
                current = None
        was_blind = condition in (None, "unknown")
    return spells


def _clip(spans: Iterable[Span], period: Span) -> Iterator[Span]:
    """Yield the parts of the spans that are within a period."""
    since_wall, until_wall = period
    for start_wall, end_wall in spans:
        if start_wall < until_wall and since_wall < end_wall:
            yield max(start_wall, since_wall), min(end_wall, until_wall)


def _gaps(spans: Iterable[Span], period: Span) -> Iterator[Span]:
    """Yield the parts of a period that are in none of its spans, which must be in order."""
    gap_start_wall, until_wall = period
    for start_wall, end_wall in (*spans, (until_wall, until_wall)):
        if gap_start_wall < start_wall:
            yield gap_start_wall, start_wall
        gap_start_wall = end_wall


def _duration_s(spans: Iterable[Span]) -> float:
    return sum(end_wall - start_wall for start_wall, end_wall in spans)


def _seconds(seconds: float) -> float:
    return round(max(seconds, 0.0), 3)
