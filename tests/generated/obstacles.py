"""The obstacles that excuse a late change or justify a critical alert, and when each applies.

Each one is a row of the table in `docs/internals/guard.md`, and excuses only the names that it
affects. Do not add one to accept a bug: `test_generated.py` requires the row to exist.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum

from tests.generated.expectations import SLACK_S, SOURCE_LAG_S, PublicationBounds
from tests.generated.ground_truth import LONG_AGO, NEVER, GroundTruth, ProviderCopy, ServerEntry
from tests.generated.scenario import FALLBACK_ADDRESS, Provider

RETRY_S_MAX, REFUSAL_RETRY_S_MAX, FIRST_RETRY_S_MAX = 65, 310, 15
ALERT_RESOLVE_S = 40
"""How long an alert may outlast its cause."""
GUARD_ADDRESSES_MIN = 10
"""The fewest addresses to which the default limit of 50% applies."""
GUARD_WINDOW_S = 60 + 15
"""The guard's default window, plus the time in which dnslb may not know that a write succeeded."""
BORROWED_CHECK_S = 10
"""Row: "a removed address waits for its replacement"."""
_BLOCKED_KIND = "failover-blocked"
_ERROR_KINDS = "zone-error zone-errors not-ready"
_UNREACHABLE_KINDS = f"{_ERROR_KINDS} zone-unknown server-silent {_BLOCKED_KIND}"


class Obstacle(Enum):
    """Its row, or the beginning of it, and the kinds of critical alerts that it justifies."""

    FEW_AGENTS = "too few agents report", f"no-quorum-of-agents gate-closed {_BLOCKED_KIND}"
    FIRST_ROUND = "the first round of checks", "gate-closed"
    NEVER_PASSED = "the auto-detected check is unproven for the address", _BLOCKED_KIND
    NONE_HEALTHY = "no address is healthy", f"all-down outage {_BLOCKED_KIND}"
    NO_IPV4 = "no IPv4 address is healthy", "family-down outage"
    UNMANAGED = "the record is unmanaged", _BLOCKED_KIND
    OTHER_FILE = "the leader's configuration is not the active one", _BLOCKED_KIND
    LACKS_NAME = "the leader lacks a name of the active configuration", "leader-lacks-name"
    GUARD = "the withdrawal limit", f"held-withdrawal outage {_BLOCKED_KIND}"
    NO_LEADER = "no instance holds the lease", "raft-no-leader raft-slow kubernetes"
    NEW_LEADER = "a new leader waits for the previous leader's write", _BLOCKED_KIND
    FULL_DISK = "the decision cannot be stored", "state-directory"
    NO_MAJORITY = "no majority, or inconclusive checks", _BLOCKED_KIND
    LEADER_CUT_OFF = "only the leader cannot reach the provider", _UNREACHABLE_KINDS
    SLOW_CALLS = "a provider call hangs, or waits for the rate limit", _BLOCKED_KIND
    PROVIDER_FAILS = "the provider fails", f"{_UNREACHABLE_KINDS} reload-failed old-zone-served"
    ONE_REFUSAL = "the provider refuses a write that also has other changes", _ERROR_KINDS
    REFUSED_ADDRESS = (
        "the provider refuses the withdrawal itself, or every replacement",
        _ERROR_KINDS,
    )
    REFUSED = "the provider refuses the withdrawal itself", f"{_ERROR_KINDS} {_BLOCKED_KIND}"
    NAME_SERVER = "a name server does not apply the change", _BLOCKED_KIND
    UNSEEN_EDIT = "another tool makes any other edit", "released"
    PAUSE = "`force-up`, a pause", ""

    def __init__(self, row: str, alert_kinds: str) -> None:
        self.row, self.alerts = row, frozenset(alert_kinds.split())


@dataclass
class Exemptions:
    """What stands, or recently stood, in the way of one name at one provider."""

    alerts_until_by_obstacle: dict[Obstacle, float] = field(default_factory=dict)
    """Until when each obstacle justifies its alerts."""
    blocked_until: float = LONG_AGO
    """When the last obstacle to all changes ended, plus the time that dnslb may take to retry."""
    blocked_at: float = LONG_AGO
    """When such an obstacle was last present."""
    refused_once_at: float = LONG_AGO
    """When the provider last refused a write that it would have accepted a moment later."""
    refused_at: float = LONG_AGO
    """When the provider may last have refused a change of this name."""
    faulty_at: float = LONG_AGO
    """When its provider last had a fault that can fail a call."""
    refused_until_by_address: dict[str, float] = field(default_factory=dict)
    """The end of the back-off of each address that the provider refused."""
    in_dns_at_by_address: dict[str, float] = field(default_factory=dict)
    """When each address was last seen in DNS."""
    holdable_values: set[str] = field(default_factory=set)
    """The withdrawals that the guard has a reason to hold."""
    held_values: set[str] = field(default_factory=set)
    """Those of them that dnslb lists as held."""
    approved_values: set[str] = field(default_factory=set)


class ObstacleTracker:
    def __init__(self, ground_truth: GroundTruth) -> None:
        self._ground_truth = ground_truth
        self.exemptions_by_copy: defaultdict[ProviderCopy, Exemptions] = defaultdict(Exemptions)
        self._fault_start_by_provider: dict[Provider, float] = {}
        self._pending_write_fault_by_provider: dict[Provider, str] = {}
        self._ready_from = NEVER
        self._read_removals: set[tuple[str, str, float]] = set()
        """The name, address and time of each removal from a declaration that dnslb has read."""

    def record_obstacle(self, obstacle: Obstacle, copy: ProviderCopy, for_s: float = 0) -> None:
        """Note that an obstacle justifies its alerts about a name, now and for this long."""
        deadlines_by_obstacle, deadline = (
            self.exemptions_by_copy[copy].alerts_until_by_obstacle,
            self._ground_truth.now() + for_s + ALERT_RESOLVE_S,
        )
        deadlines_by_obstacle[obstacle] = max(
            deadlines_by_obstacle.get(obstacle, LONG_AGO), deadline
        )

    def record_obstacle_for_all(self, obstacle: Obstacle) -> None:
        for copy in self._ground_truth.all_copies:
            self.record_obstacle(obstacle, copy)

    def record_blocking_obstacle(
        self, obstacle: Obstacle, copy: ProviderCopy, for_s: float = SLACK_S
    ) -> None:
        """Like `record_obstacle`, for one that also excuses every late change of the name."""
        self.record_obstacle(obstacle, copy, for_s)
        exemptions, now = self.exemptions_by_copy[copy], self._ground_truth.now()
        exemptions.blocked_at, exemptions.blocked_until = (
            now,
            max(exemptions.blocked_until, now + for_s),
        )

    def justifies_alert(self, kind: str, copies: Iterable[ProviderCopy]) -> bool:
        """Return whether one of these names has a cause for a critical alert of this kind."""
        now = self._ground_truth.now()
        return any(
            deadline >= now and kind in obstacle.alerts
            for copy in copies
            for obstacle, deadline in self.exemptions_by_copy[copy].alerts_until_by_obstacle.items()
        )

    # ---------------------------------------------------------------------------------- providers

    def record_provider_faults(self, bounds_by_name: Mapping[str, PublicationBounds]) -> None:
        now = self._ground_truth.now()
        for provider in self._ground_truth.scenario.providers:
            faults = self._ground_truth.faults_by_provider[provider]
            is_faulty = faults.outage or faults.refused_names
            began_at = (
                min(self._fault_start_by_provider.get(provider, NEVER), now) if is_faulty else NEVER
            )
            self._fault_start_by_provider[provider] = began_at
        for copy in self._ground_truth.all_copies:
            self._record_faults(copy, bounds_by_name.get(copy.name.fqdn) or PublicationBounds())
        self._pending_write_fault_by_provider = {
            provider: faults.next_write_fault
            for provider, faults in self._ground_truth.faults_by_provider.items()
        }

    def _record_faults(self, copy: ProviderCopy, bounds: PublicationBounds) -> None:
        now, name, exemptions = self._ground_truth.now(), copy.name, self.exemptions_by_copy[copy]
        faults = self._ground_truth.faults_by_provider[copy.provider]
        back_off_s = FIRST_RETRY_S_MAX + 2 * (now - self._fault_start_by_provider[copy.provider])
        outage = faults.outage if faults.outage_zone in ("", name.zone) else ""
        if outage == "deny" or name.fqdn in faults.refused_names:
            exemptions.refused_at = now
            self.record_blocking_obstacle(
                Obstacle.REFUSED, copy, min(REFUSAL_RETRY_S_MAX, back_off_s)
            )
        if outage:
            self.record_blocking_obstacle(
                Obstacle.PROVIDER_FAILS, copy, min(RETRY_S_MAX, back_off_s)
            )
        pending_fault = self._pending_write_fault_by_provider.get(copy.provider)
        has_write_failed = pending_fault and not faults.next_write_fault
        if has_write_failed:
            exemptions.refused_at = now
            # One error is retried before it becomes critical. A refusal is critical at once.
            # BIND's SERVFAIL counts as one. Row: "the provider refuses the withdrawal itself".
            if pending_fault == "deny" or (pending_fault, copy.provider.kind) == ("error", "bind"):
                self.record_obstacle(Obstacle.ONE_REFUSAL, copy)
                exemptions.refused_once_at = now
        is_refusing = faults.refused_names or faults.refused_values
        if has_write_failed or faults.outage or faults.link_fault or is_refusing:
            exemptions.faulty_at = now
        if faults.link_fault:
            self.record_obstacle(Obstacle.LEADER_CUT_OFF, copy, RETRY_S_MAX)
        if faults.frozen_zone == name.zone:
            self.record_obstacle(Obstacle.NAME_SERVER, copy)
        for value in faults.refused_values & bounds.forbidden_from.keys():
            exemptions.refused_at, exemptions.refused_until_by_address[value] = (
                now,
                now + REFUSAL_RETRY_S_MAX,
            )
            self.record_obstacle(Obstacle.REFUSED_ADDRESS, copy, REFUSAL_RETRY_S_MAX)

    # ---------------------------------------------------------------------------------- the guard

    def record_in_dns(self, copy: ProviderCopy, values: Iterable[str]) -> None:
        now = self._ground_truth.now()
        self.exemptions_by_copy[copy].in_dns_at_by_address |= dict.fromkeys(values, now)

    def record_guard_holds(
        self,
        bounds_by_name: Mapping[str, PublicationBounds],
        values_by_copy: Mapping[ProviderCopy, set[str]],
        publish_times_by_copy: Mapping[ProviderCopy, Mapping[str, float]],
    ) -> None:
        """Find the withdrawals that the guard may hold. They stay held until they are approved.

        This does not predict the guard. It only rules out the holds for which the servers give no
        reason; the others count once dnslb lists them as held. A team's edit is a reason only for
        its own name.
        """
        now = self._ground_truth.now()
        unwanted_values_by_copy = {
            copy: {
                value
                for value in values
                if bounds_by_name[copy.name.fqdn].required_from.get(value, NEVER) > now - 1
            }
            for copy, values in values_by_copy.items()
        }
        for copy, values in values_by_copy.items():
            self.record_in_dns(copy, values)
        is_mass_failure = any(unwanted_values_by_copy.values()) and self._is_mass_failure(
            bounds_by_name, publish_times_by_copy
        )
        for copy, values in unwanted_values_by_copy.items():
            exemptions, bounds = self.exemptions_by_copy[copy], bounds_by_name[copy.name.fqdn]
            if exemptions.holdable_values:  # A hold outlasts the absence of its name (3.4).
                self.record_obstacle(Obstacle.GUARD, copy)
            for value_set in (
                exemptions.holdable_values,
                exemptions.held_values,
                exemptions.approved_values,
            ):
                value_set.intersection_update(values)
            is_limited = values and copy.name.source != "cname"
            has_shrunk = is_limited and self._has_shrunk(copy, bounds)
            if has_shrunk or (is_limited and is_mass_failure):
                exempt_values = (
                    self._standbys_in_failback(copy, publish_times_by_copy[copy])
                    | exemptions.approved_values
                )
                exempt_values |= {
                    entry.value
                    for entry in copy.balancer.entries_by_server.values()
                    if _is_drained(entry) or (not has_shrunk and self._is_move(copy, entry))
                }
                exemptions.holdable_values |= values - exempt_values
            released_values = self._abandoned_values(copy, bounds)
            if exemptions.holdable_values:
                released_values |= self._credible_failures(copy, bounds, values_by_copy[copy])
                if not has_shrunk:
                    released_values |= self._replaced_values(copy, bounds) - exemptions.held_values
            exemptions.holdable_values -= released_values
            exemptions.held_values -= released_values
            if exemptions.holdable_values:
                self.record_obstacle(Obstacle.GUARD, copy)

    def record_read_removals(self, ready_from: float) -> None:
        """Note the removals that a leader, certainly elected at ``ready_from``, has read."""
        self._ready_from = ready_from
        truth = self._ground_truth
        for fqdn, balancer in truth.balancers_by_name.items():
            for entry in balancer.entries_by_server.values() if balancer.name.is_discovered else ():
                lag_s = SOURCE_LAG_S[balancer.name.source] + SLACK_S
                read_at = max(entry.listing_changed_at, ready_from) + lag_s
                if not entry.is_listed and read_at < truth.now() and not truth.source_faults:
                    self._read_removals.add((fqdn, entry.value, entry.listing_changed_at))

    def _is_undeclared(self, copy: ProviderCopy, entry: ServerEntry) -> bool:
        return (copy.name.fqdn, entry.value, entry.listing_changed_at) in self._read_removals

    def _is_move(self, copy: ProviderCopy, entry: ServerEntry) -> bool:
        """Return whether a discovered name's address is anything but declared and failed."""
        has_failed = self._ground_truth.servers[entry.server].failure_count
        return copy.name.is_discovered and (not has_failed or self._is_undeclared(copy, entry))

    def _abandoned_values(self, copy: ProviderCopy, bounds: PublicationBounds) -> set[str]:
        """Return the addresses that are neither declared nor up, which must not be held."""
        if not self._read_removals:
            return set()
        wait_s = max(BORROWED_CHECK_S, copy.name.down_after)
        cutoff = self._ground_truth.now() - wait_s
        return {
            entry.value
            for entry in copy.balancer.entries_by_server.values()
            if self._is_undeclared(copy, entry)
            and max(
                bounds.down_from[entry.value], copy.balancer.blind_spots.all.end, self._ready_from
            )
            < cutoff
        }

    def _replaced_values(self, copy: ProviderCopy, bounds: PublicationBounds) -> set[str]:
        """Return the removed addresses, if a healthy new one has taken the place of each.

        They must not be held. A process that started later cannot tell which addresses are new.
        """
        entries = copy.balancer.entries_by_server.values()
        removed = [e for e in entries if not e.is_listed and e.listing_changed_at > LONG_AGO]
        replaced = set()
        for is_ipv4 in (True, False):
            old = [entry for entry in removed if entry.is_ipv4 == is_ipv4]
            removed_at = max((entry.listing_changed_at for entry in old), default=NEVER)
            new_count = sum(
                entry.is_ipv4 == is_ipv4
                and entry.listing_changed_at >= removed_at > copy.balancer.blind_spots.all.end
                and not entry.override_kind
                and bounds.required_from.get(entry.value, NEVER) <= self._ground_truth.now()
                for entry in copy.balancer.listed_entries
            )
            if new_count >= len(old):
                replaced |= {entry.value for entry in old}
        return replaced

    def _credible_failures(
        self, copy: ProviderCopy, bounds: PublicationBounds, published_values: set[str]
    ) -> set[str]:
        """Return the failed addresses that the default limits must not hold.

        These are a name's only failed address, if it has a healthy alternative, and all addresses
        of a name that needs its fallback while one of them returns HTTP 5xx. Failed primaries that
        leave for a healthy standby need not be shared.
        """
        truth = self._ground_truth
        now = truth.now()
        entries = copy.balancer.listed_entries
        # A removed address may have given the name a limit of its own.
        has_removals = not published_values <= {FALLBACK_ADDRESS, *(e.value for e in entries)}
        if has_removals or truth.source_faults or truth.outdated_member:
            return set()
        failed = [e for e in entries if not truth.majority_result(copy.name.check, e.server)]
        if bounds.required_from.get(FALLBACK_ADDRESS, NEVER) <= now and self._gets_5xx(copy):
            return {entry.value for entry in failed if self._is_shared(entry.value)}
        if bounds.certain_from > now:
            return set()
        required = [e for e in entries if bounds.required_from.get(e.value, NEVER) <= now]
        return {
            entry.value
            for entry in failed
            if bounds.down_from.get(entry.value, NEVER) <= now
            for other in required
            if other.is_ipv4 or not entry.is_ipv4
            if other.priority > entry.priority
            or (len(failed) == 1 and self._is_shared(entry.value))
        }

    def _gets_5xx(self, copy: ProviderCopy) -> bool:
        servers = (self._ground_truth.servers[e.server] for e in copy.balancer.listed_entries)
        has_error = any(s.state == "error" and not s.states_seen_by_agents for s in servers)
        return has_error and copy.name.check in ("http", "https")

    def _is_shared(self, value: str) -> bool:
        """Return whether dnslb certainly knows several names that list an address."""
        truth = self._ground_truth
        known_until = truth.now() - max(SOURCE_LAG_S.values()) - SLACK_S
        name_count = sum(
            entry.value == value and max(balancer.added_at, entry.listing_changed_at) < known_until
            for balancer in truth.balancers_by_name.values()
            if balancer.is_declared and not balancer.declaration_error
            for entry in balancer.listed_entries
        )
        return name_count > 1

    def _may_be_unread(self, copy: ProviderCopy) -> bool:
        """Return whether a name is unmanaged, so that the guard may not count its records yet."""
        deadlines_by_obstacle = self.exemptions_by_copy[copy].alerts_until_by_obstacle
        unmanaged_until = deadlines_by_obstacle.get(Obstacle.UNMANAGED, LONG_AGO) - ALERT_RESOLVE_S
        return unmanaged_until > self._ground_truth.now()

    def _was_recently_in_dns(self, copy: ProviderCopy, value: str) -> bool:
        """Return whether an address is in DNS, or may have left it within the guard's window."""
        return (
            self.exemptions_by_copy[copy].in_dns_at_by_address.get(value, LONG_AGO)
            > self._ground_truth.now() - GUARD_WINDOW_S
        )

    def _has_shrunk(self, copy: ProviderCopy, bounds: PublicationBounds) -> bool:
        """Return whether a source has just dropped more addresses than its name has healthy.

        The limit allows at least one withdrawal, which a failed address may have used.
        """
        entries, now = copy.balancer.entries_by_server.values(), self._ground_truth.now()
        dropped_count = sum(
            not entry.is_listed and self._was_recently_in_dns(copy, entry.value)
            for entry in entries
        )
        healthy_count = sum(start_time <= now - 1 for start_time in bounds.required_from.values())
        leaving_count = sum(
            entry.value not in bounds.required_from and self._was_recently_in_dns(copy, entry.value)
            for entry in entries
        )
        has_shrunk = dropped_count > healthy_count and leaving_count > 1
        return copy.name.source in SOURCE_LAG_S and has_shrunk

    def _is_mass_failure(
        self,
        bounds_by_name: Mapping[str, PublicationBounds],
        publish_times_by_copy: Mapping[ProviderCopy, Mapping[str, float]],
    ) -> bool:
        """Return whether more addresses have just failed than were, and still are, serving."""
        truth, now = self._ground_truth, self._ground_truth.now()
        known_endpoints = {
            (copy.name.fqdn, value)
            for copy in publish_times_by_copy
            for value in self.exemptions_by_copy[copy].in_dns_at_by_address
        }
        if not truth.scenario.guard or len(known_endpoints) < GUARD_ADDRESSES_MIN:
            return False
        failed_entries_by_key: dict[tuple[str, str], ServerEntry] = {}
        serving_since_by_key: dict[tuple[str, str], float] = {}
        failure_start = NEVER
        for copy, published_at_by_address in publish_times_by_copy.items():
            fqdn = copy.name.fqdn
            for entry in (
                entry
                for entry in copy.balancer.entries_by_server.values()
                if entry.value in published_at_by_address
            ):
                key, server = (fqdn, entry.value), truth.servers[entry.server]
                if bounds_by_name[fqdn].required_from.get(entry.value, NEVER) <= now - 1:
                    serving_since_by_key[key] = max(
                        serving_since_by_key.get(key, LONG_AGO),
                        NEVER
                        if self._may_be_unread(copy)
                        else published_at_by_address[entry.value],
                    )
                elif self._is_move(copy, entry):
                    continue
                elif server.failure_count or not (entry.is_listed and _is_drained(entry)):
                    failure_start = min(
                        failure_start, max(server.changed_at, entry.listing_changed_at)
                    )
                    if self._was_recently_in_dns(copy, entry.value):
                        failed_entries_by_key[key] = entry
        sites = {
            entry.site for lb in truth.balancers_by_name.values() for entry in lb.listed_entries
        }
        failed_sites = {
            entry.site if entry.is_listed else "" for entry in failed_entries_by_key.values()
        }
        if len(failed_sites) == 1 < len(sites) and "" not in failed_sites:
            return False
        return len(failed_entries_by_key) > max(
            GUARD_ADDRESSES_MIN / 2,
            sum(start_time <= failure_start for start_time in serving_since_by_key.values()),
        )

    def _standbys_in_failback(
        self, copy: ProviderCopy, published_at_by_address: Mapping[str, float]
    ) -> set[str]:
        """Return the healthy standbys that leave for a primary that failed and has recovered."""
        truth, check_type = self._ground_truth, copy.name.check
        healthy_entries = [
            entry
            for entry in copy.balancer.listed_entries
            if truth.majority_result(check_type, entry.server)
        ]
        has_recovered = any(
            entry.value in published_at_by_address and truth.servers[entry.server].failure_count
            for entry in healthy_entries
            if not (entry.priority or entry.override_changed_at > LONG_AGO)
        )
        return {entry.value for entry in healthy_entries if entry.priority and has_recovered}


def _is_drained(entry: ServerEntry) -> bool:
    return entry.override_kind in ("drain", "force-down")
