"""Finds the names of a page that recover, and then need a page of their own. No I/O.

An alert that returns stays in its incident, so that an outage that flaps pages once. But if a
database has been repaired, and one of its websites breaks before the incident has resolved, the
operator takes the open page for the old outage. That name needs a page of its own.

So a name that fails again for `ALONE_S` leaves its page, however many names that has. It stays only
if the outage flaps: most of the page's names are down again, and it had recovered for less than
`STABLE_S`, or has returned before. A name whose `unstable` alert has reported that always stays.
"""

import math
from collections.abc import Collection, Iterable, Mapping

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.problems import Problem, fires
from dnslb.incidents.recovery import RecoveryTimers
from dnslb.model.balancers.auto_checks.rates import OUTAGE_COUNT
from dnslb.model.current_time import Now

ALONE_S = 20.0
"""By then, the checks have found further names if the whole outage has returned."""
STABLE_S = 30.0
"""After a recovery of this length, the operator may consider the outage over."""


class Relapses:
    """Follows the recoveries of the names of one incident."""

    def __init__(self) -> None:
        self.released_names: set[str] = set()
        """The names that have had to leave the incident, and may not join it again."""
        self._recovered_wall_by_name: dict[str, float] = {}
        # The names that have failed again, for as long as they may be alone in that.
        self._since_mono_by_name: dict[str, float] = {}
        # Those of them that had been recovered for `STABLE_S`.
        self._stable_names: set[str] = set()
        self._name_count_max = 0

    def assume_recovered(self, names: Iterable[str]) -> None:
        """Take over the names that an earlier process or leader has seen recover."""
        self._recovered_wall_by_name |= dict.fromkeys(names, -math.inf)

    def update(
        self,
        keys: Collection[AlertKey],
        timers: RecoveryTimers,
        problems: Mapping[AlertKey, Problem],
        now: Now,
    ) -> set[str]:
        """Return the names that must leave. ``keys`` are the page's alerts about failed servers."""
        names = {key.name for key in keys}
        unrecovered = {key.name for key in keys if not timers[key].is_gone}
        firing = {key.name: problems[key] for key in keys if fires(problems, key, "critical")}
        self._name_count_max = max(self._name_count_max, len(names))
        self._follow_names(names - unrecovered, firing, now)

        relapses = {
            name: firing[name]
            for name in self._since_mono_by_name
            if not fires(problems, AlertKey(Kind.UNSTABLE, name), "critical")
        }
        if not relapses:
            return set()
        is_most = 2 * len(unrecovered) > self._name_count_max
        if is_most or _is_widespread(relapses.values(), problems):
            stable = self._stable_names - {key.name for key in keys if timers[key].returns > 1}
            for name in self._since_mono_by_name.keys() - stable:
                del self._since_mono_by_name[name]
                relapses.pop(name, None)
            if not relapses:
                return set()
        if now.mono - min(self._since_mono_by_name[name] for name in relapses) < ALONE_S:
            return set()
        self.released_names.update(relapses)
        return set(relapses)

    def _follow_names(self, recovered: set[str], firing: Mapping[str, Problem], now: Now) -> None:
        """Note which names have recovered, and since when others have been failing again."""
        for name in self._since_mono_by_name.keys() - firing.keys():
            del self._since_mono_by_name[name]
        self._stable_names.intersection_update(self._since_mono_by_name)
        for name, problem in firing.items():
            # A withdrawal that is held after a partial recovery is about the old failure.
            recovered_wall = self._recovered_wall_by_name.pop(name, math.inf)
            if problem.failed_wall >= recovered_wall:
                self._since_mono_by_name[name] = now.mono
                if STABLE_S <= now.wall - recovered_wall < math.inf:
                    self._stable_names.add(name)
        for name in recovered:
            self._recovered_wall_by_name.setdefault(name, now.wall)


def _is_widespread(relapses: Collection[Problem], problems: Mapping[AlertKey, Problem]) -> bool:
    """Return whether many names have just failed on the same servers, in whichever incident."""
    since_wall = min(problem.failed_wall for problem in relapses) - ALONE_S
    addresses = {address for problem in relapses for address in problem.addresses}
    recent = (p for p in problems.values() if p.is_server_failure and p.failed_wall >= since_wall)
    return len({p.name for p in recent if not addresses.isdisjoint(p.addresses)}) >= OUTAGE_COUNT
