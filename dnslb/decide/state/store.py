"""The controller's side of the state store: what is decided, and what of it is durable.

Makes the commits. The daemon does the storing, and reports the end of each.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Set as AbstractSet
from dataclasses import replace
from typing import NamedTuple

from msgspec import UNSET

from dnslb.decide.balancer import Balancer
from dnslb.decide.events import Action, Commit
from dnslb.decide.state.inherited_drains import inherited_overrides
from dnslb.decide.state.operator_commands import Accepted
from dnslb.decide.state.override_expiry import OrderEnds
from dnslb.decide.withdrawal_guard import APPROVAL_S_MAX, Guard
from dnslb.decide.zones.failure_backoff import Backoff
from dnslb.model.decision_settings import Settings
from dnslb.model.instant import Now
from dnslb.model.names import of_closest_zone, plain_name
from dnslb.model.operator_commands import (
    Approve,
    ClearOverrides,
    ClearPauses,
    Command,
    OperatorState,
    Override,
    RequestDeletion,
    SetOverrides,
    Settle,
)
from dnslb.model.records import RRsetKey
from dnslb.model.stored_state import (
    Checkpoint,
    Flaps,
    Member,
    Owned,
    Precedent,
    PutInForce,
    RecordDecisions,
    StateChange,
    StoredState,
)
from dnslb.model.zone_holder import PLACE_OF_ALL, stored_naming, with_naming

_RETRY_S = 1.0
_RETRY_S_MAX = 60.0

# Each record is encoded with all decisions, which takes long with thousands of zones. Those that no
# write waits for are limited to so many within so many seconds, and to a tenth of the time.
_NOT_AWAITED_MAX = 8
_NOT_AWAITED_S = 2.0
_NOT_AWAITED_REST = 10.0
_NOT_AWAITED_REST_S_MAX = 10.0

# While more writes are expected, records take a fifth of the time at most.
_APART_S = 0.05
_APART_REST = 5.0
_APART_S_MAX = 2.0


class Decisions:
    """What must be stored before a write is sent: our RRsets, and the guard's state.

    Loaded from the store; newer than the store while this instance holds the lease. Each change
    makes a new version, and a write waits until a commit of its version is durable (`safety.md`
    4.5).

    An RRset is ours at one place: provider, server, account and owner id. Each zone is written at
    the place of its provider. An instance that writes sets aside what was stored for another place,
    zone by zone, until `judge` says what of it holds here (`safety.md` 3.8). One that follows has
    nothing to judge: what the writer stored is in DNS, however that member spells the place.
    ``committed``: the newest version that is durable. ``loads``, ``names_revision``: grow when
    everything, or the set of owned names, is replaced.
    """

    def __init__(self) -> None:
        self.guard = Guard()
        self._owned: dict[RRsetKey, Owned] = {}
        self._changed: dict[RRsetKey, Owned | None] = {}
        self._configured = self._settings = Settings()
        self._places: dict[str, str] = {}
        self._places_changed: dict[str, str] = {}
        self._aside: dict[str, dict[RRsetKey, Owned]] = {}
        self._guard_version = self.guard.version
        self.version = 0
        self.names_revision = 0
        self.committed = 0
        self.loads = 0
        self.emptied: set[str] = set()
        """Names that lost an RRset of ours while this process ran."""
        self._proxied: set[str] = set()
        """Names whose records were behind the service's proxy when they were last read."""

    @property
    def owned(self) -> Mapping[RRsetKey, Owned]:
        return self._owned

    def names(self) -> set[str]:
        """Those with records of ours, also with records that are set aside."""
        return {key.name for keys in (self._owned, *self._aside.values()) for key in keys}

    @property
    def settings(self) -> Settings:
        """Those of `settle_at`, with the names by which these decisions know each provider."""
        return self._settings

    def load(self, checkpoint: Checkpoint, guard_age_s: float, now: Now, *, leads: bool) -> None:
        """Replaces everything by what is stored."""
        if checkpoint.places != self._places:
            self._settings = self._settings.named_by(checkpoint.places)
        self.loads += 1
        self.emptied.update(key.name for key in self._owned.keys() - checkpoint.owned.keys())
        self._owned = dict(checkpoint.owned)
        self._proxied = {key.name for key, one in self._owned.items() if one.proxied is True}
        self._places = dict(checkpoint.places)
        self._aside = {}
        self.guard.restore(checkpoint.guard, guard_age_s, now)
        self._changed.clear()
        self._places_changed.clear()
        self._guard_version = self.guard.version
        self.committed = self.version
        self._set_aside(leads)

    def settle_at(self, settings: Settings, *, leads: bool) -> None:
        """Uses the places of these providers from now on."""
        if settings is self._configured:
            return
        self._configured = settings
        before, self._settings = self._settings, settings.named_by(self._places)
        if settings.providers == before.providers:
            return
        for entries in self._aside.values():
            for key, owned in entries.items():
                self._owned.setdefault(key, owned)
            self.names_revision += 1
        self._aside = {}
        self._set_aside(leads)

    @property
    def _usual_place(self) -> str:
        """Of the zones that have no entry in ``_places``; "" if nothing is written."""
        providers = self._settings.providers
        return self._settings.provider_of("").place or (providers[0].place if providers else "")

    def _place_of(self, zone: str) -> str:
        return self._settings.provider_of(zone).place

    def _set_aside(self, leads: bool) -> None:
        usual = self._usual_place
        if not (leads or self._settings.dry_run):
            return
        naming = self._settings.naming
        if not usual or not (self._owned or self._places or naming):
            return
        if self._places == {PLACE_OF_ALL: usual} and not self._settings.are_zones_shared_out:
            return
        before = self._places.get(PLACE_OF_ALL, "")
        places = with_naming({PLACE_OF_ALL: usual}, naming)
        ended = {} if naming else stored_naming(self._places)
        for key, owned in list(self._owned.items()):
            here = self._place_of(owned.zone)
            # Older releases stored no places: their state belongs to the present one.
            place = self._places.get(owned.zone, before) or here
            holder = of_closest_zone(plain_name(owned.zone), ended) if ended else None
            if place != here and holder is not None and holder.is_final:
                # A provider without a table follows several: the marker names us at each of them.
                self._changed[key] = None
                del self._owned[key]
                self.names_revision += 1
                continue
            if place not in ("", usual):
                places[owned.zone] = place
            if place != here:
                self._aside.setdefault(owned.zone, {})[key] = self._owned.pop(key)
                self.names_revision += 1
        self._note_places(places)

    def _note_places(self, places: dict[str, str]) -> None:
        changed = dict.fromkeys(self._places.keys() - places.keys(), "")
        changed |= {zone: p for zone, p in places.items() if self._places.get(zone) != p}
        if changed:
            self._places = places
            self._places_changed |= changed
            self.version += 1

    def _note_present_place(self, zone: str) -> None:
        here = self._place_of(zone)
        place = "" if here == self._usual_place else here
        if self._places.get(zone, "") == place:
            return
        if place:
            self._places[zone] = place
        else:
            del self._places[zone]
        self._places_changed[zone] = place
        self.version += 1

    def compare_places(self, stored: Mapping[str, str]) -> None:
        """Members of an older release do not store places, so they are sent again with the next
        record."""
        if stored != self._places:
            missing = {zone: p for zone, p in self._places.items() if stored.get(zone) != p}
            self._places_changed = {**missing, **self._places_changed}

    @property
    def in_doubt(self) -> AbstractSet[str]:
        """Zones where it is not known yet whether our records of another place are ours here."""
        return self._aside.keys()

    def set_aside(self, zone: str) -> Mapping[RRsetKey, Owned]:
        """What was ours in this zone at another place."""
        return self._aside.get(zone, {})

    def judge(self, zone: str, ours: AbstractSet[RRsetKey]) -> None:
        """Of what was set aside for the zone, these RRsets are ours here, too. The others are
        forgotten."""
        for key, owned in self._aside.pop(zone, {}).items():
            if key in self._owned:
                continue  # It has been found in another zone meanwhile.
            if key in ours:
                self._owned[key] = owned
            else:
                self._changed[key] = None
        self.names_revision += 1
        self._note_present_place(zone)

    def remember(self, key: RRsetKey, owned: Owned | None) -> None:
        """Records that an RRset is ours (None: no longer), as of the next commit."""
        if owned is not None and (owned.proxied is True) != self.was_proxied(key.name):
            owned = replace(owned, proxied=self.was_proxied(key.name) or UNSET)
        if self._owned.get(key) == owned:
            return
        if owned is None or key not in self._owned:
            self.names_revision += 1
        if owned is None:
            self._owned.pop(key, None)
            self.emptied.add(key.name)
        else:
            self._owned[key] = owned
        self._changed[key] = owned
        if (usual := self._usual_place) and not self._places:
            self._note_places({PLACE_OF_ALL: usual})
        if (
            owned is not None
            and owned.zone not in self._aside
            and self._places.get(owned.zone, usual) != self._place_of(owned.zone)
        ):
            self._note_present_place(owned.zone)
        self.version += 1

    def was_proxied(self, name: str) -> bool:
        """Return whether the name was behind the service's proxy when it last had records."""
        return name in self._proxied

    def note_proxied(self, present: Iterable[RRsetKey], proxied: AbstractSet[str]) -> None:
        """Store which names of the ``present`` RRsets are proxied. Other names keep the setting."""
        if not (proxied or self._proxied):
            return
        names = {key.name for key in present}
        changed = sorted(name for name in names if (name in proxied) != self.was_proxied(name))
        self._proxied.symmetric_difference_update(changed)
        for key in (RRsetKey(name, rtype) for name in changed for rtype in ("A", "AAAA")):
            self.remember(key, self._owned.get(key))

    def note_charges(self) -> None:
        """Call after the guard judged: new charges or episodes make a new version."""
        if self.guard.version != self._guard_version:
            self._guard_version = self.guard.version
            self.version += 1

    def to_record(self, flaps: Mapping[Member, Flaps], now: Now) -> RecordDecisions:
        """All changes that were not proposed to the store yet. Call `retry` if that fails."""
        guard = self.guard.to_memory(flaps, now)
        record = RecordDecisions(dict(self._changed), guard, dict(self._places_changed))
        self._changed.clear()
        self._places_changed.clear()
        return record

    def retry(self, record: RecordDecisions) -> None:
        """A commit failed: its changes are proposed again with the next one."""
        for key, owned in record.owned.items():
            self._changed.setdefault(key, owned)
        self._places_changed = {**record.places, **self._places_changed}


class CommandResult(NamedTuple):
    """The commit of a command has ended. ``error``: why it is not in force or, if ``uncertain``,
    why that is unknown."""

    ticket: int
    command: Command
    accepted: Accepted
    error: str | None
    uncertain: bool = False


class _Proposed(NamedTuple):
    """A record that waits to become durable, its version, and when it was composed."""

    ticket: int
    record: RecordDecisions
    version: int
    composed_mono: float


class Store:
    """``error``: why the last commit failed, or None; matters to the lease holder only.
    ``awaited_version``: of the decisions that must be durable before a marker is taken."""

    def __init__(self) -> None:
        self.decisions = Decisions()
        self.ends = OrderEnds()
        self._settings = Settings()
        self._inherited: tuple[Override, ...] = ()
        self.loaded = False
        self.error: str | None = None
        self._state = StoredState()
        self._composed_mono = 0.0
        self._proposed_mono = float("-inf")
        self._put_off_until_mono = float("-inf")
        self._took_s = 0.0
        self.awaited_version = 0
        self._flaps: Mapping[Member, Flaps] = {}
        self._taking_over = False
        self._tickets = 0
        self._record: _Proposed | None = None
        self._commands: dict[int, tuple[int, Command, Accepted]] = {}
        self._releases_composed_mono: dict[int, float] = {}
        self._upkeep: tuple[int, Settle] | None = None
        self._precedent: int | None = None
        self._precedent_backoff = Backoff(_RETRY_S, _RETRY_S_MAX)
        self._backoff = Backoff(_RETRY_S, _RETRY_S_MAX)
        self._not_awaited: deque[float] = deque(maxlen=_NOT_AWAITED_MAX)
        self._spent_ids: set[str] = set()
        self._spent_names: set[str] = set()
        self._operator = self._state.operator

    @property
    def operator(self) -> OperatorState:
        """Return the operators' decisions that are in effect.

        Two things count before they are stored: an approval that a write has used up is gone, and
        a provider that was added has the overrides that it inherits."""
        return self._operator

    @property
    def checkpoint(self) -> Checkpoint:
        """As it is stored."""
        return self._state.checkpoint

    @property
    def precedent(self) -> Precedent:
        """The configuration that is in force."""
        return self._state.checkpoint.precedent

    def _set_state(self, state: StoredState) -> None:
        before, self._state = self._state, state
        old, new = before.operator.overrides, state.operator.overrides
        if new is not old and new != old:
            self._inherit()
        operator = state.operator
        if self._inherited:
            operator = SetOverrides(self._inherited).apply(operator)
        spent = Settle(tuple(self._spent_ids), tuple(self._spent_names))
        self._operator = spent.apply(operator) if spent != Settle() else operator

    def _inherit(self) -> None:
        overrides = self._state.operator.overrides
        self._inherited = ()
        if overrides:
            self._inherited = inherited_overrides(overrides, self._settings, self.decisions.names())

    def load(self, state: StoredState, guard_age_s: float, now: Now, force: bool) -> None:
        """Adopts the stored state. ``force``: also the decisions, which a lease holder knows better
        than the store."""
        self._set_state(state)
        self.ends.adopt(state.operator, now, first=not self.loaded)
        self._composed_mono = now.mono - guard_age_s
        if force or not self.loaded:
            self._flaps = state.checkpoint.guard.flaps
            self.decisions.load(state.checkpoint, guard_age_s, now, leads=not force)
            self._taking_over = False
        self.loaded = True

    def use_settings(self, settings: Settings) -> set[str]:
        """Work out which overrides the configured providers inherit.

        Call it after the settings have changed and after a state was loaded. Returns the load
        balancers that are affected."""
        before, self._settings = self._inherited, settings
        self._inherit()
        self._set_state(self._state)
        return {override.lb for override in set(before).symmetric_difference(self._inherited)}

    def guard_age_s(self, now: Now) -> float:
        """How long ago the guard memory of the stored state was composed."""
        return now.mono - self._composed_mono

    def on_lease_acquired(self, now: Now) -> None:
        """Continues with what the previous lease holder stored. If that was this instance, and a
        commit is still under way, its end is awaited first. Failures under the older lease do not
        count."""
        self.error = None
        self._backoff.end()
        self._taking_over = True
        self.finish_takeover(now)

    def finish_takeover(self, now: Now) -> bool:
        """Adopts the stored decisions, if that is still to be done and no commit is under way."""
        if not (self._taking_over and self.loaded and self._record is None):
            return False
        self._taking_over = False
        self.decisions.load(self._state.checkpoint, self.guard_age_s(now), now, leads=True)
        self._flaps = self._state.checkpoint.guard.flaps
        return True

    @property
    def is_ready(self) -> bool:
        """Whether plans may be made: the stored decisions are known."""
        return self.loaded and not self._taking_over

    def pop_flaps(self) -> Mapping[Member, Flaps]:
        """Stored flaps that no damper has restored yet."""
        flaps = self._flaps
        if self.loaded:
            self._flaps = {}
        return flaps

    def remembered(self, name: str) -> tuple[str, ...] | None:
        """The addresses that we last left at ``name``; None when it was never ours."""
        owned = self.decisions.owned
        mine = [owned.get(RRsetKey(name, rtype)) for rtype in ("A", "AAAA")]
        if mine == [None, None]:
            return None
        return tuple(value for one in mine if one is not None for value in one.values)

    def remembered_ttl(self, name: str) -> tuple[int | None, bool]:
        """Return the TTL that we last left at ``name``, and whether the provider raised it."""
        found = (self.decisions.owned.get(RRsetKey(name, rtype)) for rtype in ("A", "AAAA"))
        ttls = (
            (one.ttl, one.asked_ttl is not UNSET and one.asked_ttl < one.ttl)
            for one in found
            if one is not None and one.newest
        )
        return max(ttls, default=(None, False))

    def propose_command(
        self,
        ticket: int,
        command: Command,
        accepted: Accepted,
        flapped: Iterable[Balancer],
        now: Now,
    ) -> Commit:
        """Return the commit that makes a command durable. It has no effect before that ends.

        ``flapped``: as in `propose_record`."""
        changes = accepted.changes
        if self._inherited and self._upkeep is None and not self._commands:
            # Otherwise an inherited override that this command clears would be inherited again.
            changes = (SetOverrides(self._inherited), *changes)
        if accepted.forget:
            keys = [key for key in self.decisions.owned if key.name in accepted.forget]
            guard = self.decisions.guard.to_memory(_flaps_of(flapped, now), now)
            changes = (*changes, RecordDecisions(dict.fromkeys(keys), guard))
        commit = self._commit(changes)
        if accepted.forget:
            self._releases_composed_mono[commit.ticket] = now.mono
        for change in accepted.changes:
            if isinstance(change, Approve):
                self._spent_ids.difference_update(a.held_id for a in change.approvals)
            elif isinstance(change, RequestDeletion):
                self._spent_names.discard(change.name)
        self._commands[commit.ticket] = (ticket, command, accepted)
        return commit

    def _commit(self, changes: tuple[StateChange, ...]) -> Commit:
        self._tickets += 1
        return Commit(self._tickets, changes)

    def propose_alone(self, change: StateChange) -> Commit:
        """A commit whose end concerns nobody but the caller."""
        return self._commit((change,))

    def propose_record(
        self, balancers: Iterable[Balancer], now: Now, *, awaited: bool = True, more: bool = False
    ) -> Commit | None:
        """A commit of all decisions not yet durable; None when there is nothing, one is under
        way, or the last one failed a moment ago. ``awaited``: a write waits for it; ``more``: it
        can wait a moment for more of them. ``balancers``: those that may have flaps."""
        decisions = self.decisions
        if self._record is not None or decisions.version == decisions.committed:
            return None
        if now.mono < self._backoff.until_mono:
            return None
        if not awaited and self.awaited_version <= decisions.committed:
            if now.mono < self._gather_until_mono:
                return None
            self._not_awaited.append(now.mono)
        elif more and now.mono < self._proposed_mono + self._apart_s:
            self._put_off_until_mono = self._proposed_mono + self._apart_s
            return None
        self._proposed_mono = now.mono
        record = decisions.to_record(_flaps_of(balancers, now), now)
        commit = self._commit((record,))
        self._record = _Proposed(commit.ticket, record, decisions.version, now.mono)
        return commit

    @property
    def _apart_s(self) -> float:
        return min(max(_APART_S, _APART_REST * self._took_s), _APART_S_MAX)

    @property
    def _gather_until_mono(self) -> float:
        """Before this instant nothing is recorded that no write waits for."""
        rest_s = min(_NOT_AWAITED_REST * self._took_s, _NOT_AWAITED_REST_S_MAX)
        rested_mono = self._proposed_mono + rest_s
        if len(self._not_awaited) < _NOT_AWAITED_MAX:
            return rested_mono
        return max(rested_mono, self._not_awaited[0] + _NOT_AWAITED_S)

    def can_put_in_force(self, now: Now) -> bool:
        """Whether that did not fail a moment ago."""
        return now.mono >= self._precedent_backoff.until_mono

    def propose_precedent(self, due: Precedent | None, now: Now) -> Commit | None:
        """A commit of the configuration that is to be in force; as `propose_record`. It is
        separate, because members of an older release do not understand it, and then only this one
        fails."""
        if due is None or self._precedent is not None or not self.can_put_in_force(now):
            return None
        commit = self._commit((PutInForce(due),))
        self._precedent = commit.ticket
        return commit

    def committed(self, ticket: int, state: StoredState, now: Now) -> CommandResult | None:
        """Returns the command that waits for this commit, if any."""
        if self._upkeep is not None and self._upkeep[0] == ticket:
            self._spent_ids.difference_update(self._upkeep[1].held_ids)
            self._spent_names.difference_update(self._upkeep[1].names)
            self._upkeep = None
        if self._precedent == ticket:
            self._precedent = None
            self._precedent_backoff.end()
        self._set_state(state)
        self.ends.adopt(state.operator, now, first=False)
        self.error = None
        self._backoff.end()
        if self._record is not None and self._record.ticket == ticket:
            self.decisions.committed = self._record.version
            self.decisions.compare_places(state.checkpoint.places)
            self._composed_mono = self._record.composed_mono
            self._took_s = now.mono - self._record.composed_mono
            self._record = None
        self._composed_mono = self._releases_composed_mono.pop(ticket, self._composed_mono)
        waiting = self._commands.pop(ticket, None)
        return None if waiting is None else CommandResult(*waiting, None)

    def failed(
        self, ticket: int, sentence: str, now: Now, uncertain: bool = False
    ) -> CommandResult | None:
        self._releases_composed_mono.pop(ticket, None)
        if self._record is not None and self._record.ticket == ticket:
            self.decisions.retry(self._record.record)
            self._record = None
        if self._upkeep is not None and self._upkeep[0] == ticket:
            self._upkeep = None
        if self._precedent == ticket:
            self._precedent = None
            self._precedent_backoff.failed(now.mono)
            return None
        self.error = sentence
        self._backoff.failed(now.mono)
        waiting = self._commands.pop(ticket, None)
        return None if waiting is None else CommandResult(*waiting, sentence, uncertain)

    def settle(self, held_ids: Iterable[str] = (), names: Iterable[str] = ()) -> None:
        """Removes approvals that were used up, and deletions that are done: at once here, and in
        the store with the next `upkeep`."""
        ids, done = set(held_ids), set(names)
        if ids or done:
            self._spent_ids |= ids
            self._spent_names |= done
            self._set_state(self._state)

    def _can_keep_up(self, now: Now) -> bool:
        """Return whether `upkeep` may commit now.

        It waits for commands: stored after one, it would undo it, for example by removing an
        override that expired and has just been renewed."""
        return self._upkeep is None and not self._commands and now.mono >= self._backoff.until_mono

    def upkeep(self, lapsed: Iterable[str], now: Now) -> list[Action]:
        """Commit inherited overrides, and the removal of decisions that have expired or are done.

        ``lapsed``: the ids of rejected changes that are not held any more."""
        if not self._can_keep_up(now):
            return []
        decisions, operator = self.decisions, self._state.operator
        changes: list[StateChange] = []
        if self._inherited:
            changes.append(SetOverrides(self._inherited))
        left_s = self.ends.left_s
        if keys := tuple(k for k, o in self._operator.overrides.items() if left_s(o, now) == 0):
            changes.append(ClearOverrides(keys))
        if scopes := tuple(s for s, p in operator.pauses.items() if left_s(p, now) == 0):
            changes.append(ClearPauses(scopes))
        self._spent_ids &= operator.approvals.keys() | operator.dropped.keys()
        self._spent_names &= operator.deletions.keys()
        ids = self._spent_ids.union(lapsed)
        ids |= {i for i, a in operator.approvals.items() if _is_stale(a.created_wall, now)}
        settled = Settle(tuple(sorted(ids)), tuple(sorted(self._spent_names)))
        # A failed command is not retried, so an empty change finds out when the store works again.
        must_probe = self.error is not None and decisions.version == decisions.committed
        if settled.held_ids or settled.names or must_probe:
            changes.append(settled)
        if not changes:
            return []
        commit = self._commit(tuple(changes))
        self._upkeep = (commit.ticket, settled)
        return [commit]

    def next_due(self, now: Now) -> float | None:
        """When an override, pause or approval ends, or a failed commit is tried again. Only the
        lease holder needs it."""
        operator = self.operator
        left = [self.ends.left_s(order, now) for order in operator.overrides.values()]
        left += [self.ends.left_s(order, now) for order in operator.pauses.values()]
        left += [a.created_wall + APPROVAL_S_MAX - now.wall for a in operator.approvals.values()]
        due = [now.mono + max(0.0, left_s) for left_s in left if left_s is not None]
        if not self._can_keep_up(now):
            due = []
        waits = (
            self._backoff.until_mono,
            self._precedent_backoff.until_mono,
            self._gather_until_mono,
            self._put_off_until_mono,
        )
        due += [at for at in waits if at > now.mono]
        return min(due, default=None)


def _flaps_of(balancers: Iterable[Balancer], now: Now) -> dict[Member, Flaps]:
    return {
        (balancer.lb.name, address): remembered
        for balancer in balancers
        for address, damper in balancer.dampers.items()
        if (remembered := damper.to_flaps(now.mono)) is not None
    }


def _is_stale(created_wall: float, now: Now) -> bool:
    """Also if the clock was ahead then, so that the approval does not count once more later."""
    return abs(now.wall - created_wall) >= APPROVAL_S_MAX
