"""Judges DNS and the alerts from outside, by the documented rules. It imports nothing from dnslb.

After a change, dnslb needs time to notice it, so each address is *usable*, *unusable* or still
uncertain. From the certain ones follow the addresses that a name must have and must not have.
The rules, by the name that a `Violation` has:

- ``withdrawn``, ``published``, ``empty``, ``foreign``: no write makes DNS worse.
- ``stuck``, ``missing``, ``ttl``: DNS converges unless the scenario has an obstacle. An alert is no
  excuse.
- ``silent``: with or without an obstacle, a failed address leaves DNS or has a critical alert.
- ``false-alarm``: there is no critical alert without a cause, and none remains after recovery.
"""

from __future__ import annotations

import math
import re
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.generated.scenario import FALLBACK, HOSTED, record_type
from tests.generated.world import LONG_AGO, Balancer, Entry, World

NEVER = math.inf
GUARANTEE_S, VERIFY_TIMEOUT_S, UNKNOWN_S = 30, 60, 60
"""The limits in the guarantee."""
REPORT_MAX_AGE_S, GUARD_WINDOW_S, GUARD_ADDRESSES_MIN, UP_AFTER_S = 45, 60, 10, 3
"""Defaults from the configuration reference."""
SLACK_S = 2
WRITE_S = 4
"""The time for a decision to reach DNS, including one retry."""
STALE_WRITE_S = 12
"""How long a write may be under way after the facts that caused it have changed."""
HANDOVER_S = 45
PRIMARY_WAIT_S = 10
"""A new name waits this long for a source that may provide a primary (rule 3.3)."""
DETECTION_S = 25
"""Auto-detection waits for each server to respond, or to time out twice."""
RETRY_S_MAX, REFUSAL_RETRY_S_MAX, ZONE_READ_S = 65, 310, 310
FIRST_RETRY_S_MAX, REFUSED_ADDITION_S = 15, 30
ALERT_END_S = 40
SOURCE_LAG_S = {"file": 3, "nodes": 2, "service": 2, "host": 8, "srv": 8}
DNS_SOURCE_REMOVAL_S = 100
"""An address that is missing from DNS responses is only removed after several of them."""

Alert = Mapping[str, Any]
"""An element of ``attention`` in ``GET /v1/status``."""


class Violation(Exception):
    def __init__(self, rule: str, text: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.rule, self.text = rule, text


@dataclass
class Bounds:
    """What a name must and must not publish; each value has the time since when, or from when."""

    required: dict[str, float] = field(default_factory=dict)
    forbidden: dict[str, float] = field(default_factory=dict)
    failed: dict[str, float] = field(default_factory=dict)
    """The failed addresses to which the guarantee applies."""
    ideal: set[str] = field(default_factory=set)
    """What the name publishes in the end; empty if no address is usable."""
    usable_from: float = NEVER
    """When the name certainly has a usable address."""
    certain_from: float = LONG_AGO


@dataclass
class _NameState:
    ownership: str
    """managed, adoptable (dnslb must adopt it unless it restarts first) or unmanaged."""
    matches_since: float = NEVER
    blocked_until: float = LONG_AGO
    """When the last obstacle ended, plus the time that dnslb may take to try again."""
    all_down_until: float = LONG_AGO
    """Until when failed addresses may stay after all were down (safety rule 4.9)."""
    held: set[str] = field(default_factory=set)
    """The withdrawals that the guard may be holding."""
    approved: set[str] = field(default_factory=set)
    published_at: dict[str, float] = field(default_factory=dict)
    excused_at: dict[str, float] = field(default_factory=dict)
    """When a refused addition last kept each address from changing."""
    written_at: float = LONG_AGO
    empty_at: float = -NEVER
    """When the name last had no records."""
    written_types: set[str] = field(default_factory=set)


class Oracle:
    """``served`` returns what the primary and the secondary name server return for a name."""

    def __init__(
        self, world: World, served: Callable[[str], tuple[set[str], set[str]]], patience_s: float
    ) -> None:
        self._patience_s = patience_s
        self.world = world
        self.scenario = world.scenario
        self.served = served
        self.is_running = False
        self.is_settled = False
        """Whether the last `judge` found nothing that is worth waiting for."""
        self.started = self.ready_from = NEVER
        self.stopped = LONG_AGO
        self.trouble_until = LONG_AGO
        self.needs_handover = False
        """Whether the leader may be cut off from the provider."""
        self.handed_over = LONG_AGO
        """When a cut last changed the leader, which restarts the time limits of the guarantee."""
        self._has_timed_out = False
        self._fault_began = NEVER
        self._refused_until = self._last_refusal = LONG_AGO
        self._states: dict[str, _NameState] = {}
        self._withdrawals: deque[tuple[float, str]] = deque()
        self._page_intervals: dict[int, float] = {}
        self._overdue: list[tuple[Balancer, str]] = []

    # ------------------------------------------------------------------- what the runner reports

    def on_start(self) -> None:
        """Note that dnslb was started after no instance was running."""
        self.is_running, self.started = True, self.world.now()
        for server in self.world.servers.values():
            if (
                server.since + 3 * _damping_s(server.failures) + 30 > self.stopped
                and server.failures
            ):
                server.since = self.started
        self.on_leader_change()

    def on_stop(self) -> None:
        self.is_running, self.stopped, self.ready_from = False, self.world.now(), NEVER

    def on_leader_change(self) -> None:
        election_s = 8 if self.scenario.members > 1 else 2
        self.ready_from = self.world.now() + election_s
        for state in self._states.values():
            state.matches_since = NEVER
            if state.ownership == "adoptable":
                state.ownership = "unmanaged"

    def on_trouble(self, duration_s: float = 0) -> None:
        """Note that a critical alert may be justified from now on, for this long."""
        until = self.world.now() + duration_s + ALERT_END_S
        self.trouble_until = max(self.trouble_until, until)

    def on_approved(self, fqdn: str, withdrawn: Iterable[str]) -> None:
        state = self._state(self.world.balancers[fqdn])
        state.approved |= {*withdrawn}
        state.held -= state.approved

    def on_write(self, fqdn: str, before: set[str], after: set[str]) -> None:
        """Judge a change of the addresses or the CNAME at a name."""
        now, balancer = self.world.now(), self.world.balancers.get(fqdn)
        change = f"{fqdn} changed from {sorted(before)} to {sorted(after)}"
        if balancer is None:
            raise Violation("foreign", f"{change}, but is not a load balancer")
        state, bounds = self._state(balancer), self._bounds(balancer)
        state.written_at, self.needs_handover = now, False
        state.written_types |= set(map(record_type, before ^ after))
        if state.written_types >= set(map(record_type, after)):
            state.ownership = "managed"
        old_news = now - STALE_WRITE_S - self._patience_s
        for value in before - after:
            self._withdrawals.append((now, fqdn))
            if bounds.required.get(value, NEVER) < old_news:
                raise Violation("withdrawn", f"{change}, but {value} is healthy")
        # After a start, unpublished addresses wait for up-after. If a standby's wait ends first,
        # it may replace a failed address, because a withdrawal does not wait for a better one.
        is_early = bool(before - after) and now < self.started + 2 * UP_AFTER_S + self._patience_s
        standbys = {one.value for one in balancer.listed if one.priority and is_early}
        for value in after - before:
            state.published_at[value] = now
            if bounds.forbidden.get(value, NEVER) < old_news and value not in standbys:
                raise Violation("published", f"{change}, but {value} must not be published")
        may_be_empty = balancer.name.when_all_down == "none" and bounds.usable_from > old_news
        if not after and not may_be_empty:
            raise Violation("empty", change)

    # ------------------------------------------------------------------------------ expectations

    def _state(self, balancer: Balancer) -> _NameState:
        name = balancer.name
        if name.fqdn not in self._states:
            ownership = "managed" if name.existing == "none" else "unmanaged"
            self._states[name.fqdn] = _NameState(ownership)
        return self._states[name.fqdn]

    def _page_interval_s(self, balancer: Balancer, server: int) -> float:
        return balancer.name.interval or self._page_intervals.get(server, 10)

    def _count_names_per_server(self) -> None:
        """Page checks slow down so that a server gets at most one request per second."""
        requests = Counter[int]()
        for balancer in self.world.balancers.values():
            if balancer.is_bare:
                for server in balancer.entries:
                    requests[server] += 2 if balancer.name.check == "bare-options" else 1
        self._page_intervals = {server: max(10, 2 * count) for server, count in requests.items()}

    def _detection_s(self, balancer: Balancer, server: int) -> float:
        """Return how long the checks may take to notice the server's current state."""
        state = self.world.servers[server].state
        if not balancer.is_bare:
            return (balancer.name.interval or 1) + (3 if state == "timeout" else 1.5)
        if state in ("refused", "timeout"):
            return 4
        return self._page_interval_s(balancer, server) + 12

    def _failed_from(self, balancer: Balancer, entry: Entry) -> float:
        """Return when the entry certainly counts as down; down-after begins again at a restart."""
        if self.world.passes(balancer.name.check, entry.server) is not False:
            return NEVER
        if self.world.overrides.get(entry.value) == "force-up":
            return NEVER
        since = self.world.servers[entry.server].since
        if since > self.stopped - 60:
            since = max(since, min(self.started, self.world.now()))
        if balancer.name.down_after:
            since = max(since, self.started, balancer.added, entry.listed_changed)
        since = max(since, self.world.override_changed.get(entry.value, LONG_AGO))
        if balancer.is_bare and not entry.has_passed:
            since = max(since, self.started, balancer.added, entry.listed_changed)
            since += self._round_s + DETECTION_S
        return since + self._detection_s(balancer, entry.server) + balancer.name.down_after

    def _unusable_from(self, balancer: Balancer, entry: Entry) -> float:
        times = [NEVER]
        if entry.has_passed or not balancer.is_bare:
            times.append(self._failed_from(balancer, entry))
        override = self.world.overrides.get(entry.value)
        if override in ("drain", "force-down"):
            times.append(self.world.override_changed[entry.value] + 1)
        if entry.is_cordoned and not override and not self.scenario.ipv6:
            times.append(entry.cordon_changed + 3)
        if not entry.is_listed:
            times.append(self._removed_from(balancer, entry))
        return min(times)

    def _removed_from(self, balancer: Balancer, entry: Entry) -> float:
        """Return when a removed address must go: once its replacement is known (rule 4.10)."""
        lag_s = SOURCE_LAG_S.get(balancer.name.source, 1)
        since = entry.listed_changed
        if balancer.name.source in ("host", "srv"):
            lag_s, since = DNS_SOURCE_REMOVAL_S, max(since, self.ready_from)
        known_from = [
            min(self._usable_from(balancer, one), self._unusable_from(balancer, one))
            for one in balancer.listed
        ]
        return max(since + lag_s, *known_from)

    def _usable_from(self, balancer: Balancer, entry: Entry) -> float:
        override = self.world.overrides.get(entry.value)
        if not entry.is_listed or (override != "force-up" and (override or entry.is_cordoned)):
            return NEVER
        server = self.world.servers[entry.server]
        listed_from = entry.listed_changed + SOURCE_LAG_S.get(balancer.name.source, 1)
        changed = max(self.world.override_changed.get(entry.value, LONG_AGO), entry.cordon_changed)
        if override == "force-up":
            return max(listed_from, changed) + SLACK_S
        if not self.world.passes(balancer.name.check, entry.server):
            return NEVER
        healthy_from = server.since + self._detection_s(balancer, entry.server)
        first_check_s = self._detection_s(balancer, entry.server) if balancer.is_bare else 2
        return _damping_s(server.failures) + max(
            healthy_from, listed_from + first_check_s, changed + 3
        )

    def _bounds(self, balancer: Balancer) -> Bounds:
        entries, name = list(balancer.entries.values()), balancer.name
        usable = {entry.value: self._usable_from(balancer, entry) for entry in entries}
        unusable = {entry.value: self._unusable_from(balancer, entry) for entry in entries}
        bounds = Bounds(usable_from=min(usable.values()))
        known = (min(usable[value], unusable[value]) for value in usable)
        bounds.certain_from = max((time for time in known if time < NEVER), default=LONG_AGO)
        preferred = [entry.value for entry in entries if not entry.priority]
        preferred_from = _nth(map(usable.get, preferred), name.min_published)
        standby_from = max(map(unusable.get, preferred))
        for entry in entries:
            since = max(usable[entry.value], standby_from if entry.priority else LONG_AGO)
            if since < NEVER:
                bounds.required[entry.value] = since
        bounds.ideal = set(bounds.required)
        # min-published keeps failed addresses, so only enough usable ones make them leave.
        enough_from = bounds.usable_from
        if name.min_published > 1:
            enough_from = _nth(bounds.required.values(), name.min_published)
        enough_from = max(enough_from, self._state(balancer).all_down_until)
        for entry in entries:
            since = max(unusable[entry.value], enough_from)
            if entry.priority and self.world.overrides.get(entry.value) != "force-up":
                since = min(since, max(preferred_from, enough_from))
            bounds.forbidden[entry.value] = since
            # dnslb has no check for an address that is only in an unmanaged record.
            if entry.is_listed or self._state(balancer).ownership == "managed":
                bounds.failed[entry.value] = max(self._failed_from(balancer, entry), enough_from)
        bounds.forbidden[FALLBACK] = enough_from
        self._add_all_down_policy(balancer, bounds, max(unusable.values()))
        return bounds

    def _add_all_down_policy(self, balancer: Balancer, bounds: Bounds, down_from: float) -> None:
        if down_from == NEVER or any(
            entry.value in self.world.overrides or entry.is_cordoned
            for entry in balancer.entries.values()
        ):
            return
        if balancer.name.when_all_down == "fallback":
            bounds.required = {FALLBACK: down_from}

    # -------------------------------------------------------------------------------- obstacles

    @property
    def _write_s(self) -> float:
        """The time for all pending changes to be written, within a hosted service's rate limit."""
        if self.scenario.provider not in HOSTED:
            return WRITE_S
        return WRITE_S + 2 + len(self.scenario.zones) + len(self.world.balancers) / 20

    @property
    def _leads_from(self) -> float:
        """When the leader may certainly write; without fencing, it first waits 10 s."""
        wait_s = 0 if self.scenario.provider == "bind" else 10
        if self.scenario.provider in HOSTED:
            wait_s += 2 * len(self.scenario.zones)
        return max(self.ready_from + wait_s, self.started + self._round_s)

    @property
    def _round_s(self) -> float:
        """The time for the first check of every page, for which all writes wait (rule 3.2)."""
        spread_s = max(self._page_intervals.values(), default=0) / 5
        return spread_s + (12 if spread_s and self._has_timed_out else 0)

    def _note_provider_faults(self, now: float) -> float:
        """Return when dnslb must have tried again if the provider's faults end now."""
        faults = self.world.faults
        is_faulty = faults.outage or faults.refused_names or faults.refused_values
        self._fault_began = min(self._fault_began, now) if is_faulty else NEVER
        if faults.cut or faults.frozen_zone or faults.glitch:
            self.on_trouble(RETRY_S_MAX)
        is_refusal = faults.outage == "deny" or faults.refused_names or faults.refused_values
        if is_refusal or faults.glitch:
            self._last_refusal = now
        limit_s = REFUSAL_RETRY_S_MAX if is_refusal else RETRY_S_MAX
        retried = now + min(limit_s, FIRST_RETRY_S_MAX + 2 * (now - self._fault_began))
        if is_faulty:
            self.on_trouble(retried - now)
        if faults.refused_values:
            # Only a withdrawal is retried promptly; a refused addition has the full back-off.
            self._refused_until = now + REFUSAL_RETRY_S_MAX
        return retried

    def _note_obstacles(self, balancer: Balancer, bounds: Bounds, retried: float) -> None:
        now, name, faults = self.world.now(), balancer.name, self.world.faults
        state, published = self._state(balancer), self.served(name.fqdn)[0]
        is_broken = faults.outage and faults.outage_zone in ("", name.zone)
        if is_broken or name.fqdn in faults.refused_names:
            state.blocked_until = max(state.blocked_until, retried)
        if bounds.usable_from > now:
            state.all_down_until = now + 10 + self._longest_damping_s(balancer) + SLACK_S
            self.on_trouble()
        self._note_slow_first_read(balancer)
        self._note_ownership(balancer, state, published, bounds)
        if balancer.is_paused or state.ownership == "unmanaged":
            state.blocked_until = max(state.blocked_until, now + SLACK_S)
            self.on_trouble()
        if balancer.is_bare:
            self._note_passed_checks(balancer, state)

    def _note_slow_first_read(self, balancer: Balancer) -> None:
        """Allow the alert for a failed address whose zone still waits for a hosted rate limit."""
        now = self.world.now()
        is_late = self.ready_from + GUARANTEE_S < now < self._leads_from
        if is_late and self.scenario.provider in HOSTED:
            failed_from = (self._failed_from(balancer, one) for one in balancer.listed)
            if min(failed_from, default=NEVER) + GUARANTEE_S < now:
                self.on_trouble()

    def _longest_damping_s(self, balancer: Balancer) -> float:
        return max(_damping_s(self.world.servers[server].failures) for server in balancer.entries)

    def _note_ownership(
        self, balancer: Balancer, state: _NameState, published: set[str], bounds: Bounds
    ) -> None:
        """An existing record is adopted if it matched while every endpoint's health was known."""
        if state.ownership == "managed":
            return
        now, name = self.world.now(), balancer.name
        is_match = published == bounds.ideal or (
            name.source == "cname" and published <= bounds.ideal
        )
        is_known = all(self.world.servers[server].state == "up" for server in balancer.entries)
        if not (is_match and is_known and bounds.certain_from < now and now >= self.ready_from):
            state.matches_since = NEVER
            return
        state.matches_since = min(state.matches_since, now)
        if now >= state.matches_since + 2 + SOURCE_LAG_S.get(name.source, 1):
            state.ownership = "adoptable"
            if now > max(self._leads_from, state.blocked_until) + self._write_s:
                state.ownership = "adoptable" if self.world.faults.cut else "managed"

    def _note_passed_checks(self, balancer: Balancer, state: _NameState) -> None:
        now = self.world.now()
        is_slow = any(self.world.servers[server].failures for server in balancer.entries)
        detected = (
            max(self.ready_from, balancer.added) + self._round_s + (DETECTION_S if is_slow else 1)
        )
        is_detected = any(entry.has_passed for entry in balancer.entries.values())
        for entry in balancer.listed:
            if not entry.has_passed and entry.value not in self.world.overrides:
                entry.has_passed = now > max(detected, self._usable_from(balancer, entry))
            if not entry.has_passed and self.world.servers[entry.server].failures:
                self.on_trouble()
        if not is_detected:
            state.blocked_until = max(state.blocked_until, now + SLACK_S)

    def _note_guard(self, all_bounds: Mapping[str, Bounds]) -> None:
        """Mark the withdrawals that may exceed a limit. They stay held when the window ends."""
        now = self.world.now()
        while self._withdrawals and self._withdrawals[0][0] < now - GUARD_WINDOW_S - 5:
            self._withdrawals.popleft()
        recent = Counter(fqdn for _, fqdn in self._withdrawals)
        published = {fqdn: self.served(fqdn)[0] for fqdn in all_bounds}
        leaving = {
            fqdn: {v for v in published[fqdn] if bounds.required.get(v, NEVER) > now - 1}
            for fqdn, bounds in all_bounds.items()
        }
        lost = recent.total() + sum(map(len, leaving.values()))
        kept = sum(map(len, published.values())) - sum(map(len, leaving.values()))
        added = sum(
            time > now - GUARD_WINDOW_S - 5
            for state in self._states.values()
            for time in state.published_at.values()
        )
        is_limited = self.scenario.guard and lost + kept >= GUARD_ADDRESSES_MIN
        is_over = is_limited and lost > kept - min(added, recent.total())
        for fqdn, balancer in self.world.balancers.items():
            state, removed = self._state(balancer), len(balancer.entries) - len(balancer.listed)
            state.held &= leaving[fqdn]
            state.approved &= leaving[fqdn]
            has_shrunk = balancer.name.source in SOURCE_LAG_S and removed > 1
            if balancer.name.source != "cname" and (is_over or has_shrunk):
                state.held |= leaving[fqdn] - state.approved
            if state.held:
                self.on_trouble()

    # ---------------------------------------------------------------------------------- judging

    def judge(self) -> None:
        """Check that DNS converges in time. Call this every second, and around each step."""
        now = self.world.now()
        self._count_names_per_server()
        self._has_timed_out |= any(one.state == "timeout" for one in self.world.servers.values())
        retried = self._note_provider_faults(now)
        all_bounds = {fqdn: self._bounds(one) for fqdn, one in self.world.balancers.items()}
        self._note_guard(all_bounds)
        self.is_settled, self._overdue = True, []
        for fqdn, balancer in self.world.balancers.items():
            self._note_obstacles(balancer, all_bounds[fqdn], retried)
            if self.is_running:
                self._judge_records(balancer, all_bounds[fqdn])
                self._find_overdue(balancer, all_bounds[fqdn])

    def _judge_records(self, balancer: Balancer, bounds: Bounds) -> None:
        now, name, state = self.world.now(), balancer.name, self._state(balancer)
        published, faults = self.served(name.fqdn)[0], self.world.faults
        is_cname = name.source == "cname"
        if published == bounds.ideal or (is_cname and published and published <= bounds.ideal):
            return
        first_s = SOURCE_LAG_S.get(name.source, 0) + (name.interval or 1) + SLACK_S
        if name.standby and name.empty_source and not published:
            first_s += PRIMARY_WAIT_S
        free_from = max(self._leads_from + first_s, balancer.added + first_s, state.blocked_until)
        if not published:
            state.empty_at = now
        # A first publication withdraws nothing, so it backs off even after a single refusal.
        back_off_s = REFUSED_ADDITION_S if state.empty_at >= self._last_refusal else -NEVER
        due_from = {"stuck": free_from, "missing": max(free_from, self._last_refusal + back_off_s)}
        limit_s = self._write_s + self._patience_s + (HANDOVER_S if self.needs_handover else 0)
        wrong = {("stuck", v): bounds.forbidden.get(v, LONG_AGO) for v in published - state.held}
        if not (is_cname and published):
            wrong |= {
                ("missing", v): bounds.required[v] for v in bounds.required.keys() - published
            }
        is_refused = bool(bounds.ideal - published) and now < self._refused_until
        # If its replacement is refused, a failed address stays for min-published, or as the last
        # address of its RRset.
        healthy = [value for value in published if bounds.required.get(value, NEVER) < now]
        waiting_types = {*map(record_type, bounds.ideal - published)} - {*map(record_type, healthy)}
        is_blocked = state.blocked_until > now and (
            faults.outage
            or faults.refused_names
            or balancer.is_paused
            or state.ownership == "unmanaged"
        )
        if bounds.certain_from > now:
            self.is_settled = False
        for (rule, value), since in wrong.items():
            is_failed = bounds.failed.get(value, NEVER) <= now
            has_alternative = (
                len(healthy) >= name.min_published and record_type(value) not in waiting_types
            )
            if since == NEVER or (
                is_refused and not (rule == "stuck" and is_failed and has_alternative)
            ):
                if is_refused:
                    self.on_trouble()
                    state.excused_at[value] = now
                continue
            # An address leaves after its replacement has been accepted, perhaps in another write.
            waits = (times.get(value, LONG_AGO) for times in (state.published_at, state.excused_at))
            if now > max(since, due_from[rule], *waits) + limit_s:
                text = f"{name.fqdn} has {sorted(published)} instead of {sorted(bounds.ideal)}"
                raise Violation(rule, f"{text}, with no obstacle to changing {value}")
            self.is_settled &= bool(is_blocked)

    def _find_overdue(self, balancer: Balancer, bounds: Bounds) -> None:
        """Collect the addresses of a name for which the guarantee now demands an alert."""
        now, name, state = self.world.now(), balancer.name, self._state(balancer)
        if balancer.is_paused:
            state.published_at = dict.fromkeys(balancer_values(balancer), now)
            return
        at_provider, at_secondary = self.served(name.fqdn)
        watched_from = max(
            self._leads_from,
            self.handed_over + 10 + self._write_s,
            balancer.added + SOURCE_LAG_S.get(name.source, 0) + 3,
        )
        is_written = self.world.faults.outage == "reload"
        due: dict[str, float] = {}
        for value in (at_provider | at_secondary) & bounds.failed.keys():
            since = max(bounds.failed[value], watched_from, state.published_at.get(value, LONG_AGO))
            limit_s = GUARANTEE_S
            if is_written or value not in at_provider:
                since = max(since, state.blocked_until if not is_written else since)
                limit_s = VERIFY_TIMEOUT_S + self._write_s
            due[value] = since + limit_s
        servers = [self.world.servers[entry.server] for entry in balancer.entries.values()]
        if all(self.world.passes(name.check, server) is None for server in balancer.entries) and (
            self.world.overrides.keys().isdisjoint(balancer_values(balancer))
        ):
            since = max(watched_from, *(server.since for server in servers))
            page_s = max(self._page_interval_s(balancer, server) for server in balancer.entries)
            interval_s = page_s if balancer.is_bare else name.interval or 1
            due[""] = since + REPORT_MAX_AGE_S + 10 + interval_s + max(UNKNOWN_S, 3 * interval_s)
        for value, time in due.items():
            if time + SLACK_S + self._patience_s < now:
                self._overdue.append((balancer, value))
            elif time < NEVER:
                self.is_settled = False

    @property
    def expects_alert(self) -> bool:
        return bool(self._overdue)

    def judge_alerts(self, alerts: Sequence[Alert]) -> None:
        """Check the alerts of all running members against the last `judge`."""
        critical = [alert for alert in alerts if alert["severity"] == "critical"]
        shown = "; ".join(f"{alert['kind']}: {alert['sentence']}" for alert in critical[:3])
        if self.world.now() > self.trouble_until and not all(map(self.awaits_read, critical)):
            raise Violation("false-alarm", shown)
        for balancer, value in self._overdue:
            if not any(self._explains(alert, balancer, value) for alert in critical):
                what = (
                    f"still returns the failed {value}" if value else "has only unknown addresses"
                )
                text = f"{balancer.name.fqdn} {what}, and no critical alert reports it"
                raise Violation("silent", f"{text} (critical alerts: {shown or 'none'})")

    def awaits_read(self, alert: Alert) -> bool:
        """Return whether a readiness alert may stay until the next zone read or `sync`.

        It may not if the name has been written since, which proves that it can fail over.
        """
        if alert["kind"] != "not-ready" or self.world.now() > self._last_refusal + ZONE_READ_S:
            return False
        state = self._states.get(alert["sentence"].split()[0])
        return state is None or state.written_at < self._last_refusal + 1

    def _explains(self, alert: Alert, balancer: Balancer, value: str) -> bool:
        """Return whether an alert names the address and the name, or else the obstacle."""
        name, about = balancer.name, alert.get("about") or {}
        text = f"{alert['subject']} {alert['sentence']} {' '.join(about.get('names', ()))}"
        words = set(re.findall(r"[\w.:-]*\w", text))
        is_summary = re.search(r"\d+ (more|other|names|load balancers)", text) is not None
        if alert["kind"] == "failover-blocked":
            return is_summary or (name.fqdn in words and (not value or value in words))
        return is_summary or not words.isdisjoint((name.fqdn, name.zone))

    def judge_ttl(self, balancer: Balancer, ttls: set[int]) -> None:
        """Check a name's TTL after everything has recovered."""
        name = balancer.name
        expected = max(name.ttl, 60 if self.scenario.provider == "cloudflare" else 0)
        if name.ttl and ttls - {expected}:
            raise Violation("ttl", f"{name.fqdn} has the TTL {sorted(ttls)} instead of {expected}")


def balancer_values(balancer: Balancer) -> list[str]:
    return [entry.value for entry in balancer.entries.values()]


def _damping_s(failures: int) -> float:
    """Return the longest time that flap damping may delay an address (safety rule 4.7)."""
    return min(300, UP_AFTER_S * 2 ** max(0, failures - 1))


def _nth(times: Iterable[float], count: int) -> float:
    """Return the time at which ``count`` of ``times`` have been reached."""
    return [*sorted(times), *[NEVER] * count][count - 1]
