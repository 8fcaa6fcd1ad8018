"""Holds the settings and the state that all parts of a `core.RaftMember` share."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from dnslb.election.raft.consensus.lease import LeaseState, RaftTimings
from dnslb.election.raft.consensus.log import AcceptedRun, RaftLog
from dnslb.election.raft.consensus.messages import Message
from dnslb.election.raft.consensus.pysyncobj_adapter import SyncObjEngine
from dnslb.model.current_time import Now


class StateMachine(Protocol):
    """The replicated state machine. It must be deterministic: no clock and no randomness."""

    @property
    def can_save(self) -> bool:
        """Whether a snapshot may be taken now."""

    def apply(self, index: int, version: int, data: bytes) -> object:
        """Apply a committed command. The return value or `CommandRefused` is the proposal's result.

        Any other exception stops the member.
        """

    def save(self) -> Callable[[], bytes]:
        """Capture the current state, and return a function that encodes it later in any thread."""

    def load(self, state: bytes) -> None: ...


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """The timing, versioning and log compaction settings of a member."""

    timings: RaftTimings
    command_version: int = 1
    """The newest command version that the state machine supports."""
    compact_after: int = 8192
    """A snapshot is due after this many applied entries."""
    compact_after_bytes: int = 1024 * 1024
    """A snapshot is also due after this many bytes of applied commands."""
    keep_entries: int = 1024
    """How many entries stay in the log after a snapshot, for slightly lagging followers."""
    keep_bytes: int = 1024 * 1024
    """The maximum total size of the entries that stay in the log after a snapshot."""
    compacts_in_background: bool = False
    """Whether the caller takes the snapshots itself, using `LogCompactor.draft_snapshot`."""


@dataclass(eq=False, slots=True)
class MemberContext:
    """The state that more than one part of a member uses. Each part keeps the rest to itself."""

    id: str
    log: RaftLog
    state_machine: StateMachine
    settings: RaftSettings
    now: Now
    """The time of the event that is being handled, or of the last one."""
    lease: LeaseState
    """The lease state. It is immutable, so each step replaces it."""
    engine: SyncObjEngine = field(init=False)
    """Holds the role, the term and the commit index.

    It is set last, because it calls back into the parts.
    """
    connected_peers: dict[str, AcceptedRun | None] = field(default_factory=dict)
    """The connected peers, each with its run id, if that is known."""
    outbox: list[tuple[str, Message]] = field(default_factory=list)
    """The messages that the current event has produced so far."""

    def send(self, peer: str, message: Message) -> None:
        """Queue a message, which leaves only after the event has made the log durable."""
        self.outbox.append((peer, message))
