"""Judges the alert ``unstable``, by "Unstable servers" in `docs/reference/health-checks.md`.

- ``silent``: a server in DNS that fails 30% of its requests is in a message within six minutes.
- ``false-alarm``: an error rate of 2% or two failures raise nothing, and a name's repeated outages
  or its servers' failures in turn have happened.

`PromiseOracle` demands the page for repeated outages that keep a failed address in DNS.
"""

from collections.abc import Sequence

from tests.generated.alert_oracle import Alert
from tests.generated.capacity_oracle import FAILURES_IN_TURN
from tests.generated.ground_truth import LONG_AGO, ProviderCopy
from tests.generated.oracle import Oracle, Violation
from tests.generated.scenario import HTTP_CHECKS, server_at

WARNING_S = 360
STABLE_AFTER_S = 600
FAILURES_MIN = 3
REPORTED_PERCENT = 30
"""The limits in the manual."""
DETECTION_S = 40
"""How much later than a failure dnslb may count it."""


class RecurrenceOracle:
    def __init__(self, oracle: Oracle) -> None:
        self._oracle = oracle
        self._truth = oracle.ground_truth
        self._maybe_down_at: dict[str, float] = {}
        self._unreported_since_by_server: dict[int, float] = {}

    @property
    def is_settled(self) -> bool:
        return not self._unreported_since_by_server

    def judge(self) -> None:
        """Call this after each `Oracle.judge`."""
        truth = self._truth
        now = truth.now()
        for fqdn, bounds in self._oracle.bounds_by_fqdn.items():
            if bounds.usable_from > now:
                self._maybe_down_at[fqdn] = now
        self._unreported_since_by_server = {
            number: self._unreported_since_by_server.get(number, now)
            for number, server in truth.servers.items()
            if server.error_percent >= REPORTED_PERCENT and self._awaits_message(number)
        }
        for number, since in self._unreported_since_by_server.items():
            if now > since + WARNING_S:
                address = truth.scenario.address(number)
                raise Violation("silent", f"{address} fails many requests, and nothing was sent")

    def _awaits_message(self, server: int) -> bool:
        """Return whether a server that has been in DNS has HTTP checks, and nothing was sent."""
        truth = self._truth
        if truth.receiver_fault or not self._oracle.is_running:
            return False
        values = {
            entry.value
            for copy in truth.copies_by_key.values()
            if copy.name.check in HTTP_CHECKS
            for entry in copy.balancer.listed_entries
            if entry.server == server and not entry.override_kind
            if entry.value in self._oracle.history(copy).published_at_by_address
        }
        # A page for the outages of its name covers the warning.
        return bool(values) and not any(
            message["severity"] == "critical" or any(v in message["text"] for v in values)
            for _, message in truth.notifications
        )

    def check_alerts(self, alerts: Sequence[Alert]) -> None:
        for alert in alerts:
            if alert["kind"] == "unstable" and not self._is_justified(alert):
                raise Violation("false-alarm", f"unstable: {alert['sentence']}")

    def _is_justified(self, alert: Alert) -> bool:
        truth = self._truth
        subject = alert["subject"]
        if alert["severity"] == "critical":
            copies = (copy for copy in truth.all_copies if subject in (copy.key, "more"))
            return any(self._may_keep_going_down(c) or self._may_fail_in_turn(c) for c in copies)
        # The subject is an address, or a host name such as s1.hosts.test.
        number = int(subject[1:].partition(".")[0]) if subject[0] == "s" else server_at(subject)
        return truth.servers[number].onset_count >= FAILURES_MIN

    def _may_keep_going_down(self, copy: ProviderCopy) -> bool:
        truth = self._truth
        down_at = self._maybe_down_at.get(copy.name.fqdn, LONG_AGO)
        cause_count = sum(
            truth.servers[entry.server].failure_count
            + (max(entry.override_changed_at, entry.listing_changed_at) > LONG_AGO)
            for entry in copy.balancer.entries_by_server.values()
        )
        return cause_count >= FAILURES_MIN and truth.now() < down_at + STABLE_AFTER_S + DETECTION_S

    def _may_fail_in_turn(self, copy: ProviderCopy) -> bool:
        """Return whether two servers of one family have failed often enough, and recently."""
        truth = self._truth
        since = truth.now() - STABLE_AFTER_S - DETECTION_S
        families = [
            entry.is_ipv4
            for number, entry in copy.balancer.entries_by_server.items()
            if truth.servers[number].failure_count >= FAILURES_IN_TURN
            and truth.servers[number].changed_at > since
        ]
        return len(families) > len(set(families))
