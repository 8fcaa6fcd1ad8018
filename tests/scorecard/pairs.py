"""The pairs of values that the recorded cases must cover, since the full product takes days."""

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence

from tests.scorecard.case import FAMILIES, OPTIONS, PRIORITIES_BY_LAYOUT, ROLLOUTS, Case
from tests.scorecard.events import load_events, plain_events

type Axes = Mapping[str, Sequence[object]]
type Pair = tuple[tuple[str, object], ...]

PLAIN_AXES: Axes = {
    "event_name": list(plain_events(2)),
    "layout": list(PRIORITIES_BY_LAYOUT),
    "family": FAMILIES,
    "size": (1, 3, 12, 60),
    "checks": OPTIONS["checks"],
    "setting": ("defaults", "down-after", "manual"),
    "election": OPTIONS["election"],
    "interruption": OPTIONS["interruption"],
    "order": OPTIONS["order"],
}
LOAD_AXES: Axes = {
    "event_name": list(load_events(2, 12)),
    "layout": ("two", "three"),
    "family": ("ipv4",),
    "size": (12,),
    "application": ("php", "fast", "shedding"),
    "ttl": OPTIONS["ttl"],
}


def pairs_of(case: Case, axes: Axes) -> set[Pair]:
    values = [(axis, getattr(case, axis)) for axis in axes]
    return set(map(_merge_rollouts, itertools.combinations(values, 2)))


def missing_pairs(cases: Iterable[Case], axes: Axes) -> set[Pair]:
    """Return the applicable pairs that none of the cases has."""
    covered = {pair for case in cases for pair in pairs_of(case, axes)}
    return {
        _merge_rollouts(pair)
        for pair in _all_pairs(axes)
        if _merge_rollouts(pair) not in covered and _is_applicable(pair, axes)
    }


def _merge_rollouts(pair: Pair) -> Pair:
    """Let any of the four kinds of rollout do for an event, because a cluster is costly."""
    first, (axis, value) = pair
    is_rollout = value in ROLLOUTS or (axis == "order" and value)
    if first[0] == "event_name" and is_rollout:
        return first, ("interruption", "any rollout")
    return pair


def _all_pairs(axes: Axes) -> Iterator[Pair]:
    for first, second in itertools.combinations(axes, 2):
        for first_value, second_value in itertools.product(axes[first], axes[second]):
            yield (first, first_value), (second, second_value)


def _is_applicable(pair: Pair, axes: Axes) -> bool:
    choices = {**axes, **{axis: [value] for axis, value in pair}}
    return any(
        not Case(**dict(zip(choices, values, strict=True))).contradiction()
        for values in itertools.product(*choices.values())
    )
