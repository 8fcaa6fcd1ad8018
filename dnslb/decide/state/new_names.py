"""Tracks the declared names that have never been in service (`safety.md`, "The guarantee").

The commit that first declares a name also marks it as new, and the mark is removed on the first
evidence of service. A name without a mark counts as being in service, so a missing mark can only
cause a page, and never suppress one. An undeclared name keeps its mark while it has our records,
because they would otherwise count as evidence when it is declared again.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from dnslb.model.balancers.discovered_names import DeclaredNames, table_of
from dnslb.model.current_time import Now
from dnslb.model.names import plain_name
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State, update_rows
from dnslb.model.state.table_rows import NewName
from dnslb.model.state.tables import RowChange

STARTUP_GRACE_S = 30.0
"""How long a new name may fail its checks without an alert, while its application starts."""


class _Ownership(Protocol):
    """The part of `WriteAheadState` that tells where dnslb has, or has had, records."""

    emptied_names: dict[str, None]

    @property
    def settings(self) -> Settings: ...

    def owned_names(self) -> set[str]: ...


class NewNames:
    """The marks of `State.new_names`, less those for which this process has seen service."""

    def __init__(self, decisions: _Ownership, get_state: Callable[[], State]) -> None:
        self._decisions = decisions
        self._get_state = get_state
        self._dry_run_marks: dict[str, NewName] = {}
        # The marked names that have been in service, until their marks are removed.
        self._in_service: set[str] = set()

    def _mark_of(self, name: str) -> NewName | None:
        if name in self._in_service:
            return None
        return self._get_state().new_names.get(name) or self._dry_run_marks.get(name)

    def is_new(self, lb_name: str) -> bool:
        """Return whether a load balancer's name is not known to have been in service."""
        return self._mark_of(plain_name(lb_name)) is not None

    def grace_left_s(self, lb_name: str, now: Now) -> float:
        """Return the rest of a new name's `STARTUP_GRACE_S`, or 0."""
        mark = self._mark_of(plain_name(lb_name))
        if mark is None or now.wall < mark.declared_wall:
            return 0.0
        return max(0.0, mark.declared_wall + STARTUP_GRACE_S - now.wall)

    def note_in_service(self, lb_name: str) -> None:
        """Record that a name is no longer new; `change_for` then removes its mark."""
        name = plain_name(lb_name)
        if self._dry_run_marks.pop(name, None) is None or name in self._marks:
            self._in_service.add(name)

    @property
    def _marks(self) -> Mapping[str, NewName]:
        return self._get_state().new_names

    def forget_removed_marks(self) -> None:
        """Forget the evidence about names whose marks are gone. Call this after each new state."""
        self._in_service = {name for name in self._in_service if name in self._marks}

    @property
    def has_obsolete_marks(self) -> bool:
        return bool(self._in_service)

    def change_for(self, updates: DeclaredNames, now: Now) -> RowChange[State] | None:
        """Return the change to the marks that belongs in the commit of discovery results."""
        stored = self._get_state().declarations
        marks = self._marks_for(updates, stored, now)
        unused_names = {name for name in self._marks if not updates.get(name, stored.get(name))}
        if unused_names:
            unused_names -= self._written_names()
        obsolete_names = self._in_service | unused_names
        if not (marks or obsolete_names):
            return None
        return update_rows(new_names={**marks, **dict.fromkeys(sorted(obsolete_names))})

    def mark_for_dry_run(self, updates: DeclaredNames, stored: DeclaredNames, now: Now) -> None:
        """Mark the new names in memory, because a dry run stores nothing."""
        self._dry_run_marks |= self._marks_for(updates, stored, now)

    def _marks_for(
        self, updates: DeclaredNames, stored: DeclaredNames, now: Now
    ) -> dict[str, NewName]:
        """Return a mark for each name that ``updates`` adds, unless dnslb has had records there."""
        names = [name for name, entries in updates.items() if entries and not stored.get(name)]
        if not names:
            return {}
        written_names = self._written_names()
        return {name: NewName(int(now.wall)) for name in names if name not in written_names}

    def _written_names(self) -> set[str]:
        """Return the names that may have our records, or lack them only because of an outage."""
        return {*map(plain_name, self._decisions.owned_names()), *self._emptied_by_outage()}

    def _emptied_by_outage(self) -> Iterable[str]:
        """Yield the names that may lack records only because of ``when-all-down = "none"``."""
        tables = self._decisions.settings.name_tables
        for name in map(plain_name, self._decisions.emptied_names):
            table = table_of(name, tables)
            if table and any(lb.policy.when_all_down == "none" for lb in table.templates):
                yield name
