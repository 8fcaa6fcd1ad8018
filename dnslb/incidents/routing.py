"""Decides which problems an instance reports itself, and which it leaves to the leader. No I/O.

A *problem* is a firing alert. Its ``root`` is the alert that ultimately causes it, of which it is
a *consequence*; a root cause is its own root. An instance's own log takes these problems, each with
its consequences:

1. Those that only this instance knows of, or that may mean that there is no leader.
2. A critical `failover-blocked` or `all-down` while there is no lasting leader. There is one while
   a tenure of at least 15 s continues, or ended less than 20 s ago; the watchdog computes this in
   `LeadershipHistory.is_attended`. Without one, every member *stands in*, also one that briefly
   leads. It does not if an incident of the cluster has the problem, or a critical alert about the
   lease already names the obstacle.
3. The critical ones that it has already.

All others belong to the cluster's log, so a follower does not report them.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from dnslb.api.alert_key import AlertKey
from dnslb.incidents.ownership import GUARANTEE_KINDS, LEASE_RISK_KINDS, Ownership
from dnslb.incidents.problems import Problem
from dnslb.model.state.notified_incidents import Incident

type Problems = Mapping[AlertKey, Problem]


class KnownIncidents(NamedTuple):
    """The incidents of both logs at one instant."""

    own: tuple[Incident, ...]
    cluster: tuple[Incident, ...]

    @property
    def cluster_only(self) -> list[Incident]:
        """The cluster's incidents that the own log does not have too."""
        own_ids = {incident.id for incident in self.own}
        return [incident for incident in self.cluster if incident.id not in own_ids]


class ProblemRouter:
    """Chooses the log for each problem, and the id of the incident that it opens there."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership
        self._stand_in_problems: Problems = {}
        """The problems that this instance is reporting in place of a leader."""
        self._contested_kinds: set[str] = set()
        """The kinds that a follower may be standing in for, while this instance is a new leader."""

    def route(
        self,
        problems: Problems,
        known: KnownIncidents,
        *,
        has_lasting_leader: bool,
        is_new_leader: bool,
    ) -> set[AlertKey]:
        """Return the problems that belong in the own log. Call this with each update."""
        if has_lasting_leader:
            self._stand_in_problems = self._unfinished_stand_in_problems(problems, known)
        else:
            self._stand_in_problems = self._unattended_problems(problems, known)
        contested = self._unattended_problems(problems, known) if is_new_leader else {}
        self._contested_kinds = {problem.alert.kind for problem in contested.values()}
        keys = {key for key, problem in problems.items() if self._is_always_own(problem)}
        keys.update(self._stand_in_problems)
        # A consequence stays in the log that has it, also when its cause changes.
        keys.update(_critical_keys(known.own).intersection(problems))
        roots = {key for key in keys if problems[key].root == key}
        keys.update(key for key, problem in problems.items() if problem.root in roots)
        # Likewise, a consequence that an incident of the cluster already has stays there.
        cluster_consequences = _critical_keys(known.cluster_only) - roots
        return keys - cluster_consequences

    def own_incident_id(self, kind: str) -> str:
        """Return the shared id for a new incident of the own log, or "" if it needs none."""
        if incident_id := self._ownership.leaderless_id(kind):
            return incident_id
        is_stand_in = any(p.alert.kind == kind for p in self._stand_in_problems.values())
        return self._ownership.shared_id(kind) if is_stand_in else ""

    def cluster_incident_id(self, kind: str, known: KnownIncidents) -> str:
        """Return the shared id for a new incident of the cluster's log, or "" if it needs none.

        Members learn at different times that a new leader has lasted, so one may send that id.
        """
        incident_id = self._ownership.shared_id(kind)
        is_taken = any(incident.id == incident_id for incident in (*known.cluster, *known.own))
        return incident_id if kind in self._contested_kinds and not is_taken else ""

    def _is_always_own(self, problem: Problem) -> bool:
        return self._ownership.is_always_own(problem.root.kind, problem.severity)

    def _unattended_problems(self, problems: Problems, known: KnownIncidents) -> Problems:
        """Return the problems with failed addresses in DNS that no other incident covers."""
        critical = {key: p for key, p in problems.items() if p.severity == "critical"}
        if any(key.kind in LEASE_RISK_KINDS for key in critical):
            return {}  # That alert names the obstacle, and is sent without a leader.
        covered_keys = _critical_keys(known.cluster_only)
        firing_keys = _critical_keys(i for i in known.cluster_only if not i.ended_wall)
        roots = {
            problem.root
            for key, problem in critical.items()
            if key.kind in GUARANTEE_KINDS
            if covered_keys.isdisjoint((key, problem.root))
            if firing_keys.isdisjoint(problem.continues)
            if not self._is_always_own(problem)
        }
        return {key: problem for key, problem in critical.items() if problem.root in roots}

    def _unfinished_stand_in_problems(self, problems: Problems, known: KnownIncidents) -> Problems:
        """Return the problems that began without a leader, until the cluster's log has them.

        Other instances may have sent them already, so the leader must use the same incident id.
        """
        shared = filter(self._ownership.has_shared_id, known.own)
        keys = {alert.key for incident in shared for alert in incident.problems}
        keys = keys.union(self._stand_in_problems) - _critical_keys(known.cluster)
        return {k: p for k, p in problems.items() if k in keys and p.severity == "critical"}


def _critical_keys(incidents: Iterable[Incident]) -> set[AlertKey]:
    alerts = (alert for incident in incidents for alert in incident.problems)
    return {alert.key for alert in alerts if alert.severity == "critical"}
