"""Encodes the controller's decisions as a diff against the previous ones, in bounded steps. No I/O.

In a large installation, the withdrawal guard's state takes megabytes, and one decision changes
little of it. Ages are stored relative to a fixed point in time, the *anchor*, so that the passage
of time alone is not a change. Events after the anchor have negative ages. The flap history has
a fixed reference time of its own, so its rows are compared and stored as they are.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from msgspec import Struct
from msgspec.structs import replace as with_

from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY, ZoneHolder
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import (
    Flaps,
    GuardState,
    HeldWithdrawals,
    LbAddress,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.stored_state import RecordDecisions, State, merge_rows

AGE_TOLERANCE_S = 0.5
"""When two versions of the state are compared, ages that differ by at most this many seconds count
as equal. Small differences only reflect the delay in recording a decision.
"""
STEP_ITEMS_MAX = 2000
"""The maximum number of changed items in one `DecisionStep`.

A member needs about 20 ms to apply that many.
"""
_OTHER_BALANCERS_KEY = ""
"""The withdrawal guard stores an address count per load balancer.

The counts of all load balancers without a recent withdrawal are added up and stored under this one
key.
"""
_SAMPLE_SIZE = 200
type _FlapRow = tuple[int, float | None, float, int]


class DecisionStep(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One step of a diff to the stored decisions. In each mapping, None removes the key.

    A new leader must be able to continue from the state after any step. That holds because DNS is
    written only after the last step, and because owned records are removed before the record of
    where their zone was hosted (`leadership.md` 3.8). All ages are as of when the step was
    proposed.
    """

    since_wall: float
    """Identifies the stored state that this diff applies to, by the wall-clock time of its last
    decision.
    """
    anchor_age_s: float
    """The seconds since the reference time to which all stored ages are relative (the anchor)."""
    episodes: int
    window_age_s: float | None = None
    anew: bool = False
    """Whether the withdrawal limit has started a new time window since the previous decision."""
    published: int = 0
    """The number of addresses that were in DNS when the withdrawal limit's time window started."""
    base: dict[str, int] = {}
    withdrawn: dict[LbAddress, None] = {}
    held: dict[RRsetKey, HeldWithdrawals | None] = {}
    flaps: dict[LbAddress, _FlapRow | None] = {}
    """The changed flap histories, as tuples in the field order of `Flaps`."""
    withdrawal_ages: dict[LbAddress, float | None] = {}
    owned: dict[RRsetKey, OwnedRRset | None] = {}
    zone_holders: dict[str, ZoneHolder | None] = {}
    zone_locations: dict[str, str] = {}
    kept_out: dict[LbAddress, bool] = {}
    """Changes to the set of withdrawn endpoints that need approval to be republished.

    True adds an endpoint to the set, and False removes it.
    """
    flaps_age_s: float | None = None
    """See `GuardState.flaps_age_s`."""

    def apply(self, state: State) -> State:
        """Return ``state`` with this step applied.

        The ages in the result are measured at the diff's fixed reference time (the anchor), not at
        the present.
        """
        old_guard = state.guard
        past_s = self.anchor_age_s
        held_updates_by_key = {
            key: h and replace(h, age_s=h.age_s - past_s) for key, h in self.held.items()
        }
        flaps = {key: row and Flaps(*row) for key, row in self.flaps.items()}
        if self.flaps_age_s is None:
            flaps = {key: row and row.aged_by(-past_s) for key, row in flaps.items()}
        kept_out_members = old_guard.kept_out.difference(self.kept_out).union(
            member for member, is_kept in self.kept_out.items() if is_kept
        )
        loss_ages = {
            m: None if age_s is None else age_s - past_s
            for m, age_s in self.withdrawal_ages.items()
        }
        guard = GuardState(
            self._updated_window(old_guard.window),
            merge_rows(old_guard.held, held_updates_by_key),
            merge_rows(old_guard.flaps, flaps),
            self.episodes,
            merge_rows(old_guard.withdrawal_ages, loss_ages),
            kept_out_members,
            None if self.flaps_age_s is None else self.flaps_age_s - past_s,
        )
        decisions = RecordDecisions(self.owned, guard, self.zone_locations, self.zone_holders)
        return decisions.apply(state)

    def _updated_window(self, window: WithdrawalWindow | None) -> WithdrawalWindow | None:
        if self.window_age_s is None:
            return None
        if window is None or self.anew:
            window = WithdrawalWindow(self.window_age_s - self.anchor_age_s, {})
        base_counts = {**window.base, **self.base}
        base_counts.pop(_OTHER_BALANCERS_KEY, None)
        other_count = self.published - sum(base_counts.values())
        if other_count > 0:
            base_counts[_OTHER_BALANCERS_KEY] = other_count
        return WithdrawalWindow(window.age_s, base_counts, window.withdrawn | self.withdrawn.keys())

    def split(self, now_wall: float) -> Iterator[DecisionStep]:
        """Split the diff into steps of at most `STEP_ITEMS_MAX` items, recorded at ``now_wall``."""
        iterators = {name: iter(getattr(self, name).items()) for name in _MAPPING_FIELDS}
        item_count = sum(len(getattr(self, name)) for name in _MAPPING_FIELDS)
        step = self
        for _ in range(0, max(1, item_count), STEP_ITEMS_MAX):
            capacity = STEP_ITEMS_MAX
            fields = {}
            for name, iterator in iterators.items():
                fields[name] = dict(islice(iterator, capacity))
                capacity -= len(fields[name])
            yield with_(step, **fields)
            step = with_(self, since_wall=now_wall, anew=False)


_MAPPING_FIELDS = (
    "base",
    "withdrawn",
    "held",
    "flaps",
    "withdrawal_ages",
    "owned",
    "zone_holders",
    "zone_locations",
    "kept_out",
)


def diff_decisions(record: RecordDecisions, old: GuardState, *, since_wall: float) -> DecisionStep:
    """Return the decisions in ``record`` as a diff against the stored guard state ``old``.

    The ages in ``old`` are measured at a fixed earlier reference time (the anchor), not at the
    present.
    """
    new_guard = record.guard
    shift_s = _anchor_age_s(old, new_guard)
    flaps_shift_s = shift_s if new_guard.flaps_age_s is None else 0.0
    flaps = _diff_mappings(old.flaps, new_guard.flaps, partial(_is_same_flaps, flaps_shift_s))
    step = DecisionStep(
        since_wall,
        shift_s,
        new_guard.episodes,
        held=_diff_mappings(old.held, new_guard.held, partial(_is_same_hold, shift_s)),
        flaps={member: _flaps_to_row(history) for member, history in flaps.items()},
        withdrawal_ages=_diff_mappings(
            old.withdrawal_ages, new_guard.withdrawal_ages, partial(_has_aged_by, shift_s)
        ),
        owned=dict(record.owned),
        zone_holders=dict(record.zone_holders),
        zone_locations=_order_zone_locations(record.zone_locations),
        kept_out=dict.fromkeys(old.kept_out - new_guard.kept_out, False)
        | dict.fromkeys(new_guard.kept_out - old.kept_out, True),
        flaps_age_s=new_guard.flaps_age_s,
    )
    return _with_window(step, old.window, new_guard.window)


def _with_window(
    step: DecisionStep, old: WithdrawalWindow | None, new: WithdrawalWindow | None
) -> DecisionStep:
    """Return ``step`` with the changes to the withdrawal limit's time window."""
    if new is None:
        return with_(step, anew=True)
    base_counts = {lb: n for lb, n in new.base.items() if lb != _OTHER_BALANCERS_KEY}
    step = with_(step, window_age_s=new.age_s, published=sum(new.base.values()))
    if (
        old is None
        or not _has_aged_by(step.anchor_age_s, old.age_s, new.age_s)
        or not old.withdrawn <= new.withdrawn
        or not old.base.keys() - {_OTHER_BALANCERS_KEY} <= base_counts.keys()
    ):
        step = with_(step, anew=True)
        old = WithdrawalWindow(0.0, {})
    base_counts = {lb: n for lb, n in base_counts.items() if old.base.get(lb) != n}
    return with_(step, base=base_counts, withdrawn=dict.fromkeys(new.withdrawn - old.withdrawn))


def _anchor_age_s(old_guard: GuardState, new_guard: GuardState) -> float:
    """Estimate the seconds since the ages in ``old_guard`` were measured (the anchor time).

    The estimate is the median increase of the ages that appear in both ``old_guard`` and
    ``new_guard``. A clock would be less accurate, because decisions wait for varying times before
    they are proposed. If the two states have no ages in common, the result is 0.
    """
    age_increases = [
        new_guard.withdrawal_ages[member] - age_s
        for member, age_s in islice(old_guard.withdrawal_ages.items(), _SAMPLE_SIZE)
        if member in new_guard.withdrawal_ages
    ]
    age_increases += [
        new_guard.held[key].age_s - hold.age_s
        for key, hold in islice(old_guard.held.items(), _SAMPLE_SIZE)
        if key in new_guard.held
    ]
    if old_guard.window and new_guard.window:
        age_increases.append(new_guard.window.age_s - old_guard.window.age_s)
    # The low median. Importing `statistics` for it would take 0.3 MB.
    return sorted(age_increases)[(len(age_increases) - 1) // 2] if age_increases else 0.0


def _order_zone_locations(locations_by_zone: Mapping[str, str]) -> dict[str, str]:
    """Sort the changes to the zones' stored locations (provider, server and owner id) into a safe
    order.

    The changes may be stored in several steps. Zones with a location of their own come first, then
    the default location, then zones that revert to the default. In this order, an intermediate
    state may make a zone appear to have moved when it has not, which only needs the operator's
    confirmation. It never hides a real move.
    """

    def rank(zone_location: tuple[str, str]) -> int:
        zone, location = zone_location
        return 1 if zone == ALL_ZONES_KEY else 0 if location else 2

    return dict(sorted(locations_by_zone.items(), key=rank))


def _has_aged_by(by_s: float, old_age_s: float | None, new_age_s: float | None) -> bool:
    if old_age_s is None or new_age_s is None:
        return old_age_s is new_age_s
    return -AGE_TOLERANCE_S <= old_age_s + by_s - new_age_s <= AGE_TOLERANCE_S


def _flaps_to_row(flaps: Flaps | None) -> _FlapRow | None:
    if flaps is None:
        return None
    return flaps.count, flaps.returned_age_s, flaps.changed_age_s, flaps.failures


def _is_same_hold(shift_s: float, old_hold: HeldWithdrawals, new_hold: HeldWithdrawals) -> bool:
    is_same = (old_hold.episode, old_hold.addresses) == (new_hold.episode, new_hold.addresses)
    return is_same and _has_aged_by(shift_s, old_hold.age_s, new_hold.age_s)


def _is_same_flaps(shift_s: float, old_flaps: Flaps, new_flaps: Flaps) -> bool:
    return (
        (old_flaps.count, old_flaps.failures) == (new_flaps.count, new_flaps.failures)
        and _has_aged_by(shift_s, old_flaps.changed_age_s, new_flaps.changed_age_s)
        and _has_aged_by(shift_s, old_flaps.returned_age_s, new_flaps.returned_age_s)
    )


def _diff_mappings[Value](
    old: Mapping[Any, Value], new: Mapping[Any, Value], is_same: Callable[[Value, Value], bool]
) -> dict[Any, Value | None]:
    """Return None for each removed key, followed by the new and changed items."""
    updates = {key: v for key, v in new.items() if key not in old or not is_same(old[key], v)}
    return {key: None for key in old if key not in new} | updates
