"""The known state of one zone: its records, its ownership marker, and its pending requests."""

from __future__ import annotations

from collections.abc import Mapping, Set as AbstractSet
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from dnslb.advice.proxied_names import find_proxy_blockers
from dnslb.decide.zones.failure_backoff import FailureStreak, backoff_s, extend_streak
from dnslb.decide.zones.quarantine import RefusalQuarantine
from dnslb.model.cname import CNAME
from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import (
    WRITE_PAUSE_S_MAX,
    Change,
    Failure,
    FailureKind,
    Plan,
    RRset,
    RRsetKey,
    ServerLag,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.election.lease import FencingToken
from dnslb.model.names import is_within, plain_name
from dnslb.model.state.decision_settings import Settings

_UNCONFIRMED_WRITES_MAX = 4
"""How many earlier writes with an unknown outcome are remembered per RRset.

A small number is enough, because only a few writes can be in flight at once.
"""

_LEASE_RETRY_S = 0.05
"""The delay before a retry if a write was not sent because the lease may have been lost."""

Approvals = Mapping[str, tuple[RRsetKey, frozenset[str]]]
"""The approvals that a write consumes: the RRset and the addresses for each held change's id."""
WriteBlockReason = Literal[
    "dry-run", "no-lease", "startup", "unclaimed", "in-flight", "back-off", "interval", "rate-limit"
]
"""Why a zone's planned changes are not being sent.

"unclaimed" refers to the ownership marker, and "interval" to the minimum time between writes.
"""


class UnconfirmedWrite(NamedTuple):
    """A change that was sent without a response, so it may or may not have been applied."""

    change: Change
    plan_id: str
    approvals_by_id: Mapping[str, frozenset[str]]
    """The approvals that this change uses up: for each held change id, the approved addresses."""
    failure_kind: FailureKind
    """Only "unknown" means that it may well have been applied; the others report an error."""


@dataclass(slots=True)
class ZoneState:
    """The last known records of one zone, and the state of its reads, writes and marker.

    A zone starts with ``is_stale`` set. Under each lease its ownership marker is claimed, it is
    read, and then it may be written. A failed read or write makes it stale again. The whole zone
    backs off after a failed claim or read, but only the affected changes after a failed write.

    Reads and writes fail separately: a zone that can be read may still refuse writes. Only a
    successful write, or having nothing left to write, clears ``write_errors``.
    """

    name: str
    rrsets: dict[RRsetKey, RRset] = field(default_factory=dict)
    cnames: dict[str, str] = field(default_factory=dict)
    shadowed: frozenset[str] = frozenset()
    """The names for which a different zone is authoritative, so that records here have
    no effect.
    """
    proxied: frozenset[str] = frozenset()
    is_proxy_paused: bool = False
    ttl_min: int = 0
    """See `ZoneReading.ttl_min`."""
    names_read: frozenset[str] = frozenset()
    version: object = None
    """The provider's opaque version of the zone, which is passed back with each write."""
    read_mono: float | None = None
    read_wall: float | None = None
    read_after_mono: float = float("-inf")
    """The earliest time at which the zone may be read.

    Before then, a previous leader's write may still be in flight.
    """
    is_stale: bool = True
    """Whether the zone must be read again before it is written."""
    is_reading: bool = False
    is_read_obsolete: bool = False
    """Whether the read in flight was requested under an earlier lease, and must be ignored."""
    may_have_changed: bool = False
    """Whether someone else may have changed the zone since its last read was requested.

    This does not stop writes, because each write is checked against the zone's current contents.
    """
    plans_in_flight: dict[str, Plan] = field(default_factory=dict)
    """The writes in flight, by plan id."""
    abandoned_plan_ids: set[str] = field(default_factory=set)
    """The ids of writes still in flight to the zone's previous server or account.

    Their outcome is ignored.
    """
    unanswered: dict[RRsetKey, list[UnconfirmedWrite]] = field(default_factory=dict)
    """For each RRset, the writes that may or may not have been applied.

    They are kept until the RRset is read again.
    """
    fence: FencingToken | None = None
    """The fencing token that the zone's ownership marker is known to hold."""
    pending_token: FencingToken | None = None
    """The fencing token that is being written to the marker."""
    marker_errors: FailureStreak | None = None
    read_errors: FailureStreak | None = None
    write_errors: FailureStreak | None = None
    dormant_errors: tuple[FailureStreak, float] | None = None
    """``write_errors`` while unknown health leaves nothing to retry, and since when that is so."""
    quarantine: RefusalQuarantine = field(default_factory=RefusalQuarantine)
    backoff_end_mono: float = float("-inf")
    """The end of the back-off after a failure."""
    last_write_mono: float = float("-inf")
    pause_s: float = 0.0
    """The current minimum time between two writes."""
    last_success_wall: float | None = None
    write_block: WriteBlockReason | None = None
    """Why the zone's planned changes are not being sent; None if nothing blocks them."""
    revision: int = 0
    """Incremented whenever ``rrsets`` changes."""
    overdue_servers: frozenset[str] = frozenset()
    """The name servers that exceeded the verification timeout, and still lack some change."""
    lagging: tuple[ServerLag, ...] = ()
    """The lagging name servers; this and the next four fields are copied from
    `VerificationReport`.
    """
    unqueried: tuple[str, ...] = ()
    non_serving_servers: tuple[str, ...] = ()
    unverified: str | None = None
    served_addresses: tuple[tuple[RRsetKey, tuple[str, ...]], ...] = ()
    is_silent: bool = False
    confirmed_wall: float = 0.0
    """When the name servers last confirmed a record that predates this instance's lease."""
    cached_until: Mapping[tuple[str, str], float] = field(default_factory=dict)
    """The names and addresses that a read found removed, with the time until which they may be
    cached.
    """
    propagating_names: frozenset[str] | None = None
    """The names whose records the name servers have yet to confirm.

    None until this instance has read the zone as its writer.
    """
    is_ownership_unknown: bool = False
    """Whether writes to the zone wait because its provider, server or owner id has changed.

    They resume once `RelocatedOwnershipResolver` has determined which records dnslb still owns.
    """
    old_zones: dict[str, str] = field(default_factory=dict)
    """The previous zone of each name that moved here, until this zone has been read."""
    is_missing: bool = False
    """Whether the provider has reported, since the last read, that the zone does not exist."""
    serial_fell: bool = False
    """Whether the serial must be incremented for secondaries; see `ZoneReading.serial_fell`."""
    needs_test_write: bool = False
    """Whether the provider requests a no-op write to test its servers."""
    wildcards_by_name: dict[str, Wildcard] = field(default_factory=dict)
    """The wildcard that currently matches each name; see `ZoneReading.wildcards`."""
    blockers: Mapping[RRsetKey, Blocker] = field(default_factory=dict)
    """The RRsets that a failover could not write, each with the cause that the last readiness check
    found.

    The mapping is replaced only when its contents change, so callers can compare it by identity.
    """
    blocked_read_count: int = 0
    """The number of consecutive reads in which the readiness check found a problem."""

    @property
    def actively_proxied_names(self) -> frozenset[str]:
        """The names whose records clients neither receive nor cache, because a proxy is active."""
        return frozenset() if self.is_proxy_paused else self.proxied

    def on_lease_acquired(self, read_after_mono: float) -> None:
        """Prepare the zone for a new lease: its ownership marker must be claimed, and the zone read
        again.

        That read may not start before ``read_after_mono``. A read that is already in flight is
        ignored, because it may have missed the previous leader's last write.
        """
        self.is_stale = True
        self.read_after_mono = read_after_mono
        self.is_read_obsolete = self.is_reading
        self.backoff_end_mono = float("-inf")
        self.quarantine.end_backoff()
        self.fence = self.pending_token = self.marker_errors = None

    def on_lease_lost(self) -> None:
        """Clear the zone's failures and lag reports after losing the lease.

        This instance no longer reads or writes the zone, so no later success would ever clear them.
        """
        self.marker_errors = self.read_errors = self.write_errors = self.dormant_errors = None
        self.lagging = ()
        self.unqueried = ()
        self.served_addresses = ()
        self.is_silent = False
        self.non_serving_servers = ()
        self.overdue_servers = frozenset()
        self.quarantine.clear()
        self._note_blockers({})

    def mark_possibly_changed(self) -> None:
        """Schedule an immediate read because the zone may have changed, even during a back-off.

        Refused changes are retried too: they may be allowed now, as after `rndc thaw`.
        """
        self.may_have_changed = True
        self.quarantine.end_backoff()
        if self.marker_errors or self.read_errors:
            self.backoff_end_mono = float("-inf")

    def begin_read(self) -> None:
        """Record that a read of the zone has started.

        If the zone changes after this, it needs another read.
        """
        self.is_reading = True
        self.may_have_changed = False

    def forget_name(self, name: str) -> None:
        """Drop all state for a name that has moved to another zone."""
        self.names_read -= {name}
        self.rrsets = {key: rrset for key, rrset in self.rrsets.items() if key.name != name}
        self.unanswered = {key: queue for key, queue in self.unanswered.items() if key.name != name}
        self.cnames.pop(name, None)
        self.wildcards_by_name.pop(name, None)
        self.shadowed -= {name}
        self.proxied -= {name}
        self._note_blockers({k: blocker for k, blocker in self.blockers.items() if k.name != name})
        self.old_zones.pop(name, None)
        self.revision += 1

    def needs_marker_claim(self, token: FencingToken, mono: float) -> bool:
        """Return whether to claim the ownership marker now.

        It is claimed once per lease, and again after a write finds it missing (`safety.md` 2.2).
        """
        return self.fence != token and self.pending_token is None and mono >= self.backoff_end_mono

    def record_marker_claim(self, token: FencingToken, failure: Failure | None, now: Now) -> None:
        """Record the result of claiming the zone's ownership marker.

        After a successful claim the zone must be read again, because another writer may have
        changed it since the last read.
        """
        self.pending_token = None
        if failure is None:
            self.fence = token
            self.marker_errors = None
            self.is_stale = True
        elif failure.kind == "gated":
            self.defer_for_lease(now)
        else:
            self.record_marker_failure(failure, now)

    def defer_for_lease(self, now: Now) -> None:
        """Delay the next request briefly, because the last one was not sent for lack of a lease."""
        self.backoff_end_mono = max(self.backoff_end_mono, now.mono + _LEASE_RETRY_S)

    def record_marker_failure(self, failure: Failure, now: Now) -> None:
        """Record a failure to read or claim the ownership marker, and back off."""
        self.marker_errors = extend_streak(self.marker_errors, failure, now)
        self._back_off(self.marker_errors, failure, now)

    def _back_off(self, streak: FailureStreak, failure: Failure, now: Now) -> None:
        """Delay all requests for this zone until the back-off for ``failure`` has ended."""
        until_mono = now.mono + backoff_s(streak.failures, failure, prompt_retries=1)
        self.backoff_end_mono = max(self.backoff_end_mono, until_mono)

    def is_confirmed_by(self, reading: ZoneReading) -> bool:
        """Return whether ``reading`` matches the cached records, and the cache was not marked as
        outdated. It may cover further names, if they have no records.
        """
        cache = (self.rrsets, self.cnames, self.shadowed)
        wildcards = {n: entry for n, entry in reading.wildcards.items() if n in self.names_read}
        if self.wildcards_by_name != wildcards or self.proxied != reading.proxied:
            return False
        flags = (self.needs_test_write, self.is_proxy_paused, self.ttl_min)
        if flags != (reading.needs_test_write, reading.is_proxy_paused, reading.ttl_min):
            return False
        read_contents = (reading.rrsets, reading.cnames, reading.hidden)
        is_in_doubt = self.is_stale or self.is_missing or self.serial_fell or reading.serial_fell
        return not (is_in_doubt or self.old_zones or self.unanswered) and cache == read_contents

    def record_reading(self, reading: ZoneReading, now: Now) -> bool:
        """Store the result of a read; return False if it was ignored as from an earlier lease."""
        if self.is_read_obsolete:
            self.is_reading = self.is_read_obsolete = False
            return False
        self.revision += 1
        if self.rrsets != reading.rrsets:
            self._record_removed_addresses(reading, now.wall)
        self.rrsets = dict(reading.rrsets)
        self.cnames = dict(reading.cnames)
        self.wildcards_by_name = dict(reading.wildcards)
        self.shadowed = reading.hidden
        self.proxied = reading.proxied
        self.is_proxy_paused = reading.is_proxy_paused
        self.ttl_min = reading.ttl_min
        self.names_read = reading.names
        self.version = reading.basis
        self.serial_fell = reading.serial_fell
        self.needs_test_write = reading.needs_test_write
        self._note_blockers(reading.blockers)
        self.read_mono = now.mono
        self.read_wall = now.wall
        self.is_reading = False
        self.old_zones.clear()
        self.is_missing = False
        self.is_stale = now.mono < self.read_after_mono
        if self.read_errors and not (self.marker_errors or self.write_errors):
            self.backoff_end_mono = float("-inf")
        self.read_errors = None
        return True

    def _record_removed_addresses(self, reading: ZoneReading, wall: float) -> None:
        expiries = {pair: expiry for pair, expiry in self.cached_until.items() if expiry > wall}
        for key, old_rrset in self.rrsets.items():
            if key.name in reading.names and (new_rrset := reading.rrsets.get(key)) != old_rrset:
                stale_ips = set(old_rrset.values).difference(new_rrset.values if new_rrset else ())
                expiries |= {(key.name, address): wall + old_rrset.ttl for address in stale_ips}
        self.cached_until = expiries

    def _note_blockers(self, blockers_by_key: Mapping[RRsetKey, Blocker]) -> None:
        self.blocked_read_count = self.blocked_read_count + 1 if blockers_by_key else 0
        if blockers_by_key != self.blockers:
            self.blockers = blockers_by_key
            self.quarantine.note_blockers(blockers_by_key)

    def record_receipt(self, plan: Plan, receipt: WriteReceipt, now: Now) -> None:
        """Update the known records after the provider accepted a plan."""
        self.revision += 1
        new_rrsets_by_key = {rrset.key: rrset for rrset in receipt.rrsets}
        for change in plan.changes:
            if change.after is None:
                self.rrsets.pop(change.key, None)
            else:
                self.rrsets[change.key] = new_rrsets_by_key.get(change.key, change.after)
            if change.key.rtype == CNAME:
                self.cnames.pop(change.key.name, None)
                if change.after is not None:
                    self.cnames[change.key.name] = change.after.values[0].removesuffix(".")
        old_proxied_names = self.proxied.intersection(change.key.name for change in plan.changes)
        if old_proxied_names != receipt.proxied:
            self.proxied = (self.proxied - old_proxied_names) | receipt.proxied
        if self.wildcards_by_name:
            self._drop_stale_wildcards([plain_name(c.key.name) for c in plan.changes if c.after])
        if receipt.basis is not None:
            self.version = receipt.basis
        self.serial_fell = False
        if any(change.is_renewal for change in plan.changes):
            self.needs_test_write = False
        self.last_success_wall = now.wall
        # If the write contradicts the readiness check, repeat the check now to end its alert.
        self.may_have_changed |= self.quarantine.is_blocked(plan.changes)
        self.quarantine.record_success(plan.changes)
        self.dormant_errors = None
        if not self.plans_in_flight:
            self.write_errors = None

    def _drop_stale_wildcards(self, written_names: list[str]) -> None:
        """Forget the wildcards that no longer match, now that ``written_names`` exist."""
        for name, wildcard in list(self.wildcards_by_name.items()):
            branch = wildcard.top_ancestor(plain_name(name))
            if any(is_within(written_name, branch) for written_name in written_names):
                del self.wildcards_by_name[name]

    def record_unconfirmed_write(
        self, plan: Plan, approvals_by_id: Approvals, kind: FailureKind
    ) -> None:
        """Remember a write with an unknown outcome; the next read shows whether it was applied."""
        approvals_by_key: dict[RRsetKey, dict[str, frozenset[str]]] = {}
        for change_id, (key, addresses) in approvals_by_id.items():
            approvals_by_key.setdefault(key, {})[change_id] = addresses
        for change in plan.changes:
            earlier_writes = self.unanswered.get(change.key, [])[-_UNCONFIRMED_WRITES_MAX:]
            approvals = approvals_by_key.get(change.key, {})
            new_write = UnconfirmedWrite(change, plan.id, approvals, kind)
            self.unanswered[change.key] = [*earlier_writes, new_write]

    def abandon_writes_in_flight(self) -> None:
        """Stop tracking the writes in flight, because the zone's server, account or owner id has
        changed.
        """
        self.abandoned_plan_ids.update(self.plans_in_flight)
        self.plans_in_flight.clear()
        self.unanswered.clear()

    def record_read_failure(self, failure: Failure, now: Now) -> None:
        """Record a failed read; the zone becomes stale, and is read again after a back-off."""
        self.is_reading = self.is_read_obsolete = False
        self.is_stale = True
        self.read_errors = extend_streak(self.read_errors, failure, now)
        self._back_off(self.read_errors, failure, now)

    def record_write_failure(self, plan: Plan, failure: Failure, now: Now) -> None:
        """Record a failed write: its changes back off, and the zone is read again.

        The zone itself backs off only if that read fails too, or if the provider asks for a wait.
        If the ownership marker is no longer ours, it is claimed again before the read, provided
        that fencing allows it.
        """
        self.is_stale = True
        if failure.kind == "unmarked":
            self.fence = None
        if not self.quarantine.dormant_names.isdisjoint(c.key.name for c in plan.changes):
            self._resume_write_errors(now)
        if self.quarantine.record_failure(plan.changes, failure, now):
            self.write_errors = extend_streak(self.write_errors, failure, now)
        elif self.quarantine.are_failures_explained:
            self.write_errors = None
        if failure.kind in ("temporary", "unknown") and not failure.is_isolated:
            self.backoff_end_mono = max(self.backoff_end_mono, now.mono + backoff_s(1, failure))

    def clear_write_failures(self, now: Now) -> None:
        """Clear write failures, because nothing is left to write. Dormant ones are set aside."""
        if not self.quarantine.dormant_names:
            self.quarantine.clear()
            self.dormant_errors = None
        else:
            self.quarantine.end_backoff()
            if self.write_errors is not None and not self.plans_in_flight:
                self.dormant_errors = (self.write_errors, now.mono)
        if not self.plans_in_flight:
            self.write_errors = None

    def _resume_write_errors(self, now: Now) -> None:
        """Continue the dormant errors. The time without retries does not count as failing."""
        if self.dormant_errors is not None:
            streak, dormant_mono = self.dormant_errors
            since_mono = streak.since_mono + now.mono - dormant_mono
            if self.write_errors is None or since_mono < self.write_errors.since_mono:
                self.write_errors = replace(streak, since_mono=since_mono)
            self.dormant_errors = None

    @property
    def is_fully_served(self) -> bool:
        """Whether every reachable name server has returned all records that dnslb manages here."""
        return self.propagating_names == frozenset()

    @property
    def current_failure(self) -> FailureStreak | None:
        """The zone's current failure, including a quarantined RRset's; None if there is none.

        It dates from the oldest streak, so that a further failure never lowers an alert's severity.
        Calls that dnslb itself cancelled count only if nothing else fails.
        """
        streaks = (self.marker_errors, self.read_errors, self.write_errors)
        failures = [s for s in (*streaks, self.quarantine.oldest_failure) if s is not None]
        if not failures:
            return None
        failures = [streak for streak in failures if not streak.is_cancelled] or failures
        oldest = min(failures, key=lambda streak: streak.since_mono)
        return replace(failures[0], since_wall=oldest.since_wall, since_mono=oldest.since_mono)

    @property
    def refused_names(self) -> tuple[str, ...]:
        """The names that the provider refuses; empty while the whole zone is failing."""
        is_failing = self.marker_errors or self.read_errors or self.write_errors
        return () if is_failing else self.quarantine.refused_names

    def needs_reading(self, names: AbstractSet[str], interval_s: float, mono: float) -> bool:
        """Return whether a read of the zone is due now."""
        if self.is_reading or self.plans_in_flight or mono < self.read_after_mono:
            return False
        if self.may_have_changed:
            return True
        return mono >= self.backoff_end_mono and (
            self.is_unread(names) or self.read_mono is None or mono >= self.read_mono + interval_s
        )

    def keys_in_flight(self) -> set[RRsetKey]:
        """Return the RRsets that have a write in flight."""
        return {change.key for plan in self.plans_in_flight.values() for change in plan.changes}

    def unconfirmed_addresses(self) -> dict[str, set[str]]:
        """Return, by name, the addresses of the writes in flight or with an unknown outcome."""
        changes = [change for plan in self.plans_in_flight.values() for change in plan.changes]
        changes += [write.change for writes in self.unanswered.values() for write in writes]
        addresses_by_name: dict[str, set[str]] = {}
        for change in changes:
            if change.after is not None:
                addresses_by_name.setdefault(change.key.name, set()).update(change.after.values)
        return addresses_by_name

    def possibly_removed_addresses(self) -> dict[str, set[str]]:
        """Return, by name, the cached addresses that a write without a response has left out."""
        addresses_by_name: dict[str, set[str]] = {}
        for key, writes in self.unanswered.items():
            cached_values = set(self.rrsets[key].values if key in self.rrsets else ())
            for rrset in (w.change.after for w in writes if w.failure_kind == "unknown"):
                if addresses := cached_values.difference(rrset.values if rrset else ()):
                    addresses_by_name.setdefault(key.name, set()).update(addresses)
        return addresses_by_name

    @property
    def is_read_under_lease(self) -> bool:
        """Whether the cached records include every write of the previous lease holders."""
        return self.read_mono is not None and self.read_mono >= self.read_after_mono

    @property
    def is_current(self) -> bool:
        """Whether the cached records are current enough for planning changes.

        A periodic re-read in progress does not prevent planning, because a zone's reads and writes
        run in the order in which they were requested.
        """
        return not self.is_stale and self.read_mono is not None

    @property
    def has_write_due(self) -> bool:
        """Whether a failed write must be retried, or the provider has requested a write."""
        has_failed = self.write_errors is not None or bool(self.quarantine.refused_names)
        return has_failed or self.serial_fell or self.needs_test_write

    def is_unread(self, names: AbstractSet[str]) -> bool:
        """Return whether the zone is stale, or any of ``names`` has not been read."""
        return not (self.is_current and names <= self.names_read)

    def note_write(self, min_pause_s: float, now_mono: float) -> None:
        """Record the start of a write, and set the pause before the next one.

        The first changes are sent at once. While changes continue, each pause doubles so that they
        are batched.
        """
        is_write_burst = now_mono < self.last_write_mono + self.pause_s + WRITE_PAUSE_S_MAX
        self.pause_s = min(2 * self.pause_s, WRITE_PAUSE_S_MAX) if is_write_burst else min_pause_s
        self.last_write_mono = now_mono

    def next_write_mono(self, upload_s: float | None) -> float:
        """Return the earliest time for the next write to this zone.

        ``upload_s`` is the configured minimum interval between writes. If it is None, ``pause_s``
        applies, which grows while changes keep coming.
        """
        return self.last_write_mono + (self.pause_s if upload_s is None else upload_s)

    def next_due(self, read_interval_s: float, upload_s: float | None, mono: float) -> float:
        """Return the next time at which a back-off or pause ends or a read is due."""
        due_times = [self.backoff_end_mono, self.read_after_mono, self.next_write_mono(upload_s)]
        due_times.append(self.quarantine.next_due_mono(mono))
        if self.read_mono is not None and not self.is_reading:
            due_times.append(self.read_mono + read_interval_s)
        return min((due_mono for due_mono in due_times if due_mono > mono), default=float("inf"))

    def all_blockers(self, settings: Settings) -> Mapping[RRsetKey, Blocker]:
        """Return all reasons why RRsets cannot fail over.

        They come from the provider's readiness check, and from the configuration of proxied names.
        """
        if not self.proxied:
            return self.blockers
        lbs = (settings.by_name[name] for name in self.proxied if name in settings.by_name)
        return {**find_proxy_blockers(lbs), **self.blockers}
