"""Keeps the `AddressHistory` of a load balancer: its total outages and its replaced addresses."""

from __future__ import annotations

import math
from collections.abc import Collection

from dnslb.decide.guard.total_outages import RECOVERY_GRACE_S, OutageTracker
from dnslb.decide.health.addresses import NO_ADDRESSES, BalancerHealth
from dnslb.decide.health.removed_addresses import RemovedAddresses
from dnslb.decide.health.votes import VoteCount
from dnslb.decide.selection.inputs import AddressHistory
from dnslb.model.balancers.loadbalancer import LoadBalancer

_REPLACEMENT_WINDOW_S = 600.0
"""An address removed within this many seconds of adding a new one counts as replaced by it."""
_REPLACEMENT_WAIT_S_MAX = 60.0
"""An alert fires if a replacement address has no health state after this many seconds."""


class OutageRecovery:
    """Tracks a load balancer's total outage, and the grace period that follows (`safety.md` 4.9).

    The grace period starts with the first healthy address, and lets the others recover too.
    """

    __slots__ = ("_until_mono", "recovering")

    def __init__(self) -> None:
        self.recovering = NO_ADDRESSES
        """The addresses that were published or desired when the grace period began."""
        self._until_mono: float | None = None

    def on_all_down(self, name: str, outages: OutageTracker, now_mono: float) -> dict[str, float]:
        """Begin or continue a total outage, and return `AddressHistory.withdrawn_s`."""
        self._until_mono = None
        began_mono = outages.begin_total_outage(name, now_mono)
        withdrawn = failures.addresses if (failures := outages.failures_of(name)) else {}
        return {address: max(0.0, began_mono - mono) for address, mono in withdrawn.items()}

    def on_some_healthy(
        self,
        lb: LoadBalancer,
        healthy: Collection[str],
        in_use: Collection[str],
        outages: OutageTracker,
        now_mono: float,
    ) -> float:
        """Begin, continue or end the grace period, and return its end (infinite if there is none).

        ``in_use`` has the addresses that are published or desired. The period ends early once
        `enough` addresses are healthy.
        """
        outages.record_recovered(lb.name, healthy)
        failures = outages.failures_of(lb.name)
        if failures is not None and failures.down_since is not None:
            if self._until_mono is None:
                self.recovering = frozenset(in_use)
                self._until_mono = now_mono + lb.policy.up_after_s + RECOVERY_GRACE_S
            if now_mono < self._until_mono and not 0 < lb.policy.enough <= len(healthy):
                return self._until_mono
            outages.end_total_outage(lb.name)
        self.recovering, self._until_mono = NO_ADDRESSES, None
        return math.inf


class Replacements:
    """Tracks the addresses that reloads and discovery add and remove (`safety.md` 4.10)."""

    __slots__ = (
        "_added",
        "_added_until_mono",
        "_overdue_mono",
        "_removed",
        "_updated_mono",
        "empty_sources",
    )

    def __init__(self, lb: LoadBalancer) -> None:
        self.empty_sources: tuple[str, ...] = ()
        """`OwnedRRset.empty_sources` for this name."""
        # The recently added addresses, and until when they count as replacements. That time is
        # infinite until the next `update`.
        self._added, self._added_until_mono = frozenset(lb.addresses), math.inf
        self._updated_mono = -math.inf
        self._overdue_mono = math.inf
        # None while no removed address is in DNS, to save memory.
        self._removed: RemovedAddresses | None = None

    def note_added(self, old: LoadBalancer, new: LoadBalancer, awaited: Collection[str]) -> None:
        """Record the addresses that ``new`` adds; the ``awaited`` ones remain replacements."""
        earlier = self._added if self._updated_mono < self._added_until_mono else awaited
        addresses = frozenset(new.addresses)
        if added := addresses.difference(old.addresses):
            self._added_until_mono = math.inf
        self._added = addresses.intersection(earlier) | added

    def note_removed(self, old: LoadBalancer, new: LoadBalancer, unwanted: Collection[str]) -> None:
        """Record the addresses that ``new`` removes; ``unwanted`` ones await no replacement."""
        if not set(new.addresses).issuperset(old.addresses):
            self._removed = self._removed or RemovedAddresses()
            self._removed.note_removal(old, new, unwanted)

    def update(
        self,
        health: BalancerHealth,
        votes: VoteCount,
        published: Collection[str],
        owned: Collection[str],
        timers: list[float],
        now_mono: float,
    ) -> AddressHistory:
        """Return the addresses in DNS that are no longer configured, and what they wait for."""
        lb, dampers = health.lb, health.dampers
        self._updated_mono = now_mono
        self._added_until_mono = min(self._added_until_mono, now_mono + _REPLACEMENT_WINDOW_S)
        unlisted = [a for a in published if a not in dampers and a not in lb.policy.fallback]
        if not (unlisted or lb.removed):
            self._removed = None
            return AddressHistory(missing_sources={} if dampers else missing_sources(lb))
        removed = self._removed = self._removed or RemovedAddresses()
        removed.update(lb, {*unlisted, *(one.address for one in lb.removed)}, votes, now_mono)
        timers.append(removed.due_mono)
        ours = [a for a in unlisted if a in owned]
        dropped = removed.dropped(lb, ours, self.empty_sources)
        awaits_sources = not dampers or set(unlisted).difference(removed.failed, dropped)
        return AddressHistory(
            removed=tuple(a for a in ours if a not in removed.failed),
            new={a for a in self._added if dampers[a].settled is None},
            missing_sources=missing_sources(lb) if awaits_sources else {},
            dropped=dropped,
            failed=() if set(unlisted).isdisjoint(removed.healthy) else removed.failed,
        )

    def time_wait(self, awaited: Collection[str], now_mono: float) -> float:
        """Return when the wait for the ``awaited`` replacements is overdue; infinite if none is."""
        overdue_mono = min(self._overdue_mono, now_mono + _REPLACEMENT_WAIT_S_MAX)
        self._overdue_mono = overdue_mono if awaited else math.inf
        return self._overdue_mono


def missing_sources(lb: LoadBalancer) -> dict[str, int]:
    """Return the discovery sources that have no result yet, each with its best priority."""
    return {s.place: min(one.priority for one in s.patterns) for s in lb.missing}
