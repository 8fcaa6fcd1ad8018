"""Derives from the `GroundTruth` which addresses each name must have, and must not have.

After a change, dnslb needs time to notice it, so each address is *usable*, *unusable* or still
uncertain. Each wait cites its row in the table of obstacles in `docs/internals/guard.md`.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from tests.generated.blind_spots import Cause, Periods
from tests.generated.check_times import CheckTimes
from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer, GroundTruth, ServerEntry
from tests.generated.ipv4_rules import ipv4_replaced_from
from tests.generated.ipv6_rules import LAST_IPV6_WAIT_S, dual_stack_targets, may_wait_until
from tests.generated.scenario import FALLBACK_ADDRESS, record_type

REPORT_MAX_AGE_S, UP_AFTER_S = 45, 3
"""Defaults from the configuration reference."""
SLACK_S = 2
AUTO_DETECTION_S = 25
"""Auto-detection waits for each server to respond, or to time out twice.

Row: "the auto-detected check is unproven for the address".
"""
FAILURE_STORE_INTERVAL_S = 2
"""How much of `down-after` a restart may lose (rule 4.15). Row: "`down-after`"."""
ANCHOR_WAIT_S = 5
"""Row: "a failure waits for the anchors"."""
AGENT_SYNC_INTERVAL_S = 10
"""The standalone agents' ``--sync-interval``, and the longest time until they reconnect.

Row: "the first round of checks".
"""
GATE_ALERT_S = 30
"""Row: "the first round of checks"."""
SOURCE_LAG_S = {"file": 3, "nodes": 2, "service": 2, "host": 8, "srv": 8}
SOURCE_LAG_S |= {"ingress": 2, "route": 2, "targets": 3, "mixed": 3}
DNS_SOURCE_REMOVAL_S = 100
"""An address that is missing from DNS responses is only removed after several.

Row: "a DNS source no longer returns an address".
"""


@dataclass
class PublicationBounds:
    """What a name must and must not publish; each value has the time since when, or from when."""

    required_from: dict[str, float] = field(default_factory=dict)
    forbidden_from: dict[str, float] = field(default_factory=dict)
    down_from: dict[str, float] = field(default_factory=dict)
    """The addresses that a majority votes down."""
    timed_from: dict[str, float] = field(default_factory=dict)
    """The same for the guarantee's deadline, for which nothing prolongs `down-after`."""
    failed_from: dict[str, float] = field(default_factory=dict)
    """Those of `timed_from` that have enough healthy alternatives."""
    undisturbed_from: dict[str, float] = field(default_factory=dict)
    """What `timed_from` would be without any blind spot."""
    replaceable_from: float = NEVER
    """When the name has enough healthy addresses to do without the others."""
    ipv4_replaceable_from: float = LONG_AGO
    """When an IPv4 address, or a priority that lists none, can replace a failed IPv4 address."""
    no_majority_from: dict[str, float] = field(default_factory=dict)
    """The addresses without a majority, which must stay if they are published (rule 4.1)."""
    ideal_values: set[str] = field(default_factory=set)
    """What the name publishes in the end; empty if no address is usable."""
    usable_from: float = NEVER
    """When the name certainly has a usable address."""
    certain_from: float = LONG_AGO

    def alternative_from(self, value: str) -> float:
        """Return when the name has enough alternatives to a failed address."""
        if record_type(value) == "A":
            return max(self.replaceable_from, self.ipv4_replaceable_from)
        return self.replaceable_from


class ExpectationModel:
    def __init__(self, truth: GroundTruth) -> None:
        self.truth = truth
        self.started_at, self.stopped_at = NEVER, LONG_AGO
        """When dnslb was last started after no instance was running, and when it last stopped."""
        self.first_started_at = NEVER
        self.first_ready_from = NEVER
        """When the first leader has certainly been elected."""
        self.downtime = Periods()
        """The finished periods in which no instance was running."""
        self.long_stalls = Periods()
        """The stalls of a leader after which withdrawals wait for a round of checks."""
        self.member_started_at = LONG_AGO
        """When any member was last started."""
        self.ready_from = NEVER
        """When a leader has certainly been elected."""
        self.handed_over_at = LONG_AGO
        """When dnslb last changed its leader by itself."""
        self.agents_ready_from = LONG_AGO
        """When every standalone agent that runs is certainly connected."""
        self.leader_load_times: dict[str, float] = {}
        """When an outdated leader reloaded each name. `up-after` and `down-after` start then."""
        self.undamped_from: dict[str, float] = {}
        """Since when each name has certainly had no stable address, by `CapacityOracle`."""
        self._check_times = CheckTimes(truth)
        self._has_any_server_timed_out = False
        self._all_down_until: dict[str, float] = {}

    def on_start(self) -> None:
        now = self.truth.now()
        self.started_at = now
        self.first_started_at = min(self.first_started_at, now)
        for server in self.truth.servers.values():
            damped_from = max(server.changed_at, server.damped_from)
            damped_until = damped_from + 3 * flap_damping_s(server.failure_count) + 30
            if server.failure_count and damped_until > self.stopped_at:
                server.damped_from = now
        if self.stopped_at > LONG_AGO:
            self.downtime.add(self.stopped_at, now)
            blind_from = self.stopped_at - FAILURE_STORE_INTERVAL_S
            for balancer in self.truth.balancers_by_name.values():
                self.on_checks_restart(balancer, blind_from, now, "restart")

    def on_agents_reconnect(self, cause: Cause = "restart") -> None:
        """Row: "the first round of checks"."""
        if not self.truth.scenario.agents:
            return
        now = self.truth.now()
        self.agents_ready_from = now + AGENT_SYNC_INTERVAL_S + SLACK_S
        for balancer in self.truth.balancers_by_name.values():
            self.on_new_checks(balancer, now, self.agents_ready_from, cause)

    def on_new_checks(
        self, balancer: Balancer, start: float, known_at: float, cause: Cause = "checks"
    ) -> None:
        """Note a blind spot that lasts until all agents have results for a name's new checks."""
        self.on_checks_restart(balancer, start, known_at + self._agent_sync_s(balancer), cause)

    def on_checks_restart(
        self, balancer: Balancer, start: float, resumed_at: float, cause: Cause
    ) -> None:
        """Note a blind spot that lasts until the checks have results again.

        Row: "the first round of checks".
        """
        detection_s = max(self.detection_s(balancer, s) for s in balancer.entries_by_server)
        first_round_s = self.first_check_round_s if balancer.uses_auto_check else 0
        balancer.blind_spots.add(start, resumed_at + first_round_s + detection_s, cause)

    def update_bounds(self) -> dict[str, PublicationBounds]:
        """Return the bounds of every name, and note what they imply for later."""
        truth, now = self.truth, self.truth.now()
        self._check_times = CheckTimes(truth)
        self._has_any_server_timed_out |= any(server.times_out for server in truth.servers.values())
        bounds_by_name = {fqdn: self.bounds(lb) for fqdn, lb in truth.balancers_by_name.items()}
        for fqdn, balancer in truth.balancers_by_name.items():
            if bounds_by_name[fqdn].usable_from > now:
                # Row: "recovery from a total outage".
                failure_count = max(
                    truth.servers[server].failure_count for server in balancer.entries_by_server
                )
                self._all_down_until[fqdn] = now + 10 + flap_damping_s(failure_count) + SLACK_S
            self._record_passed_checks(balancer)
        return bounds_by_name

    # ---------------------------------------------------------------------------------- detection

    @property
    def first_check_round_s(self) -> float:
        """The time for the first check of every page. Row: "the first round of checks"."""
        spread_s = self._check_times.first_round_s
        return spread_s + (12 if spread_s and self._has_any_server_timed_out else 0)

    @property
    def is_round_starved(self) -> bool:
        """Whether stalls have left too little time for one round of checks before its alert."""
        now = self.truth.now()
        return self.long_stalls.after_total(now - GATE_ALERT_S, self.first_check_round_s) > now

    def detection_s(self, balancer: Balancer, server_id: int) -> float:
        """Return how long the checks may take to notice the server's current state.

        Row: "checks have not failed often enough".
        """
        return self._check_times.detection_s(balancer, server_id)

    def first_known_from(self, balancer: Balancer) -> float:
        """Return when a name can be known. Row: "a discovered name has never been looked up"."""
        scenario = self.truth.scenario
        has_election = scenario.members > 1 or scenario.lease_s
        needs_leader = has_election and balancer.name.source in SOURCE_LAG_S
        return self.first_ready_from if needs_leader else self.first_started_at

    def checked_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return when the standalone agents certainly check an entry."""
        if not self.truth.scenario.agents:
            return LONG_AGO
        listed_at = max(balancer.added_at, entry.listing_changed_at, self.first_started_at)
        return listed_at + SOURCE_LAG_S.get(balancer.name.source, 0) + self._agent_sync_s(balancer)

    def _agent_sync_s(self, balancer: Balancer) -> float:
        """Return how long the standalone agents may take to get a name's checks."""
        if not self.truth.scenario.agents:
            return 0
        # They get an auto-detected check only after they have voted on its detection.
        round_count = 3 if balancer.uses_auto_check else 1
        return round_count * AGENT_SYNC_INTERVAL_S

    def check_interval_s(self, balancer: Balancer) -> float:
        """Return the longest time between two regular checks of any of a name's addresses."""
        servers = balancer.entries_by_server
        return max(self._check_times.interval_s(balancer, server) for server in servers)

    def _record_passed_checks(self, balancer: Balancer) -> None:
        has_failed_server = any(
            self.truth.servers[server].failure_count for server in balancer.entries_by_server
        )
        detected_at = max(self.ready_from, balancer.added_at) + self.first_check_round_s
        detected_at += AUTO_DETECTION_S if has_failed_server else 1
        for entry in balancer.listed_entries:
            if not entry.has_passed and not entry.override_kind:
                usable_from = self.usable_from(balancer, entry)
                if self.truth.now() > max(detected_at, usable_from):
                    entry.passed_at = self.truth.now()

    # -------------------------------------------------------------------------------- one address

    def _down_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return when the entry certainly counts as down. Row: "`down-after`"."""
        failed_at, detection_s = self._failure_of(balancer, entry)
        wait_s = detection_s + balancer.name.down_after
        return balancer.blind_spots.all.after_total(failed_at, wait_s)

    def _timed_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return when the guarantee's deadline for the entry has certainly begun."""
        detected_at = balancer.blind_spots.detected_at(*self._failure_of(balancer, entry))
        return self.downtime.after_total(detected_at, balancer.name.down_after)

    def _failure_of(self, balancer: Balancer, entry: ServerEntry) -> tuple[float, float]:
        """Return since when an entry's checks fail, and how long a majority against it may take."""
        truth = self.truth
        if truth.majority_result(balancer.name.check, entry.server) is not False:
            return NEVER, 0
        if entry.override_kind == "force-up":
            return NEVER, 0
        # Such a name checks other hosts than it publishes, so no check can be borrowed.
        # Row: "a removed address cannot be checked after a restart".
        is_forgotten = not entry.is_listed and entry.listing_changed_at < self.member_started_at
        if is_forgotten and balancer.name.source == "table":
            return NEVER, 0
        name = balancer.name
        start_time = max(
            truth.servers[entry.server].changed_at,
            self.first_known_from(balancer),
            entry.override_changed_at,
            self.checked_from(balancer, entry),
        )
        if name.down_after:
            loaded_at = self.leader_load_times.get(name.fqdn, balancer.added_at)
            start_time = max(start_time, loaded_at, entry.listing_changed_at)
        wait_s = ANCHOR_WAIT_S * truth.scenario.anchors
        wait_s += self.detection_s(balancer, entry.server)
        if balancer.uses_auto_check and not entry.has_passed:
            start_time = max(start_time, balancer.added_at, entry.listing_changed_at)
            wait_s += self.first_check_round_s + AUTO_DETECTION_S
        return start_time, wait_s

    def unusable_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        unusable_times = [max(self._down_from(balancer, entry), balancer.trusted_from(entry))]
        override_kind = entry.override_kind
        if override_kind in ("drain", "force-down"):
            unusable_times.append(entry.override_changed_at + 1)
        # The last healthy node of an IP version stays (rule 4.3). Row: "no address is healthy".
        if entry.is_cordoned and not override_kind:
            unusable_times.append(
                max(entry.cordon_changed_at + 3, self._replaced_from(balancer, entry))
            )
        if not entry.is_listed:
            unusable_times.append(self._removed_from(balancer, entry))
        return min(unusable_times)

    def _replaced_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return from when other addresses of its IP version and priority can take over."""
        if not self.truth.scenario.ipv6:
            return LONG_AGO
        rtype_and_priority = record_type(entry.value), entry.priority
        alternatives = (
            peer
            for peer in balancer.listed_entries
            if (record_type(peer.value), peer.priority) == rtype_and_priority
        )
        usable_times = [self.usable_from(balancer, peer) for peer in alternatives]
        return _nth_earliest(usable_times, max(1, balancer.name.min_published))

    def _removed_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return when it must go. Row: "a removed address waits for its replacement"."""
        lag_s = SOURCE_LAG_S.get(balancer.name.source, 1)
        removed_at = entry.listing_changed_at
        if balancer.name.source in ("host", "srv"):
            # Row: "a DNS source no longer returns an address".
            polled_from = max(removed_at, self.ready_from, self.handed_over_at)
            removed_at = balancer.blind_spots.stalls.after_total(polled_from, DNS_SOURCE_REMOVAL_S)
            lag_s = 0
        known_times = [
            min(self.usable_from(balancer, peer), self.unusable_from(balancer, peer))
            for peer in balancer.listed_entries
        ]
        return max(removed_at + lag_s, *known_times)

    def usable_from(
        self, balancer: Balancer, entry: ServerEntry, *, is_damped: bool = True
    ) -> float:
        override_kind = entry.override_kind
        if not entry.is_listed or (
            override_kind != "force-up" and (override_kind or entry.is_cordoned)
        ):
            return NEVER
        server = self.truth.servers[entry.server]
        loaded_at = self.leader_load_times.get(balancer.name.fqdn, LONG_AGO)
        listed_from = max(entry.listing_changed_at, loaded_at) + SOURCE_LAG_S.get(
            balancer.name.source, 1
        )
        changed_at = max(entry.override_changed_at, entry.cordon_changed_at)
        if override_kind == "force-up":
            return max(listed_from, changed_at) + SLACK_S
        if not self.truth.majority_result(balancer.name.check, entry.server):
            return NEVER
        detection_s = self.detection_s(balancer, entry.server)
        first_check_at = max(listed_from, self.checked_from(balancer, entry))
        first_check_at += detection_s if balancer.uses_auto_check else 2
        recovered_at = max(server.changed_at, server.damped_from)
        detected_at = max(recovered_at + detection_s, first_check_at, changed_at + 3)
        damping_s = flap_damping_s(server.failure_count) if is_damped else UP_AFTER_S
        return balancer.blind_spots.end_of_up_after(detected_at, damping_s)

    def _no_majority_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return from when a preferred address without a majority may not be withdrawn."""
        truth, server = self.truth, self.truth.servers[entry.server]
        if entry.priority or entry.is_cordoned or not entry.is_listed:
            return NEVER
        # An outdated member may or may not have a vote. Row: "no majority, or inconclusive checks".
        if truth.is_in_outdated_name(entry.server):
            return NEVER
        is_unknown = truth.majority_result(balancer.name.check, entry.server) is None
        if not is_unknown or entry.override_kind:
            return NEVER
        expired_at = server.down_until + REPORT_MAX_AGE_S + self.detection_s(balancer, entry.server)
        changed_at = max(entry.override_changed_at, entry.cordon_changed_at)
        return max(
            expired_at + flap_damping_s(server.failure_count), changed_at, entry.listing_changed_at
        )

    # ----------------------------------------------------------------------------------- one name

    def bounds(self, balancer: Balancer) -> PublicationBounds:
        entries, name = list(balancer.entries_by_server.values()), balancer.name
        usable_from_by_value = {entry.value: self.usable_from(balancer, entry) for entry in entries}
        unusable_from_by_value = {
            entry.value: self.unusable_from(balancer, entry) for entry in entries
        }
        # Flap damping never causes an outage. Row: "the only alternative waits for `up-after`".
        survivors = [entry for entry in entries if unusable_from_by_value[entry.value] == NEVER]
        if len(survivors) == 1:
            (survivor,) = survivors
            needed_from = max(
                self.usable_from(balancer, survivor, is_damped=False),
                *(unusable_from_by_value[e.value] for e in entries if e is not survivor),
                LONG_AGO,
            )
            damped_from = usable_from_by_value[survivor.value]
            usable_from_by_value[survivor.value] = min(damped_from, needed_from)
        if (undamped_from := self.undamped_from.get(name.fqdn)) is not None:
            usable_from_by_value = {
                entry.value: max(undamped_from, self.usable_from(balancer, entry, is_damped=False))
                for entry in entries
            }
        bounds = PublicationBounds(usable_from=min(usable_from_by_value.values()))
        known_times = (
            min(usable_from_by_value[value], unusable_from_by_value[value])
            for value in usable_from_by_value
        )
        bounds.certain_from = max((time for time in known_times if time < NEVER), default=LONG_AGO)
        preferred_values = [entry.value for entry in entries if not entry.priority]
        preferred_from = _nth_earliest(
            map(usable_from_by_value.get, preferred_values), name.min_published
        )
        standby_from = max(map(unusable_from_by_value.get, preferred_values))
        skipped_from, unskipped_from = _skip_times(
            entries, usable_from_by_value, unusable_from_by_value
        )
        standby_from = min(standby_from, skipped_from)
        preferred_from = max(preferred_from, unskipped_from)
        for entry in entries:
            active_from = standby_from if entry.priority else unskipped_from
            start_time = max(usable_from_by_value[entry.value], active_from)
            if start_time < NEVER:
                bounds.required_from[entry.value] = start_time
        bounds.ideal_values = set(bounds.required_from)
        enough_usable_from = bounds.usable_from
        if name.min_published > 1:  # Row: "`min-published`".
            enough_usable_from = _nth_earliest(bounds.required_from.values(), name.min_published)
        enough_usable_from = max(enough_usable_from, self._all_down_until.get(name.fqdn, LONG_AGO))
        bounds.replaceable_from = enough_usable_from
        bounds.ipv4_replaceable_from = max(
            ipv4_replaced_from(balancer, bounds.required_from), _ipv6_only_from(balancer)
        )
        for entry in entries:
            record_value = entry.value
            start_time = max(unusable_from_by_value[record_value], enough_usable_from)
            if entry.priority and entry.override_kind != "force-up":
                start_time = min(start_time, max(preferred_from, enough_usable_from))
            elif not entry.priority and not entry.is_ipv4:
                start_time = min(start_time, max(skipped_from, enough_usable_from))
            bounds.forbidden_from[record_value] = start_time
            if usable_from_by_value[record_value] == NEVER:
                bounds.down_from[record_value] = self._down_from(balancer, entry)
                bounds.timed_from[record_value] = self._timed_from(balancer, entry)
                detected_at = sum(self._failure_of(balancer, entry))
                bounds.undisturbed_from[record_value] = detected_at + name.down_after
                bounds.failed_from[record_value] = max(
                    bounds.timed_from[record_value], bounds.alternative_from(record_value)
                )
                kept_from = LONG_AGO if entry.is_ipv4 else unskipped_from
                bounds.no_majority_from[record_value] = max(
                    self._no_majority_from(balancer, entry), kept_from
                )
        bounds.forbidden_from[FALLBACK_ADDRESS] = bounds.alternative_from(FALLBACK_ADDRESS)
        _allow_kept_ipv4(balancer, bounds)
        _allow_kept_ipv6(balancer, bounds, self._ipv6_awaited_until(balancer))
        self._add_all_down_policy(balancer, bounds, max(unusable_from_by_value.values()))
        return bounds

    def _ipv6_awaited_until(self, balancer: Balancer) -> dict[int, float]:
        """Return until when each priority may have an IPv6 address that awaits `up-after`."""
        until_by_priority: dict[int, float] = {}
        for entry in (e for e in balancer.entries_by_server.values() if not e.is_ipv4):
            until = min(self.usable_from(balancer, entry), self.unusable_from(balancer, entry))
            if until == NEVER:  # Its health is unknown once the votes for it have expired.
                changed_at = self.truth.servers[entry.server].changed_at
                until = changed_at + self.detection_s(balancer, entry.server) + LAST_IPV6_WAIT_S
                until += REPORT_MAX_AGE_S if self.truth.stopped_agents else 0
            previous = until_by_priority.get(entry.priority, LONG_AGO)
            until_by_priority[entry.priority] = max(previous, until)
        return until_by_priority

    def _add_all_down_policy(
        self, balancer: Balancer, bounds: PublicationBounds, down_from: float
    ) -> None:
        if down_from == NEVER or any(
            entry.override_kind or entry.is_cordoned
            for entry in balancer.entries_by_server.values()
        ):
            return
        if balancer.name.when_all_down == "fallback":
            bounds.required_from = {FALLBACK_ADDRESS: down_from}


def _ipv6_only_from(balancer: Balancer) -> float:
    """Return when dnslb sees that a name's last IPv4 address was removed; else `LONG_AGO`."""
    ipv4_entries = [entry for entry in balancer.entries_by_server.values() if entry.is_ipv4]
    if not ipv4_entries or any(entry.is_listed for entry in ipv4_entries):
        return LONG_AGO
    removed_at = max(entry.listing_changed_at for entry in ipv4_entries)
    return removed_at + SOURCE_LAG_S.get(balancer.name.source, 1)


def _allow_kept_ipv4(balancer: Balancer, bounds: PublicationBounds) -> None:
    """Let failed and removed IPv4 addresses stay while the A record needs them."""
    if balancer.name.when_all_down == "none" or bounds.ipv4_replaceable_from == LONG_AGO:
        return
    for entry in balancer.entries_by_server.values():
        if entry.is_ipv4:
            priority = entry.priority if entry.is_listed else None
            kept_until = ipv4_replaced_from(balancer, bounds.required_from, priority)
            kept_until = max(kept_until, _ipv6_only_from(balancer))
            if entry.override_kind in ("drain", "force-down"):
                kept_until = min(kept_until, entry.override_changed_at + 1)
            bounds.forbidden_from[entry.value] = max(bounds.forbidden_from[entry.value], kept_until)


def _allow_kept_ipv6(
    balancer: Balancer, bounds: PublicationBounds, awaited_until: dict[int, float]
) -> None:
    """Let the last IPv6 addresses stay until IPv4 has worked without IPv6 for long enough."""
    ipv4_times = (at for value, at in bounds.required_from.items() if record_type(value) == "A")
    ipv4_works_from = min(ipv4_times, default=NEVER)
    for entry in (entry for entry in balancer.listed_entries if not entry.is_ipv4):
        forbidden_from = bounds.forbidden_from[entry.value]
        if (down_from := bounds.down_from.get(entry.value, NEVER)) < NEVER:
            ipv6_lost_from = down_from - balancer.name.down_after
            passing_until = LONG_AGO
        elif targets := dual_stack_targets(balancer, entry):
            ipv6_lost_from = forbidden_from
            passing_until = max(awaited_until[priority] for priority in targets)
        else:
            continue
        # A new process may begin this wait again, but not the guarantee's deadline.
        only_ipv4_from = max(ipv6_lost_from, ipv4_works_from)
        proven_at = balancer.blind_spots.end_of_up_after(only_ipv4_from, LAST_IPV6_WAIT_S)
        wait_ends_at = max(proven_at, passing_until)
        kept_until = min(wait_ends_at, may_wait_until(balancer, entry, bounds.required_from))
        bounds.forbidden_from[entry.value] = max(forbidden_from, kept_until)


def _skip_times(
    entries: list[ServerEntry], usable_from: dict[str, float], unusable_from: dict[str, float]
) -> tuple[float, float]:
    """Return from when the primary is certainly skipped for lack of IPv4, and certainly is not."""
    primaries = [entry for entry in entries if entry.is_ipv4 and not entry.priority]
    standbys = [entry for entry in entries if entry.is_ipv4 and entry.priority]
    has_ipv6_primary = any(not (entry.is_ipv4 or entry.priority) for entry in entries)
    if not (primaries and standbys and has_ipv6_primary):
        return NEVER, LONG_AGO
    no_primary_from = max(unusable_from[entry.value] for entry in primaries)
    no_standby_from = max(unusable_from[entry.value] for entry in standbys)
    if not any(entry.is_listed for entry in primaries):
        return NEVER, min(no_primary_from, no_standby_from)
    primary_from = min(usable_from[entry.value] for entry in primaries)
    standby_from = min(usable_from[entry.value] for entry in standbys)
    return max(no_primary_from, standby_from), min(primary_from, no_standby_from)


def flap_damping_s(failure_count: int) -> float:
    """Return the longest flap damping. Row: "the only alternative waits for `up-after`"."""
    return min(300, UP_AFTER_S * 2 ** max(0, failure_count - 1))


def _nth_earliest(times: Iterable[float], rank: int) -> float:
    """Return the time at which ``rank`` of ``times`` have been reached."""
    return [*sorted(times), *[NEVER] * rank][rank - 1]
