"""The controller's view of the state store: what has been decided, and how much is durable.

This module builds the commits. The daemon stores them, and reports each result as an event.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Container, Iterable, Mapping, Set as AbstractSet
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeVar

from msgspec import UNSET

from dnslb.decide.events_and_actions import Action, Commit
from dnslb.decide.guard.withdrawal_guard import APPROVAL_TTL_S, WithdrawalGuard
from dnslb.decide.overrides.edits import OverrideEdit
from dnslb.decide.overrides.ledger import OverrideLedger
from dnslb.decide.state.abandoned_records import (
    is_abandoned,
    records_left_by_move,
    records_left_by_new_settings,
)
from dnslb.decide.state.name_reservations import NameReservations
from dnslb.decide.state.new_names import NewNames
from dnslb.decide.state.override_expiry import OverrideExpiryTracker
from dnslb.decide.state.record_attributes import RecordMetadata
from dnslb.decide.state.undeclared_names import UndeclaredNames
from dnslb.decide.zones.failure_backoff import RetryBackoff
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY, ZoneHolder
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RecordAttributes, RRset, RRsetKey
from dnslb.model.names import lookup_by_zone, plain_name
from dnslb.model.operator_commands import (
    Approve,
    ClearPauses,
    Command,
    CommandRecord,
    OperatorState,
    RemoveSettledEntries,
    RequestDeletion,
)
from dnslb.model.state.decision_settings import NO_PROVIDER, Settings
from dnslb.model.state.facts import Facts, RecordFacts
from dnslb.model.state.stored_state import (
    ActivateConfig,
    Checkpoint,
    ConfigDigests,
    Flaps,
    LbAddress,
    OwnedRRset,
    RecordDecisions,
    StateChange,
    StoredState,
)

_RETRY_DELAY_S_MIN = 1.0
_RETRY_DELAY_S_MAX = 60.0

# Each commit encodes all decisions, which is slow with thousands of zones. Commits that no DNS
# write is waiting for are therefore limited: to `_BACKGROUND_COMMITS_MAX` commits per
# `_BACKGROUND_WINDOW_S` seconds, and to 10% of the elapsed time.
_BACKGROUND_COMMITS_MAX = 8
_BACKGROUND_WINDOW_S = 2.0
_BACKGROUND_PAUSE_FACTOR = 10.0
_BACKGROUND_PAUSE_S_MAX = 10.0

# While more DNS writes are expected, pause between commits, so that committing takes at most 20% of
# the elapsed time.
_COMMIT_PAUSE_S_MIN = 0.05
_COMMIT_PAUSE_FACTOR = 5.0
_COMMIT_PAUSE_S_MAX = 2.0

FlapHistory = Iterable[tuple[LbAddress, Flaps]]
"""The flap history of each address that has one."""
_Value = TypeVar("_Value")


class WriteAheadState:
    """The state that must be stored before a DNS write is sent: the owned RRsets and the withdrawal
    guard.

    It is loaded from the store. On the leader, it then contains changes that are not stored yet.
    Each change increments ``version``, and a write waits until ``stored_version`` reaches its
    version (`safety.md` 4.5).

    Ownership of an RRset is valid for one location (``place``): a provider, server, account and
    owner id. If a zone's stored RRsets have a different location, the leader stops treating them as
    owned until `resolve_ownership` decides which of them it owns at the new location (`safety.md`
    3.8). A follower does not do this: what the leader stored is in DNS, even if the follower's
    configuration describes the location differently.
    """

    def __init__(self) -> None:
        self.guard = WithdrawalGuard()
        self._owned: dict[RRsetKey, OwnedRRset] = {}
        # The changes to ``_owned`` that have not been proposed to the store yet.
        self._owned_changes_by_key: dict[RRsetKey, OwnedRRset | None] = {}
        self._configured_settings = self._settings = Settings()
        # Where each zone's owned records were written (provider, server, account and owner id). The
        # key `ALL_ZONES_KEY` has the default.
        self._zone_locations: dict[str, str] = {}
        self._zone_location_changes: dict[str, str] = {}
        self._zone_holders: dict[str, ZoneHolder] = {}
        self._zone_holder_changes: dict[str, ZoneHolder | None] = {}
        # By zone, the RRsets whose ownership is in doubt, because they were written to a different
        # server or account, or under another owner id.
        self._unverified_by_zone: dict[str, dict[RRsetKey, OwnedRRset]] = {}
        self._guard_version = self.guard.version
        self.version = 0
        # Incremented when the set of owned names may have changed.
        self.names_revision = 0
        # The highest value of ``version`` whose decisions are durably stored.
        self.stored_version = 0
        # Incremented each time all decisions are replaced by the stored state.
        self.load_count = 0
        self.emptied_names: set[str] = set()
        """The names from which an owned RRset was removed during this process's lifetime."""
        self.metadata = RecordMetadata({})

    @property
    def owned(self) -> Mapping[RRsetKey, OwnedRRset]:
        return self._owned

    def owned_names(self) -> set[str]:
        """Return all names that have owned records, including those written to a previous server or
        account.
        """
        key_groups = (self._owned, *self._unverified_by_zone.values())
        return {key.name for keys in key_groups for key in keys}

    @property
    def settings(self) -> Settings:
        """The settings last passed to `use_locations`, with ``@provider`` suffixes on names as in
        the stored state.
        """
        return self._settings

    def load(
        self, checkpoint: Checkpoint, guard_age_s: float, now: Now, *, is_leader: bool
    ) -> None:
        """Replace all decisions with those in a stored checkpoint."""
        if checkpoint.places != self._zone_locations or checkpoint.naming != self._zone_holders:
            self._settings = self._settings.with_provider_naming(
                checkpoint.naming, checkpoint.places
            )
        self.load_count += 1
        self.emptied_names.update(key.name for key in self._owned.keys() - checkpoint.owned.keys())
        self._owned = dict(checkpoint.owned)
        self.metadata = RecordMetadata(self._owned)
        self._zone_locations = dict(checkpoint.places)
        self._zone_holders = dict(checkpoint.naming)
        self._unverified_by_zone = {}
        self.guard.restore(checkpoint.guard, guard_age_s, now)
        self._owned_changes_by_key.clear()
        self._zone_location_changes.clear()
        self._zone_holder_changes.clear()
        self._guard_version = self.guard.version
        self.stored_version = self.version
        self._set_aside_relocated_rrsets(is_leader)

    def use_locations(self, settings: Settings, *, is_leader: bool) -> None:
        """Use the provider, server, account and owner id from new settings.

        Records that were written under different values stop counting as owned, until
        `resolve_ownership` decides whether they still belong to dnslb.
        """
        if settings is self._configured_settings:
            return
        self._configured_settings = settings
        old_settings = self._settings
        self._settings = settings.with_provider_naming(self._zone_holders, self._zone_locations)
        if settings.providers == old_settings.providers:
            return
        for rrsets_by_key in self._unverified_by_zone.values():
            for key, owned_rrset in rrsets_by_key.items():
                self._owned.setdefault(key, owned_rrset)
            self.names_revision += 1
        self._unverified_by_zone = {}
        self._set_aside_relocated_rrsets(is_leader)

    @property
    def _default_location(self) -> str:
        """The default provider location (server, account and owner id); "" if there is
        no provider.
        """
        providers = self._settings.providers
        return self._settings.provider_of("").place or (providers[0].place if providers else "")

    def _location_of(self, zone: str) -> str:
        return self._settings.provider_of(zone).place

    def _set_aside_relocated_rrsets(self, is_leader: bool) -> None:
        """Stop treating RRsets as owned if they were written to a different server or account.

        The same applies to a different owner id. They are kept separately until `resolve_ownership`
        decides whether they are still ours.
        """
        if not (is_leader or self._settings.dry_run) or not self._may_have_relocated():
            return
        default = self._default_location
        naming = self._settings.naming
        previous_default = self._zone_locations.get(ALL_ZONES_KEY, "")
        locations_by_zone = {ALL_ZONES_KEY: default}
        old_holders = {} if naming else self._zone_holders
        old_locations = self._zone_locations | self._keep_records_left_by_move()
        for key, rrset in list(self._owned.items()):
            current_location = self._location_of(rrset.zone)
            # Older releases did not store where a record was written, so assume the current server
            # and account.
            location = old_locations.get(rrset.zone, previous_default) or current_location
            if is_abandoned(key.name, rrset.zone, location, self._settings):
                if location not in ("", default):
                    locations_by_zone[rrset.zone] = location
                continue
            holder = lookup_by_zone(plain_name(rrset.zone), old_holders) if old_holders else None
            if location != current_location and holder is not None and holder.is_final:
                # Stop owning this record. The zone had several named providers, and now has a
                # single one. The ownership marker had our owner id at each of them, so it cannot
                # show whether the remaining provider is the one that this record was written to.
                self._owned_changes_by_key[key] = None
                del self._owned[key]
                self.names_revision += 1
                continue
            if location not in ("", default):
                locations_by_zone[rrset.zone] = location
            if location != current_location:
                self._unverified_by_zone.setdefault(rrset.zone, {})[key] = self._owned.pop(key)
                self.names_revision += 1
        self._record_locations(locations_by_zone, dict(naming))

    def _may_have_relocated(self) -> bool:
        """Return whether the stored locations of the zones may differ from the configured ones."""
        default = self._default_location
        has_entries = self._owned or self._zone_locations or self._zone_holders
        if not default or not (has_entries or self._settings.naming):
            return False
        is_all_default = self._zone_locations == {ALL_ZONES_KEY: default} and not self._zone_holders
        return not is_all_default or self._settings.are_zones_partitioned

    def _keep_records_left_by_move(self) -> dict[str, str]:
        """Own the records at a zone's previous provider under its name; return their locations."""
        locations_by_zone = {}
        for key, rrset, location in list(
            records_left_by_move(
                self._owned, self._zone_locations, self._zone_holders, self._settings
            )
        ):
            self._own_at(key, rrset)
            locations_by_zone[rrset.zone] = location
        return locations_by_zone

    def _record_locations(self, locations: dict[str, str], naming: dict[str, ZoneHolder]) -> None:
        changes = dict.fromkeys(self._zone_locations.keys() - locations.keys(), "")
        changes |= _changed_entries(self._zone_locations, locations)
        holder_changes_by_zone: dict[str, ZoneHolder | None]
        holder_changes_by_zone = dict.fromkeys(self._zone_holders.keys() - naming.keys())
        holder_changes_by_zone |= _changed_entries(self._zone_holders, naming)
        if changes or holder_changes_by_zone:
            self._zone_locations, self._zone_holders = locations, naming
            self._zone_location_changes |= changes
            self._zone_holder_changes |= holder_changes_by_zone
            self.version += 1

    def _record_current_location(self, zone: str) -> None:
        if self._settings.provider_of(zone) is NO_PROVIDER:
            return  # Its records are still where they were written.
        current_location = self._location_of(zone)
        location = "" if current_location == self._default_location else current_location
        if self._zone_locations.get(zone, "") == location:
            return
        if location:
            self._zone_locations[zone] = location
        else:
            del self._zone_locations[zone]
        self._zone_location_changes[zone] = location
        self.version += 1

    def resend_missing_locations(self, state: Checkpoint) -> None:
        """Include in the next commit any zone locations that are missing from the stored state.

        A location is the server, account and owner id that a zone's records were written to.
        Locations can be missing because members on an older release drop these fields.
        """
        if state.places != self._zone_locations:
            missing_locations = _changed_entries(state.places, self._zone_locations)
            self._zone_location_changes = {**missing_locations, **self._zone_location_changes}
        holders_by_zone = _changed_entries(state.naming, self._zone_holders)
        self._zone_holder_changes = {**holders_by_zone, **self._zone_holder_changes}

    @property
    def zones_with_unknown_ownership(self) -> AbstractSet[str]:
        """The zones whose server, account or owner id changed, and whose records may no longer be
        ours.
        """
        return self._unverified_by_zone.keys()

    def relocated_rrsets(self, zone: str) -> Mapping[RRsetKey, OwnedRRset]:
        """Return the zone's RRsets that were owned at its previous server, account or owner id."""
        return self._unverified_by_zone.get(zone, {})

    def keep_abandoned_rrsets(self, zone: str) -> None:
        """Keep reporting the `relocated_rrsets` of a zone that has moved to another server."""
        locations = self._zone_locations
        location = locations.get(zone, self._default_location)
        # Those of a named provider that was replaced are already kept under its name.
        siblings = (z for z in locations if z != zone and plain_name(z) == plain_name(zone))
        if any(locations[sibling] == location for sibling in siblings):
            return
        rrsets = self.relocated_rrsets(zone)
        for key, rrset in records_left_by_new_settings(rrsets, location, self._settings):
            self._own_at(key, rrset)
            self._zone_locations[rrset.zone] = location
            self._zone_location_changes[rrset.zone] = location

    def _own_at(self, key: RRsetKey, rrset: OwnedRRset) -> None:
        """Own an RRset under a new key, without recording the current location for it."""
        self._owned[key] = rrset
        self._owned_changes_by_key[key] = rrset
        self.names_revision += 1
        self.version += 1

    def resolve_ownership(self, zone: str, owned_keys: AbstractSet[RRsetKey]) -> None:
        """Settle ownership after a zone's server, account or owner id has changed.

        Of the RRsets that were owned before, those in ``owned_keys`` are owned again, and the
        others are forgotten.
        """
        for key, owned_rrset in self._unverified_by_zone.pop(zone, {}).items():
            if key in self._owned:
                continue  # The RRset has meanwhile been recorded as owned in another zone.
            if key in owned_keys:
                self._owned[key] = owned_rrset
            else:
                self._owned_changes_by_key[key] = None
        self.names_revision += 1
        self._record_current_location(zone)

    def set_owned(self, key: RRsetKey, rrset: OwnedRRset | None) -> None:
        """Record an RRset as owned, or as no longer owned if None; the next commit stores this."""
        rrset = rrset and self.metadata.with_metadata(key, rrset)
        old_rrset = self._owned.get(key)
        if (
            rrset
            and old_rrset
            and old_rrset.created
            and not rrset.created
            and old_rrset.zone == rrset.zone
        ):
            rrset = replace(rrset, created=True)
        if old_rrset == rrset:
            return
        if rrset is None or key not in self._owned:
            self.names_revision += 1
        if rrset is None:
            ttl = self._owned.pop(key).ttl
            if key.name not in self._settings.by_name:
                self.metadata.record_released_addresses(key, ttl)
            self.emptied_names.add(key.name)
            self.metadata.forget(key)
        else:
            self._owned[key] = rrset
        self._owned_changes_by_key[key] = rrset
        if (default := self._default_location) and not (self._zone_locations or self._zone_holders):
            self._record_locations({ALL_ZONES_KEY: default}, {})
        if (
            rrset is not None
            and rrset.zone not in self._unverified_by_zone
            and self._zone_locations.get(rrset.zone, default) != self._location_of(rrset.zone)
        ):
            self._record_current_location(rrset.zone)
        self.version += 1

    def set_absent(self, key: RRsetKey) -> None:
        """Record that a managed RRset has no records.

        The RRset stays owned if an old TTL or attributes of its withdrawn records are remembered,
        so that they are stored. Otherwise the name's other RRsets store its withdrawn addresses.
        """
        owned_rrset = self._owned.get(key)
        if owned_rrset and (self.metadata.attributes(key) or key in self.metadata.old_ttls):
            self.set_owned(key, OwnedRRset(owned_rrset.zone, owned_rrset.ttl, ()))
        else:
            self._refresh_metadata(self.metadata.propagate_withdrawn(key, self._owned))
            self.set_owned(key, None)

    def store_attrs(
        self,
        rrsets: Iterable[RRset],
        proxied_names: AbstractSet[str],
        attributes_by_key: Mapping[RRsetKey, RecordAttributes],
    ) -> None:
        """Record which of the ``rrsets`` RRsets are proxied, and the attributes of records."""
        changed_keys = self.metadata.record_proxied_names(rrsets, proxied_names, self._owned)
        self._refresh_metadata((*changed_keys, *self.metadata.merge_attributes(attributes_by_key)))

    def remember_empty_sources(self, lb: LoadBalancer, published_addresses: Iterable[str]) -> None:
        """Record the discovery sources of ``lb`` that cannot be replacing a published address."""
        self._refresh_metadata(self.metadata.track_empty_sources(lb, published_addresses))

    def remember_paths(
        self, lb: LoadBalancer, passing: Container[str], unproven: Collection[str]
    ) -> None:
        """Record the paths with which the passing addresses of ``lb`` are checked."""
        self._refresh_metadata(self.metadata.record_paths(lb, passing, unproven))

    def _refresh_metadata(self, keys: Iterable[RRsetKey]) -> None:
        for key in keys:
            if (owned_rrset := self._owned.get(key)) is not None:
                self.set_owned(key, owned_rrset)

    def bump_version_if_guard_changed(self) -> None:
        """Increment ``version`` if the withdrawal guard's state has changed, so that the change
        gets stored.

        Call this after applying the withdrawal limit.
        """
        if self.guard.version != self._guard_version:
            self._guard_version = self.guard.version
            self.version += 1

    def pop_pending_decisions(self, flaps: Mapping[LbAddress, Flaps], now: Now) -> RecordDecisions:
        """Return one state store update with all decisions made since the previous call.

        If storing the update fails, pass it to `requeue_changes`.
        """
        self._refresh_metadata(self.metadata.assign_released_rrset(self._owned, now.wall))
        guard_state = self.guard.to_stored(flaps, now)
        record = RecordDecisions(
            dict(self._owned_changes_by_key),
            guard_state,
            dict(self._zone_location_changes),
            dict(self._zone_holder_changes),
        )
        self._owned_changes_by_key.clear()
        self._zone_location_changes.clear()
        self._zone_holder_changes.clear()
        return record

    def requeue_changes(self, record: RecordDecisions) -> None:
        """Queue the changes of a failed commit again, so that the next commit includes them."""
        for key, owned_rrset in record.owned.items():
            self._owned_changes_by_key.setdefault(key, owned_rrset)
        self._zone_location_changes = {**record.places, **self._zone_location_changes}
        self._zone_holder_changes = {**record.naming, **self._zone_holder_changes}


@dataclass(frozen=True, slots=True)
class AcceptedCommand:
    """A validated command: the state changes to commit, and the response once they are durable."""

    changes: tuple[StateChange, ...]
    sentence: str
    lbs: tuple[str, ...] = ()
    """The load balancers that the command affects."""
    addresses: tuple[str, ...] = ()
    """The addresses that the command affects."""
    names_to_forget: tuple[str, ...] = ()
    """The names that dnslb stops owning."""
    reread_zones: frozenset[str] = frozenset()
    """The zones that must be read from the provider again.

    A DNS name stands for the zone that contains it.
    """
    held_ids: tuple[str, ...] = ()
    """The held changes that the command approves or rejects."""
    record: CommandRecord | None = None
    """The entry for the command history, which is committed with ``changes``."""
    override_edit: OverrideEdit | None = None
    """What a drain, force or clear does to the override records; committed with ``changes``."""
    selected: tuple[tuple[str, str], ...] = ()
    """Each load balancer and address that a drain or force selects."""
    replacement: str = ""
    """The part of ``sentence`` that names the override that the command replaces, if any."""

    @property
    def changes_state(self) -> bool:
        """Whether the command must be committed before it takes effect."""
        return bool(self.changes or self.names_to_forget or self.record or self.override_edit)


class CommandResult(NamedTuple):
    """The outcome of committing an operator's command."""

    ticket: int
    command: Command
    accepted_command: AcceptedCommand
    error: str | None
    """Why the commit failed; None if it succeeded."""
    is_uncertain: bool = False
    """Whether the command may have been stored despite the error."""


class _PendingCommit(NamedTuple):
    """A commit of the controller's decisions that the state store has not confirmed yet."""

    ticket: int
    record: RecordDecisions
    version: int
    created_mono: float


class StoreClient:
    """Holds the last stored state, builds commits, and tracks them until they are durable.

    The store is not ready until `load`. After the lease is acquired it is *taking over*: it waits
    for any commit of decisions that is still in flight, and then adopts the stored decisions. Plans
    are made only when it `is_ready`.

    Each commit has a ticket, and ends in `on_committed` or `on_commit_failed`. There are four main
    kinds:

    - Decisions (`propose_decisions`): one at a time, batched, and retried with back-off.
    - Commands (`propose_command`): effective only once durable, and never retried.
    - The active configuration (`propose_configuration`): one at a time, with its own back-off.
    - Cleanup (`propose_cleanup`): removes expired or consumed entries, but never while a command is
      in flight.
    """

    def __init__(self) -> None:
        self.decisions = WriteAheadState()
        self.expiry = OverrideExpiryTracker()
        self.undeclared = UndeclaredNames(self.expiry)
        self.reservations = NameReservations(self.expiry)
        self._settings = Settings()
        self.overrides = OverrideLedger()
        self.is_loaded = False
        # Why the last commit failed, or None; only relevant on the lease holder.
        self.error: str | None = None
        self._state = StoredState()
        self.new_names = NewNames(self.decisions, lambda: self._state)
        self._snapshot_mono = 0.0
        self._last_proposal_mono = float("-inf")
        self._deferred_until_mono = float("-inf")
        # How many seconds the state store took to commit the controller's latest decisions.
        self._commit_duration_s = 0.0
        # A zone's ownership marker may be claimed only after the decisions up to this version
        # number are durably stored.
        self.awaited_version = 0
        self._flaps_by_lb_address: Mapping[LbAddress, Flaps] = {}
        self._is_taking_over = False
        self._last_ticket = 0
        self._pending_commit: _PendingCommit | None = None
        self._pending_commands: dict[int, tuple[int, Command, AcceptedCommand]] = {}
        self._release_snapshot_mono_by_ticket: dict[int, float] = {}
        self._pending_cleanup: tuple[int, RemoveSettledEntries] | None = None
        self._active_config_ticket: int | None = None
        self._active_config_backoff = RetryBackoff(_RETRY_DELAY_S_MIN, _RETRY_DELAY_S_MAX)
        self._commit_backoff = RetryBackoff(_RETRY_DELAY_S_MIN, _RETRY_DELAY_S_MAX)
        self._background_commits_mono: deque[float] = deque(maxlen=_BACKGROUND_COMMITS_MAX)
        # The ids of used approvals, and the names whose requested deletion is complete. Both still
        # have to be removed from the stored state.
        self._consumed_ids: set[str] = set()
        self._finished_deletions: set[str] = set()
        self._operator = self._state.operator

    @property
    def operator(self) -> OperatorState:
        """The overrides, pauses and approvals that are currently in effect.

        This can be ahead of the stored state in two ways: it omits approvals that a write has
        already used, and its overrides are those that the records cover in the current settings.
        """
        return self._operator

    @property
    def names_to_delete(self) -> set[str]:
        """The released names to delete, at an operator's request or after ``delete-after``."""
        return {*self._operator.deletions, *self.undeclared.due_by_name}

    @property
    def checkpoint(self) -> Checkpoint:
        """The checkpoint as last stored."""
        return self._state.checkpoint

    @property
    def facts(self) -> Facts:
        """The facts as last stored."""
        return self._state.facts

    @property
    def active_configuration(self) -> ConfigDigests:
        """The active configuration as last stored."""
        return self._state.checkpoint.precedent

    @property
    def may_delete_unused(self) -> bool:
        """Whether the stored checks and endpoints that our configuration does not use are obsolete.

        The active configuration, or a load balancer that is invalid here, may still need them.
        """
        local_digest, active_digest = self._settings.digest, self.active_configuration.digest
        return (not local_digest or active_digest in ("", local_digest)) and self._settings.is_valid

    def _set_state(self, state: StoredState) -> None:
        self._state = state
        self.new_names.forget_removed_marks()
        if not self.overrides.is_based_on(state):
            self.overrides.update(state, self._settings, self.decisions.owned_names())
        operator = state.operator
        if self.overrides.in_effect or operator.overrides:
            operator = replace(operator, overrides=self.overrides.in_effect)
        cleanup = RemoveSettledEntries(tuple(self._consumed_ids), tuple(self._finished_deletions))
        self._operator = cleanup.apply(operator) if cleanup != RemoveSettledEntries() else operator

    def load(self, state: StoredState, guard_age_s: float, now: Now, force: bool) -> None:
        """Use a state that was loaded from the state store.

        The in-memory decisions are replaced only on the first load or with ``force``, because on
        the leader they are newer than the stored ones.
        """
        self._set_state(state)
        self.expiry.start_timers(state.operator, now, is_first_load=not self.is_loaded)
        self.undeclared.load_tombstones(state.checkpoint.found, now)
        self.reservations.load(state.facts, now)
        self._snapshot_mono = now.mono - guard_age_s
        if force or not self.is_loaded:
            self._flaps_by_lb_address = state.checkpoint.guard.flaps
            self.decisions.load(state.checkpoint, guard_age_s, now, is_leader=not force)
            self._is_taking_over = False
        self.is_loaded = True

    def use_settings(self, settings: Settings) -> set[str]:
        """Match the overrides with the settings, and return the affected load balancers.

        Call this after the settings have changed, and after a state was loaded.
        """
        self._settings = settings
        old_overrides = set(self.overrides.in_effect.values())
        self.overrides.update(self._state, settings, self.decisions.owned_names())
        self._set_state(self._state)
        changed_overrides = old_overrides.symmetric_difference(self.overrides.in_effect.values())
        return {override.lb for override in changed_overrides}

    def guard_age_s(self, now: Now) -> float:
        """Return the seconds since the stored copy of the withdrawal guard's state was taken."""
        return now.mono - self._snapshot_mono

    def on_lease_acquired(self, now: Now) -> None:
        """Start taking over the state that the previous lease holder stored.

        If that was this instance and a commit is still in flight, the takeover waits for it.
        Failures under the previous lease are forgotten.
        """
        self.error = None
        self._commit_backoff.reset()
        self._is_taking_over = True
        self.finish_takeover(now)

    def finish_takeover(self, now: Now) -> bool:
        """If this instance has just become the leader, load the decisions that the previous leader
        stored.

        Returns whether they were loaded. Nothing happens while a commit of decisions is still in
        flight.
        """
        if not (self._is_taking_over and self.is_loaded and self._pending_commit is None):
            return False
        self._is_taking_over = False
        self.decisions.load(self._state.checkpoint, self.guard_age_s(now), now, is_leader=True)
        self._flaps_by_lb_address = self._state.checkpoint.guard.flaps
        return True

    @property
    def is_ready(self) -> bool:
        """Whether this instance has loaded the latest stored decisions, and so may start planning
        DNS changes.
        """
        return self.is_loaded and not self._is_taking_over

    def pop_flaps(self) -> Mapping[LbAddress, Flaps]:
        """Return the stored flap histories, so that the caller can restore them.

        Each is returned only once.
        """
        flaps_by_lb_address = self._flaps_by_lb_address
        if self.is_loaded:
            self._flaps_by_lb_address = {}
        return flaps_by_lb_address

    def owned_addresses(self, name: str) -> tuple[str, ...] | None:
        """Return the addresses that dnslb last wrote or adopted at ``name``; None if not owned."""
        owned_by_key, lb = self.decisions.owned, self._settings.by_name.get(name)
        rtypes = MANAGED_RTYPES if lb is None or lb.fault else lb.rtypes
        rrsets = [owned_by_key.get(RRsetKey(name, rtype)) for rtype in rtypes]
        if not any(rrsets):
            return None
        return tuple(value for rrset in rrsets if rrset is not None for value in rrset.values)

    def owned_ttl(self, name: str) -> tuple[int | None, bool]:
        """Return the stored TTL of our records at ``name``, and whether the provider raised it."""
        rrsets = (self.decisions.owned.get(RRsetKey(name, rtype)) for rtype in MANAGED_RTYPES)
        ttls = (
            (rrset.ttl, rrset.asked_ttl is not UNSET and rrset.asked_ttl < rrset.ttl)
            for rrset in rrsets
            if rrset is not None and rrset.newest
        )
        return max(ttls, default=(None, False))

    @property
    def has_pending_command(self) -> bool:
        """Whether the commit of an operator's command is in flight."""
        return bool(self._pending_commands)

    def propose_command(
        self, ticket: int, command: Command, accepted: AcceptedCommand, flaps: FlapHistory, now: Now
    ) -> Commit:
        """Return the commit that makes a command durable; the command has no effect until then.

        ``flaps`` is read only if the command releases a name.
        """
        changes = (*accepted.changes, accepted.record) if accepted.record else accepted.changes
        if accepted.override_edit is not None:
            changes = (*self.overrides.changes_for_command(accepted.override_edit), *changes)
        if accepted.names_to_forget:
            keys = [key for key in self.decisions.owned if key.name in accepted.names_to_forget]
            guard_state = self.decisions.guard.to_stored(dict(flaps), now)
            changes = (*changes, RecordDecisions(dict.fromkeys(keys), guard_state))
        commit = self.propose(*changes)
        if accepted.names_to_forget:
            self._release_snapshot_mono_by_ticket[commit.ticket] = now.mono
        for change in accepted.changes:
            if isinstance(change, Approve):
                self._consumed_ids.difference_update(a.held_id for a in change.approvals)
            elif isinstance(change, RequestDeletion):
                self._finished_deletions.discard(change.name)
        self._pending_commands[commit.ticket] = (ticket, command, accepted)
        return commit

    def propose(self, *changes: StateChange) -> Commit:
        """Return a commit with a new ticket, by which the caller tracks its result."""
        self._last_ticket += 1
        return Commit(self._last_ticket, changes)

    def propose_decisions(
        self, flaps: FlapHistory, now: Now, *, is_urgent: bool = True, expects_more: bool = False
    ) -> list[Commit]:
        """Return a commit of all decisions that are not stored yet.

        The result is empty if nothing changed, if another commit is in flight, or if back-off or
        batching delays the commit.

        ``is_urgent`` means that a DNS write is waiting for this commit, and ``expects_more`` that
        further writes are expected soon. ``flaps`` is read only if there is a commit.
        """
        decisions = self.decisions
        if self._pending_commit is not None or decisions.version == decisions.stored_version:
            return []
        if now.mono < self._commit_backoff.until_mono:
            return []
        if not is_urgent and self.awaited_version <= decisions.stored_version:
            if now.mono < self._batch_until_mono:
                return []
            self._background_commits_mono.append(now.mono)
        elif expects_more and now.mono < self._last_proposal_mono + self._commit_spacing_s:
            self._deferred_until_mono = self._last_proposal_mono + self._commit_spacing_s
            return []
        self._last_proposal_mono = now.mono
        record = decisions.pop_pending_decisions(dict(flaps), now)
        commit = self.propose(record)
        self._pending_commit = _PendingCommit(commit.ticket, record, decisions.version, now.mono)
        return [commit]

    @property
    def _commit_spacing_s(self) -> float:
        """The minimum time between two commits while more writes are expected."""
        pause_s = _COMMIT_PAUSE_FACTOR * self._commit_duration_s
        return min(max(_COMMIT_PAUSE_S_MIN, pause_s), _COMMIT_PAUSE_S_MAX)

    @property
    def _batch_until_mono(self) -> float:
        """The earliest time for the next commit that no write is waiting for."""
        pause_s = min(_BACKGROUND_PAUSE_FACTOR * self._commit_duration_s, _BACKGROUND_PAUSE_S_MAX)
        not_before_mono = self._last_proposal_mono + pause_s
        if len(self._background_commits_mono) < _BACKGROUND_COMMITS_MAX:
            return not_before_mono
        return max(not_before_mono, self._background_commits_mono[0] + _BACKGROUND_WINDOW_S)

    def can_store_configuration(self, now: Now) -> bool:
        """Return whether the back-off for storing the active configuration has ended."""
        return now.mono >= self._active_config_backoff.until_mono

    def propose_configuration(self, change: ActivateConfig | RecordFacts, now: Now) -> list[Commit]:
        """Return a commit of the active configuration or names, or [] if it has to wait.

        The configuration has its own commit because members on an older release cannot apply it. If
        the commit fails for that reason, failover decisions can still be stored.
        """
        if self._active_config_ticket is not None or not self.can_store_configuration(now):
            return []
        commit = self.propose(change)
        self._active_config_ticket = commit.ticket
        return [commit]

    def on_committed(self, ticket: int, state: StoredState, now: Now) -> CommandResult | None:
        """Record a successful commit, and return the result of its command, if it had one."""
        if self._pending_cleanup is not None and self._pending_cleanup[0] == ticket:
            self._consumed_ids.difference_update(self._pending_cleanup[1].held_ids)
            self._finished_deletions.difference_update(self._pending_cleanup[1].names)
            self._pending_cleanup = None
        if self._active_config_ticket == ticket:
            self._active_config_ticket = None
            self._active_config_backoff.reset()
        self._set_state(state)
        self.expiry.start_timers(state.operator, now, is_first_load=False)
        self.undeclared.load_tombstones(state.checkpoint.found, now)
        self.reservations.load(state.facts, now)
        self.error = None
        self._commit_backoff.reset()
        if self._pending_commit is not None and self._pending_commit.ticket == ticket:
            self.decisions.stored_version = self._pending_commit.version
            self.decisions.resend_missing_locations(state.checkpoint)
            self._snapshot_mono = self._pending_commit.created_mono
            self._commit_duration_s = now.mono - self._pending_commit.created_mono
            self._pending_commit = None
        self._snapshot_mono = self._release_snapshot_mono_by_ticket.pop(ticket, self._snapshot_mono)
        pending_command = self._pending_commands.pop(ticket, None)
        return None if pending_command is None else CommandResult(*pending_command, None)

    def on_commit_failed(
        self, ticket: int, error_message: str, now: Now, is_uncertain: bool = False
    ) -> CommandResult | None:
        """Record a failed commit, and return the result of the command that it carried, if any."""
        self._release_snapshot_mono_by_ticket.pop(ticket, None)
        if self._pending_commit is not None and self._pending_commit.ticket == ticket:
            self.decisions.requeue_changes(self._pending_commit.record)
            self._pending_commit = None
        if self._pending_cleanup is not None and self._pending_cleanup[0] == ticket:
            self._pending_cleanup = None
        if self._active_config_ticket == ticket:
            self._active_config_ticket = None
            self._active_config_backoff.record_failure(now.mono)
            return None
        self.error = error_message
        self._commit_backoff.record_failure(now.mono)
        entry = self._pending_commands.pop(ticket, None)
        return None if entry is None else CommandResult(*entry, error_message, is_uncertain)

    def mark_consumed(self, held_ids: Iterable[str] = (), names: Iterable[str] = ()) -> None:
        """Drop the approvals that have been used, and the deletion requests that have been carried
        out.

        They are removed from memory at once, and from the state store by the next
        `propose_cleanup`.
        """
        consumed_ids, deleted_names = set(held_ids), set(names)
        if consumed_ids or deleted_names:
            self._consumed_ids |= consumed_ids
            self._finished_deletions |= deleted_names
            self._set_state(self._state)

    def _can_clean_up(self, now: Now) -> bool:
        """Return whether `propose_cleanup` may commit now.

        It must wait for commands in flight, or it could undo one: for example, by removing an
        expired override that has just been renewed.
        """
        is_idle = self._pending_cleanup is None and not self._pending_commands
        return is_idle and now.mono >= self._commit_backoff.until_mono

    def propose_cleanup(self, lapsed_ids: Iterable[str], now: Now) -> list[Action]:
        """Return a housekeeping commit for the state store, or [] if none is needed now.

        The commit stores what the overrides newly cover, and removes the overrides,
        pauses, approvals and deletion requests that have expired or been carried out. It also
        removes the rejections in ``lapsed_ids``, whose changes are no longer held.
        """
        if not self._can_clean_up(now):
            return []
        decisions, operator = self.decisions, self._state.operator
        get_left_s = self.expiry.remaining_s
        changes = list(self.overrides.housekeeping(lambda record: get_left_s(record, now) == 0))
        if scopes := tuple(s for s, p in operator.pauses.items() if get_left_s(p, now) == 0):
            changes.append(ClearPauses(scopes))
        self._consumed_ids &= operator.approvals.keys() | operator.dropped.keys()
        self._finished_deletions &= operator.deletions.keys()
        ids = self._consumed_ids.union(lapsed_ids)
        approvals = operator.approvals.items()
        ids |= {i for i, approval in approvals if _is_approval_expired(approval.created_wall, now)}
        cleanup = RemoveSettledEntries(tuple(sorted(ids)), tuple(sorted(self._finished_deletions)))
        # A failed operator command is not retried, so nothing else may show that the state store
        # has recovered from an error. Commit an empty change to find out.
        must_probe = self.error is not None and decisions.version == decisions.stored_version
        if cleanup.held_ids or cleanup.names or must_probe:
            changes.append(cleanup)
        if not changes:
            return []
        commit = self.propose(*changes)
        self._pending_cleanup = (commit.ticket, cleanup)
        return [commit]

    def next_due_mono(self, now: Now) -> float | None:
        """Return when the next override, pause or approval expires, or a delayed commit is due.

        Only the lease holder needs this.
        """
        operator = self.operator
        waits = [self.expiry.remaining_s(override, now) for override in operator.overrides.values()]
        waits += [self.expiry.remaining_s(pause, now) for pause in operator.pauses.values()]
        waits += [a.created_wall + APPROVAL_TTL_S - now.wall for a in operator.approvals.values()]
        due_times = [now.mono + max(0.0, delay_s) for delay_s in waits if delay_s is not None]
        if not self._can_clean_up(now):
            due_times = []
        deadlines = (
            self._commit_backoff.until_mono,
            self._active_config_backoff.until_mono,
            self._batch_until_mono,
            self._deferred_until_mono,
            self.undeclared.next_due_mono,
            self.reservations.next_due_mono,
        )
        due_times += [deadline for deadline in deadlines if now.mono < deadline < float("inf")]
        return min(due_times, default=None)


def _changed_entries(old: Mapping[str, _Value], new: Mapping[str, _Value]) -> dict[str, _Value]:
    """Return the entries of ``new`` that are missing from ``old`` or differ from it."""
    return {key: value for key, value in new.items() if old.get(key) != value}


def _is_approval_expired(created_wall: float, now: Now) -> bool:
    """Return whether an approval has expired.

    One dated far in the future counts as expired too, so that it cannot become valid later.
    """
    return abs(now.wall - created_wall) >= APPROVAL_TTL_S
