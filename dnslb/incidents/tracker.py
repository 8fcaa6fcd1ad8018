"""Decides which instance sends each incident, through restarts and leader changes. No I/O.

An instance has two logs of incidents: the cluster's while it leads, and its own. `routing.py`
chooses the log for each problem. That log opens an incident after the hold-down (10 s for a
critical alert, or 30 s for a first outage), and the instance sends it without waiting for storage.

On one instance, an incident is in one of these states (`IncidentTracker.states`):

    state        log      what it is                                    who sends and resolves it
    unstored     cluster  not yet in the shared store; stored locally   this leader
    stored       cluster  in the shared store                           whichever instance leads
    local        own      only this instance knows its alert            this instance
    leaderless   own      its alert may mean that there is no leader    each instance that has it
    stand-in     own      a failed address, and no leader has lasted    each instance that has it
    stranded     own      its leader stopped leading before storing it  this instance
    handed-over  both     an own one that the cluster's log has too     whichever instance leads

All instances give a leaderless or stand-in incident the same id, so that a pager shows it once.

    from         when                                                   to
    (none)       the cluster's log opens it                             unstored
    (none)       the own log opens it                                   local, leaderless, stand-in
    unstored     the shared store confirms it                           stored
    unstored     this instance loses the lease, or restarts             stranded [1]
    leaderless,  this instance leads and a receiver has the incident,   handed-over [2]
    stand-in,    or it is a lasting leader and cannot deliver it, or
    stranded     the shared store turns out to have its id
    handed-over  the lease is lost before the shared store has it       its earlier state
    handed-over  it ends in the own log, which sends no resolution      stored, unstored
    handed-over  the cluster's log has resolved it                      (none) [3]
    any other    its alerts are gone, and the resolution is delivered   (none) [4]

[1] Or stand-in, if it has a shared id.
[2] This instance still sends a firing message that its own copy has not delivered.
[3] If its alert still fires here, that opens a new incident.
[4] A stranded one stays open while a leader has, or may have, its alerts in another incident.

A new leader continues the stored incidents, and sends only what was not delivered. Followers send
copies of a stored page that the leader cannot deliver (`follower_pages.py`). A replica that stops
for good resolves some of its own; see `IncidentTracker.orphaned_incidents`. Those are the incidents
about itself, apart from one for `kubernetes`, `lease-state` or `lease-stuck` that is still firing.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Literal

from dnslb.api.alert_key import AlertKey
from dnslb.incidents.cluster_incidents import ClusterIncidents
from dnslb.incidents.follower_pages import FollowerPages
from dnslb.incidents.hold_down import CRITICAL_DELAY_S, HoldDownTracker
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.matched.audiences import NO_AUDIENCES, Audiences
from dnslb.incidents.notification import Notification
from dnslb.incidents.old_failures import OldFailures
from dnslb.incidents.outage_waits import EXTRA_WAIT_S, OutageWaits
from dnslb.incidents.ownership import (
    CUT_OFF_KINDS,
    REPLICA_SHARED_KINDS,
    Origin,
    Ownership,
)
from dnslb.incidents.receipts import SOLE_RECIPIENT, Recipient
from dnslb.incidents.recovery import IsUnknown
from dnslb.incidents.routing import KnownIncidents, ProblemRouter, Problems
from dnslb.incidents.website_results import NO_RESULTS, WebsiteResults
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import StatusAlert

type IncidentState = Origin | Literal["unstored", "stored", "handed-over"]
type MessageSource = IncidentLog | FollowerPages
_OWN_LOG_ONLY: tuple[Origin, ...] = ("local", "leaderless", "stand-in", "stranded")

_FIRST_ATTEMPT_S = 3.0
"""A working receiver has usually accepted a page after this long."""
_NEW_LEADER_S = 17.0 + CRITICAL_DELAY_S + EXTRA_WAIT_S
"""By then, every member knows that a leader has lasted, and has ended its earlier hold-downs."""


class IncidentTracker:
    """Keeps an instance's two logs, and moves incidents between them.

    ``get_term`` returns the last term that this instance knows of, and ``owner_id`` identifies the
    installation. For ``polls_members``, see `Ownership`, and for ``keeps_state``, `OutageWaits`.
    """

    def __init__(
        self,
        owner_id: str,
        get_term: Callable[[], int | None],
        now: Now,
        *,
        polls_members: bool = False,
        keeps_state: Callable[[], bool] = lambda: False,
    ) -> None:
        self._ownership = Ownership(polls_members, owner_id, get_term)
        self._router = ProblemRouter(self._ownership)
        self._old_failures = OldFailures(now.mono)
        self.outage_waits = OutageWaits(keeps_state)
        self.hold_down = HoldDownTracker(self._wait_s)
        """It outlives a term and serves both logs, or changing leaders could prevent a page."""
        self.own = IncidentLog((), now)
        self.cluster = ClusterIncidents(
            self.hold_down, lambda kind: self._router.cluster_incident_id(kind, self._known)
        )
        self._follower_pages = FollowerPages()
        self._handed_over_ids: set[str] = set()
        self._firing_kinds: set[str] = set()
        """The kinds of the problems in the last update."""

    def start(self, own_incidents: Iterable[Incident], now: Now) -> None:
        """Continue with the `local_incidents` of this instance's last process."""
        self.own = IncidentLog(own_incidents, now, self.hold_down, self._router.own_incident_id)

    def set_stored_incidents(self, incidents: tuple[Incident, ...]) -> None:
        """Record the incidents in the stored state that all instances share."""
        self.cluster.set_stored(incidents)

    # --------------------------------------------------------------------------------------- states

    def states(self) -> dict[str, IncidentState]:
        """Return the state of each incident, by id."""
        states: dict[str, IncidentState] = {i.id: "stored" for i in self.cluster.incidents}
        for incident in self.cluster.unstored:
            states[incident.id] = "unstored"
        for incident in self.own.incidents:
            is_handed_over = incident.id in self._handed_over_ids
            states[incident.id] = (
                "handed-over" if is_handed_over else self._ownership.origin(incident)
            )
        return states

    @property
    def shared_log(self) -> IncidentLog | None:
        """The cluster's log, while this instance leads."""
        return self.cluster.log

    @property
    def logs(self) -> tuple[IncidentLog, ...]:
        return (self.own,) if self.shared_log is None else (self.shared_log, self.own)

    @property
    def local_incidents(self) -> tuple[Incident, ...]:
        """The state to store locally: the own incidents, and the unstored ones."""
        unstored = (i for i in self.cluster.unstored if not self.own.has_incident(i.id))
        return (*self.own.incidents, *unstored)

    @property
    def _known(self) -> KnownIncidents:
        return KnownIncidents(self.own.incidents, self.cluster.incidents)

    def open_incidents(self) -> Iterator[tuple[str, Incident]]:
        """Yield each open incident once, with its scope: "cluster" or "instance"."""
        by_id = {i.id: i for i in (*self.cluster.incidents, *self.own.incidents)}
        for incident in by_id.values():
            if incident.problems:
                is_own = self._ownership.is_always_own(incident.kind, incident.severity)
                yield "instance" if is_own else "cluster", incident

    def current_alerts(self, incident_id: str) -> tuple[StatusAlert, ...] | None:
        """Return an incident's firing root causes, or None if only the leader knows them."""
        results = (log.current_alerts(incident_id) for log in self.logs)
        return next((alerts for alerts in results if alerts is not None), None)

    # ---------------------------------------------------------------------------------- transitions

    def update(
        self,
        problems: Problems,
        now: Now,
        *,
        is_leader: bool,
        can_send: bool,
        has_lasting_leader: bool = True,
        has_unknown_names: bool = False,
        is_unknown: IsUnknown = lambda key, addresses, is_consequence: False,
        results: WebsiteResults = NO_RESULTS,
        audiences: Audiences = NO_AUDIENCES,
    ) -> None:
        """Update both logs, once a second. ``can_send`` is whether notifications are configured."""
        self._firing_kinds = {key.kind for key in problems}
        self.outage_waits.update(problems, now)
        if not is_leader:
            self._strand_unstored_incidents(now)
        own_keys = self._router.route(
            problems,
            self._known,
            has_lasting_leader=has_lasting_leader,
            is_new_leader=is_leader and self._has_just_taken_over(now),
        )
        if is_leader:
            self.cluster.lead(self._ownership.get_term, now)
        for key in self._old_failures.find(
            problems if is_leader else {},
            self.cluster.incidents,
            now,
            has_unknown_names=has_unknown_names,
        ):
            self.hold_down.complete(key, "critical", now.mono)
            self.outage_waits.end(key, now)
        unverified_keys = self._unverified_stranded_keys()
        self.own.update(
            problems,
            now,
            lambda key: key not in own_keys,
            lambda key, *details: key in unverified_keys or is_unknown(key, *details),
            results,
        )
        if self.shared_log is not None:
            self.shared_log.update(problems, now, own_keys.__contains__, is_unknown, results)
        for log in self.logs:
            log.update_parts(audiences, now)
        if not can_send:
            self._forget_resolved_incidents()
        self._hand_over(now, can_send=can_send, has_lasting_leader=has_lasting_leader)

    def follow(self, now: Now, *, has_lasting_leader: bool, are_warnings_sent: bool) -> None:
        """Look for pages that the leader cannot deliver. Call this after each `update`."""
        is_cut_off = not self._firing_kinds.isdisjoint(CUT_OFF_KINDS)
        self._follower_pages.update(
            self.cluster.incidents,
            {incident.id for log in self.logs for incident in log.incidents},
            now,
            is_following=has_lasting_leader and not is_cut_off,
            are_warnings_sent=are_warnings_sent,
        )

    def _has_just_taken_over(self, now: Now) -> bool:
        """Return whether this leader is new, and is not a single instance or the very first one."""
        return self.cluster.led_s(now) < _NEW_LEADER_S and bool(self._ownership.get_term())

    def _strand_unstored_incidents(self, now: Now) -> None:
        """Stop leading, and move the incidents that the next leader may lack to the own log."""
        for incident in self.cluster.step_down():
            self.own.continue_incident(incident, now)
            self._handed_over_ids.discard(incident.id)

    def _unverified_stranded_keys(self) -> set[AlertKey]:
        """Return the alerts of stranded incidents that a leader has, or may have, as firing.

        A follower does not see every alert of the leader, so their absence here proves nothing.
        """
        stranded = (i for i in self.own.incidents if self._ownership.origin(i) == "stranded")
        keys = {alert.key for incident in stranded for alert in incident.problems}
        if self.shared_log is None and not self._firing_kinds.isdisjoint(CUT_OFF_KINDS):
            return keys
        firing = (i for i in self._known.cluster_only if not i.ended_wall)
        return keys.intersection(alert.key for incident in firing for alert in incident.problems)

    def _wait_s(self, key: AlertKey) -> float:
        """Return how much longer a problem must wait, even if its hold-down is over."""
        return max(self.outage_waits.remaining_s(key), self._old_failures.remaining_s(key))

    def _forget_resolved_incidents(self) -> None:
        for log in self.logs:
            for incident in log.incidents:
                if not incident.problems:
                    log.forget_incident(incident.id)

    def _hand_over(self, now: Now, *, can_send: bool, has_lasting_leader: bool = False) -> None:
        """Apply the transitions to and from "handed-over".

        An undelivered incident is handed over too, so that followers can send its page. If no
        leader lasts, they would take it for sent instead, unless some receiver already has it.
        """
        self.cluster.forget_resolved()
        cluster_ids = {incident.id for incident in self.cluster.incidents}
        recurrence_ids = self._resolved_recurrences()
        for incident in self.own.incidents:
            is_handed_over = incident.id in self._handed_over_ids - recurrence_ids
            if is_handed_over and not (incident.problems and incident.id in cluster_ids):
                self.own.forget_incident(incident.id)
            elif self.shared_log is not None and self._ownership.origin(incident) != "local":
                is_overdue = now.mono - self.own.rang_mono(incident.id) >= _FIRST_ATTEMPT_S
                if not (can_send and incident.unsent):
                    self.shared_log.adopt_incident(incident, now)
                elif (has_lasting_leader and is_overdue) or self.own.has_receipts(incident.id):
                    self.shared_log.adopt_unsent(incident, self.own, now)
        self.cluster.update_copy()
        common_ids = {i.id for i in self.cluster.incidents if self.own.has_incident(i.id)}
        self._handed_over_ids = common_ids - recurrence_ids

    def _resolved_recurrences(self) -> set[str]:
        """Return the resolved own incidents that began after the cluster's of the same id ended.

        A broken receiver keeps that one stored for hours. The working receivers have had its
        resolution by then, and need another, so these do not count as handed over.
        """
        ended_walls = {i.id: i.ended_wall for i in self.cluster.incidents if not i.problems}
        resolved = (i for i in self.own.incidents if not i.problems)
        return {i.id for i in resolved if 0 < ended_walls.get(i.id, 0) < i.since_wall}

    # -------------------------------------------------------------------------------------- sending

    def due(
        self, now: Now, remind_s: float | None, recipient: Recipient = SOLE_RECIPIENT
    ) -> Iterator[tuple[MessageSource, Notification]]:
        """Yield the notifications that this instance has to send a receiver, with their sources."""
        for log in self.logs:
            for message in log.due_messages(now, remind_s, recipient):
                is_copy = log is self.own and message.incident.id in self._handed_over_ids
                # The cluster's copy has taken over the undelivered parts too.
                if not is_copy or (message.incident.unsent and not recipient.match):
                    yield log, message
        if not recipient.match:
            for message in self._follower_pages.due_messages(now, recipient):
                yield self._follower_pages, message

    def record_delivery(self, log: MessageSource, message: Notification, now: Now) -> None:
        """Record a delivery from ``log``, which may be that of a term that has ended meanwhile.

        It also counts for the other log's copy of the incident, if that has nothing to add.
        """
        if isinstance(log, FollowerPages):
            log.record_delivery(message)
            return
        if message.recipient.match:  # Each copy of a part ignores a message that it has outgrown.
            self.own.record_delivery(message, now)
            self.cluster.record_delivery(message, now)
            return
        state = self.states().get(message.incident.id)
        was_stranded = log is not self.shared_log and state in _OWN_LOG_ONLY
        if log is self.own or was_stranded:
            self.own.record_delivery(message, now)
            for covered in _covered_messages(message, self.cluster.incidents):
                self.cluster.record_delivery(covered, now)
            # A replica may be replaced before the next update, and its own log with it.
            self._hand_over(now, can_send=True)
        else:
            self.cluster.record_delivery(message, now)
            for covered in _covered_messages(message, self.own.incidents):
                self.own.record_delivery(covered, now)

    def orphaned_incidents(self, recipient: Recipient = SOLE_RECIPIENT) -> list[Incident]:
        """Return a receiver's incidents that a replica must resolve before it stops for good."""
        states = self.states()
        orphan_ids = {i.id for i in self.own.incidents if self._is_orphaned(i, states[i.id])}
        known = self.own.incidents_known_to(recipient)
        return [i for i in known if i.id in orphan_ids and (i.sent_wall or not i.unsent)]

    def _is_orphaned(self, incident: Incident, state: IncidentState) -> bool:
        """Return whether an incident ends with this instance, and no other would resolve it.

        A replica that has lost the Lease API cannot tell whether the others have too. It assumes
        so while its alert fires, since a page that stays open is safer than one that ends early.
        """
        lease_alert_kinds = self._firing_kinds.intersection(REPLICA_SHARED_KINDS)
        match state:
            case "local" | "leaderless":
                return incident.kind not in lease_alert_kinds
            case "stand-in":  # The cluster's problems must have ended by themselves.
                return bool(incident.ended_wall) and incident.kind not in lease_alert_kinds
            case "stranded":  # Without the Lease API, it cannot tell whether the cluster has it.
                return bool(incident.ended_wall) and not lease_alert_kinds
            case _:
                return False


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
