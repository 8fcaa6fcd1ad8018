"""Decides whether an open page can stand for the failure of a further name. No I/O.

Failed servers take down their names one after another, as the checks find them, and that should
page once. But one website can be broken on all servers for days, and its page must not hide the day
on which those servers fail. So after its first `INTAKE_S`, a page takes in a further name only if
that name has not passed since the page rang, and only while the servers' failure lasts. That is
assumed for `ASSUMED_FAILURE_S`. It lasts longer only if the page has reported that most websites on
those servers fail (`dnslb.incidents.failing_servers`). It ends with the page's outage. Any other
name opens its own incident, even if the same servers are involved (rule 6 of `paging.md`).

An overload is the exception. It takes all names down in turn, but some need minutes to reach an
alert of their own. A name that keeps going down is therefore judged by its first failure, and that
is compared with the last time at which the page took in such a name.

A name whose failover a rollout blocks joins the page of another name that is down with the same
addresses, if all of its own have a down vote. The same applies to its IPv4 addresses and a page for
`family-down`. Its alert fires a minute later than the other name's, so it gets that much longer.

A warning stands for all further names of its servers, with one exception. If it was sent for a few
broken websites, it does not cover a server that later fails in most of its names.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property

from msgspec import UNSET

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.group import DOWN_NAME_KINDS, AlertGroup
from dnslb.incidents.problems import Problem
from dnslb.incidents.website_results import WebsiteResults
from dnslb.model.current_time import Now
from dnslb.model.views.status import Severity

INTAKE_S = 20.0
"""For how long after it opens or worsens a page takes in any name of its servers."""
ASSUMED_FAILURE_S = 140.0
"""For how long after that moment the servers count as failing without further evidence."""
_SPREAD_S = 30.0
"""By then, a server's failure has reached most of its names. A warning's hold-down is longer."""
_BLOCKED_DELAY_S = 60.0
"""How long the watchdog lets a name's health be unknown before it reports a blocked failover."""


class Intake:
    """Decides which problems may join one incident at the time ``now``."""

    def __init__(self, group: AlertGroup, results: WebsiteResults, now: Now) -> None:
        self._group = group
        self._results = results
        self._now = now

    def admits(self, problem: Problem) -> bool:
        """Return whether a problem of the same servers may join without a further message."""
        if not problem.failing_name:
            return True
        if self._group.incident.severity != "critical":
            return problem.severity == "critical" or self._covers_warning(problem)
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
        """Return whether a further name has the outage for which the page rang."""
        if problem.root.name in self._group.relapses.released_names:
            return False
        if problem.recurs_since_wall is not None:
            return self._is_open_to_repeated_outages(problem.root.name, problem.recurs_since_wall)
        if self.was_announced(problem):
            return True
        if not self.is_recent:
            return False
        since_mono = self._group.rang_mono
        if problem.root.kind == Kind.FAILOVER_BLOCKED:
            since_mono += _BLOCKED_DELAY_S
        if self._now.mono - since_mono <= INTAKE_S:
            return True
        name = problem.root.name
        servers = self._group.incident.failing_servers
        if servers is not UNSET and name in servers.passed_names:
            return False
        return not self._results.has_passed(name, problem.addresses, since_mono, self._now)

    @property
    def is_recent(self) -> bool:
        """Whether the page's outage has not ended, and is still assumed to be spreading."""
        age_s = self._now.mono - self._group.rang_mono
        return age_s <= ASSUMED_FAILURE_S and not self._group.has_ended_since_ringing

    def was_announced(self, problem: Problem) -> bool:
        """Return whether a problem is among the failures of most websites that the page reports."""
        servers = self._group.incident.failing_servers
        if servers is UNSET or not (problem.is_server_failure and problem.addresses):
            return False
        return (
            problem.addresses.issubset(servers.addresses)
            and problem.name not in servers.passed_names
            and _stage(problem.root, problem.severity) <= self._worst_stage
        )

    def _covers_warning(self, problem: Problem) -> bool:
        """Return whether a warning about some servers also stands for their failure in a name."""
        is_new = self._now.mono - self._group.rang_mono <= INTAKE_S
        if is_new or problem.name in self._stage_by_name:
            return True
        unreported = problem.addresses - self._group.lost_addresses
        if not unreported:
            return True
        is_settled = self._now.wall - problem.failed_wall >= _SPREAD_S
        return is_settled and not self._results.lost_addresses(unreported)

    def _is_open_to_repeated_outages(self, name: str, first_failure_wall: float) -> bool:
        first_failure_mono = self._now.mono - (self._now.wall - first_failure_wall)
        delay_s = min(
            self._now.mono - self._group.rang_mono, first_failure_mono - self._group.spread_mono
        )
        return delay_s <= min(INTAKE_S + self._results.interval_s(name), ASSUMED_FAILURE_S)

    @cached_property
    def _worst_stage(self) -> int:
        return max(self._stage_by_name.values(), default=-1)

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
