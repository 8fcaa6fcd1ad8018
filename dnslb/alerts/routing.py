"""Decides which problems an instance reports itself, and which it leaves to the leader. No I/O.

An instance's own log takes these problems, each with its consequences:

1. Those that only this instance knows of, or that may mean that there is no leader.
2. A critical `failover-blocked` or `all-down` while there is no lasting leader, that is, while none
   has lasted 15 s during the last 20 s. Every member then *stands in*, also one that briefly leads.
   It does not if an incident of the cluster has the problem, or a critical alert about the lease
   already names the obstacle.
3. The critical ones that it has already.

All others belong to the cluster's log, so a follower does not report them.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from dnslb.alerts.hold_down import CRITICAL_DELAY_S
from dnslb.alerts.ownership import GUARANTEE_KINDS, LEASE_RISK_KINDS, Ownership
from dnslb.alerts.problems import Problem
from dnslb.api.alert_key import AlertKey
from dnslb.model.state.notified_incidents import Incident

NEW_PROCESS_S = 20.0 + CRITICAL_DELAY_S
"""After this long, a process that found no lasting leader has completed a hold-down itself."""
_NEW_LEADER_S = 17.0
"""After this long in office, every member knows that a leader has lasted."""

Problems = Mapping[AlertKey, Problem]


class KnownIncidents(NamedTuple):
    """The incidents of both logs at one instant."""

    own: tuple[Incident, ...]
    cluster: tuple[Incident, ...]
    has_cluster_log: bool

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
        self._inherited_problems: Problems = {}
        """The problems that other members may be reporting in place of a leader."""
        self._took_over_mono = -math.inf

    def route(
        self, problems: Problems, known: KnownIncidents, *, has_lasting_leader: bool
    ) -> set[AlertKey]:
        """Return the problems that belong in the own log. Call this with each update."""
        if has_lasting_leader:
            self._stand_in_problems = self._unfinished_stand_in_problems(problems, known)
        else:
            self._stand_in_problems = self._unattended_problems(problems, known)
        keys = {key for key, problem in problems.items() if self._is_always_own(problem)}
        keys.update(self._stand_in_problems)
        # A consequence stays in the log that has it, also when its cause changes.
        keys.update(_critical_keys(known.own).intersection(problems))
        roots = {key for key in keys if problems[key].root == key}
        keys.update(key for key, problem in problems.items() if problem.root in roots)
        return keys - (_critical_keys(known.cluster_only) - roots)

    def own_incident_id(self, kind: str) -> str:
        """Return the shared id for a new incident of the own log, or "" if it needs none."""
        if incident_id := self._ownership.leaderless_id(kind):
            return incident_id
        is_stand_in = any(p.alert.kind == kind for p in self._stand_in_problems.values())
        return self._ownership.shared_id(kind) if is_stand_in else ""

    def _is_always_own(self, problem: Problem) -> bool:
        return self._ownership.is_always_own(problem.root.kind, problem.severity)

    def _unattended_problems(self, problems: Problems, known: KnownIncidents) -> Problems:
        """Return the problems with failed addresses in DNS that no other incident covers."""
        critical = {key: p for key, p in problems.items() if p.severity == "critical"}
        if any(key.kind in LEASE_RISK_KINDS for key in critical):
            return {}  # That alert names the obstacle, and is sent without a leader.
        covered_keys = _critical_keys(known.cluster_only)
        roots = {
            problem.root
            for key, problem in critical.items()
            if key.kind in GUARANTEE_KINDS
            if covered_keys.isdisjoint((key, problem.root, *problem.continues))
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

    def track_inherited_problems(
        self,
        problems: Problems,
        known: KnownIncidents,
        now_mono: float,
        *,
        is_leader: bool,
        is_new_process: bool,
    ) -> None:
        """Track the problems that another member may be reporting in place of a leader."""
        if not is_leader:
            self._inherited_problems = self._unattended_problems(problems, known)
            return
        keys = self._inherited_problems.keys() - _critical_keys(known.cluster)
        inherited = {key: problems[key] for key in keys if key in problems}
        if not known.has_cluster_log:
            self._took_over_mono = now_mono
        # A new process assumes that the leader before it lasted, and a younger member may have seen
        # too little of that leader. Either way, another member may be standing in.
        is_new_leader = now_mono - self._took_over_mono < _NEW_LEADER_S
        if (is_new_process or is_new_leader) and self._ownership.get_term():
            inherited |= self._unattended_problems(problems, known)
        self._inherited_problems = inherited

    def cluster_incident_id(self, kind: str, known: KnownIncidents) -> str:
        """Return the shared id for an inherited problem, unless another incident has that id.

        Members can disagree on whether the last leader lasted, so one may have sent that id.
        """
        incident_id = self._ownership.shared_id(kind)
        is_inherited = any(p.alert.kind == kind for p in self._inherited_problems.values())
        is_taken = any(incident.id == incident_id for incident in (*known.cluster, *known.own))
        return incident_id if is_inherited and not is_taken else ""


def _critical_keys(incidents: Iterable[Incident]) -> set[AlertKey]:
    alerts = (alert for incident in incidents for alert in incident.problems)
    return {alert.key for alert in alerts if alert.severity == "critical"}
