"""Decides whether an open page can stand for the failure of a further name. No I/O.

Failed servers take down their names one after another, as the checks find them, and that should
page once. But one website can be broken on all servers for days, and its page must not hide the
day on which those servers fail. A page is therefore open to further names only briefly after it
has rung, and only until its outage ends. From then on, it takes in only what it has reported.

An overload is the exception. It takes all names down in turn, but some need minutes to reach an
alert of their own. A name that keeps going down is therefore judged by its first failure, and that
is compared with the last time at which the page took in such a name.

A name whose failover a rollout blocks joins the page of another name that is down with the same
addresses, if all of its own have a down vote. The same applies to its IPv4 addresses and a page for
`family-down`. Its alert fires a minute later than the other name's, so it gets that much longer.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.group import DOWN_NAME_KINDS, AlertGroup
from dnslb.incidents.problems import Problem
from dnslb.model.current_time import Now
from dnslb.model.views.status import Severity

INTAKE_S = 20.0
"""For how long after it opens or worsens a page takes in a name, besides `Problem.lag_s`."""
INTAKE_S_MAX = 140.0
"""The limit for both together. With many names on a server, a check's interval reaches an hour."""


class Intake:
    """Decides which problems may join one incident at the time ``now``."""

    def __init__(self, group: AlertGroup, now: Now) -> None:
        self._group = group
        self._now = now

    def admits(self, problem: Problem) -> bool:
        """Return whether a problem of the same servers may join without a further message."""
        if self._group.incident.severity != "critical" or not problem.failing_name:
            return True
        reported_stage = self._stage_by_name.get(problem.failing_name, -1)
        return reported_stage >= _stage(problem.root, problem.severity) or self.is_open_to(problem)

    def confirmed_names(self, problems: Iterable[Problem]) -> set[str]:
        """Return the names that it has just paged for as unknown, and that turn out to fail."""
        names = self._group.unknown_names
        return {p.name for p in problems if p.name in names and self.is_open_to(p)}

    def may_worsen(self, problem: Problem) -> bool:
        """Return whether a name's outage may make the page ring again, instead of opening one."""
        return problem.failing_name in self._stage_by_name or self.is_open_to(problem)

    def is_open_to(self, problem: Problem) -> bool:
        """Return whether the page rang so recently that a further name has the same outage."""
        delay_s = self._now.mono - self._group.rang_mono
        if problem.recurs_since_wall is not None:
            first_failure_mono = self._now.mono - (self._now.wall - problem.recurs_since_wall)
            delay_s = min(delay_s, first_failure_mono - self._group.spread_mono)
        elif self._group.has_ended_since_ringing:
            return False
        return delay_s <= min(INTAKE_S + problem.lag_s, INTAKE_S_MAX)

    @cached_property
    def _stage_by_name(self) -> Mapping[str, int]:
        """The worst that the incident has for each name."""
        stages: dict[str, int] = {}
        for key, severity in self._group.members.items():
            stages[key.name] = max(stages.get(key.name, 0), _stage(key, severity))
        return stages


def _stage(key: AlertKey, severity: Severity) -> int:
    """Rank how far a name has failed: a warning, a held withdrawal, no IPv4, or no address."""
    if severity != "critical":
        return 0
    if key.kind in DOWN_NAME_KINDS:
        return 3
    return 2 if key.kind == Kind.FAMILY_DOWN else 1
