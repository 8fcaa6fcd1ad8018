"""The replicated state: its commands as bytes, the state machine, and the store built on both.

Members that apply the same commands hold the same state. No monotonic instant is in it (`safety.md`
5.6): a command carries its proposer's wall clock, and each member works out ages.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import islice

import msgspec
import trio

from dnslb.election import state_codec
from dnslb.election.raft.core import ProposalResult
from dnslb.election.raft.log import COMMAND_BYTES_MAX
from dnslb.election.raft.node import RaftNode, await_outcome
from dnslb.election.raft.state_diff import DecisionStep, diff_decisions
from dnslb.election.state_codec import Saved
from dnslb.errors import CommandRefused, InvalidValue, StoreError, StoreUncertain
from dnslb.model.operator_commands import (
    Approve,
    ClearOverrides,
    ClearPauses,
    Drop,
    RequestDeletion,
    SetOverrides,
    SetPause,
    Settle,
)
from dnslb.model.stored_state import (
    GuardMemory,
    PutInForce,
    RecordDecisions,
    RecordFound,
    RecordIncidents,
    RecordWays,
    StateChange,
    StoredState,
)
from dnslb.net.clock import Clock
from dnslb.ports import PublishState

COMMAND_VERSION = 5
"""The newest command version. Raise it with every new kind or field, and enter that in `_since`: a
leader proposes only what all members have announced that they understand (`safety.md` 5.5)."""
PLAIN_ADDRESSES_SINCE = 5
"""What is learned of them is sent as endpoints that were found, which version 4 has. So members can
go back to a release that knows no plain addresses."""


@dataclass(frozen=True, slots=True)
class RecordMarkers:
    """The markers of these zones have held a token of this cluster, so they are known as ours."""

    zones: tuple[str, ...]


class CommandPart(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of a command that is too long for one entry. The parts follow each other in the log,
    and the last one (``number`` = ``count``) applies the command."""

    number: int
    count: int
    data: bytes


ReplicatedChange = StateChange | RecordMarkers | DecisionStep | CommandPart

_KINDS: dict[str, type[ReplicatedChange]] = {
    "approve": Approve,
    "clear-overrides": ClearOverrides,
    "clear-pauses": ClearPauses,
    "decided": DecisionStep,
    "decisions": RecordDecisions,
    "deletion": RequestDeletion,
    "drop": Drop,
    "incidents": RecordIncidents,
    "found": RecordFound,
    "markers": RecordMarkers,
    "overrides": SetOverrides,
    "part": CommandPart,
    "pause": SetPause,
    "put-in-force": PutInForce,
    "settle": Settle,
}
DELTA_SINCE = 4
"""The command version from which on decisions carry places and losses and are recorded as
differences, and long commands are split. Version 3, which no release has, lacks some fields of
these."""
KNOWN_TO_ALL = 2
"""Every release knows the command versions up to this one. So a member that was only just added
keeps no leader from storing by which configuration it decides."""
_SINCE = {
    "decided": DELTA_SINCE,
    "found": DELTA_SINCE,
    "incidents": DELTA_SINCE,
    "part": DELTA_SINCE,
    "put-in-force": 2,
}
"""The command version that introduced each kind; 1 for all others."""
PART_BYTES_MAX = 256 * 1024
_NAMES = {kind: name for name, kind in _KINDS.items()}
_encode = msgspec.msgpack.Encoder().encode
_decoders = {name: msgspec.msgpack.Decoder(kind).decode for name, kind in _KINDS.items()}


class _Command(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    by: str
    wall: float
    changes: list[tuple[str, msgspec.Raw]]


class _Snapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """``parts``: of a command that is not complete yet. ``language``, ``anchor_age_s``: as in
    `DecisionMachine`."""

    saved: bytes
    marked: list[str]
    language: int = 1
    parts: tuple[CommandPart, ...] = ()
    anchor_age_s: float = 0.0


_command = msgspec.msgpack.Decoder(_Command).decode
_snapshot = msgspec.msgpack.Decoder(_Snapshot).decode


def _to_known_kinds(changes: tuple[ReplicatedChange, ...]) -> tuple[ReplicatedChange, ...]:
    return tuple(
        RecordFound(state_codec.to_found(one.ways)) if isinstance(one, RecordWays) else one
        for one in changes
    )


def _from_known_kinds(change: ReplicatedChange) -> tuple[ReplicatedChange, ...]:
    """Undoes `_to_known_kinds`. A leader of an older release may forget places of both kinds at
    once."""
    if not isinstance(change, RecordFound) or not (ways := state_codec.to_ways(change.found)):
        return (change,)
    gone = state_codec.to_found(ways)
    found = {place: there for place, there in change.found.items() if place not in gone}
    return (*([RecordFound(found)] if found else []), RecordWays(ways))


def version_needed(changes: tuple[ReplicatedChange, ...]) -> int:
    """The oldest command version that has all of these changes."""
    return max(map(_since, changes), default=1)


def _since(change: ReplicatedChange) -> int:
    if isinstance(change, RecordDecisions) and (
        change.places or change.guard.lost or change.guard.kept_out
    ):
        return DELTA_SINCE
    (sent,) = _to_known_kinds((change,))
    return _SINCE.get(_NAMES[type(sent)], 1)


def without_new_fields(changes: tuple[ReplicatedChange, ...]) -> tuple[ReplicatedChange, ...]:
    """For members older than `DELTA_SINCE`: decisions must not wait until these are upgraded."""
    return tuple(
        replace(one, places={}, guard=replace(one.guard, lost={}, kept_out=frozenset()))
        if isinstance(one, RecordDecisions)
        else one
        for one in changes
    )


def commands_for_older_members(
    changes: tuple[ReplicatedChange, ...],
) -> Iterator[tuple[ReplicatedChange, ...]]:
    """As `without_new_fields`, in commands that are short enough. Each holds all of the guard's
    memory, since older members know no other way. If that alone is too long, it goes without the
    flaps, and without the number of addresses per load balancer: only the total matters."""
    plain = without_new_fields(changes)
    record = plain[0]
    if len(plain) > 1 or not isinstance(record, RecordDecisions) or _is_short(record):
        yield plain
        return
    guard = record.guard
    if not _is_short(guard, leaves=_ROOM):
        guard = replace(guard, flaps={})
    if guard.window and not _is_short(guard, leaves=_ROOM):
        total = {"": sum(guard.window.base.values())}
        guard = replace(guard, window=replace(guard.window, base=total))
    waiting = [dict(record.owned)]
    while waiting:
        owned = waiting.pop()
        one = replace(record, owned=owned, guard=guard)
        if len(owned) < 2 or _is_short(one):
            yield (one,)
        else:
            rows = iter(owned.items())
            waiting += [dict(islice(rows, len(owned) // 2)), dict(rows)]


_ROOM = COMMAND_BYTES_MAX // 4
"""Left for the owned records beside the guard's memory."""


def _is_short(value: RecordDecisions | GuardMemory, leaves: int = 1024) -> bool:
    return len(_encode(value)) <= COMMAND_BYTES_MAX - leaves


def to_bytes(changes: tuple[ReplicatedChange, ...], *, by: str, wall: float) -> bytes:
    """``by``: the proposer's nonce. Raises `StoreError` if the result would not decode to the
    same."""
    try:
        sent = _to_known_kinds(changes)
        listed = [(_NAMES[type(one)], msgspec.Raw(_encode(one))) for one in sent]
        data = _encode(_Command(by, wall, listed))
        if from_bytes(data)[2] != changes:
            raise StoreError("The change cannot be replicated: it would not be read back the same.")
    except (InvalidValue, msgspec.MsgspecError, TypeError, ValueError, OverflowError) as e:
        raise StoreError(f"The change cannot be replicated: {e}.") from e
    return data


def split_command(data: bytes, *, by: str, wall: float) -> tuple[bytes, ...]:
    """Splits a command that is too long for one log entry."""
    if len(data) <= PART_BYTES_MAX:
        return (data,)
    pieces = [data[at : at + PART_BYTES_MAX] for at in range(0, len(data), PART_BYTES_MAX)]
    parts = (CommandPart(number, len(pieces), piece) for number, piece in enumerate(pieces, 1))
    return tuple(_encode(_Command(by, wall, [("part", msgspec.Raw(_encode(p)))])) for p in parts)


def from_bytes(data: bytes) -> tuple[str, float, tuple[ReplicatedChange, ...]]:
    """The proposer's nonce, its wall clock, and the changes. Raises `InvalidValue`."""
    try:
        command = _command(data)
        sent = [_decoders[name](bytes(raw)) for name, raw in command.changes]
        changes = tuple(one for change in sent for one in _from_known_kinds(change))
    except (msgspec.MsgspecError, ValueError, KeyError, RecursionError) as e:
        raise InvalidValue(f"this is no command of version {COMMAND_VERSION}: {e}") from e
    return command.by, command.wall, changes


class DecisionMachine:
    """The state machine (`core.StateMachine`).

    ``version`` counts changes of the state, ``composed`` changes of the guard's memory. That was
    composed when its proposer's wall clock showed ``composed_wall``, and its ages are those of
    ``anchor_age_s`` before (`decision_changes`). ``by``: who proposed the newest change, "" for a
    snapshot. ``marked``: zones whose markers are ours. ``language``: the newest command version
    that was ever used. All members knew it then, and each that was added since had to."""

    def __init__(self) -> None:
        self.state = StoredState()
        self.marked: frozenset[str] = frozenset()
        self.language = 1
        self.version = 0
        self.by = ""
        self.composed = 0
        self.composed_wall = 0.0
        self.anchor_age_s = 0.0
        self._parts: tuple[CommandPart, ...] = ()

    def apply(self, index: int, data: bytes) -> StoredState:
        """Applies all of a command or nothing. If another command follows an incomplete split one,
        its proposer was cut off, and its parts are dropped."""
        before, self._parts = self._parts, ()
        by, wall, changes = from_bytes(data)
        if len(changes) == 1 and isinstance(part := changes[0], CommandPart):
            self.language = max(self.language, version_needed(changes))
            parts = (*before, part) if part.number > 1 else (part,)
            if part.number != len(parts) or part.count != parts[0].count:
                raise InvalidValue("this is a part of a command whose beginning is not here")
            if part.number < part.count:
                self._parts = parts
                return self.state
            by, wall, changes = from_bytes(b"".join(one.data for one in parts))
        state, marked, decided = self.state, self.marked, False
        anchor_age_s = self.anchor_age_s
        for change in changes:
            if isinstance(change, RecordMarkers):
                marked |= frozenset(change.zones)
            elif isinstance(change, CommandPart):
                raise InvalidValue("this is a part of a command among other changes")
            elif isinstance(change, DecisionStep):
                if change.since_wall != self.composed_wall:
                    raise InvalidValue("this changes another decision than the newest one")
                state = replace(state, checkpoint=change.apply(state.checkpoint))
                decided, anchor_age_s = True, change.anchor_age_s
            else:
                state = state.apply(change)
                if isinstance(change, RecordDecisions):
                    decided, anchor_age_s = True, 0.0
        self.state, self.marked = state, marked
        self.language = max(self.language, version_needed(changes))
        self.version += 1
        self.by = by
        if decided:
            self.composed += 1
            self.composed_wall, self.anchor_age_s = wall, anchor_age_s
        return state

    def by_changes(self, record: RecordDecisions) -> DecisionStep:
        """The record as a difference to the present state, for members from `DELTA_SINCE` on."""
        return diff_decisions(record, self.state.checkpoint.guard, since_wall=self.composed_wall)

    def save(self) -> Callable[[], bytes]:
        # Changes replace these values and never modify them, so another thread may encode them.
        saved = Saved(self.state, guard_wall=self.composed_wall)
        marked, language = self.marked, self.language
        # Releases that know only versions 1 and 2 read only snapshots without these.
        new = (self._parts, self.anchor_age_s) if language > 2 else ()
        return lambda: _encode((state_codec.to_bytes(saved), sorted(marked), language, *new))

    def load(self, state: bytes) -> None:
        """Raises `StoreError`."""
        try:
            snapshot = _snapshot(state)
        except (msgspec.MsgspecError, ValueError, RecursionError) as e:
            raise StoreError(f"The snapshot of the replicated state cannot be read: {e}.") from e
        saved = state_codec.from_bytes(snapshot.saved, "The snapshot of the replicated state")
        self.state, self.marked = saved.state, frozenset(snapshot.marked)
        self.language, self._parts = snapshot.language, snapshot.parts
        self.version += 1
        self.by = ""
        self.composed += 1
        self.composed_wall, self.anchor_age_s = saved.guard_wall, snapshot.anchor_age_s


class RaftStateStore:
    """Implements `dnslb.ports.StateStore`: the leader proposes changes, and every member publishes
    them.

    Call `after_event` after each event of the node: a change by another member is published in the
    turn in which it was applied, hence before a lease that relies on it. ``nonce``: of this
    process."""

    def __init__(self, node: RaftNode, machine: DecisionMachine, clock: Clock, nonce: str) -> None:
        self._node = node
        self._machine = machine
        self._clock = clock
        self._nonce = nonce
        self._publish: PublishState | None = None
        self._seen = 0
        self._lost_track = False
        self._composed = 0
        self._composed_boot = 0.0
        self._start_wall = clock.now().wall
        self._update_guard_age()

    # ---------------------------------------------------------------------------- the guard's age

    def _update_guard_age(self) -> None:
        """Works out the age of a guard memory that is new here. What was composed before this
        process began is as old as the wall clock says. Anything later has just been composed,
        whatever its leader's clock shows."""
        machine = self._machine
        if machine.composed == self._composed:
            return
        self._composed = machine.composed
        now = self._clock.now()
        age_s = 0.0
        if 0 < machine.composed_wall < self._start_wall:
            age_s = now.wall - machine.composed_wall
        self._composed_boot = now.boot - age_s - machine.anchor_age_s

    @property
    def _guard_age_s(self) -> float:
        return max(0.0, self._clock.now().boot - self._composed_boot) if self._composed else 0.0

    # -------------------------------------------------------------------------------- publishing

    def after_event(self) -> None:
        """Publishes a new state, unless it is the result of a `propose` here, which returns it."""
        self._update_guard_age()
        machine = self._machine
        if machine.version == self._seen or self._publish is None:
            return
        self._seen = machine.version
        if machine.by != self._nonce or self._lost_track:
            self._publish(machine.state, self._guard_age_s)

    async def run(self, publish_state: PublishState) -> None:
        self._publish = publish_state
        self._seen = self._machine.version
        publish_state(self._machine.state, self._guard_age_s)
        await trio.sleep_forever()

    # --------------------------------------------------------------------------------- proposing

    async def propose(self, changes: tuple[StateChange, ...]) -> StoredState:
        state = (await self.replicate(changes)).result
        assert isinstance(state, StoredState)
        for change in changes:
            if isinstance(change, RecordDecisions):
                # With ages as of now; the state machine keeps those of an earlier instant.
                checkpoint = replace(state.checkpoint, guard=change.guard)
                state = replace(state, checkpoint=checkpoint)
        return state

    async def replicate(self, changes: tuple[ReplicatedChange, ...]) -> ProposalResult:
        """Returns once the changes are applied here. Raises `StoreError`; part of a decision may
        then be recorded, which does no harm (`decision_changes`)."""
        teaches = any(isinstance(one, RecordWays) and any(one.ways.values()) for one in changes)
        if teaches and (older := self._node.older_than(PLAIN_ADDRESSES_SINCE)):
            raise StoreError(
                f"The dnslb of {', '.join(older)} knows no plain addresses: "
                "start the newer one there."
            )
        wall = self._clock.now().wall
        for step in self._in_steps(changes, wall):
            finished = await self._agree(step, wall)
        return finished

    def _in_steps(
        self, changes: tuple[ReplicatedChange, ...], wall: float
    ) -> Iterable[tuple[ReplicatedChange, ...]]:
        """The changes as commands that take effect one after the other."""
        machine = self._machine
        if not self._node.is_understood(DELTA_SINCE, machine.language):
            return commands_for_older_members(changes)
        if len(changes) == 1 and isinstance(changes[0], RecordDecisions):
            return ((step,) for step in machine.by_changes(changes[0]).in_steps(wall))
        return (changes,)

    async def _agree(self, changes: tuple[ReplicatedChange, ...], wall: float) -> ProposalResult:
        if not self._node.member.ready:
            raise StoreError("This member does not lead (any more), so nothing was changed.")
        by, spoken = self._nonce, max(self._machine.language, KNOWN_TO_ALL)
        parts: tuple[bytes, ...] = (to_bytes(changes, by=by, wall=wall),)
        version = version_needed(changes)
        if self._node.is_understood(DELTA_SINCE, spoken):
            parts = split_command(parts[0], by=by, wall=wall)
            version = version if len(parts) == 1 else DELTA_SINCE
        try:
            finished = await await_outcome(
                self._node, lambda: self._node.propose(*parts, version=version, spoken=spoken)
            )
        except CommandRefused as error:
            raise StoreError(f"Nothing was changed: {error}") from error
        if finished is None:
            self._lost_track = True
            raise StoreUncertain(
                "The leadership was lost before the cluster agreed: it may or may not be in force."
            )
        if finished.outcome == "replaced":
            raise StoreError("Another leader decided otherwise, so nothing was changed.")
        if finished.outcome == "unknown":
            raise StoreUncertain("It may or may not be in force: look at what is.")
        if isinstance(finished.result, Exception):
            raise StoreError(f"Nothing was changed: {finished.result}") from finished.result
        return finished
