"""Judges DNS from outside, by the documented rules. It imports nothing from dnslb.

`expectations.py` says what each name must publish, `write_times.py` by when, and `obstacles.py`
what excuses a delay. An alert is no excuse. The rules, by the name that a `Violation` has:

- ``withdrawn``: no write removes an address that no majority votes down.
- ``published``: no write adds an address that must stay out.
- ``empty``, ``ipv4``, ``ipv6``: no write empties a name or deletes its A or AAAA record, except as
  documented.
- ``foreign``: no write changes another name.
- ``stuck``, ``missing``, ``ttl``: DNS converges unless the name has an obstacle.

Time limits run from the fault in the simulated world, and no disturbance restarts them.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from tests.generated.blind_spots import Periods
from tests.generated.expectations import SLACK_S, SOURCE_LAG_S, ExpectationModel, PublicationBounds
from tests.generated.ground_truth import LONG_AGO, NEVER, GroundTruth, ProviderCopy
from tests.generated.ipv4_rules import may_delete_a_record
from tests.generated.ipv6_rules import (
    LAST_IPV6_WAIT_S,
    is_ipv4_failing_too,
    may_wait_until,
    must_keep_aaaa_record,
)
from tests.generated.obstacles import Obstacle, ObstacleTracker
from tests.generated.scenario import HOSTED_PROVIDERS, Provider, record_type
from tests.generated.write_times import (
    UNFENCED_WAIT_S,
    Backlog,
    WriteTimeLimits,
    halving_s,
    write_time_limits,
)

FAILOVER_DEADLINE_S = 30
LEADER_WAIT_S_MAX = 20
"""By how much the waits for leaders and leases extend that deadline, in all."""
UNKNOWN_HEALTH_TIMEOUT_S = 60
STALE_WRITE_S = 12
"""How long a write may be under way after the facts that caused it have changed.

Row: "other work at the provider".
"""
WRITE_ATTEMPT_COUNT = 3
"""A disturbance can cut off a write, so a change may take this many write times between them.

Row: "no instance holds the lease".
"""
HANDOVER_S = 45
"""Row: "only the leader cannot reach the provider"."""
PRIMARY_WAIT_S = 10
"""How long a new name waits for a source that may provide a primary. Row: "a standby waits"."""
REFUSED_ADDITION_BACKOFF_S = 30
"""A write that only adds backs off after one refusal. Row: "the provider refuses"."""
REWITHDRAWAL_S, REMOVED_ADDRESS_WATCH_S = 22, 600
"""Row: "another tool puts a withdrawn address back"."""
ZONE_READ_INTERVAL_S = 310
"""The next ``zone-sync-interval-download``. Row: "another tool makes any other edit"."""

type ServedLookup = Callable[[str, Provider], tuple[set[str], set[str]]]
"""Returns what a provider's primary and secondary name server return for a name."""


class Violation(Exception):
    def __init__(self, rule: str, text: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.rule, self.text = rule, text


@dataclass
class RecordHistory:
    """What has happened to the records of one name at one provider."""

    ownership: str
    """managed, adoptable (dnslb must adopt it unless it restarts first) or unmanaged."""
    published_at_by_address: dict[str, float]
    """When each address that has ever been in DNS was last added."""
    matches_since: float = NEVER
    excused_at_by_address: dict[str, float] = field(default_factory=dict)
    """When a refused replacement, or the guard, last kept each address in DNS."""
    notice_deadlines_by_address: dict[str, float] = field(default_factory=dict)
    """When dnslb must have noticed each address that another tool added or removed."""
    withdrawn_at_by_address: dict[str, float] = field(default_factory=dict)
    """When dnslb last withdrew each address."""
    written_at: float = LONG_AGO
    created_at_by_type: dict[str, float] = field(default_factory=dict)
    """When dnslb last created each of the name's RRsets."""
    empty_at: float = LONG_AGO
    """When the name last had no records."""
    written_types: set[str] = field(default_factory=set)
    interrupted_s: float = 0
    """For how long dnslb could not act since a published address began to fail."""
    confirmed_until: float = LONG_AGO
    """Until when dnslb has had the time to learn the outcome of its writes."""
    ideal_since: float = NEVER
    """Since when the name has had exactly the records that it should have."""
    interruptions_by_urgency: dict[bool, Periods] = field(
        default_factory=lambda: {False: Periods(), True: Periods()}
    )
    """When dnslb may have lacked the lease, a read or the votes for a change of the name."""


class Oracle:
    def __init__(
        self, truth: GroundTruth, get_served_values: ServedLookup, patience_s: float
    ) -> None:
        self.ground_truth, self.scenario, self.extra_tolerance_s = truth, truth.scenario, patience_s
        self._get_served_values = get_served_values
        self.expectations = ExpectationModel(truth)
        self.obstacle_tracker = ObstacleTracker(truth)
        self.bounds_by_fqdn: dict[str, PublicationBounds] = {}
        self.is_running = False
        self.is_settled = False
        """Whether the last `judge` found nothing that is worth waiting for."""
        self.late_violations: list[Violation] = []
        """What the last `judge` found; `on_held` or `on_handover` may still excuse it."""
        self.providers_needing_handover: set[Provider] = set()
        """The providers from which the leader may be cut off."""
        self.handed_over_at = LONG_AGO
        """When dnslb last changed its leader by itself."""
        self.lease_lapsed_until = LONG_AGO
        self.leader_replaced_at = LONG_AGO
        """When the last leader that was stopped or isolated certainly has a successor."""
        self._write_cut_off_at: dict[Provider, float] = {}
        """The end of the last lapse that may have left a write with an unknown outcome."""
        self._judged_at = 0.0
        self.is_leader_outdated = False
        """Whether the operator has made the member with the old file the leader."""
        self._histories_by_copy: dict[ProviderCopy, RecordHistory] = {}
        self._urgent_copies_by_provider: dict[Provider, set[ProviderCopy]] = {}
        """The names with a failed or drained address since there last was none."""
        self._write_times: dict[tuple[Provider, bool], WriteTimeLimits] = {}

    def served_values(self, copy: ProviderCopy) -> tuple[set[str], set[str]]:
        return self._get_served_values(copy.name.fqdn, copy.provider)

    def unwithdrawn_values(self, copy: ProviderCopy) -> set[str]:
        """Return what the primary server returns, except what has left its unloaded zone file."""
        values = self.served_values(copy)[0]
        unloaded_values = self.ground_truth.unloaded_values
        return values & unloaded_values.get((copy.provider, copy.name.fqdn), values)

    def history(self, copy: ProviderCopy) -> RecordHistory:
        if copy not in self._histories_by_copy:
            is_new_name = copy.name.existing == "none"
            published_at_by_address = dict.fromkeys(
                () if is_new_name else self.served_values(copy)[0], LONG_AGO
            )
            self._histories_by_copy[copy] = RecordHistory(
                "managed" if is_new_name else "unmanaged", published_at_by_address
            )
        return self._histories_by_copy[copy]

    # -------------------------------------------------------------------- what the runner reports

    def on_start(self) -> None:
        """Note that dnslb was started after no instance was running."""
        self.is_running = True
        expectations = self.expectations
        expectations.on_start()
        self.on_leader_change()
        expectations.first_ready_from = min(expectations.first_ready_from, expectations.ready_from)

    def on_stop(self) -> None:
        self.is_running = False
        self.expectations.stopped_at, self.expectations.ready_from = self.ground_truth.now(), NEVER

    def on_leader_change(self, *, is_released: bool = False) -> None:
        """Row: "no instance holds the lease"."""
        scenario = self.scenario
        election_s = 8 if scenario.members > 1 else 2
        if scenario.lease_s:
            election_s = 2 * scenario.retry_period_s + (0 if is_released else scenario.lease_s + 1)
        now = self.ground_truth.now()
        self.expectations.ready_from = now + election_s
        self.is_leader_outdated = False
        self._reset_adoption_state()

    def on_lease_lapse(self, duration_s: float) -> None:
        """Note that the leader loses its lease. Unless `on_handover` follows, it gets it back.

        It then waits only for a write of its own. Row: "no instance holds the lease".
        """
        truth = self.ground_truth
        renewal_s = self.scenario.retry_period_s if self.scenario.lease_s else 0.5
        self.lease_lapsed_until = truth.now() + duration_s + renewal_s
        for provider, requested_at in truth.write_requested_at.items():
            if requested_at > truth.now() - self.scenario.call_s - 1:
                self._write_cut_off_at[provider] = self.lease_lapsed_until
        self._reset_adoption_state()

    def on_handover(self) -> None:
        self.handed_over_at = self.expectations.handed_over_at = self.ground_truth.now()
        self._reset_adoption_state()

    def _reset_adoption_state(self) -> None:
        for history in self._histories_by_copy.values():
            history.matches_since = NEVER
            if history.ownership == "adoptable":
                history.ownership = "unmanaged"

    def on_held(self, copy: ProviderCopy, withdrawn_values: Iterable[str]) -> None:
        exemptions = self.obstacle_tracker.exemptions_by_copy[copy]
        exemptions.held_values |= exemptions.holdable_values.intersection(withdrawn_values)

    def on_approved(self, copy: ProviderCopy, withdrawn_values: set[str]) -> None:
        exemptions = self.obstacle_tracker.exemptions_by_copy[copy]
        exemptions.approved_values |= withdrawn_values
        exemptions.holdable_values -= withdrawn_values
        exemptions.held_values -= withdrawn_values
        self.history(copy).excused_at_by_address |= dict.fromkeys(
            withdrawn_values, self.ground_truth.now()
        )

    def on_edit(self, copy: ProviderCopy, old_values: set[str], new_values: set[str]) -> None:
        """Note that another tool has changed a name's records."""
        now, history = self.ground_truth.now(), self.history(copy)
        watched_from = min(
            (self._watched_from(copy, v) for v in new_values - old_values), default=NEVER
        )
        zone_reads_s = len(copy.provider.zones) if copy.provider.kind in HOSTED_PROVIDERS else 0
        notice_deadline = min(
            max(now, watched_from) + max(REWITHDRAWAL_S, zone_reads_s), now + ZONE_READ_INTERVAL_S
        )
        history.notice_deadlines_by_address |= dict.fromkeys(
            old_values ^ new_values, notice_deadline
        )
        # dnslb owns RRsets, not names, and gives up those that it deletes.
        # Until it has stored a creation, an edit looks like someone else's creation (rule 3.3).
        # Row: "the record is unmanaged".
        is_creation_edited = any(
            history.created_at_by_type.get(record_type(value), LONG_AGO) > history.confirmed_until
            for value in new_values - old_values
        )
        if is_creation_edited or _added_types(old_values, new_values):
            history.ownership, history.written_types = "unmanaged", set()

    def _watched_from(self, copy: ProviderCopy, value: str) -> float:
        """Return from when dnslb must look for an address that it has withdrawn."""
        bounds = self.bounds_by_fqdn[copy.name.fqdn]
        if any(entry.value == value for entry in copy.balancer.listed_entries):
            return bounds.down_from.get(value, NEVER)
        watched_until = (
            self.history(copy).withdrawn_at_by_address.get(value, LONG_AGO)
            + REMOVED_ADDRESS_WATCH_S
        )
        is_recent = self.ground_truth.now() + REWITHDRAWAL_S < watched_until
        return bounds.forbidden_from.get(value, NEVER) if is_recent else NEVER

    def on_sync(self) -> None:
        for history in self._histories_by_copy.values():
            deadlines_by_address = history.notice_deadlines_by_address
            history.notice_deadlines_by_address = {
                value: min(deadlines_by_address[value], self.ground_truth.now())
                for value in deadlines_by_address
            }

    def on_write(self, copy: ProviderCopy, before: set[str], after: set[str]) -> None:
        """Judge a change of the addresses or the CNAME at a name."""
        now, history = self.ground_truth.now(), self.history(copy)
        change_text = f"{copy.key} changed from {format_values(before)} to {format_values(after)}"
        bounds = self.expectations.bounds(copy.balancer)
        history.written_at = now
        self.obstacle_tracker.record_in_dns(copy, before)  # They may never have been polled.
        self.providers_needing_handover.discard(copy.provider)
        history.created_at_by_type |= dict.fromkeys(_added_types(before, after), now)
        history.written_types |= set(map(record_type, before ^ after))
        if history.written_types >= set(map(record_type, after)):
            history.ownership = "managed"
        stale_cutoff = now - STALE_WRITE_S - self.extra_tolerance_s
        for value in before - after:
            history.withdrawn_at_by_address[value] = now
            if bounds.required_from.get(value, NEVER) < stale_cutoff:
                raise Violation("withdrawn", f"{change_text}, but {value} is healthy")
            if (
                bounds.no_majority_from.get(value, NEVER) < stale_cutoff
                and value not in history.notice_deadlines_by_address
            ):
                raise Violation("withdrawn", f"{change_text}, but no majority votes {value} down")
        for value in after - before:
            history.published_at_by_address[value] = now
            is_forbidden = bounds.forbidden_from.get(value, NEVER) < stale_cutoff
            if is_forbidden and not (
                self._is_standby_of_old_file(copy, value)
                or self._is_standby_of_unwritten_primaries(copy, value, before, stale_cutoff)
            ):
                raise Violation("published", f"{change_text}, but {value} must not be published")
        # Row: "no address is healthy".
        may_be_empty = copy.name.when_all_down == "none" and bounds.usable_from > stale_cutoff
        if not after and not may_be_empty:
            raise Violation("empty", change_text)
        if "A" in _added_types(after, before) and not self._may_lose_ipv4(copy, before, bounds):
            raise Violation("ipv4", f"{change_text}, so health checks alone deleted its A record")
        if "AAAA" in _added_types(after, before) and self._must_keep_ipv6(copy, before, bounds):
            raise Violation("ipv6", f"{change_text}, so a new failure deleted its AAAA record")

    def _must_keep_ipv6(
        self, copy: ProviderCopy, old_values: set[str], bounds: PublicationBounds
    ) -> bool:
        truth = self.ground_truth
        if copy.name.fqdn in truth.outdated_names or not copy.balancer.is_declared:
            return False
        since = truth.now() - STALE_WRITE_S - self.extra_tolerance_s
        serving_values = {value for value, at in bounds.required_from.items() if at < since}
        if is_ipv4_failing_too(copy.balancer, old_values, bounds.down_from, since):
            return True
        return must_keep_aaaa_record(truth, copy.balancer, old_values, serving_values)

    def _may_lose_ipv4(
        self, copy: ProviderCopy, old_values: set[str], bounds: PublicationBounds
    ) -> bool:
        # An old file may lack the IPv4 addresses.
        # Row: "the leader's configuration is not the active one".
        if copy.name.fqdn in self.ground_truth.outdated_names and self.is_leader_outdated:
            return True
        lag_s = STALE_WRITE_S + self.extra_tolerance_s + SOURCE_LAG_S.get(copy.name.source, 0)
        since = self.ground_truth.now() - lag_s
        return may_delete_a_record(copy.balancer, old_values, bounds.forbidden_from, since)

    def _is_standby_of_unwritten_primaries(
        self, copy: ProviderCopy, value: str, published_values: set[str], stale_cutoff: float
    ) -> bool:
        """Return whether a healthy standby may serve, as no primary is in DNS or known to be up.

        That needs a refused primary, and a blind spot. See `best_priority` in rule 4.3.
        """
        balancer = copy.balancer
        refusals = self.obstacle_tracker.exemptions_by_copy[copy].refused_until_by_address
        primaries = {entry.value for entry in balancer.listed_entries if not entry.priority}
        is_healthy_standby = any(
            entry.value == value and self.expectations.usable_from(balancer, entry) < NEVER
            for entry in balancer.listed_entries
            if entry.priority
        )
        return (
            is_healthy_standby
            and balancer.blind_spots.all.end > stale_cutoff
            and primaries.isdisjoint(published_values)
            and any(refusals.get(primary, LONG_AGO) > stale_cutoff for primary in primaries)
        )

    def _is_standby_of_old_file(self, copy: ProviderCopy, value: str) -> bool:
        """Return whether an outdated leader, whose own primaries have failed, may add a standby.

        Row: "the leader's configuration is not the active one".
        """
        truth = self.ground_truth
        if not (self.is_leader_outdated and copy.name.fqdn in truth.outdated_names):
            return False
        results = {
            server: truth.majority_result(copy.name.check, server)
            for server in (*copy.name.servers, *copy.name.standby)
        }
        entries = copy.balancer.listed_entries
        is_standby = any(e.value == value and e.priority and results.get(e.server) for e in entries)
        up_count = sum(bool(results[server]) for server in copy.name.servers)
        return is_standby and up_count < copy.name.min_published

    # -------------------------------------------------------------------------------------- times

    def _update_write_times(self, values_by_copy: dict[ProviderCopy, set[str]]) -> None:
        for provider in self.scenario.providers:
            copies = [copy for copy in values_by_copy if copy.provider == provider]
            limits = write_time_limits(self.scenario, provider, Backlog.of(copies))
            self._write_times[provider, False] = limits
            urgent_copies = {
                copy
                for copy in copies
                if any(self._is_urgent(copy, v) for v in values_by_copy[copy])
                or (not values_by_copy[copy] and self._may_have_unread_failure(copy))
            }
            urgent_copies |= (
                self._urgent_copies_by_provider.get(provider, set()) if urgent_copies else set()
            )
            self._urgent_copies_by_provider[provider] = urgent_copies
            limits = write_time_limits(self.scenario, provider, Backlog.of(urgent_copies))
            self._write_times[provider, True] = limits

    def _may_have_unread_failure(self, copy: ProviderCopy) -> bool:
        """Return whether a name has a failed address, and dnslb may not have read its zone yet.

        The guarantee counts an address as published while its RRset is neither read nor stored.
        """
        failed_at = min(self.bounds_by_fqdn[copy.name.fqdn].down_from.values(), default=NEVER)
        read_at = self.writable_from(copy, is_urgent=False)
        return failed_at < NEVER and self.ground_truth.now() < read_at

    def _is_urgent(self, copy: ProviderCopy, value: str) -> bool:
        """Return whether an address is failing or drained, so that its withdrawal goes first."""
        is_down = self.bounds_by_fqdn[copy.name.fqdn].down_from.get(value, NEVER) < NEVER
        entries = (
            copy.balancer.entries_by_server.values()
            if self.ground_truth.overrides_by_target
            else ()
        )
        return is_down or any(
            entry.value == value and entry.override_kind in ("drain", "force-down")
            for entry in entries
        )

    def write_times_for(self, copy: ProviderCopy, *, is_urgent: bool) -> WriteTimeLimits:
        return self._write_times[copy.provider, is_urgent]

    def writable_from(self, copy: ProviderCopy, *, is_urgent: bool) -> float:
        """Return when the leader may certainly write to a name's zone."""
        expectations = self.expectations
        write_cut_off_at = self._write_cut_off_at.get(copy.provider, LONG_AGO)
        elected_at = max(expectations.ready_from, self.handed_over_at, write_cut_off_at)
        checked_at = (
            max(expectations.started_at, expectations.agents_ready_from)
            + expectations.first_check_round_s
        )
        return max(
            elected_at + self.write_times_for(copy, is_urgent=is_urgent).takeover_s, checked_at
        )

    def lease_regained_at(self, copy: ProviderCopy, *, is_urgent: bool) -> float:
        """Return when the leader has read a name's zone again after its lease last lapsed."""
        takeover_s = self.write_times_for(copy, is_urgent=is_urgent).takeover_s
        return self.lease_lapsed_until + max(0, takeover_s - UNFENCED_WAIT_S)

    def _undisturbed_from(self, copy: ProviderCopy, *, is_urgent: bool) -> float:
        """Return from when dnslb has both a lease and fresh votes, as a write needs them."""
        regained_at = self.lease_regained_at(copy, is_urgent=is_urgent)
        return max(regained_at, copy.balancer.blind_spots.all.end)

    def _changeable_from(self, copy: ProviderCopy, *, is_urgent: bool) -> float:
        """Return when the latest start, election or disturbance stops delaying a change."""
        name = copy.name
        first_check_s = SOURCE_LAG_S.get(name.source, 0) + (name.interval or 1) + SLACK_S
        if name.standby and name.empty_source and not self.served_values(copy)[0]:
            first_check_s += PRIMARY_WAIT_S
        known_from = max(self.writable_from(copy, is_urgent=is_urgent), copy.balancer.added_at)
        return max(known_from + first_check_s, self._undisturbed_from(copy, is_urgent=is_urgent))

    def _record_unchangeable_time(self, copy: ProviderCopy) -> None:
        now = self.ground_truth.now()
        for is_urgent, periods in self.history(copy).interruptions_by_urgency.items():
            changeable_from = self._changeable_from(copy, is_urgent=is_urgent)
            if changeable_from > self._judged_at:
                periods.add(self._judged_at, min(now, changeable_from))

    # ---------------------------------------------------------------------------------- obstacles

    def _has_unconfirmed_failure(self, copy: ProviderCopy, published_values: set[str]) -> bool:
        """Return whether a published address has lost the majority that voted it down."""
        truth = self.ground_truth
        return any(
            truth.servers[entry.server].has_failed
            and entry.value in published_values
            and truth.majority_result(copy.name.check, entry.server) is None
            for entry in copy.balancer.entries_by_server.values()
        )

    def _has_unseen_recovery(self, copy: ProviderCopy, published_values: set[str]) -> bool:
        """Return whether a published address has recovered, but no check may have shown that."""
        truth = self.ground_truth
        blind_from, blind_until = copy.balancer.blind_spots.all.latest
        for entry in copy.balancer.entries_by_server.values():
            down_until = truth.servers[entry.server].down_until
            if entry.value not in published_values or down_until == LONG_AGO:
                continue
            if not entry.is_listed and down_until > entry.listing_changed_at:
                return True
            detected_at = down_until + self.expectations.detection_s(copy.balancer, entry.server)
            if blind_from <= detected_at and truth.now() < blind_until:
                return True
        return False

    def _record_interruptions(
        self, copy: ProviderCopy, bounds: PublicationBounds, published_values: set[str]
    ) -> None:
        """Justify an alert once a failover has been kept from its write for long enough."""
        now = self.ground_truth.now()
        history = self.history(copy)
        blind_from, blind_until = copy.balancer.blind_spots.all.latest
        if not self.is_running:  # The guarantee does not count this time.
            return
        downtime = self.expectations.downtime
        blind_limit = downtime.after_total(blind_from, UNKNOWN_HEALTH_TIMEOUT_S - SLACK_S)
        is_blind = blind_limit < now < blind_until
        if is_blind or self._has_unconfirmed_failure(copy, published_values):
            self.obstacle_tracker.record_obstacle(Obstacle.NO_MAJORITY, copy)
        # The guarantee counts an address as published while its RRset is neither read nor stored.
        known_types = set(map(record_type, (*published_values, *history.withdrawn_at_by_address)))
        able_from = max(
            self.writable_from(copy, is_urgent=True), self._undisturbed_from(copy, is_urgent=True)
        )
        write_s = self.write_times_for(copy, is_urgent=True).write_s
        written_by = able_from + write_s
        # So it does until the write that withdrew it is confirmed.
        if now > written_by:
            history.confirmed_until = now - write_s
        withdrawals = history.withdrawn_at_by_address.items()
        unconfirmed = {value for value, at in withdrawals if at > history.confirmed_until}
        if not self._has_unseen_recovery(copy, published_values) and not any(
            down_from < NEVER
            and (value in published_values | unconfirmed or record_type(value) not in known_types)
            for value, down_from in bounds.down_from.items()
        ):
            history.interrupted_s = 0
            return
        history.interrupted_s += max(0, min(now, written_by) - self._judged_at)
        if history.interrupted_s > LEADER_WAIT_S_MAX:
            self.obstacle_tracker.record_obstacle(Obstacle.NEW_LEADER, copy)

    def _may_have_lost_ipv4(self, copy: ProviderCopy, bounds: PublicationBounds) -> bool:
        """Return whether a dual-stack name may have no IPv4 address, and not for drains alone."""
        truth = self.ground_truth
        entries = copy.balancer.entries_by_server.values()
        ipv4 = [entry for entry in entries if entry.is_ipv4]
        if len(ipv4) == len(entries):
            return False
        if copy.name.fqdn in truth.outdated_names:
            # Row: "the leader's configuration is not the active one".
            ipv4_in_all_files = [e for e in ipv4 if e.listing_changed_at == LONG_AGO]
        else:
            ipv4_in_all_files = ipv4
        if any(bounds.required_from.get(e.value, NEVER) <= truth.now() for e in ipv4_in_all_files):
            return False
        return any(
            self.expectations.usable_from(copy.balancer, entry) > truth.now()
            for entry in ipv4
            if entry.override_kind != "drain"
        )

    def _may_have_unknown_ipv4(self, copy: ProviderCopy) -> bool:
        """Return whether `failover-blocked` may take the place of `family-down`."""
        truth = self.ground_truth
        servers = (entry.server for entry in copy.balancer.listed_entries if entry.is_ipv4)
        is_blind = truth.now() < copy.balancer.blind_spots.all.end
        return is_blind or any(truth.majority_result(copy.name.check, s) is None for s in servers)

    def _record_obstacles(
        self, copy: ProviderCopy, bounds: PublicationBounds, published_values: set[str]
    ) -> None:
        truth, balancer, obstacles = self.ground_truth, copy.balancer, self.obstacle_tracker
        usable_from = bounds.usable_from
        if copy.name.fqdn in truth.outdated_names:
            # The member with the old file judges the name without its new endpoints.
            # Row: "the leader's configuration is not the active one".
            initial_values = (
                entry.value
                for entry in balancer.listed_entries
                if entry.listing_changed_at == LONG_AGO
            )
            usable_from = min(
                (bounds.required_from.get(value, NEVER) for value in initial_values), default=NEVER
            )
        if usable_from > truth.now():
            obstacles.record_obstacle(Obstacle.NONE_HEALTHY, copy)
        if self._may_have_lost_ipv4(copy, bounds):
            obstacles.record_obstacle(Obstacle.NO_IPV4, copy)
            if self._may_have_unknown_ipv4(copy):
                obstacles.record_obstacle(Obstacle.NO_MAJORITY, copy)
        self._update_ownership(copy, published_values, bounds)
        if self.history(copy).ownership == "unmanaged":
            obstacles.record_blocking_obstacle(Obstacle.UNMANAGED, copy)
        if balancer.is_paused or truth.is_paused:
            obstacles.record_blocking_obstacle(Obstacle.PAUSE, copy)
        if copy.name.fqdn in truth.outdated_names and self.is_leader_outdated:
            obstacles.record_blocking_obstacle(Obstacle.OTHER_FILE, copy)
            if copy.name.later:
                obstacles.record_obstacle(Obstacle.LACKS_NAME, copy)
        if balancer.uses_auto_check and not any(
            entry.has_passed for entry in balancer.entries_by_server.values()
        ):
            obstacles.record_blocking_obstacle(Obstacle.NEVER_PASSED, copy)
        elif balancer.uses_auto_check and any(
            truth.servers[entry.server].failure_count
            for entry in balancer.listed_entries
            if balancer.trusted_from(entry) == NEVER
        ):
            obstacles.record_obstacle(Obstacle.NEVER_PASSED, copy)
        is_starting = truth.now() < self.writable_from(copy, is_urgent=True) + FAILOVER_DEADLINE_S
        takeover_s, write_s = self.write_times_for(copy, is_urgent=True)
        write_s += self._ipv6_wait_s(copy, bounds, published_values)
        is_slow = write_s + takeover_s * is_starting > FAILOVER_DEADLINE_S
        if is_slow and any(self._is_urgent(copy, value) for value in published_values):
            obstacles.record_obstacle(Obstacle.SLOW_CALLS, copy)
        is_slow_to_read = self.write_times_for(copy, is_urgent=False)[0] > FAILOVER_DEADLINE_S
        if is_slow_to_read and self._may_have_unread_failure(copy):
            obstacles.record_obstacle(Obstacle.SLOW_CALLS, copy)

    def _ipv6_wait_s(
        self, copy: ProviderCopy, bounds: PublicationBounds, published_values: set[str]
    ) -> float:
        """Return how much of the guarantee's deadline the last IPv6 addresses may spend waiting."""
        may_wait = any(
            may_wait_until(copy.balancer, entry, bounds.required_from) > self.ground_truth.now()
            for entry in copy.balancer.listed_entries
            if not entry.is_ipv4 and entry.value in published_values
            if bounds.down_from.get(entry.value, NEVER) < NEVER
        )
        return LAST_IPV6_WAIT_S if may_wait else 0

    def _update_ownership(
        self, copy: ProviderCopy, published_values: set[str], bounds: PublicationBounds
    ) -> None:
        """An existing record is adopted if it was adoptable while all health was known."""
        truth, name, history = self.ground_truth, copy.name, self.history(copy)
        if history.ownership == "managed":
            return
        now = truth.now()
        is_health_known = all(
            truth.majority_result("http", server) for server in copy.balancer.entries_by_server
        )
        ready_from = max(
            self.expectations.ready_from, self._undisturbed_from(copy, is_urgent=False)
        )
        is_certain = max(bounds.certain_from, ready_from) < now
        listed_values = {entry.value for entry in copy.balancer.listed_entries}
        has_only_endpoints = bool(published_values) and published_values <= listed_values
        is_first = history.written_at == LONG_AGO and not name.is_discovered
        is_adoptable = _is_ideal(copy, published_values, bounds) or (
            has_only_endpoints and is_first and bounds.usable_from < now
        )
        if not (is_health_known and is_certain and is_adoptable):
            history.matches_since = NEVER
            return
        history.matches_since = min(history.matches_since, now)
        if now >= history.matches_since + 2 + SOURCE_LAG_S.get(name.source, 1):
            history.ownership = "adoptable"
            blocked_until = self.obstacle_tracker.exemptions_by_copy[copy].blocked_until
            read_at = max(self.writable_from(copy, is_urgent=False), blocked_until)
            read_at += self.write_times_for(copy, is_urgent=False).write_s
            if now > read_at and not truth.faults_by_provider[copy.provider].link_fault:
                history.ownership = "managed"

    # ------------------------------------------------------------------------------------ judging

    def judge(self) -> None:
        """Find the changes that are late. Call this every second, and around each step."""
        self.bounds_by_fqdn = self.expectations.update_bounds()
        values_by_copy = {
            copy: self.served_values(copy)[0] for copy in self.ground_truth.copies_by_key.values()
        }
        self._update_write_times(values_by_copy)
        self.obstacle_tracker.record_provider_faults(self.bounds_by_fqdn)
        publish_times_by_copy = {
            copy: self.history(copy).published_at_by_address for copy in values_by_copy
        }
        self.obstacle_tracker.record_guard_holds(
            self.bounds_by_fqdn, values_by_copy, publish_times_by_copy
        )
        if not self.ground_truth.has_quorum_of_agents:
            for copy in values_by_copy:
                self.obstacle_tracker.record_blocking_obstacle(Obstacle.FEW_AGENTS, copy)
        if self.expectations.is_round_starved:
            self.obstacle_tracker.record_obstacle_for_all(Obstacle.FIRST_ROUND)
        self.is_settled, self.late_violations = True, []
        for copy, values in values_by_copy.items():
            bounds = self.bounds_by_fqdn[copy.name.fqdn]
            self._record_obstacles(copy, bounds, values)
            self._record_interruptions(copy, bounds, values)
            history = self.history(copy)
            self._record_unchangeable_time(copy)
            if _is_ideal(copy, values, bounds):
                history.ideal_since = min(history.ideal_since, self.ground_truth.now())
                continue
            history.ideal_since = NEVER
            if self.is_running and copy.balancer.is_declared:
                self._check_records(copy, bounds, values)
        self._judged_at = self.ground_truth.now()

    def _check_records(
        self, copy: ProviderCopy, bounds: PublicationBounds, published_values: set[str]
    ) -> None:
        now, history, exemptions = (
            self.ground_truth.now(),
            self.history(copy),
            self.obstacle_tracker.exemptions_by_copy[copy],
        )
        if not published_values:
            history.empty_at = now
        self.is_settled &= bounds.certain_from <= now
        start_by_discrepancy = {
            ("stuck", value): bounds.forbidden_from.get(value, LONG_AGO)
            for value in published_values
        }
        if not (copy.name.source == "cname" and published_values):
            missing_values = bounds.required_from.keys() - published_values
            start_by_discrepancy |= {
                ("missing", value): bounds.required_from[value] for value in missing_values
            }
        refused_values = self.ground_truth.faults_by_provider[copy.provider].refused_values
        for (rule, value), due_from in start_by_discrepancy.items():
            if due_from == NEVER:
                continue
            if rule == "stuck" and self._has_to_stay(copy, bounds, published_values, value):
                history.excused_at_by_address[value] = now
            elif value in refused_values:
                # Row: "the provider refuses the withdrawal itself, or every replacement".
                if bounds.required_from.keys() <= refused_values - published_values:
                    self.obstacle_tracker.record_obstacle(Obstacle.REFUSED, copy)
            elif now > self._change_deadline(copy, rule, value, due_from):
                ideal_text = format_values(bounds.ideal_values)
                text = f"{copy.key} has {format_values(published_values)} instead of {ideal_text}"
                self.late_violations.append(
                    Violation(rule, f"{text}, with no obstacle to changing {value}")
                )
            else:
                self.is_settled &= exemptions.blocked_at == now

    def _has_to_stay(
        self, copy: ProviderCopy, bounds: PublicationBounds, published_values: set[str], value: str
    ) -> bool:
        """Return whether the guard holds an address, or all of its replacements are refused.

        Row: "the withdrawal limit". Row: "the provider refuses the withdrawal itself".
        """
        now, exemptions = self.ground_truth.now(), self.obstacle_tracker.exemptions_by_copy[copy]
        if value in exemptions.held_values:
            return True
        refused_values = {
            other_value
            for other_value, refused_until in exemptions.refused_until_by_address.items()
            if refused_until > now
        } - published_values
        if not refused_values:
            return False
        accepted_values = [
            other_value
            for other_value, required_from in bounds.required_from.items()
            if required_from < now and other_value not in refused_values
        ]
        is_last_of_type = record_type(value) in {*map(record_type, refused_values)} - {
            *map(record_type, accepted_values)
        }
        if is_last_of_type or len(accepted_values) < copy.name.min_published:
            self.obstacle_tracker.record_obstacle(Obstacle.REFUSED, copy)
            self.is_settled &= bool(
                self.ground_truth.faults_by_provider[copy.provider].refused_values
            )
            return True
        return False

    def _awaits_refused_replacement(self, copy: ProviderCopy, value: str) -> bool:
        """Row: "a removed address waits for its replacement", whose write was refused once."""
        entries, served_values = copy.balancer.listed_entries, self.served_values(copy)[0]
        refused_at = self.obstacle_tracker.exemptions_by_copy[copy].refused_once_at
        due_values = self.bounds_by_fqdn[copy.name.fqdn].required_from.keys() - served_values
        return all(entry.value != value for entry in entries) and any(
            entry.value in due_values and LONG_AGO < entry.listing_changed_at <= refused_at
            for entry in entries
        )

    def _change_deadline(self, copy: ProviderCopy, rule: str, value: str, due_from: float) -> float:
        """Return when an address must have been added or withdrawn."""
        name, history, exemptions = (
            copy.name,
            self.history(copy),
            self.obstacle_tracker.exemptions_by_copy[copy],
        )
        is_urgent = rule == "stuck" and self._is_urgent(copy, value)
        start_times = [
            0,
            due_from,
            copy.balancer.added_at,
            exemptions.blocked_until,
            # An address leaves after its replacement has been accepted, perhaps in another write.
            history.excused_at_by_address.get(value, LONG_AGO),
            history.published_at_by_address.get(value, LONG_AGO),
            history.notice_deadlines_by_address.get(value, LONG_AGO),
        ]
        if rule == "missing":
            start_times.append(exemptions.refused_until_by_address.get(value, LONG_AGO))
            if name.source == "cname":
                # No other target is due until dnslb notices that the CNAME was deleted.
                # Row: "another tool makes any other edit".
                start_times += history.notice_deadlines_by_address.values()
            if history.empty_at >= exemptions.refused_at:
                start_times.append(exemptions.refused_at + REFUSED_ADDITION_BACKOFF_S)
            # The refused write may have had this addition, if its server had already recovered.
            servers = self.ground_truth.servers
            if any(
                max(servers[entry.server].changed_at, entry.listing_changed_at)
                <= exemptions.refused_once_at
                for entry in copy.balancer.listed_entries
                if entry.value == value
            ):
                start_times.append(exemptions.refused_once_at + REFUSED_ADDITION_BACKOFF_S)
        elif not is_urgent and self._awaits_refused_replacement(copy, value):
            start_times.append(exemptions.refused_once_at + REFUSED_ADDITION_BACKOFF_S)
        handover_s = HANDOVER_S if copy.provider in self.providers_needing_handover else 0
        write_s = self.write_times_for(copy, is_urgent=is_urgent).write_s
        if rule == "missing":
            write_s += self._search_for_refusals_s(copy)
        start_time = max(start_times)
        changeable_from = self._changeable_from(copy, is_urgent=is_urgent)
        allowed_s = write_s + handover_s + self.extra_tolerance_s
        interruptions = history.interruptions_by_urgency[is_urgent]
        return min(
            max(start_time, changeable_from) + allowed_s,
            interruptions.after_total(start_time, WRITE_ATTEMPT_COUNT * allowed_s),
        )

    def _search_for_refusals_s(self, copy: ProviderCopy) -> float:
        """Return how long dnslb may need to single out the refused addresses in a name's zone."""
        refused_values = self.ground_truth.faults_by_provider[copy.provider].refused_values
        return sum(
            halving_s(self.scenario, copy.provider, len(peer.balancer.listed_entries))
            for peer in (self.ground_truth.copies_by_key.values() if refused_values else ())
            if (peer.provider, peer.name.zone) == (copy.provider, copy.name.zone)
            if any(entry.value in refused_values for entry in peer.balancer.listed_entries)
        )

    def check_ttl(self, copy: ProviderCopy, ttls: set[int]) -> None:
        """Check a name's TTL after everything has recovered."""
        expected_ttl = max(copy.name.ttl or 60, 60 if copy.provider.kind == "cloudflare" else 0)
        # Without a configured TTL, a record may keep a lower one.
        if any(ttl > expected_ttl or (copy.name.ttl and ttl < expected_ttl) for ttl in ttls):
            raise Violation(
                "ttl", f"{copy.key} has the TTL {sorted(ttls)} instead of {expected_ttl}"
            )


def format_values(values: set[str]) -> str:
    return str(sorted(values)) if len(values) < 9 else f"{len(values)} addresses"


def _added_types(old_values: set[str], new_values: set[str]) -> set[str]:
    return {*map(record_type, new_values)} - {*map(record_type, old_values)}


def _is_ideal(copy: ProviderCopy, published_values: set[str], bounds: PublicationBounds) -> bool:
    is_one_target = (
        copy.name.source == "cname"
        and bool(published_values)
        and published_values <= bounds.ideal_values
    )
    return published_values == bounds.ideal_values or is_one_target
