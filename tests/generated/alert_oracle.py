"""Judges the alerts by the guarantee in `docs/internals/safety.md`.

- ``silent``: with or without an obstacle, a failed address leaves DNS or an alert names it. While
  a disturbance keeps dnslb from noticing the failure, another critical alert fires in bounded time.
  If too few agents can confirm the failure, that is the warning `possibly-down` instead.
- ``false-alarm``: a critical alert has a cause at one of the names that it is about.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from tests.generated.blind_spots import HIDDEN_S_MAX
from tests.generated.expectations import REPORT_MAX_AGE_S, SLACK_S, SOURCE_LAG_S, PublicationBounds
from tests.generated.ground_truth import LONG_AGO, NEVER, ProviderCopy
from tests.generated.known_failures import KnownFailures
from tests.generated.new_names import ServiceHistory
from tests.generated.oracle import (
    FAILOVER_DEADLINE_S,
    LEADER_WAIT_S_MAX,
    UNKNOWN_HEALTH_TIMEOUT_S,
    ZONE_READ_INTERVAL_S,
    Oracle,
    Violation,
)
from tests.generated.unconfirmed_hangs import is_unconfirmed_hang

VERIFY_TIMEOUT_S = 60
FIRST_CHECKS_S = 5
"""How long a new process waits for its checks before it reports unknown health."""
_NO_VOTES_KINDS = ("crash-loop", "gate-closed", "no-quorum-of-agents")
"""The alerts that report that dnslb would miss the failure of any name."""

type Alert = Mapping[str, Any]
"""An element of ``attention`` in ``GET /v1/status``."""
type ProblemKind = Literal["failed", "all-down", "all-unknown", "unchecked", "disputed", "hidden"]
_PROBLEM_DESCRIPTIONS: dict[ProblemKind, str] = {
    "failed": "still returns the failed {}",
    "all-down": "returns only failed addresses",
    "all-unknown": "has only unknown and failed addresses, or only such IPv4 addresses",
    "unchecked": "is not checked by the leader",
    "disputed": "returns {}, which is unknown and has a down vote",
    "hidden": "has long returned the failed {} during a disturbance",
}


class OverdueProblem(NamedTuple):
    """A problem for which the guarantee demands an alert."""

    copy: ProviderCopy
    kind: ProblemKind
    value: str = ""

    @property
    def accepted_severities(self) -> tuple[str, ...]:
        return ("critical", "warning") if self.kind == "disputed" else ("critical",)


@dataclass
class _ProblemTimer:
    """Runs from the fault in the simulated world. Nothing that happens to dnslb restarts it."""

    started_at: float
    waited_s: float = 0
    """For how long since then no leader may have been able to write."""
    reported_at: float = NEVER
    """When a critical alert about it was first seen."""


class AlertOracle:
    def __init__(self, oracle: Oracle) -> None:
        self._oracle, self._truth = oracle, oracle.ground_truth
        self.overdue_problems: list[OverdueProblem] = []
        self.is_settled = True
        """Whether no alert will become due unless something changes."""
        self._timers_by_problem: dict[OverdueProblem, _ProblemTimer] = {}
        self._updated_at = 0.0
        self._service = ServiceHistory(oracle, self._monitored_from)
        self._known_failures: dict[ProviderCopy, KnownFailures] = {}
        self._unconfirmed_problems: set[OverdueProblem] = set()
        """The failures that dnslb must remember, since no check confirms them."""
        self._noticed_problems: set[OverdueProblem] = set()
        """The hidden failures that have had their alert, which need not fire all the time."""
        self._logged_alert_count = 0

    # ---------------------------------------------------------------------- which alerts are due

    def update(self) -> None:
        """Find the alerts that are due. Call this after each `Oracle.judge`."""
        oracle = self._oracle
        now = self._truth.now()
        self._note_logged_alerts()
        old_timers_by_problem = self._timers_by_problem
        self._timers_by_problem = {}
        self.overdue_problems = []
        self.is_settled = True
        self._unconfirmed_problems = set()
        self._update_known_failures(old_timers_by_problem)
        for copy in self._truth.copies_by_key.values():
            if not copy.balancer.is_declared:  # dnslb is about to release it.
                continue
            self._service.update(copy)
            if copy.balancer.is_paused or self._truth.is_paused:  # Row: "`force-up`, a pause".
                continue
            bounds = oracle.bounds_by_fqdn[copy.name.fqdn]
            for problem, certain_at, limit_s in self._find_problems(copy, bounds):
                timer = old_timers_by_problem.get(problem)
                # A problem that is not certain yet may have been interrupted.
                if timer is None or max(certain_at, self._monitored_from(copy)) > now:
                    timer = _ProblemTimer(now)
                self._timers_by_problem[problem] = timer
                if problem in self._noticed_problems:
                    continue
                due_at = self._due_time(copy, timer, certain_at, limit_s)
                due_at = max(due_at, self._observable_from(problem, timer, due_at, limit_s))
                if due_at + SLACK_S + oracle.extra_tolerance_s < now:
                    self.overdue_problems.append(problem)
                elif due_at < NEVER:
                    self.is_settled = False
        self._noticed_problems.intersection_update(self._timers_by_problem)
        self._updated_at = now

    def _note_logged_alerts(self) -> None:
        """Note the alerts since the last `update`, as their process may end between two polls."""
        logged_alerts = self._truth.logged_alerts[self._logged_alert_count :]
        self._logged_alert_count += len(logged_alerts)
        alerts = [alert._asdict() for alert in logged_alerts if alert.severity == "critical"]
        self._note_noticed(self._timers_by_problem, alerts)
        self._note_reported(alerts)

    def _update_known_failures(self, timers: Mapping[OverdueProblem, _ProblemTimer]) -> None:
        reported_at: defaultdict[ProviderCopy, dict[str, float]] = defaultdict(dict)
        for problem, timer in timers.items():
            if problem.kind == "failed" and timer.reported_at < NEVER:
                reported_at[problem.copy][problem.value] = timer.reported_at
        old_failures = self._known_failures
        self._known_failures = {}
        for copy in self._truth.copies_by_key.values():
            if copy.balancer.is_declared:
                failures = old_failures.get(copy) or KnownFailures(self._oracle, copy)
                failures.update(self._oracle.bounds_by_fqdn[copy.name.fqdn], reported_at[copy])
                self._known_failures[copy] = failures

    def _note_noticed(self, problems: Iterable[OverdueProblem], alerts: Sequence[Alert]) -> None:
        """Note the hidden failures for which one of ``alerts`` calls the operator."""
        critical_alerts = [alert for alert in alerts if alert["severity"] == "critical"]
        has_no_votes = any(alert["kind"] in _NO_VOTES_KINDS for alert in critical_alerts)
        subjects = {
            alert["subject"]
            for alert in critical_alerts
            if alert["kind"] in ("failover-blocked", "all-down")
        }
        warned_keys = {alert["subject"] for alert in alerts if alert["kind"] == "possibly-down"}
        for problem in (problem for problem in problems if problem.kind == "hidden"):
            copy = problem.copy
            is_paged = has_no_votes or not subjects.isdisjoint((copy.key, "more"))
            is_unconfirmed = is_unconfirmed_hang(self._truth, copy.balancer, problem.value)
            if is_paged or (is_unconfirmed and copy.key in warned_keys):
                self._noticed_problems.add(problem)

    @property
    def lasting_problems(self) -> list[OverdueProblem]:
        """The problems that exist, including those that a disturbance hides at the moment."""
        return list(self._timers_by_problem)

    @property
    def first_reported_at(self) -> float:
        """When the first critical alert was seen about any problem that has lasted since."""
        return min((timer.reported_at for timer in self._timers_by_problem.values()), default=NEVER)

    def _monitored_from(self, copy: ProviderCopy) -> float:
        """Return when dnslb has certainly checked a name for the first time."""
        expectations = self._oracle.expectations
        known_at = max(copy.balancer.added_at, expectations.first_known_from(copy.balancer))
        return (
            known_at + SOURCE_LAG_S.get(copy.name.source, 0) + 3 + expectations.first_check_round_s
        )

    def _due_time(
        self, copy: ProviderCopy, timer: _ProblemTimer, certain_at: float, limit_s: float
    ) -> float:
        """Return when a problem must be reported, and add to its waits for leaders and leases."""
        oracle = self._oracle
        now = self._truth.now()
        wait_end = max(
            oracle.writable_from(copy, is_urgent=True),
            oracle.lease_regained_at(copy, is_urgent=True),
        )
        timer.waited_s += max(0, min(now, wait_end) - max(self._updated_at, timer.started_at))
        if not oracle.is_running:
            return NEVER
        start_time = max(certain_at, timer.started_at, self._monitored_from(copy))
        wait_s = min(LEADER_WAIT_S_MAX, timer.waited_s + max(0, wait_end - max(now, start_time)))
        due_at = oracle.expectations.downtime.after_total(start_time, limit_s + wait_s)
        if timer.reported_at < NEVER:  # Row: "the leader stops while the alert is firing".
            due_at = max(due_at, oracle.leader_replaced_at)
        return due_at

    def _observable_from(
        self, problem: OverdueProblem, timer: _ProblemTimer, due_at: float, limit_s: float
    ) -> float:
        """Return when a process has the votes or responses that it needs to report a problem."""
        oracle = self._oracle
        copy = problem.copy
        if problem.kind == "hidden":
            return LONG_AGO
        restarted_at = oracle.expectations.member_started_at
        # Row: "a new process has no votes yet".
        voted_at = copy.balancer.blind_spots.restarts.end
        if problem in self._unconfirmed_problems:
            voted_at = max(voted_at, restarted_at, oracle.expectations.ready_from) + FIRST_CHECKS_S
        leading_from = max(oracle.writable_from(copy, is_urgent=False), oracle.lease_lapsed_until)
        if timer.reported_at == NEVER:  # Further leaders and lapses do not postpone the alert.
            takeover_s = oracle.write_times_for(copy, is_urgent=False).takeover_s
            latest_at = max(due_at, voted_at) + LEADER_WAIT_S_MAX + takeover_s
            leading_from = min(leading_from, latest_at)
        if problem.kind == "disputed":  # Row: "no majority, or inconclusive checks".
            return max(
                restarted_at + FIRST_CHECKS_S, leading_from, copy.balancer.blind_spots.all.end
            )
        if problem.kind == "all-unknown":  # Row: "a new process has no votes yet".
            return max(voted_at, restarted_at + FIRST_CHECKS_S)
        if limit_s < VERIFY_TIMEOUT_S:
            return voted_at
        # Only a leader queries the name servers. Row: "a name server does not apply the change".
        return max(voted_at, leading_from + FIRST_CHECKS_S)

    def _find_problems(
        self, copy: ProviderCopy, bounds: PublicationBounds
    ) -> Iterator[tuple[OverdueProblem, float, float]]:
        """Yield each problem of a name, when it is certain at the earliest, and its time limit."""
        truth, oracle, name = self._truth, self._oracle, copy.name
        # Row: "the leader lacks a name of the active configuration".
        if name.fqdn in truth.outdated_names and oracle.is_leader_outdated and name.later:
            if all(
                entry.listing_changed_at == LONG_AGO
                for entry in copy.balancer.entries_by_server.values()
            ):
                yield OverdueProblem(copy, "unchecked"), LONG_AGO, FAILOVER_DEADLINE_S
            return
        if bounds.down_from and self._service.must_page(copy):
            yield from self._failure_problems(copy, bounds)
            yield from self._hidden_problems(copy, bounds)
            # The agents of an outdated member may or may not have a vote.
            # Row: "no majority, or inconclusive checks".
            if not any(map(truth.is_in_outdated_name, copy.balancer.entries_by_server)):
                yield from self._unknown_health_problems(copy, bounds)

    def _awaits_reload(self, copy: ProviderCopy) -> bool:
        """Return whether reloads fail, or the last one has failed and is not retried yet.

        Row: "the provider fails".
        """
        is_unloaded = (copy.provider, copy.name.fqdn) in self._truth.unloaded_values
        return is_unloaded or self._truth.faults_by_provider[copy.provider].outage == "reload"

    def _failure_problems(
        self, copy: ProviderCopy, bounds: PublicationBounds
    ) -> Iterator[tuple[OverdueProblem, float, float]]:
        oracle, history = self._oracle, self._oracle.history(copy)
        provider_values, secondary_values = oracle.served_values(copy)
        if not self._truth.scenario.is_verified(copy.provider):
            secondary_values = provider_values
        # dnslb has no check for an address that is only in an unmanaged record.
        # Row: "the record is unmanaged". Row: "an address that is no longer listed has no checks".
        owned_values = oracle.unwithdrawn_values(copy) if history.ownership == "managed" else ()
        checked_values = {
            entry.value
            for entry in copy.balancer.entries_by_server.values()
            if entry.is_listed or entry.value in owned_values
        }
        is_reload_outage = self._awaits_reload(copy)
        # Row: "a name server does not apply the change".
        verify_limit_s = VERIFY_TIMEOUT_S + oracle.write_times_for(copy, is_urgent=False).write_s
        failed_from = {a: time for a, time in bounds.failed_from.items() if a in checked_values}
        for address, timed_from in self._known_failures[copy].timed_from().items():
            if address not in checked_values or bounds.down_from.get(address, NEVER) == NEVER:
                failed_from[address] = max(timed_from, bounds.alternative_from(address))
                self._unconfirmed_problems.add(OverdueProblem(copy, "failed", address))
        for address in (provider_values | secondary_values) & failed_from.keys():
            certain_at = max(
                failed_from[address], history.notice_deadlines_by_address.get(address, LONG_AGO)
            )
            limit_s = (
                verify_limit_s
                if is_reload_outage or address not in provider_values
                else FAILOVER_DEADLINE_S
            )
            # `verify-timeout` runs from the write, which waits for all of `down-after`.
            # Row: "a name server does not apply the change".
            if is_reload_outage and bounds.down_from.get(address, NEVER) < NEVER:
                certain_at = max(certain_at, bounds.down_from[address])
            if address not in provider_values:
                exemptions = oracle.obstacle_tracker.exemptions_by_copy[copy]
                certain_at = max(certain_at, history.written_at, exemptions.blocked_until)
            yield OverdueProblem(copy, "failed", address), certain_at, limit_s
        if provider_values and provider_values <= checked_values & bounds.down_from.keys():
            certain_at = max(
                [
                    *map(bounds.timed_from.get, provider_values),
                    *history.notice_deadlines_by_address.values(),
                ]
            )
            # The zone file gets a recovered address, and `verify-timeout` runs from that write.
            # Row: "a name server does not apply the change".
            if is_reload_outage and bounds.usable_from < NEVER:
                certain_at = max(certain_at, bounds.usable_from)
            yield (
                OverdueProblem(copy, "all-down"),
                certain_at,
                verify_limit_s if is_reload_outage else FAILOVER_DEADLINE_S,
            )

    def _hidden_problems(
        self, copy: ProviderCopy, bounds: PublicationBounds
    ) -> Iterator[tuple[OverdueProblem, float, float]]:
        """Yield the failed addresses at the provider, with a limit that no blind spot extends."""
        oracle = self._oracle
        if self._awaits_reload(copy):
            return
        provider_values = oracle.served_values(copy)[0]
        listed_values = {entry.value for entry in copy.balancer.listed_entries}
        failed_from = {v: t for v, t in bounds.undisturbed_from.items() if v in listed_values}
        all_down_from = max((failed_from.get(v, NEVER) for v in provider_values), default=NEVER)
        noticed_at = max(oracle.history(copy).notice_deadlines_by_address.values(), default=0)
        for address in provider_values & failed_from.keys():
            replaceable_from = max(failed_from[address], bounds.alternative_from(address))
            due_from = min(replaceable_from, all_down_from)
            if due_from < NEVER:
                due_from = max(due_from, noticed_at, self._monitored_from(copy))
                certain_at = oracle.expectations.downtime.after_total(due_from, HIDDEN_S_MAX)
                yield OverdueProblem(copy, "hidden", address), certain_at, FAILOVER_DEADLINE_S

    def _unknown_health_problems(
        self, copy: ProviderCopy, bounds: PublicationBounds
    ) -> Iterator[tuple[OverdueProblem, float, float]]:
        truth, expectations, balancer = self._truth, self._oracle.expectations, copy.balancer
        check, published_values = copy.name.check, self._oracle.served_values(copy)[0]
        unknown_entries_by_value = {
            entry.value: entry
            for entry in balancer.entries_by_server.values()
            if truth.majority_result(check, entry.server) is None and not entry.override_kind
        }
        if not unknown_entries_by_value:
            return
        interval_s = expectations.check_interval_s(balancer)
        # The votes of an agent that has stopped count until its last report expires.
        # Row: "too few agents report".
        lag_s = 10 + interval_s + (REPORT_MAX_AGE_S if truth.stopped_agents else 0)
        certain_at = lag_s + max(
            max(
                truth.servers[entry.server].changed_at,
                entry.listing_changed_at,
                expectations.checked_from(balancer, entry),
            )
            for entry in unknown_entries_by_value.values()
        )
        ipv4_entries = [entry for entry in balancer.entries_by_server.values() if entry.is_ipv4]
        is_ipv4_unknown = all(e.value in unknown_entries_by_value for e in ipv4_entries) and any(
            e.is_listed and not e.is_cordoned and e.value in published_values for e in ipv4_entries
        )
        limit_s = max(UNKNOWN_HEALTH_TIMEOUT_S, 3 * interval_s)
        if is_ipv4_unknown or len(unknown_entries_by_value) == len(balancer.entries_by_server):
            yield OverdueProblem(copy, "all-unknown"), certain_at, limit_s
        elif (failed_at := self._others_failed_at(copy, bounds, unknown_entries_by_value)) < NEVER:
            yield OverdueProblem(copy, "all-unknown"), max(certain_at, failed_at), limit_s
        for address, entry in unknown_entries_by_value.items():
            is_checked = entry.is_listed and balancer.trusted_from(entry) < NEVER
            is_serving = is_checked and address in published_values and not entry.is_cordoned
            if is_serving and False in truth.votes(check, entry.server):
                yield (
                    OverdueProblem(copy, "disputed", address),
                    certain_at,
                    UNKNOWN_HEALTH_TIMEOUT_S,
                )

    def _others_failed_at(
        self, copy: ProviderCopy, bounds: PublicationBounds, unknown_values: Container[str]
    ) -> float:
        """Return since when a published address of unknown health has only failed ones beside it.

        That time is after `down-after`. IPv4 is also judged by itself.
        """
        published_values = self._oracle.served_values(copy)[0]
        entries = copy.balancer.listed_entries
        times = [NEVER]
        for group in (entries, [entry for entry in entries if entry.is_ipv4]):
            serving = (e.value for e in group if e.value in published_values and not e.is_cordoned)
            others = [entry.value for entry in group if entry.value not in unknown_values]
            if others and any(value in unknown_values for value in serving):
                times.append(max(bounds.down_from.get(value, NEVER) for value in others))
        return min(times)

    # ------------------------------------------------------------------------------------ judging

    def check_alerts(self, alerts: Sequence[Alert]) -> None:
        """Check the alerts of all running members against the last `update`."""
        critical_alerts = [alert for alert in alerts if alert["severity"] == "critical"]
        if false_alerts := [
            alert for alert in critical_alerts if not self.is_alert_justified(alert)
        ]:
            raise Violation("false-alarm", _describe_alerts(false_alerts))
        self._note_noticed(self._timers_by_problem, alerts)
        self._note_reported(critical_alerts)
        overdue = [one for one in self.overdue_problems if one not in self._noticed_problems]
        for problem in self._unreported(overdue, alerts):
            description = _PROBLEM_DESCRIPTIONS[problem.kind].format(problem.value)
            severity = problem.accepted_severities[-1]
            text = f"{problem.copy.key} {description}, and no {severity} alert reports it"
            raise Violation(
                "silent", f"{text} (critical alerts: {_describe_alerts(critical_alerts)})"
            )

    def _note_reported(self, critical_alerts: Sequence[Alert]) -> None:
        for kind in _PROBLEM_DESCRIPTIONS:
            problems = [problem for problem in self._timers_by_problem if problem.kind == kind]
            for problem in {*problems}.difference(self._unreported(problems, critical_alerts)):
                timer = self._timers_by_problem[problem]
                timer.reported_at = min(timer.reported_at, self._truth.now())

    def _unreported(
        self, problems: Iterable[OverdueProblem], alerts: Sequence[Alert]
    ) -> list[OverdueProblem]:
        """Return the problems that no alert names, or counts among those it omits."""
        problems = [
            problem
            for problem in problems
            if not any(self.alert_covers_problem(a, problem) for a in alerts)
        ]
        failure_counts = Counter(problem.copy for problem in problems if problem.kind == "failed")
        blocked_alerts_by_subject = {
            alert["subject"]: alert for alert in alerts if alert["kind"] == "failover-blocked"
        }
        counted_copies = {
            copy
            for copy, failure_count in failure_counts.items()
            if copy.key in blocked_alerts_by_subject
            and failure_count <= _omitted_count(blocked_alerts_by_subject[copy.key])
        }
        problems = [
            problem
            for problem in problems
            if not (problem.kind == "failed" and problem.copy in counted_copies)
        ]
        # The status lists 100 alerts of each kind, and counts the rest.
        unlisted_copies = {
            problem.copy
            for problem in problems
            if problem.copy.key not in blocked_alerts_by_subject
        }
        overflow_alerts = [alert for alert in alerts if "count" in alert.get("group", ())]
        if any(
            len(unlisted_copies) <= alert["group"]["count"]
            and all(
                _matches_kind_and_severity(alert, problem)
                for problem in problems
                if problem.copy in unlisted_copies
            )
            for alert in overflow_alerts
        ):
            return [problem for problem in problems if problem.copy not in unlisted_copies]
        return problems

    def alert_covers_problem(self, alert: Alert, overdue_problem: OverdueProblem) -> bool:
        """Return whether an alert is about the name, and names the address, if there is one."""
        if not _matches_kind_and_severity(alert, overdue_problem):
            return False
        if overdue_problem.kind == "unchecked":  # One alert lists all such names.
            unchecked_keys = {
                problem.copy.key for problem in self.overdue_problems if problem.kind == "unchecked"
            }
            unnamed_keys = unchecked_keys - _word_set(alert["sentence"])
            return overdue_problem.copy.key not in unnamed_keys or len(
                unnamed_keys
            ) <= _omitted_count(alert)
        if alert["subject"] != overdue_problem.copy.key:
            return False
        return overdue_problem.kind != "failed" or overdue_problem.value in _word_set(
            alert["sentence"]
        )

    def is_alert_justified(self, alert: Alert) -> bool:
        """Return whether a critical alert is justified."""
        if alert["kind"] == "unstable":
            return True  # `RecurrenceOracle` judges it.
        if alert["kind"] == "crash-loop":
            slack_s = SLACK_S + self._oracle.extra_tolerance_s
            return alert["subject"] in self._truth.crash_loops.members(slack_s)
        is_about_disk = alert["kind"] == "state-directory"  # Its subject is a path.
        copies = list(self._truth.all_copies) if is_about_disk else self.copies_of(alert)
        if alert["kind"] == "released" and any(map(self.is_stranded, copies)):
            return True
        is_about_health = alert["kind"] in ("all-down", "outage", "failover-blocked")
        if is_about_health and all(map(self._service.must_not_page, copies)):
            return False
        if alert["kind"] in ("zone-error", "zone-errors") and self._has_zone_recovered(copies):
            return False
        if alert["kind"] in ("degraded", "outage") and any(map(self._never_passed_on_most, copies)):
            return True
        obstacles = self._oracle.obstacle_tracker
        return obstacles.justifies_alert(alert["kind"], copies) or self.awaits_zone_read(alert)

    def _never_passed_on_most(self, copy: ProviderCopy) -> bool:
        """Return whether most addresses may have left DNS without ever passing (rule 4.14)."""
        once_published = self._oracle.history(copy).published_at_by_address
        entries = copy.balancer.listed_entries
        lost = [
            entry
            for entry in entries
            if entry.value in once_published and not entry.has_passed
            if self._truth.servers[entry.server].failure_count
        ]
        is_most_of_ipv4 = 2 * sum(e.is_ipv4 for e in lost) > sum(e.is_ipv4 for e in entries)
        return is_most_of_ipv4 or 2 * len(lost) > len(entries)

    def is_stranded(self, copy: ProviderCopy) -> bool:
        """Return whether a rival claims an undeclared name whose addresses in DNS are all down.

        See `votes.md` 3.19.
        """
        truth = self._truth
        name = copy.name
        if copy.balancer.is_declared or name not in truth.copied_names:
            return False
        detection_s = 3 * (name.interval or 1) + SLACK_S + self._oracle.extra_tolerance_s
        failed_values = {
            entry.value
            for entry in copy.balancer.listed_entries
            if not truth.majority_result(name.check, entry.server)
            or truth.now() < truth.servers[entry.server].changed_at + detection_s
        }
        values, _ = self._oracle.served_values(copy)
        return bool(values) and values <= failed_values

    def _has_zone_recovered(self, copies: Sequence[ProviderCopy]) -> bool:
        """Return whether these names' zones have been written since their fault, and are right."""
        oracle = self._oracle
        now = self._truth.now()
        for copy in copies:
            faulty_at = oracle.obstacle_tracker.exemptions_by_copy[copy].faulty_at
            zone_written_at = max(
                oracle.history(peer).written_at
                for peer in copies
                if (peer.provider, peer.name.zone) == (copy.provider, copy.name.zone)
            )
            write_s = oracle.write_times_for(copy, is_urgent=False).write_s
            quiet_from = max(zone_written_at, oracle.history(copy).ideal_since) + write_s
            if zone_written_at <= faulty_at or now <= quiet_from + oracle.extra_tolerance_s:
                return False
        return True

    def awaits_zone_read(self, alert: Alert) -> bool:
        """Return whether a readiness alert may stay until the next zone read or `sync`.

        It may not if the name has been written since, which proves that it can fail over.
        Row: "the provider refuses the withdrawal itself".
        """
        if alert["kind"] != "not-ready":
            return False
        now, oracle = self._truth.now(), self._oracle
        return any(
            now <= refused_at + ZONE_READ_INTERVAL_S
            and oracle.history(copy).written_at < refused_at + 1
            for copy in self.copies_of(alert)
            for refused_at in [oracle.obstacle_tracker.exemptions_by_copy[copy].refused_at]
        )

    def copies_of(self, alert: Alert) -> list[ProviderCopy]:
        """Return the names that an alert is about; for a zone or a provider, all of its names."""
        copies, facts = self._truth.all_copies, alert.get("about") or {}
        subject_words = _word_set(alert["subject"])
        named_keys = subject_words | {facts.get("name"), *facts.get("names", ())}
        # A member with an old file omits the names that it lacks from the facts.
        if alert["kind"] in ("held-withdrawal", "outage") and alert["subject"] != "more":
            named_keys |= _word_set(alert["sentence"])
        # An alert about any other name or zone has no cause.
        is_general = not any(re.search(r"\.[a-z]+(@|$)", word) for word in subject_words)
        return (
            [copy for copy in copies if copy.key in named_keys]
            or [
                copy
                for copy in copies
                if copy.key.removeprefix(f"{copy.name.label}.") in subject_words
            ]
            or [copy for copy in copies if copy.provider.name in subject_words]
            or list(copies if is_general else ())
        )


def _matches_kind_and_severity(alert: Alert, problem: OverdueProblem) -> bool:
    accepted_kinds = {
        "all-down": ("failover-blocked", "all-down"),
        "unchecked": ("leader-lacks-name",),
        "hidden": (),
        "disputed": ("failover-blocked", "possibly-down"),
    }.get(problem.kind, ("failover-blocked",))
    return alert["kind"] in accepted_kinds and alert["severity"] in problem.accepted_severities


def _omitted_count(alert: Alert) -> int:
    """Return N for a sentence that begins with "A, B, C and N more are"."""
    count_match = re.match(r"(?:\S+ )+?and (\d+) more are ", alert["sentence"])
    return int(count_match[1]) if count_match else 0


def _word_set(text: str) -> set[str]:
    return set(re.findall(r"[\w.:@-]*\w", text))


def _describe_alerts(alerts: Sequence[Alert]) -> str:
    return "; ".join(f"{alert['kind']}: {alert['sentence']}" for alert in alerts[:3]) or "none"
