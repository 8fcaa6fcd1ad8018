"""Groups problems into incidents, for both the notifications and the metrics. No I/O.

1. An alert joins the incident of its root cause. A page takes in the failures of further names
   only if they are part of the same outage (`dnslb.incidents.intake`).
2. Otherwise it opens one after the hold-down, with the other critical alerts that are waiting.
   Warnings share an incident only if they are of one kind and start together. A warning is not
   sent while a critical alert covers it.
3. It leaves when it is known to have been gone for long enough (`dnslb.incidents.recovery`). An
   incident without alerts of its own severity has resolved, and releases any warnings. A name that
   recovers and fails again leaves too, unless the outage flaps (`dnslb.incidents.relapses`). So
   does a warning that now fires only for other servers (`dnslb.incidents.replaced_failures`).
4. Further failed servers of its names join an incident after the hold-down. It is sent again, with
   the same id, once for each of the changes that are listed below.
5. A name leaves its incident as soon as its maintenance starts. If it is still down at the end, it
   joins no page that is open by then, but gets one of its own. So do the names that had joined
   its page silently, if that would otherwise name only names in maintenance.

These changes send an incident again (rule 4 of `paging.md`). Only the second and the third set
``worsened``, which asks a pager to page again although the id is the same.

- It becomes critical, as when a name that had a warning for one failed server goes down completely.
- Its own alerts affect clients for the first time, as when the agents have no majority, and one of
  the remaining agents sees a new failure.
- It includes a name without any healthy address for the first time. The last server may have failed
  after a held withdrawal, or a name that has just paged for unknown health turns out to be down.
  The incident takes the title and summary of that outage. If ``worsened`` was already set, the
  outage opens a new incident instead, so that it still pages.
- The obstacle of a blocked failover becomes known, such as a provider's error that is reported
  after `failover-blocked` has paged.
- A critical held withdrawal joins a page that has named none, and lasts 10 s. This happens when one
  server recovers from a total outage, and withdrawing the others needs approval.
- Most websites on its servers turn out to fail, within `intake.ASSUMED_FAILURE_S`. The first
  message may have been sent when only five names had been found.

Different alerts can report the same root cause, such as a server that takes down one name after
another. An incident therefore keeps *evidence* of its causes: the failed addresses, or a digest of
the provider's error. Failures at the same site also count as one cause if they belong to one
`outage` alert, which spans at most a minute.

These alerts also stay in one incident:

- The same servers fail in a name that had failed over cleanly from the first ones. A bad deploy
  opens another incident only if it takes down further names through a server that the first
  incident's names do not have.
- The failover of several names is blocked by a server that has never passed its checks, as at a
  first start. The names without any healthy address share a separate incident.
- IPv6 recovers first after a total outage, and the name raises `family-down`.
- One lagging name server returns the same failed address for several names, even in different
  zones.
- A name has a held withdrawal or a blocked failover, and another of its addresses fails.
- One of a name's outages has paged, and the name becomes `unstable`. That causes no message.

Once an outage has ended, a blocked failover opens its own incident. Alerts that the status only
counts (``more``) still join the incidents of their own causes.

An alert that summarizes others, such as `zone-errors`, can span several incidents, and outlast one
of them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from msgspec import UNSET

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import CAPPED_KINDS, Kind
from dnslb.incidents.display import (
    shown_alerts,
    shown_subject,
    summary_of,
)
from dnslb.incidents.failing_servers import find_failing_servers, follow_failing_servers
from dnslb.incidents.group import DOWN_NAME_KINDS, ESCALATION, AlertGroup
from dnslb.incidents.hold_down import CRITICAL_DELAY_S, HoldDownTracker
from dnslb.incidents.intake import Intake
from dnslb.incidents.labels import label_of
from dnslb.incidents.matched.audiences import Audiences
from dnslb.incidents.matched.parts import IncidentFacts
from dnslb.incidents.message_builder import MessageBuilder, remember_undelivered
from dnslb.incidents.notification import Notification
from dnslb.incidents.problems import SERVER_EVIDENCE, Problem, digest, fires
from dnslb.incidents.receipts import SOLE_RECIPIENT, Receipts, Recipient
from dnslb.incidents.recovery import RESOLVE_S, STARTUP_GRACE_S, IsUnknown, RecoveryTimers
from dnslb.incidents.replaced_failures import (
    FAILED_SERVER_WARNINGS,
    add_addresses,
    follow_addresses,
    warned_addresses,
)
from dnslb.incidents.resolution import has_recovered_for_now
from dnslb.incidents.website_results import NO_RESULTS, WebsiteResults
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident, IncidentAlert, ReturnedAlert
from dnslb.model.views.status import SEVERITIES, Severity, StatusAlert

STORED_ALERTS_MAX = 1000
"""How many alerts of an incident are stored. The next leader regroups the others."""
_STORED_EVIDENCE_MAX = 16
_ENDED_BY_MAINTENANCE = (*CAPPED_KINDS, Kind.HELD_WITHDRAWAL)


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
        self._hold_down = hold_down or HoldDownTracker()
        self._get_shared_id = get_shared_id
        self._problems: Mapping[AlertKey, Problem] = {}
        self._results = NO_RESULTS
        self._has_seen_alerts = False
        self._groups: dict[str, AlertGroup] = {}
        self._group_by_key: dict[AlertKey, AlertGroup] = {}
        self._timers = RecoveryTimers(now.mono)
        for incident in self.snapshot:
            self._restore(incident, now.mono + STARTUP_GRACE_S - RESOLVE_S)

    @property
    def incidents(self) -> tuple[Incident, ...]:
        """The state to store: the open incidents, and those whose resolution is undelivered."""
        return tuple(group.incident for group in self._groups.values())

    def update(
        self,
        problems: Mapping[AlertKey, Problem],
        now: Now,
        is_ignored: Callable[[AlertKey], bool] = lambda key: False,
        is_unknown: IsUnknown = lambda key, addresses, is_consequence: False,
        results: WebsiteResults = NO_RESULTS,
    ) -> None:
        """Update the incidents from all current ``problems``. Call this every `SAMPLE_S`.

        A problem that matches ``is_ignored`` keeps its incident open, but never opens or joins one.
        """
        self._problems = problems
        self._results = results
        self._has_seen_alerts = True

        def may_be_true(key: AlertKey, addresses: frozenset[str]) -> object:
            return is_unknown(key, addresses, self._is_consequence(key))

        self._timers.update(
            {key: p for key, p in problems.items() if not self._has_subsided(key, p.severity)},
            may_be_true,
            now.mono,
        )
        for key in [key for key in self._group_by_key if self._timers[key].has_recovered]:
            del self._group_by_key.pop(key).members[key]
        for group in self._groups.values():
            self._release_maintenance(group, now)
            self._release_relapses(group, now)
            if not group.decisive_keys:
                for key in list(group.members):
                    del self._group_by_key.pop(key).members[key]
            self._follow_failing_servers(group, now)
            follow_addresses(group, problems, self._timers, may_be_true, now)
        keys = (key for key, p in problems.items() if not (p.is_hidden or is_ignored(key)))
        unsent_before = {group: group.incident.unsent for group in self._groups.values()}
        self._open_due_incidents(self._join_causes(keys, now), now)
        for group in self._groups.values():
            self._update_group(group, now)
            has_new_message = group.incident.unsent > unsent_before.get(group, 0)
            self._announce_failing_servers(group, now, has_new_message=has_new_message)
            self._announce_hold(group, now, has_new_message=has_new_message)
            if group.incident.unsent > unsent_before.get(group, 0):
                group.update(changed_wall=now.wall)
                group.notified_names.update(key.name for key in group.critical_keys)
            remember_undelivered(group, self._problems, now)

    def update_parts(self, audiences: Audiences, now: Now) -> None:
        """Update what the receivers with ``match`` get. Call this after each `update`."""
        for group in self._groups.values():
            facts = IncidentFacts(
                group.incident.id,
                group.members,
                self._problems,
                self._group_by_key,
                self._timers,
                is_detecting=now.mono < group.detected_mono,
            )
            group.parts.update(facts, audiences, now)
            group.store_parts()

    def _has_subsided(self, key: AlertKey, severity: Severity) -> bool:
        """Return whether a critical alert of an incident now fires only with a lower severity."""
        group = self._group_by_key.get(key)
        return group is not None and group.members[key] == "critical" and severity != "critical"

    def observe(self, alerts: Iterable[StatusAlert]) -> None:
        """Note the alerts of a new status, since one may return only between two updates."""
        if not self._group_by_key:
            return
        for alert in alerts:
            key = alert.key
            group = self._group_by_key.get(key)
            if group is None or not self._timers[key].is_gone:
                continue
            if alert.severity in (group.incident.severity, "critical"):
                self._timers[key].record_firing()
                group.update(ended_wall=0.0)

    def current_alerts(self, incident_id: str) -> tuple[StatusAlert, ...] | None:
        """Return the root causes of an incident's firing alerts, or None if it is unknown here."""
        group = self._groups.get(incident_id)
        return None if group is None else shown_alerts(group.firing(self._problems))

    def adopt_incident(self, incident: Incident, now: Now) -> None:
        """Take over an incident that was notified from another log, in order to resolve it.

        If this log has its id already, the receiver knows only one incident. That must stay open
        while a critical alert of either one fires.
        """
        problems = tuple(p for p in incident.problems if p.key not in self._group_by_key)
        incident = replace(incident, unsent=0, unsent_alerts=())
        if (group := self._groups.get(incident.id)) is not None:
            firing = (
                p
                for p in problems
                if p.severity == "critical" and fires(self._problems, p.key, "critical")
            )
            problems = tuple(firing)
            problems += group.incident.problems if problems else ()
            incident = replace(
                incident, unsent=group.incident.unsent, unsent_alerts=group.incident.unsent_alerts
            )
        if problems:
            self._restore(replace(incident, problems=problems), now.mono)
            self._groups[incident.id].receipts = Receipts(group.receipts.firing if group else {})
            if group is not None:
                self._groups[incident.id].parts.merge(group.parts)
                self._groups[incident.id].store_parts()

    def has_receipts(self, incident_id: str) -> bool:
        """Return whether some receivers have more of an incident than the others."""
        return bool(self._groups[incident_id].receipts.firing)

    def rang_mono(self, incident_id: str) -> float:
        """Return when an incident opened or worsened; minus infinity if this log did not see it."""
        return self._groups[incident_id].rang_mono

    def adopt_unsent(self, incident: Incident, source: IncidentLog, now: Now) -> None:
        """Take over an incident of ``source``, and send it to the receivers that lack it."""
        receipts = source._groups[incident.id].receipts.firing
        problems = tuple(p for p in incident.problems if p.key not in self._group_by_key)
        if problems and not self.has_incident(incident.id):
            self._restore(replace(incident, problems=problems), now.mono)
            self._groups[incident.id].receipts = Receipts(dict(receipts))

    def incidents_known_to(self, recipient: Recipient) -> Iterator[Incident]:
        """Yield the incidents whose resolution a receiver lacks, with its own delivery state."""
        for group in self._groups.values():
            if recipient.match:
                yield from filter(None, [group.parts.known_to(recipient)])
            elif recipient.id not in group.receipts.resolved_ids:
                yield group.receipts.as_known_to(recipient.id, group.incident)

    def continue_incident(self, incident: Incident, now: Now) -> None:
        """Continue another log's incident with its undelivered messages, as after a restart."""
        if not self.has_incident(incident.id):
            self._restore(incident, now.mono + STARTUP_GRACE_S - RESOLVE_S)

    def has_incident(self, incident_id: str) -> bool:
        return incident_id in self._groups

    def forget_incident(self, incident_id: str) -> None:
        group = self._groups.pop(incident_id, None)
        if group:
            for key in group.members:
                del self._group_by_key[key]

    def _restore(self, incident: Incident, counts_from_mono: float) -> None:
        evidence = dict.fromkeys(incident.evidence, counts_from_mono)
        group = self._groups[incident.id] = AlertGroup(incident, evidence=evidence)
        group.inherited_unsent = incident.unsent_alerts
        names = {alert.key.name for alert in incident.problems}
        group.notified_names = names & {incident.subject} or names
        group.detected_mono = counts_from_mono + RESOLVE_S
        returns_by_key = {alert.key: alert.return_count for alert in incident.returns}
        recovered = incident.problems if incident.ended_wall else incident.returns
        group.relapses.assume_recovered(alert.key.name for alert in recovered)
        for alert in incident.problems:
            self._move(alert.key, alert.severity, group)
            self._timers.restore(
                alert.key,
                returns_by_key.get(alert.key, 0),
                counts_from_mono,
                has_ended=bool(incident.ended_wall),
            )

    def _move(self, key: AlertKey, severity: Severity, group: AlertGroup) -> None:
        if (old_group := self._group_by_key.get(key, group)) is not group:
            del old_group.members[key]
        group.members[key] = severity
        self._group_by_key[key] = group

    def _add(
        self, key: AlertKey, group: AlertGroup, now: Now, *, adds_evidence: bool = True
    ) -> None:
        problem = self._problems[key]
        self._move(key, problem.severity, group)
        add_addresses(group, problem)
        if problem.recurs_since_wall is not None:
            group.spread_mono = now.mono
        if adds_evidence:
            group.evidence |= dict.fromkeys(sorted(problem.evidence), now.mono)
        self._timers.watch(key, problem)
        self._hold_down.reset(key, problem.severity)

    # ------------------------------------------------------------------------------ rule 1: joining

    def _join_causes(self, keys: Iterable[AlertKey], now: Now) -> dict[AlertKey, AlertGroup | None]:
        """Add problems to the incidents of their causes, and return those that must be notified.

        Each comes with the warning incident that it would make critical, if any.
        """
        waiting: dict[AlertKey, AlertGroup | None] = {}
        blocked = self._blocked_incidents_by_obstacle()
        intakes = {group: Intake(group, self._results, now) for group in self._groups.values()}
        milder_pages = self._pages_without_down_name()
        for key in keys:
            problem = self._problems[key]
            group = self._group_by_key.get(key)
            if group is not None and key in group.replaced_keys:
                group = None
            if group is not None and group.members[key] in ("critical", problem.severity):
                continue
            if (continued := self._continued_incident(key, problem, now)) is not None:
                group = continued
            elif problem.root != key:
                root_group = waiting.get(problem.root, self._group_by_key.get(problem.root))
                if group not in (None, root_group):
                    continue  # It stays in its incident, and its new cause is notified.
                group = root_group
            elif group is None or group.incident.severity == "critical":
                # A page's first name that is down must be notified; see `_extend_page`.
                excluded = milder_pages if _is_name_down(problem) else ()
                candidates = (g for g in intakes if not (g in excluded or key in g.replaced_keys))
                groups = [g for g in candidates if intakes[g].admits(problem)]
                group = self._group_with_evidence(key, problem, groups)
                if group is None:  # A restored incident has no evidence of its servers.
                    group = next((g for g in groups if intakes[g].was_announced(problem)), None)
                if group is None and key in blocked:
                    group = self._explain(blocked[key], problem)
            if group is None or (group.incident.severity, problem.severity) == ESCALATION:
                waiting[key] = group
            else:
                self._add(key, group, now)
        return waiting

    def _pages_without_down_name(self) -> set[AlertGroup]:
        pages = (group for group in self._groups.values() if group.incident.severity == "critical")
        return {group for group in pages if not self._may_have_down_name(group)}

    def _continued_incident(self, key: AlertKey, problem: Problem, now: Now) -> AlertGroup | None:
        """Return the incident that has paged for an earlier stage of the same outage."""
        for earlier_key in problem.continues:
            group = self._group_by_key.get(earlier_key)
            if group is None or group.members[earlier_key] != "critical":
                continue
            has_ended = group.incident.ended_wall or self._timers[earlier_key].has_ended(now.mono)
            if has_ended and key.kind == Kind.FAILOVER_BLOCKED:
                continue  # That page has told of something else, which the operator has repaired.
            is_further_name = earlier_key.kind != Kind.ZONE_ERROR and earlier_key.name != key.name
            if not is_further_name or Intake(group, self._results, now).is_open_to(problem):
                return group
        return None

    @staticmethod
    def _group_with_evidence(
        key: AlertKey, problem: Problem, groups: Iterable[AlertGroup]
    ) -> AlertGroup | None:
        """Return the open incident that has every cause of a problem, or quoted it as obstacle."""
        for group in (group for group in groups if group.members and group.evidence):
            if problem.is_new_error(group.evidence.keys(), group.incident.ended_wall):
                continue
            if problem.is_explained_by(group.evidence.keys()):
                return group
            if problem.severity == "critical" and digest(*key) in group.evidence:
                return group
        return None

    @staticmethod
    def _explain(group: AlertGroup, obstacle: Problem) -> AlertGroup | None:
        """Return an incident of blocked failovers if it is also that of their ``obstacle``."""
        kind = group.incident.kind
        if kind == Kind.FAILOVER_BLOCKED:
            # Its message could not name the obstacle, which the operator has to fix.
            group.update(unsent=group.incident.unsent + 1)
            return group
        return group if kind == obstacle.alert.kind != Kind.OUTAGE else None

    def _blocked_incidents_by_obstacle(self) -> dict[AlertKey, AlertGroup]:
        """Return the incidents of nothing but blocked failovers, by the root causes of those."""
        return {
            self._problems[key].root: group
            for group in self._groups.values()
            if all(kind == Kind.FAILOVER_BLOCKED for kind, _ in group.members)
            for key in group.members
            if key in self._problems and self._problems[key].severity == "critical"
        }

    # ------------------------------------------------------------------------------ rule 2: opening

    def _open_due_incidents(self, waiting: dict[AlertKey, AlertGroup | None], now: Now) -> None:
        severities = {key: self._problems[key].severity for key in waiting}
        self._hold_down.record_sample(severities, now.mono)
        for key in sorted(waiting, key=lambda key: SEVERITIES.index(severities[key])):
            if key in waiting and not self._hold_down.remaining_s(key, severities[key]):
                group = waiting[key]
                keys = [k for k in waiting if waiting[k] is group and self._open_together(key, k)]
                for opened_key in keys:
                    del waiting[opened_key]
                if group is None and severities[key] == "critical":
                    keys = self._extend_pages(keys, now)
                # The others wait for their own hold-down if the due one has joined a page.
                if any(not self._hold_down.remaining_s(k, severities[k]) for k in keys):
                    self._open(keys, group, now)

    def _open_together(self, key: AlertKey, peer_key: AlertKey) -> bool:
        """Return whether the waiting problem ``peer_key`` is in the incident that ``key`` opens.

        Warnings often last for days, so only those of one kind that start together are combined.
        """
        problem = self._problems[key]
        peer = self._problems[peer_key]
        if problem.severity != peer.severity:
            return False
        if problem.severity == "critical" or problem.alert.key == peer.alert.key:
            return True
        is_alike = problem.root.kind == peer.root.kind
        return is_alike and self._hold_down.remaining_s(peer_key, "warning") <= CRITICAL_DELAY_S

    def _open(self, keys: Sequence[AlertKey], escalated: AlertGroup | None, now: Now) -> None:
        """Open an incident for ``keys``, or make the warning incident ``escalated`` critical."""
        problems = [self._problems[key] for key in keys]
        alert = shown_alerts(problems)[0]
        escalated = escalated or self._superseded_warning_incident(alert, set(keys))
        shared_id = self._get_shared_id(alert.kind)
        incident_id = shared_id or digest(now.wall, *keys[0])
        if escalated is not None:
            incident_id = escalated.incident.id
        group = self._groups.get(incident_id)
        old = group.incident if group and group.members else None
        if escalated is not None:
            self._release_unrelated_warnings(escalated, problems)
        alerts = shown_alerts([*problems, *self._firing(group.members if group else ())])
        others = len(alerts) - 1
        incident = Incident(
            incident_id,
            alert.severity,
            old.since_wall if old else min(alert.since_wall for alert in alerts),
            summary_of(alert, others),
            (),
            title=label_of(alert),
            kind=alert.kind,
            subject=shown_subject(alert),
            others=others,
            unsent=1 + (group.incident.unsent if group else 0),
            affects_clients=_is_harmful(problems) or bool(old and old.affects_clients is True),
            has_worsened=bool(old and old.has_worsened),
            addresses=UNSET if old else warned_addresses(problems),
        )
        group = self._groups[incident_id] = group or AlertGroup(incident)
        group.incident = incident
        group.receipts = Receipts()
        group.ring(now.mono)
        group.may_have_shared_id = bool(shared_id)
        group.lost_addresses = self._results.lost_addresses(
            {a for p in problems for a in p.addresses}
        )
        group.first_suspects = frozenset().union(*(problem.suspects for problem in problems))
        for key in keys:
            self._add(key, group, now)

    def _superseded_warning_incident(
        self, alert: StatusAlert, keys: set[AlertKey]
    ) -> AlertGroup | None:
        """Return a warning incident of which ``keys``, shown as ``alert``, are a worse stage.

        They cover one of its alerts, or report more failed servers of its name. An incident that
        also has other causes stays apart.
        """
        if alert.severity != "critical" or self._get_shared_id(alert.kind):
            return None
        critical = self._firing(keys)
        evidence = {item for problem in critical for item in problem.evidence}
        covered = {key for key, problem in self._problems.items() if problem.root in keys}
        covered.update(AlertKey(kind, p.name) for p in critical for kind in FAILED_SERVER_WARNINGS)
        for group in self._groups.values():
            if group.incident.severity == "warning" and not covered.isdisjoint(group.members):
                others = self._firing(group.members.keys() - covered - _site_warnings(critical))
                if all(problem.is_explained_by(evidence) for problem in others):
                    return group
        return None

    def _release_unrelated_warnings(self, group: AlertGroup, critical: Sequence[Problem]) -> None:
        """Take the warnings that must not keep ``critical`` open out of its incident."""
        shown_keys = {problem.alert.key for problem in critical}
        group.forget_undelivered()
        group.evidence.clear()
        for key in group.members.keys() - _site_warnings(critical):
            problem = self._problems.get(key)
            if problem is None or problem.is_hidden or problem.alert.key not in shown_keys:
                del self._group_by_key.pop(key).members[key]

    # ------------------------------------------------------------- rules 3 and 4: ending, worsening

    def _release_maintenance(self, group: AlertGroup, now: Now) -> None:
        """Take the names in maintenance out of an incident, and keep those that are down out."""
        if group.incident.severity == "critical":
            group.relapses.released_names.update(self._results.planned_outages)
        keys = [key for key in group.members if self._is_ended_by_maintenance(key)]
        if not keys:
            return
        self._release_unnamed(group, now)
        severity = group.incident.severity
        views = ((key, self._results.in_maintenance(key.name)) for key in group.decisive_keys)
        has_recovered = all(
            view and has_recovered_for_now(view, key.kind, severity) for key, view in views
        )
        for key in keys:
            del self._group_by_key.pop(key).members[key]
            self._timers.forget(key)
        if not (has_recovered or group.decisive_keys or group.incident.ended_wall):
            group.update(is_closed_by_maintenance=True)

    def _release_unnamed(self, group: AlertGroup, now: Now) -> None:
        """Take the firing alerts out of a page that has named none of them, so that they page."""
        keys = [key for key in group.critical_keys if fires(self._problems, key, "critical")]
        names = {key.name for key in keys}
        if not names.isdisjoint(group.notified_names):
            return
        group.relapses.released_names.update(names)
        self._page_separately(group, names, now)

    def _is_ended_by_maintenance(self, key: AlertKey) -> bool:
        if key in self._problems:
            return False
        if key.kind == Kind.FAILOVER_BLOCKED:
            # It fires briefly after a restart. A name that is down has nothing to fail over to.
            return key.name in self._results.planned_outages
        return key.kind in _ENDED_BY_MAINTENANCE and bool(self._results.in_maintenance(key.name))

    def _release_relapses(self, group: AlertGroup, now: Now) -> None:
        """Take the names that have failed again out of a page, so that they page."""
        if names := group.relapses.update(group.failure_keys, self._timers, self._problems, now):
            self._page_separately(group, names, now)

    def _page_separately(self, group: AlertGroup, names: set[str], now: Now) -> None:
        for key in [key for key in group.members if key.name in names]:
            del self._group_by_key.pop(key).members[key]
            if fires(self._problems, key, "critical"):
                self._hold_down.complete(key, "critical", now.mono)

    def _extend_pages(self, keys: list[AlertKey], now: Now) -> list[AlertKey]:
        """Add due critical problems to the pages about their names, and return the others."""
        for group in self._groups.values():
            added_keys = set(self._extend_page(group, keys, now))
            keys = [key for key in keys if key not in added_keys]
        return keys

    def _extend_page(self, group: AlertGroup, keys: Sequence[AlertKey], now: Now) -> list[AlertKey]:
        """Add those of ``keys`` that are a later stage of a page's outage, and return them."""
        intake = Intake(group, self._results, now)
        problems = self._firing(keys)
        if not (names := group.failing_names | intake.confirmed_names(problems)):
            return []
        further = group.further_failures(names, problems, group.firing(self._problems))
        evidence = set(group.evidence).union(*(problem.evidence for problem in further))
        explained = [problem for problem in problems if problem.is_explained_by(evidence)]
        is_worse = any(_is_name_down(p) and intake.may_worsen(p) for p in explained)
        if is_worse and not self._may_have_down_name(group):
            if group.incident.has_worsened:
                return []  # A pager has no further key for it, so only a new incident pages.
            added_keys = self._keys_caused_by(explained, keys)
            for key in added_keys:
                self._add(key, group, now)
            self._worsen_to_outage(group, explained, now)
            return added_keys
        if group.incident.ended_wall:
            return []
        further = list(filter(intake.admits, further))
        if not self._may_have_down_name(group):
            # IPv4 clients lose the name, which is worse than what the page has reported.
            further = [problem for problem in further if problem.root.kind != Kind.FAMILY_DOWN]
        # No message names the further servers, so they must not explain the outages of other names.
        added_keys = self._keys_caused_by(further, keys)
        for key in added_keys:
            self._add(key, group, now, adds_evidence=False)
        return added_keys

    def _may_have_down_name(self, group: AlertGroup) -> bool:
        """Return whether a name that a page has reported as down is not known to have recovered."""
        keys = (key for key in group.critical_keys if key.kind in DOWN_NAME_KINDS)
        return any(not self._timers[key].is_gone for key in keys)

    def _keys_caused_by(self, roots: Iterable[Problem], keys: Iterable[AlertKey]) -> list[AlertKey]:
        root_keys = {problem.root for problem in roots}
        return [key for key in keys if self._problems[key].root in root_keys]

    @staticmethod
    def _worsen_to_outage(group: AlertGroup, problems: Iterable[Problem], now: Now) -> None:
        """Send a page again, and name it after those of ``problems`` whose names are down."""
        group.worsen(now.mono)
        alert, *others = shown_alerts(filter(_is_name_down, problems))
        if alert.kind == group.incident.kind or not group.may_have_shared_id:
            group.update(
                kind=alert.kind,
                summary=summary_of(alert, len(others)),
                title=label_of(alert),
                subject=shown_subject(alert),
                others=len(others),
            )

    def _update_group(self, group: AlertGroup, now: Now) -> None:
        """Bring an incident up to date with its alerts."""
        firing = group.firing(self._problems)
        self._update_client_impact(group, firing, now)
        group.unknown_names.update(p.root.subject for p in firing if p.may_be_outage)
        shown = {item for problem in firing for item in problem.evidence}
        group.evidence = {
            item: max(seen_mono, now.mono) if item in shown else seen_mono
            for item, seen_mono in group.evidence.items()
            if item in shown or now.mono - seen_mono < RESOLVE_S
        }
        by_severity = sorted(group.members.items(), key=lambda item: SEVERITIES.index(item[1]))
        stored = dict(by_severity[:STORED_ALERTS_MAX])
        # The next leader cannot tell what else has changed for a name since a server failed.
        evidence = [item for item in group.evidence if not item.startswith(SERVER_EVIDENCE)]
        ended_wall = group.incident.ended_wall or self._ended_wall(group, now)
        group.update(
            problems=tuple(IncidentAlert(*key, severity) for key, severity in stored.items()),
            evidence=tuple(evidence[:_STORED_EVIDENCE_MAX]),
            returns=tuple(
                ReturnedAlert(*key, n) for key in stored if (n := self._timers[key].returns)
            ),
            ended_wall=0.0 if group.is_firing(self._problems) else ended_wall,
        )
        group.has_ended_since_ringing |= bool(group.incident.ended_wall)

    @staticmethod
    def _update_client_impact(group: AlertGroup, firing: list[Problem], now: Now) -> None:
        """Record whether an incident affects clients, or has begun to."""
        # A warning whose alert has become critical reports the suspects after the hold-down.
        is_page = group.incident.severity == "critical"
        has_new_suspects = is_page and any(p.suspects - group.first_suspects for p in firing)
        is_worse = has_new_suspects or any(problem.harm for problem in firing)
        if group.incident.affects_clients is UNSET:
            # What this instance finds at first may have been true, and sent, before the upgrade.
            is_harmful = is_worse or _is_harmful(firing)
            if is_harmful or now.mono >= group.detected_mono:
                group.update(affects_clients=is_harmful)
        elif is_worse and not group.incident.affects_clients:
            group.worsen(now.mono)

    def _announce_failing_servers(
        self, group: AlertGroup, now: Now, *, has_new_message: bool
    ) -> None:
        """Report that most websites on the servers of a recent page fail, once that is evident."""
        if group.has_found_failing_servers or not Intake(group, self._results, now).is_recent:
            return
        firing = group.firing(self._problems)
        if servers := find_failing_servers(firing, group.rang_mono, self._results, now):
            group.has_found_failing_servers = True
            unsent = group.incident.unsent + (0 if has_new_message else 1)
            group.update(failing_servers=servers, unsent=unsent)

    def _follow_failing_servers(self, group: AlertGroup, now: Now) -> None:
        if (servers := group.incident.failing_servers) is UNSET:
            return
        recovered_names = {key.name for key in group.critical_keys if self._timers[key].is_gone}
        followed = follow_failing_servers(servers, recovered_names, self._results, now)
        is_over = followed is None or group.has_ended_since_ringing or not group.members
        group.update(failing_servers=UNSET if is_over else followed)

    def _announce_hold(self, group: AlertGroup, now: Now, *, has_new_message: bool) -> None:
        """Send a page again when its first held withdrawal has lasted, since that needs approval.

        An older unsent message does not suffice, because some receivers may have accepted it.
        """
        if group.incident.has_named_hold is True:
            return
        held_keys = (key for key in group.critical_keys if key.kind == Kind.HELD_WITHDRAWAL)
        keys = [key for key in held_keys if fires(self._problems, key, "critical")]
        if not keys:
            return
        if has_new_message:
            group.update(has_named_hold=True)
            return
        self._hold_down.record_sample(dict.fromkeys(keys, "critical"), now.mono)
        if all(self._hold_down.remaining_s(key, "critical") for key in keys):
            group.update(has_named_hold=False)
        else:
            group.update(has_named_hold=True, unsent=group.incident.unsent + 1)

    def _ended_wall(self, group: AlertGroup, now: Now) -> float:
        """Return when the last of an incident's alerts ended; 0 if one may still be true."""
        if group.replaced_keys and group.last_true_wall and not group.members:
            return group.last_true_wall
        timers = [self._timers[key] for key in group.decisive_keys]
        if not all(timer.has_ended(now.mono) for timer in timers):
            return 0.0
        ended_mono = max((timer.gone_from_mono for timer in timers), default=now.mono)
        return now.wall - (now.mono - ended_mono)

    def _is_consequence(self, key: AlertKey) -> bool:
        """Return whether an alert is in the incident of a cause other than failed servers."""
        group = self._group_by_key.get(key)
        return group is not None and group.incident.kind not in (key.kind, Kind.OUTAGE)

    def _firing(self, keys: Iterable[AlertKey]) -> list[Problem]:
        return [self._problems[key] for key in keys if key in self._problems]

    # -------------------------------------------------------------------------------- notifications

    def due_messages(
        self, now: Now, remind_s: float | None = None, recipient: Recipient = SOLE_RECIPIENT
    ) -> Iterator[Notification]:
        """Yield a receiver's due notifications, until each is reported to `record_delivery`."""
        for incident in self.incidents_known_to(recipient):
            if recipient.match:
                yield from self._groups[incident.id].parts.due_messages(now, remind_s, recipient)
                continue
            builder = MessageBuilder(self._groups[incident.id], self._problems, self._group_by_key)
            if (message := builder.due_message(incident, now, remind_s, recipient)) is not None:
                yield message

    def record_delivery(self, message: Notification, now: Now) -> None:
        """Record a delivery. The incident may have changed while it was in progress."""
        if (group := self._groups.get(message.incident.id)) is None:
            return
        if message.recipient.match:
            group.parts.record_delivery(message, now)
            group.store_parts()
            return
        receipts = group.receipts
        sent = message.incident
        if message.state == "firing":
            is_first = not (sent.sent_wall or receipts.firing or group.incident.has_worsened)
            if is_first and self._has_seen_alerts and not _is_harmful(group.firing(self._problems)):
                group.update(affects_clients=False)  # That message could not report an impact.
            unsent = group.incident.unsent
            receipts.record_firing(
                message.recipient.id, sent, unsent, now.wall, is_skipped=message.is_skipped
            )
        elif not group.members:
            receipts.resolved_ids.add(message.recipient.id)
        self._settle(group, message.recipient.all_ids)

    def settle_deliveries(self, receiver_ids: frozenset[int]) -> None:
        """Wait only for ``receiver_ids``, which are the present receivers without ``match``."""
        if not receiver_ids:
            return
        for group in list(self._groups.values()):
            self._settle(group, receiver_ids)

    def _settle(self, group: AlertGroup, receiver_ids: frozenset[int]) -> None:
        """Count as sent what every receiver has accepted."""
        was_unsent = bool(group.incident.unsent)
        group.incident = group.receipts.settle(group.incident, receiver_ids)
        if was_unsent and not group.incident.unsent:
            group.forget_undelivered()
        if receiver_ids <= group.receipts.resolved_ids and not group.incident.matches:
            self.forget_incident(group.incident.id)


def _is_name_down(problem: Problem) -> bool:
    return problem.root.kind in DOWN_NAME_KINDS and problem.severity == "critical"


def _is_harmful(problems: Iterable[Problem]) -> bool:
    """Return whether a message sent now reports an impact on clients that ``problems`` cause."""
    return any(problem.harm or problem.is_blocking for problem in problems)


def _site_warnings(problems: Iterable[Problem]) -> set[AlertKey]:
    """Return the keys of the warnings about the sites whose failure is a cause of ``problems``."""
    return {AlertKey(Kind.SITE_DOWN, origin) for problem in problems for origin in problem.origins}
