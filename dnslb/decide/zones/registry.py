"""Tracks all zones: which names they contain, their last known records, and their failures.

This module decides when to look up a name's zone, claim a zone's ownership marker, and read a zone.
It does not decide which addresses to publish.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Set as AbstractSet
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from dnslb.decide.events_and_actions import Action, ClaimMarker, FindZones, ReadZone
from dnslb.decide.zones.failure_backoff import (
    FailureStreak,
    add_failure,
    backoff_s,
    exponential_wait_s,
)
from dnslb.decide.zones.pacing import RateLimitPacer, RoutineWork
from dnslb.decide.zones.work_queues import NEVER, DueTimes, WorkQueue
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.cname import ADDRESS_RTYPES, CNAME, MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure, RRsetKey
from dnslb.model.dns.writable_rrsets import failover_rrsets
from dnslb.model.election.lease import FencingToken
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import covering_scopes
from dnslb.model.state.decision_settings import NO_PROVIDER, WITHDRAWN_CHECK_S, Settings

_UNSERVED_RETRY_S = 30.0
"""How often to repeat the lookup for a name whose zone does not exist."""
_LOOKUP_WAIT_S_MAX = 1.0
"""How long a read waits for pending zone lookups, so that one read covers all of a zone's names.

If the lookups take longer, the zone is read at this interval for the names found so far.
"""


@dataclass(slots=True)
class _ProviderState:
    """The lookup and retry state of one provider, kept separately so providers never block each
    other.
    """

    lookups: int = 0
    """The number of zone lookups in flight."""
    read_from_mono: float = float("-inf")
    """Until this time, reads of the provider's zones wait for the zone lookups that are
    in flight.
    """
    waiting: DueTimes = field(default_factory=DueTimes)
    """The zones whose read is waiting, each with the end of its wait."""
    missed: set[str] = field(default_factory=set)
    """The zones and names whose requests began to fail after this provider's last
    successful call.
    """


@dataclass(slots=True)
class _ZoneLookup:
    """The state of the lookup for the zone that contains one name."""

    pending_at: _ProviderState | None = None
    """The provider whose response is pending; None if no lookup is in flight."""
    missing: bool = False
    """Whether the provider has no zone for the name."""
    streak: FailureStreak | None = None
    """The consecutive failures of this zone lookup; None if it is not failing."""
    was_deferred: bool = False
    """Whether this lookup was already postponed once at the provider's request.

    A second such request is reported as a failure.
    """
    not_before_mono: float = float("-inf")


_DEFERRAL_S_MAX = 1.0
"""A provider may ask for a zone lookup to be retried later.

If it asks for a longer delay than this, the lookup counts as failed.
"""
_REQUESTS_PER_PASS = 50
"""The maximum number of provider requests for zones, such as reads, that one controller pass
starts.
"""


class Unserved(NamedTuple):
    """The reason that DNS does not serve the records that dnslb publishes at a name."""

    cause: Literal[
        "lookup", "no-zone", "deleted", "moved", "hidden", "addresses", "no-cname", "alias", "cname"
    ]
    detail: str = ""
    """The lookup's error, the CNAME's target, or else the name of the zone."""


class ZoneRegistry:
    """The registry of all managed zones, and of the zone that each name belongs to.

    For each name, `due_requests` first looks up its zone. It then claims that zone's ownership
    marker, if the provider keeps one, and reads the zone. A zone can be planned only after that
    read.
    """

    def __init__(self) -> None:
        self.by_name: dict[str, ZoneState] = {}
        # The zone that contains each tracked DNS name.
        self.of_owner: dict[str, str] = {}
        # The tracked DNS names in each zone.
        self._names_by_zone: dict[str, set[str]] = {}
        self._lookups: dict[str, _ZoneLookup] = {}
        self._lookup_due_mono = float("inf")
        self._settings = Settings()
        self._provider_states: dict[str, _ProviderState] = {}
        # The names whose lookup failed or found no zone.
        self._names_without_zone: set[str] = set()
        # The lookup errors that have been logged since the last success.
        self._logged_errors: set[str] = set()
        # When this instance last became the writer. ``_is_clean_takeover`` is true if no other
        # instance had a DNS write in flight at that time.
        self._writer_since_mono = float("-inf")
        self._is_clean_takeover = False
        # The zones that changed, came due or were removed; the controller's next pass processes
        # only these zones.
        self.changed: set[str] = set()
        # The zones that may need a read or a marker claim.
        self.to_request: set[str] = set()
        self._due = DueTimes()
        self._paused: set[str] = set()
        """The zones whose ownership marker is not claimed yet because an operator paused their DNS
        updates.
        """
        self._pauses: frozenset[str] = frozenset()
        # The names that have an address which is down and not in DNS.
        self._with_withdrawn: set[str] = set()
        # Since when each zone has had such a name that the verifier cannot watch.
        self._watched_mono: dict[str, float] = {}
        self.pacing = RateLimitPacer()

    def configure(self, settings: Settings) -> list[str]:
        """Use new settings, and return the zones whose provider location changed.

        The outcome of writes in flight at the old location is ignored.
        """
        before, self._settings = self._settings, settings
        self.pacing.configure(settings)
        self._recheck_new_rtypes(before)
        if before.providers == settings.providers:
            return []
        old, new = before.provider_of, settings.provider_of
        moved = [zone for zone in self.by_name if old(zone).place != new(zone).place]
        for zone in moved:
            self.by_name[zone].abandon_writes_in_flight()
        return moved

    def _recheck_new_rtypes(self, before: Settings) -> None:
        """Repeat the readiness check of names that have gained or lost a record type."""
        settings = self._settings
        is_probed = any(provider.capabilities.probes_rrsets for provider in settings.providers)
        for lb in settings.loadbalancers:
            if not (is_probed or lb.policy.is_cname):
                continue
            old, zone = before.by_name.get(lb.name), self.of_owner.get(lb.name)
            if zone is None or old is lb or (old and failover_rrsets(old) == failover_rrsets(lb)):
                continue
            if lb.policy.is_cname or settings.provider_of(zone).capabilities.probes_rrsets:
                self.mark_possibly_changed([zone])

    def _to_probe(self, zone: str, names: Iterable[str]) -> frozenset[RRsetKey]:
        """Return the RRsets whose write permission the provider should test when it reads the zone.

        These are the RRsets that a failover of ``names`` could write. A provider that does not
        test individual RRsets gets only the CNAMEs, to check that their names can hold one.
        """
        settings = self._settings
        probes_all = settings.provider_of(zone).capabilities.probes_rrsets
        lbs = (settings.by_name[name] for name in names if name in settings.by_name)
        return frozenset(
            key for lb in lbs if probes_all or lb.policy.is_cname for key in failover_rrsets(lb)
        )

    def _provider_state(self, name: str) -> _ProviderState:
        """Return the state of the provider that serves this name or zone."""
        return self._provider_states.setdefault(
            self._settings.provider_of(name).name, _ProviderState()
        )

    def begin_pass(self, mono: float) -> None:
        """Start a controller pass by queueing the zones whose timers are due."""
        self.changed.update(self._due.pop_due(mono), self.pacing.issue_grants(mono))
        self.to_request |= self.changed
        for provider in self._provider_states.values():
            self.to_request.update(provider.waiting.pop_due(mono if provider.lookups else NEVER))

    def end_pass(self, mono: float) -> None:
        """End a controller pass by rescheduling the zones that it processed."""
        upload_s = self._settings.upload_interval_s
        for name in self.changed:
            zone, since_mono = self.by_name.get(name), self._watched_mono.pop(name, mono)
            if zone is not None and self._must_watch(zone):
                self._watched_mono[name] = since_mono
            due = zone.next_due(self._read_interval_s(zone), upload_s, mono) if zone else NEVER
            self._due.put(name, due)
        self.changed.clear()

    def note_withdrawn(self, name: str, *, has_withdrawn: bool) -> None:
        """Record whether ``name`` has a failed address that another tool could put back in DNS."""
        if has_withdrawn != (name in self._with_withdrawn):
            self._with_withdrawn ^= {name}
            if name in self.of_owner:
                self.changed.add(self.of_owner[name])

    def _must_watch(self, zone: ZoneState) -> bool:
        """Return whether only a read would show that a failed address is back in the zone."""
        is_verified = self._settings.provider_of(zone.name).unverified is None
        is_queried = is_verified and zone.is_answered and not zone.silent
        return not self._with_withdrawn.isdisjoint(zone.proxied if is_queried else zone.names_read)

    def _read_interval_s(self, zone: ZoneState) -> float:
        """Return the interval between two reads of a zone.

        If the zone failed its readiness check and reads are cheap at its provider, the interval is
        shorter. Fixing a permission changes no record, so only another read can notice the fix and
        clear the alert. It is also shorter while the zone must be watched for a failed address.
        """
        interval_s = self._settings.download_interval_s
        if zone.read_mono is not None and zone.name in self._watched_mono:
            # Count from the withdrawal, so that a failover is not followed by a read at once.
            before_s = max(0.0, self._watched_mono[zone.name] - zone.read_mono)
            interval_s = min(interval_s, before_s + WITHDRAWN_CHECK_S)
        if not zone.blockers:
            return interval_s
        first_s = self._settings.provider_of(zone.name).capabilities.refused_s_max
        return exponential_wait_s(zone.blocked_readings, first_s or interval_s, interval_s)

    def track_names(self, names: Iterable[str]) -> None:
        """Set the owner names to track, starting lookups for new ones and forgetting all others."""
        wanted = set(names)
        for name in self._with_withdrawn.difference(self._settings.by_name):
            self.note_withdrawn(name, has_withdrawn=False)
        for name in [n for n in self._lookups if n not in wanted]:
            self._remove_lookup(name)
        misplaced = {n for n, zone in self.of_owner.items() if not self.may_be_in(n, zone)}
        for name in (self.of_owner.keys() - wanted) | misplaced:
            self._names_by_zone[self.of_owner.pop(name)].discard(name)
        for name in wanted - self.of_owner.keys() - self._lookups.keys():
            self._lookups[name] = _ZoneLookup()
        self._drop_empty()
        self._lookup_due_mono = float("-inf")

    def may_be_in(self, name: str, zone: str) -> bool:
        """Return whether ``zone`` belongs to the provider that is responsible for ``name``.

        A name that is no longer configured stays at the provider that has its records.
        """
        settings = self._settings
        if not settings.are_zones_shared_out:
            return True
        owner = settings.provider_of(zone)
        if name not in settings.by_name:
            return owner is not NO_PROVIDER
        return owner is settings.provider_of(name)

    def repeat_lookups(self, names: Iterable[str]) -> None:
        """Look up the zones of these names again; each keeps its zone until another is found."""
        for name in names:
            if name in self.of_owner and name not in self._lookups:
                self._lookups[name] = _ZoneLookup()
                self._lookup_due_mono = float("-inf")

    def recheck_zone_after_refusal(self, zone: str, failure: Failure) -> None:
        """Check whether a zone still exists, if ``failure`` is a zone-wide refusal.

        Looking up one name is enough: if it has moved, the others are looked up too.
        """
        if failure.kind == "refused":
            self.repeat_lookups(sorted(self.names_in(zone))[:1])

    def assign_name(self, name: str, zone: str) -> None:
        """Assign ``name`` to ``zone``, as a lookup or the stored state indicates."""
        self._remove_lookup(name)
        before = self.of_owner.get(name)
        if before is not None and before != zone:
            self._names_by_zone[before].discard(name)
            self.by_name[before].forget(name)
            self.changed.add(before)
            self._drop_empty()
        self.of_owner[name] = zone
        self._names_by_zone.setdefault(zone, set()).add(name)
        if zone not in self.by_name:
            self.by_name[zone] = ZoneState(zone, read_after_mono=self._read_after_mono(zone))
        if before is not None and before != zone:
            self.by_name[zone].came_from[name] = before
        self.changed.add(zone)

    def _remove_lookup(self, name: str) -> None:
        if (lookup := self._lookups.pop(name, None)) is not None:
            self._finish_lookup_request(lookup)
            self._names_without_zone.discard(name)

    def _finish_lookup_request(self, lookup: _ZoneLookup) -> None:
        if lookup.pending_at is not None:
            lookup.pending_at.lookups -= 1
            lookup.pending_at = None

    def _drop_empty(self) -> None:
        for zone in [z for z, owners in self._names_by_zone.items() if not owners]:
            if not self.by_name[zone].outstanding:
                del self._names_by_zone[zone], self.by_name[zone]
                self.pacing.forget(zone)
                self.changed.add(zone)

    def check_zone_provider(self, name: str, result: str | Failure | None) -> str | Failure | None:
        """Return a lookup's result, or a failure if the zone is assigned to a different provider.

        Each zone belongs to one provider. Another provider that also hosts it must not write there.
        """
        if not isinstance(result, str):
            return result
        queried, owner = self._settings.provider_of(name), self._settings.provider_of(result)
        if queried is owner:
            return result
        whose = f"provider {owner.name}" if owner.name else "no provider"
        name, result = plain_name(name), plain_name(result)
        step = (
            f"if provider {queried.name} should manage {result}, add that zone to the provider's "
            "`zones` setting"
        )
        if owner.name:
            step = (
                f"remove {name} from the `zones` setting of provider {queried.name}, or move "
                f"{result} to that setting"
            )
        return Failure(
            "refused",
            f"provider {queried.name} hosts this name in zone {result}, but the configuration "
            f"assigns that zone to {whose}: {step}",
        )

    def record_lookup_result(self, name: str, result: str | Failure | None, now: Now) -> bool:
        """Record the result of a zone lookup, and return whether it is a failure to log.

        Each error is logged once until a lookup succeeds, because thousands of names can fail for
        the same reason.
        """
        lookup = self._lookups.get(name)
        if lookup is None:
            return False
        self._finish_lookup_request(lookup)
        if not isinstance(result, Failure):
            self._logged_errors.clear()
        if isinstance(result, str):
            before = self.of_owner.get(name)
            self.assign_name(name, result)
            if before is not None and before != result:
                self.repeat_lookups(self.names_in(before))
            return False
        if name in self.of_owner:
            self._remove_lookup(name)
            if result is None:
                self.by_name[self.of_owner[name]].missing = True
            return False
        if result is not None and self._defer_lookup(lookup, result, now):
            return False
        self._names_without_zone.add(name)
        if result is None:
            lookup.missing, lookup.streak = True, None
            wait_s = max(_UNSERVED_RETRY_S, self.pacing.lookup_interval_s(name))
        else:
            lookup.missing, lookup.streak = False, add_failure(lookup.streak, result, now)
            self.record_outage_failure(name, lookup.streak, result)
            wait_s = backoff_s(lookup.streak.failures, result, prompt_retries=1)
        lookup.not_before_mono = now.mono + wait_s
        self._lookup_due_mono = min(self._lookup_due_mono, lookup.not_before_mono)
        if result is None or result.sentence in self._logged_errors:
            return False
        self._logged_errors.add(result.sentence)
        return True

    def _defer_lookup(self, lookup: _ZoneLookup, failure: Failure, now: Now) -> bool:
        """Schedule one silent retry of a zone lookup if the provider only asked for a short wait.

        Returns whether a retry was scheduled. Such a wait is normal: for example, dnslb does not
        read a zone file within a second of an edit.
        """
        wait_s = failure.retry_after_s
        if lookup.was_deferred or lookup.streak or wait_s is None or wait_s > _DEFERRAL_S_MAX:
            return False
        lookup.was_deferred, lookup.not_before_mono = True, now.mono + wait_s
        self._lookup_due_mono = min(self._lookup_due_mono, lookup.not_before_mono)
        return True

    def record_provider_success(self, zone: str) -> None:
        """Record that a provider call for a zone succeeded.

        When a provider recovers from an outage, its first successful call ends the back-off of all
        zones and lookups that began to fail during that outage. A zone that fails while the
        provider's other zones succeed keeps backing off.
        """
        provider = self._provider_state(zone)
        missed, provider.missed = provider.missed - {zone}, set()
        for name in missed:
            if (other := self.by_name.get(name)) is not None:
                other.not_before_mono = float("-inf")
                other.quarantine.retry()
                self.changed.add(name)
            if (lookup := self._lookups.get(name)) is not None:
                lookup.not_before_mono = float("-inf")
                self._lookup_due_mono = float("-inf")

    def record_outage_failure(
        self, name: str, streak: FailureStreak | None, failure: Failure
    ) -> None:
        """Remember a zone or name that has begun to fail, possibly because its provider is down."""
        is_first = streak is not None and streak.failures == 1
        if is_first and failure.kind == "temporary" and failure.retry_after_s is None:
            self._provider_state(name).missed.add(name)

    def names_without_zone(self) -> list[str]:
        """Return the names for which the provider reports that it has no zone."""
        return [name for name in sorted(self._names_without_zone) if self._lookups[name].missing]

    def failing_lookups(self) -> dict[str, FailureStreak]:
        """Return the names whose zone lookup is failing, with their failures."""
        found = ((name, self._lookups[name].streak) for name in sorted(self._names_without_zone))
        return {name: streak for name, streak in found if streak is not None}

    def zone_of(self, name: str) -> ZoneState | None:
        """Return the zone that contains ``name``, or None if it is not known."""
        return self.by_name.get(self.of_owner.get(name, ""))

    def names_in(self, zone: str) -> frozenset[str]:
        return frozenset(self._names_by_zone.get(zone, ()))

    def has_any(self, zone: str, names: WorkQueue) -> bool:
        """Return whether any of ``names`` is in ``zone``."""
        return names.has_any(self._names_by_zone.get(zone, frozenset()))

    def has_addresses(self, name: str) -> bool:
        """Return whether ``name`` is known to have address records that could be withdrawn."""
        zone = self.zone_of(name)
        return zone is not None and any((name, t) in zone.rrsets for t in MANAGED_RTYPES)

    def due_requests(
        self, token: FencingToken | None, now: Now, pauses: Collection[str]
    ) -> list[Action]:
        """Return the zone lookups, marker claims and reads that are due.

        ``token`` is what a zone's ownership marker must hold before the zone is read, or None
        without a lease. ``pauses`` has the scopes of all pauses.
        """
        if self._paused and (scopes := frozenset(pauses)) != self._pauses:
            self.to_request |= self._paused
            self._paused, self._pauses = set(), scopes
        actions = self._start_lookups(now.mono) if now.mono >= self._lookup_due_mono else []
        for name in sorted(self.to_request):
            if len(actions) >= _REQUESTS_PER_PASS:
                break
            self.to_request.remove(name)
            zone = self.by_name.get(name)
            if zone is None or zone.in_doubt or not self._names_by_zone.get(name):
                continue
            if (wait_until_mono := self._lookup_wait_until_mono(zone)) > now.mono:
                self._provider_state(name).waiting.put(name, wait_until_mono)
            elif token is not None and zone.fence != token and self._may_claim_marker(name, pauses):
                actions += self._start_claim(zone, token, now.mono)
            else:
                actions += self._start_read(zone, now.mono)
        return actions

    def _start_lookups(self, mono: float) -> list[Action]:
        """Return the request for the zone lookups that are due."""
        idle = {n: one.not_before_mono for n, one in self._lookups.items() if not one.pending_at}
        self._lookup_due_mono = min((at for at in idle.values() if at > mono), default=NEVER)
        if not (names := [name for name, at in idle.items() if at <= mono]):
            return []
        # Look up new names first, grouped by zone, so that each zone is read and written once.
        names.sort(key=lambda n: (n in self.of_owner, n.split(".")[::-1]))
        for name in names:
            self._lookups[name].pending_at = provider = self._provider_state(name)
            provider.lookups += 1
            provider.read_from_mono = mono + _LOOKUP_WAIT_S_MAX
        self.pacing.record_lookups([name for name in names if self._lookups[name].missing], mono)
        return [FindZones(tuple(names))]

    def _start_claim(self, zone: ZoneState, token: FencingToken, mono: float) -> list[Action]:
        """Return the request to claim the zone's ownership marker, if that is due."""
        if not zone.needs_marker_claim(token, mono):
            return []
        zone.claiming = token
        self.changed.add(zone.name)
        # The ownership marker may not have room for all names. List the names that are no longer
        # configured first, because the configuration cannot supply them if the state is lost.
        names = sorted(self.names_in(zone.name), key=lambda n: (n in self._settings.by_name, n))
        return [ClaimMarker(zone.name, token, tuple(names))]

    def _start_read(self, zone: ZoneState, mono: float) -> list[Action]:
        """Return the request to read the zone, if that is due and the rate limit allows it."""
        name, members = zone.name, self._names_by_zone[zone.name]
        is_due = zone.needs_reading(members, self._read_interval_s(zone), mono)
        if not (
            is_due and self.pacing.may_read(name, self._routine_read_kind(zone, members), mono)
        ):
            return []
        scan = not (zone.touched or zone.is_unread(members))
        zone.begin_reading()
        self.changed.add(name)
        return [ReadZone(name, frozenset(members), scan, self._to_probe(name, members))]

    def _may_claim_marker(self, zone: str, pauses: Collection[str]) -> bool:
        """Return whether the zone has a marker that may be written. A paused zone is only read."""
        provider = self._settings.provider_of(zone)
        if not provider.capabilities.marked:
            return False
        scopes = covering_scopes(provider.name, zone) if pauses else ()
        if not any(scope in pauses for scope in scopes):
            return True
        self._paused.add(zone)
        self._pauses = frozenset(pauses)
        return False

    def _routine_read_kind(self, zone: ZoneState, members: AbstractSet[str]) -> RoutineWork | None:
        """Return the kind of non-urgent work that the zone's next read counts as, for rate
        limiting.

        Returns None if the read is urgent, because a DNS write may be waiting for it.
        """
        if not zone.is_unread(members):
            return RoutineWork.RECHECK if zone.touched else RoutineWork.SCAN
        is_retry = zone.read_errors is not None and self.pacing.has_unfinished_read(zone.name)
        return RoutineWork.RECHECK if is_retry and members <= zone.names_read else None

    def prioritize_read(self, zone: str) -> None:
        """Exempt the zone's next read from rate limit pacing, since a change is waiting for it."""
        self.pacing.exempt_read(zone)
        self.to_request.add(zone)

    def _lookup_wait_until_mono(self, zone: ZoneState) -> float:
        """Return the time until which a zone's requests wait for pending zone lookups."""
        provider = self._provider_state(zone.name)
        if not provider.lookups or (zone.stale and zone.read_mono is not None):
            return float("-inf")
        last_mono = float("-inf") if zone.read_mono is None else zone.read_mono
        return max(provider.read_from_mono, last_mono + _LOOKUP_WAIT_S_MAX)

    def _read_after_mono(self, zone: str) -> float:
        """Return the time after which the previous lease holder can have no write in flight.

        See `safety.md` 2.4.
        """
        capabilities = self._settings.provider_of(zone).capabilities
        is_settled = capabilities.fenced or self._is_clean_takeover
        return self._writer_since_mono + (0.0 if is_settled else capabilities.write_s_max)

    def invalidate(self, zones: Collection[str], clean: bool, mono: float) -> None:
        """Schedule a new ownership marker claim and a new read for each of ``zones``.

        Call this after the leader, or a zone's server, account or owner id, has changed. ``clean``
        means that no other instance had a write in flight.
        """
        self._writer_since_mono, self._is_clean_takeover = mono, clean
        self.changed.update(zones)
        for name in zones:
            # The zone is missing if its provider was removed.
            if (zone := self.by_name.get(name)) is not None:
                zone.on_lease_acquired(self._read_after_mono(name))
        self._end_lookup_backoff()

    def on_lease_lost(self) -> None:
        """Clear the provider failures of the zones that changed in this controller pass.

        This instance is not the leader, and the leader reports its own failures.
        """
        for name in self.changed & self.by_name.keys():
            self.by_name[name].on_lease_lost()

    def mark_possibly_changed(self, zones: Iterable[str]) -> None:
        """Schedule a read of zones that the provider reports as possibly changed."""
        for name in zones:
            if (zone := self.by_name.get(name)) is not None:
                zone.mark_possibly_changed()
                self.changed.add(name)

    def reread(self, names: AbstractSet[str]) -> None:
        """Read zones again now and end all back-off; ``names`` are zones, or names in them."""
        for name in {self.of_owner.get(name, name) for name in names} & self.by_name.keys():
            self.by_name[name].stale = True
        self.end_backoff()

    def end_backoff(self) -> None:
        """End all back-off and repeat all zone lookups, because a failure's cause may be gone."""
        for zone in self.by_name.values():
            if zone.stale or zone.not_before_mono > float("-inf") or zone.current_failure:
                zone.not_before_mono = float("-inf")
                zone.quarantine.retry()
                self.changed.add(zone.name)
        self.repeat_lookups(self.of_owner)
        self._end_lookup_backoff()

    def _end_lookup_backoff(self) -> None:
        for lookup in self._lookups.values():
            lookup.not_before_mono = float("-inf")
        self._lookup_due_mono = float("-inf")

    def not_served_reason(self, name: str) -> Unserved | None:
        """Return why DNS does not serve the records published at ``name``, if a reason is known."""
        zone = self.zone_of(name)
        if zone is None:
            lookup = self._lookups.get(name, _ZoneLookup())
            if lookup.streak is not None:
                return Unserved("lookup", lookup.streak.error.rstrip("."))
            return Unserved("no-zone") if lookup.missing else None
        if zone.missing or name in zone.came_from:
            return Unserved("deleted" if zone.missing else "moved", zone.name)
        if name in zone.hidden:
            return Unserved("hidden", zone.name)
        lb = self._settings.by_name.get(name)
        if lb is not None and lb.policy.is_cname:
            if any((name, rtype) in zone.rrsets for rtype in ADDRESS_RTYPES):
                return Unserved("addresses")
            if (name, CNAME) in zone.rrsets:
                return None
            if (blocker := zone.blockers.get(RRsetKey(name, CNAME))) and blocker.is_conflict:
                return Unserved("no-cname")
        if name not in zone.cnames:
            return None
        is_blocked = any((name, rtype) in zone.blockers for rtype in ADDRESS_RTYPES)
        if is_blocked and (name, CNAME) not in zone.rrsets:
            # The record may have a provider-specific type, such as ALIAS or LUA.
            return Unserved("alias")
        return Unserved("cname", zone.cnames[name].removesuffix("."))

    def _keys_of(self, name: str) -> list[RRsetKey]:
        """Return the keys of the RRsets that dnslb manages at ``name``.

        If the name has no valid load balancer, return the keys of all record types that dnslb can
        manage.
        """
        lb = self._settings.by_name.get(name)
        return [
            RRsetKey(name, t) for t in (MANAGED_RTYPES if lb is None or lb.fault else lb.rtypes)
        ]

    def are_records_gone(self, name: str) -> bool:
        """Return whether our records at ``name`` count as gone.

        They do if the name's zone was deleted, or if the name has moved to a zone that has not been
        read yet.
        """
        zone = self.zone_of(name)
        return zone is not None and (zone.missing or name in zone.came_from)

    def published(self, name: str) -> tuple[str, ...] | None:
        """Return the addresses at ``name`` as last read or written; None if it was never read."""
        zone = self.zone_of(name)
        if zone is None or name not in zone.names_read:
            return None
        if name in zone.hidden:
            return ()
        keys = self._keys_of(name)
        return tuple(v for key in keys if key in zone.rrsets for v in zone.rrsets[key].values)

    def ttl(self, name: str) -> int | None:
        """Return the TTL of the address records at ``name`` as last read or written, or None."""
        zone = self.zone_of(name)
        keys = self._keys_of(name)
        found = [zone.rrsets[key].ttl for key in keys if key in zone.rrsets] if zone else []
        return max(found, default=None)

    def next_due(self, mono: float) -> float:
        due = [self._due.soonest, self.pacing.due_mono]
        due += [provider.waiting.soonest for provider in self._provider_states.values()]
        if self._lookup_due_mono > mono:
            due.append(self._lookup_due_mono)
        return min(due, default=float("inf"))
