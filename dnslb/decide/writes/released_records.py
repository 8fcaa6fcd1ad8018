"""Gives up a released name once someone else has edited it (`guard.md` 3.4).

When a name or its provider is removed from the configuration, its records are *released*. They stay
in DNS, with an alert, until the operator runs ``dnslbctl release``. The name's held withdrawals and
its waits for manual failback are kept too, in case it returns.

If it does return, dnslb reads its records before it writes them. If someone else has edited them
meanwhile, the whole name is unmanaged.

dnslb may see the edit only after the name has returned, perhaps in a new process. So the RRsets are
marked in the stored state, from their release until the first read after the name's return.
"""

from collections.abc import Container, Mapping
from dataclasses import replace

from msgspec import UNSET

from dnslb.decide.changes.record_diff import matches_our_write
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.writes.listeners import WriteListener
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.state.decision_settings import Settings


class ReleasedRecordWatcher:
    """Keeps `OwnedRRset.release` up to date, and compares those RRsets with DNS."""

    def __init__(self, zones: ZoneRegistry, store: StoreClient, listener: WriteListener) -> None:
        self._zones = zones
        self._store = store
        self._listener = listener
        self._settings = Settings()
        self._revision: object = None
        # The names that have a marked RRset.
        self._names: set[str] = set()

    def refresh(self, settings: Settings, revision: object, now: Now, *, lacks_names: bool) -> None:
        """Mark the RRsets of newly released names, and have returning names read again.

        ``revision`` must change whenever the owned names or ``lacks_names`` do. A leader that lacks
        names of the active configuration cannot tell which ones are released.
        """
        if settings is self._settings and revision == self._revision:
            return
        decisions = self._store.decisions
        old_lbs = self._settings.by_name
        self._settings = settings
        self._revision = revision
        for key, owned in list(decisions.owned.items()):
            lb = settings.by_name.get(key.name)
            if lb is not None and lb.table and owned.release == "listed":
                # The marker also lists names that were held, whose records are someone else's.
                decisions.set_owned(key, None)
            elif lb is None and not (owned.release or lacks_names):
                decisions.set_owned(key, replace(owned, release="removed"))
        self._names = {key.name for key, owned in decisions.owned.items() if owned.release}
        for name in sorted(self._names):
            zone = self._zones.zone_of(name)
            if zone is None or not zone.reads.is_current:
                continue
            self._give_up_if_edited(zone, name, zone.records.rrsets, now)
            if name in settings.by_name and name not in old_lbs:
                self._zones.mark_possibly_changed([zone.name])

    def awaits_read(self, name: str) -> bool:
        """Return whether a name has returned, and may have an edit that is not known yet."""
        return name in self._names and name in self._settings.by_name

    def record_reading(
        self,
        zone: ZoneState,
        old_names: Container[str],
        old_rrsets: Mapping[RRsetKey, RRset],
        now: Now,
    ) -> None:
        """Judge the marked names of a zone that was just read, given what was known before."""
        decisions = self._store.decisions
        for name in sorted(self._names & zone.records.names_read):
            self._give_up_if_edited(
                zone, name, old_rrsets if name in old_names else zone.records.rrsets, now
            )
            if name in self._zones.settings.by_name:
                self._names.discard(name)
                self._zones.changed.add(zone.name)
                for key in filter(decisions.owned.__contains__, _keys_at(name)):
                    decisions.set_owned(key, replace(decisions.owned[key], release=UNSET))

    def _give_up_if_edited(
        self, zone: ZoneState, name: str, old_rrsets: Mapping[RRsetKey, RRset], now: Now
    ) -> None:
        """Stop owning a name with foreign values, if they are new or our RRsets were edited."""
        decisions = self._store.decisions
        keys = _keys_at(name)
        owned_keys = [key for key in keys if key in decisions.owned]
        if not owned_keys or any(decisions.owned[key].zone != zone.name for key in owned_keys):
            return
        # A requested deletion reports the edit itself, and keeps doing so until it is cancelled.
        is_deleting = name in self._store.operator.deletions and name not in self._settings.by_name
        if is_deleting or name in zone.records.shadowed:
            return
        # A new process has no earlier reading, but can tell that our records were replaced.
        is_edited = not all(
            matches_our_write(zone.records.rrsets.get(key), decisions.owned[key])
            for key in owned_keys
        )
        foreign_values = [
            value
            for key in keys
            if (rrset := zone.records.rrsets.get(key)) is not None
            and not matches_our_write(rrset, decisions.owned.get(key))
            and (is_edited or rrset != old_rrsets.get(key))
            for value in rrset.values
        ]
        if foreign_values and zone.writes.keys_in_flight().isdisjoint(keys):
            for key in owned_keys:
                decisions.set_owned(key, None)
            self._zones.changed.add(zone.name)
            self._listener.on_released_name_edited(name, foreign_values, now)


def _keys_at(name: str) -> list[RRsetKey]:
    return [RRsetKey(name, rtype) for rtype in MANAGED_RTYPES]
