"""Keeps an instance's two logs of incidents: the cluster's, and its own. No I/O.

The leader opens the cluster's incidents. An alert that may mean that there is no leader, or that
only one instance knows of, opens an incident in that instance's own log.

If such an alert is about the whole cluster, the instances cannot agree on who reports it. They all
do, under the same id. The next leader that has the incident copies it to the cluster's log, and
then it alone sends the resolution, even if the instances have been replaced by then.

The same goes for failed addresses in DNS while no instance leads for long enough to report them.

A message never waits for storage. The leader therefore also stores a new incident locally until the
cluster has it. If it loses the lease or restarts before that, the incident is *stranded*: it
continues in the own log, where it resolves unless a leader turns out to have it or takes it over.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import replace

from dnslb.alerts.display import completed
from dnslb.alerts.hold_down import CRITICAL_DELAY_S, HoldDownTracker
from dnslb.alerts.incidents import IncidentLog, Notification
from dnslb.alerts.problems import Problem, digest
from dnslb.alerts.receipts import SOLE_RECIPIENT, Recipient
from dnslb.alerts.recovery import IsUnknown
from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import StatusAlert

_NO_LEADER = (Kind.RAFT_NO_LEADER, Kind.KUBERNETES_STATE, Kind.LEASE_STUCK)
"""The kinds during which no term begins, so that the last one tells two incidents apart."""
_NO_TERM_KINDS = (Kind.RAFT_SLOW, Kind.RESIGNED, Kind.LEASE_STATE, Kind.KUBERNETES)
"""The kinds during which the term keeps changing, or a new instance cannot read it."""
_REPLICA_SHARED_KINDS = (Kind.KUBERNETES, Kind.LEASE_STATE, Kind.LEASE_STUCK)
"""The kinds that the other replicas, and this one's replacement, report under the same id."""
_LEASE_RISK_KINDS = frozenset((*_NO_LEADER, *_NO_TERM_KINDS, Kind.RAFT_WAITING, Kind.RAFT_COPY))
"""An instance that has one of these alerts cannot count on holding the lease."""
_CUT_OFF_KINDS = (Kind.RAFT_NO_LEADER, *_REPLICA_SHARED_KINDS)
"""A follower that has one of these alerts may not know the cluster's incidents."""
_GUARANTEE_KINDS = (Kind.FAILOVER_BLOCKED, Kind.ALL_DOWN)
"""The kinds that must reach an operator even if there is no leader to send them."""
_PROCESS_KINDS = (Kind.NOTIFY_FAILED, Kind.CRASH_LOOP)
"""The kinds that only the instance that has them knows of, with any election."""
_OLD_FAILURE_S = 25.0
"""After this long, earlier processes have had the time to report a failure."""
_NEW_PROCESS_S = 20.0 + CRITICAL_DELAY_S
"""After this long, a process that found no lasting leader has completed a hold-down itself."""
_NEW_LEADER_S = 17.0
"""After this long in office, every member knows that a leader has lasted."""
_BRIEF_LOSS_S_MAX = 20.0
"""After a longer time without the lease, the leader's alerts need time to be detected again."""


class IncidentTracker:
    """Routes each problem to the log that is responsible for it.

    ``own_kinds`` are further kinds that are local to this instance. ``get_term`` returns the last
    term that it knows of, and ``owner_id`` identifies the installation.
    """

    def __init__(
        self, own_kinds: Container[str], owner_id: str, get_term: Callable[[], int | None], now: Now
    ) -> None:
        # The cluster's incidents, as last stored or as this instance had them when it last led.
        self.last_stored: tuple[Incident, ...] = ()
        self.own = IncidentLog((), now)
        # The cluster's log, while this instance leads.
        self.shared_log: IncidentLog | None = None
        # That log and the time, when this instance last led.
        self._last_led: tuple[IncidentLog, float] | None = None
        self._led_term: int | None = None
        self._took_over_mono = -math.inf
        self._started_mono = now.mono
        self._local_alert_kinds = own_kinds
        self._owner_id = owner_id
        self._get_term = get_term
        # It outlives a term and serves both logs, or an alert would never be due while the leader
        # keeps changing.
        self.hold_down = HoldDownTracker()
        # The ids of the own incidents that are also in the cluster's log.
        self._handoff_ids: set[str] = set()
        # The kinds of the problems in the last update.
        self._firing_kinds: set[str] = set()
        # The problems that this instance is reporting in place of a leader.
        self._stand_in_problems: dict[AlertKey, Problem] = {}
        # The problems with failed addresses that other members may report in place of a leader.
        self._inherited_problems: dict[AlertKey, Problem] = {}
        # The incidents that are known to be stored, besides those in a log's snapshot.
        self._confirmed: tuple[Incident, ...] = ()

    def start(self, own_incidents: Iterable[Incident], now: Now) -> None:
        """Continue with this instance's stored incidents."""
        self.own = IncidentLog(own_incidents, now, self.hold_down, self._shared_incident_id)

    def set_stored_incidents(self, incidents: tuple[Incident, ...]) -> None:
        """Record the incidents in the stored state that all instances share."""
        self.last_stored = incidents
        self._confirmed = incidents

    def update(
        self,
        problems: Mapping[AlertKey, Problem],
        now: Now,
        *,
        is_leader: bool,
        can_send: bool,
        has_lasting_leader: bool = True,
        is_unknown: IsUnknown = lambda key, addresses, is_consequence: False,
    ) -> None:
        """Update both logs. ``can_send`` is whether notifications are configured."""
        if not is_leader:
            self._leave_cluster_log(now)
        self._update_inherited_problems(problems, now, is_leader=is_leader)
        if has_lasting_leader:
            self._stand_in_problems = self._unfinished_stand_in_problems(problems)
        else:
            self._stand_in_problems = self._unattended_problems(problems)
        own_keys = self._own_keys(problems)
        self._firing_kinds = {kind for kind, _ in problems}
        if is_leader and self.shared_log is None:
            self.shared_log = self._take_over_cluster_log(now)
            self._confirmed = self.last_stored
        if self.shared_log is not None:
            self._last_led = (self.shared_log, now.mono)
        unverified_keys = self._unverified_stranded_keys()
        self.own.update(
            problems,
            now,
            lambda key: key not in own_keys,
            lambda key, *details: key in unverified_keys or is_unknown(key, *details),
        )
        if self.shared_log is not None:
            self._skip_hold_down_of_old_failures(problems, now)
            self.shared_log.update(problems, now, own_keys.__contains__, is_unknown)
        for log in self.logs:
            for incident in log.incidents:
                if not incident.problems and not can_send:
                    log.forget_incident(incident.id)
        self._hand_over_to_cluster_log(now, can_send=can_send)

    @property
    def local_incidents(self) -> tuple[Incident, ...]:
        """The state to store locally: the own incidents, and those that the cluster may lack."""
        unstored = (i for i in self._unstored_incidents() if not self.own.has_incident(i.id))
        return (*self.own.incidents, *unstored)

    def _unstored_incidents(self) -> list[Incident]:
        """Return the incidents in this leader's log that it does not know to be stored."""
        if self.shared_log is None:
            return []
        stored_ids = {i.id for i in (*self._confirmed, *self.shared_log.snapshot)}
        return [i for i in self.shared_log.incidents if i.id not in stored_ids]

    def _leave_cluster_log(self, now: Now) -> None:
        """Stop leading, and move the incidents that the next leader may lack to the own log."""
        if self.shared_log is None:
            return
        for incident in self._unstored_incidents():
            self.own.continue_incident(incident, now)
            self.shared_log.forget_incident(incident.id)
            self.last_stored = tuple(i for i in self.last_stored if i.id != incident.id)
            self._handoff_ids.discard(incident.id)
        self.shared_log = None

    def _is_stranded(self, incident: Incident) -> bool:
        """Return whether an own incident is the cluster's, with an id that others may not know."""
        is_local = self._is_local(incident.kind, incident.severity)
        return not (is_local or self._has_shared_id(incident))

    def _unverified_stranded_keys(self) -> set[AlertKey]:
        """Return the alerts of stranded incidents that a leader has, or may have, as firing.

        A follower does not see every alert of the leader.
        """
        keys = {p.key for i in self.own.incidents if self._is_stranded(i) for p in i.problems}
        if self.shared_log is None and not self._firing_kinds.isdisjoint(_CUT_OFF_KINDS):
            return keys
        firing = (i for i in self._foreign_incidents if not i.ended_wall)
        return keys.intersection(p.key for incident in firing for p in incident.problems)

    def _update_inherited_problems(
        self, problems: Mapping[AlertKey, Problem], now: Now, *, is_leader: bool
    ) -> None:
        """Track the problems that another member may be reporting in place of a leader."""
        if is_leader:
            keys = self._inherited_problems.keys() - _critical_keys(self._cluster_incidents)
            self._inherited_problems = {key: problems[key] for key in keys if key in problems}
            # A new process assumes that the leader before it lasted. Older members may know better.
            is_new_process = now.mono - self._started_mono < _NEW_PROCESS_S
            if self.shared_log is None:
                self._took_over_mono = now.mono
            # A younger member may have seen too little of the leader before this one.
            is_new_leader = now.mono - self._took_over_mono < _NEW_LEADER_S
            if (is_new_process or is_new_leader) and self._get_term():
                self._inherited_problems |= self._unattended_problems(problems)
        else:
            self._inherited_problems = self._unattended_problems(problems)

    def _inherited_incident_id(self, kind: str) -> str:
        """Return the shared id for an inherited problem, unless another incident has that id.

        Members can disagree on whether the last leader lasted, so one may have sent that id.
        """
        incident_id = self._id_of_kind(kind)
        is_inherited = any(p.alert.kind == kind for p in self._inherited_problems.values())
        is_taken = any(i.id == incident_id for i in (*self._cluster_incidents, *self.own.incidents))
        return incident_id if is_inherited and not is_taken else ""

    def _own_keys(self, problems: Mapping[AlertKey, Problem]) -> set[AlertKey]:
        """Return the problems that belong in this instance's log, with their consequences."""
        keys = {key for key, p in problems.items() if self._is_local(p.root.kind, p.severity)}
        keys.update(self._stand_in_problems)
        # A consequence stays in the log that has it, also when its cause changes.
        keys.update(_critical_keys(self.own.incidents).intersection(problems))
        roots = {key for key in keys if problems[key].root == key}
        keys.update(key for key, problem in problems.items() if problem.root in roots)
        return keys - (_critical_keys(self._foreign_incidents) - roots)

    def _take_over_cluster_log(self, now: Now) -> IncidentLog:
        """Return the cluster's log. After a brief loss of the lease, its timers continue."""
        term = self._get_term()
        is_same_term = term == self._led_term
        self._led_term = term
        if is_same_term and self._last_led is not None:
            log, led_mono = self._last_led
            if now.mono - led_mono <= _BRIEF_LOSS_S_MAX and log.incidents == self.last_stored:
                return log
        log = IncidentLog(self.last_stored, now, self.hold_down, self._inherited_incident_id)
        log.snapshot = ()  # An earlier term may have ended before it stored them.
        return log

    def _skip_hold_down_of_old_failures(
        self, problems: Mapping[AlertKey, Problem], now: Now
    ) -> None:
        """Let a new process report at once what its predecessors ended too soon to report."""
        if now.mono - self._started_mono >= _NEW_PROCESS_S:
            return
        open_keys = (p.key for i in self._cluster_incidents for p in i.problems)
        reported_names = {name for kind, name in open_keys if kind in _GUARANTEE_KINDS}
        for key, problem in problems.items():
            is_old = -math.inf < problem.failed_wall <= now.wall - _OLD_FAILURE_S
            if is_old and key.kind in _GUARANTEE_KINDS and key.subject not in reported_names:
                self.hold_down.complete(key, problem.severity, now.mono)

    def _unattended_problems(self, problems: Mapping[AlertKey, Problem]) -> dict[AlertKey, Problem]:
        """Return the problems with failed addresses in DNS that no other incident covers."""
        critical = {key: p for key, p in problems.items() if p.severity == "critical"}
        if any(kind in _LEASE_RISK_KINDS for kind, _ in critical):
            return {}  # That alert names the obstacle, and is sent without a leader.
        covered_keys = _critical_keys(self._foreign_incidents)
        roots = {
            problem.root
            for key, problem in critical.items()
            if key.kind in _GUARANTEE_KINDS
            if covered_keys.isdisjoint((key, problem.root, *problem.continues))
            if not self._is_local(problem.root.kind, problem.severity)
            if not self._joins_cluster_incident(problems.get(problem.root, problem))
        }
        return {key: problem for key, problem in critical.items() if problem.root in roots}

    def _joins_cluster_incident(self, root: Problem) -> bool:
        """Return whether this instance leads, and will add a root cause to an open page."""
        incidents = self._foreign_incidents if self.shared_log is not None else ()
        pages = (one for one in incidents if one.problems and one.severity == "critical")
        pages = (page for page in pages if not root.is_new_error(page.evidence, page.ended_wall))
        return any(root.is_explained_by(set(page.evidence)) for page in pages)

    def _unfinished_stand_in_problems(
        self, problems: Mapping[AlertKey, Problem]
    ) -> dict[AlertKey, Problem]:
        """Return the problems that began without a leader, until the cluster's log has them.

        Other instances may have sent them already, so the leader must use the same incident id.
        """
        own_keys = {p.key for i in self.own.incidents if self._has_shared_id(i) for p in i.problems}
        keys = own_keys.union(self._stand_in_problems) - _critical_keys(self._cluster_incidents)
        return {k: p for k, p in problems.items() if k in keys and p.severity == "critical"}

    def _has_shared_id(self, incident: Incident) -> bool:
        """Return whether every instance gives an incident its id, whatever the term."""
        return incident.id == self._id_of_kind(incident.kind)

    def _id_of_kind(self, kind: str) -> str:
        """Return a kind's shared id. Members may differ in whether they sum up a name's outage."""
        return digest(self._owner_id, Kind.ALL_DOWN if kind == Kind.OUTAGE else kind)

    @property
    def logs(self) -> tuple[IncidentLog, ...]:
        return (self.own,) if self.shared_log is None else (self.shared_log, self.own)

    @property
    def _cluster_incidents(self) -> tuple[Incident, ...]:
        return self.last_stored if self.shared_log is None else self.shared_log.incidents

    @property
    def _foreign_incidents(self) -> list[Incident]:
        """The cluster's incidents that this instance's log does not have too."""
        own_ids = {incident.id for incident in self.own.incidents}
        return [incident for incident in self._cluster_incidents if incident.id not in own_ids]

    def open_incidents(self) -> Iterator[tuple[str, Incident]]:
        """Yield each open incident once, with its scope: "cluster" or "instance"."""
        for incident in {i.id: i for i in (*self._cluster_incidents, *self.own.incidents)}.values():
            if incident.problems:
                incident = completed(incident)  # noqa: PLW2901
                is_own = self._is_local(incident.kind, incident.severity)
                yield "instance" if is_own else "cluster", incident

    def current_alerts(self, incident_id: str) -> tuple[StatusAlert, ...] | None:
        """Return an incident's firing root causes, or None if only the leader knows them."""
        results = (log.current_alerts(incident_id) for log in self.logs)
        return next((alerts for alerts in results if alerts is not None), None)

    def due(
        self, now: Now, remind_s: float | None, recipient: Recipient = SOLE_RECIPIENT
    ) -> Iterator[tuple[IncidentLog, Notification]]:
        """Yield the notifications that this instance has to send a receiver, each with its log."""
        for log in self.logs:
            for notification in log.due_messages(now, remind_s, recipient):
                incident = notification.incident
                is_in_both_logs = log is self.own and incident.id in self._handoff_ids
                is_handed_over = is_in_both_logs and not incident.unsent
                if not is_handed_over:
                    yield log, notification

    def record_delivery(self, log: IncidentLog, message: Notification, now: Now) -> None:
        """Record a delivery from ``log``, which may be that of a term that has ended meanwhile.

        It also counts for the other log's copy of the incident, if that has nothing to add.
        """
        is_moved = log is not self.shared_log and message.incident.id not in self._handoff_ids
        if log is self.own or (is_moved and self.own.has_incident(message.incident.id)):
            self.own.record_delivery(message, now)
            for covered in _covered_messages(message, self._cluster_incidents):
                self._record_cluster_delivery(covered, now)
            # A replica may be replaced before the next update, and its own log with it.
            self._hand_over_to_cluster_log(now, can_send=True)
        else:
            self._record_cluster_delivery(message, now)
            for covered in _covered_messages(message, self.own.incidents):
                self.own.record_delivery(covered, now)

    def _record_cluster_delivery(self, message: Notification, now: Now) -> None:
        current_log = self.shared_log or IncidentLog(self.last_stored, now)
        current_log.record_delivery(message, now)
        self.last_stored = current_log.incidents

    def orphaned_incidents(self, receiver_id: int = SOLE_RECIPIENT.id) -> list[Incident]:
        """Return a receiver's incidents that no other instance would resolve for this one.

        A replica that has lost the Lease API cannot tell whether the others have too. It assumes
        so while its alert fires, since a page that stays open is safer than one that ends early.
        The cluster's problems do not end with this instance, so they must have ended themselves.
        """
        known = self.own.incidents_known_to(receiver_id)
        incidents = (i for i in known if i.sent_wall or not i.unsent)
        incidents = (i for i in incidents if i.ended_wall or self._is_local(i.kind, i.severity))
        open_kinds = self._firing_kinds.intersection(_REPLICA_SHARED_KINDS)
        if open_kinds:  # It cannot tell either whether the cluster has stored a stranded incident.
            incidents = (i for i in incidents if not self._is_stranded(i))
        return [i for i in incidents if i.id not in self._handoff_ids and i.kind not in open_kinds]

    def _hand_over_to_cluster_log(self, now: Now, *, can_send: bool) -> None:
        cluster_ids = {incident.id for incident in self._cluster_incidents}
        ended_recurrences = self._ended_recurrences()
        self._handoff_ids -= ended_recurrences
        for incident in self.own.incidents:
            is_open_in_both_logs = bool(incident.problems) and incident.id in cluster_ids
            if incident.id in self._handoff_ids and not is_open_in_both_logs:
                # If the leader has resolved it while our alert still fires, that opens a new one.
                self.own.forget_incident(incident.id)
            elif self.shared_log is not None:
                is_notified = not (can_send and incident.unsent)
                is_shared = incident.kind in _NO_LEADER or self._has_shared_id(incident)
                is_shared |= incident.kind in _NO_TERM_KINDS
                if not (is_shared or self._is_stranded(incident)):
                    continue
                if is_notified:
                    self.shared_log.adopt_incident(incident, now)
                else:
                    self.shared_log.adopt_partly_sent(incident, self.own, now)
        self.last_stored = self._cluster_incidents
        # A later incident may have the id of one that has resolved.
        self._confirmed = tuple(i for i in self._confirmed if i.id in cluster_ids)
        self._handoff_ids = {i.id for i in self.last_stored} & {i.id for i in self.own.incidents}
        self._handoff_ids -= ended_recurrences

    def _ended_recurrences(self) -> set[str]:
        """Return the resolved own incidents that began after the cluster's of the same id ended.

        A broken receiver keeps that one stored for hours. The working receivers have had its
        resolution by then, and need another.
        """
        ended_walls = {i.id: i.ended_wall for i in self._cluster_incidents if not i.problems}
        resolved = (i for i in self.own.incidents if not i.problems)
        return {i.id for i in resolved if 0 < ended_walls.get(i.id, 0) < i.since_wall}

    def _is_local(self, kind: str, severity: str) -> bool:
        is_local = kind in self._local_alert_kinds or kind in _PROCESS_KINDS
        return is_local or (severity == "critical" and kind in _LEASE_RISK_KINDS)

    def _shared_incident_id(self, kind: str) -> str:
        if kind in _NO_LEADER:
            return digest(self._owner_id, kind, self._get_term())
        stand_in_kinds = (problem.alert.kind for problem in self._stand_in_problems.values())
        is_shared = kind in _NO_TERM_KINDS or kind in stand_in_kinds
        return self._id_of_kind(kind) if is_shared else ""


def _critical_keys(incidents: Iterable[Incident]) -> set[AlertKey]:
    return {p.key for incident in incidents for p in incident.problems if p.severity == "critical"}


def _covered_messages(sent: Notification, copies: Iterable[Incident]) -> Iterator[Notification]:
    """Yield the undelivered message of an incident's other copy, if ``sent`` has said it all."""
    incident = sent.incident
    named = {(alert.kind, alert.shown_subject) for alert in incident.unsent_alerts}
    for copy in copies:
        if copy.id == incident.id and copy.unsent and copy.problems:
            is_covered = set(copy.problems).issubset(incident.problems)
            is_covered &= named.issuperset((a.kind, a.shown_subject) for a in copy.unsent_alerts)
            if is_covered and (incident.has_worsened or not copy.has_worsened):
                yield replace(sent, incident=copy)
