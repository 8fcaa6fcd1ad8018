"""The interfaces through which the write stage reports what it does; `status` implements them."""

from collections.abc import Iterable
from typing import Protocol

from dnslb.decide.changes.zone_plan import ZonePlan
from dnslb.decide.zones.zone import ZoneState
from dnslb.decide.zones.zone_writes import Approvals, UnconfirmedWrite
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    ConfirmedRRset,
    ExpectedRRset,
    Failure,
    Plan,
    RRsetKey,
    VerificationReport,
    WriteOutcome,
)
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ChangeView


class ChangeListener(Protocol):
    """Follows each DNS change from its plan to its publication."""

    def record_plan(self, zone: ZoneState, plan: ZonePlan, settings: Settings, now: Now) -> None:
        """Replace the open changes of a zone with those of its new plan."""

    def record_sent(self, plan: Plan, now: Now) -> None:
        """Record that a write has started."""

    def record_superseded(self, plan: Plan) -> None:
        """Record that a write was cancelled, or that its outcome is ignored."""

    def record_failed(self, plan: Plan, failure: Failure) -> None:
        """Record that a write failed."""

    def record_applied(self, plan: Plan, now: Now) -> list[ChangeView]:
        """Record that the provider accepted a write, and return its changes."""

    def forget_zones(self, zones: Iterable[str]) -> None:
        """Drop the open changes of zones that this instance no longer writes."""


class WriteListener(Protocol):
    """Receives the provider results and verification results that belong in the event log."""

    def on_configuration_activated(self, leader: str, digest: str, now: Now) -> None:
        """Report that the leader's configuration has become the cluster's active one."""

    def on_lookup_failed(self, name: str, failure: Failure, is_new: bool, now: Now) -> None:
        """Report a failed zone lookup; ``is_new`` is false if the error was already reported."""

    def on_marker_claimed(self, zone: str) -> None:
        """Report that this instance has claimed a zone's ownership marker."""

    def on_marker_failed(self, zone: str, failure: Failure, now: Now, *, is_claim: bool) -> None:
        """Report a failure to claim or read a zone's ownership marker."""

    def on_ownership_lost(self, zone: str, now: Now, *, is_partial: bool) -> None:
        """Report that records have become unmanaged because the zone's location changed."""

    def on_released_name_edited(self, name: str, values: list[str], now: Now) -> None:
        """Report that dnslb has given up a released name, which someone else set to ``values``."""

    def on_read_failed(self, zone: str, failure: Failure, now: Now) -> None:
        """Report a failed zone read."""

    def on_write_sent(self, plan: Plan) -> None:
        """Report that a write has started."""

    def on_write_ended(
        self, outcome: WriteOutcome, approvals: Approvals, proxied: list[ExpectedRRset], now: Now
    ) -> None:
        """Report a write's result, its approvals, and the ``proxied`` RRsets that it verifies."""

    def on_ttl_refused(self, key: RRsetKey, ttl: int, now: Now) -> None:
        """Report that an RRset keeps its TTL, because the provider has refused the default."""

    def on_confirmed_by_read(
        self, zone: str, writes: list[UnconfirmedWrite], proxied: list[ExpectedRRset], now: Now
    ) -> None:
        """Report the writes that a read found in DNS after their response was lost."""

    def on_verified(self, seen: list[ConfirmedRRset], test_write: str | None, now: Now) -> None:
        """Report the RRsets that all name servers return; ``test_write`` is a plan's id."""

    def on_lag_report(self, report: VerificationReport, overdue: frozenset[str], now: Now) -> None:
        """Report the lagging name servers; those in ``overdue`` were already overdue before."""
