"""Adapts pysyncobj, which dnslb uses to count votes, advance the commit index and apply entries.

No other module imports pysyncobj. Its network, log, snapshots and threads are not used. Its unsound
parts are either replaced through `EngineHooks` or never reached. `docs/internals/decisions.md`
names the tests that list the defects and workarounds.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from types import ModuleType
from typing import Any, Protocol

# ruff: noqa: E402
# pysyncobj's encryption belongs to its unused network code, and would load `cryptography` (6 MB).
_encryptor_stub = ModuleType("pysyncobj.encryptor")
vars(_encryptor_stub).update(HAS_CRYPTO=False, getEncryptor=None)
sys.modules.setdefault(_encryptor_stub.__name__, _encryptor_stub)

from pysyncobj import syncobj
from pysyncobj.config import SyncObjConf
from pysyncobj.node import Node
from pysyncobj.syncobj import SyncObj
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

from dnslb.election.raft.consensus.lease import RaftTimings
from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftEntry,
    RaftInvariantError,
    RaftLog,
)

PINNED_VERSION = "0.3.17"


class ElectionHooks(Protocol):
    """The callbacks for the steps of an election. Implemented by `elections.ElectionManager`."""

    def may_campaign(self) -> bool:
        """Return whether to start an election, now that the election timeout has expired."""

    def became_candidate(self, term: int) -> None:
        """Called when the member has become a candidate and recorded its vote for itself."""

    def send_request_vote(self, peer: str, term: int, last: int, last_term: int) -> None: ...

    def send_vote(self, peer: str, term: int) -> None: ...

    def election_timeout_s(self) -> float:
        """Return a new random election timeout."""


@dataclass(frozen=True, slots=True)
class EngineHooks:
    """The callbacks that replace pysyncobj's own methods; `core.RaftMember` provides them."""

    elections: ElectionHooks
    became_leader: Callable[[], None]
    """Called when the member has won an election, before its first entry is appended."""
    became_follower: Callable[[], None]
    """Called when the member stops being the leader or a candidate."""
    broadcast: Callable[[], None]
    """Sends entries or heartbeats to all members now."""
    apply: Callable[[RaftEntry], None]
    """Applies the next committed entry."""


class EngineClock:
    """The clock that pysyncobj reads. All engines share it, so each sets it before every event."""

    mono = 0.0


class _SyncObjJournal:
    """Exposes our `RaftLog` through pysyncobj's journal interface.

    The methods that remove entries are left out on purpose: only `Follower` and `LogCompactor`
    may do that.
    """

    def __init__(self, log: RaftLog) -> None:
        self._log = log

    def add(self, command: bytes, position: int, term: int) -> None:
        self._log.append(RaftEntry(bytes(command), position, term))

    def __getitem__(self, index: Any) -> Any:
        return self._log.entries[index]

    def __len__(self) -> int:
        return len(self._log.entries)

    def setRaftCommitIndex(self, index: int) -> None:  # noqa: N802 (its name)
        self._log.set_commit_index(index)

    def getRaftCommitIndex(self) -> int:  # noqa: N802 (its name)
        return self._log.hard_state.commit

    def setCurrentTerm(self, term: int, voted_for: str | None) -> None:  # noqa: N802 (its name)
        self._log.set_term(term, voted_for or "")

    def getCurrentTerm(self) -> int:  # noqa: N802 (its name)
        return self._log.hard_state.term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802 (its name)
        return self._log.hard_state.voted or None

    def onOneSecondTimer(self) -> None:  # noqa: N802 (its name)
        """Do nothing; our log needs no periodic flush."""


class _NoOpPoller:
    def poll(self, _: float) -> None:
        """Do nothing; pysyncobj has no sockets to poll here."""


class _VoteTransport(Transport):  # type: ignore[misc]  # pysyncobj has no types
    """Passes pysyncobj's outgoing vote requests and votes to `ElectionHooks`; it sends nothing
    else.
    """

    def __init__(self, hooks: ElectionHooks) -> None:
        super().__init__(None, None, None)
        self._hooks = hooks

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        match message["type"]:
            case "request_vote":
                last_index = message["last_log_index"]
                last_term = message["last_log_term"]
                self._hooks.send_request_vote(node.id, message["term"], last_index, last_term)
            case "response_vote":
                self._hooks.send_vote(node.id, message["term"])
            case kind:
                raise RaftInvariantError(f"pysyncobj tried to send an unexpected message: {kind}")
        return True


FOLLOWER, CANDIDATE, LEADER = range(3)

_node_for_id = lru_cache(64)(Node)
"""Returns pysyncobj's `Node` object for a member id, cached."""


class SyncObjEngine(SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """pysyncobj's Raft implementation for one member, driven only by explicit calls.

    Call `set_time` at the start of each event.
    """

    # The private attributes of pysyncobj that this class reads or overwrites.
    _SyncObj__lastResponseTime: dict[Node, float]
    _SyncObj__newAppendEntriesTime: float
    _SyncObj__noopIDx: int | None
    _SyncObj__otherNodes: set[Node]
    _SyncObj__raftCommitIndex: int
    _SyncObj__raftCurrentTerm: int
    _SyncObj__raftElectionDeadline: float
    _SyncObj__raftLastApplied: int
    _SyncObj__raftLeader: Node | None
    _SyncObj__raftMatchIndex: dict[Node, int]
    _SyncObj__raftState: int
    _SyncObj__readonlyNodes: set[Node]

    def __init__(
        self,
        member_id: str,
        log: RaftLog,
        timings: RaftTimings,
        hooks: EngineHooks,
        *,
        now_mono: float,
    ) -> None:
        EngineClock.mono = now_mono
        self._hooks = hooks
        self._log = log
        self._transport = _VoteTransport(hooks.elections)
        # pysyncobj's constructor evaluates all our properties before it has set this attribute.
        self._SyncObj__newAppendEntriesTime = 0.0
        conf = SyncObjConf(
            autoTick=False,
            useFork=False,
            dynamicMembershipChange=True,
            appendEntriesUseBatch=True,
            journalFile=_SyncObjJournal(log),
            commandsWaitLeader=False,
            raftMinTimeout=timings.election_s_min,
            raftMaxTimeout=timings.election_s_max,
            appendEntriesPeriod=timings.heartbeat_s,
            leaderFallbackTimeout=timings.election_s_max,
            connectionTimeout=timings.election_s_max,
        )
        super().__init__(_node_for_id(member_id), [], conf=conf, transport=self._transport)
        missing_attributes = sorted(SyncObjEngine.__annotations__.keys() - self.__dict__.keys())
        if missing_attributes:
            raise ImportError(f"pysyncobj {VERSION} lacks {', '.join(missing_attributes)}")

    # ----------------------------------------------------------------------------------- state

    @property
    def role(self) -> int:
        return self._SyncObj__raftState

    @property
    def is_leader(self) -> bool:
        return self._SyncObj__raftState == LEADER

    @property
    def term(self) -> int:
        return self._SyncObj__raftCurrentTerm

    @property
    def leader(self) -> str | None:
        node = self._SyncObj__raftLeader
        return None if node is None else str(node.id)

    @leader.setter
    def leader(self, peer: str | None) -> None:
        self._SyncObj__raftLeader = None if peer is None else _node_for_id(peer)

    @property
    def commit(self) -> int:
        return self._SyncObj__raftCommitIndex

    @property
    def applied(self) -> int:
        return self._SyncObj__raftLastApplied

    @property
    def first_own_entry(self) -> int:
        """The index of the first entry of this process's latest term as leader, or 0 if none.

        Membership changes are allowed only after it is committed.
        """
        return self._SyncObj__noopIDx or 0

    @property
    def heartbeat_due_at(self) -> float:
        return self._SyncObj__newAppendEntriesTime

    @heartbeat_due_at.setter
    def heartbeat_due_at(self, mono: float) -> None:
        self._SyncObj__newAppendEntriesTime = mono

    @property
    def election_due_at(self) -> float:
        return self._SyncObj__raftElectionDeadline

    @election_due_at.setter
    def election_due_at(self, mono: float) -> None:
        self._SyncObj__raftElectionDeadline = mono

    def has_peer(self, peer: str) -> bool:
        """Return whether ``peer`` is another member of the current configuration."""
        return _node_for_id(peer) in self._SyncObj__raftMatchIndex

    def match_of(self, peer: str) -> int:
        return self._SyncObj__raftMatchIndex.get(_node_for_id(peer), 0)

    def record_response(self, peer: str, match: int) -> None:
        """Record that ``peer`` responded and has the log up to index ``match``.

        A leader steps down if a quorum has not responded for too long.
        """
        self._SyncObj__raftMatchIndex[_node_for_id(peer)] = match
        self._SyncObj__lastResponseTime[_node_for_id(peer)] = EngineClock.mono

    # -------------------------------------------------------------------------------- events

    def set_time(self, mono: float) -> None:
        EngineClock.mono = mono

    def tick(self) -> None:
        """Run any elections, heartbeats and commits that are due, and apply committed entries."""
        if self.is_leader:
            is_due = self.heartbeat_due_at < EngineClock.mono or self.commit < self._log.last
        else:
            is_due = self.election_due_at < EngineClock.mono
        if is_due or self.applied < self.commit:
            self._onTick(0.0)

    def on_append_entries(self, peer: str, term: int) -> None:
        """Acknowledge ``peer`` as the leader of ``term``, which must be at least our own term."""
        self._deliver(peer, type="append_entries", term=term, commit_index=self.commit)

    def on_request_vote(self, peer: str, term: int, last: int, last_term: int) -> None:
        self._deliver(
            peer, type="request_vote", term=term, last_log_index=last, last_log_term=last_term
        )

    def on_vote(self, peer: str, term: int) -> None:
        """Count a vote. pysyncobj does not deduplicate, so call this once per voter and term."""
        self._deliver(peer, type="response_vote", term=term)

    def _deliver(self, peer: str, **message: object) -> None:
        self._transport._onMessageReceived(_node_for_id(peer), message)

    def raise_commit(self, index: int) -> None:
        """Advance a follower's commit index to ``index``.

        The caller must ensure that its log matches the leader's up to there.
        """
        if index > self.commit:
            self._SyncObj__raftCommitIndex = index
            self._log.set_commit_index(index)

    def restored_snapshot(self, index: int) -> None:
        """Record that the state machine was loaded from a snapshot up to entry ``index``."""
        self._SyncObj__raftLastApplied = index
        self._SyncObj__raftCommitIndex = max(index, self.commit)

    def step_down(self, term: int) -> None:
        """Become a follower with no known leader, moving to ``term`` if it is higher than ours."""
        if term > self.term:
            self._SyncObj__setCurrentTerm(term, None)
        self._SyncObj__setState(FOLLOWER)
        self.leader = None
        if self.election_due_at < EngineClock.mono:
            self.election_due_at = EngineClock.mono + self._hooks.elections.election_timeout_s()

    def use_configuration(self, configuration: RaftConfiguration) -> None:
        """Switch to ``configuration``, which must be the latest in the log, committed or not."""
        peer_nodes = {_node_for_id(member.id) for member in configuration.members} - {self.selfNode}
        voters = {_node_for_id(voter_id) for voter_id in configuration.voters} & peer_nodes
        self._SyncObj__otherNodes = voters
        self._SyncObj__readonlyNodes = peer_nodes - voters
        old_indexes = self._SyncObj__raftMatchIndex
        response_times = self._SyncObj__lastResponseTime
        self._SyncObj__raftMatchIndex = {node: old_indexes.get(node, 0) for node in peer_nodes}
        self._SyncObj__lastResponseTime = {
            node: response_times.get(node, EngineClock.mono) for node in peer_nodes
        }

    # ------------------------------------------------------------- pysyncobj's methods, replaced

    def _checkCommandsToApply(self) -> None:  # noqa: N802 (its name)
        """Do nothing; `ProposalTracker` appends proposals to the log itself."""

    def _SyncObj__connectedToAnyone(self) -> bool:  # noqa: N802 (its name)
        return self._hooks.elections.may_campaign()

    def _SyncObj__generateRaftTimeout(self) -> float:  # noqa: N802 (its name)
        return self._hooks.elections.election_timeout_s()

    def _SyncObj__sendAppendEntries(self) -> None:  # noqa: N802 (its name)
        self._hooks.broadcast()

    def _SyncObj__setCurrentTerm(self, term: int, voted: str | None) -> None:  # noqa: N802
        super()._SyncObj__setCurrentTerm(term, voted)
        if voted == self.selfNode.id:
            self._hooks.elections.became_candidate(term)

    def _SyncObj__setState(self, role: int) -> None:  # noqa: N802 (its name)
        old_role = self.role
        super()._SyncObj__setState(role)
        if role == LEADER:
            self._hooks.became_leader()
        elif role == FOLLOWER and old_role != FOLLOWER:
            self._hooks.became_follower()

    def _SyncObj__doApplyCommand(self, command: bytes) -> None:  # noqa: N802 (its name)
        self._hooks.apply(self._log.entries[self.applied + 1 - self._log.first])

    def _SyncObj__tryLogCompaction(self) -> None:  # noqa: N802 (its name)
        """Do nothing; `LogCompactor` takes the snapshots."""


OVERRIDDEN_METHODS = tuple(name for name in vars(SyncObjEngine) if name.startswith("_SyncObj__"))
"""The private pysyncobj methods that `SyncObjEngine` overrides."""


def check_pysyncobj() -> None:
    """Raise `ImportError` unless the installed pysyncobj is the pinned release."""
    missing_names = [name for name in OVERRIDDEN_METHODS if not hasattr(SyncObj, name)]
    patched_names = ("createJournal", "createPoller", "monotonicTime")
    missing_names += [name for name in patched_names if not hasattr(syncobj, name)]
    if VERSION != PINNED_VERSION or missing_names:
        message = f"dnslb requires pysyncobj {PINNED_VERSION}; the installed version is {VERSION}"
        suffix = f" and lacks {', '.join(missing_names)}" if missing_names else ""
        raise ImportError(message + suffix)


check_pysyncobj()
syncobj.createJournal = lambda journal: journal
syncobj.createPoller = lambda _: _NoOpPoller()
syncobj.monotonicTime = lambda: EngineClock.mono
