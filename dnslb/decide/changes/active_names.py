"""Tracks the active names of replicas that share a Lease (`leadership.md` 3.5).

Replicas do not know each other's files, so the holder stores its names. A stored name that its own
file lacks was either removed on purpose, or added by a newer file. It counts as removed if:

- this process had it, and a reload removed it; or
- it was already stored when this process started, unless the file is the one from just before the
  name was added. A replica that restarts during a rollout can still have that file.

Any other name is *missing*: it has no failover under this leader, which raises a critical alert.
"""

from collections.abc import Collection, Mapping

from dnslb.model.balancers.discovered_names import table_key
from dnslb.model.current_time import Now
from dnslb.model.fingerprint import digest_of
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import ActiveName
from dnslb.model.state.tables import RowChange, diff_tables

ROLLOUT_S_MAX = 24 * 3600.0
"""For this long after a name was added, a new process with the previous names has an old file."""

type _Rows = Mapping[str, ActiveName]


def _digest(names: Collection[str]) -> str:
    return digest_of(sorted(names), 4).hex()


class ActiveNameTracker:
    """Compares this replica's names and ``[discover]`` tables with the stored ones."""

    def __init__(self) -> None:
        self._settings = Settings()
        self._local_names: frozenset[str] = frozenset()
        self._stored_rows: _Rows = {}
        self._initial_rows: _Rows = {}
        self._started_wall: float | None = None
        # The stored rows of the names that a reload removed from this replica's file.
        self._reloaded_rows: dict[str, ActiveName] = {}
        self._is_outdated = False
        self.missing_names: frozenset[str] = frozenset()
        self.pending_change: RowChange[State] | None = None
        """What the leader has to store, as of the last `refresh`."""

    def configure(self, settings: Settings) -> None:
        """Use new settings, as after a reload."""
        self._settings = settings
        if not settings.has_replicas:
            return
        old_names = self._local_names
        names = (lb.name for lb in settings.loadbalancers if not lb.table)
        self._local_names = frozenset((*names, *map(table_key, settings.templates)))
        for name in self._reloaded_rows.keys() - self._stored_rows.keys():
            del self._reloaded_rows[name]
        for name in (old_names - self._local_names) & self._stored_rows.keys():
            self._reloaded_rows[name] = self._stored_rows[name]
        self._is_outdated |= old_names != self._local_names or bool(self.missing_names)

    def use_stored(self, state: State, now: Now) -> None:
        """Use the stored names. Call this with every loaded state, also on a follower."""
        if self._started_wall is None:
            self._started_wall = now.wall
            self._initial_rows = state.active_names
            self._is_outdated = True
        self._is_outdated |= state.active_names is not self._stored_rows
        self._stored_rows = state.active_names

    def refresh(self, state: State, now: Now) -> None:
        """Update `missing_names` and `pending_change`, as the leader."""
        self.use_stored(state, now)
        if not (self._is_outdated and self._settings.has_replicas):
            return
        self._is_outdated = False
        stored_rows = self._stored_rows
        local_digest = _digest(self._local_names)
        removed_names = {
            name
            for name in stored_rows.keys() - self._local_names
            if self._was_removed(name, local_digest)
        }
        rows = {name: row for name, row in stored_rows.items() if name not in removed_names}
        new_row = ActiveName(now.wall, _digest(stored_rows))
        rows |= dict.fromkeys(sorted(self._local_names - rows.keys()), new_row)
        self.pending_change = diff_tables(State(active_names=stored_rows), State(active_names=rows))
        absent_names = rows.keys() - self._local_names
        self.missing_names = frozenset(absent_names - self._settings.by_name.keys())

    def _was_removed(self, name: str, local_digest: str) -> bool:
        row = self._stored_rows[name]
        if self._reloaded_rows.get(name) == row:
            return True
        assert self._started_wall is not None
        is_recent = self._started_wall - row.since_wall < ROLLOUT_S_MAX
        has_old_file = is_recent and row.previous_names == local_digest
        return self._initial_rows.get(name) == row and not has_old_file
