"""One member's Raft log: its entries, the cluster configuration, and the current term and vote.

`RaftLog` keeps them in memory and writes changes to a `RaftStorage`.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, Protocol, Self

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from dnslb.errors import InvalidValue

MEMBERS_MAX = 15
_MEMBER_ID_PATTERN = re.compile(r"[A-Za-z0-9._-]{1,128}")
_HEX_ID_PATTERN = re.compile(r"[0-9a-f]{1,64}")
ADDRESS_LENGTH_MAX = 300

type Suffrage = Literal["voter", "nonvoter"]


@dataclass(frozen=True, slots=True, order=True)
class RaftServer:
    """One server in the cluster configuration."""

    id: str
    address: str
    """The host:port at which other members connect to it."""
    suffrage: Suffrage
    incarnation: str
    """A random hexadecimal id created with the member's directory.

    A member that lost its directory gets a new one, and counts as a different member.
    """

    def __post_init__(self) -> None:
        if not _MEMBER_ID_PATTERN.fullmatch(self.id):
            raise InvalidValue(
                f"invalid member id {self.id!r}: must be 1 to 128 letters, digits, '.', '_' or '-'"
            )
        # A stored IPv6 address may lack the brackets that `split_host_port` needs.
        host, _, port = self.address.rpartition(":")
        is_valid_address = host and port.isascii() and port.isdigit() and 0 < int(port) < 65536
        if not is_valid_address or len(self.address) > ADDRESS_LENGTH_MAX:
            raise InvalidValue(f"invalid member address {self.address!r}: must be host:port")
        if not _HEX_ID_PATTERN.fullmatch(self.incarnation):
            raise InvalidValue(
                f"invalid state directory id (incarnation) {self.incarnation!r}: must be "
                "hexadecimal"
            )


@dataclass(frozen=True, slots=True)
class RaftConfiguration:
    """The cluster membership, as stored in one log entry.

    The latest configuration in the log is in effect, committed or not (Ongaro's thesis, 4.1). A
    member that has not joined a cluster yet has an empty configuration.
    """

    cluster_id: str = ""
    """A random id that never changes after bootstrap."""
    epoch: int = 0
    """The epoch of the cluster's fencing tokens; it only increases."""
    members: tuple[RaftServer, ...] = ()
    """All voters and non-voters, sorted by id."""

    def __post_init__(self) -> None:
        if not self.members and not self.cluster_id:
            return
        if not _HEX_ID_PATTERN.fullmatch(self.cluster_id):
            raise InvalidValue(f"invalid cluster id {self.cluster_id!r}: must be hexadecimal")
        if not 0 < self.epoch < 2**63:
            raise InvalidValue(f"invalid cluster epoch {self.epoch}: must be a number above 0")
        if len(self.members) > MEMBERS_MAX:
            raise InvalidValue(f"a cluster can have at most {MEMBERS_MAX} members")
        if list(self.members) != sorted(self.members):
            raise InvalidValue("members must be sorted by id")
        if len({member.id for member in self.members}) != len(self.members):
            raise InvalidValue("two members have the same id")
        if len({member.address for member in self.members}) != len(self.members):
            raise InvalidValue("two members have the same address")
        if not self.voters:
            raise InvalidValue("a cluster needs at least one voter")

    @property
    def voters(self) -> frozenset[str]:
        return frozenset(member.id for member in self.members if member.suffrage == "voter")

    def member(self, member_id: str) -> RaftServer | None:
        for member in self.members:  # A plain loop, for speed: this runs for every message.
            if member.id == member_id:
                return member
        return None

    def with_member(self, member: RaftServer) -> Self:
        """Return a copy with ``member`` added, replacing any member with the same id."""
        other_members = (server for server in self.members if server.id != member.id)
        return type(self)(self.cluster_id, self.epoch, tuple(sorted((*other_members, member))))

    def without_member(self, member_id: str) -> Self:
        remaining_members = tuple(member for member in self.members if member.id != member_id)
        return type(self)(self.cluster_id, self.epoch, remaining_members)


@dataclass(frozen=True, slots=True)
class ConfigurationChange:
    """The content of a configuration entry in the log: the old and the new membership."""

    old: RaftConfiguration
    new: RaftConfiguration


def change_refusal_reason(change: ConfigurationChange, *, leader: str) -> str | None:
    """Return why ``leader`` must reject a configuration change, or None if it is allowed.

    At most one voter may be added or removed at a time, so that every old quorum overlaps every new
    one (`leadership.md` 5.0).
    """
    old_config = change.old
    new_cfg = change.new
    if new_cfg == old_config:
        return "The cluster already has this membership."
    if new_cfg.cluster_id != old_config.cluster_id:
        return "The cluster id cannot be changed."
    if new_cfg.epoch < old_config.epoch:
        return f"The cluster's epoch cannot be lowered from {old_config.epoch} to {new_cfg.epoch}."
    if len(old_config.voters ^ new_cfg.voters) > 1:
        return "Only one voter can be added or removed at a time."
    if leader not in new_cfg.voters:
        return (
            f"{leader} is the leader, so it must remain a voter. Run `dnslbctl raft "
            "leadership-transfer` first."
        )
    for member in new_cfg.members:
        old_member = old_config.member(member.id)
        if old_member is not None and old_member.incarnation != member.incarnation:
            return (
                f"{member.id} is already a member, but now runs with a different state "
                "directory. Remove it first, then add it again."
            )
    return None


# ----------------------------------------------------------------------------------- entries

_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_change_decoder = msgspec.msgpack.Decoder(ConfigurationChange)


def decode[Decoded](
    decoder: msgspec.msgpack.Decoder[Decoded], data: bytes, error_text: str
) -> Decoded:
    """Decode MessagePack data. Raises `InvalidValue` with ``error_text`` as the message prefix."""
    try:
        return decoder.decode(data)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise InvalidValue(f"{error_text}: {error}") from error


def encode_change(change: ConfigurationChange) -> bytes:
    return _encode(change)


def decode_change(data: bytes) -> ConfigurationChange:
    """Decode a configuration change. Raises `InvalidValue` if the data is malformed."""
    return decode(_change_decoder, data, "invalid membership change")


BOOTSTRAP_EPOCH = 1
"""The placeholder epoch during bootstrap, under which no member may write.

The leader replaces it once all initial members are voters (`leadership.md` 5.3).
"""

COMMAND_TYPE = b"\x00"
NO_OP = b"\x01"
CONFIGURATION_TYPE = b"\x02"
OPAQUE_TYPE = b"\x04"
"""The first byte of a command gives the entry type, using pysyncobj's values (it reserves 3).

OPAQUE entries are stored in the log but have no effect.
"""

COMMAND_BYTES_MAX = 1024 * 1024
STATE_BYTES_MAX = 64 * 1024 * 1024


class RaftEntry(NamedTuple):
    """A Raft log entry, with fields in pysyncobj's order. ``position`` is the log index."""

    command: bytes
    position: int
    term: int


FIRST_ENTRY = RaftEntry(NO_OP, 1, 0)
"""Every log starts with this entry, so that each real entry has a predecessor."""


def encode_regular_command(data: bytes, version: int) -> bytes:
    """Encode a state machine command that requires command version ``version`` or newer."""
    return COMMAND_TYPE + bytes((version,)) + data


def encode_opaque_command(data: bytes) -> bytes:
    """Encode a command that the state machine ignores. Empty ``data`` gives a no-op barrier."""
    return OPAQUE_TYPE + data if data else NO_OP


def decode_config_command(command: bytes) -> ConfigurationChange | None:
    """Decode a configuration command; return None if the command is of another type."""
    return decode_change(command[1:]) if command[:1] == CONFIGURATION_TYPE else None


def encode_config_command(change: ConfigurationChange) -> bytes:
    return CONFIGURATION_TYPE + encode_change(change)


def bootstrap_entry(configuration: RaftConfiguration) -> RaftEntry:
    """Return the entry with a new cluster's initial configuration, which follows `FIRST_ENTRY`."""
    change = ConfigurationChange(RaftConfiguration(), configuration)
    return RaftEntry(encode_config_command(change), 2, 0)


class HardState(Struct, frozen=True):
    """The persistent Raft state of a member apart from its log.

    The field names are a stored format.
    """

    term: int = 0
    voted: str = ""
    """The candidate voted for in ``term``, or "" if none."""
    commit: int = 1
    """An index known to be committed, though not necessarily the latest."""
    largest_lease_s: float = 0.0
    """The longest lease that this member has ever acknowledged."""
    cluster_id: str = ""
    """The cluster id, or "" if the member has not joined a cluster yet."""


@dataclass(frozen=True, slots=True)
class RaftSnapshot:
    """The state machine's state and the cluster configuration as of log entry ``index``.

    The field names are a stored format.
    """

    index: int
    term: int
    configuration: RaftConfiguration
    configuration_index: int
    """The index of the log entry that set ``configuration``."""
    state: bytes


class AcceptedRun(NamedTuple):
    """The random id of a peer's process (its run id), with the id of its directory (its
    incarnation).

    Both are used to detect cloned members; see `handshake`.
    """

    incarnation: str
    run: str


@dataclass(frozen=True, slots=True)
class WriteBatch:
    """The changes that a store writes in one transaction. A field that is None stays unchanged."""

    first: int
    """Entries before this index are deleted."""
    rewrite_from: int
    """Entries from this index on are replaced by ``entries``."""
    entries: tuple[RaftEntry, ...] = ()
    hard_state: HardState | None = None
    snapshot: RaftSnapshot | None = None
    incarnation: str | None = None
    """A new incarnation (unique id) for this state directory.

    Only cluster recovery sets this, and always together with ``hard_state``.
    """
    run_ids: tuple[str, ...] = ()
    """This member's new run ids (see `handshake`)."""
    accepted_runs: Mapping[str, AcceptedRun] = field(default_factory=dict)
    """The newly accepted run ids of other members, by member id."""


@dataclass(frozen=True, slots=True)
class StoredMember:
    """The contents of a member's store at the time it is opened."""

    incarnation: str
    hard_state: HardState
    entries: tuple[RaftEntry, ...]
    snapshot: RaftSnapshot | None
    accepted_runs: Mapping[str, AcceptedRun] = field(default_factory=dict)
    """The last accepted run id of each other member, by member id."""


class RaftStorage(Protocol):
    """Durable storage for a member's Raft state. Only `commit` changes it, atomically."""

    def load(self) -> StoredMember: ...

    def commit(self, batch: WriteBatch) -> None:
        """Write the batch, and return once it is durable.

        After a `StoreError` the outcome is unknown: nothing that depends on the batch may be sent,
        and the store rejects all further calls.
        """

    def has_run(self, run: str) -> bool:
        """Return whether a process with this run id has used this directory, or the one it was
        copied from.
        """

    def close(self) -> None: ...


class RaftInvariantError(AssertionError):
    """A Raft invariant was violated. The process must stop, or it could lose committed state."""


class RaftLog:
    """A member's Raft log, snapshot and hard state, held in memory and persisted by `sync`.

    Call `sync` before sending any message that depends on a change (`leadership.md` 5.1). Violating
    a Raft invariant raises `RaftInvariantError`: a gap in the log, a second vote in one term, a
    decreasing term, or the removal of a committed entry.
    """

    def __init__(self, store: RaftStorage) -> None:
        self._store = store
        stored_member = store.load()
        self.incarnation = stored_member.incarnation
        self.hard_state = stored_member.hard_state
        self.snapshot = stored_member.snapshot
        self._entries = list(stored_member.entries or (FIRST_ENTRY,))
        self._durable_first_index = self._entries[0].position
        self._durable_last_index = self.last if stored_member.entries else 0
        self._rewrite_from = self._durable_last_index + 1
        self._durable_hard_state = self._last_checked_hard_state = stored_member.hard_state
        self._new_snapshot: RaftSnapshot | None = None
        # The current run id of this process (see `handshake`), or "" before the first.
        self.run = ""
        self._new_run_ids: list[str] = []
        self._peer_runs = dict(stored_member.accepted_runs)
        self._new_runs_by_peer: dict[str, AcceptedRun] = {}
        self._memberships: list[tuple[int, RaftConfiguration]] = []
        self._track_config_changes(self._entries)

    # -------------------------------------------------------------------------------- reading

    @property
    def first(self) -> int:
        return self._entries[0].position

    @property
    def last(self) -> int:
        return self._entries[-1].position

    @property
    def last_term(self) -> int:
        return self._entries[-1].term

    @property
    def entries(self) -> list[RaftEntry]:
        """The entries that are still in the log. Callers must not modify the list."""
        return self._entries

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at ``index``, or None if it is not in the log."""
        offset = index - self.first
        return self._entries[offset].term if 0 <= offset < len(self._entries) else None

    def read_from(self, index: int, *, bytes_max: int, count_max: int) -> tuple[RaftEntry, ...]:
        """Return a batch of entries starting at ``index``, which must be greater than `first`.

        The first entry is included even if it exceeds ``bytes_max``.
        """
        entries: list[RaftEntry] = []
        size_bytes = 0
        for entry in self._entries[index - self.first : index - self.first + count_max]:
            size_bytes += len(entry.command)
            if entries and size_bytes > bytes_max:
                break
            entries.append(entry)
        return tuple(entries)

    @property
    def configuration(self) -> RaftConfiguration:
        if self._memberships:
            return self._memberships[-1][1]
        return self.snapshot.configuration if self.snapshot else RaftConfiguration()

    @property
    def configuration_index(self) -> int:
        if self._memberships:
            return self._memberships[-1][0]
        return self.snapshot.configuration_index if self.snapshot else 0

    def configuration_at(self, index: int) -> tuple[int, RaftConfiguration]:
        """Return the configuration in effect at ``index``, as (its log index, configuration)."""
        for position, configuration in reversed(self._memberships):
            if position <= index:
                return position, configuration
        if self.snapshot:
            return self.snapshot.configuration_index, self.snapshot.configuration
        return 0, RaftConfiguration()

    def had_member(self, member_id: str) -> bool:
        """Return whether any configuration in the log or snapshot contains the member."""
        configurations = [self.snapshot.configuration] if self.snapshot else []
        configurations += [configuration for _, configuration in self._memberships]
        return any(configuration.member(member_id) for configuration in configurations)

    # ------------------------------------------------------------------------------- the log

    def append(self, *entries: RaftEntry) -> None:
        for entry in entries:
            if entry.position != self.last + 1:
                raise RaftInvariantError(f"entry {entry.position} cannot follow entry {self.last}")
            if entry.term < self.last_term:
                raise RaftInvariantError(
                    f"an entry of term {entry.term} cannot follow one of term {self.last_term}"
                )
            self._entries.append(entry)
        self._track_config_changes(entries)

    def truncate_from(self, index: int) -> None:
        """Remove the entry at ``index`` and all later ones."""
        if index <= max(self.hard_state.commit, self.first):
            raise RaftInvariantError(
                f"cannot remove Raft log entry {index}: entries up to {self.hard_state.commit} "
                "are already committed"
            )
        del self._entries[index - self.first :]
        self._memberships = [change for change in self._memberships if change[0] < index]
        self._rewrite_from = min(self._rewrite_from, index)

    def _track_config_changes(self, entries: Sequence[RaftEntry]) -> None:
        for entry in entries:
            change = decode_config_command(entry.command)
            if change is not None:
                self._adopt_cluster(change.new.cluster_id)
                self._memberships.append((entry.position, change.new))

    def _adopt_cluster(self, cluster_id: str) -> None:
        if self.hard_state.cluster_id not in ("", cluster_id):
            raise RaftInvariantError(
                f"this directory belongs to cluster {self.hard_state.cluster_id}, but the log "
                f"belongs to {cluster_id}"
            )
        self.hard_state = replace(self.hard_state, cluster_id=cluster_id)

    # -------------------------------------------------------------------- vote, commit, lease

    def set_term(self, term: int, voted: str) -> None:
        hard_state = self.hard_state
        if term < hard_state.term:
            raise RaftInvariantError(f"the term cannot decrease from {hard_state.term} to {term}")
        if term == hard_state.term and hard_state.voted not in ("", voted):
            raise RaftInvariantError(
                f"this member cannot change its vote from {hard_state.voted!r} to {voted!r} "
                f"in term {term}"
            )
        self.hard_state = replace(hard_state, term=term, voted=voted)

    def set_commit_index(self, index: int) -> None:
        """Advance the commit index.

        It is saved lazily, since a stale one is safe after a restart.
        """
        if not self.hard_state.commit <= index <= self.last:
            raise RaftInvariantError(
                f"commit index {index} is outside the range {self.hard_state.commit} to {self.last}"
            )
        self.hard_state = replace(self.hard_state, commit=index)

    def record_lease_duration(self, lease_s: float) -> None:
        """Track the longest lease duration.

        Call this before acknowledging or requesting a lease.
        """
        if lease_s > self.hard_state.largest_lease_s:
            self.hard_state = replace(self.hard_state, largest_lease_s=lease_s)

    # ----------------------------------------------------------------------------------- runs

    def begin_run(self, run_id: str) -> None:
        """Record a new random run id. Call `sync` before announcing it to other members."""
        self.run = run_id
        self._new_run_ids.append(run_id)

    def has_run_id(self, run_id: str) -> bool:
        """Return whether this member's state directory has a record of ``run_id``."""
        return run_id in self._new_run_ids or self._store.has_run(run_id)

    def accepted_run_id(self, member_id: str) -> str:
        """Return the last run id accepted from a current member, or "" if there is none."""
        member = self.configuration.member(member_id)
        accepted_run = self._peer_runs.get(member_id)
        if member is None or accepted_run is None or accepted_run.incarnation != member.incarnation:
            return ""
        return accepted_run.run

    def accept_run(self, member_id: str, accepted_run: AcceptedRun) -> None:
        """Record the run id (the id of the running process) of a peer.

        Nothing is recorded unless the peer is a member and uses the state directory (incarnation)
        that the cluster configuration lists for it.
        """
        member = self.configuration.member(member_id)
        if member is None or member.incarnation != accepted_run.incarnation:
            return
        if self._peer_runs.get(member_id) != accepted_run:
            self._peer_runs[member_id] = self._new_runs_by_peer[member_id] = accepted_run

    # ------------------------------------------------------------------------------ snapshots

    def compact(
        self, snapshot: RaftSnapshot, *, keep_entries: int, keep_bytes: int = COMMAND_BYTES_MAX
    ) -> None:
        """Replace the log up to ``snapshot`` with the snapshot.

        Up to ``keep_entries`` earlier entries, within ``keep_bytes``, are retained for slightly
        lagging followers.
        """
        if self.term_at(snapshot.index) != snapshot.term or snapshot.index > self.hard_state.commit:
            raise RaftInvariantError(
                f"cannot snapshot entry {snapshot.index}, which is not committed"
            )
        self._new_snapshot = self.snapshot = snapshot
        position = snapshot.index - self.first
        start_position = max(0, position - keep_entries)
        while position > start_position and keep_bytes > 0:
            keep_bytes -= len(self._entries[position].command)
            position -= 1
        del self._entries[:position]
        self._memberships = [change for change in self._memberships if change[0] >= self.first]

    def install_snapshot(self, snapshot: RaftSnapshot) -> None:
        """Install a snapshot from the leader that is ahead of this member's commit index.

        Later entries are kept if the log matches the snapshot, so that no acknowledged entry is
        lost.
        """
        if snapshot.index <= self.hard_state.commit:
            raise RaftInvariantError(
                f"cannot install the outdated snapshot at index {snapshot.index}"
            )
        self._adopt_cluster(snapshot.configuration.cluster_id)
        self._new_snapshot = self.snapshot = snapshot
        if self.term_at(snapshot.index) == snapshot.term:
            del self._entries[: snapshot.index - self.first]
        else:
            self._entries = [RaftEntry(NO_OP, snapshot.index, snapshot.term)]
            self._rewrite_from = 0
        self._memberships = [change for change in self._memberships if change[0] > snapshot.index]
        if self.last == snapshot.index:
            self._memberships = []
        self.hard_state = replace(self.hard_state, commit=snapshot.index)

    # -------------------------------------------------------------------------------- writing

    @property
    def is_dirty(self) -> bool:
        return (
            self._has_new_hard_state()
            or self._rewrite_from <= max(self.last, self._durable_last_index)
            or self.first != self._durable_first_index
            or self._new_snapshot is not None
            or bool(self._new_run_ids or self._new_runs_by_peer)
        )

    def _has_new_hard_state(self) -> bool:
        """Return whether the hard state needs saving; a new commit index alone does not count."""
        hard_state = self.hard_state
        durable_state = self._durable_hard_state
        if hard_state is durable_state or hard_state is self._last_checked_hard_state:
            return False
        if replace(hard_state, commit=durable_state.commit) != durable_state:
            return True
        self._last_checked_hard_state = hard_state
        return False

    def sync(self) -> None:
        """Make all changes durable. After a `StoreError`, this object must not be used again."""
        if not self.is_dirty:
            return
        start_index = max(self._rewrite_from, self.first)
        batch = WriteBatch(
            first=self.first,
            rewrite_from=start_index,
            entries=tuple(self._entries[start_index - self.first :]),
            hard_state=self.hard_state if self.hard_state != self._durable_hard_state else None,
            snapshot=self._new_snapshot,
            run_ids=tuple(self._new_run_ids),
            accepted_runs=self._new_runs_by_peer,
        )
        self._store.commit(batch)
        self._durable_first_index, self._durable_last_index = self.first, self.last
        self._durable_hard_state = self._last_checked_hard_state = self.hard_state
        self._rewrite_from = self.last + 1
        self._new_snapshot = None
        self._new_run_ids = []
        self._new_runs_by_peer = {}

    def close(self) -> None:
        self._store.close()
