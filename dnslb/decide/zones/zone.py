"""What is known of one zone: its records, its marker, and what is under way."""

from __future__ import annotations

from collections.abc import Mapping, Set as AbstractSet
from dataclasses import dataclass, field
from typing import NamedTuple

from dnslb.decide.zones.failure_backoff import FailureStreak, Quarantine, add_failure, backoff_s
from dnslb.model.decision_settings import ProviderSettings
from dnslb.model.instant import Now
from dnslb.model.lease import FencingToken
from dnslb.model.names import is_within, plain_name
from dnslb.model.readiness import Blocker
from dnslb.model.records import (
    PAUSE_S_MAX,
    Change,
    Failure,
    Lag,
    Plan,
    Receipt,
    RRset,
    RRsetKey,
    ZoneReading,
)
from dnslb.model.status import ZoneView
from dnslb.model.wildcards import Wildcard

_UNANSWERED_MAX = 4
"""Writes to one RRset that are remembered beside the newest: few can be under way at once."""

GATED_WAIT_S = 0.05
"""After the lease gate kept a write back."""


class Unanswered(NamedTuple):
    """A change that was sent and got no answer, so that it may have been made or not.
    ``approvals``: ids of the held changes that it uses up, with their addresses."""

    change: Change
    plan_id: str
    approvals: Mapping[str, frozenset[str]]


@dataclass(slots=True)
class Zone:
    """What is known of one zone.

    ``stale``: it must be read again before it is written. ``revision`` grows whenever ``rrsets``
    changes. ``fence``: the token that is in the zone's marker; ``taking``: the one that is being
    written there. ``unanswered``: writes with an unknown outcome, until the RRset is read.
    ``reading_is_void``: the reading under way was asked for under an older lease. ``touched``: the
    zone may have changed since the last reading was asked for; writes go on meanwhile, since each
    is compared with the zone. ``in_doubt``: left alone until `Relocation` knows what is ours here.
    ``came_from``: names that were in another zone, and in which, until this one has been read.
    ``missing``: the provider said that it has no such zone, and this one has not been read since.
    ``serial_fell``: see `ZoneReading`. ``left_behind``: writes under way at the place where the
    zone was written before; their outcome does not matter any more. ``is_answered``: the name
    servers that can be asked have answered all that stands here. ``lagging`` to ``silent``: as in
    `Sighting`. ``told_overdue``: servers that the event log calls overdue.

    Reads and writes fail separately: a zone that can be read may still refuse writes. So only a
    successful write, or nothing left to write, ends ``write_trouble``.
    """

    name: str
    rrsets: dict[RRsetKey, RRset] = field(default_factory=dict)
    cnames: dict[str, str] = field(default_factory=dict)
    hidden: frozenset[str] = frozenset()
    proxied: frozenset[str] = frozenset()
    names_read: frozenset[str] = frozenset()
    basis: object = None
    read_mono: float | None = None
    read_wall: float | None = None
    read_after_mono: float = float("-inf")
    stale: bool = True
    reading: bool = False
    reading_is_void: bool = False
    touched: bool = False
    outstanding: dict[str, Plan] = field(default_factory=dict)
    left_behind: set[str] = field(default_factory=set)
    unanswered: dict[RRsetKey, list[Unanswered]] = field(default_factory=dict)
    fence: FencingToken | None = None
    taking: FencingToken | None = None
    fence_trouble: FailureStreak | None = None
    read_trouble: FailureStreak | None = None
    write_trouble: FailureStreak | None = None
    quarantine: Quarantine = field(default_factory=Quarantine)
    not_before_mono: float = float("-inf")
    written_mono: float = float("-inf")
    pause_s: float = 0.0
    success_wall: float | None = None
    blocked: str | None = None
    revision: int = 0
    told_overdue: frozenset[str] = frozenset()
    lagging: tuple[Lag, ...] = ()
    unasked: tuple[str, ...] = ()
    unverified: str | None = None
    answered: tuple[tuple[RRsetKey, tuple[str, ...]], ...] = ()
    silent: bool = False
    is_answered: bool = False
    in_doubt: bool = False
    came_from: dict[str, str] = field(default_factory=dict)
    missing: bool = False
    serial_fell: bool = False
    wildcards: dict[str, Wildcard] = field(default_factory=dict)
    """See `ZoneReading.wildcards`."""
    blockers: Mapping[RRsetKey, Blocker] = field(default_factory=dict)
    """The result of the last readiness check; the same object until it changes."""
    blocked_readings: int = 0
    """How many readings in a row had blockers."""

    def on_lease_acquired(self, read_after_mono: float) -> None:
        """Everything is read anew, not before this instant. A reading that is under way may be
        older than another writer's last write, so it does not count."""
        self.stale = True
        self.read_after_mono = read_after_mono
        self.reading_is_void = self.reading
        self.not_before_mono = float("-inf")
        self.fence = self.taking = self.fence_trouble = None

    def on_lease_lost(self) -> None:
        """Forgets failures: without the lease, no success would ever end them."""
        self.fence_trouble = self.read_trouble = self.write_trouble = None
        self.lagging, self.unasked, self.answered, self.silent = (), (), (), False
        self.told_overdue = frozenset()
        self.quarantine.keep(())
        self._note_blockers({})

    def touch(self) -> None:
        """The zone may have changed: it is read again at once, even if the last attempt failed.
        What was refused may be allowed now, as after `rndc thaw`."""
        self.touched = True
        self.quarantine.retry()
        if self.fence_trouble or self.read_trouble:
            self.not_before_mono = float("-inf")

    def begin_reading(self) -> None:
        """A change from now on needs another reading."""
        self.reading, self.touched = True, False

    def forget(self, name: str) -> None:
        """``name`` is in another zone now."""
        self.names_read -= {name}
        self.rrsets = {key: rrset for key, rrset in self.rrsets.items() if key.name != name}
        self.unanswered = {key: sent for key, sent in self.unanswered.items() if key.name != name}
        self.cnames.pop(name, None)
        self.wildcards.pop(name, None)
        self.hidden -= {name}
        self.proxied -= {name}
        self._note_blockers({k: one for k, one in self.blockers.items() if k.name != name})
        self.came_from.pop(name, None)
        self.revision += 1

    def needs_fence(self, token: FencingToken, mono: float) -> bool:
        """Whether to write the marker now: once for each lease, and after a write that did not find
        it (`safety.md` 2.2)."""
        return self.fence != token and self.taking is None and mono >= self.not_before_mono

    def record_fence(self, token: FencingToken, failure: Failure | None, now: Now) -> None:
        """The marker was written, or not. What was read before that may be older than another
        writer's last write."""
        self.taking = None
        if failure is None:
            self.fence, self.fence_trouble, self.stale = token, None, True
            return
        if failure.kind == "gated":
            self.not_before_mono = max(self.not_before_mono, now.mono + GATED_WAIT_S)
            return
        self.record_marker_failure(failure, now)

    def record_marker_failure(self, failure: Failure, now: Now) -> None:
        """The marker could not be read or taken."""
        self.fence_trouble = add_failure(self.fence_trouble, failure, now)
        self._wait_after(self.fence_trouble, failure, now)

    def _wait_after(self, trouble: FailureStreak, failure: Failure, now: Now) -> None:
        """Nothing is tried in this zone before the back-off has ended."""
        until_mono = now.mono + backoff_s(trouble.failures, failure)
        self.not_before_mono = max(self.not_before_mono, until_mono)

    def is_confirmed_by(self, reading: ZoneReading) -> bool:
        """Whether it shows only what is known and trusted."""
        known = (self.names_read, self.rrsets, self.cnames, self.hidden)
        if self.wildcards != reading.wildcards or self.proxied != reading.proxied:
            return False
        is_in_doubt = self.stale or self.missing or self.serial_fell or reading.serial_fell
        return not (is_in_doubt or self.came_from or self.unanswered) and known == (
            reading.names,
            reading.rrsets,
            reading.cnames,
            reading.hidden,
        )

    def record_reading(self, reading: ZoneReading, now: Now) -> bool:
        """Returns whether the reading counts."""
        if self.reading_is_void:
            self.reading = self.reading_is_void = False
            return False
        self.revision += 1
        self.rrsets = dict(reading.rrsets)
        self.cnames = dict(reading.cnames)
        self.wildcards = dict(reading.wildcards)
        self.hidden = reading.hidden
        self.proxied = reading.proxied
        self.names_read = reading.names
        self.basis = reading.basis
        self.serial_fell = reading.serial_fell
        self._note_blockers(reading.blockers)
        self.read_mono, self.read_wall = now.mono, now.wall
        self.reading = False
        self.came_from.clear()
        self.missing = False
        self.stale = now.mono < self.read_after_mono
        self.read_trouble = None
        return True

    def _note_blockers(self, blockers: Mapping[RRsetKey, Blocker]) -> None:
        self.blocked_readings = self.blocked_readings + 1 if blockers else 0
        if blockers != self.blockers:
            self.blockers = blockers
            self.quarantine.note_blockers(blockers)

    def record_receipt(self, plan: Plan, receipt: Receipt, now: Now) -> None:
        """The provider accepted the plan."""
        self.revision += 1
        new = {rrset.key: rrset for rrset in receipt.rrsets}
        for change in plan.changes:
            if change.after is None:
                self.rrsets.pop(change.key, None)
            else:
                self.rrsets[change.key] = new.get(change.key, change.after)
        if self.wildcards:
            self._end_wildcards([plain_name(c.key.name) for c in plan.changes if c.after])
        if receipt.basis is not None:
            self.basis = receipt.basis
        self.serial_fell = False
        self.success_wall = now.wall
        self.quarantine.record_success(plan.changes)
        if not self.outstanding:
            self.write_trouble = None

    def _end_wildcards(self, written: list[str]) -> None:
        """Forget the wildcards that no longer answer, now that the ``written`` names exist."""
        for name, wildcard in list(self.wildcards.items()):
            branch = wildcard.branch(plain_name(name))
            if any(is_within(one, branch) for one in written):
                del self.wildcards[name]

    def record_unanswered(
        self, plan: Plan, approvals: Mapping[str, tuple[RRsetKey, frozenset[str]]]
    ) -> None:
        """The plan may have been written: the next reading tells."""
        used: dict[RRsetKey, dict[str, frozenset[str]]] = {}
        for id_, (key, addresses) in approvals.items():
            used.setdefault(key, {})[id_] = addresses
        for change in plan.changes:
            earlier = self.unanswered.get(change.key, [])[-_UNANSWERED_MAX:]
            newest = Unanswered(change, plan.id, used.get(change.key, {}))
            self.unanswered[change.key] = [*earlier, newest]

    def leave_writes_behind(self) -> None:
        """From now on the zone is written at another place."""
        self.left_behind.update(self.outstanding)
        self.outstanding.clear()
        self.unanswered.clear()

    def record_read_failure(self, failure: Failure, now: Now) -> None:
        """What was read before may be outdated: the zone is read again after the back-off."""
        self.reading = self.reading_is_void = False
        self.stale = True
        self.read_trouble = add_failure(self.read_trouble, failure, now)
        self._wait_after(self.read_trouble, failure, now)

    def record_write_failure(self, failure: Failure, now: Now) -> None:
        """The zone is read again after the back-off; at once after a first conflict, which only
        means that somebody else was quicker. If the marker is not ours any more, it is written
        again first, if the fence allows it."""
        self.stale = True
        if failure.kind == "unmarked":
            self.fence = None
        self.write_trouble = add_failure(self.write_trouble, failure, now)
        if failure.kind not in ("conflict", "unmarked") or self.write_trouble.failures > 1:
            self._wait_after(self.write_trouble, failure, now)

    def record_refusal(self, plan: Plan, failure: Failure, now: Now) -> None:
        """A refused plan with one RRset concerns that one only. One with several concerns the zone,
        until it is known which of them is at fault."""
        if self.quarantine.record_refusal(plan.changes, failure, now):
            self.stale = True
        else:
            self.record_write_failure(failure, now)

    def nothing_to_write(self) -> None:
        """The zone is as wanted, so failed writes do not matter any more."""
        self.quarantine.keep(())
        if not self.outstanding:
            self.write_trouble = None

    @property
    def trouble(self) -> FailureStreak | None:
        """What is wrong here, if anything."""
        return self._own_trouble or self.quarantine.trouble

    @property
    def _own_trouble(self) -> FailureStreak | None:
        """What concerns all names of the zone."""
        return self.fence_trouble or self.read_trouble or self.write_trouble

    def needs_reading(self, names: AbstractSet[str], download_s: float, mono: float) -> bool:
        """Whether a read should be asked for now."""
        if self.reading or self.outstanding or mono < self.read_after_mono:
            return False
        if self.touched:
            return True
        return mono >= self.not_before_mono and (
            self.is_unread(names) or self.read_mono is None or mono >= self.read_mono + download_s
        )

    def keys_under_way(self) -> set[RRsetKey]:
        """RRsets with a write that has not ended."""
        return {change.key for plan in self.outstanding.values() for change in plan.changes}

    def is_unread(self, names: AbstractSet[str]) -> bool:
        return self.stale or self.read_mono is None or not names <= self.names_read

    def note_write(self, shortest_s: float, mono: float) -> None:
        """A write begins. While changes go on, each pause after it is twice as long as the one
        before, so that they are gathered; the first changes go out at once."""
        goes_on = mono < self.written_mono + self.pause_s + PAUSE_S_MAX
        self.pause_s = min(2 * self.pause_s, PAUSE_S_MAX) if goes_on else shortest_s
        self.written_mono = mono

    def may_write_at(self, upload_s: float | None) -> float:
        """When the pause after the last write ends. ``upload_s``: its length, where it is set."""
        return self.written_mono + (self.pause_s if upload_s is None else upload_s)

    def next_due(self, download_s: float, upload_s: float | None, mono: float) -> float:
        """The next instant at which something may be possible here that is not possible now."""
        due = [self.not_before_mono, self.read_after_mono, self.may_write_at(upload_s)]
        due.append(self.quarantine.next_due(mono))
        if self.read_mono is not None and not self.reading:
            due.append(self.read_mono + download_s)
        return min((at for at in due if at > mono), default=float("inf"))

    def to_view(self, provider: ProviderSettings) -> ZoneView:
        trouble = self.trouble
        return ZoneView(
            name=self.name,
            last_read_wall=self.read_wall,
            last_success_wall=self.success_wall,
            in_flight=bool(self.outstanding),
            failures=trouble.failures if trouble else 0,
            error=trouble.error if trouble else None,
            failed_wall=trouble.last_wall if trouble else None,
            refused=() if self._own_trouble else self.quarantine.names,
            blocked=self.blocked,
            lagging=self.lagging,
            unasked=self.unasked,
            unverified=provider.unverified or self.unverified,
            provider=provider.name,
            is_verified=provider.unverified is None and not provider.guesses,
            answered=dict(self.answered),
            is_answered=self.is_answered,
            silent=self.silent,
            unsure=frozenset(key.name for key in (*self.keys_under_way(), *self.unanswered)),
            proxied=self.proxied,
            blockers=self.blockers,
        )
