"""Formats the measurements as a table, with the ratios first."""

import statistics
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.bench.side_by_side.endpoints import CLOSED_LISTENER, KILLED_PROCESS, UNREACHABLE_HOST
from tests.bench.side_by_side.observer import QueryCounts


@dataclass(slots=True)
class Measurements:
    """The results of one program at one interval, over all rounds. Times are in seconds.

    ``failures_per_kind`` has the failures of each kind. ``counts`` covers the time in which
    endpoints fail and recover. ``restart`` is how long a restart caused unanswered queries, missing
    healthy addresses, and failed addresses in responses.
    """

    withdrawal_times_s_by_kind: dict[str, list[float]] = field(
        default_factory=lambda: defaultdict(list)
    )
    republish_times_s: list[float] = field(default_factory=list)
    failures_per_kind: int = 0
    counts: QueryCounts = field(default_factory=QueryCounts)
    restart: list[tuple[float, float, float]] = field(default_factory=list)
    cores: list[float] = field(default_factory=list)
    resident_mb: list[float] = field(default_factory=list)

    def summarize(self) -> dict[str, Any]:
        unanswered_s, missing_s, republished_s = (
            statistics.median(column) for column in zip(*self.restart, strict=True)
        )
        return {
            "out_of_dns": {
                kind: summarize_durations(times)
                for kind, times in self.withdrawal_times_s_by_kind.items()
            },
            "back_in_dns": summarize_durations(self.republish_times_s),
            "deaths": self.failures_per_kind * len(self.withdrawal_times_s_by_kind),
            "never_left_dns": self.failures_per_kind * len(self.withdrawal_times_s_by_kind)
            - sum(map(len, self.withdrawal_times_s_by_kind.values())),
            "answers": self.counts.response_count,
            "answers_without_a_healthy_address": self.counts.healthy_missing_count,
            "answers_with_a_dead_address_again": self.counts.down_republished_count,
            "restart": {
                "unanswered_s": round(unanswered_s, 3),
                "healthy_missing_s": round(missing_s, 3),
                "dead_again_s": round(republished_s, 3),
            },
            "cores": round(statistics.median(self.cores), 4),
            "resident_mb": round(statistics.median(self.resident_mb)),
        }


def summarize_durations(durations_s: Sequence[float]) -> dict[str, float]:
    if not durations_s:
        return {"n": 0}
    sorted_times = sorted(durations_s)
    return {
        "n": len(sorted_times),
        "median_s": round(statistics.median(sorted_times), 3),
        "p90_s": round(sorted_times[int(0.9 * (len(sorted_times) - 1) + 0.5)], 3),
    }


def table_rows(programs: Mapping[str, Mapping[str, Any]]) -> Iterator[list[str]]:
    """Return a table of `Measurements.summarize` by title: the header, then a row for each figure.

    Ratios are relative to the first program.
    """
    yield ["", *programs]
    results = list(programs.values())
    for kind in (KILLED_PROCESS, CLOSED_LISTENER, UNREACHABLE_HOST):
        if any(kind in result["out_of_dns"] for result in results):
            timings = [result["out_of_dns"].get(kind, {}) for result in results]
            yield [f"{kind}: out of DNS after", *_time_cells(timings)]
    yield [
        "recovered endpoint: in DNS after",
        *_time_cells([result["back_in_dns"] for result in results]),
    ]
    undetected_cells = [f"{result['never_left_dns']} of {result['deaths']}" for result in results]
    yield ["failed endpoints that never left DNS", *undetected_cells]
    for label, json_key in (
        ("answers that lack a healthy address", "answers_without_a_healthy_address"),
        ("answers with a failed address again", "answers_with_a_dead_address_again"),
    ):
        yield [label, *(f"{result[json_key]:,} of {result['answers']:,}" for result in results)]
    for label, json_key in (
        ("restart: no answer for", "unanswered_s"),
        ("restart: healthy addresses missing for", "healthy_missing_s"),
        ("restart: failed addresses in answers for", "dead_again_s"),
    ):
        yield [label, *(_format_seconds(result["restart"][json_key]) for result in results)]
    cores, memory_mb = [e["cores"] for e in results], [e["resident_mb"] for e in results]
    yield [
        "idle CPU",
        *_with_ratios(cores, [f"{share * 100:.1f} % of a core" for share in cores]),
    ]
    yield ["memory", *_with_ratios(memory_mb, [f"{size_mb} MB" for size_mb in memory_mb])]


def _time_cells(timings: Sequence[Mapping[str, float]]) -> list[str]:
    medians = [timing.get("median_s") for timing in timings]
    return _with_ratios(
        medians,
        [
            f"{t['median_s']:.2f} s; 90 %: {t['p90_s']:.2f} s" if t.get("n") else "never"
            for t in timings
        ],
    )


def _with_ratios(values: Sequence[float | None], texts: Sequence[str]) -> list[str]:
    """Prefix each text with the ratio of its value to the first value."""
    baseline = values[0]
    cells = []
    for value, text in zip(values, texts, strict=True):
        if not baseline or value is None:
            cells.append(text)
            continue
        ratio = value / baseline
        cells.append(f"{ratio:.{0 if ratio >= 10 else 1 if ratio >= 0.1 else 2}f} × ({text})")
    return cells


def _format_seconds(duration_s: float) -> str:
    return f"{duration_s:.2f} s" if duration_s >= 0.005 else "0"
