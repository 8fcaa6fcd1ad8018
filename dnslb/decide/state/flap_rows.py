"""Keeps the rows of the stored flap history, which change only when an address's history does.

The rows hold times on a timeline of their own: seconds before a *reference time*. Each commit
stores how old that reference is (`GuardState.flaps_age_s`), and a new leader continues the same
timeline. The passage of time therefore changes one number, and no row depends on a wall clock.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import replace
from typing import Protocol

from dnslb.model.state.decision_rows import Flaps, GuardState, LbAddress


class Damper(Protocol):
    """The part of `dnslb.decide.health.damping.FlapDamper` that a commit reads."""

    @property
    def history_key(self) -> Hashable: ...

    def to_flap_history(self, mono: float) -> Flaps | None: ...

    def history_valid_until_mono(self, mono: float) -> float: ...


type FlapHistory = Iterable[tuple[LbAddress, Damper]]
"""The dampers of the addresses that may have a flap history."""


class FlapRows:
    """Converts between the dampers' histories and the stored rows.

    ``stored`` is the state to continue from, whose ages were measured at ``snapshot_mono``.
    """

    def __init__(self, stored: GuardState, snapshot_mono: float = 0.0) -> None:
        self._rows = stored.flaps
        self._unrestored = stored
        # None until there has been a row.
        self._reference_mono: float | None = None
        if stored.flaps or stored.flaps_age_s is not None:
            self._reference_mono = snapshot_mono - (stored.flaps_age_s or 0.0)
        # By `Damper.history_key`: the row, and until when it is valid.
        self._cache: dict[Hashable, tuple[Flaps | None, float]] = {}

    def pop_stored(self) -> Mapping[LbAddress, Flaps]:
        """Return the stored histories, with their ages at the snapshot; later calls return none."""
        stored, self._unrestored = self._unrestored, GuardState()
        age_s = stored.flaps_age_s or 0.0
        return {key: flaps.aged_by(age_s) for key, flaps in stored.flaps.items()}

    def add_to(self, guard: GuardState, history: FlapHistory, now_mono: float) -> GuardState:
        """Return ``guard`` with the flap history. Unchanged rows keep their identity."""
        old_cache, self._cache = self._cache, {}
        rows = {}
        for lb_address, damper in history:
            key = damper.history_key
            entry = self._cache.get(key) or old_cache.get(key)
            if entry is None or now_mono >= entry[1]:
                entry = self._to_row(damper, now_mono), damper.history_valid_until_mono(now_mono)
            self._cache[key] = entry
            if (row := entry[0]) is not None:
                rows[lb_address] = row
        if rows != self._rows:
            self._rows = rows
        age_s = None if self._reference_mono is None else now_mono - self._reference_mono
        return replace(guard, flaps=self._rows, flaps_age_s=age_s)

    def _to_row(self, damper: Damper, now_mono: float) -> Flaps | None:
        if (flaps := damper.to_flap_history(now_mono)) is None:
            return None
        if self._reference_mono is None:
            self._reference_mono = now_mono
        return flaps.aged_by(self._reference_mono - now_mono)
