"""Paces the lease holder's routine provider calls, so that they stay within rate limits.

Routine work waits here, before it reaches a zone worker, so a withdrawal never queues behind it.

A zone that cannot have its turn at once joins its provider's queue. When the budget allows, the
first zone in the queue is charged, gets a *grant*, and is processed again. Its next request uses
the grant; a grant that is not used soon expires.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from enum import IntEnum
from typing import NamedTuple

from dnslb.model.dns.rate_limit import CallLimits, Cost, RoutineBudget
from dnslb.model.dns.records import Change
from dnslb.model.state.decision_settings import Settings

_GRANT_LIFETIME_S = 10.0
_SCAN_RESERVE = 0.5
"""The share of the rate limit's burst allowance that periodic zone scans leave unused.

The reserve lets dnslb reread a zone promptly when its records may have been deleted. Under a daily
rate limit, that read would otherwise wait for minutes.
"""
_LOOKUP_SHARE = 0.25
"""The share of the budget for repeated lookups of zones that the provider does not have."""


class RoutineWork(IntEnum):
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
    until_mono: float


class _ProviderBudget:
    """The rate limit budget of one provider, and the zones that are waiting for it."""

    def __init__(self, limits: CallLimits) -> None:
        self.limits = limits
        self.budget = RoutineBudget(limits)
        self.queues: dict[RoutineWork, dict[str, Cost]] = {kind: {} for kind in RoutineWork}
        self.grants: dict[tuple[str, RoutineWork], _Grant] = {}

    def _next_request(self) -> tuple[str, RoutineWork, Cost] | None:
        for kind, queue in self.queues.items():
            for zone, cost in queue.items():
                return zone, kind, cost
        return None

    def _ready_mono(self, kind: RoutineWork, cost: Cost) -> float:
        return self.budget.ready_mono(cost, _SCAN_RESERVE if kind is RoutineWork.SCAN else 0.0)

    @property
    def due_mono(self) -> float:
        request = self._next_request()
        return math.inf if request is None else self._ready_mono(*request[1:])

    def issue_grants(self, mono: float) -> list[str]:
        """Reserve budget for as many waiting zones as the provider's rate limit allows now, and
        return those zones.
        """
        granted_zones = []
        while (request := self._next_request()) and self._ready_mono(*request[1:]) <= mono:
            zone, kind, cost = request
            del self.queues[kind][zone]
            self._grant(zone, kind, cost, mono)
            granted_zones.append(zone)
        return granted_zones

    def _grant(self, zone: str, kind: RoutineWork, cost: Cost, mono: float) -> None:
        self.budget.spend(cost, mono)
        self.grants[zone, kind] = _Grant(cost, mono + _GRANT_LIFETIME_S)

    def request_grant(self, zone: str, kind: RoutineWork, cost: Cost, mono: float) -> Cost | None:
        """Request rate limit budget for a zone; return the amount granted, or None if it has to
        wait.
        """
        grant = self.grants.get((zone, kind))
        if grant is not None and mono <= grant.until_mono:
            return grant.cost
        self.queues[kind][zone] = cost
        if self._next_request() != (zone, kind, cost) or self._ready_mono(kind, cost) > mono:
            return None
        del self.queues[kind][zone]
        self._grant(zone, kind, cost, mono)
        return cost

    def drop(self, zone: str, *kinds: RoutineWork) -> None:
        for kind in kinds:
            self.queues[kind].pop(zone, None)
            self.grants.pop((zone, kind), None)


class RateLimitPacer:
    """Decides when routine reads and repairs may start; without rate limits, they always may."""

    def __init__(self) -> None:
        self._settings = Settings()
        self._budgets: dict[str, _ProviderBudget] = {}
        self._read_calls: dict[str, int] = {}
        """By zone, the number of API calls in its last read that made any."""
        self._estimated_calls: dict[str, int] = {}
        """By zone, the calls charged in advance for a routine read that has not succeeded yet."""

    def configure(self, settings: Settings) -> None:
        """Use new settings; a provider with unchanged limits keeps its used budget."""
        self._settings, old_accounts = settings, self._budgets
        self._budgets = {}
        for provider in settings.providers:
            if (limits := provider.capabilities.call_limits) is not None:
                account = old_accounts.get(provider.name)
                if account is None or account.limits != limits:
                    account = _ProviderBudget(limits)
                self._budgets[provider.name] = account

    def _budget_for(self, name: str) -> _ProviderBudget | None:
        if not self._budgets:
            return None
        return self._budgets.get(self._settings.provider_of(name).name)

    @property
    def due_mono(self) -> float:
        """The next time at which the provider's rate limit allows a waiting zone to make its API
        calls.
        """
        return min((account.due_mono for account in self._budgets.values()), default=math.inf)

    def issue_grants(self, mono: float) -> list[str]:
        """Give rate limit budget to the waiting zones as far as it is available, and return those
        zones.
        """
        return [zone for account in self._budgets.values() for zone in account.issue_grants(mono)]

    def forget(self, zone: str) -> None:
        """Drop all state for a zone that no longer has any managed names."""
        self._read_calls.pop(zone, None)
        self._estimated_calls.pop(zone, None)
        for account in self._budgets.values():
            account.drop(zone, *RoutineWork)

    def may_read(self, zone: str, kind: RoutineWork | None, mono: float) -> bool:
        """Return whether a read may begin now. ``kind`` is None for one that is not routine."""
        account = self._budget_for(zone)
        if account is None:
            return True
        self._estimated_calls.pop(zone, None)
        if kind is not None:
            cost = Cost(self._read_calls.get(zone, 1))
            self._estimated_calls[zone] = cost.calls
            if account.request_grant(zone, kind, cost, mono) is None:
                return False
        account.drop(zone, RoutineWork.RECHECK, RoutineWork.SCAN)
        return True

    def has_unfinished_read(self, zone: str) -> bool:
        """Return whether a routine read of the zone is waiting or under way, or has failed."""
        return zone in self._estimated_calls

    def exempt_read(self, zone: str) -> None:
        """Let retries of the zone's failed read start without waiting for rate limit budget."""
        self._estimated_calls.pop(zone, None)

    def record_read(self, zone: str, calls: int, mono: float) -> None:
        """Correct the budget after a successful read, using the ``calls`` that it actually made."""
        estimate = self._estimated_calls.pop(zone, None)
        if (account := self._budget_for(zone)) is None:
            return
        if calls:
            self._read_calls[zone] = calls
        if estimate is not None:
            account.budget.spend(Cost(calls - estimate), mono)

    def admit_changes(
        self, zone: str, changes: Sequence[Change], repairs: Collection[str], mono: float
    ) -> list[Change]:
        """Return those of ``changes`` that the provider's rate limit allows to be written now.

        Only changes to the names in ``repairs``, which revert external edits, can be delayed. The A
        and AAAA changes of a name stay together, and a large repair is split into several writes.
        """
        account = self._budget_for(zone)
        if account is None:
            return list(changes)
        records: dict[str, int] = {}
        for change in changes:
            if change.key.name in repairs:
                records[change.key.name] = records.get(change.key.name, 0) + _record_count(change)
        if not records:
            account.drop(zone, RoutineWork.REPAIR)
            return list(changes)
        costs: dict[str, Cost] = {}
        read_calls, total = self._read_calls.get(zone, 1), 0
        requested_cost = account.limits.write_cost(read_calls, next(iter(records.values())))
        for name, count in records.items():
            total += count
            costs[name] = cost = account.limits.write_cost(read_calls, total)
            if account.budget.fits_burst(cost.calls):
                requested_cost = cost
        allowance = account.request_grant(zone, RoutineWork.REPAIR, requested_cost, mono)
        left_out = {name for name, cost in costs.items() if allowance is None or cost > allowance}
        if allowance is not None and len(left_out) == len(costs):
            # More changes were added while the zone waited for rate limit budget, and the budget
            # that it got is now too small for any of them. Request budget again.
            account.drop(zone, RoutineWork.REPAIR)
            return self.admit_changes(zone, changes, repairs, mono)
        return [change for change in changes if change.key.name not in left_out]

    def record_write(self, zone: str) -> None:
        """Record a write to the zone, which uses up any rate limit budget that was reserved for
        repairing it.
        """
        if (account := self._budget_for(zone)) is not None:
            account.grants.pop((zone, RoutineWork.REPAIR), None)

    def lookup_interval_s(self, name: str) -> float:
        """Return the minimum time between two lookups of a zone that does not exist."""
        account = self._budget_for(name)
        return 0.0 if account is None else account.budget.interval_s(Cost(1)) / _LOOKUP_SHARE

    def record_lookups(self, names: Collection[str], mono: float) -> None:
        """Charge repeated zone lookups for these names, at one call per provider."""
        for account in {self._budget_for(name) for name in names}:
            if account is not None:
                account.budget.spend(Cost(1), mono)


def _record_count(change: Change) -> int:
    """Return how many records a change may add, remove or rewrite."""
    old_values, after = (rrset.values if rrset else () for rrset in (change.before, change.after))
    return len({*old_values, *after})
