"""Notices when a name's maintenance changes: by a command, by the time, or by a clock step.

It compares the stored windows with the wall clock alone. `OverrideExpiryTracker` errs towards
lasting longer, which here would hide an outage.
"""

import math
from collections.abc import Mapping
from typing import NamedTuple

from dnslb.model.current_time import Now
from dnslb.model.operator_commands import OperatorState
from dnslb.model.views.maintenance import active_maintenance, next_maintenance
from dnslb.model.windows import Window


class MaintenanceChanges(NamedTuple):
    """The changes since the last `MaintenanceSchedule.update`. Names have no provider."""

    names: frozenset[str] = frozenset()
    """The names whose active or next window is another."""
    started: tuple[Window, ...] = ()
    """The scheduled windows with which a name's maintenance has begun."""
    expired: tuple[Window, ...] = ()
    """The windows with which a name's maintenance has ended by itself."""


class _Windows(NamedTuple):
    """The windows that one name's status shows."""

    active: Window | None = None
    upcoming: Window | None = None


_NO_CHANGES = MaintenanceChanges()


class MaintenanceSchedule:
    """Follows the maintenance of all names. Call `update` in every pass."""

    def __init__(self) -> None:
        self._rows: Mapping[str, Window] = {}
        self._windows_by_name: dict[str, _Windows] = {}
        # Between these times, no window starts or ends.
        self._valid_from_wall = -math.inf
        self._valid_until_wall = math.inf

    def next_due_mono(self, now: Now) -> float:
        """Return when the next window starts or ends; infinite if none does."""
        return now.mono + (self._valid_until_wall - now.wall)

    def update(self, operator: OperatorState, now: Now) -> MaintenanceChanges:
        """Evaluate the windows again if they have changed, or the time has crossed an edge."""
        is_current = self._valid_from_wall <= now.wall < self._valid_until_wall
        if is_current and operator.windows is self._rows:
            return _NO_CHANGES
        self._rows = operator.windows
        self._find_edges(operator, now.wall)
        old_by_name = self._windows_by_name
        self._windows_by_name = {
            name: _Windows(
                active_maintenance(operator, name, now.wall),
                next_maintenance(operator, name, now.wall),
            )
            for name in operator.maintenance_by_name
        }
        return _compare(old_by_name, self._windows_by_name, now.wall)

    def _find_edges(self, operator: OperatorState, now_wall: float) -> None:
        windows = (window for group in operator.maintenance_by_name.values() for window in group)
        edges = {wall for window in windows for wall in (window.start_wall, window.end_wall)}
        self._valid_from_wall = max((wall for wall in edges if wall <= now_wall), default=-math.inf)
        self._valid_until_wall = min((wall for wall in edges if wall > now_wall), default=math.inf)


def _compare(
    old_by_name: Mapping[str, _Windows], new_by_name: Mapping[str, _Windows], now_wall: float
) -> MaintenanceChanges:
    names = set()
    started = []
    expired = []
    for name in sorted({*old_by_name, *new_by_name}):
        old = old_by_name.get(name, _Windows())
        new = new_by_name.get(name, _Windows())
        if old != new:
            names.add(name)
        if new.active and not old.active and old.upcoming and old.upcoming.start_wall <= now_wall:
            started.append(new.active)
        elif old.active and not new.active and old.active.has_ended(now_wall):
            expired.append(old.active)
    return MaintenanceChanges(frozenset(names), tuple(started), tuple(expired))
