"""Finds the failovers that should have happened and have not (`safety.md`, "The guarantee").

The watchdog compares the agents' votes with the published records. It deliberately ignores which
addresses were selected and what was planned, so that it also catches bugs in those stages. For the
same reason, it reads the votes as they were cast, before any wait for the anchors.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.changes.record_diff import matches_our_write
from dnslb.decide.guard.total_outages import RECOVERY_GRACE_S
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.overrides import find_override, find_pause
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.status.change_history import ChangeHistory
from dnslb.decide.writes.write_dispatch import UNBATCHED_NAMES_MAX, PassContext
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of, share_of
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import OperatorState
from dnslb.model.votes.health import DOWN, UNKNOWN, UP

WITHDRAWAL_DELAY_S_MAX = 30.0
"""How long the provider may keep a failed address after `down-after`."""
ALL_UNKNOWN_S_MAX, ALL_UNKNOWN_INTERVALS_MAX = 60.0, 3
"""How long all addresses of a name may be unknown, in seconds and in checks; the longer applies."""
POSSIBLY_DOWN_ALERT_S = 60.0
"""How long an address may be unknown with a down vote before a warning fires."""
MAJORITY_LOSS_GRACE_S = 15.0
"""How long a firing alert outlasts a majority: enough for a restarted agent's check to time out."""
_NAMES_PER_S = 5000
"""Limits the rate of scans in large installations."""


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


@dataclass(slots=True)
class _LbHealth:
    """The addresses of one name by their votes and overrides, without any damping."""

    up_ips: dict[str, int] = field(default_factory=dict)
    """The addresses that could replace a failed one, each with its priority."""
    failing_ips: list[str] = field(default_factory=list)
    unknown_ips: list[str] = field(default_factory=list)
    """The addresses that lack a majority, or have never passed an auto-detected check."""
    known: int = 0
    """The number of addresses that are neither in ``unknown_ips`` nor taken out by an operator."""


@dataclass(slots=True)
class _ConditionTimers:
    """The conditions of one name, and their start times on the monotonic clock."""

    down_at: dict[str, float] = field(default_factory=dict)
    healthy_since: float | None = None
    """When a healthy address appeared."""
    grace_until: float = -math.inf
    """The end of the waits that the safety rules prescribe."""
    unknown: float | None = None
    all_down_since: float | None = None
    """Since when every published address has been down."""
    possibly_down_since: dict[str, float] = field(default_factory=dict)
    late_ips: tuple[str, ...] = ()
    """The addresses that were overdue in the last scan. A wait that starts later is no excuse."""
    alert_votes: dict[Monitor, int] = field(default_factory=dict)
    """The majorities on which the firing alert about failed addresses is based, if there is one."""
    majority_lost_since: dict[Monitor, float] = field(default_factory=dict)
    """Since when each of those checks has been unknown."""
    health: _LbHealth = field(default_factory=_LbHealth)
    health_inputs: tuple[LoadBalancer, list[int], OperatorState] | None = None
    """What ``health`` was computed from. Most scans are caused by a change to another name."""


class FailoverWatchdog:
    """Scans all names when an input has changed, and when a time limit expires."""

    def __init__(
        self,
        zones: ZoneRegistry,
        store: StoreClient,
        history: ChangeHistory,
        held_changes: Mapping[str, HeldChange],
    ) -> None:
        self._zones = zones
        self._store = store
        self._history = history
        self._held_changes = held_changes
        self.blocked_failovers: list[BlockedFailover] = []
        self.possibly_down: dict[str, tuple[str, ...]] = {}
        """By name, the addresses that have had a down vote but no majority for too long."""
        self.due_mono = math.inf
        """When to call `scan` again even if no input changes."""
        self._timers: dict[str, _ConditionTimers] = {}
        self._inputs: tuple[object, ...] = ()
        self._changed_mono = math.inf
        """When the oldest change that has not been scanned yet was noticed."""
        self._next_scan_mono = -math.inf
        self._rejections: set[tuple[str, str]] = set()
        self._unconfirmed: dict[str, dict[str, set[str]]] = {}
        """`ZoneState.unconfirmed_addresses` by zone, cached for one scan."""
        self._served_ips: dict[str, dict[RRsetKey, tuple[str, ...]]] = {}
        """`ZoneState.served_addresses` by zone, cached for one scan."""

    def scan(
        self,
        context: PassContext,
        votes: VoteTally,
        lb_names: Iterable[str],
        *,
        zones_changed: bool,
    ) -> Iterator[None]:
        """Update ``blocked_failovers`` and ``possibly_down`` for the names in ``lb_names``."""
        settings, now_mono = context.settings, context.now.mono
        can_fail_over = settings.providers and settings.agents and not settings.dry_run
        if context.lease is None or not can_fail_over:
            if self._inputs:  # The same list object means "no change".
                self.blocked_failovers, self.possibly_down = [], {}
            self._timers, self._inputs, self.due_mono = {}, (), math.inf
            return
        inputs = (votes.states, votes.downs, settings, self._store.operator, self._history.revision)
        if zones_changed or inputs != self._inputs or not self._timers.keys().isdisjoint(lb_names):
            self._inputs, self._changed_mono = inputs, min(self._changed_mono, now_mono)
            self.due_mono = min(self.due_mono, self._next_scan_mono)
        if now_mono >= self.due_mono:
            yield from self._scan_names(context, votes)

    def _scan_names(self, context: PassContext, tally: VoteTally) -> Iterator[None]:
        """Examine each name that is not paused, and may have a failed or unknown address."""
        settings, mono = context.settings, context.now.mono
        start, self._changed_mono, self.due_mono = min(self._changed_mono, mono), math.inf, math.inf
        total = len(settings.loadbalancers)
        self._next_scan_mono = mono + (total / _NAMES_PER_S if total > UNBATCHED_NAMES_MAX else 0.0)
        rejections = (hold for hold in self._held_changes.values() if hold.dropped_by is not None)
        self._rejections = {(hold.lb, address) for hold in rejections for address in hold.addresses}
        self._unconfirmed, self._served_ips, self.possibly_down, states = {}, {}, {}, tally.states
        old_timers, self._timers, failovers = self._timers, {}, []
        for lb, indexes in zip(settings.loadbalancers, settings.monitor_indexes, strict=True):
            removed_idx = (settings.monitors.index_of[endpoint.monitor] for endpoint in lb.removed)
            votes = [states[index] for index in (*indexes, *removed_idx)]
            is_suspect = DOWN in votes or UNKNOWN in votes or not (votes or lb.fault)
            if is_suspect and not self._is_paused(lb, context):
                timers = self._timers[lb.name] = old_timers.get(lb.name) or _ConditionTimers()
                if (inputs := (lb, votes, self._store.operator)) != timers.health_inputs:
                    timers.health, timers.health_inputs = _classify_ips(*inputs), inputs
                health = timers.health
                failovers += self._check_balancer(lb, votes, health, timers, start, context)
                suspect_addrs = _minority_down_addresses(lb, indexes, tally, health.unknown_ips)
                start_by_ip = {a: timers.possibly_down_since.get(a, start) for a in suspect_addrs}
                timers.possibly_down_since = start_by_ip
                if overdue_addresses := self._expired(start_by_ip, POSSIBLY_DOWN_ALERT_S, mono):
                    self.possibly_down[lb.name] = overdue_addresses
            yield
        self.blocked_failovers = failovers

    def _is_paused(self, lb: LoadBalancer, context: PassContext) -> bool:
        zone, provider = self._zones.name_zones.get(lb.name), context.settings.provider_of(lb.name)
        return find_pause(self._store.operator.pauses, zone, lb.name, provider.name) is not None

    def _check_balancer(
        self,
        lb: LoadBalancer,
        votes: list[int],
        health: _LbHealth,
        timers: _ConditionTimers,
        start: float,
        context: PassContext,
    ) -> list[BlockedFailover]:
        """Advance a name's timers, starting new ones at ``start``, and return what is overdue."""
        dns_addrs, now_mono = self._published_addresses(lb), context.now.mono
        # A name without any endpoint is unknown too, if it has addresses in DNS.
        is_unknown = health.unknown_ips or (not lb.endpoints and (lb.removed or dns_addrs))
        timers.unknown = _start(timers.unknown, start) if is_unknown and not health.known else None
        monitors = [endpoint.monitor for endpoint in (*lb.endpoints, *lb.removed)]
        states = self._votes_with_grace(monitors, votes, timers, now_mono)
        last_health = health if states == votes else _classify_ips(lb, states, self._store.operator)
        blocked_failovers = self._check_failures(lb, last_health, dns_addrs, timers, start, context)
        timers.alert_votes = dict(zip(monitors, states, strict=True)) if blocked_failovers else {}
        if timers.unknown is not None and self._has_passed(
            timers.unknown + _unknown_limit_s(lb), now_mono
        ):
            return [BlockedFailover(lb.name, "unknown", tuple(health.unknown_ips or dns_addrs))]
        return blocked_failovers

    def _votes_with_grace(
        self, monitors: list[Monitor], votes: list[int], timers: _ConditionTimers, mono: float
    ) -> list[int]:
        """Return ``votes``, with the majorities that a firing alert has only just lost."""
        if not (timers.alert_votes or timers.majority_lost_since):
            return votes
        pairs = list(zip(monitors, votes, strict=True))
        checks = (m for m, vote in pairs if vote == UNKNOWN != timers.alert_votes.get(m, UNKNOWN))
        timers.majority_lost_since = {m: timers.majority_lost_since.get(m, mono) for m in checks}
        kept_votes = {
            monitor: timers.alert_votes[monitor]
            for monitor, lost_mono in timers.majority_lost_since.items()
            if not self._has_passed(lost_mono + MAJORITY_LOSS_GRACE_S, mono)
        }
        return [kept_votes.get(monitor, vote) for monitor, vote in pairs] if kept_votes else votes

    def _check_failures(
        self,
        lb: LoadBalancer,
        health: _LbHealth,
        dns_addrs: Mapping[str, bool],
        timers: _ConditionTimers,
        since_mono: float,
        context: PassContext,
    ) -> list[BlockedFailover]:
        """Advance the timers of a name's failed addresses, and return what is overdue."""
        balancer, now_mono = context.balancers[lb.name], context.now.mono
        timers.healthy_since = _start(timers.healthy_since, since_mono) if health.up_ips else None
        unwanted_addrs = self._unwanted_failed_addresses(lb, health, dns_addrs, context)
        down_ips = self._addresses_to_withdraw(balancer, health, unwanted_addrs, now_mono)
        timers.down_at = {address: timers.down_at.get(address, since_mono) for address in down_ips}
        # A write that may have added a healthy address is no proof that clients get one.
        # If no address is confirmed, the failed ones may be all that the provider has.
        in_dns = tuple(filter(dns_addrs.get, dns_addrs)) or tuple(unwanted_addrs)
        is_all_down = in_dns and set(unwanted_addrs).issuperset(in_dns)
        timers.all_down_since = _start(timers.all_down_since, since_mono) if is_all_down else None

        addrs = _stale_addresses(balancer, self._served_by_lagging_servers(lb), health, dns_addrs)
        timers.late_ips = self._overdue_addresses(balancer, health, timers, now_mono)
        if overdue_addresses := timers.late_ips:
            is_confirmed = all(map(dns_addrs.get, overdue_addresses))
            return [BlockedFailover(lb.name, "provider", overdue_addresses, is_confirmed, addrs)]
        if self._is_down_too_long(balancer, timers.all_down_since, now_mono):
            return [BlockedFailover(lb.name, "all-published", in_dns, dns_addrs[in_dns[0]], addrs)]
        return [BlockedFailover(lb.name, "name-server", addrs)] if addrs else []

    def _is_down_too_long(self, balancer: Balancer, since_mono: float | None, mono: float) -> bool:
        """Return whether a name whose addresses in DNS failed at ``since_mono`` needs an alert."""
        if since_mono is None or _has_all_down_alert(balancer):
            return False
        zone = self._zones.zone_of(balancer.lb.name)
        read_mono = -math.inf if zone is None else zone.read_after_mono
        start_mono = max(since_mono + balancer.lb.policy.down_after_s, read_mono)
        return self._has_passed(start_mono + WITHDRAWAL_DELAY_S_MAX, mono)

    def _overdue_addresses(
        self, balancer: Balancer, health: _LbHealth, timers: _ConditionTimers, now_mono: float
    ) -> tuple[str, ...]:
        """Return the failed addresses that a healthy alternative should have replaced by now."""
        if timers.healthy_since is None or not timers.down_at:
            return ()
        waits_end_mono = self._safety_wait_end(balancer, health, timers.healthy_since)
        timers.grace_until = max(timers.grace_until, waits_end_mono)
        down_after_s = balancer.lb.policy.down_after_s
        start_by_ip = {
            a: -math.inf if a in timers.late_ips else max(start + down_after_s, timers.grace_until)
            for a, start in timers.down_at.items()
        }
        return self._expired(start_by_ip, WITHDRAWAL_DELAY_S_MAX, now_mono)

    def _expired(self, starts: Mapping[str, float], limit_s: float, mono: float) -> tuple[str, ...]:
        """Return the addresses whose timers have run for ``limit_s``."""
        return tuple(a for a, start in starts.items() if self._has_passed(start + limit_s, mono))

    def _has_passed(self, deadline_mono: float, now_mono: float) -> bool:
        """Return whether a time limit has expired; if not, schedule a scan for that time."""
        if now_mono < deadline_mono:
            self.due_mono = min(self.due_mono, max(deadline_mono, self._next_scan_mono))
        return now_mono >= deadline_mono

    def _published_addresses(self, lb: LoadBalancer) -> Mapping[str, bool]:
        """Return the addresses that the provider may have; True marks the confirmed ones."""
        addrs = self._zones.published_addresses(lb.name)
        unconfirmed_addrs = dict.fromkeys(sorted(self._possibly_written_addresses(lb)), False)
        if addrs is None:
            # Ownership is per RRset, so a stored AAAA record says nothing about the A record.
            addrs, rrsets = self._store.owned_addresses(lb.name) or (), self._store.decisions.owned
            unowned_ips = (a for a in lb.addresses if RRsetKey(lb.name, rtype_of(a)) not in rrsets)
            unconfirmed_addrs |= dict.fromkeys(unowned_ips, False)
        return unconfirmed_addrs | dict.fromkeys(addrs, True)

    def _possibly_written_addresses(self, lb: LoadBalancer) -> set[str]:
        """Return the addresses of the writes whose outcome no response or read has shown."""
        zone = self._zones.zone_of(lb.name)
        if zone is None or lb.name not in zone.names_read or not zone.is_read_under_lease:
            # The stored state also covers a previous leader's writes. It is not used after a read,
            # because it still lists the writes that the provider refused.
            rrsets = (self._store.decisions.owned.get(RRsetKey(lb.name, t)) for t in lb.rtypes)
            return {a for rr in rrsets if rr for values in rr.possible_values for a in values}
        if zone.name not in self._unconfirmed:
            self._unconfirmed[zone.name] = zone.unconfirmed_addresses()
        return self._unconfirmed[zone.name].get(lb.name, set())

    def _served_by_lagging_servers(self, lb: LoadBalancer) -> set[str]:
        """Return what the name servers return for a name, if it lags beyond `verify-timeout`."""
        zone = self._zones.zone_of(lb.name)
        if zone is None:
            return set()
        if not any(lag.overdue and lag.is_fault and not lag.silent for lag in zone.lagging):
            return set()
        if zone.name not in self._served_ips:
            self._served_ips[zone.name] = dict(zone.served_addresses)
        served_by_key = self._served_ips[zone.name]
        return {a for rtype in lb.rtypes for a in served_by_key.get(RRsetKey(lb.name, rtype), ())}

    def _unwanted_failed_addresses(
        self, lb: LoadBalancer, health: _LbHealth, dns_addrs: Collection[str], context: PassContext
    ) -> list[str]:
        """Return the failed addresses in DNS, except those that the operator chose to keep."""
        published_ips = (address for address in health.failing_ips if address in dns_addrs)
        down_ips = [a for a in published_ips if (lb.name, a) not in self._rejections]
        zone = self._zones.zone_of(lb.name)
        if down_ips and zone and lb.name in zone.names_read and context.settings.drift != "restore":
            keys = (RRsetKey(lb.name, rtype) for rtype in lb.rtypes)
            edited_rtypes = [
                key.rtype
                for key in keys
                if (owned_rrset := self._store.decisions.owned.get(key)) is not None
                and not matches_our_write(zone.rrsets.get(key), owned_rrset)
            ]
            down_ips = [address for address in down_ips if rtype_of(address) not in edited_rtypes]
        return down_ips

    def _addresses_to_withdraw(
        self, balancer: Balancer, health: _LbHealth, failing_addrs: list[str], now_mono: float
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
        return _beyond_min_published(balancer.lb, ready_priorities or health.up_ips, failing_addrs)

    def _safety_wait_end(self, balancer: Balancer, health: _LbHealth, healthy_mono: float) -> float:
        """Return when the waits of safety rules 2.4, 4.7 and 4.9 end; each of them is bounded."""
        lb = balancer.lb
        end_times = (_end_of_up_after(balancer, address, healthy_mono) for address in health.up_ips)
        ready_mono = max(healthy_mono, min(end_times))
        outage = self._store.decisions.guard.outages.failures_of(lb.name)
        if outage is not None and outage.outage_mono is not None:
            ready_mono += lb.policy.up_after_s + RECOVERY_GRACE_S
        zone = self._zones.zone_of(lb.name)
        return ready_mono if zone is None else max(ready_mono, zone.read_after_mono)


def _start(started_mono: float | None, now_mono: float) -> float:
    """Start a timer at ``now_mono``, unless it is already running."""
    return now_mono if started_mono is None else started_mono


def _end_of_up_after(balancer: Balancer, address: str, now_mono: float) -> float:
    damper = balancer.dampers[address]
    return damper.since_mono + (damper.required_duration_s(balancer.lb.policy, now_mono) or 0.0)


def _classify_ips(lb: LoadBalancer, votes: list[int], operator: OperatorState) -> _LbHealth:
    """Classify each address by the worst vote of its checks, at its best priority that is up.

    ``votes`` covers the endpoints, and then the checks of removed addresses, which can only fail.
    """
    tiers: dict[str, dict[int, set[int]]] = {}
    overrides_by_address: dict[str, set[str]] = {address: {"drain"} for address, _ in lb.cordoned}
    for endpoint, vote in zip((*lb.endpoints, *lb.removed), votes, strict=True):
        override = find_override(operator, lb.name, endpoint) if operator.overrides else None
        if override is not None:
            overrides_by_address.setdefault(endpoint.address, set()).add(override.kind)
        is_forced_up = override is not None and override.kind == "force-up"
        tier_votes = tiers.setdefault(endpoint.address, {}).setdefault(endpoint.priority, set())
        lacks_role = vote == UP and lb.lacks_role_check(endpoint.address, endpoint.priority)
        tier_votes.add(UP if is_forced_up else UNKNOWN if lacks_role else vote)
    health, removed_addrs = _LbHealth(), {endpoint.address for endpoint in lb.removed}
    for address, by_priority in tiers.items():
        priority = min((p for p, states in by_priority.items() if DOWN not in states), default=None)
        if priority is None:
            health.failing_ips.append(address)
        if address in removed_addrs or overrides_by_address.get(address, set()) - {"force-up"}:
            continue
        if address in lb.visits.unseen if priority is None else UNKNOWN in by_priority[priority]:
            health.unknown_ips.append(address)
            continue
        health.known += 1
        if priority is not None:
            health.up_ips[address] = priority
    return health


def _minority_down_addresses(
    lb: LoadBalancer, indexes: Iterable[int], votes: VoteTally, unknown_addrs: Collection[str]
) -> list[str]:
    """Return those of ``unknown_addrs`` that have a down vote, but no majority for it."""
    pairs = zip(lb.endpoints, indexes, strict=True) if unknown_addrs else ()
    addrs = {e.address for e, i in pairs if votes.downs[i] and votes.states[i] == UNKNOWN}
    return [address for address in unknown_addrs if address in addrs]


def _beyond_min_published(
    lb: LoadBalancer, priorities: Mapping[str, int], failing_addrs: list[str]
) -> list[str]:
    """Return the failing addresses, unless `min-published` accounts for all of them."""
    active_priority = min(priorities.values())
    up_addrs = [address for address, priority in priorities.items() if priority == active_priority]
    if (share := lb.policy.min_share) is None:
        return failing_addrs if len(failing_addrs) > lb.policy.min_published - len(up_addrs) else []
    tier = {endpoint.address for endpoint in lb.endpoints if endpoint.priority == active_priority}
    removals = []
    for rtype in lb.rtypes:
        tier_ips, up_ips, down_ips = (
            [a for a in group if rtype_of(a) == rtype] for group in (tier, up_addrs, failing_addrs)
        )
        removals += down_ips if len(down_ips) > share_of(share, len(tier_ips)) - len(up_ips) else []
    return removals


def _unknown_limit_s(lb: LoadBalancer) -> float:
    slowest_s = max((endpoint.monitor.interval_s for endpoint in lb.endpoints), default=0.0)
    return max(ALL_UNKNOWN_S_MAX, ALL_UNKNOWN_INTERVALS_MAX * slowest_s)


def _has_all_down_alert(balancer: Balancer) -> bool:
    """Return whether `all-down` is firing, which is the critical alert for a name in that state."""
    return balancer.view is not None and balancer.view.state == "down"


def _stale_addresses(
    balancer: Balancer, served_ips: set[str], health: _LbHealth, zone_ips: Collection[str]
) -> tuple[str, ...]:
    """Return the withdrawn, failed addresses that a name server has beyond `verify-timeout`."""
    stale_addresses = tuple(a for a in health.failing_ips if a in served_ips and a not in zone_ips)
    is_all_down = served_ips.issubset(health.failing_ips) and not _has_all_down_alert(balancer)
    return stale_addresses if health.up_ips or is_all_down else ()
