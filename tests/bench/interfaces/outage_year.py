"""Writes a year of outage history, as a daemon with a server failure each week would have."""

import random
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from dnslb.journal.outages.month_file import MonthFile
from dnslb.model.votes.conditions import ConditionChange, Recording, months_between

DAY_S = 86400
JOURNAL_FILE_S = 8 * 3600
UP = ("up", ())
DOWN = ("down", (("connection refused", ()),))
FAILING_SHARE = 10
"""One name in this many has no other server, so that the weekly failure takes it down."""


def write_year(
    directory: Path, names: Sequence[str], addresses: Sequence[str], until_wall: float
) -> int:
    """Write the monthly files, with a restart in each month, and return their size in bytes."""
    directory.mkdir(mode=0o700, exist_ok=True)
    since_wall = until_wall - 365 * DAY_S
    rng = random.Random(0)
    for month in months_between(since_wall, until_wall):
        start_wall = max(month.start_wall + 10, since_wall)
        end_wall = min(month.end_wall, until_wall)
        run = _record_run(rng, names, addresses, start_wall, end_wall)
        edges = [*range(int(start_wall), int(end_wall), JOURNAL_FILE_S), end_wall]
        parts = [run.between(*period) for period in pairwise(edges)]
        MonthFile(directory, month).append(run.run, parts)
    return sum(path.stat().st_size for path in directory.iterdir())


def _record_run(
    rng: random.Random,
    names: Sequence[str],
    addresses: Sequence[str],
    since_wall: float,
    until_wall: float,
) -> Recording:
    def spread(wall: float, reading, subjects: Sequence[str]) -> Iterator[ConditionChange]:
        """Yield a change that the names' checks notice within 10 s, in 20 statuses."""
        shuffled = rng.sample(subjects, len(subjects))
        for step in range(min(20, len(subjects))):
            yield ConditionChange(wall + step / 2, reading, shuffled[step::20])

    name_changes = [ConditionChange(since_wall, ("unknown", ()), [*names])]
    name_changes += spread(since_wall + 1, UP, names)
    server_changes = [ConditionChange(since_wall, UP, [*addresses])]
    for week in range(int(since_wall // (7 * DAY_S)) + 1, int(until_wall // (7 * DAY_S)) + 1):
        failed_wall = week * 7.0 * DAY_S + 3600
        failed_names = names[week % FAILING_SHARE :: FAILING_SHARE]
        address = addresses[week % len(addresses)]
        for wall, reading in ((failed_wall, DOWN), (failed_wall + 600, UP)):
            name_changes += spread(wall, reading, failed_names)
            server_changes.append(ConditionChange(wall, reading, [address]))
    return Recording(
        run=f"bench@{since_wall}",
        since_wall=since_wall,
        until_wall=until_wall,
        names=name_changes,
        servers=server_changes,
    )
