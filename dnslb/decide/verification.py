"""What was written, until all name servers answer it."""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Mapping

from dnslb.decide import phrases
from dnslb.decide.event_log import Journal
from dnslb.decide.events import Action, Verify
from dnslb.decide.record_diff import is_as_left
from dnslb.decide.state.store import Store
from dnslb.decide.zones.registry import Zones
from dnslb.decide.zones.zone import Zone
from dnslb.model.decision_settings import Settings
from dnslb.model.instant import Now
from dnslb.model.records import (
    Expected,
    Lag,
    RRsetKey,
    Seen,
    Sighting,
)

_STUCK_S_MAX, _UNVERIFIED_S_MAX = 5.0, 20.0
"""While many writes wait, nothing new is verified: both need the same processor and the same name
server. That ends so long after the last write that succeeded, and after so long in any case."""
_ZONES_AT_ONCE = 50
_ZONES_APART_S = 0.05
"""At this pace the verifier is told of new zones."""


class Verification:
    """What was applied and is not yet seen at all name servers of its zone, and which servers lag.

    A change is published when every server that is asked answers it. A server that lags is no
    reason to write again. ``due_mono``: until then the verifier is not told of more zones.
    """

    def __init__(self, zones: Zones, store: Store, journal: Journal) -> None:
        self._zones = zones
        self._store = store
        self._journal = journal
        self._settings = Settings()
        self._expected: dict[str, dict[RRsetKey, Expected]] = {}
        self._revisions: dict[str, int] = {}
        self._changed: set[str] = set()
        self._watched: set[str] = set()
        self._crowded_until_mono = float("-inf")
        self._written_mono = float("-inf")
        self.due_mono = float("inf")
        self._leads = False
        self._taken_up: set[str] = set()

    def configure(self, settings: Settings) -> None:
        """Names that left the configuration are not verified any more."""
        self._settings = settings
        for zone, expected in self._expected.items():
            for key in [k for k in expected if k.name not in settings.by_name]:
                del expected[key]
                self._changed.add(zone)

    def expect(self, zone: Zone, plans: Mapping[RRsetKey, str], now: Now) -> None:
        """The provider has made the plans with these ids, and ``zone`` knows it: now its servers
        should answer so. Replaces what was expected of the same RRsets."""
        if (why := self._settings.provider_of(zone.name).unverified) is not None:
            zone.unverified = why
            return
        self._written_mono = now.mono
        expected = self._expected.setdefault(zone.name, {})
        for key, plan_id in plans.items():
            if key.name not in zone.proxied:
                expected[key] = Expected(key, zone.rrsets.get(key), plan_id, now.mono, now.wall)
        self._changed.add(zone.name)

    def review(self, leads: bool, now: Now) -> Iterator[None]:
        """Forgets what another writer changed, or may change now."""
        zones, news = self._zones.by_name, self._zones.news
        self._leads = leads
        if not leads:
            self._taken_up.clear()
        else:
            yield from self._take_up(now)
        for name in self._expected.keys() & news if leads else list(self._expected):
            zone = zones.get(name)
            if zone is None or not leads:
                self._expected[name] = {}
                self._changed.add(name)
            elif zone.revision != self._revisions.get(name):
                self._revisions[name] = zone.revision
                self._compare(zone)
        for name in news:
            if (zone := zones.get(name)) is not None:
                zone.is_answered = name in self._taken_up and not self._expected.get(name)

    def requests(self, is_crowded: bool, now: Now) -> list[Action]:
        """What the verifier is to be told. ``is_crowded``: many writes wait, so zones that it does
        not watch yet are put off."""
        zones, news = self._zones.by_name, self._zones.news
        told = self._changed & self._watched | self._next_zones(is_crowded, now)
        actions: list[Action] = [Verify(name, dict(self._expected[name])) for name in sorted(told)]
        self._watched |= told
        self._changed = self._changed - told
        for name in told | (news - self._changed):
            if self._expected.get(name, True):
                continue
            del self._expected[name]
            self._revisions.pop(name, None)
            self._watched.discard(name)
            zone = zones.get(name)
            if zone is not None and name in told:
                zone.lagging, zone.unasked, zone.unverified = (), (), None
                zone.answered, zone.silent = (), False
        return actions

    def _next_zones(self, is_crowded: bool, now: Now) -> set[str]:
        """Zones that the verifier does not watch yet: none while it is crowded, and only so many
        at a time, since each begins tasks."""
        waiting = self._changed - self._watched
        if not (is_crowded and waiting):
            self._crowded_until_mono = float("-inf")
        elif self._crowded_until_mono == float("-inf"):
            self._crowded_until_mono = now.mono + _UNVERIFIED_S_MAX
        self.due_mono = float("inf")
        moved_mono = max(self._written_mono, self._crowded_until_mono - _UNVERIFIED_S_MAX)
        if now.mono < (until_mono := min(self._crowded_until_mono, moved_mono + _STUCK_S_MAX)):
            self.due_mono = until_mono
            return set()
        if len(waiting) > _ZONES_AT_ONCE:
            self.due_mono = now.mono + _ZONES_APART_S
            return set(heapq.nsmallest(_ZONES_AT_ONCE, waiting))
        self._crowded_until_mono = float("-inf")
        return waiting

    def _take_up(self, now: Now) -> Iterator[None]:
        """Also verifies what is in DNS when a lease begins: whether all servers had it is not
        stored, and a restart must not hide a server that lags. At the first start nothing is known
        as ours, and may be right as it is."""
        zones, owned = self._zones.by_name, self._store.decisions.owned
        for name in sorted(self._zones.news - self._taken_up):
            if (zone := zones.get(name)) is None:
                continue
            if self._settings.provider_of(name).unverified is not None:
                self._taken_up.add(name)
                continue
            if zone.stale or zone.read_mono is None:
                continue
            self._taken_up.add(name)
            expected = self._expected.get(name, {})
            for key, rrset in zone.rrsets.items():
                yield
                if key in expected or key.name not in self._settings.by_name:
                    continue
                if key.name in zone.proxied:
                    continue
                if (known := owned.get(key)) is None or is_as_left(rrset, known):
                    expected[key] = Expected(key, rrset, None, now.mono, now.wall)
                    self._changed.add(name)
            if expected:
                self._expected[name] = expected

    def _compare(self, zone: Zone) -> None:
        expected = self._expected[zone.name]
        for key, one in list(expected.items()):
            if zone.rrsets.get(key) != one.rrset or key.name in zone.proxied:
                del expected[key]
                self._changed.add(zone.name)

    def record(self, sighting: Sighting, zone: Zone | None, now: Now) -> list[Expected]:
        """Returns what is published now; the verifier does not ask for it any more either."""
        if zone is None or not self._leads:
            return []
        expected = self._expected.get(sighting.zone, {})
        published = [s for s in sighting.seen if expected.get(s.expected.key) == s.expected]
        for seen in published:
            del expected[seen.expected.key]
            if seen.expected.plan_id is not None:
                self._log_published(seen, now)
        self._log_overdue(zone, sighting.lagging, now)
        zone.lagging, zone.unasked = sighting.lagging, sighting.unasked
        zone.unverified, zone.answered = sighting.unverified, sighting.answered
        zone.silent = sighting.silent
        return [seen.expected for seen in published]

    def _log_published(self, seen: Seen, now: Now) -> None:
        self._journal.count("published")
        text = f"{seen.expected.key}: every server asked answers it, after {seen.took_s:.2f} s"
        self._journal.log("published", text, now, plan=seen.expected.plan_id)

    def _log_overdue(self, zone: Zone, lagging: tuple[Lag, ...], now: Now) -> None:
        """One entry when a server is overdue, and one when it has caught up. While it lags, another
        change does not end that, though this one is not overdue yet."""
        behind = {lag.server for lag in lagging}
        overdue = {lag.server: lag for lag in lagging if lag.overdue}
        before, zone.told_overdue = zone.told_overdue, (zone.told_overdue & behind) | overdue.keys()
        for server, lag in overdue.items():
            if server not in before:
                text = f"zone {zone.name}: {phrases.of_lag(lag)}"
                self._journal.log("not-published", text, now, server=server)
        for server in sorted(before - behind):
            text = f"zone {zone.name}: {server} has caught up, or is not asked any more"
            self._journal.log("caught-up", text, now, server=server)
