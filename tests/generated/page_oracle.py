"""Judges what the webhook receiver got, by the promise in `docs/operations/alerting.md`.

`AlertOracle` requires the right critical alerts in the status, and this requires that they page.

- ``silent``: a critical alert that lasts 10 s is in a page within 30 s, unless its cause has an
  open page. A page does not resolve while its alert fires. If the receiver fails until an incident
  has ended, it still gets the page, at the slower pace of other retries. If the
  simulated clients get a failed address, the page for it has said that they are affected.
- ``false-alarm``: a page has a critical alert, is not a duplicate, is sent again only when it gets
  worse, and resolves after its alerts. Only a failure in one of its own names makes it worse, and
  only the alerts and faults of its own names and providers keep it open.

`RecoveryModel` says when a page may resolve, and when it must. `Escalations` follows the warnings.

dnslb's own links between alerts are trusted, except for outages, which it groups by time. Whether a
name's outage has the cause of an earlier page is decided by the servers that had failed by then.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set as AbstractSet
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.generated.alert_oracle import Alert, AlertOracle, OverdueProblem
from tests.generated.escalations import Escalations
from tests.generated.expectations import SLACK_S
from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer, LoggedAlert
from tests.generated.oracle import LEADER_WAIT_S_MAX, Oracle, Violation
from tests.generated.recovery_model import RecoveryModel
from tests.generated.scenario import Provider

HOLD_DOWN_S, PAGE_DEADLINE_S, RESOLVE_S, RESOLVE_AFTER_RESTART_S, RETRY_S_MAX = 10, 30, 60, 120, 300
"""The limits in the manual."""
SITE_FAILURE_S = 60
"""For how long further failures at a site have the same cause, also by the manual."""
NEW_LEADER_S, NEW_PROCESS_S = 17, 30
"""For how long a leader uses the id that all members share, by "Pages" in `safety.md`."""
POLL_INTERVAL_S = 6
"""The longest time between two looks at the status."""
CRASH_LOOP_PAGE_S = 3
"""The time in which a crash loop pages, since it has no hold-down."""
_ENDED_NOTE = "ended before it could be delivered"
_ZONE_ERROR = re.compile(r": (?:in )?zone (.+?)(?:, dnslb cannot update .+?)?: (.+)")
"""The zone and the provider's error, in the obstacle of a blocked failover."""
_RECORD_TYPE = re.compile(r"\b(?:A|AAAA|CNAME)\b")
_OUTAGE_FAMILY, _PROVIDER = "outage", "provider"
_FAMILY_BY_ALERT_KIND = {
    **dict.fromkeys(("outage", "all-down", "held-withdrawal"), _OUTAGE_FAMILY),
    **dict.fromkeys(("server-silent", "zone-error", "zone-errors", "zone-unknown"), _PROVIDER),
    **dict.fromkeys(("not-ready", "reload-failed", "old-zone-served"), _PROVIDER),
}
"""The kinds of alerts that one cause can raise in turn, without a link between them."""
_SCOPED_FAMILIES = frozenset({_OUTAGE_FAMILY, _PROVIDER, "failover-blocked"})
"""The families that are about certain names or providers, and not about the installation."""
_CLUSTER_KINDS = ("raft-", "kubernetes", "lease-", "state-", "resigned", "crash-loop")
_ZONELESS_KINDS = (*_CLUSTER_KINDS, "no-quorum-of-agents", "gate-closed", "all-down")
"""The prefixes of the kinds whose end dnslb can see without reading a zone."""

AlertKey = tuple[str, str]
Cause = tuple[object, ...]
"""Something that is wrong in the ground truth: a server, or a fault of a provider."""


class _LinkedAlert(NamedTuple):
    """An alert with its relatives."""

    alert: Alert
    root_cause: Alert
    """Its root cause, or else the alert itself."""
    related_keys: frozenset[AlertKey]
    """The alert, its root and the root's other effects; for an outage, only the alert."""


@dataclass
class _UnpagedAlert:
    """A critical alert of the leader that no page covers."""

    linked_alert: _LinkedAlert
    causes: set[Cause]
    first_seen: float
    last_seen: float
    recurred_at: float
    """When the alert last began, which is ``first_seen`` unless it has ended and recurred."""
    lasted_until: float
    """When it was last seen, apart from a recurrence that is too short for a page."""


@dataclass
class _Page:
    """An open critical incident, as the receiver knows it."""

    title: str
    sent_at: float
    justified_at: float
    """When one of its alerts was last seen."""
    sender: str
    open_until: float
    """Until when none of its alerts can have left it; ``sent_at`` unless it was delayed."""
    named_keys: set[AlertKey] = field(default_factory=set)
    covered_keys: set[AlertKey] = field(default_factory=set)
    """The alerts that it does not name, but that have been seen to follow from its cause."""
    families: set[str] = field(default_factory=set)
    text_tokens: set[str] = field(default_factory=set)
    quoted_zones: dict[str, float] = field(default_factory=dict)
    """The zones whose errors it quotes as obstacles, and when each last had an alert."""
    names: set[str] = field(default_factory=set)
    """The subjects of its alerts, and the names that they are about."""
    member_names: set[str] = field(default_factory=set)
    """The load balancers whose alerts it names, or that may have joined it since."""
    providers: set[Provider] = field(default_factory=set)
    """The providers of the names and zones that its messages were about."""
    began_at: float = LONG_AGO
    """The earliest time at which its first message may have been due."""
    causes: set[Cause] = field(default_factory=set)
    """What was wrong in the ground truth when it was sent."""
    is_truncated: bool = False
    is_delayed: bool = False
    """Whether the receiver delayed it. It then only counts the alerts that had ended."""
    message_ids: set[str] = field(default_factory=set)
    last_sent_at: float = LONG_AGO
    sent_at_by_sender: dict[tuple[str, bool], float] = field(default_factory=dict)
    """When each member last sent it, before and after it worsened."""
    may_be_shared: bool = False
    """Whether it began without a lasting leader, so that each member may send it."""
    has_worsened: bool = False
    has_told_impact: bool = False
    """Whether one of its messages has said that clients are affected."""
    has_told_outage: bool = False
    """Whether its last message named a name that was down, which leaves nothing to get worse."""

    @property
    def is_open_ended(self) -> bool:
        """Whether its messages may omit alerts of any name or provider."""
        return self.is_truncated or self.is_delayed or self.may_be_shared


class PageOracle:
    def __init__(self, oracle: Oracle, alert_oracle: AlertOracle) -> None:
        self._ground_truth, self._alert_oracle = oracle.ground_truth, alert_oracle
        self._slack_s = SLACK_S + oracle.extra_tolerance_s
        self._recovery_model = RecoveryModel(oracle, self._slack_s)
        self._oracle = oracle
        self._escalations = Escalations(oracle.ground_truth)
        self._processed_log_count = 0
        # Since when the clients of each name have had a failed address that no page told of.
        self._untold_since_by_name: dict[str, float] = {}
        self._open_pages_by_id: dict[str, _Page] = {}
        self._processed_message_count, self._checked_at = 0, LONG_AGO
        self._unpaged_alerts_by_key: dict[AlertKey, _UnpagedAlert] = {}
        # Since when each name that is down, and that the status only counts, has had no page.
        self._unpaged_since_by_unlisted_name: dict[str, float] = {}
        self._seen_at_by_cause: dict[Cause, float] = {}
        self._seen_at_by_family: dict[str, float] = {}
        # When each critical alert was first and last seen, apart from brief recoveries.
        self._episodes_by_key: dict[AlertKey, tuple[float, float]] = {}
        # The `since` of each critical alert when it was last a root cause.
        self._root_since_by_key: dict[AlertKey, object] = {}
        # The latest held withdrawal of each name and record type, and when it was last seen.
        self._holds_by_rrset: dict[tuple[str, ...], tuple[AlertKey, float]] = {}
        self._leader_identity: object = None
        self._leader_change_times: list[float] = []
        # When a member was last stopped or isolated, and when the last fault of the receiver began
        # and was last present.
        self._member_absent_at = self._fault_started_at = self._receiver_faulty_at = LONG_AGO
        self._was_receiver_faulty = False
        self._page_open_at = LONG_AGO
        # Since when each running member has been in a crash loop that has no page.
        self._unpaged_crash_loops: dict[str, float] = {}
        self.is_resolving = False
        """Whether a page is open whose alerts have ended."""
        self.has_duplicate = False
        """Whether an alert was paged under two ids, each of which needs its resolution."""

    @property
    def has_unchecked_events(self) -> bool:
        """Whether a message has arrived, or a brief alert may have joined a page."""
        has_alert = self._ground_truth.alert_logged_at > self._checked_at
        has_alert &= bool(self._open_pages_by_id)
        return has_alert or self._processed_message_count < len(self._ground_truth.notifications)

    @property
    def is_settled(self) -> bool:
        """Whether no page will become due unless something changes."""
        awaits_page = self._unpaged_alerts_by_key or self._unpaged_since < NEVER
        awaits_page = awaits_page or self._untold_since_by_name
        awaits_page = awaits_page or self._unpaged_since_by_unlisted_name
        return not awaits_page or bool(self._ground_truth.receiver_fault)

    @property
    def _unpaged_since(self) -> float:
        """Since when a lasting failure has been reported, if no page has been open since."""
        reported_at = self._alert_oracle.first_reported_at
        return NEVER if self._page_open_at >= reported_at else reported_at

    def update(self, running_count: int) -> None:
        """Note what is wrong, and how many members run. Call this each second and after a step."""
        now, is_receiver_faulty = self._ground_truth.now(), bool(self._ground_truth.receiver_fault)
        self._seen_at_by_cause |= dict.fromkeys(self._active_causes(), now)
        # A message that still awaits its retry cannot be delivered while dnslb is stopped.
        is_receiver_faulty |= not running_count and now <= self._retry_deadline
        if is_receiver_faulty and now > self._retry_deadline:
            self._fault_started_at = now
        if is_receiver_faulty or self._was_receiver_faulty:
            self._receiver_faulty_at = now
        self._was_receiver_faulty = is_receiver_faulty
        if running_count < self._ground_truth.scenario.members:
            self._member_absent_at = now
        if not running_count:
            self._unpaged_alerts_by_key.clear()
            self._untold_since_by_name.clear()
            self._unpaged_since_by_unlisted_name.clear()
        self._recovery_model.update(max(self._leader_change_times, default=LONG_AGO))
        for page in self._open_pages_by_id.values():
            if _OUTAGE_FAMILY in page.families and now < page.sent_at + SITE_FAILURE_S:
                page.causes |= self._failures_at_sites_of(page)

    def _failures_at_sites_of(self, page: _Page) -> set[Cause]:
        balancers = self._ground_truth.balancers_by_name.values()
        entries = [entry for balancer in balancers for entry in balancer.listed_entries]
        sites = {e.site for e in entries if e.site and ("server", e.server) in page.causes}
        servers = {("server", entry.server) for entry in entries if entry.site in sites}
        return servers.intersection(self._active_causes()) if servers else set()

    @property
    def _retry_deadline(self) -> float:
        """When every message that the receiver's last fault delayed has been delivered."""
        if self._receiver_faulty_at == LONG_AGO:
            return LONG_AGO
        back_off_s = min(RETRY_S_MAX, 2 * (self._receiver_faulty_at - self._fault_started_at))
        return self._receiver_faulty_at + back_off_s + PAGE_DEADLINE_S

    @property
    def _undisturbed_from(self) -> float:
        """Since when one lasting leader has sent its messages at once, and stored that."""
        changed_at = max(self._recovery_model.unsettled_at, self._member_absent_at)
        return max(changed_at, self._retry_deadline)

    @property
    def _own_ids_from(self) -> float:
        """The time from which every page is for an alert that began under a lasting leader."""
        if self._ground_truth.scenario.members == 1:
            return LONG_AGO
        lasted_at = self._recovery_model.unsettled_at + NEW_LEADER_S
        return max(lasted_at, self._member_absent_at + NEW_PROCESS_S) + PAGE_DEADLINE_S

    def _active_causes(self) -> Iterator[Cause]:
        truth = self._ground_truth
        for server_id, server in truth.servers.items():
            if server.state != "up" or server.states_seen_by_agents:
                yield "server", server_id
        for balancer in truth.balancers_by_name.values() if truth.overrides_by_target else ():
            yield from (
                ("override", entry.value)
                for entry in balancer.listed_entries
                if entry.override_kind
            )
        for provider, faults in truth.faults_by_provider.items():
            for name, value in vars(faults).items():
                fault_values = value if isinstance(value, set) else {value} - {""}
                yield from (("provider", provider, name, fault) for fault in fault_values)

    def _causes_of(self, linked_alert: _LinkedAlert) -> set[Cause]:
        """Return what is wrong with the servers or the providers that an alert is about."""
        copies = self._alert_oracle.copies_of(linked_alert.alert)
        if _alert_family(linked_alert.root_cause) == _PROVIDER:
            providers = {copy.provider for copy in copies}
            return {
                cause
                for cause in self._active_causes()
                if cause[0] == "provider" and cause[1] in providers
            }
        entries = [entry for copy in copies for entry in copy.balancer.listed_entries]
        possible_causes = {("server", entry.server) for entry in entries}
        for copy in copies:
            possible_causes.update(self._last_overrides(copy.balancer))
        return possible_causes.intersection(self._active_causes())

    def _last_overrides(self, balancer: Balancer) -> Iterator[Cause]:
        """Yield a name's overrides, except those that left it a server that failed only later."""
        entries = balancer.listed_entries
        servers = (self._ground_truth.servers[e.server] for e in entries if not e.override_kind)
        failed_at = max((s.changed_at for s in servers if s.state != "up"), default=LONG_AGO)
        for entry in entries:
            # Rule 1 makes only the drain of "a last healthy address" a cause of its own.
            server = self._ground_truth.servers[entry.server]
            had_failed = (
                self._ground_truth.majority_result(balancer.name.check, entry.server) is False
                and server.changed_at + balancer.name.down_after
                < entry.override_changed_at - PAGE_DEADLINE_S
            )
            if entry.override_changed_at >= failed_at and not had_failed:
                yield "override", entry.value

    # ------------------------------------------------------------------------------------ judging

    def check_notifications(self, statuses: Sequence[Mapping[str, Any]], started_at: float) -> None:
        """Check the messages against the statuses of the running members.

        ``started_at`` is when dnslb was last started after no instance was running.
        """
        now = self._checked_at = self._ground_truth.now()
        leader_status = max(
            (status for status in statuses if status["role"] == "leader"), default=None, key=_term
        )
        leader_identity = leader_status and (
            leader_status["instance_id"],
            leader_status["term"],
            started_at,
        )
        if leader_identity != self._leader_identity:
            # The next leader raises its own alerts, and their time begins again.
            self._leader_identity, self._unpaged_alerts_by_key = leader_identity, {}
            self._unpaged_since_by_unlisted_name = {}
            self._leader_change_times.append(now)
        alerts = [
            linked_alert
            for status in statuses
            for linked_alert in _link_root_causes(status["attention"])
        ]
        for linked_alert in alerts:
            if linked_alert.alert["severity"] == "critical":
                self._seen_at_by_family[
                    _alert_family(linked_alert.alert)
                ] = self._seen_at_by_family[_alert_family(linked_alert.root_cause)] = now
        # An alert that comes and goes may fire only between two polls.
        logged_alerts = self._ground_truth.logged_alerts[self._processed_log_count :]
        self._processed_log_count += len(logged_alerts)
        for logged in logged_alerts:
            if logged.severity == "critical":
                self._seen_at_by_family[_FAMILY_BY_ALERT_KIND.get(logged.kind, logged.kind)] = now
        self._note_consequences(alerts, logged_alerts)
        for sent_at, message in self._ground_truth.notifications[self._processed_message_count :]:
            self._escalations.check(message, sent_at, self._undisturbed_from, self._own_ids_from)
            self._process_notification(sent_at, message)
            self._note_consequences(alerts, logged_alerts)
        self._processed_message_count = len(self._ground_truth.notifications)
        self._require_pages(_link_root_causes(leader_status["attention"]) if leader_status else ())
        self._require_pages_for_unlisted_names(leader_status["attention"] if leader_status else ())
        self._require_resolutions(alerts)
        self._require_any_page(started_at)
        self._require_impact_told()
        self._require_crash_loop_pages({status["instance_id"] for status in statuses})

    def _require_crash_loop_pages(self, running_members: set[str]) -> None:
        now = self._ground_truth.now()
        pages = self._open_pages_by_id.values()
        self._unpaged_crash_loops = {
            member: self._unpaged_crash_loops.get(member, now)
            for member in self._ground_truth.crash_loops.members() & running_members
            if not any(("crash-loop", member) in page.named_keys for page in pages)
        }
        for member, since in self._unpaged_crash_loops.items():
            deadline = max(since + CRASH_LOOP_PAGE_S, self._receiver_faulty_at + PAGE_DEADLINE_S)
            if now > deadline + self._slack_s:
                raise Violation(
                    "silent", f"no page after {now - since:.0f} s of {member}'s crashes"
                )

    def _note_consequences(
        self, alerts: Sequence[_LinkedAlert], logged_alerts: Sequence[LoggedAlert]
    ) -> None:
        """Note what follows from a page's cause on any member, since it may outlast that cause."""
        keys = {_alert_key(linked.alert) for linked in alerts}
        keys.update((alert.kind, alert.subject) for alert in logged_alerts)
        blocked_subjects = {subject for kind, subject in keys if kind == "failover-blocked"}
        self._follow_held_withdrawals(alerts)
        for page in self._open_pages_by_id.values():
            self._age_quoted_zones(page, keys)
            subjects = {subject for _, subject in page.named_keys}
            page.covered_keys.update(
                (alert.kind, alert.subject)
                for alert in logged_alerts
                if alert.severity == "critical"
                if alert.part_of in subjects or _is_quoted_obstacle(page, alert)
            )
            page.covered_keys.update(
                _alert_key(linked.alert)
                for linked in alerts
                if linked.alert["severity"] == "critical"
                if _alert_key(linked.root_cause) in page.named_keys
            )
            page.covered_keys.update(self._unknown_outages(page, blocked_subjects))
            page.covered_keys.update(self._suspended_writes(page, blocked_subjects))
            page.covered_keys.update(self._blocked_by_same_fault(page, alerts))
            page.member_names |= self._possible_member_names(page, alerts, logged_alerts)

    def _age_quoted_zones(self, page: _Page, firing_keys: set[AlertKey]) -> None:
        """Drop the zones whose alerts have left (rule 3), after a new leader's first minute."""
        now = self._ground_truth.now()
        page.quoted_zones = {
            zone: now if ("zone-error", zone) in firing_keys else seen_at
            for zone, seen_at in page.quoted_zones.items()
            if now <= max(seen_at, self._undisturbed_from + RESOLVE_S) + RESOLVE_S + self._slack_s
        }

    def _follow_held_withdrawals(self, alerts: Sequence[_LinkedAlert]) -> None:
        """Keep a held withdrawal in its page under a new id, unless it may have left that page."""
        now = self._ground_truth.now()
        for key, rrset in _held_rrsets(linked.alert for linked in alerts):
            old_key, seen_at = self._holds_by_rrset.get(rrset, (key, now))
            self._holds_by_rrset[rrset] = (key, now)
            if old_key == key or now - seen_at > RESOLVE_S:
                continue
            for page in self._open_pages_by_id.values():
                if old_key in page.named_keys | page.covered_keys:
                    page.covered_keys.add(key)

    def _blocked_by_same_fault(
        self, page: _Page, alerts: Sequence[_LinkedAlert]
    ) -> Iterator[AlertKey]:
        """Yield the blocked failovers that quote the provider's error that a page has quoted."""
        if "failover-blocked" not in page.families:
            return
        lasting_causes = page.causes.intersection(self._active_causes())
        names = self._ground_truth.balancers_by_name.keys()
        for alert in (one.alert for one in alerts if one.alert["kind"] == "failover-blocked"):
            error = _ZONE_ERROR.search(alert["sentence"])
            # The error may name whichever name the provider was asked to change first.
            tokens = _tokenize(" ".join(error.groups())) - names if error else set()
            is_quoted = tokens and tokens <= page.text_tokens
            if is_quoted and _has_fault(lasting_causes, self._providers_of(*_alert_key(alert))):
                yield _alert_key(alert)

    def _unknown_outages(self, page: _Page, blocked_subjects: set[str]) -> Iterator[AlertKey]:
        """Yield the blocked failovers that may only report the unknown health of a page's name."""
        if not blocked_subjects or _OUTAGE_FAMILY not in page.families:
            return
        keys = page.named_keys | page.covered_keys
        for copy in self._ground_truth.copies_by_key.values():
            subjects = blocked_subjects & {copy.key, "more"}
            is_in_page = ("all-down", copy.key) in keys or _has_causes_of(page, copy.balancer)
            if subjects and is_in_page and self._recovery_model.may_be_unknown(copy.name.fqdn):
                yield from (("failover-blocked", subject) for subject in {copy.key, *subjects})

    def _suspended_writes(self, page: _Page, blocked_subjects: set[str]) -> Iterator[AlertKey]:
        """Yield the blocked failovers whose unknown health may continue a page's failed write."""
        if not blocked_subjects or _PROVIDER not in page.families:
            return
        exemptions_by_copy = self._oracle.obstacle_tracker.exemptions_by_copy
        for copy in self._ground_truth.copies_by_key.values():
            subjects = blocked_subjects & {copy.key, "more"}
            has_failed = exemptions_by_copy[copy].faulty_at >= page.sent_at - PAGE_DEADLINE_S
            has_change = self._oracle.history(copy).ideal_since > page.began_at - RESOLVE_S
            is_in_page = has_failed and has_change and _has_fault(page.causes, {copy.provider})
            if subjects and is_in_page and self._recovery_model.may_be_unknown(copy.name.fqdn):
                yield from (("failover-blocked", subject) for subject in {copy.key, *subjects})

    def _providers_of(self, kind: str, subject: str) -> set[Provider]:
        """Return the providers that an alert is about; all, if its subject does not tell."""
        copies = self._alert_oracle.copies_of({"kind": kind, "subject": subject, "sentence": ""})
        return {copy.provider for copy in copies} or set(self._ground_truth.scenario.providers)

    def _may_have_joined(self, page: _Page, kind: str, subject: str) -> bool:
        """Return whether a page can contain a root cause of this kind without naming it."""
        family = _FAMILY_BY_ALERT_KIND.get(kind, kind)
        if family not in page.families:
            return False
        if page.is_open_ended or subject == "more" or family not in (_PROVIDER, "failover-blocked"):
            return True
        providers = page.providers & self._providers_of(kind, subject)
        if family == _PROVIDER:
            return bool(providers)
        # Blocked failovers have a common cause only in the error of a provider.
        return _has_fault(self._seen_at_by_cause, providers)

    def _possible_member_names(
        self, page: _Page, alerts: Sequence[_LinkedAlert], logged_alerts: Sequence[LoggedAlert]
    ) -> set[str]:
        """Return the load balancers that have an alert in a page, or one with the same cause."""
        balancers = self._ground_truth.balancers_by_name
        keys = page.named_keys | page.covered_keys
        subjects = page.names | {subject for _, subject in keys}
        subjects.update(
            alert.topic
            for alert in logged_alerts
            if (alert.kind, alert.subject) in keys
            or self._may_share_obstacle(page, alert.kind, alert.subject)
            # A blocked failover can follow from an error in its zone.
            or (
                alert.kind == "failover-blocked"
                and self._may_have_joined(page, "zone-error", alert.subject)
            )
        )
        for linked in alerts:
            root_key = _alert_key(linked.root_cause)
            is_member = root_key in keys or _alert_key(linked.alert) in keys
            if is_member or self._may_share_obstacle(page, *root_key):
                subjects |= _subjects_of(linked.alert)
        if "more" in subjects or page.is_truncated:
            return set(balancers)
        names = {subject.partition("@")[0] for subject in subjects | page.text_tokens}
        if _OUTAGE_FAMILY in page.families:  # Warnings about the same servers or sites join it.
            entries = [
                e for name in names & balancers.keys() for e in balancers[name].listed_entries
            ]
            servers = {e.server for e in entries if ("server", e.server) in page.causes}
            sites = {e.site for e in entries if e.site and e.server in servers}
            names.update(
                name
                for name, balancer in balancers.items()
                if any(e.server in servers or e.site in sites for e in balancer.listed_entries)
            )
        return names & balancers.keys()

    def _may_share_obstacle(self, page: _Page, kind: str, subject: str) -> bool:
        is_outage = _FAMILY_BY_ALERT_KIND.get(kind) == _OUTAGE_FAMILY
        return not is_outage and self._may_have_joined(page, kind, subject)

    def _require_pages_for_unlisted_names(self, alerts: Sequence[Alert]) -> None:
        """Require a page for the cause of each outage that the leader's status only counts."""
        now = self._ground_truth.now()
        listed = {alert["subject"] for alert in alerts if alert["kind"] == "all-down"}
        problems = self._alert_oracle.lasting_problems if "more" in listed else ()
        self._unpaged_since_by_unlisted_name = {
            copy.key: self._unpaged_since_by_unlisted_name.get(copy.key, now)
            for copy, kind, _ in problems
            if kind == "all-down" and copy.key not in listed
            if self._recovery_model.is_certainly_down(copy.name.fqdn)
            if not any(_has_causes_of(p, copy.balancer) for p in self._open_pages_by_id.values())
        }
        for name, since in self._unpaged_since_by_unlisted_name.items():
            if now > max(since, self._receiver_faulty_at) + PAGE_DEADLINE_S + self._slack_s:
                raise Violation("silent", f"no page after {now - since:.0f} s for unlisted {name}")

    def _require_impact_told(self) -> None:
        """Require that the page for a failed address in DNS has said that clients are affected."""
        now = self._ground_truth.now()
        overdue_names = _names_with_failures(self._alert_oracle.overdue_problems)
        lasting_names = _names_with_failures(self._alert_oracle.lasting_problems)
        untold_since_by_name = {}
        for name in overdue_names | lasting_names.intersection(self._untold_since_by_name):
            keys = {("failover-blocked", name), ("all-down", name)}
            pages = [
                page
                for page in self._open_pages_by_id.values()
                if not keys.isdisjoint(page.named_keys | page.covered_keys)
            ]
            others = (page for page in self._open_pages_by_id.values() if name in page.text_tokens)
            if not pages or any(page.has_told_impact for page in (*pages, *others)):
                continue
            since = untold_since_by_name[name] = self._untold_since_by_name.get(name, now)
            # The wait for a leader counts once, however often it changes.
            deadline = max(since, self._receiver_faulty_at) + PAGE_DEADLINE_S + self._slack_s
            deadline += LEADER_WAIT_S_MAX * (self._recovery_model.unsettled_at > since)
            if now > deadline and name in overdue_names:
                text = f'the page "{pages[0].title}" has not said so after {now - since:.0f} s'
                raise Violation("silent", f"clients of {name} get a failed address, but {text}")
        self._untold_since_by_name = untold_since_by_name

    def _require_any_page(self, started_at: float) -> None:
        """Require a page for a lasting failure, however often the leader changes."""
        if any(page.families != {"crash-loop"} for page in self._open_pages_by_id.values()):
            self._page_open_at = self._ground_truth.now()
        waiting_since = max(self._unpaged_since, started_at, self._receiver_faulty_at)
        waited_s = self._ground_truth.now() - waiting_since
        if waited_s > PAGE_DEADLINE_S + LEADER_WAIT_S_MAX + self._slack_s:
            raise Violation("silent", f"no page was sent {waited_s:.0f} s after a critical alert")

    def _process_notification(self, sent_at: float, message: Mapping[str, Any]) -> None:
        if message["state"] == "resolved":
            if (page := self._open_pages_by_id.pop(message["id"], None)) is not None:
                self._require_alerts_ended(page, sent_at)
                self._recovery_model.on_resolution(
                    message["id"], page.title, is_excused=self._may_resolve_early(page)
                )
                self._unpaged_alerts_by_key = {
                    key: unpaged_alert
                    for key, unpaged_alert in self._unpaged_alerts_by_key.items()
                    if not (
                        unpaged_alert.last_seen < page.sent_at
                        and _page_covers_alert(page, unpaged_alert)
                    )
                }
            return
        if message["severity"] != "critical":
            return
        is_new_page = message["id"] not in self._open_pages_by_id
        is_delayed = sent_at <= self._retry_deadline
        open_until = min(sent_at, self._fault_started_at + RESOLVE_S - self._slack_s)
        page = self._open_pages_by_id.get(message["id"]) or _Page(
            message["title"],
            sent_at,
            sent_at,
            message["instance_id"],
            open_until if is_delayed else sent_at,
        )
        page.is_delayed |= is_delayed
        problems = [problem for problem in message["problems"] if problem["severity"] == "critical"]
        if not is_new_page and message["message_id"] not in page.message_ids:
            self._require_justified_repeat(page, message)
        self._note_message(page, sent_at, message)
        page.named_keys |= {
            _alert_key(problem) for problem in problems if problem["kind"] != "outage"
        }
        names = _tokenize(message["title"]) & {
            copy.key for copy in self._ground_truth.copies_by_key.values()
        }
        if message["title"].startswith("outage "):
            page.named_keys |= {("all-down", name) for name in names}
            for name in names if is_new_page else ():
                self._recovery_model.on_page(
                    message["id"],
                    name.partition("@")[0],
                    open_until=page.open_until,
                    may_be_shared=page.may_be_shared,
                )
        elif message["title"].startswith("failover blocked "):
            page.named_keys |= {("failover-blocked", name) for name in names}
        page.has_told_outage = (
            message["title"].startswith("outage ")
            and not (is_delayed or page.may_be_shared)
            and any(self._recovery_model.is_certainly_down(n.partition("@")[0]) for n in names)
        )
        page.families |= set(map(_alert_family, problems))
        page.providers.update(*(self._providers_of(*_alert_key(alert)) for alert in problems))
        page.text_tokens |= _tokenize(message["text"])
        page.names |= _names_in(message)
        page.causes |= {
            cause
            for cause, seen_at in self._seen_at_by_cause.items()
            if seen_at > sent_at - PAGE_DEADLINE_S
        }
        page.is_truncated |= message["more_problems"] > 0
        page.is_truncated |= any(problem["subject"] == "more" for problem in problems)
        if is_new_page:
            self._require_justified_page(page, has_ended=_ENDED_NOTE in message["text"])
        self._open_pages_by_id[message["id"]] = page

    def _note_message(self, page: _Page, sent_at: float, message: Mapping[str, Any]) -> None:
        if not page.message_ids:
            unsettled_at = max(self._recovery_model.unsettled_at, self._member_absent_at)
            is_cluster = self._ground_truth.scenario.members > 1
            page.began_at = self._fault_started_at if page.is_delayed else sent_at
            page.may_be_shared = is_cluster and unsettled_at > page.began_at - RESOLVE_S
        if "failover-blocked" in {*page.families, *map(_alert_family, message["problems"])}:
            page.quoted_zones |= {zone: sent_at for zone, _ in _ZONE_ERROR.findall(message["text"])}
        page.message_ids.add(message["message_id"])
        page.last_sent_at = sent_at
        page.sent_at_by_sender[message["instance_id"], message["worsened"]] = sent_at
        page.has_worsened |= message["worsened"]
        page.has_told_impact |= message["impact"].startswith("clients are affected")
        page.has_told_impact |= message["worsened"] or message["title"].startswith("outage ")

    def _require_justified_repeat(self, page: _Page, message: Mapping[str, Any]) -> None:
        """Require that an open page is sent again only if it has got worse, and only once."""
        if message["worsened"] and self._may_have_worsened(page):
            return
        # "The obstacle of a blocked failover becomes known."
        has_new_cause = any(
            problem["kind"] != "failover-blocked" for problem in message["problems"]
        )
        if page.title.startswith("failover blocked (") and has_new_cause:
            return
        # The sender may have lost the lease before it could store the delivery.
        changes = (*self._leader_change_times, self._oracle.lease_lapsed_until)
        is_unstored = any(0 <= at - page.last_sent_at <= PAGE_DEADLINE_S for at in changes)
        if not (is_unstored or self._is_shared_message(page, message)):
            raise Violation("false-alarm", f'"{page.title}" was sent again, but is no worse')

    def _may_have_worsened(self, page: _Page) -> bool:
        """Return whether a page's own alerts may have affected clients for the first time."""
        if page.has_worsened or page.has_told_outage:
            return False
        impaired_names = {
            name
            for name, impaired_at in self._recovery_model.impaired_at_by_name.items()
            if impaired_at > page.began_at - RESOLVE_S
        }
        if page.is_open_ended or not page.families <= _SCOPED_FAMILIES:
            return bool(impaired_names)
        own_names = set(page.member_names)
        if page.families - {_OUTAGE_FAMILY}:
            copies = self._ground_truth.all_copies
            has_provider_alert = _PROVIDER in page.families
            own_names.update(
                copy.name.fqdn
                for copy in copies
                if copy.provider in page.providers
                if has_provider_alert or _has_fault(self._seen_at_by_cause, {copy.provider})
            )
        return not own_names.isdisjoint(impaired_names)

    def _is_shared_message(self, page: _Page, message: Mapping[str, Any]) -> bool:
        """Return whether a message is a process's first about these alerts under a shared id."""
        sender = (message["instance_id"], message["worsened"])
        is_first = page.sent_at_by_sender.get(sender, LONG_AGO) <= self._member_absent_at
        is_news = not _names_in(message) <= page.names
        is_news |= not set(map(_alert_family, message["problems"])) <= page.families
        return page.may_be_shared and (is_first or is_news)

    def _may_resolve_early(self, page: _Page) -> bool:
        """Return whether a resolution leaves its names to another page."""
        others = self._open_pages_by_id.values()
        is_duplicate = any(page.named_keys & other.named_keys for other in others)
        return is_duplicate or self._may_have_undelivered_duplicate(page)

    def _may_have_undelivered_duplicate(self, page: _Page) -> bool:
        """Return whether the receiver may be refusing another member's page for the same alerts."""
        truth = self._ground_truth
        is_delayed = truth.scenario.members > 1 and truth.now() <= self._retry_deadline
        has_new_leader = self._recovery_model.unsettled_at > page.open_until - RESOLVE_S
        return is_delayed and (page.may_be_shared or has_new_leader)

    def _may_end_unsent(self, unpaged_alert: _UnpagedAlert) -> bool:
        """Return whether an alert's incident may end before the receiver accepts its page."""
        return unpaged_alert.lasted_until + RESOLVE_S <= self._receiver_faulty_at + PAGE_DEADLINE_S

    def _require_justified_page(self, page: _Page, *, has_ended: bool) -> None:
        is_delayed = page.is_delayed
        window_start = (
            (self._fault_started_at if is_delayed else page.sent_at)
            - PAGE_DEADLINE_S
            - POLL_INTERVAL_S
            - self._slack_s
        )
        # An isolated member's status cannot be seen.
        last_seen_by_family = dict(self._seen_at_by_family)
        for family in ("raft-no-leader", "kubernetes"):
            last_seen_by_family[family] = max(
                self._member_absent_at, last_seen_by_family.get(family, LONG_AGO)
            )
        # A delayed message from the next leader lists only the alerts that are still firing.
        families = page.families or (last_seen_by_family.keys() if is_delayed else ())
        if not any(
            last_seen_by_family.get(family, LONG_AGO) >= window_start for family in families
        ):
            raise Violation("false-alarm", f'the page "{page.title}" has no critical alert')
        earlier_pages = [self._open_pages_naming(key) for key in page.named_keys]
        # "If a critical incident ends first, its message and resolution are each retried."
        if not earlier_pages or not all(earlier_pages) or (has_ended and is_delayed):
            return
        if all(any(self._must_know(page.sender, p) for p in pages) for pages in earlier_pages):
            raise Violation("false-alarm", f'"{page.title}" paged again while it was open')
        self.has_duplicate = True

    def _open_pages_naming(self, key: AlertKey) -> list[_Page]:
        """Return the open pages that name an alert that has fired ever since."""
        began_at, _ = self._episodes_by_key.get(key, (NEVER, NEVER))
        pages = self._open_pages_by_id.values()
        return [page for page in pages if key in page.named_keys and began_at <= page.sent_at]

    def _must_know(self, member: str, page: _Page) -> bool:
        """Return whether a member must know of a page, although it may not have been stored."""
        has_pods = bool(self._ground_truth.scenario.lease_s)
        may_be_new_pod = has_pods and self._member_absent_at >= page.sent_at
        if member == page.sender and not may_be_new_pod:
            return True
        changes = self._leader_change_times
        return not any(0 <= at - page.sent_at <= PAGE_DEADLINE_S for at in changes)

    def _require_alerts_ended(self, page: _Page, resolved_at: float) -> None:
        if self._may_have_undelivered_duplicate(page):
            return
        for key in page.named_keys.difference(
            *(other_page.named_keys for other_page in self._open_pages_by_id.values())
        ):
            others = self._open_pages_by_id.values()
            if key[0] == "zone-errors" and any(_PROVIDER in other.families for other in others):
                continue  # This summary also counts the zones of the other page.
            first_seen, last_seen = self._episodes_by_key.get(key, (LONG_AGO, LONG_AGO))
            is_recent = last_seen > resolved_at - RESOLVE_S + self._slack_s
            if first_seen <= page.open_until and is_recent:
                text = f"{resolved_at - last_seen:.0f} s after {key[0]} ({key[1]}) was firing"
                raise Violation("silent", f'the page "{page.title}" resolved {text}')

    def _update_episode(self, linked_alert: _LinkedAlert) -> None:
        now, key, firing_since = (
            self._ground_truth.now(),
            _alert_key(linked_alert.alert),
            linked_alert.alert["since"],
        )
        if linked_alert.root_cause is linked_alert.alert:
            self._root_since_by_key[key] = firing_since
        elif linked_alert.root_cause["kind"] != "outage":
            return
        elif (
            key[0] == "failover-blocked"
            and self._root_since_by_key.get(key, firing_since) != firing_since
        ):
            # It ended, and now has another obstacle: "another cause follows later" in the manual.
            return
        first_seen, last_seen = self._episodes_by_key.get(key, (now, now))
        self._episodes_by_key[key] = (
            first_seen if now - last_seen < RESOLVE_S - 2 * POLL_INTERVAL_S else now,
            now,
        )

    def _require_pages(self, alerts: Sequence[_LinkedAlert]) -> None:
        now, present_keys = self._ground_truth.now(), set()
        for tracked_alert in alerts:
            if (
                tracked_alert.alert["severity"] != "critical"
                or tracked_alert.alert["kind"] == "outage"
            ):
                continue
            present_keys.add(key := _alert_key(tracked_alert.alert))
            self._update_episode(tracked_alert)
            if any(
                key in page.named_keys or key in page.covered_keys
                for page in self._open_pages_by_id.values()
            ):
                self._unpaged_alerts_by_key.pop(key, None)
                self._note_page_after_hold_down(tracked_alert)
                continue
            previous_sighting = self._unpaged_alerts_by_key.get(key)
            is_same_episode = previous_sighting and (
                previous_sighting.linked_alert.alert["since"] == tracked_alert.alert["since"]
                or _outlasted_hold_down(previous_sighting)
            )
            first_seen = (
                previous_sighting.first_seen if previous_sighting and is_same_episode else now
            )
            # An alert can outlast its root, and still follows from it.
            related_keys = (
                tracked_alert.related_keys | previous_sighting.linked_alert.related_keys
                if previous_sighting and is_same_episode
                else tracked_alert.related_keys
            )
            recurred_at, lasted_until = first_seen, now
            if previous_sighting and is_same_episode:
                recurred_at = (
                    previous_sighting.recurred_at
                    if now - previous_sighting.last_seen <= POLL_INTERVAL_S
                    else now
                )
                if recurred_at > first_seen and now - recurred_at < HOLD_DOWN_S:
                    lasted_until = previous_sighting.lasted_until
            self._unpaged_alerts_by_key[key] = _UnpagedAlert(
                tracked_alert._replace(related_keys=related_keys),
                self._causes_of(tracked_alert),
                first_seen,
                now,
                recurred_at,
                lasted_until,
            )
        self._check_page_deadlines(present_keys, now)

    def _note_page_after_hold_down(self, linked_alert: _LinkedAlert) -> None:
        """Note a page that a covered alert may have opened, since an older one need not have it."""
        now = self._ground_truth.now()
        key = _alert_key(linked_alert.alert)
        began_at, _ = self._episodes_by_key.get(key, (NEVER, NEVER))
        for page in self._open_pages_by_id.values():
            if began_at <= page.sent_at <= began_at + PAGE_DEADLINE_S:
                causes = self._causes_of(linked_alert)
                if _page_covers_alert(page, _UnpagedAlert(linked_alert, causes, *[now] * 4)):
                    page.covered_keys.add(key)

    def _check_page_deadlines(self, present_keys: set, now: float) -> None:
        for key, tracked_alert in list(self._unpaged_alerts_by_key.items()):
            if covering_pages := [
                page
                for page in self._open_pages_by_id.values()
                if _page_covers_alert(page, tracked_alert)
                or self._covers_count(page, tracked_alert)
            ]:
                covering_pages[-1].covered_keys.add(key)
            deadline = (
                max(tracked_alert.first_seen, self._receiver_faulty_at)
                + PAGE_DEADLINE_S
                + self._slack_s
            )
            if self._may_end_unsent(tracked_alert):
                deadline = max(deadline, self._retry_deadline + self._slack_s)
            if covering_pages or not (key in present_keys or _outlasted_hold_down(tracked_alert)):
                del self._unpaged_alerts_by_key[key]
            elif _outlasted_hold_down(tracked_alert) and now > deadline:
                alert, titles = (
                    tracked_alert.linked_alert.alert,
                    [page.title for page in self._open_pages_by_id.values()],
                )
                text = f"{alert['kind']}: {alert['sentence']} (open pages: {titles or 'none'})"
                raise Violation(
                    "silent", f"no page after {now - tracked_alert.first_seen:.0f} s for {text}"
                )

    def _covers_count(self, page: _Page, unpaged_alert: _UnpagedAlert) -> bool:
        """Return whether a page, with the others of its family, has the causes behind ``more``."""
        alert, root_cause, _ = unpaged_alert.linked_alert
        family = _alert_family(root_cause)
        if alert["subject"] != "more" or family not in page.families:
            return False
        if alert["kind"] == "all-down":
            return True  # `_require_pages_for_unlisted_names` checks each name that it counts.
        pages = (other for other in self._open_pages_by_id.values() if family in other.families)
        return unpaged_alert.causes <= {cause for other in pages for cause in other.causes}

    def _require_resolutions(self, alerts: Sequence[_LinkedAlert]) -> None:
        now, self.is_resolving = self._ground_truth.now(), False
        model = self._recovery_model
        for page in self._open_pages_by_id.values():
            if any(self._is_related(page, linked_alert) for linked_alert in alerts):
                page.justified_at = now
                continue
            self.is_resolving = True
            if self._may_lack_data(page, alerts):
                page.justified_at = now
                continue
            # A member resolves the pages about itself, so it must have been running for a while.
            restarted_at = max(model.unsettled_at, self._member_absent_at)
            deadline = max(
                page.justified_at + model.quiet_s_max,
                restarted_at + RESOLVE_AFTER_RESTART_S - RESOLVE_S + model.quiet_s_max,
                self._retry_deadline,
            )
            if now > deadline + POLL_INTERVAL_S + len(self._open_pages_by_id) + self._slack_s:
                text = f"{now - page.justified_at:.0f} s after its alerts ended"
                raise Violation("false-alarm", f'the page "{page.title}" is still open {text}')

    def _is_related(self, page: _Page, linked_alert: _LinkedAlert) -> bool:
        """Return whether an alert may be a page's own, or is a total outage that hides one."""
        names = _subjects_of(linked_alert.alert)
        kind, subject = _alert_key(linked_alert.alert)
        is_member_down = kind == "all-down" and subject.partition("@")[0] in page.member_names
        fqdns = {name.partition("@")[0] for name in names}
        fqdns &= self._ground_truth.balancers_by_name.keys()
        is_outage = _alert_family(linked_alert.root_cause) == _OUTAGE_FAMILY
        is_other_outage = is_outage and fqdns and fqdns.isdisjoint(page.member_names)
        has_same_cause = self._may_have_joined(page, *_alert_key(linked_alert.root_cause))
        return (
            (is_member_down and "failover-blocked" in page.families)
            or (has_same_cause and not is_other_outage)
            or not linked_alert.related_keys.isdisjoint(page.named_keys | page.covered_keys)
            or not names.isdisjoint(page.text_tokens)
        )

    def _may_have_unread_zone(self, page: _Page, alerts: Sequence[_LinkedAlert]) -> bool:
        """Return whether the leader may be unable to read a zone at one of a page's providers."""
        truth = self._ground_truth
        providers = set(truth.scenario.providers if page.is_open_ended else page.providers)
        providers.update(c.provider for c in truth.all_copies if c.name.fqdn in page.member_names)
        keys = (_alert_key(one.alert) for one in alerts if _alert_family(one.alert) == _PROVIDER)
        return (
            _has_fault(self._active_causes(), providers)
            # A zone that has not been found can be any zone.
            or any(key[0] == "zone-unknown" or providers & self._providers_of(*key) for key in keys)
            or any(
                self._oracle.writable_from(copy, is_urgent=False) > truth.now()
                for copy in truth.copies_by_key.values()
            )
        )

    def _may_lack_data(self, page: _Page, alerts: Sequence[_LinkedAlert]) -> bool:
        """Return whether dnslb may be unable to tell that a page's alerts have ended."""
        kinds = {kind for kind, _ in page.named_keys | page.covered_keys}
        kinds |= page.families - {_OUTAGE_FAMILY}
        balancers = self._ground_truth.balancers_by_name
        is_zoneless = kinds and all(kind.startswith(_ZONELESS_KINDS) for kind in kinds)
        is_zone_unread = not is_zoneless and self._may_have_unread_zone(page, alerts)
        # A follower cannot tell why a failed address is still in DNS.
        has_failure = not set(self._active_causes()).isdisjoint(
            ("server", server)
            for name in page.member_names & balancers.keys()
            for server in balancers[name].entries_by_server
        )
        if is_zone_unread or (page.may_be_shared and has_failure):
            return True
        return not self._recovery_model.is_health_known(page.member_names)


def _link_root_causes(alerts: Sequence[Alert]) -> list[_LinkedAlert]:
    """Return the critical alerts and warnings of one member with their root causes."""
    sorted_alerts = sorted(alerts, key=lambda alert: alert["severity"] == "critical")
    roots_by_subject = {
        alert["subject"]: alert for alert in sorted_alerts if not alert.get("part_of")
    }
    urgent_alerts = [alert for alert in alerts if alert["severity"] != "info"]
    alert_root_pairs = [
        (alert, roots_by_subject.get(alert.get("part_of"), alert)) for alert in urgent_alerts
    ]
    groups_by_root: dict[AlertKey, set[AlertKey]] = {}
    for alert, root in alert_root_pairs:
        groups_by_root.setdefault(_alert_key(root), {_alert_key(root)}).add(_alert_key(alert))
    keys_by_root = {
        key: frozenset(keys) for key, keys in groups_by_root.items() if key[0] != "outage"
    }
    return [
        _LinkedAlert(
            alert, root, keys_by_root.get(_alert_key(root)) or frozenset({_alert_key(alert)})
        )
        for alert, root in alert_root_pairs
    ]


def _page_covers_alert(page: _Page, unpaged_alert: _UnpagedAlert) -> bool:
    """Return whether a page names an alert, or has its cause."""
    linked_alert, family = (
        unpaged_alert.linked_alert,
        _alert_family(unpaged_alert.linked_alert.root_cause),
    )
    if not (
        linked_alert.related_keys.isdisjoint(page.named_keys)
        and linked_alert.related_keys.isdisjoint(page.covered_keys)
    ):
        return True
    if page.is_delayed and unpaged_alert.last_seen < page.sent_at and family in page.families:
        return True
    # Like one that the page names, an omitted alert stays in it when another address fails.
    may_be_member = page.is_truncated and family == "failover-blocked" and family in page.families
    if may_be_member and not unpaged_alert.causes.isdisjoint(page.causes):
        return True
    may_omit = family in (_OUTAGE_FAMILY, _PROVIDER) or page.is_truncated
    return may_omit and family in page.families and unpaged_alert.causes <= page.causes


def _is_quoted_obstacle(page: _Page, alert: LoggedAlert) -> bool:
    """Return whether a page has quoted "the same alert" (rule 1), whose error may have changed."""
    return alert.kind == "zone-error" and alert.subject in page.quoted_zones


def _has_causes_of(page: _Page, balancer: Balancer) -> bool:
    """Return whether a page was sent for outages while all servers of a name were unusable."""
    return (_OUTAGE_FAMILY in page.families or page.is_truncated) and all(
        ("server", entry.server) in page.causes or ("override", entry.value) in page.causes
        for entry in balancer.listed_entries
    )


def _held_rrsets(alerts: Iterable[Alert]) -> Iterator[tuple[AlertKey, tuple[str, ...]]]:
    """Yield each held withdrawal with its name and record type."""
    for alert in alerts:
        if alert["kind"] == "held-withdrawal" and (name := alert.get("group", {}).get("label")):
            yield _alert_key(alert), (name, *_RECORD_TYPE.findall(alert["sentence"])[:1])


def _subjects_of(alert: Alert) -> set[str]:
    facts = alert.get("about") or {}
    return {alert["subject"], facts.get("name") or alert["subject"], *facts.get("names", ())}


def _has_fault(causes: Iterable[Cause], providers: AbstractSet[Provider]) -> bool:
    return any(cause[0] == "provider" and cause[1] in providers for cause in causes)


def _names_in(message: Mapping[str, Any]) -> set[str]:
    problems = message["problems"]
    names = {name for alert in problems for name in (alert.get("about") or {}).get("names", ())}
    return names.union(alert["subject"] for alert in problems)


def _names_with_failures(problems: Iterable[OverdueProblem]) -> set[str]:
    return {problem.copy.key for problem in problems if problem.kind in ("failed", "all-down")}


def _outlasted_hold_down(unpaged_alert: _UnpagedAlert) -> bool:
    return unpaged_alert.last_seen - unpaged_alert.first_seen >= HOLD_DOWN_S


def _alert_key(alert: Alert) -> AlertKey:
    return alert["kind"], alert["subject"]


def _alert_family(alert: Alert) -> str:
    return _FAMILY_BY_ALERT_KIND.get(alert["kind"], alert["kind"])


def _term(status: Mapping[str, Any]) -> int:
    return status["term"] or 0


def _tokenize(text: str) -> set[str]:
    return set(re.findall(r"[\w.:@-]*\w", text))
