"""Lets a new process page soon for the failures that its predecessors did not report. No I/O.

Such an *old failure* is a critical `all-down`, `family-down` or `failover-blocked` that has not
been sent, although the failure began at least `OLD_FAILURE_S` ago (rule 9 of `paging.md`). It needs
no hold-down, or repeated restarts could hide it. But the first checks find the names of one outage
seconds apart. While the health of any name is unknown, each therefore waits briefly, and they open
one incident.

A stored held withdrawal fires from the start, 10 s before the watchdog reports the other names that
were last seen down. It waits up to 15 s, so that those join it.
"""

import math
from collections.abc import Iterable, Mapping

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.hold_down import CRITICAL_DELAY_S
from dnslb.incidents.ownership import GUARANTEE_KINDS
from dnslb.incidents.problems import Problem
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident

OLD_FAILURE_S = 25.0
"""After this long, earlier processes have had the time to report a failure."""
NEW_PROCESS_S = 20.0 + CRITICAL_DELAY_S
"""After this long, a process that found no lasting leader has completed a hold-down itself."""
GATHER_S = 5.0
"""How long an old failure waits for others."""
OVERDUE_S = 60.0
"""A failure of this age does not wait, because each of its processes may end within `GATHER_S`."""


class OldFailures:
    """The old failures of the process that started at ``started_mono``."""

    def __init__(self, started_mono: float) -> None:
        self._started_mono = started_mono
        self._updated_mono = started_mono
        self._has_unknown_names = False
        self._due_mono_by_key: dict[AlertKey, float] = {}

    def find(
        self,
        problems: Mapping[AlertKey, Problem],
        incidents: Iterable[Incident],
        now: Now,
        *,
        has_unknown_names: bool,
    ) -> list[AlertKey]:
        """Return the problems that skip their hold-down. Call this with each update."""
        self._updated_mono = now.mono
        self._has_unknown_names = has_unknown_names
        if now.mono - self._started_mono >= NEW_PROCESS_S:
            return []
        alerts = (alert for incident in incidents for alert in incident.problems)
        pages = (alert for alert in alerts if alert.severity == "critical")
        reported_names = {alert.subject for alert in pages if alert.kind in GUARANTEE_KINDS}
        keys = []
        for key, problem in problems.items():
            is_guaranteed = problem.severity == "critical" and key.kind in GUARANTEE_KINDS
            age_s = now.wall - problem.failed_wall
            is_old = OLD_FAILURE_S <= age_s < math.inf
            if is_guaranteed and is_old and key.subject not in reported_names:
                wait_s = min(GATHER_S, OVERDUE_S - age_s)
                self._due_mono_by_key.setdefault(key, now.mono + wait_s)
                keys.append(key)
            elif key.kind == Kind.HELD_WITHDRAWAL and age_s == math.inf:
                self._due_mono_by_key.setdefault(key, now.mono + CRITICAL_DELAY_S + GATHER_S)
        return keys

    def remaining_s(self, key: AlertKey) -> float:
        """Return how much longer a problem waits for others, as of the last `find`."""
        if not self._has_unknown_names:
            return 0.0
        return max(self._due_mono_by_key.get(key, -math.inf) - self._updated_mono, 0.0)
