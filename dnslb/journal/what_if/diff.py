"""Compares the DNS changes of a what-if simulation with those that were really made."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from typing import NamedTuple

from dnslb.journal.what_if.simulated_controller import SimulatedChange
from dnslb.model.dns.records import RRsetKey
from dnslb.model.grouping import group_pairs
from dnslb.model.views.status import ChangeView

MATCH_WINDOW_S = 30.0
"""Identical changes at most this far apart count as the same change."""
type _GroupKey = tuple[tuple[str, ...], tuple[str, ...]]


class ChangeComparison(NamedTuple):
    """One change to an RRset, with its time in reality and in the simulation."""

    key: RRsetKey
    before: tuple[str, ...]
    after: tuple[str, ...]
    real_wall: float | None
    """When the change was really made, or None if it was not."""
    replay_wall: float | None
    """When the simulation made the change, or None if it did not."""
    reason: str

    @property
    def wall(self) -> float:
        return self.real_wall or self.replay_wall or 0.0

    @property
    def replay_delay_s(self) -> float | None:
        """The delay of the simulated change after the real one; None unless both were made."""
        if self.real_wall is None or self.replay_wall is None:
            return None
        return self.replay_wall - self.real_wall


def compare_changes(
    real_changes: Sequence[ChangeView], simulated_changes: Sequence[SimulatedChange]
) -> list[ChangeComparison]:
    """Match real (applied) changes with simulated ones, and return all of them in time order.

    If several changes are identical, those closest in time are paired.
    """
    by_key: dict[RRsetKey, tuple[list[ChangeComparison], list[ChangeComparison]]] = {}
    for change in real_changes:
        comparison = ChangeComparison(
            change.key, change.before, change.after, change.applied_wall, None, change.reason
        )
        by_key.setdefault(comparison.key, ([], []))[0].append(comparison)
    for simulated_change in simulated_changes:
        comparison = _comparison_from_simulated(simulated_change)
        by_key.setdefault(comparison.key, ([], []))[1].append(comparison)
    comparisons: list[ChangeComparison] = []
    for real_rows, sim_rows in by_key.values():
        rows, unpaired_rows = _pair_changes(
            sorted(real_rows, key=_wall_time), sorted(sim_rows, key=_wall_time), _exact_match_key
        )
        rows, unpaired_rows = _match_merged_changes(rows, unpaired_rows)
        # Pair the remaining changes by the addresses that they add and remove, since the two
        # configurations may list different addresses.
        rows, unpaired_rows = _pair_changes(rows, unpaired_rows, _address_delta_key)
        comparisons += rows + unpaired_rows
    return sorted(comparisons, key=_wall_time)


def _pair_changes(
    real_rows: list[ChangeComparison],
    sim_rows: list[ChangeComparison],
    group_key: Callable[[ChangeComparison], _GroupKey],
) -> tuple[list[ChangeComparison], list[ChangeComparison]]:
    """Pair the real and simulated changes of one RRset that have the same ``group_key`` key.

    Returns the real changes, updated with their matches, and the unmatched simulated changes.
    """
    rows = real_rows.copy()
    groups = group_pairs((group_key(row), index) for index, row in enumerate(rows))
    pairs = sorted(
        (abs(sim_row.wall - rows[index].wall), sim_index, index)
        for sim_index, sim_row in enumerate(sim_rows)
        for index in _indexes_near_time(rows, groups.get(group_key(sim_row), []), sim_row.wall)
    )
    paired: set[int] = set()
    for _, sim_index, index in pairs:
        if sim_index not in paired and rows[index].replay_wall is None:
            match = sim_rows[sim_index]
            # Use the simulated reason: the real one is unknown if another instance was the leader.
            rows[index] = rows[index]._replace(replay_wall=match.replay_wall, reason=match.reason)
            paired.add(sim_index)
    return rows, [sim_row for sim_index, sim_row in enumerate(sim_rows) if sim_index not in paired]


def _match_merged_changes(
    real_rows: list[ChangeComparison], simulated_rows: list[ChangeComparison]
) -> tuple[list[ChangeComparison], list[ChangeComparison]]:
    """Match a single change on one side with an equivalent sequence of changes on the other.

    Changes in quick succession are merged into one write if the previous write is slow.
    """
    rows = []
    for row in real_rows:
        if row.replay_wall is None and (steps := _equivalent_sequence(row, simulated_rows)):
            row = row._replace(replay_wall=steps[-1].replay_wall)  # noqa: PLW2901
            simulated_rows = [sim_row for sim_row in simulated_rows if sim_row not in steps]
        rows.append(row)
    unmatched_rows = []
    for sim_row in simulated_rows:
        if steps := _equivalent_sequence(sim_row, [row for row in rows if row.replay_wall is None]):
            rows = [r._replace(replay_wall=sim_row.wall) if r in steps else r for r in rows]
        else:
            unmatched_rows.append(sim_row)
    return rows, unmatched_rows


def _equivalent_sequence(
    merged_change: ChangeComparison, candidates: Sequence[ChangeComparison]
) -> list[ChangeComparison]:
    """Return consecutive ``candidates`` that add up to ``merged_change``, or an empty list."""
    steps: list[ChangeComparison] = []
    addresses = sorted(merged_change.before)
    for candidate in candidates:
        if abs(candidate.wall - merged_change.wall) <= MATCH_WINDOW_S:
            if sorted(candidate.before) != addresses:
                steps = []
                addresses = sorted(merged_change.before)
            if sorted(candidate.before) == addresses:
                steps.append(candidate)
                addresses = sorted(candidate.after)
                if addresses == sorted(merged_change.after):
                    return steps
    return []


def _wall_time(row: ChangeComparison) -> float:
    return row.wall


def _indexes_near_time(
    rows: Sequence[ChangeComparison], indexes: Sequence[int], wall_time: float
) -> Sequence[int]:
    """Return the time-ordered ``indexes`` of changes within `MATCH_WINDOW_S` of ``wall_time``."""
    start = bisect_left(indexes, wall_time - MATCH_WINDOW_S, key=lambda index: rows[index].wall)
    end = bisect_right(indexes, wall_time + MATCH_WINDOW_S, key=lambda index: rows[index].wall)
    return indexes[start:end]


def _comparison_from_simulated(entry: SimulatedChange) -> ChangeComparison:
    change = entry.change
    old_values = change.before.values if change.before else ()
    new_values = change.after.values if change.after else ()
    return ChangeComparison(change.key, old_values, new_values, None, entry.wall, change.reason)


def _exact_match_key(row: ChangeComparison) -> _GroupKey:
    return tuple(sorted(row.before)), tuple(sorted(row.after))


def _address_delta_key(row: ChangeComparison) -> _GroupKey:
    old_values = {*row.before}
    new_values = {*row.after}
    return tuple(sorted(old_values - new_values)), tuple(sorted(new_values - old_values))
