"""Finds the names of a page that recover, and then fail without the others. No I/O.

An alert that returns stays in its incident, so that an outage that flaps pages once. But if a
database has been repaired, and one of its websites breaks before the incident has resolved, the
operator takes the open page for the old outage. That name needs a page of its own.

The two cases begin alike, so the name must fail for `ALONE_S` while few others do. A name that
keeps going down always stays, because its `unstable` alert has reported that.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Set as AbstractSet

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.problems import Problem, fires
from dnslb.model.balancers.auto_checks import OUTAGE_COUNT
from dnslb.model.current_time import Now

ALONE_S = 20.0
"""By then, the checks have found further names if the whole outage has returned."""


class Relapses:
    """Follows the recoveries of the names of one incident."""

    def __init__(self) -> None:
        self.released_names: set[str] = set()
        """The names that have had to leave the incident, and may not join it again."""
        self._recovered_wall_by_name: dict[str, float] = {}
        # The names that have failed again, for as long as they may be alone in that.
        self._since_mono_by_name: dict[str, float] = {}
        self._name_count_max = 0

    def assume_recovered(self, names: Iterable[str]) -> None:
        """Take over the names that an earlier process or leader has seen recover."""
        self._recovered_wall_by_name |= dict.fromkeys(names, -math.inf)

    def update(
        self,
        keys: Collection[AlertKey],
        gone_keys: AbstractSet[AlertKey],
        problems: Mapping[AlertKey, Problem],
        now: Now,
    ) -> set[str]:
        """Return the names that must leave. ``keys`` are the page's alerts about failed servers."""
        names = {key.name for key in keys}
        unrecovered = {key.name for key in keys if key not in gone_keys}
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
        is_most = 2 * len(unrecovered) >= self._name_count_max
        if is_most or _is_widespread(relapses.values(), problems):
            self._since_mono_by_name.clear()
            return set()
        if now.mono - min(self._since_mono_by_name[name] for name in relapses) < ALONE_S:
            return set()
        self.released_names.update(relapses)
        return set(relapses)

    def _follow_names(self, recovered: set[str], firing: Mapping[str, Problem], now: Now) -> None:
        """Note which names have recovered, and since when others have been failing again."""
        for name in self._since_mono_by_name.keys() - firing.keys():
            del self._since_mono_by_name[name]
        for name, problem in firing.items():
            # A withdrawal that is held after a partial recovery is about the old failure.
            if problem.failed_wall >= self._recovered_wall_by_name.pop(name, math.inf):
                self._since_mono_by_name[name] = now.mono
        for name in recovered:
            self._recovered_wall_by_name.setdefault(name, now.wall)


def _is_widespread(relapses: Collection[Problem], problems: Mapping[AlertKey, Problem]) -> bool:
    """Return whether many names have just failed on the same servers, in whichever incident."""
    since_wall = min(problem.failed_wall for problem in relapses) - ALONE_S
    addresses = {address for problem in relapses for address in problem.addresses}
    recent = (p for p in problems.values() if p.is_server_failure and p.failed_wall >= since_wall)
    return len({p.name for p in recent if not addresses.isdisjoint(p.addresses)}) >= OUTAGE_COUNT
