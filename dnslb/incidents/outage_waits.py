"""Delays the page for a name's first outage, so that one restart pages nobody. No I/O.

When a critical `all-down` or `family-down` has lasted for the usual hold-down, its page waits for
another `EXTRA_WAIT_S` (rule 5 of `paging.md`). Each name and kind gets that once in six hours,
because repeated short outages must still page. An outage that is shorter than the hold-down does
not use it up. A held withdrawal in that name waits equally long, or it would page for the same
outage.

The wait ends at a fixed time, which an instance keeps in its own store. Followers track it too, so
neither a restart nor a leader change renews it.

An outage of unknown length that is already in progress at startup gets the wait only if the
instance's files have outlasted an earlier process, and are writable.

A new pod without a volume treats a name's next outage as its first. So does a member that was
stopped during the earlier outage.
"""

from collections.abc import Callable, Mapping

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.hold_down import HoldDownTracker
from dnslb.incidents.problems import Problem
from dnslb.model.current_time import Now
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.table_rows import OutageWait

EXTRA_WAIT_S = 20.0
WAIT_INTERVAL_S = 6 * 3600.0
"""The time from the end of a wait until the same alert may get another."""
_OUTAGE_KINDS = (Kind.ALL_DOWN, Kind.FAMILY_DOWN)


class OutageWaits:
    """The waits that are running, or that ended within `WAIT_INTERVAL_S`.

    ``keeps_state`` returns whether this instance's own store is known to outlast a restart.
    """

    def __init__(self, keeps_state: Callable[[], bool]) -> None:
        self._keeps_state = keeps_state
        # The hold-downs of the logs omit the problems that a follower leaves to the leader.
        self._hold_down = HoldDownTracker()
        self._end_by_key: dict[AlertKey, Now] = {}
        self._updated_mono = 0.0
        # For each held withdrawal, how much longer its name's outage waits.
        self._remaining_s_by_hold: dict[AlertKey, float] = {}

    def update(self, problems: Mapping[AlertKey, Problem], now: Now) -> None:
        """Start the waits that are due. Call this with all problems, before the logs see them."""
        self._updated_mono = now.mono
        for key, end in list(self._end_by_key.items()):
            if now.mono - end.mono >= WAIT_INTERVAL_S:
                del self._end_by_key[key]
        keys = [key for key, problem in problems.items() if self._is_first_outage(key, problem)]
        self._hold_down.record_sample(dict.fromkeys(keys, "critical"), now.mono)
        for key in keys:
            if not self._hold_down.remaining_s(key, "critical"):
                # Processes that lose their state would otherwise each wait for the same outage.
                may_have_waited = problems[key].has_unknown_start and not self._keeps_state()
                self._end_by_key[key] = now if may_have_waited else now.advanced_by(EXTRA_WAIT_S)
        self._remaining_s_by_hold = {
            key: max(self._outage_wait_s(AlertKey(k, hold.name), problems) for k in _OUTAGE_KINDS)
            for key, hold in problems.items()
            if key.kind == Kind.HELD_WITHDRAWAL
        }

    def _outage_wait_s(self, key: AlertKey, problems: Mapping[AlertKey, Problem]) -> float:
        """Return the rest of an outage's wait, or all of it if the wait is about to begin."""
        if key in problems and self._is_first_outage(key, problems[key]):
            return EXTRA_WAIT_S
        return self.remaining_s(key)

    def _is_first_outage(self, key: AlertKey, problem: Problem) -> bool:
        is_outage = key.kind in _OUTAGE_KINDS and problem.severity == "critical"
        return is_outage and key not in self._end_by_key

    def remaining_s(self, key: AlertKey) -> float:
        """Return how much longer a problem's page waits, as of the last update."""
        if key in self._remaining_s_by_hold:
            return self._remaining_s_by_hold[key]
        end = self._end_by_key.get(key)
        return 0.0 if end is None else max(end.mono - self._updated_mono, 0.0)

    def end(self, key: AlertKey, now: Now) -> None:
        """End a problem's wait early, if it is running."""
        if self.remaining_s(key):
            self._end_by_key[key] = now

    def to_stored(self) -> dict[str, OutageWait]:
        return {" ".join(key): OutageWait(end.wall) for key, end in self._end_by_key.items()}

    def restore(self, state: NotifierState, now: Now) -> None:
        """Continue the waits of an earlier process, and its progress towards them."""
        self._hold_down.restore(state.hold_downs, now)
        for row_key, row in state.outage_waits.items():
            kind, _, subject = row_key.partition(" ")
            remaining_s = row.ends_wall - now.wall
            if remaining_s > EXTRA_WAIT_S:  # The wall clock was set back.
                remaining_s = 0.0
            self._end_by_key[AlertKey(kind, subject)] = now.advanced_by(remaining_s)
