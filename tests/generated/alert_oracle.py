"""Judges the alerts by the guarantee in `docs/internals/safety.md`.

- ``silent``: with or without an obstacle, a failed address leaves DNS or an alert names it.
- ``false-alarm``: a critical alert has a cause at one of the names that it is about.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Literal, NamedTuple

from tests.generated.expectations import REPORT_MAX_AGE_S, SLACK_S, SOURCE_LAG_S, Bounds
from tests.generated.ground_truth import LONG_AGO, NEVER, Copy
from tests.generated.oracle import GUARANTEE_S, ZONE_READ_S, Oracle, Violation

VERIFY_TIMEOUT_S, UNKNOWN_S = 60, 60

Alert = Mapping[str, Any]
"""An element of ``attention`` in ``GET /v1/status``."""
Problem = Literal["failed", "all-down", "all-unknown", "unchecked", "disputed"]
_DESCRIPTIONS: dict[Problem, str] = {
    "failed": "still returns the failed {}",
    "all-down": "returns only failed addresses",
    "all-unknown": "has only unknown addresses",
    "unchecked": "is not checked by the leader",
    "disputed": "returns {}, which is unknown and has a down vote",
}


class Overdue(NamedTuple):
    """A problem for which the guarantee demands an alert."""

    copy: Copy
    problem: Problem
    value: str = ""

    @property
    def severities(self) -> tuple[str, ...]:
        return ("critical", "warning") if self.problem == "disputed" else ("critical",)


class AlertOracle:
    def __init__(self, oracle: Oracle) -> None:
        self._oracle, self._truth = oracle, oracle.truth
        self.overdue: list[Overdue] = []
        self.is_settled = True
        """Whether no alert will become due unless something changes."""
        self._began: dict[Overdue, float] = {}

    # ---------------------------------------------------------------------- which alerts are due

    def update(self) -> None:
        """Find the alerts that are due. Call this after each `Oracle.judge`."""
        oracle, now = self._oracle, self._truth.now()
        began, self._began, self.overdue, self.is_settled = self._began, {}, [], True
        for copy in self._truth.copies.values() if oracle.is_running else ():
            if not copy.balancer.is_declared:  # dnslb is about to release it.
                continue
            if copy.balancer.is_paused or self._truth.is_paused:  # Row: "`force-up`, a pause".
                continue
            for problem, since, limit_s in self._problems(copy, oracle.bounds[copy.name.fqdn]):
                # A problem that is not certain yet may have been interrupted.
                self._began[problem] = now if since > now else began.get(problem, now)
                due = max(since, self._began[problem], self._watched_from(copy)) + limit_s
                if due + SLACK_S + oracle.patience_s < now:
                    self.overdue.append(problem)
                elif due < NEVER:
                    self.is_settled = False

    def _watched_from(self, copy: Copy) -> float:
        added = copy.balancer.added + SOURCE_LAG_S.get(copy.name.source, 0) + 3
        return max(added, self._oracle.leads_from(copy, is_urgent=True))

    def _problems(self, copy: Copy, bounds: Bounds) -> Iterator[tuple[Overdue, float, float]]:
        """Yield each problem of a name, when it is certain at the earliest, and its time limit."""
        truth, oracle, name = self._truth, self._oracle, copy.name
        # Row: "the leader lacks a name of the active configuration".
        if name.fqdn in truth.outdated_names and oracle.is_leader_outdated and name.later:
            if all(one.listed_changed == LONG_AGO for one in copy.balancer.entries.values()):
                yield Overdue(copy, "unchecked"), LONG_AGO, GUARANTEE_S
            return
        if bounds.down:
            yield from self._failures(copy, bounds)
            # The agents of an outdated member may or may not have a vote.
            # Row: "no majority, or inconclusive checks".
            if not any(map(truth.is_in_outdated_name, copy.balancer.entries)):
                yield from self._unknown_addresses(copy)

    def _failures(self, copy: Copy, bounds: Bounds) -> Iterator[tuple[Overdue, float, float]]:
        oracle, history = self._oracle, self._oracle.history(copy)
        at_provider, at_secondary = oracle.served(copy)
        if not self._truth.scenario.is_verified(copy.provider):
            at_secondary = at_provider
        # dnslb has no check for an address that is only in an unmanaged record.
        # Row: "the record is unmanaged".
        is_managed = history.ownership == "managed"
        checked = {
            one.value for one in copy.balancer.entries.values() if one.is_listed or is_managed
        }
        is_written = self._truth.faults[copy.provider].outage == "reload"
        # Row: "a name server does not apply the change".
        verified_s = VERIFY_TIMEOUT_S + oracle.times(copy, is_urgent=False).write_s
        for value in (at_provider | at_secondary) & checked & bounds.failed.keys():
            since = max(bounds.failed[value], history.noticed_by.get(value, LONG_AGO))
            limit_s = verified_s if is_written or value not in at_provider else GUARANTEE_S
            if value not in at_provider:
                excuses = oracle.obstacles.of[copy]
                since = max(since, history.written_at, excuses.blocked_until)
            yield Overdue(copy, "failed", value), since, limit_s
        if at_provider and at_provider <= checked & bounds.down.keys():
            since = max([*map(bounds.down.get, at_provider), *history.noticed_by.values()])
            yield Overdue(copy, "all-down"), since, verified_s if is_written else GUARANTEE_S

    def _unknown_addresses(self, copy: Copy) -> Iterator[tuple[Overdue, float, float]]:
        truth, expected, balancer = self._truth, self._oracle.expected, copy.balancer
        check, published = copy.name.check, self._oracle.served(copy)[0]
        unknown = {
            one.value: one
            for one in balancer.entries.values()
            if truth.passes(check, one.server) is None and not one.override
        }
        if not unknown:
            return
        page_s = max(expected.page_interval_s(balancer, server) for server in balancer.entries)
        interval_s = page_s if balancer.is_bare else copy.name.interval or 1
        # The votes of an agent that has stopped count until its last report expires.
        # Row: "too few agents report".
        lag_s = 10 + interval_s + (REPORT_MAX_AGE_S if truth.stopped_agents else 0)
        since = lag_s + max(
            max(
                truth.servers[one.server].since,
                one.listed_changed,
                expected.checked_from(balancer, one),
            )
            for one in unknown.values()
        )
        if len(unknown) == len(balancer.entries):
            yield Overdue(copy, "all-unknown"), since, max(UNKNOWN_S, 3 * interval_s)
        for value, entry in unknown.items():
            is_checked = entry.is_listed and (entry.has_passed or not balancer.is_bare)
            is_serving = is_checked and value in published and not entry.is_cordoned
            if is_serving and False in truth.votes(check, entry.server):
                yield Overdue(copy, "disputed", value), since, UNKNOWN_S

    # ------------------------------------------------------------------------------------ judging

    def judge(self, alerts: Sequence[Alert]) -> None:
        """Check the alerts of all running members against the last `update`."""
        critical = [alert for alert in alerts if alert["severity"] == "critical"]
        if baseless := [alert for alert in critical if not self.has_cause(alert)]:
            raise Violation("false-alarm", _describe(baseless))
        for one in self.unreported(alerts):
            what = _DESCRIPTIONS[one.problem].format(one.value)
            text = f"{one.copy.key} {what}, and no {one.severities[-1]} alert reports it"
            raise Violation("silent", f"{text} (critical alerts: {_describe(critical)})")

    def unreported(self, alerts: Sequence[Alert]) -> list[Overdue]:
        """Return the overdue problems that no alert names, or counts among those it omits."""
        left = [one for one in self.overdue if not any(self.explains(a, one) for a in alerts)]
        failed = Counter(one.copy for one in left if one.problem == "failed")
        listed = {one["subject"]: one for one in alerts if one["kind"] == "failover-blocked"}
        counted = {
            copy
            for copy, count in failed.items()
            if copy.key in listed and count <= _omitted(listed[copy.key])
        }
        left = [one for one in left if not (one.problem == "failed" and one.copy in counted)]
        # The status lists 100 alerts of each kind, and counts the rest.
        unlisted = {one.copy for one in left if one.copy.key not in listed}
        overflows = [one for one in alerts if "count" in one.get("group", ())]
        if any(
            len(unlisted) <= alert["group"]["count"]
            and all(_is_right_kind(alert, one) for one in left if one.copy in unlisted)
            for alert in overflows
        ):
            return [one for one in left if one.copy not in unlisted]
        return left

    def explains(self, alert: Alert, overdue: Overdue) -> bool:
        """Return whether an alert is about the name, and names the address, if there is one."""
        if not _is_right_kind(alert, overdue):
            return False
        if overdue.problem == "unchecked":  # One alert lists all such names.
            unchecked = {one.copy.key for one in self.overdue if one.problem == "unchecked"}
            unnamed = unchecked - _words(alert["sentence"])
            return overdue.copy.key not in unnamed or len(unnamed) <= _omitted(alert)
        if alert["subject"] != overdue.copy.key:
            return False
        return overdue.problem != "failed" or overdue.value in _words(alert["sentence"])

    def has_cause(self, alert: Alert) -> bool:
        """Return whether a critical alert is justified."""
        obstacles = self._oracle.obstacles
        return obstacles.justify(alert["kind"], self.copies_of(alert)) or self.awaits_read(alert)

    def awaits_read(self, alert: Alert) -> bool:
        """Return whether a readiness alert may stay until the next zone read or `sync`.

        It may not if the name has been written since, which proves that it can fail over.
        Row: "the provider refuses the withdrawal itself".
        """
        if alert["kind"] != "not-ready":
            return False
        now, oracle = self._truth.now(), self._oracle
        return any(
            now <= refused_at + ZONE_READ_S and oracle.history(copy).written_at < refused_at + 1
            for copy in self.copies_of(alert)
            for refused_at in [oracle.obstacles.of[copy].refused_at]
        )

    def copies_of(self, alert: Alert) -> list[Copy]:
        """Return the names that an alert is about; for a zone or a provider, all of its names."""
        copies, about = self._truth.all_copies, alert.get("about") or {}
        subject = _words(alert["subject"])
        named = subject | {about.get("name"), *about.get("names", ())}
        if alert["kind"] == "held-withdrawal" and alert["subject"] != "more":
            named |= _words(alert["sentence"])
        # An alert about any other name or zone has no cause.
        is_general = not any(re.search(r"\.[a-z]+(@|$)", word) for word in subject)
        return (
            [one for one in copies if one.key in named]
            or [one for one in copies if one.key.removeprefix(f"{one.name.label}.") in subject]
            or [one for one in copies if one.provider.name in subject]
            or list(copies if is_general else ())
        )


def _is_right_kind(alert: Alert, overdue: Overdue) -> bool:
    kinds = {
        "all-down": ("failover-blocked", "all-down"),
        "unchecked": ("leader-lacks-name",),
        "disputed": ("failover-blocked", "possibly-down"),
    }.get(overdue.problem, ("failover-blocked",))
    return alert["kind"] in kinds and alert["severity"] in overdue.severities


def _omitted(alert: Alert) -> int:
    """Return N for a sentence that begins with "A, B, C and N more are"."""
    found = re.match(r"(?:\S+ )+?and (\d+) more are ", alert["sentence"])
    return int(found[1]) if found else 0


def _words(text: str) -> set[str]:
    return set(re.findall(r"[\w.:@-]*\w", text))


def _describe(alerts: Sequence[Alert]) -> str:
    return "; ".join(f"{alert['kind']}: {alert['sentence']}" for alert in alerts[:3]) or "none"
