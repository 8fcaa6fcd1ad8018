"""Reads, compares and writes `record.txt`, which is also the list of cases."""

from collections import Counter
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from tests.scorecard.case import Case, parse_case
from tests.scorecard.causes import CAUSES

RECORD_PATH = Path(__file__).with_name("record.txt")
HEADER = "# case | faults | failed requests, with load | cause (see causes.py)\n"
UNEXPLAINED = "unexplained"
RISE_POINTS = 2
RISE_FACTOR = 1.2
"""A share of failed requests differs clearly if it differs by both of these."""


class Score(NamedTuple):
    case: Case
    faults: tuple[str, ...] = ()
    failed_percent: float | None = None
    cause: str = ""
    """Why the case is wrong. Whoever records a new fault reads the timeline, and fills this in."""

    def __str__(self) -> str:
        percent = "-" if self.failed_percent is None else f"{self.failed_percent}%"
        return f"{self.case} | {' '.join(self.faults) or 'right'} | {percent} | {self.cause or '-'}"

    def is_worse_than(self, other: Score) -> bool:
        if set(self.faults) - set(other.faults):
            return True
        if self.failed_percent is None or other.failed_percent is None:
            return False
        limit = max(other.failed_percent + RISE_POINTS, other.failed_percent * RISE_FACTOR)
        return self.failed_percent > limit

    def with_cause_of(self, recorded: Score | None) -> Score:
        """Return this score with the recorded cause, unless it has a fault that is new."""
        if not self.faults:
            return self._replace(cause="")
        if recorded is None or set(self.faults) - set(recorded.faults):
            return self._replace(cause=UNEXPLAINED)
        return self._replace(cause=recorded.cause)


def parse_score(line: str) -> Score:
    name, faults, percent, cause = (field.strip() for field in line.split("|"))
    return Score(
        parse_case(name),
        () if faults == "right" else tuple(faults.split()),
        None if percent == "-" else float(percent.removesuffix("%")),
        "" if cause == "-" else cause,
    )


def read_record(path: Path = RECORD_PATH) -> dict[Case, Score]:
    lines = path.read_text().splitlines()
    scores = (parse_score(line) for line in lines if line.strip() and not line.startswith("#"))
    return {score.case: score for score in scores}


def write_record(scores: Collection[Score], path: Path = RECORD_PATH) -> None:
    ordered = sorted(scores, key=lambda score: (score.case.event_name, score.case))
    path.write_text(HEADER + "".join(f"{score}\n" for score in ordered))


def summarize(scores: Collection[Score]) -> list[str]:
    counts = Counter(score.cause for score in scores if score.faults)
    lines = [f"{len(scores) - counts.total()} of {len(scores)} cases are right"]
    for cause, count in counts.most_common():
        lines.append(
            f"{count:4} {cause}: {CAUSES.get(cause, 'Run a case alone for its timeline.')}"
        )
    return lines
