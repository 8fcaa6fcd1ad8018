"""Formats the measurements as a table and as JSON, with the ratios first."""

from __future__ import annotations

import statistics
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.bench.side_by_side.endpoints import CLOSED, KILLED, SILENT
from tests.bench.side_by_side.observer import Counts


@dataclass(slots=True)
class Figures:
    """The results of one program at one interval, over all rounds. Times are in seconds.

    ``deaths`` has the failures of each kind. ``counts`` covers the time in which endpoints fail and
    recover. ``restart`` is how long a restart caused unanswered queries, missing healthy addresses,
    and failed addresses in responses.
    """

    left_s: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    returned_s: list[float] = field(default_factory=list)
    deaths: int = 0
    counts: Counts = field(default_factory=Counts)
    restart: list[tuple[float, float, float]] = field(default_factory=list)
    cores: list[float] = field(default_factory=list)
    resident_mb: list[float] = field(default_factory=list)

    def to_json(self) -> dict[str, Any]:
        silent, missing, dead = (
            statistics.median(part) for part in zip(*self.restart, strict=True)
        )
        return {
            "out_of_dns": {kind: spread(taken) for kind, taken in self.left_s.items()},
            "back_in_dns": spread(self.returned_s),
            "deaths": self.deaths * len(self.left_s),
            "never_left_dns": self.deaths * len(self.left_s) - sum(map(len, self.left_s.values())),
            "answers": self.counts.answered,
            "unanswered": self.counts.asked - self.counts.answered,
            "answers_without_a_healthy_address": self.counts.healthy_missing,
            "answers_with_a_dead_address_again": self.counts.dead_again,
            "restart": {
                "unanswered_s": round(silent, 3),
                "healthy_missing_s": round(missing, 3),
                "dead_again_s": round(dead, 3),
            },
            "cores": round(statistics.median(self.cores), 4),
            "resident_mb": round(statistics.median(self.resident_mb)),
        }


def spread(taken: Sequence[float]) -> dict[str, float]:
    if not taken:
        return {"n": 0}
    ordered = sorted(taken)
    return {
        "n": len(ordered),
        "median_s": round(statistics.median(ordered), 3),
        "p90_s": round(ordered[int(0.9 * (len(ordered) - 1) + 0.5)], 3),
        "max_s": round(ordered[-1], 3),
    }


def rows(programs: Mapping[str, Mapping[str, Any]]) -> Iterator[list[str]]:
    """Return a table of `Figures.to_json` by title: the header, then one line for each figure.

    Ratios are relative to the first program.
    """
    yield ["", *programs]
    found = list(programs.values())
    for kind in (KILLED, CLOSED, SILENT):
        if any(kind in each["out_of_dns"] for each in found):
            taken = [each["out_of_dns"].get(kind, {}) for each in found]
            yield [f"{kind}: out of DNS after", *_times(taken)]
    yield ["recovered endpoint: in DNS after", *_times([each["back_in_dns"] for each in found])]
    unnoticed = [f"{each['never_left_dns']} of {each['deaths']}" for each in found]
    yield ["failed endpoints that never left DNS", *unnoticed]
    for label, key in (
        ("answers that lack a healthy address", "answers_without_a_healthy_address"),
        ("answers with a failed address again", "answers_with_a_dead_address_again"),
    ):
        yield [label, *(f"{each[key]:,} of {each['answers']:,}" for each in found)]
    for label, key in (
        ("restart: no answer for", "unanswered_s"),
        ("restart: healthy addresses missing for", "healthy_missing_s"),
        ("restart: failed addresses in answers for", "dead_again_s"),
    ):
        yield [label, *(_seconds(each["restart"][key]) for each in found)]
    cores, memory = [e["cores"] for e in found], [e["resident_mb"] for e in found]
    yield [
        "idle CPU",
        *_ratios(cores, [f"{used * 100:.1f} % of a core" for used in cores]),
    ]
    yield ["memory", *_ratios(memory, [f"{used} MB" for used in memory])]


def _times(taken: Sequence[Mapping[str, float]]) -> list[str]:
    medians = [each.get("median_s") for each in taken]
    return _ratios(
        medians,
        [
            f"{each['median_s']:.2f} s; 90 %: {each['p90_s']:.2f} s" if each.get("n") else "never"
            for each in taken
        ],
    )


def _ratios(values: Sequence[float | None], texts: Sequence[str]) -> list[str]:
    """Prefix each text with the ratio of its value to the first value."""
    base = values[0]
    cells = []
    for value, text in zip(values, texts, strict=True):
        if not base or value is None:
            cells.append(text)
            continue
        times = value / base
        cells.append(f"{times:.{0 if times >= 10 else 1 if times >= 0.1 else 2}f} × ({text})")
    return cells


def _seconds(value: float) -> str:
    return f"{value:.2f} s" if value >= 0.005 else "0"


def as_text(table: Sequence[Sequence[str]]) -> str:
    widths = [max(len(row[column]) for row in table) for column in range(len(table[0]))]
    lines = ("  ".join(map(str.ljust, row, widths)).rstrip() for row in table)
    return "\n".join(lines)


def as_markdown(table: Sequence[Sequence[str]]) -> str:
    head, *rest = ("| " + " | ".join(row) + " |" for row in table)
    return "\n".join([head, "|" + "---|" * len(table[0]), *rest]).replace("|  |", "| |")
