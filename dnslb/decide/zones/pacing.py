"""Paces the lease holder's routine provider calls, so that they stay within rate limits.

Routine work waits here, before it reaches a zone worker, so a withdrawal never queues behind it.

A zone that cannot have its turn at once joins its provider's queue. When the budget allows, the
first zone in the queue is charged, gets a *grant*, and is processed again. Its next request uses
the grant; a grant that is not used soon expires.
"""

import math
from collections.abc import Collection, Sequence
from enum import IntEnum
from typing import NamedTuple

from dnslb.model.dns.rate_limit import CallLimits, Cost, RoutineCallBudget
from dnslb.model.dns.records import RRsetChange
from dnslb.model.state.decision_settings import Settings

_GRANT_LIFETIME_S = 10.0
_SCAN_RESERVE = 0.5
"""The share of the rate limit's burst allowance that periodic zone scans leave unused.

The reserve lets dnslb reread a zone promptly when its records may have been deleted. Under a daily
rate limit, that read would otherwise wait for minutes.
"""
_LOOKUP_BUDGET_SHARE = 0.25
"""The share of the budget for repeated lookups of zones that the provider does not have."""


class RoutineKind(IntEnum):
    """The kinds of non-urgent provider calls, in the order in which they receive rate
    limit budget.
    """

    RECHECK = 0
    """Reading a zone again because it may have changed, for example when a name server lacks an
    expected record.
    """
    REPAIR = 1
    """Reverting an external edit."""
    SCAN = 2
    """Periodically comparing a zone with its desired state."""


class _Grant(NamedTuple):
    cost: Cost
    expires_mono: float


class _ProviderBudget:
    """The rate limit budget of one provider, and the zones that are waiting for it."""

    def __init__(self, limits: CallLimits) -> None:
        self.limits = limits
        self.budget = RoutineCallBudget(limits)
        self.queues_by_kind: dict[RoutineKind, dict[str, Cost]] = {kind: {} for kind in RoutineKind}
        self.grants: dict[tuple[str, RoutineKind], _Grant] = {}

    def _next_request(self) -> tuple[str, RoutineKind, Cost] | None:
        for work_kind, cost_by_zone in self.queues_by_kind.items():
            for zone, cost in cost_by_zone.items():
                return zone, work_kind, cost
        return None

    def _ready_mono(self, work_kind: RoutineKind, cost: Cost) -> float:
        return self.budget.ready_mono(cost, _SCAN_RESERVE if work_kind is RoutineKind.SCAN else 0.0)

    @property
    def due_mono(self) -> float:
        request = self._next_request()
        return math.inf if request is None else self._ready_mono(*request[1:])

    def issue_grants(self, now_mono: float) -> list[str]:
        """Reserve budget for as many waiting zones as the provider's rate limit allows now, and
        return those zones.
        """
        granted_zones = []
        while (request := self._next_request()) and self._ready_mono(*request[1:]) <= now_mono:
            zone, work_kind, cost = request
            del self.queues_by_kind[work_kind][zone]
            self._issue_grant(zone, work_kind, cost, now_mono)
            granted_zones.append(zone)
        return granted_zones

    def _issue_grant(self, zone: str, work_kind: RoutineKind, cost: Cost, now_mono: float) -> None:
        self.budget.spend(cost, now_mono)
        self.grants[zone, work_kind] = _Grant(cost, now_mono + _GRANT_LIFETIME_S)

    def request_grant(self, zone: str, kind: RoutineKind, cost: Cost, mono: float) -> Cost | None:
        """Request rate limit budget for a zone; return the amount granted, or None if it has to
        wait.
        """
        grant = self.grants.get((zone, kind))
        if grant is not None and mono <= grant.expires_mono:
            return grant.cost
        self.queues_by_kind[kind][zone] = cost
        if self._next_request() != (zone, kind, cost) or self._ready_mono(kind, cost) > mono:
            return None
        del self.queues_by_kind[kind][zone]
        self._issue_grant(zone, kind, cost, mono)
        return cost

    def cancel_requests(self, zone: str, *work_kinds: RoutineKind) -> None:
        for work_kind in work_kinds:
            self.queues_by_kind[work_kind].pop(zone, None)
            self.grants.pop((zone, work_kind), None)


class RateLimitPacer:
    """Decides when routine reads and repairs may start; without rate limits, they always may."""

    def __init__(self) -> None:
        self._settings = Settings()
        self._budgets: dict[str, _ProviderBudget] = {}
        self._read_calls_by_zone: dict[str, int] = {}
        """By zone, the number of API calls in its last read that made any."""
        self._estimated_calls_by_zone: dict[str, int] = {}
        """By zone, the calls charged in advance for a routine read that has not succeeded yet."""

    def configure(self, settings: Settings) -> None:
        """Use new settings; a provider with unchanged limits keeps its used budget."""
        self._settings = settings
        old_budgets = self._budgets
        self._budgets = {}
        for provider in settings.providers:
            if (limits := provider.capabilities.call_limits) is not None:
                provider_budget = old_budgets.get(provider.name)
                if provider_budget is None or provider_budget.limits != limits:
                    provider_budget = _ProviderBudget(limits)
                self._budgets[provider.name] = provider_budget

    def _budget_for(self, name: str) -> _ProviderBudget | None:
        if not self._budgets:
            return None
        return self._budgets.get(self._settings.provider_of(name).name)

    @property
    def due_mono(self) -> float:
        """The next time at which the provider's rate limit allows a waiting zone to make its API
        calls.
        """
        return min((budget.due_mono for budget in self._budgets.values()), default=math.inf)

    def issue_grants(self, now_mono: float) -> list[str]:
        """Give rate limit budget to the waiting zones as far as it is available, and return those
        zones.
        """
        return [zone for budget in self._budgets.values() for zone in budget.issue_grants(now_mono)]

    def forget_zone(self, zone: str) -> None:
        """Drop all state for a zone that no longer has any managed names."""
        self._read_calls_by_zone.pop(zone, None)
        self._estimated_calls_by_zone.pop(zone, None)
        for provider_budget in self._budgets.values():
            provider_budget.cancel_requests(zone, *RoutineKind)

    def may_read(self, zone: str, work_kind: RoutineKind | None, now_mono: float) -> bool:
        """Return whether a read may begin now. ``work_kind`` is None for a non-routine read."""
        provider_budget = self._budget_for(zone)
        if provider_budget is None:
            return True
        self._estimated_calls_by_zone.pop(zone, None)
        if work_kind is not None:
            cost = Cost(self._read_calls_by_zone.get(zone, 1))
            self._estimated_calls_by_zone[zone] = cost.calls
            if provider_budget.request_grant(zone, work_kind, cost, now_mono) is None:
                return False
        provider_budget.cancel_requests(zone, RoutineKind.RECHECK, RoutineKind.SCAN)
        return True

    def has_unfinished_read(self, zone: str) -> bool:
        """Return whether a routine read of the zone is waiting or under way, or has failed."""
        return zone in self._estimated_calls_by_zone

    def exempt_read(self, zone: str) -> None:
        """Let retries of the zone's failed read start without waiting for rate limit budget."""
        self._estimated_calls_by_zone.pop(zone, None)

    def record_read(self, zone: str, call_count: int, now_mono: float) -> None:
        """Correct the budget after a successful read, using its actual ``call_count``."""
        estimated_calls = self._estimated_calls_by_zone.pop(zone, None)
        if (provider_budget := self._budget_for(zone)) is None:
            return
        if call_count:
            self._read_calls_by_zone[zone] = call_count
        if estimated_calls is not None:
            provider_budget.budget.spend(Cost(call_count - estimated_calls), now_mono)

    def admit_changes(
        self,
        zone: str,
        changes: Sequence[RRsetChange],
        repair_names: Collection[str],
        now_mono: float,
    ) -> list[RRsetChange]:
        """Return those of ``changes`` that the provider's rate limit allows to be written now.

        Only changes to the names in ``repair_names``, which revert external edits, can be delayed.
        The A and AAAA changes of a name stay together, and a large repair is split into several
        writes.
        """
        budget = self._budget_for(zone)
        if budget is None:
            return list(changes)
        counts: dict[str, int] = {}
        for change in changes:
            if change.key.name in repair_names:
                counts[change.key.name] = counts.get(change.key.name, 0) + _record_count(change)
        if not counts:
            budget.cancel_requests(zone, RoutineKind.REPAIR)
            return list(changes)
        costs: dict[str, Cost] = {}
        read_calls = self._read_calls_by_zone.get(zone, 1)
        total_records = 0
        requested_cost = budget.limits.write_cost(read_calls, next(iter(counts.values())))
        for name, record_count in counts.items():
            total_records += record_count
            costs[name] = cost = budget.limits.write_cost(read_calls, total_records)
            if budget.budget.fits_burst(cost):
                requested_cost = cost
        allowance = budget.request_grant(zone, RoutineKind.REPAIR, requested_cost, now_mono)
        held_names = {name for name, cost in costs.items() if allowance is None or cost > allowance}
        if allowance is not None and len(held_names) == len(costs):
            # More changes were added while the zone waited for rate limit budget, and the budget
            # that it got is now too small for any of them. Request budget again.
            budget.cancel_requests(zone, RoutineKind.REPAIR)
            return self.admit_changes(zone, changes, repair_names, now_mono)
        return [change for change in changes if change.key.name not in held_names]

    def record_write(self, zone: str) -> None:
        """Record a write to the zone, which uses up any rate limit budget that was reserved for
        repairing it.
        """
        if (provider_budget := self._budget_for(zone)) is not None:
            provider_budget.grants.pop((zone, RoutineKind.REPAIR), None)

    def lookup_interval_s(self, name: str) -> float:
        """Return the minimum time between two lookups of a zone that does not exist."""
        budget = self._budget_for(name)
        return 0.0 if budget is None else budget.budget.interval_s(Cost(1)) / _LOOKUP_BUDGET_SHARE

    def record_lookups(self, names: Collection[str], now_mono: float) -> None:
        """Charge repeated zone lookups for these names, at one call per provider."""
        for provider_budget in {self._budget_for(name) for name in names}:
            if provider_budget is not None:
                provider_budget.budget.spend(Cost(1), now_mono)


def _record_count(change: RRsetChange) -> int:
    """Return how many records a change may add, remove or rewrite."""
    old_values, new_ips = (rrset.values if rrset else () for rrset in (change.before, change.after))
    return len({*old_values, *new_ips})
