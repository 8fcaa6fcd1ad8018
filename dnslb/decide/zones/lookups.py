"""Schedules the lookups that find the zone of each name, and tracks their failures."""

from collections import Counter
from collections.abc import Container, Iterable, Set as AbstractSet
from dataclasses import dataclass

from dnslb.decide.events_and_actions import Action, FindZones
from dnslb.decide.zones.failure_backoff import FailureStreak, backoff_s, extend_streak
from dnslb.decide.zones.pacing import RateLimitPacer
from dnslb.decide.zones.work_queues import NEVER
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure
from dnslb.model.state.decision_settings import Settings

_NO_ZONE_RETRY_S = 30.0
"""How often to repeat the lookup for a name whose zone does not exist."""
_LOOKUP_WAIT_S_MAX = 1.0
"""How long a read waits for pending zone lookups, so that one read covers all of a zone's names.

If the lookups take longer, the zone is read at this interval for the names found so far.
"""
_DEFERRAL_S_MAX = 1.0
"""A provider may ask for a zone lookup to be retried later.

If it asks for a longer delay than this, the lookup counts as failed.
"""


@dataclass(slots=True)
class _ZoneLookup:
    """The state of the lookup for the zone that contains one name."""

    pending_provider: str | None = None
    """The provider whose response is pending; None if no lookup is in flight."""
    lacks_zone: bool = False
    """Whether the provider has no zone for the name."""
    streak: FailureStreak | None = None
    """The consecutive failures of this zone lookup; None if it is not failing."""
    was_deferred: bool = False
    """Whether this lookup was already postponed once at the provider's request.

    A second such request is reported as a failure.
    """
    not_before_mono: float = float("-inf")


class ZoneLookupScheduler:
    """The unfinished zone lookups. A lookup is retried until the registry removes it."""

    def __init__(self, pacer: RateLimitPacer) -> None:
        self._pacer = pacer
        self.by_name: dict[str, _ZoneLookup] = {}
        self.due_mono = NEVER
        """No lookup needs to be started before this time."""
        self.in_flight_counts: Counter[str] = Counter()
        """The number of lookups in flight at each provider."""
        # When each provider's latest lookup was started.
        self._started_mono_by_provider: dict[str, float] = {}
        # The names whose lookup failed or found no zone.
        self._names_without_zone: set[str] = set()
        self.logged_errors: set[str] = set()
        """The lookup errors that have been logged since the last success."""

    def add(self, names: Iterable[str]) -> None:
        """Schedule a lookup for each of ``names`` that has none."""
        for name in names:
            if name not in self.by_name:
                self.by_name[name] = _ZoneLookup()
                self.due_mono = float("-inf")

    def retain(self, names: AbstractSet[str]) -> None:
        """Cancel the lookups of all other names."""
        for name in self.by_name.keys() - names:
            self.remove(name)
        self.due_mono = float("-inf")

    def remove(self, name: str) -> None:
        """End the lookup of ``name``, if there is one."""
        if (lookup := self.by_name.pop(name, None)) is not None:
            self._end_request(lookup)
            self._names_without_zone.discard(name)

    def _end_request(self, lookup: _ZoneLookup) -> None:
        if lookup.pending_provider is not None:
            self.in_flight_counts[lookup.pending_provider] -= 1
            lookup.pending_provider = None

    def start_due(self, settings: Settings, assigned: Container[str], mono: float) -> list[Action]:
        """Return the request for the due lookups. The ``assigned`` names already have a zone."""
        if mono < self.due_mono:
            return []
        lookups = self.by_name.items()
        due_by_name = {n: z.not_before_mono for n, z in lookups if z.pending_provider is None}
        future_due_times = (due_at for due_at in due_by_name.values() if due_at > mono)
        self.due_mono = min(future_due_times, default=NEVER)
        if not (names := [name for name, due_at in due_by_name.items() if due_at <= mono]):
            return []
        # Look up new names first, grouped by zone, so that each zone is read and written once.
        names.sort(key=lambda n: (n in assigned, n.split(".")[::-1]))
        for name in names:
            self.by_name[name].pending_provider = provider = settings.provider_of(name).name
            self.in_flight_counts[provider] += 1
            self._started_mono_by_provider[provider] = mono
        self._pacer.record_lookups([name for name in names if self.by_name[name].lacks_zone], mono)
        return [FindZones(tuple(names))]

    def wait_until_mono(self, provider: str, zone: ZoneState) -> float:
        """Return the time until which a zone's requests wait for its provider's lookups."""
        if not self.in_flight_counts[provider] or (
            zone.reads.is_stale and zone.reads.last_mono is not None
        ):
            return float("-inf")
        read_mono = float("-inf") if zone.reads.last_mono is None else zone.reads.last_mono
        return max(self._started_mono_by_provider[provider], read_mono) + _LOOKUP_WAIT_S_MAX

    def record_missing_zone(self, name: str, now: Now) -> None:
        """Record that the provider has no zone for ``name``, and schedule the next lookup."""
        lookup = self.by_name[name]
        lookup.lacks_zone = True
        lookup.streak = None
        self._names_without_zone.add(name)
        self._retry(lookup, now.mono + max(_NO_ZONE_RETRY_S, self._pacer.lookup_interval_s(name)))

    def record_failure(self, name: str, failure: Failure, now: Now) -> bool:
        """Schedule the retry of a failed lookup, and return whether to log the failure.

        Each error is logged once until a lookup succeeds, because thousands of names can fail for
        the same reason. The provider's first request for a short wait is not a failure: for
        example, dnslb does not read a zone file within a second of an edit.
        """
        lookup = self.by_name[name]
        wait_s = failure.retry_after_s
        is_first_failure = not (lookup.was_deferred or lookup.streak)
        if is_first_failure and wait_s is not None and wait_s <= _DEFERRAL_S_MAX:
            lookup.was_deferred = True
            self._retry(lookup, now.mono + wait_s)
            return False
        lookup.lacks_zone = False
        lookup.streak = extend_streak(lookup.streak, failure, now)
        self._names_without_zone.add(name)
        self._retry(lookup, now.mono + backoff_s(lookup.streak.failures, failure, prompt_retries=1))
        is_new_error = failure.sentence not in self.logged_errors
        self.logged_errors.add(failure.sentence)
        return is_new_error

    def _retry(self, lookup: _ZoneLookup, retry_at_mono: float) -> None:
        self._end_request(lookup)
        lookup.not_before_mono = retry_at_mono
        self.due_mono = min(self.due_mono, retry_at_mono)

    def end_backoff(self, names: Iterable[str] | None = None) -> None:
        """Make the lookups of ``names``, or all lookups, due now."""
        for name in self.by_name if names is None else names:
            self.by_name[name].not_before_mono = float("-inf")
        self.due_mono = float("-inf")

    def names_without_zone(self) -> list[str]:
        """Return the names for which the provider reports that it has no zone."""
        return [name for name in sorted(self._names_without_zone) if self.by_name[name].lacks_zone]

    def failures_by_name(self) -> dict[str, FailureStreak]:
        """Return the names whose zone lookup is failing, with their failures."""
        streaks = ((name, self.by_name[name].streak) for name in sorted(self._names_without_zone))
        return {name: streak for name, streak in streaks if streak is not None}
