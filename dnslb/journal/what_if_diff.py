"""Where the changes of DNS that another configuration would have made differ from the real ones."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from typing import NamedTuple

from dnslb.journal.simulated_controller import Made
from dnslb.model.records import RRsetKey
from dnslb.model.status import ChangeView

SAME_S_MAX = 30.0
"""The same change within this time is the same."""
_Sort = tuple[tuple[str, ...], tuple[str, ...]]


class Compared(NamedTuple):
    """An RRset changed from ``before`` to ``after``; at which instant (wall) really, and at which
    in the retelling; None: not at all."""

    key: RRsetKey
    before: tuple[str, ...]
    after: tuple[str, ...]
    real_wall: float | None
    retold_wall: float | None
    reason: str

    @property
    def wall(self) -> float:
        return self.real_wall or self.retold_wall or 0.0

    @property
    def later_s(self) -> float | None:
        """How much later the retelling has it."""
        if self.real_wall is None or self.retold_wall is None:
            return None
        return self.retold_wall - self.real_wall


def compare(real: Sequence[ChangeView], retold: Sequence[Made]) -> list[Compared]:
    """In the order of time. ``real``: changes that were written. Of several that are the same, the
    nearest ones are paired."""
    by_key: dict[RRsetKey, tuple[list[Compared], list[Compared]]] = {}
    for change in real:
        row = Compared(
            change.key, change.before, change.after, change.applied_wall, None, change.reason
        )
        by_key.setdefault(row.key, ([], []))[0].append(row)
    for made in retold:
        row = _retold(made)
        by_key.setdefault(row.key, ([], []))[1].append(row)
    found: list[Compared] = []
    for ours, theirs in by_key.values():
        rows, others = _pair(sorted(ours, key=_wall), sorted(theirs, key=_wall), _sort)
        rows, others = _join(rows, others)
        # Where another address is configured, the rest of the change can still be the same.
        rows, others = _pair(rows, others, _difference)
        found += rows + others
    return sorted(found, key=_wall)


def _pair(
    real: list[Compared], retold: list[Compared], sort: Callable[[Compared], _Sort]
) -> tuple[list[Compared], list[Compared]]:
    """Gets changes of one RRset, and returns what remains of ``retold``, too. Only rows of the same
    ``sort`` can be the same change."""
    rows = real.copy()
    alike: dict[_Sort, list[int]] = {}
    for index, row in enumerate(rows):
        alike.setdefault(sort(row), []).append(index)
    pairs = sorted(
        (abs(other.wall - rows[index].wall), number, index)
        for number, other in enumerate(retold)
        for index in _near(rows, alike.get(sort(other), []), other.wall)
    )
    paired: set[int] = set()
    for _, number, index in pairs:
        if number not in paired and rows[index].retold_wall is None:
            same = retold[number]
            # The real reason may be unknown here, if another instance led.
            rows[index] = rows[index]._replace(retold_wall=same.retold_wall, reason=same.reason)
            paired.add(number)
    return rows, [other for number, other in enumerate(retold) if number not in paired]


def _join(real: list[Compared], retold: list[Compared]) -> tuple[list[Compared], list[Compared]]:
    """Changes that follow closely are written together if the write before them is slow, so one
    change can be the same as several."""
    rows = []
    for row in real:
        if row.retold_wall is None and (steps := _steps(row, retold)):
            row = row._replace(retold_wall=steps[-1].retold_wall)  # noqa: PLW2901
            retold = [other for other in retold if other not in steps]
        rows.append(row)
    left = []
    for other in retold:
        if steps := _steps(other, [row for row in rows if row.retold_wall is None]):
            rows = [r._replace(retold_wall=other.wall) if r in steps else r for r in rows]
        else:
            left.append(other)
    return rows, left


def _steps(whole: Compared, parts: Sequence[Compared]) -> list[Compared]:
    """Changes that follow each other, and together are the same as ``whole``."""
    steps: list[Compared] = []
    at = sorted(whole.before)
    for part in parts:
        if abs(part.wall - whole.wall) <= SAME_S_MAX:
            if sorted(part.before) != at:
                steps, at = [], sorted(whole.before)
            if sorted(part.before) == at:
                steps.append(part)
                at = sorted(part.after)
                if at == sorted(whole.after):
                    return steps
    return []


def _wall(row: Compared) -> float:
    return row.wall


def _near(rows: Sequence[Compared], indexes: Sequence[int], wall: float) -> Sequence[int]:
    """Those of ``indexes``, which are in the order of time, that are near enough to ``wall``."""
    first = bisect_left(indexes, wall - SAME_S_MAX, key=lambda index: rows[index].wall)
    end = bisect_right(indexes, wall + SAME_S_MAX, key=lambda index: rows[index].wall)
    return indexes[first:end]


def _retold(made: Made) -> Compared:
    change = made.change
    before = change.before.values if change.before else ()
    after = change.after.values if change.after else ()
    return Compared(change.key, before, after, None, made.wall, change.reason)


def _sort(row: Compared) -> _Sort:
    return tuple(sorted(row.before)), tuple(sorted(row.after))


def _difference(row: Compared) -> _Sort:
    before, after = {*row.before}, {*row.after}
    return tuple(sorted(before - after)), tuple(sorted(after - before))
