"""Determines which records are still ours after a change of provider, server, account or owner.

With several providers, each provider's copy of a shared zone is a separate zone, such as
``example.org@inside``. It has its own marker, records and held changes, but the guard counts a
failure only once. A provider that is added later inherits the drains and force-downs. If a
provider's first read finds this process's own marker, it leaves the zone to the provider that wrote
that marker.

A zone's *location* is where dnslb wrote its records: the provider, server, directory, account, key
name and owner id. A different location may still be the same zone, because members can reach it in
different ways. `RelocatedOwnershipResolver` has the rules (`leadership.md` 3.8).

The marker's list of names does not prove ownership of the names that are configured or declared.
Without stored state, those are still unmanaged (`leadership.md` 3.9).
"""

from collections.abc import Iterable, Set as AbstractSet

from dnslb.decide.changes.record_diff import matches_our_write
from dnslb.decide.events_and_actions import MarkerRead, ReadMarker
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.writes.listeners import WriteListener
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.lease import UNOWNED_EPOCH
from dnslb.model.names import is_within
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.decision_settings import Settings


class RelocatedOwnershipResolver:
    """Decides whether dnslb still owns a zone's records after the zone's location has changed.

    A location (``place``) consists of the provider, server, account and owner id. It can change
    with a reload. It can also change with a new leader, because members can have their own keys,
    mount paths and server names.

    - If the zone's ownership marker at the new location already has our owner id, all records stay
      owned. The location is then the same server, a copy of it, or one that another of our
      instances writes to.
    - At a provider without markers, the records that are unchanged stay owned.
    - All other records become unmanaged (`leadership.md` 3.8).
    - If neither a marker nor an unchanged record shows that the server is the same, the records
      at the old one are reported until the operator releases them.

    The result is stored before this instance writes the marker, because from then on the marker has
    our owner id in any case.

    The marker also lists the managed names. With a new state directory, dnslb would not know the
    names that were removed from the configuration but still have records. It finds them in that
    list, reads their records, and treats them as released names again.
    """

    def __init__(self, zones: ZoneRegistry, store: StoreClient, listener: WriteListener) -> None:
        self._zones = zones
        self._store = store
        self._listener = listener
        # The zones whose ownership marker is being read.
        self._marker_reads_in_flight: set[str] = set()
        # For each zone whose records turned out not to be owned by dnslb, the version of the
        # decisions that records this. The zone's ownership marker may be written only after that
        # version is stored.
        self._not_owned_version_by_zone: dict[str, int] = {}
        # Maps each name that an ownership marker lists, but that is no longer configured, to its
        # zone. The entry is removed once the name's records have been read.
        self.zone_by_listed_name: dict[str, str] = {}

    @property
    def _settings(self) -> Settings:
        return self._store.decisions.settings

    def due_marker_reads(self, is_leader: bool, now: Now) -> list[ReadMarker]:
        """Return the actions that read the ownership markers of zones whose location has changed.

        Until a marker shows whether dnslb still owns the zone's records, nothing else is done in
        that zone.
        """
        decisions = self._store.decisions
        zones = self._zones
        # A dry run need not wait for a commit: it stores nothing and claims no marker.
        for name, version in list(self._not_owned_version_by_zone.items()):
            if decisions.stored_version >= version or not is_leader:
                del self._not_owned_version_by_zone[name]
                zones.zones_to_request.add(name)
        due_zones = []
        for name in zones.zones_to_request:
            if (zone := zones.by_name.get(name)) is None:
                continue
            is_owner_unknown = name in decisions.zones_with_unknown_ownership
            if not self._settings.provider_of(name).capabilities.marked:
                zone.marker.set_ownership_unknown(False)
                continue
            zone.marker.set_ownership_unknown(
                is_owner_unknown or name in self._not_owned_version_by_zone
            )
            is_reading = name in self._marker_reads_in_flight
            if is_owner_unknown and not is_reading and now.mono >= zone.errors.backoff_end_mono:
                due_zones.append(name)
        self._marker_reads_in_flight.update(due_zones)
        return [ReadMarker(name) for name in sorted(due_zones)]

    def record_marker(self, event: MarkerRead, now: Now) -> frozenset[str]:
        """Decide a zone's ownership from its marker, and return the names to evaluate again."""
        self._marker_reads_in_flight.discard(event.zone)
        zone = self._zones.by_name.get(event.zone)
        if zone is None or zone.name not in self._store.decisions.zones_with_unknown_ownership:
            return frozenset()
        if event.failure is not None:
            zone.errors.record_marker_failure(event.failure, now)
            self._zones.recheck_zone_after_refusal(zone.name, event.failure)
            self._listener.on_marker_failed(zone.name, event.failure, now, is_claim=False)
            return frozenset()
        zone.errors.clear_marker_failures()
        token = event.token
        set_aside_keys = self._store.decisions.relocated_rrsets(zone.name).keys()
        # A marker with `UNOWNED_EPOCH` does not prove that the records are ours, because an
        # operator can write one to any zone from the command line.
        is_own_marker = (
            token is not None
            and token.owner_id == self._settings.owner_id
            and token.epoch != UNOWNED_EPOCH
        )
        if token is None:
            self._store.decisions.keep_abandoned_rrsets(zone.name)
        self._resolve_ownership(zone, set_aside_keys if is_own_marker else frozenset(), now)
        if not is_own_marker:
            version = self._store.decisions.version
            self._not_owned_version_by_zone[zone.name] = self._store.awaited_version = version
        return self._zones.names_in(zone.name)

    def record_listed_names(self, zone: ZoneState, names: Iterable[str]) -> None:
        """Start tracking the names that the zone's previous ownership marker listed but that are
        not configured.

        This is done only if the stored state has no owned records in the zone, as after the state
        was lost. Otherwise, a listed name that is missing from the state was released on purpose.
        """
        zone_by_name = self._zones.name_zones
        unknown_names = (
            n for n in names if n not in self._settings.by_name and n not in zone_by_name
        )
        leftover_names = [name for name in unknown_names if is_within(name, zone.name)]
        owned_rrsets = self._store.decisions.owned.values()
        if leftover_names and all(rrset.zone != zone.name for rrset in owned_rrsets):
            for name in leftover_names:
                self.zone_by_listed_name[name] = zone.name
                self._zones.assign_name(name, zone.name)

    def record_reading(self, zone: ZoneState, now: Now) -> None:
        """Use the zone's newly read records to determine which of them dnslb owns.

        If the ownership marker lists a name that is no longer configured, that name's records are
        recorded as owned. If the provider has no markers, previously owned records stay owned only
        if they are unchanged.
        """
        capabilities = self._settings.provider_of(zone.name).capabilities
        decisions = self._store.decisions
        for name in [n for n, z in self.zone_by_listed_name.items() if z == zone.name]:
            if name in zone.records.names_read:
                del self.zone_by_listed_name[name]
                for key, rrset in zone.records.rrsets.items():
                    if key.name == name and name not in self._settings.by_name:
                        owned = OwnedRRset(zone.name, rrset.ttl, rrset.values, release="listed")
                        decisions.set_owned(key, owned)
        if zone.name not in decisions.zones_with_unknown_ownership or capabilities.marked:
            return
        set_aside_rrsets = decisions.relocated_rrsets(zone.name)
        visible_names = zone.records.names_read - zone.records.shadowed
        changed_keys = {
            key
            for key, owned in set_aside_rrsets.items()
            if key.name in visible_names
            and not matches_our_write(zone.records.rrsets.get(key), owned)
        }
        unchanged_keys = set_aside_rrsets.keys() - changed_keys
        # An absent RRset proves nothing. One that matches an unconfirmed write of ours does.
        has_proof = any(
            key in zone.records.rrsets for key in unchanged_keys if key.name in visible_names
        )
        if not has_proof:
            decisions.keep_abandoned_rrsets(zone.name)
        self._resolve_ownership(zone, unchanged_keys if has_proof else frozenset(), now)

    def _resolve_ownership(self, zone: ZoneState, keys: AbstractSet[RRsetKey], now: Now) -> None:
        """Keep the RRsets in ``keys`` as owned, forget the zone's others, and report any loss."""
        decisions = self._store.decisions
        set_aside_keys = decisions.relocated_rrsets(zone.name).keys()
        decisions.resolve_ownership(zone.name, keys)
        for name in {key.name for key in keys}:
            if name not in self._zones.name_zones:
                self._zones.assign_name(name, zone.name)
        if keys != set_aside_keys:
            self._listener.on_ownership_lost(zone.name, now, is_partial=bool(keys))
