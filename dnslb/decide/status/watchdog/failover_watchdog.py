"""Finds the failovers that should have happened and have not (`safety.md`, "The guarantee").

The watchdog compares the agents' votes with the published records. It deliberately ignores which
addresses were selected and what was planned, so that it also catches bugs in those stages. For the
same reason, it reads the votes as they were cast, before any wait for the anchors.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.changes.record_diff import matches_our_write
from dnslb.decide.guard.total_outages import RECOVERY_GRACE_S
from dnslb.decide.health.failure_clocks import FIRST_CHECKS_S, FailureClocks
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.status.change_history import ChangeHistory
from dnslb.decide.status.watchdog.cast_health import (
    CastHealth,
    beyond_min_published,
    classify_addresses,
    minority_down_addresses,
)
from dnslb.decide.status.watchdog.leadership import LeadershipHistory
from dnslb.decide.status.watchdog.withdrawal_deadline import WithdrawalDeadline, allowed_delay_s
from dnslb.decide.writes.write_dispatch import UNBATCHED_NAMES_MAX, PassContext
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import OperatorState
from dnslb.model.state.stored_failures import STORE_INTERVAL_S, StoredFailure, failure_key
from dnslb.model.votes.health import DOWN, UNKNOWN, UP

ALL_UNKNOWN_S_MAX = 60.0
ALL_UNKNOWN_INTERVALS_MAX = 3
"""How long all addresses of a name may be unknown, in seconds and in checks; the longer applies."""
POSSIBLY_DOWN_ALERT_S = 60.0
"""How long an address may be unknown with a down vote before a warning fires."""
_NAMES_PER_S = 5000
"""Limits the rate of scans in large installations."""
_FOLLOWER_NAMES_PER_S = 1000
"""The same without the lease, to leave the CPU to a leader on the same machine."""


class BlockedFailover(NamedTuple):
    """A name for which the guarantee requires a critical alert."""

    name: str
    stage: Literal["provider", "all-published", "name-server", "unknown"]
    """Where the failed addresses still are, or "unknown" if no failure would be noticed.

    With "all-published", the provider has no other address, and there may be no alternative.
    """
    addresses: tuple[str, ...]
    is_confirmed: bool = True
    """False if no read or confirmed write has shown that the provider has all of them."""
    stale_addresses: tuple[str, ...] = ()
    """Further failed addresses, which are withdrawn but which a name server still returns."""
    is_health_known: bool = True
    """False if any of ``addresses`` has lost the majority that voted it down."""


@dataclass(slots=True)
class _ConditionTimers:
    """The conditions of one name, and their start times on the monotonic clock."""

    deadlines: dict[str, WithdrawalDeadline] = field(default_factory=dict)
    """By address, for the failed addresses that should not be in DNS."""
    unjudged_since: dict[str, float] = field(default_factory=dict)
    """The same addresses, while this instance leaves them to a leader."""
    alternatives: Collection[str] = ()
    """The addresses that were up at their last majority, while clients may get a failed one."""
    healthy_since: float | None = None
    """When a healthy address appeared."""
    grace_until: float = -math.inf
    """The end of the waits that the safety rules prescribe."""
    unknown: float | None = None
    is_unknown_backdated: bool = False
    is_all_down_late: bool = False
    """Whether every published address has been down for too long."""
    all_down_deadline: WithdrawalDeadline | None = None
    """The oldest deadline since only failed addresses are published, also of one that has left."""
    disputed_since: dict[str, float] = field(default_factory=dict)
    health: CastHealth = field(default_factory=CastHealth)
    health_inputs: tuple[LoadBalancer, list[int], OperatorState] | None = None
    """What ``health`` was computed from. Most scans are caused by a change to another name."""

    def classify(self, lb: LoadBalancer, votes: list[int], operator: OperatorState) -> None:
        """Bring ``health`` up to date."""
        if (inputs := (lb, votes, operator)) != self.health_inputs:
            self.health = classify_addresses(*inputs)
            self.health_inputs = inputs

    def continue_all_down(self, published_addrs: Collection[str]) -> WithdrawalDeadline:
        """Update and return ``all_down_deadline``, which no last resort renews."""
        deadlines = [self.deadlines[address] for address in published_addrs]
        if self.all_down_deadline is not None:
            deadlines.append(self.all_down_deadline)
        self.all_down_deadline = min(deadlines, key=lambda deadline: deadline.began_mono)
        return self.all_down_deadline


class FailoverWatchdog:
    """Scans all names when an input has changed, and when a time limit expires.

    It runs with or without the lease, so that no leader change restarts a deadline. Its findings
    are withheld only while another instance can be relied on to report them.
    """

    def __init__(
        self,
        zones: ZoneRegistry,
        store: StoreClient,
        history: ChangeHistory,
        held_changes: Mapping[str, HeldChange],
        failures: FailureClocks,
        leadership: LeadershipHistory,
    ) -> None:
        self._zones = zones
        self._store = store
        self._history = history
        self._held_changes = held_changes
        self._failures = failures
        self._leadership = leadership
        self.blocked_failovers: list[BlockedFailover] = []
        self.possibly_down: dict[str, tuple[str, ...]] = {}
        """By name, the addresses that have had a down vote but no majority for too long."""
        self.deadlines: dict[str, dict[str, WithdrawalDeadline]] = {}
        """By name and address. Each scan replaces the mapping."""
        self.published_failures: dict[str, list[str]] = {}
        """The failed addresses in DNS, by name. Those that are kept on purpose lack a deadline."""
        self.unknown_since: dict[str, float] = {}
        """Since when each name has had no address of known health. Each scan replaces it."""
        self.disputed_since: dict[str, float] = {}
        """By `failure_key`, when each address that lacks a majority first had a down vote."""
        self.due_mono = math.inf
        """When to call `scan` again even if no input changes."""
        self._timers: dict[str, _ConditionTimers] = {}
        self._inputs: tuple[object, ...] = ()
        self._changed_mono = math.inf
        """When the oldest change that has not been scanned yet was noticed."""
        self._next_scan_mono = -math.inf
        self._rejections: set[tuple[str, str]] = set()
        self._names_with_held_config: set[str] = set()
        self._unconfirmed: dict[str, dict[str, set[str]]] = {}
        """`ZoneWrites.unconfirmed_addresses` by zone, cached for one scan."""
        self._possibly_removed: dict[str, dict[str, set[str]]] = {}
        """`ZoneState.possibly_removed_addresses` by zone, cached for one scan."""
        self._served_ips: dict[str, dict[RRsetKey, tuple[str, ...]]] = {}
        """`VerificationReport.served_ips` by zone, cached for one scan."""

    def scan(
        self,
        context: PassContext,
        votes: VoteTally,
        lb_names: Iterable[str],
        *,
        zones_changed: bool,
    ) -> Iterator[None]:
        """Update ``blocked_failovers`` and ``possibly_down`` for the names in ``lb_names``."""
        settings = context.settings
        now_mono = context.now.mono
        if not (settings.providers and settings.agents) or settings.dry_run:
            if self._inputs:  # The same list object means "no change".
                self.blocked_failovers = []
                self.possibly_down = {}
                self.deadlines = {}
                self.published_failures = {}
                self.unknown_since = {}
                self.disputed_since = {}
            self._timers = {}
            self._inputs = ()
            self.due_mono = math.inf
            return
        leaders = (self._leadership.revision, self._leadership.is_attended(now_mono))
        stored = (self._store.operator, self._store.facts, self._history.revision)
        has_new_service = self._store.new_names.has_obsolete_marks
        health = (votes.states, votes.downs, self._failures.revision)
        inputs = (health, settings, stored, leaders, has_new_service)
        if zones_changed or inputs != self._inputs or not self._timers.keys().isdisjoint(lb_names):
            self._changed_mono = min(self._changed_mono, now_mono)
            self.due_mono = min(self.due_mono, self._next_scan_mono)
        self._inputs = inputs  # Equal but distinct inputs would be compared in depth every time.
        if now_mono >= self.due_mono:
            yield from self._scan_names(context, votes)

    def _scan_names(self, context: PassContext, tally: VoteTally) -> Iterator[None]:
        """Examine each name that is not exempt, and may have a failed or unknown address."""
        settings = context.settings
        mono = context.now.mono
        start = min(self._changed_mono, mono)
        self._changed_mono = math.inf
        self.due_mono = math.inf
        self._begin_scan(context)
        states = tally.states
        old_timers = self._timers
        # A name that is removed and restored keeps its deadlines, for as long as its clocks last.
        absent_names = (name for name in self.deadlines if name not in settings.by_name)
        self._timers = {name: old_timers[name] for name in absent_names if self._failures.of(name)}
        failovers = []
        for lb, indexes in zip(settings.loadbalancers, settings.monitor_indexes, strict=True):
            removed_idx = (settings.monitors.index_of[endpoint.monitor] for endpoint in lb.removed)
            votes = [states[index] for index in (*indexes, *removed_idx)]
            is_suspect = DOWN in votes or UNKNOWN in votes or not (votes or lb.fault)
            if is_suspect or self._failures.of(lb.name):
                dns_addrs = self._published_addresses(lb, context.now)
                if not self._is_exempt(lb, context):
                    timers = self._timers[lb.name] = old_timers.get(lb.name) or _ConditionTimers()
                    timers.classify(lb, votes, self._store.operator)
                    failovers += self._check_balancer(lb, votes, dns_addrs, timers, start, context)
                    unknown_ips = timers.health.unknown_ips
                    suspect_addrs = minority_down_addresses(lb, indexes, tally, unknown_ips)
                    self._time_disputes(lb, suspect_addrs, timers, start, context)
                    self._report_disputes(lb.name, suspect_addrs, timers, context)
                self._note_published_failures(lb.name, dns_addrs)
            yield
        self._expose_timers()
        self.blocked_failovers = [] if self._leadership.is_delegated(mono) else failovers

    def _begin_scan(self, context: PassContext) -> None:
        """Schedule the next scan, collect the rejections, and drop the last scan's findings."""
        mono = context.now.mono
        total = len(context.settings.loadbalancers)
        names_per_s = _FOLLOWER_NAMES_PER_S if context.lease is None else _NAMES_PER_S
        self._next_scan_mono = mono + (total / names_per_s if total > UNBATCHED_NAMES_MAX else 0.0)
        rejections = (hold for hold in self._held_changes.values() if hold.dropped_by is not None)
        self._rejections = {(hold.lb, address) for hold in rejections for address in hold.addresses}
        holds = self._held_changes.values()
        self._names_with_held_config = {hold.lb for hold in holds if hold.kind == "configuration"}
        self._unconfirmed = {}
        self._possibly_removed = {}
        self._served_ips = {}
        self.possibly_down = {}
        self.published_failures = {}

    def _expose_timers(self) -> None:
        """Update the attributes from which the running timers are stored."""
        self.deadlines = {name: t.deadlines for name, t in self._timers.items() if t.deadlines}
        timer_items = self._timers.items()
        self.unknown_since = {name: t.unknown for name, t in timer_items if t.unknown is not None}
        self.disputed_since = {
            failure_key(name, address): since_mono
            for name, timers in timer_items
            for address, since_mono in timers.disputed_since.items()
        }

    def _time_disputes(
        self,
        lb: LoadBalancer,
        suspect_addrs: Collection[str],
        timers: _ConditionTimers,
        start: float,
        context: PassContext,
    ) -> None:
        """Start a timer for each address with a down vote. Only a majority ends it."""
        old_starts = timers.disputed_since
        timers.disputed_since = {}
        for address in timers.health.unknown_ips:
            since_mono = old_starts.get(address, start if address in suspect_addrs else math.inf)
            row = self._store.facts.disputes.get(failure_key(lb.name, address))
            if row is not None and not row.is_expired(context.now):
                damper = context.balancers[lb.name].dampers[address]
                if not row.began_before(damper.known_mono, context.now):
                    since_mono = min(since_mono, row.start_mono(context.now))
            if since_mono < math.inf:
                timers.disputed_since[address] = since_mono

    def _report_disputes(
        self,
        name: str,
        suspect_addrs: Collection[str],
        timers: _ConditionTimers,
        context: PassContext,
    ) -> None:
        """Add the addresses that have lacked a majority for too long to ``possibly_down``."""
        start_by_ip = {address: timers.disputed_since[address] for address in suspect_addrs}
        overdue_addresses = self._expired(start_by_ip, POSSIBLY_DOWN_ALERT_S, context.now.mono)
        if overdue_addresses and context.lease is not None:
            self.possibly_down[name] = overdue_addresses

    def _note_published_failures(self, name: str, dns_addrs: Collection[str]) -> None:
        if addresses := [address for address in self._failures.of(name) if address in dns_addrs]:
            self.published_failures[name] = addresses

    def _is_exempt(self, lb: LoadBalancer, context: PassContext) -> bool:
        """Return whether the guarantee leaves out a name, because it is new or paused."""
        if lb.table and self._store.new_names.is_new(lb.name):
            return True
        zone = self._zones.name_zones.get(lb.name)
        provider = context.settings.provider_of(lb.name)
        return find_pause(self._store.operator.pauses, zone, lb.name, provider.name) is not None

    def _check_balancer(
        self,
        lb: LoadBalancer,
        votes: list[int],
        dns_addrs: Mapping[str, bool],
        timers: _ConditionTimers,
        start: float,
        context: PassContext,
    ) -> list[BlockedFailover]:
        """Advance a name's timers, starting new ones at ``start``, and return what is overdue."""
        health = timers.health
        is_unknown = _is_unknown(lb, health, dns_addrs)
        timers.unknown = _start(timers.unknown, start) if is_unknown else None
        if is_unknown:
            self._continue_stored_unknown(
                context.balancers[lb.name], dns_addrs, timers, context.now
            )
        last_health = self._last_known_health(lb, votes, timers)
        self._update_deadlines(lb, last_health, dns_addrs, timers, start, context)
        if finding := self._check_failures(lb, last_health, dns_addrs, timers, start, context):
            is_confirmed = finding.is_confirmed and context.lease is not None
            is_confirmed = is_confirmed and not self._may_be_removed(finding)
            is_known = set(finding.addresses).issubset(health.failing_ips)
            return [finding._replace(is_confirmed=is_confirmed, is_health_known=is_known)]
        since = timers.unknown
        if since is not None and self._has_passed(since + _unknown_limit_s(lb), context.now.mono):
            return [BlockedFailover(lb.name, "unknown", tuple(health.unknown_ips or dns_addrs))]
        return []

    def _may_be_removed(self, finding: BlockedFailover) -> bool:
        """Return whether a write without a response may have withdrawn one of the addresses."""
        zone = self._zones.zone_of(finding.name)
        if zone is None or finding.stage == "name-server":
            return False
        if zone.name not in self._possibly_removed:
            self._possibly_removed[zone.name] = zone.possibly_removed_addresses()
        removed_addrs = self._possibly_removed[zone.name].get(finding.name, ())
        return any(address in removed_addrs for address in finding.addresses)

    def _continue_stored_unknown(
        self, balancer: Balancer, dns_addrs: Collection[str], timers: _ConditionTimers, now: Now
    ) -> None:
        """Backdate a name's unknown health by what is stored, unless it has been known since."""
        lb = balancer.lb
        row = self._store.facts.unknown_names.get(lb.name)
        if row is None or row.is_expired(now) or timers.is_unknown_backdated:
            return
        timers.is_unknown_backdated = True
        was_known = any(
            row.began_before(damper.known_mono, now)
            for address, damper in balancer.dampers.items()
            if address in dns_addrs or address not in self._failures.of(lb.name)
        )
        if timers.unknown is not None and not was_known:
            earliest_mono = timers.unknown + FIRST_CHECKS_S - _unknown_limit_s(lb)
            timers.unknown = min(timers.unknown, max(row.start_mono(now), earliest_mono))

    def _last_known_health(
        self, lb: LoadBalancer, votes: list[int], timers: _ConditionTimers
    ) -> CastHealth:
        """Classify the addresses, giving those of a pending failover their last majority.

        That includes the failed addresses that are no longer listed.
        """
        clocks = self._failures.of(lb.name)
        if not clocks:
            return timers.health
        failed_addrs = [a for a, clock in clocks.items() if clock.confirmed_mono is not None]
        last_votes = dict.fromkeys(timers.alternatives, UP) | dict.fromkeys(failed_addrs, DOWN)
        states = [
            last_votes.get(endpoint.address, vote) if vote == UNKNOWN else vote
            for endpoint, vote in zip((*lb.endpoints, *lb.removed), votes, strict=True)
        ]
        health = timers.health
        if states != votes:
            health = classify_addresses(lb, states, self._store.operator)
        if unchecked_addrs := [a for a in failed_addrs if clocks[a].expires_mono < math.inf]:
            health = replace(health, failing_ips=[*health.failing_ips, *unchecked_addrs])
        return health

    def _update_deadlines(
        self,
        lb: LoadBalancer,
        health: CastHealth,
        dns_addrs: Mapping[str, bool],
        timers: _ConditionTimers,
        start: float,
        context: PassContext,
    ) -> None:
        """Give each failed address that should leave DNS a deadline, and drop all others."""
        old_deadlines = timers.deadlines
        old_unjudged_since = timers.unjudged_since
        timers.unjudged_since = {}
        clocks = self._failures.of(lb.name)
        # A name that was removed for a while has no last majority, but has not recovered.
        timers.deadlines = {
            address: deadline
            for address, deadline in old_deadlines.items()
            if address in clocks and address not in health.failing_ips
            if clocks[address].confirmed_mono is None
        }
        for address in self._unwanted_failed_addresses(lb, health, dns_addrs, context):
            deadline = old_deadlines.get(address)
            since_mono = old_unjudged_since.get(address, start)
            is_new = deadline is None
            is_early = is_new and self._awaits_clock(lb, address, since_mono, context.now)
            if is_early or not self._may_judge(lb, address, context, is_new=is_new):
                timers.unjudged_since[address] = since_mono
                continue
            # A leader that lasted would have stored the failure, had the address been in DNS then.
            unstored_mono = self._leadership.unattended_from(start) - STORE_INTERVAL_S
            since_mono = min(start, max(since_mono, unstored_mono))
            timers.deadlines[address] = deadline or self._new_deadline(
                lb, address, since_mono, start, context
            )
        zone = self._zones.zone_of(lb.name)
        is_verifying = (
            self._leadership.is_last_holder and zone and not zone.verification.is_fully_served
        )
        is_pending = timers.deadlines or (is_verifying and health.failing_ips)
        timers.alternatives = health.up_ips if is_pending else ()

    def _awaits_clock(self, lb: LoadBalancer, address: str, since_mono: float, now: Now) -> bool:
        """Return whether a stored deadline cannot be continued yet, for lack of its clock.

        With many names, a scan sees the votes before the clocks do.
        """
        if address in self._failures.of(lb.name) or not self._stored_failure(lb, address, now):
            return False
        return not self._has_passed(since_mono + FIRST_CHECKS_S, now.mono)

    def _may_judge(
        self, lb: LoadBalancer, address: str, context: PassContext, *, is_new: bool
    ) -> bool:
        """Return whether this instance can tell that a failed address should leave DNS.

        Only the lease holder sees unmanaged records, edits and held changes. Where they could
        matter, the others rely on what it has stored, unless there is no leader to rely on.
        """
        leadership = self._leadership
        if context.lease is not None or self._stored_failure(lb, address, context.now):
            return True
        rejected_names = (rejection.lb for rejection in self._store.operator.dropped.values())
        may_be_kept = context.settings.drift != "restore" or {lb.name, ""} & {*rejected_names}
        if not may_be_kept and address in self._store.possible_addresses(lb.name):
            return True
        if is_new:
            return not (leadership.is_led_by_other or leadership.is_attended(context.now.mono))
        return not leadership.is_delegated(context.now.mono)

    def _stored_failure(self, lb: LoadBalancer, address: str, now: Now) -> StoredFailure | None:
        """Return the stored failure of an address that a leader has yet to withdraw."""
        row = self._store.facts.failures.get(failure_key(lb.name, address))
        return None if row is None or row.is_withdrawn or row.is_expired(now) else row

    def _new_deadline(
        self, lb: LoadBalancer, address: str, since_mono: float, start: float, context: PassContext
    ) -> WithdrawalDeadline:
        """Start a deadline at ``since_mono``, or continue the one that a leader has stored."""
        row = self._stored_failure(lb, address, context.now)
        clock = self._failures.of(lb.name).get(address)
        if row is None or clock is None:
            return WithdrawalDeadline(since_mono, unwatched_s=start - since_mono)
        deadline = WithdrawalDeadline(clock.since_mono)
        down_mono = self._end_of_down_after(lb, address, deadline)
        if row.late_s is not None:
            due_mono = context.now.mono - row.elapsed_s(context.now) - row.late_s
            deadline.backdate(max(due_mono, down_mono))
        elif row.paused_s:
            deadline.add_earlier_time(row.paused_s, start)
        elif row.down_s < lb.policy.down_after_s:
            deadline.backdate(down_mono)
        return deadline

    def _end_of_down_after(
        self, lb: LoadBalancer, address: str, deadline: WithdrawalDeadline
    ) -> float:
        """Return when `down-after` would end without stalls, anchors and unknown health."""
        clock = self._failures.of(lb.name).get(address)
        failed_mono = deadline.began_mono if clock is None else clock.since_mono
        return max(deadline.began_mono, failed_mono + lb.policy.down_after_s)

    def _all_down_alert_mono(
        self, lb: LoadBalancer, addrs: Collection[str], oldest: WithdrawalDeadline
    ) -> float:
        """Return when an alert is due for a name that has only the failed ``addrs`` in DNS."""
        due_mono = max(self._end_of_down_after(lb, address, oldest) for address in addrs)
        return due_mono + allowed_delay_s(self._waited_s(lb, due_mono))

    def _check_failures(
        self,
        lb: LoadBalancer,
        health: CastHealth,
        dns_addrs: Mapping[str, bool],
        timers: _ConditionTimers,
        start: float,
        context: PassContext,
    ) -> BlockedFailover | None:
        """Advance the deadlines of a name's failed addresses, and return what is overdue."""
        balancer = context.balancers[lb.name]
        now_mono = context.now.mono
        unwanted_addrs = [address for address in health.failing_ips if address in timers.deadlines]
        late_addrs = self._overdue_addresses(
            balancer, health, unwanted_addrs, timers, start, now_mono
        )
        # A write that may have added a healthy address is no proof that clients get one.
        # If no address is confirmed, the failed ones may be all that the provider has.
        in_dns = tuple(filter(dns_addrs.get, dns_addrs)) or tuple(unwanted_addrs)
        # An address that this instance does not list, as with an old file, is no excuse either.
        unlisted_addrs = set(in_dns).difference(lb.addresses, unwanted_addrs)
        judged_addrs = tuple(address for address in in_dns if address not in unlisted_addrs)
        # If that file says that all are down, `all-down` does not describe what clients get.
        is_outdated = bool(unlisted_addrs) and lb.name in self._names_with_held_config
        has_all_down_alert = _has_all_down_alert(balancer) and not is_outdated
        if not (judged_addrs and set(unwanted_addrs).issuperset(judged_addrs)):
            timers.is_all_down_late = False
            timers.all_down_deadline = None
        else:
            oldest = timers.continue_all_down(judged_addrs)
            if not (timers.is_all_down_late or has_all_down_alert):
                alert_mono = self._all_down_alert_mono(lb, judged_addrs, oldest)
                timers.is_all_down_late = self._has_passed(alert_mono, now_mono)

        served_ips = self._served_by_lagging_servers(lb)
        addrs = _stale_addresses(balancer, served_ips, health, dns_addrs)
        if late_addrs:
            is_confirmed = all(map(dns_addrs.get, late_addrs))
            return BlockedFailover(lb.name, "provider", late_addrs, is_confirmed, addrs)
        if timers.is_all_down_late and not has_all_down_alert:
            is_confirmed = dns_addrs[judged_addrs[0]]
            if unlisted_addrs:
                return BlockedFailover(lb.name, "provider", judged_addrs, is_confirmed, addrs)
            return BlockedFailover(lb.name, "all-published", judged_addrs, is_confirmed, addrs)
        if health.up_ips and served_ips.issubset(health.failing_ips):
            # The provider may have them again, after a total outage, but beside a healthy one.
            addrs = tuple(sorted(served_ips))
        return BlockedFailover(lb.name, "name-server", addrs) if addrs else None

    def _overdue_addresses(
        self,
        balancer: Balancer,
        health: CastHealth,
        unwanted_addrs: list[str],
        timers: _ConditionTimers,
        start: float,
        now_mono: float,
    ) -> tuple[str, ...]:
        """Return the failed addresses that a healthy alternative should have replaced by now."""
        lb = balancer.lb
        timers.healthy_since = _start(timers.healthy_since, start) if health.up_ips else None
        due_addrs: Collection[str] = ()
        if timers.healthy_since is not None and unwanted_addrs:
            due_addrs = set(self._addresses_to_withdraw(balancer, health, unwanted_addrs, now_mono))
        if timers.healthy_since is not None and due_addrs:
            waits_end_mono = self._safety_wait_end(balancer, health, timers.healthy_since)
            timers.grace_until = max(timers.grace_until, waits_end_mono)
        # An earlier process had an alternative. That this one has yet to find it is no pause.
        dampers = balancer.dampers.values() if timers.deadlines else ()
        is_starting = any(damper.settled is None and damper.state != "down" for damper in dampers)
        for address, deadline in timers.deadlines.items():
            if address not in due_addrs and not (deadline.is_continued and is_starting):
                deadline.pause(start)
            elif not deadline.is_late:
                down_mono = self._end_of_down_after(lb, address, deadline)
                grace_until = -math.inf if deadline.is_continued else timers.grace_until
                deadline.run_from(max(down_mono, grace_until), start)
                alert_mono = deadline.alert_mono(self._waited_s(lb, deadline.first_due_mono))
                deadline.is_late = self._has_passed(alert_mono, now_mono)
        return tuple(address for address in unwanted_addrs if timers.deadlines[address].is_late)

    def _waited_s(self, lb: LoadBalancer, since_mono: float) -> float:
        """Return how long a name's update has waited for leaders and leases, or will wait."""
        if since_mono + allowed_delay_s(0.0) <= self._leadership.started_mono:
            return 0.0  # An earlier process may have raised the alert, and no later wait ends it.
        takeover_s = self._zones.takeover_wait_s(lb.name)
        waited_s = self._leadership.waited_s(since_mono, takeover_s)
        # A zone that moves to another server waits in the same way, under the same lease.
        zone = self._zones.zone_of(lb.name)
        if zone is None:
            return waited_s
        return max(waited_s, min(takeover_s, zone.reads.not_before_mono - since_mono))

    def _expired(self, starts: Mapping[str, float], limit_s: float, mono: float) -> tuple[str, ...]:
        """Return the addresses whose timers have run for ``limit_s``."""
        return tuple(a for a, start in starts.items() if self._has_passed(start + limit_s, mono))

    def _has_passed(self, deadline_mono: float, now_mono: float) -> bool:
        """Return whether a time limit has expired; if not, schedule a scan for that time."""
        if now_mono < deadline_mono:
            self.due_mono = min(self.due_mono, max(deadline_mono, self._next_scan_mono))
        return now_mono >= deadline_mono

    def _published_addresses(self, lb: LoadBalancer, now: Now) -> Mapping[str, bool]:
        """Return the addresses that the provider may have; True marks the confirmed ones."""
        zone = self._zones.zone_of(lb.name)
        is_read = (
            zone is not None
            and lb.name in zone.records.names_read
            and zone.reads.is_read_under_lease
        )
        if zone is not None and is_read and self._leadership.is_last_holder:
            # The stored state is not used, because it lists the writes that the provider refused.
            if zone.name not in self._unconfirmed:
                self._unconfirmed[zone.name] = zone.writes.unconfirmed_addresses()
            possible = self._unconfirmed[zone.name].get(lb.name, set())
            confirmed = self._zones.published_addresses(lb.name) or ()
        else:
            possible = self._store.possible_addresses(lb.name)
            stored_rtypes = self._stored_rtypes(lb)
            possible.update(a for a in lb.addresses if rtype_of(a) not in stored_rtypes)
            possible.update(
                a for a in self._failures.of(lb.name) if self._stored_failure(lb, a, now)
            )
            confirmed = tuple(self._store.certain_addresses(lb.name))
        return dict.fromkeys(sorted(possible), False) | dict.fromkeys(confirmed, True)

    def _stored_rtypes(self, lb: LoadBalancer) -> set[str]:
        """Return the types of a name's RRsets that a leader has written, adopted or deleted.

        Ownership is per RRset, so a stored AAAA record says nothing about the A record.
        """
        decisions = self._store.decisions
        rtypes = set()
        for rtype in lb.rtypes:
            key = RRsetKey(lb.name, rtype)
            if key in decisions.owned:
                rtypes.add(rtype)
                withdrawals = decisions.metadata.withdrawn.get(key, ())
                rtypes.update(rtype_of(address) for address, _ in withdrawals)
        return rtypes

    def _served_by_lagging_servers(self, lb: LoadBalancer) -> set[str]:
        """Return what the name servers return for a name, if it lags beyond `verify-timeout`."""
        zone = self._zones.zone_of(lb.name)
        if zone is None:
            return set()
        if not any(
            lag.overdue and lag.serves_outdated_records for lag in zone.verification.report.lagging
        ):
            return set()
        if zone.name not in self._served_ips:
            self._served_ips[zone.name] = dict(zone.verification.report.served_ips)
        served_by_key = self._served_ips[zone.name]
        return {a for rtype in lb.rtypes for a in served_by_key.get(RRsetKey(lb.name, rtype), ())}

    def _unwanted_failed_addresses(
        self, lb: LoadBalancer, health: CastHealth, dns_addrs: Collection[str], context: PassContext
    ) -> list[str]:
        """Return the failed addresses in DNS, except those that the operator chose to keep."""
        published_ips = (address for address in health.failing_ips if address in dns_addrs)
        down_ips = [a for a in published_ips if (lb.name, a) not in self._rejections]
        zone = self._zones.zone_of(lb.name)
        if (
            down_ips
            and zone
            and lb.name in zone.records.names_read
            and context.settings.drift != "restore"
        ):
            keys = (RRsetKey(lb.name, rtype) for rtype in lb.rtypes)
            edited_rtypes = [
                key.rtype
                for key in keys
                if (owned_rrset := self._store.decisions.owned.get(key)) is not None
                and not matches_our_write(zone.records.rrsets.get(key), owned_rrset)
            ]
            down_ips = [address for address in down_ips if rtype_of(address) not in edited_rtypes]
        return down_ips

    def _addresses_to_withdraw(
        self, balancer: Balancer, health: CastHealth, failing_addrs: list[str], now_mono: float
    ) -> list[str]:
        """Return ``failing_addrs``, unless `min-published` keeps them."""
        if not (failing_addrs and health.up_ips):
            return failing_addrs
        ready_priorities = {
            address: priority
            for address, priority in health.up_ips.items()
            if address not in balancer.awaiting_failback
            and self._has_passed(_end_of_up_after(balancer, address, now_mono), now_mono)
        }
        priorities = ready_priorities or health.up_ips
        # Selection counts the active priority's unknown addresses too, while they are in DNS.
        published_addrs = balancer.view.published if balancer.view else None
        unknown_addrs = set(health.unknown_ips).intersection(published_addrs or ())
        unknown_addrs.difference_update(health.failing_ips)
        active_priority = min(priorities.values())
        priorities = priorities | {
            endpoint.address: active_priority
            for endpoint in (balancer.lb.endpoints if unknown_addrs else ())
            if endpoint.address in unknown_addrs and endpoint.priority == active_priority
        }
        return beyond_min_published(balancer.lb, priorities, failing_addrs)

    def _safety_wait_end(
        self, balancer: Balancer, health: CastHealth, healthy_mono: float
    ) -> float:
        """Return when the waits of safety rules 4.7 and 4.9 end; each of them is bounded."""
        lb = balancer.lb
        end_times = (_end_of_up_after(balancer, address, healthy_mono) for address in health.up_ips)
        ready_mono = max(healthy_mono, min(end_times))
        outages = self._store.decisions.guard.outages
        if not outages.has_total_outage(lb.name):
            return ready_mono
        # The grace period may have begun before the watchdog had a failure to time.
        began_mono = min(ready_mono, outages.recovery_mono(lb.name))
        return max(ready_mono, began_mono + lb.policy.up_after_s + RECOVERY_GRACE_S)


def _start(started_mono: float | None, now_mono: float) -> float:
    """Start a timer at ``now_mono``, unless it is already running."""
    return now_mono if started_mono is None else started_mono


def _end_of_up_after(balancer: Balancer, address: str, now_mono: float) -> float:
    damper = balancer.dampers[address]
    if damper.state != "up":
        return -math.inf
    return damper.since_mono + (damper.required_duration_s(balancer.lb.policy, now_mono) or 0.0)


def _is_unknown(lb: LoadBalancer, health: CastHealth, dns_addrs: Collection[str]) -> bool:
    """Return whether a name's health is unknown. A failed address outside DNS tells nothing."""
    if not health.known:
        # A name without any endpoint is unknown too, if it has addresses in DNS.
        return bool(health.unknown_ips or (not lb.endpoints and (lb.removed or dns_addrs)))
    has_known = health.up_ips or any(address in dns_addrs for address in health.failing_ips)
    return not has_known and any(address in dns_addrs for address in health.unknown_ips)


def _unknown_limit_s(lb: LoadBalancer) -> float:
    slowest_s = max((endpoint.monitor.interval_s for endpoint in lb.endpoints), default=0.0)
    return max(ALL_UNKNOWN_S_MAX, ALL_UNKNOWN_INTERVALS_MAX * slowest_s)


def _has_all_down_alert(balancer: Balancer) -> bool:
    """Return whether `all-down` is firing, which is the critical alert for a name in that state."""
    return balancer.view is not None and balancer.view.state == "down"


def _stale_addresses(
    balancer: Balancer, served_ips: set[str], health: CastHealth, zone_ips: Collection[str]
) -> tuple[str, ...]:
    """Return the withdrawn, failed addresses that a name server has beyond `verify-timeout`."""
    stale_addresses = tuple(a for a in health.failing_ips if a in served_ips and a not in zone_ips)
    is_all_down = served_ips.issubset(health.failing_ips) and not _has_all_down_alert(balancer)
    return stale_addresses if health.up_ips or is_all_down else ()
