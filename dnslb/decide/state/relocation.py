"""Finds out which records are ours where a zone is kept at another place now."""

from __future__ import annotations

from collections.abc import Iterable, Set as AbstractSet

from dnslb.decide.event_log import Journal
from dnslb.decide.events import MarkerRead, ReadMarker
from dnslb.decide.record_diff import is_as_left
from dnslb.decide.state.store import Store
from dnslb.decide.zones.registry import Zones
from dnslb.decide.zones.zone import Zone
from dnslb.model.decision_settings import Settings
from dnslb.model.instant import Now
from dnslb.model.lease import NOBODYS_EPOCH
from dnslb.model.names import is_within
from dnslb.model.records import RRsetKey
from dnslb.model.stored_state import Owned


class Relocation:
    """Finds out which of the records that were ours at one place are ours at another.

    The place is another one after a change of the configuration, and after a change of the writer,
    since members of a cluster can have keys, mount paths and names of the server of their own.

    All of them are ours if the marker of the zone named our owner id before this instance wrote it:
    then it is the same server or a copy, or another instance of ours writes there. If the provider
    keeps no marker, those are ours that stand as we left them. All others are a first contact
    (`safety.md` 3.8), which is stored before the marker is written, since the marker names us from
    then on.

    The marker also lists our names. A new state directory does not know those that left the
    configuration while their records stayed, so they are read, and are released again.
    """

    def __init__(self, zones: Zones, store: Store, journal: Journal) -> None:
        self._zones = zones
        self._store = store
        self._journal = journal
        self._asked: set[str] = set()
        self._judged: dict[str, int] = {}
        self.left_behind: dict[str, str] = {}

    @property
    def _settings(self) -> Settings:
        return self._store.decisions.settings

    def requests(self, leads: bool, now: Now) -> list[ReadMarker]:
        """Markers to read now. Their zones are left alone until it is known what is ours there."""
        decisions, zones = self._store.decisions, self._zones
        # A dry run stores nothing, and takes no marker.
        settled = [z for z, v in self._judged.items() if decisions.committed >= v or not leads]
        for name in settled:
            del self._judged[name]
            zones.to_ask.add(name)
        due = []
        for name in zones.to_ask:
            if (zone := zones.by_name.get(name)) is None:
                continue
            unknown = name in decisions.in_doubt
            if not self._settings.provider_of(name).capabilities.marked:
                zone.in_doubt = False
                continue
            zone.in_doubt = unknown or name in self._judged
            if unknown and name not in self._asked and now.mono >= zone.not_before_mono:
                due.append(name)
        self._asked.update(due)
        return [ReadMarker(name) for name in sorted(due)]

    def record_marker(self, event: MarkerRead, now: Now) -> frozenset[str]:
        """Returns the names to look at again."""
        self._asked.discard(event.zone)
        zone = self._zones.by_name.get(event.zone)
        if zone is None or zone.name not in self._store.decisions.in_doubt:
            return frozenset()
        if event.failure is not None:
            zone.record_marker_failure(event.failure, now)
            self._zones.search_for(zone.name, event.failure)
            self._journal.count("fence_failures")
            self._journal.log("zone-error", f"zone {zone.name}: {event.failure.sentence}", now)
            return frozenset()
        zone.fence_trouble = None
        token = event.token
        known = self._store.decisions.set_aside(zone.name).keys()
        # A person's command can write a marker with this epoch into any zone.
        ours = (
            token is not None
            and token.owner_id == self._settings.owner_id
            and token.epoch != NOBODYS_EPOCH
        )
        self._judge(zone, known if ours else frozenset(), now)
        if not ours:
            self._judged[zone.name] = self._store.awaited_version = self._store.decisions.version
        return self._zones.names_in(zone.name)

    def record_listed_names(self, zone: Zone, names: Iterable[str]) -> None:
        """``names``: those that the marker listed before. If anything is remembered of the zone, a
        name that is not was forgotten on purpose."""
        left = [
            name
            for name in names
            if name not in self._settings.by_name
            and name not in self._zones.of_owner
            and is_within(name, zone.name)
        ]
        if left and all(one.zone != zone.name for one in self._store.decisions.owned.values()):
            for name in left:
                self.left_behind[name] = zone.name
                self._zones.place(name, zone.name)

    def record_reading(self, zone: Zone, now: Now) -> None:
        """Remembers names that were left behind, and judges a zone without a marker."""
        capabilities = self._settings.provider_of(zone.name).capabilities
        decisions = self._store.decisions
        for name in [n for n, z in self.left_behind.items() if z == zone.name]:
            if name in zone.names_read:
                del self.left_behind[name]
                for key, rrset in zone.rrsets.items():
                    if key.name == name and name not in self._settings.by_name:
                        decisions.remember(key, Owned(zone.name, rrset.ttl, rrset.values))
        if zone.name not in decisions.in_doubt or capabilities.marked:
            return
        known = decisions.set_aside(zone.name)
        seen = zone.names_read - zone.hidden
        changed = {
            key
            for key, one in known.items()
            if key.name in seen and not is_as_left(zone.rrsets.get(key), one)
        }
        same = known.keys() - changed
        stands = any(known[key].values for key in same if key.name in seen)
        self._judge(zone, same if stands else frozenset(), now)

    def _judge(self, zone: Zone, ours: AbstractSet[RRsetKey], now: Now) -> None:
        decisions = self._store.decisions
        known = decisions.set_aside(zone.name).keys()
        decisions.judge(zone.name, ours)
        for name in {key.name for key in ours}:
            if name not in self._zones.of_owner:
                self._zones.place(name, zone.name)
        if ours == known:
            return
        rest = "what has changed since then" if ours else "this"
        before = "was last written with another server, directory, account or key"
        text = f"zone {zone.name} {before}; {rest} is a first contact"
        self._journal.log("place", text, now)
