"""Groups problems into incidents, for both the notifications and the metrics. No I/O.

A problem whose cause has an open incident joins it. Any other problem waits for its hold-down, and
then opens an incident, together with the critical problems that started meanwhile. A problem leaves
its incident when it has been gone for `RESOLVE_S`, and an incident without problems has resolved.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from dnslb.alerts.hold_down import CRITICAL_DELAY_S, HoldDownTracker
from dnslb.alerts.labels import label_of
from dnslb.alerts.problems import UNLISTED_KEY, Key, Problem, digest
from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_label, display_subject, has_change_id, outage_subject
from dnslb.api.codec import to_time
from dnslb.api.text import plural
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import (
    MORE,
    NO_FACTS,
    SEVERITIES,
    Severity,
    StatusAlert,
    worst_severity,
)

RESOLVE_S = 60.0
"""How long an alert must stay absent before it counts as resolved."""
STARTUP_GRACE_S = 120.0
"""The time allowed after startup or a leader change for all alerts to be detected again."""
_CAUSE_KEYS_MAX = 16
_ENDED_NOTE = "This incident ended before it could be delivered; its resolution follows."
_ESCALATION = ("warning", "critical")


@dataclass(frozen=True, slots=True)
class Notification:
    """A message that an incident is firing or has resolved, or that reports DNS changes."""

    incident: Incident
    state: Literal["firing", "resolved", "event"]
    alerts: tuple[StatusAlert, ...] = ()
    """The root causes of a firing incident, most severe first."""
    impact: str = ""
    """Whether clients are affected, as of sending."""
    is_reminder: bool = False
    notes: tuple[str, ...] = ()
    """Further lines for the end of the text."""

    @property
    def id(self) -> str:
        """The message's id, which stays the same on a retry, also by the next leader."""
        one = self.incident
        return f"{one.id}-{digest(self.state, one.severity, one.since_wall, one.sent_wall)}"

    @property
    def others_suffix(self) -> str:
        other_count = self.incident.others
        return f", with {plural(other_count, 'other alert')}" if other_count else ""


class _OutageOrigins(NamedTuple):
    """The failures that existed when an effect of an outage began."""

    active_origins: frozenset[str]
    """Its `Problem.origins`, until it first recovers."""
    addresses: frozenset[str]


class IncidentLog:
    """Tracks the open incidents, and which of their notifications are still to be delivered.

    ``get_shared_id`` returns the id that all instances give to an incident of a kind, or "" if this
    instance should choose one.
    """

    def __init__(
        self,
        stored_incidents: Iterable[Incident],
        now: Now,
        hold_down: HoldDownTracker | None = None,
        get_shared_id: Callable[[str], str] = lambda kind: "",
    ) -> None:
        # What the store has, as far as is known. The caller stores `incidents` when they differ.
        self.snapshot = tuple(stored_incidents)
        self._incidents = {incident.id: with_labels(incident) for incident in self.snapshot}
        self._hold_down = hold_down or HoldDownTracker()
        self._get_shared_id = get_shared_id
        self._problems: Mapping[Key, Problem] = {}
        # When each alert of an incident last fired. It is in the future until `STARTUP_GRACE_S` has
        # passed.
        self._seen_mono = dict.fromkeys(self._memberships(), now.mono + STARTUP_GRACE_S - RESOLVE_S)
        # The alerts that have ended since they last fired as a root cause, at their full severity.
        self._interrupted_keys: set[Key] = set()
        # What had failed when each effect of an outage began. Later failures are other causes.
        self._origins: dict[Key, _OutageOrigins] = {}
        self._updated_mono = now.mono
        # For each incident with an undelivered notification, its problems and when each was last
        # seen. A delayed notification must also name those that have ended meanwhile.
        self._unsent_by_incident: dict[str, dict[Key, tuple[Problem, float]]] = {}

    @property
    def incidents(self) -> tuple[Incident, ...]:
        """The state to store: the open incidents, and those whose resolution is undelivered."""
        return tuple(self._incidents.values())

    def update(
        self,
        problems: Mapping[Key, Problem],
        now: Now,
        is_ignored: Callable[[Key], bool] = lambda key: False,
    ) -> None:
        """Update the incidents from all current ``problems``. Call this every `SAMPLE_S`.

        A problem that matches ``is_ignored`` keeps its incident open, but never opens or joins one.
        """
        self._problems, self._updated_mono = problems, now.mono
        self._record_origins()
        self._update_firing(now)
        self._expire_ended_alerts(now)
        candidates = self._attach_to_causes([key for key in problems if not is_ignored(key)], now)
        self._hold_down.record_sample({key: problems[key].severity for key in candidates}, now.mono)
        for key in sorted(candidates, key=lambda key: SEVERITIES.index(problems[key].severity)):
            if key in candidates and not self._hold_down.remaining_s(key, problems[key].severity):
                keys = [peer for peer in candidates if self._same_incident(key, peer, candidates)]
                self._open_incident(keys, candidates[key], now)
                for grouped_key in keys:
                    del candidates[grouped_key]
        self._unsent_by_incident = {
            i.id: self._unsent_by_incident.get(i.id, {})
            | {p[:2]: (problems[p[:2]], now.wall) for p in i.problems if self._fires(p[:2], p[2])}
            for i in self._incidents.values()
            if i.unsent
        }

    def adopt_incident(self, incident: Incident, now: Now) -> None:
        """Take over an incident that was notified from another log, in order to resolve it."""
        memberships = self._memberships()
        problems = tuple(problem for problem in incident.problems if problem[:2] not in memberships)
        if problems:
            self._incidents[incident.id] = replace(incident, problems=problems, unsent=0)
            self._seen_mono |= {problem[:2]: now.mono for problem in problems}

    def forget_incident(self, incident_id: str) -> None:
        self._incidents.pop(incident_id, None)

    # -------------------------------------------------------------------------------- notifications

    def due_messages(self, now: Now, remind_s: float | None = None) -> Iterator[Notification]:
        """Yield the notifications that are due, until each is reported to `record_delivery`."""
        for incident in self._incidents.values():
            # A receiver may ignore the resolution of an incident that it does not know.
            if incident.unsent and (incident.problems or incident.severity == "critical"):
                notes = () if incident.problems else (_ENDED_NOTE,)
                yield Notification(incident, "firing", self._alerts_to_send(incident), notes=notes)
            elif not incident.problems:
                yield Notification(incident, "resolved")
            elif remind_s and incident.severity == "critical":
                age_s = now.wall - (incident.sent_wall or incident.since_wall)
                keys = (problem[:2] for problem in incident.problems)
                if age_s >= remind_s and (alerts := self._alerts_of(keys)):
                    yield Notification(incident, "firing", alerts, is_reminder=True)

    def _alerts_to_send(self, incident: Incident) -> tuple[StatusAlert, ...]:
        """Return an incident's firing alerts, and those that ended before they were delivered."""
        firing_alerts = self._alerts_of(p[:2] for p in incident.problems)
        by_key = {(alert.kind, alert.subject): alert for alert in firing_alerts}
        by_end_time: dict[float, list[Problem]] = {}
        for key, (problem, seen_wall) in self._unsent_by_incident.get(incident.id, {}).items():
            if not (incident.problems and self._fires(key, problem.severity)):
                by_end_time.setdefault(seen_wall, []).append(problem)
        for seen_wall in sorted(by_end_time, reverse=True):
            for alert in _build_display_alerts(by_end_time[seen_wall]):
                newer_alert = by_key.get((alert.kind, alert.subject))
                if newer_alert is None or (newer_alert.severity, alert.severity) == _ESCALATION:
                    message = f"{alert.sentence} (as of {to_time(int(seen_wall))})"
                    by_key[alert.kind, alert.subject] = alert._replace(sentence=message)
        alerts = list(by_key.values())
        # An earlier leader may have been the only one to see the alert in the title.
        if not alerts or not (incident.sent_wall or any(r.kind == incident.kind for r in alerts)):
            alerts.append(_alert_from_stored_incident(incident))
        return tuple(sorted(alerts, key=lambda alert: SEVERITIES.index(alert.severity)))

    def record_delivery(self, message: Notification, now: Now) -> None:
        """Record a delivery. The incident may have changed while it was in progress."""
        if (incident := self._incidents.get(message.incident.id)) is None:
            return
        if message.state == "firing":
            num_unsent = max(incident.unsent - message.incident.unsent, 0)
            self._incidents[incident.id] = replace(incident, unsent=num_unsent, sent_wall=now.wall)
        elif not incident.problems:
            self.forget_incident(incident.id)

    # ------------------------------------------------------------------------------- open incidents

    def _memberships(self) -> dict[Key, tuple[str, Severity]]:
        """Return the incident id and the severity of each alert that belongs to an incident."""
        return {p[:2]: (i.id, p[2]) for i in self._incidents.values() for p in i.problems}

    def _fires(self, key: Key, severity: Severity) -> bool:
        """Return whether a problem is firing with at least this severity."""
        return key in self._problems and self._problems[key].severity in (severity, "critical")

    def _record_origins(self) -> None:
        """Record what had failed when each problem began, and keep it through brief recoveries."""
        old_origins, memberships, empty_set = self._origins, self._memberships(), frozenset[str]()
        self._origins = {}
        for key, problem in self._problems.items():
            if key in old_origins:
                self._origins[key] = old_origins[key]
            elif key not in memberships:
                self._origins[key] = _OutageOrigins(problem.origins, problem.addresses)
            else:
                # It began under an earlier leader, and more may have changed since. So it explains
                # only the names that this leader lists in place of others.
                is_sample = key[0] == Kind.ALL_DOWN and UNLISTED_KEY in memberships
                addresses = problem.addresses if is_sample else empty_set
                self._origins[key] = _OutageOrigins(empty_set, addresses)
        for key in (memberships.keys() & old_origins.keys()) - self._problems.keys():
            # A site that has recovered is no longer failing gradually.
            self._origins[key] = old_origins[key]._replace(active_origins=empty_set)

    def _update_firing(self, now: Now) -> None:
        """Record which alerts of the incidents still fire, and which have ended."""
        memberships_by_key = self._memberships()
        effects = {key for problem in self._problems.values() for key in problem.effects}
        # The kinds of which it is not known which alerts are behind their count.
        overflow_kinds = {
            k[0] for k, problem in self._problems.items() if k[1] == MORE and not problem.effects
        }
        self._interrupted_keys &= memberships_by_key.keys()
        self._seen_mono = {key: self._seen_mono[key] for key in memberships_by_key}
        for key, (_, severity) in memberships_by_key.items():
            if key in self._problems:
                if self._fires(key, severity):
                    self._interrupted_keys.discard(key)
            # An alert may be hidden by a new cause, or by the count of its kind. But if it ends and
            # returns as the effect of a new cause, it no longer belongs to this incident.
            elif key in self._interrupted_keys or not (key in effects or key[0] in overflow_kinds):
                if now.mono > self._seen_mono[key]:
                    self._interrupted_keys.add(key)
                continue
            self._seen_mono[key] = max(self._seen_mono[key], now.mono)

    def _expire_ended_alerts(self, now: Now) -> None:
        """Remove the alerts that have been gone for `RESOLVE_S` from their incidents."""
        ended_keys = {key for key, mono in self._seen_mono.items() if now.mono - mono >= RESOLVE_S}
        for incident in self.incidents if ended_keys else ():
            open_entries = tuple(p for p in incident.problems if p[:2] not in ended_keys)
            if open_entries != incident.problems:
                # A cause that has left the incident is notified again if it recurs.
                problems = [self._problems[p[:2]] for p in open_entries if p[:2] in self._problems]
                cause_keys = {key for problem in problems for key in problem.cause_keys}
                evidence = tuple(key for key in incident.evidence if key in cause_keys)
                updated_incident = replace(incident, problems=open_entries, evidence=evidence)
                self._incidents[incident.id] = updated_incident

    def _attach_to_causes(self, keys: Iterable[Key], now: Now) -> dict[Key, str | None]:
        """Add problems to the incidents of their causes, and return those that must be notified.

        Each comes with the id of the warning incident that it would make critical, if any.
        """
        membership_by_key = self._memberships()
        incident_id_by_key: dict[Key, str | None] = {}
        for key in keys:
            problem, (id_, severity) = self._problems[key], membership_by_key.get(key, (None, None))
            if severity in ("critical", problem.severity):
                continue
            incident = self._incidents[id_] if id_ else self._incident_of_cause(key, problem)
            is_overflowing = id_ is None and (key[0], MORE) in self._problems
            if incident is None or (incident.severity, problem.severity) == _ESCALATION:
                incident_id_by_key[key] = incident.id if incident else None
            elif not (is_overflowing and self._is_counted(key, problem, incident)):
                self._add_problems(incident, [key], now)
        return incident_id_by_key

    def _incident_of_cause(self, key: Key, problem: Problem) -> Incident | None:
        """Return the open incident that has the same cause as a new problem, if there is one."""
        # An obstacle is linked to only one of the names that it blocks, so that name must not join
        # by it while the others are notified.
        effect_digests = {digest(*effect) for effect in problem.effects}
        cause_keys = (problem.cause_keys - effect_digests) | {digest(*key)}
        for incident in [incident for incident in self._incidents.values() if incident.problems]:
            if self._is_counted(key, problem, incident) or self._is_same_outage(problem, incident):
                return incident
            if (problem.severity, incident.severity) != ("critical", "critical"):
                continue
            if not cause_keys.isdisjoint(incident.evidence):
                return incident
            ongoing_keys = {p[:2] for p in incident.problems} - self._interrupted_keys
            lacks_obstacle = incident.kind == Kind.FAILOVER_BLOCKED and not incident.evidence
            if lacks_obstacle and ongoing_keys & problem.effects:
                # Its notification could not name the obstacle, so send it again with this one.
                kept_evidence = tuple(sorted(cause_keys))[:_CAUSE_KEYS_MAX]
                return replace(incident, evidence=kept_evidence, unsent=incident.unsent + 1)
        return None

    def _is_counted(self, key: Key, problem: Problem, incident: Incident) -> bool:
        """Return whether a problem is one of the unlisted alerts that an incident has counted."""
        overflow_entries = ((key[0], MORE, severity) for severity in (problem.severity, "critical"))
        if not any(overflow_entry in incident.problems for overflow_entry in overflow_entries):
            return False
        # It cannot have been behind the count if it begins well after that has ended, or if it
        # follows from a failure after the latest incident of its kind.
        incidents = (i for i in self._incidents.values() if any(p[0] == key[0] for p in i.problems))
        is_old = problem.failed_wall <= max(i.since_wall for i in incidents) + CRITICAL_DELAY_S
        return is_old and self._updated_mono - self._seen_mono[key[0], MORE] <= CRITICAL_DELAY_S

    def _is_same_outage(self, problem: Problem, incident: Incident) -> bool:
        """Return whether a problem follows from the very failures that opened an incident."""
        if problem.alert.kind != Kind.OUTAGE:
            return False
        keys = (p[:2] for p in incident.problems if p[:2] in self._problems)
        peers = [key for key in keys if _same_key(self._problems[key].alert, problem.alert)]
        if problem.origins <= {origin for k in peers for origin in self._origins[k].active_origins}:
            return bool(peers)
        addresses = {address for k in peers for address in self._origins[k].addresses}
        return bool(problem.addresses) and problem.addresses <= addresses

    def _add_problems(self, incident: Incident, keys: Iterable[Key], now: Now) -> None:
        severity_by_key = {p[:2]: p[2] for p in incident.problems}
        for key in keys:
            severity = self._problems[key].severity
            severity_by_key[key] = worst_severity((severity, severity_by_key.get(key, severity)))
            self._seen_mono[key] = now.mono
            self._hold_down.reset(key, severity)
        entries = tuple((*key, severity) for key, severity in severity_by_key.items())
        self._incidents[incident.id] = replace(incident, problems=entries)

    # -------------------------------------------------------------------------------- new incidents

    def _same_incident(self, key: Key, peer_key: Key, waiting: Mapping[Key, str | None]) -> bool:
        """Return whether the problem ``peer_key`` belongs to the incident that ``key`` opens.

        Critical problems that are waiting now all started within one hold-down. Warnings that start
        together share an incident only if they are of one kind, as after a reload.
        """
        trigger, problem = self._problems[key], self._problems[peer_key]
        if waiting[peer_key] != waiting[key] or (trigger.severity, problem.severity) == _ESCALATION:
            return False
        if problem.severity == "critical":
            return True
        if _same_key(trigger.alert, problem.alert):
            return trigger.severity == "warning" or self._shares_origin(problem, waiting)
        is_same_kind = (trigger.severity, key[0]) == ("warning", peer_key[0])
        return is_same_kind and self._hold_down.remaining_s(peer_key, "warning") <= CRITICAL_DELAY_S

    def _shares_origin(self, warning_problem: Problem, keys: Iterable[Key]) -> bool:
        """Return whether a warning about an outage concerns a failure that is also critical."""
        critical_problems = (p for key in keys if (p := self._problems[key]).severity == "critical")
        return any(p.origins & warning_problem.origins or not p.origins for p in critical_problems)

    def _open_incident(self, keys: Sequence[Key], escalated_id: str | None, now: Now) -> None:
        """Open an incident for ``keys``, or make the warning ``escalated_id`` critical."""
        alert = self._alerts_of(keys)[0]
        facts = alert.facts or NO_FACTS
        incident_id = escalated_id or self._get_shared_id(alert.kind) or digest(now.wall, *keys[0])
        old_incident = self._incidents.get(incident_id)
        old_problems = old_incident.problems if old_incident else ()
        if escalated_id:  # Warnings that only started together with this one leave its incident.
            shown_keys = self._problems_sharing_alerts(keys)
            old_problems = tuple(p for p in old_problems if p[:2] in shown_keys)
            self._unsent_by_incident.pop(incident_id, None)
        alerts = self._alerts_of(dict.fromkeys([*keys, *(p[:2] for p in old_problems)]))
        num_others = sum(max((alert.facts or NO_FACTS).omitted_count, 1) for alert in alerts) - 1
        cause_keys = {cause_key for key in keys for cause_key in self._problems[key].cause_keys}
        incident = Incident(
            incident_id,
            alert.severity,
            old_incident.since_wall
            if old_incident and old_incident.problems
            else min(alert.since_wall for alert in alerts),
            alert.sentence + (f" (and {plural(num_others, 'other alert')})" if num_others else ""),
            old_problems,
            title=label_of(alert),
            kind=alert.kind,
            subject=facts.shown_subject or display_subject(alert.kind, alert.subject, facts.server),
            others=num_others,
            evidence=tuple(sorted(cause_keys))[:_CAUSE_KEYS_MAX],
            unsent=1 + (old_incident.unsent if old_incident else 0),
        )
        self._add_problems(incident, keys, now)

    def _problems_sharing_alerts(self, keys: Iterable[Key]) -> set[Key]:
        """Return all problems that are shown by the same alerts as ``keys``."""
        alerts = self._alerts_of(keys)
        return {k for k, p in self._problems.items() if any(_same_key(p.alert, r) for r in alerts)}

    def _alerts_of(self, keys: Iterable[Key]) -> tuple[StatusAlert, ...]:
        """Return the alerts to show for those of ``keys`` that are firing, most severe first."""
        return _build_display_alerts(self._problems[key] for key in keys if key in self._problems)


def _build_display_alerts(problems: Iterable[Problem]) -> tuple[StatusAlert, ...]:
    by_alert: dict[Key, list[Problem]] = {}
    for problem in sorted(
        problems,
        key=lambda p: (SEVERITIES.index(p.severity), p.alert.subject == MORE, p.alert.since_wall),
    ):
        by_alert.setdefault((problem.alert.kind, problem.alert.subject), []).append(problem)
    return tuple(map(_build_display_alert, by_alert.values()))


def _same_key(alert: StatusAlert, other_alert: StatusAlert) -> bool:
    return (alert.kind, alert.subject) == (other_alert.kind, other_alert.subject)


def _alert_from_stored_incident(incident: Incident) -> StatusAlert:
    """Return the root cause of an incident whose alerts this leader has not seen yet."""
    next_step, facts = "run dnslbctl status", NO_FACTS._replace(shown_subject=incident.subject)
    return StatusAlert(
        incident.severity,
        incident.kind,
        incident.subject,
        incident.since_wall,
        incident.summary,
        next_step,
        facts=facts,
    )


def _build_display_alert(problems: Sequence[Problem]) -> StatusAlert:
    """Return the alert that problems share, titled with only the names that are most affected."""
    alert = problems[0].alert
    worst = [problem for problem in problems if problem.name and problem.severity == alert.severity]
    outages = [problem for problem in worst if not problem.is_held]
    names = sorted({problem.name for problem in outages or worst})
    is_outage = alert.kind == Kind.OUTAGE
    if not is_outage or alert.facts is None or (alert.facts.shown_subject and not names):
        return alert
    origins = {origin for problem in problems for origin in problem.origins}
    sole_origin = origins.pop() if len(origins) == 1 else ""
    subject = outage_subject(sole_origin, alert.severity, names or alert.facts.names)
    facts = alert.facts._replace(shown_subject=subject, is_only_held=bool(worst) and not outages)
    return alert._replace(facts=facts)


def with_labels(incident: Incident) -> Incident:
    """Return an incident with the title, kind and subject that older releases did not store."""
    if incident.kind:
        return incident
    if not incident.problems:
        return replace(incident, title=incident.title or "an earlier alert")
    kind, subject, severity = min(incident.problems, key=lambda entry: SEVERITIES.index(entry[2]))
    # A held change is stored under its RRset, not its id.
    label = subject if has_change_id(kind) and subject != MORE else display_subject(kind, subject)
    title = incident.title or alert_label(kind, severity, label)
    other_count = len(incident.problems) - 1
    return replace(incident, title=title, kind=kind, subject=label, others=other_count)
