"""Judges in every scenario that pages arrive and resolve, by `docs/internals/paging.md`.

`AlertOracle` requires the right critical alerts in the status, and this requires that they page.

- ``silent``: a page is open 30 s after a critical alert that lasts 10 s. For a name's first
  outage, both times are 20 s longer. If the receiver fails until the alert has ended, it still gets
  the page, at the slower pace of other retries, or a warning if the alert was short. If clients
  get a failed address, a page has said so. A page does not resolve while its alert fires.
- ``false-alarm``: a page has a critical alert, and resolves after it. The number of messages is
  bounded.

Which page belongs to which alert is up to a `Grouping`: `IncidentOracle` in a calm scenario, and
otherwise `AnyGrouping`. `RecoveryModel` says when a page may resolve, and when it must.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tests.generated.alert_oracle import Alert, AlertOracle, OverdueProblem
from tests.generated.expectations import SLACK_S
from tests.generated.ground_truth import LONG_AGO, NEVER
from tests.generated.grouping import AnyGrouping, Grouping
from tests.generated.incident_oracle import IncidentOracle
from tests.generated.oracle import LEADER_WAIT_S_MAX, Oracle, Violation
from tests.generated.pages import (
    BLOCKED,
    FIRST_OUTAGE_WAIT_S,
    HELD_BACK_S_MAX,
    HOLD_DOWN_S,
    PAGE_DEADLINE_S,
    PROVIDER,
    SHORT_INCIDENT_S,
    AlertKey,
    LinkedAlert,
    Message,
    Page,
    family_of,
    key_of,
    link_root_causes,
    words_of,
)
from tests.generated.recovery_model import RESOLVE_S, RecoveryModel
from tests.generated.recurrence_oracle import STABLE_AFTER_S

RETRY_S_MAX = 300
"""The limit in the manual."""
POLL_INTERVAL_S = 6
"""The longest time between two looks at the status."""
CRASH_LOOP_PAGE_S = 3
"""The time in which a crash loop pages, since it has no hold-down."""
MESSAGES_PER_MINUTE_MAX = 10
"""More critical messages are a flood. Each change of the leader allows another one."""


@dataclass
class _UnpagedAlert:
    """A critical alert of the leader that no page covers."""

    linked_alert: LinkedAlert
    first_seen: float
    last_seen: float
    shared_wait_end: float = LONG_AGO
    """For a held withdrawal, the end of the longer wait of its name's first outage."""


class PageOracle:
    def __init__(self, oracle: Oracle, alert_oracle: AlertOracle) -> None:
        self._truth = oracle.ground_truth
        self._oracle = oracle
        self._alert_oracle = alert_oracle
        self._slack_s = SLACK_S + oracle.extra_tolerance_s
        self._model = RecoveryModel(oracle, self._slack_s)
        self._pages_by_id: dict[str, Page] = {}
        self._open_pages = self._pages_by_id.values()
        self._grouping: Grouping = AnyGrouping(oracle, self._model, self._open_pages)
        if oracle.scenario.is_calm:
            self._grouping = IncidentOracle(oracle, alert_oracle, self._model, self._open_pages)
        self._log_count = 0
        self._message_count = 0
        self._sent_at_by_message_id: dict[str, float] = {}
        self._checked_at = LONG_AGO
        self._page_open_at = LONG_AGO
        self._leader_identity: object = None
        self._seen_at_by_family: dict[str, float] = {}
        # By each alert's key and `since`.
        self._unpaged_alerts: dict[tuple[AlertKey, object], _UnpagedAlert] = {}
        # By when each outage of the current leader had used up its longer wait.
        self._wait_end_by_key: dict[AlertKey, float] = {}
        # Since when the clients of each name have had a failed address that no page told of.
        self._untold_since_by_name: dict[str, float] = {}
        # Since when each running member has been in a crash loop that has no page.
        self._unpaged_crash_loops: dict[str, float] = {}
        # When each critical alert was first and last seen, apart from brief recoveries.
        self._episodes_by_key: dict[AlertKey, tuple[float, float]] = {}
        # The `since` of each critical alert when it was last a root cause.
        self._root_since_by_key: dict[AlertKey, object] = {}
        self._fault_started_at = LONG_AGO
        self._receiver_faulty_at = LONG_AGO
        self._was_receiver_faulty = False
        self.is_resolving = False
        """Whether a page is open whose alerts have ended."""
        self.has_duplicate = False
        """Whether an alert was paged under two ids, each of which needs its resolution."""

    @property
    def has_unchecked_events(self) -> bool:
        """Whether a message has arrived, or a brief alert may have joined a page."""
        has_alert = self._truth.alert_logged_at > self._checked_at and bool(self._open_pages)
        return has_alert or self._message_count < len(self._truth.notifications)

    @property
    def is_settled(self) -> bool:
        """Whether no page will become due unless something changes."""
        waits = (self._unpaged_alerts, self._untold_since_by_name, self._unpaged_since < NEVER)
        return (self._grouping.is_settled and not any(waits)) or bool(self._truth.receiver_fault)

    @property
    def _unpaged_since(self) -> float:
        """Since when a lasting failure has been reported, if no page has been open since."""
        reported_at = self._alert_oracle.first_reported_at
        return NEVER if self._page_open_at >= reported_at else reported_at

    @property
    def _retry_deadline(self) -> float:
        """When every message that the receiver's last fault delayed has been delivered."""
        if self._receiver_faulty_at == LONG_AGO:
            return LONG_AGO
        back_off_s = min(RETRY_S_MAX, 2 * (self._receiver_faulty_at - self._fault_started_at))
        return self._receiver_faulty_at + back_off_s + PAGE_DEADLINE_S

    @property
    def _late_page_deadline(self) -> float:
        """Like `_retry_deadline`, for a page that is held back because its alerts have ended."""
        return self._receiver_faulty_at + PAGE_DEADLINE_S + HELD_BACK_S_MAX

    def update(self, running_count: int) -> None:
        """Note what is wrong, and how many members run. Call this each second and after a step."""
        now = self._truth.now()
        is_receiver_faulty = bool(self._truth.receiver_fault)
        # A message that still awaits its retry cannot be delivered while dnslb is stopped.
        is_receiver_faulty |= not running_count and now <= self._retry_deadline
        if is_receiver_faulty and now > self._retry_deadline:
            self._fault_started_at = now
        if is_receiver_faulty or self._was_receiver_faulty:
            self._receiver_faulty_at = now
        self._was_receiver_faulty = is_receiver_faulty
        if not running_count:
            self._unpaged_alerts.clear()
            self._untold_since_by_name.clear()
        self._model.update(running_count)
        self._grouping.update()

    def check_notifications(self, statuses: Sequence[Mapping[str, Any]]) -> None:
        """Check the messages against the statuses of the running members."""
        now = self._checked_at = self._truth.now()
        leader_alerts = self._follow_leader(statuses)
        alerts = [linked for s in statuses for linked in link_root_causes(s["attention"])]
        # An alert that comes and goes may fire only between two polls.
        logged = [a for a in self._truth.logged_alerts[self._log_count :] if a.is_critical]
        self._log_count = len(self._truth.logged_alerts)
        kinds = [alert["kind"] for linked in alerts for alert in (linked.alert, linked.root_cause)]
        kinds += [alert.kind for alert in logged]
        self._seen_at_by_family |= dict.fromkeys(map(family_of, kinds), now)
        self._grouping.note_alerts(alerts, logged)
        for sent_at, message in self._truth.notifications[self._message_count :]:
            self._grouping.check_message(message, sent_at)
            if message["state"] == "resolved":
                self._on_resolution(message, sent_at)
            elif message["severity"] == "critical":
                self._require_no_flood(message, sent_at)
                self._on_page(message, sent_at)
                self._grouping.note_alerts(alerts, logged)
                self._drop_paged_alerts()
            elif "ended before it could be delivered" in message["text"]:
                self._on_late_warning(sent_at)
        self._message_count = len(self._truth.notifications)
        self._require_pages(leader_alerts)
        self._grouping.require_own_pages(leader_alerts)
        self._require_any_page()
        self._require_impact_told()
        self._require_crash_loop_pages({status["instance_id"] for status in statuses})
        all_alerts = (alert for status in statuses for alert in status["attention"])
        provider_alerts = [alert for alert in all_alerts if family_of(alert["kind"]) == PROVIDER]
        self._require_resolutions(alerts, provider_alerts)

    def _follow_leader(self, statuses: Sequence[Mapping[str, Any]]) -> list[LinkedAlert]:
        """Return the leader's alerts. A new leader raises its own, so their time begins again."""
        leaders = (status for status in statuses if status["role"] == "leader")
        leader = max(leaders, default=None, key=lambda status: status["term"] or 0)
        started_at = self._oracle.expectations.started_at
        identity = leader and (leader["instance_id"], leader["term"], started_at)
        if identity != self._leader_identity:
            self._leader_identity = identity
            self._unpaged_alerts.clear()
            self._wait_end_by_key.clear()  # It may have been stopped during an earlier outage.
            self._model.leader_change_times.append(self._truth.now())
        return link_root_causes(leader["attention"]) if leader else []

    # --------------------------------------------------------------------------------- each message

    def _require_no_flood(self, message: Message, sent_at: float) -> None:
        self._sent_at_by_message_id.setdefault(message["message_id"], sent_at)
        count = sum(at > sent_at - 60 for at in self._sent_at_by_message_id.values())
        change_count = sum(at > sent_at - 60 for at in self._model.leader_change_times)
        if count > MESSAGES_PER_MINUTE_MAX + change_count:
            raise Violation("false-alarm", f"{count} critical messages were sent in one minute")

    def _on_page(self, message: Message, sent_at: float) -> None:
        names = words_of(message["title"]) & {c.key for c in self._truth.copies_by_key.values()}
        if page := self._pages_by_id.get(message["id"]):
            page.add(message, names)
            self._grouping.on_repeat(page, message, sent_at)
            return
        held_back_until = self._fault_started_at + HELD_BACK_S_MAX
        may_be_late = held_back_until <= sent_at <= self._late_page_deadline
        may_be_late |= sent_at <= self._retry_deadline
        due_from = self._fault_started_at if may_be_late else sent_at
        is_cluster = self._truth.scenario.members > 1
        may_be_shared = is_cluster and self._model.disturbed_at > due_from - RESOLVE_S
        page = Page(
            message["title"], message["instance_id"], sent_at, due_from, may_be_shared, sent_at
        )
        page.add(message, names)
        self._require_alert_for(page)
        for name in names if page.title.startswith("outage ") else ():
            self._model.on_page(
                message["id"],
                name.partition("@")[0],
                open_until=self._open_until(page),
                may_be_shared=may_be_shared,
            )
        earlier_pages = [
            [
                earlier
                for earlier in self._open_pages_naming(key)
                if not self._model.may_fail_alone(key[1].partition("@")[0], earlier.sent_at)
            ]
            for key in page.named_keys
        ]
        self.has_duplicate |= bool(earlier_pages) and all(earlier_pages)
        self._grouping.on_new_page(page, message, earlier_pages)
        self._pages_by_id[message["id"]] = page

    def _on_late_warning(self, sent_at: float) -> None:
        """Accept a warning in place of the page for short alerts that have resolved."""
        self._page_open_at = max(self._page_open_at, sent_at - RESOLVE_S + self._slack_s)
        for identity, unpaged in list(self._unpaged_alerts.items()):
            has_resolved = unpaged.last_seen < sent_at - RESOLVE_S + self._slack_s
            if has_resolved and unpaged.last_seen - unpaged.first_seen < SHORT_INCIDENT_S:
                del self._unpaged_alerts[identity]

    def _open_until(self, page: Page) -> float:
        """Return until when none of a page's alerts can have left it."""
        return min(page.sent_at, page.due_from + RESOLVE_S - self._slack_s)

    def _open_pages_naming(self, key: AlertKey) -> list[Page]:
        """Return the open pages that name an alert that has fired ever since."""
        began_at, _ = self._episodes_by_key.get(key, (NEVER, NEVER))
        return [p for p in self._open_pages if key in p.named_keys and began_at <= p.sent_at]

    def _require_alert_for(self, page: Page) -> None:
        # A delayed message from the next leader lists only the alerts that are still firing.
        is_delayed = page.due_from < page.sent_at
        families = page.families or (self._seen_at_by_family if is_delayed else ())
        times = [self._seen_at_by_family.get(family, LONG_AGO) for family in families]
        # A warning that keeps becoming critical for a moment is logged as an update.
        update_times = self._truth.critical_update_times
        times += [at for kind, at in update_times.items() if family_of(kind) in families]
        if page.families & {"raft-no-leader", "kubernetes"}:
            times.append(self._model.member_absent_at)  # An isolated member's status is unseen.
        window_start = page.due_from - PAGE_DEADLINE_S - POLL_INTERVAL_S - self._slack_s
        if max(times, default=LONG_AGO) < window_start:
            raise Violation("false-alarm", f'the page "{page.title}" has no critical alert')

    def _on_resolution(self, message: Message, resolved_at: float) -> None:
        if (page := self._pages_by_id.pop(message["id"], None)) is None:
            return
        # The receiver may be refusing another member's page for the same alerts.
        may_be_replaced = self._truth.scenario.members > 1 and resolved_at <= self._retry_deadline
        may_be_replaced &= self._model.disturbed_at > page.due_from - RESOLVE_S
        own_keys = page.named_keys.difference(*(other.named_keys for other in self._open_pages))
        for key in () if may_be_replaced else own_keys:
            self._require_alert_ended(page, key, resolved_at)
        is_excused = may_be_replaced or own_keys != page.named_keys
        self._model.on_resolution(message["id"], page.title, is_excused=is_excused)

    def _require_alert_ended(self, page: Page, key: AlertKey, resolved_at: float) -> None:
        kind, subject = key
        if kind == "zone-errors" and any(family_of(kind) in p.families for p in self._open_pages):
            return  # This summary also counts the zones of the other page.
        first_seen, last_seen = self._episodes_by_key.get(key, (LONG_AGO, LONG_AGO))
        is_recent = last_seen > resolved_at - RESOLVE_S + self._slack_s
        if first_seen <= self._open_until(page) and is_recent:
            text = f"{resolved_at - last_seen:.0f} s after {kind} ({subject}) was firing"
            raise Violation("silent", f'the page "{page.title}" resolved {text}')

    # ------------------------------------------------------------------------------- missing pages

    def _require_pages(self, alerts: Sequence[LinkedAlert]) -> None:
        now = self._truth.now()
        for linked in (linked for linked in alerts if linked.alert["kind"] != "outage"):
            self._update_episode(linked)
            identity = (key_of(linked.alert), linked.alert["since"])
            unpaged = self._unpaged_alerts.setdefault(identity, _UnpagedAlert(linked, now, now))
            # An alert can outlast its root, and still follows from it.
            related_keys = linked.related_keys | unpaged.linked_alert.related_keys
            unpaged.linked_alert = linked._replace(related_keys=related_keys)
            unpaged.last_seen = now
            if now - unpaged.first_seen > HOLD_DOWN_S and linked.alert["subject"] != "more":
                self._wait_end_by_key.setdefault(key_of(linked.alert), now + FIRST_OUTAGE_WAIT_S)
        self._share_outage_waits()
        self._drop_paged_alerts()
        for identity, unpaged in list(self._unpaged_alerts.items()):
            has_ended = unpaged.last_seen < now
            key, _ = identity
            counts_from = unpaged.first_seen + self._outage_wait_s(key, unpaged.first_seen)
            counts_from = max(counts_from, unpaged.shared_wait_end)
            deadline = max(counts_from, self._receiver_faulty_at) + PAGE_DEADLINE_S
            if has_ended and unpaged.first_seen <= self._retry_deadline:
                deadline = max(deadline, self._late_page_deadline)
            if has_ended and unpaged.last_seen - counts_from < HOLD_DOWN_S:
                del self._unpaged_alerts[identity]
            elif now > deadline + self._slack_s:
                alert = unpaged.linked_alert.alert
                titles = [page.title for page in self._open_pages] or "none"
                text = f"{alert['kind']}: {alert['sentence']} (open pages: {titles})"
                waited_s = now - unpaged.first_seen
                raise Violation("silent", f"no page after {waited_s:.0f} s for {text}")

    def _share_outage_waits(self) -> None:
        """Let each held withdrawal wait as long as the first outage of its name."""
        wait_end_by_name = {
            key[1]: outage.first_seen + wait_s
            for (key, _), outage in self._unpaged_alerts.items()
            if (wait_s := self._outage_wait_s(key, outage.first_seen))
        }
        for ((kind, _), _), hold in self._unpaged_alerts.items():
            if kind == "held-withdrawal" and hold.shared_wait_end == LONG_AGO:
                copies = self._alert_oracle.copies_of(hold.linked_alert.alert)
                ends = (wait_end_by_name.get(copy.key, LONG_AGO) for copy in copies)
                hold.shared_wait_end = max(ends, default=LONG_AGO)

    def _outage_wait_s(self, key: AlertKey, began_at: float) -> float:
        """Return how much longer than other alerts this one may wait."""
        kind, _ = key
        is_first = began_at < self._wait_end_by_key.get(key, NEVER)
        return FIRST_OUTAGE_WAIT_S if is_first and kind in ("all-down", "family-down") else 0

    def _drop_paged_alerts(self) -> None:
        self._unpaged_alerts = {
            identity: unpaged
            for identity, unpaged in self._unpaged_alerts.items()
            if not self._grouping.is_paged(unpaged.linked_alert)
        }

    def _update_episode(self, linked: LinkedAlert) -> None:
        now = self._truth.now()
        key = key_of(linked.alert)
        since = linked.alert["since"]
        if linked.root_cause is linked.alert:
            self._root_since_by_key[key] = since
        elif linked.root_cause["kind"] != "outage":
            return
        elif key[0] == BLOCKED and self._root_since_by_key.get(key, since) != since:
            return  # It ended, and now has another obstacle.
        first_seen, last_seen = self._episodes_by_key.get(key, (now, now))
        is_same_episode = now - last_seen < RESOLVE_S - 2 * POLL_INTERVAL_S
        self._episodes_by_key[key] = (first_seen if is_same_episode else now, now)

    def _require_any_page(self) -> None:
        """Require a page for a lasting failure, however often the leader changes."""
        now = self._truth.now()
        if any(page.families != {"crash-loop"} for page in self._open_pages):
            self._page_open_at = now
        started_at = self._oracle.expectations.started_at
        waited_s = now - max(self._unpaged_since, started_at, self._receiver_faulty_at)
        if waited_s > PAGE_DEADLINE_S + LEADER_WAIT_S_MAX + self._slack_s:
            raise Violation("silent", f"no page was sent {waited_s:.0f} s after a critical alert")

    def _require_impact_told(self) -> None:
        """Require that the page for a failed address in DNS has said that clients are affected."""
        now = self._truth.now()
        overdue_names = _names_with_failures(self._alert_oracle.overdue_problems)
        problems = self._alert_oracle.lasting_problems
        lasting_names = _names_with_failures(problems)
        down_names = {problem.copy.key for problem in problems if problem.kind == "all-down"}
        untold_since_by_name = {}
        for name in overdue_names | lasting_names.intersection(self._untold_since_by_name):
            pages = self._grouping.pages_about(name)
            if not pages or any(page.has_told_impact for page in pages):
                continue
            since = untold_since_by_name[name] = self._untold_since_by_name.get(name, now)
            counts_from = since
            if name in down_names:
                counts_from += self._outage_wait_s(("all-down", name), since)
            # The wait for a leader counts once, however often it changes.
            deadline = max(counts_from, self._receiver_faulty_at) + PAGE_DEADLINE_S + self._slack_s
            deadline += LEADER_WAIT_S_MAX * (self._model.unsettled_at > since)
            if now > deadline and name in overdue_names:
                text = f'the page "{pages[0].title}" has not said so after {now - since:.0f} s'
                raise Violation("silent", f"clients of {name} get a failed address, but {text}")
        self._untold_since_by_name = untold_since_by_name

    def _require_crash_loop_pages(self, running_members: set[str]) -> None:
        now = self._truth.now()
        self._unpaged_crash_loops = {
            member: self._unpaged_crash_loops.get(member, now)
            for member in self._truth.crash_loops.members() & running_members
            if not any(("crash-loop", member) in page.named_keys for page in self._open_pages)
        }
        for member, since in self._unpaged_crash_loops.items():
            deadline = max(since + CRASH_LOOP_PAGE_S, self._receiver_faulty_at + PAGE_DEADLINE_S)
            if now > deadline + self._slack_s:
                text = f"no page after {now - since:.0f} s of {member}'s crashes"
                raise Violation("silent", text)

    # ------------------------------------------------------------------------- missing resolutions

    def _require_resolutions(
        self, alerts: Sequence[LinkedAlert], provider_alerts: Sequence[Alert]
    ) -> None:
        now = self._truth.now()
        self.is_resolving = False
        for page in self._open_pages:
            if self._grouping.has_alert(page, alerts) or self._may_count_outages_again():
                page.justified_at = now
                continue
            self.is_resolving = True
            if self._grouping.may_lack_data(page, provider_alerts):
                page.justified_at = now
            # The first minute after a restart or a leader change does not count.
            quiet_from = max(page.justified_at, self._model.disturbed_at + RESOLVE_S)
            deadline = max(quiet_from + self._model.quiet_s_max, self._retry_deadline)
            if now > deadline + POLL_INTERVAL_S + len(self._open_pages) + self._slack_s:
                text = f"{now - page.justified_at:.0f} s after its alerts ended"
                raise Violation("false-alarm", f'the page "{page.title}" is still open {text}')

    def _may_count_outages_again(self) -> bool:
        """Return whether a new process may be keeping a page for repeated outages open."""
        started_at = self._oracle.expectations.member_started_at
        return self._truth.now() < started_at + STABLE_AFTER_S and any(
            alert.kind == "unstable" and alert.is_critical and alert.at < started_at
            for alert in self._truth.logged_alerts
        )


def _names_with_failures(problems: Iterable[OverdueProblem]) -> set[str]:
    return {problem.copy.key for problem in problems if problem.kind in ("failed", "all-down")}
