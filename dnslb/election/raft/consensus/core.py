"""The Raft algorithm for one member, without network I/O: events go in, `Effects` come out.

`node` passes in messages, ticks and the time, and executes the effects. pysyncobj counts votes and
advances the commit index (see `pysyncobj_adapter`).
"""

from __future__ import annotations

import math
import random
import zlib
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, Protocol

from dnslb.election.raft.consensus.lease import LeaseInterval, LeaseRelease, LeaseState, RaftTimings
from dnslb.election.raft.consensus.log import (
    BOOTSTRAP_EPOCH,
    COMMAND,
    COMMAND_BYTES_MAX,
    FIRST_ENTRY,
    STATE_BYTES_MAX,
    AcceptedRun,
    ConfigurationChange,
    RaftConfiguration,
    RaftEntry,
    RaftInvariantError,
    RaftLog,
    RaftServer,
    RaftSnapshot,
    bootstrap_entry,
    configuration_command,
    majority,
    regular_command,
    why_change_refused,
)
from dnslb.election.raft.consensus.messages import (
    BATCH_BYTES_MAX,
    CHUNK_BYTES_MAX,
    ENTRIES_MAX,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    StaleTermMessage,
    TimeoutNow,
)
from dnslb.election.raft.consensus.pysyncobj_adapter import CANDIDATE, LEADER, SyncObjEngine
from dnslb.errors import CommandRefused, StoreError
from dnslb.model.current_time import Now
from dnslb.model.election.cluster import Role

TURNS_MAX = 8

INFLIGHT_MAX = 8
"""The limit on unacknowledged messages to one follower; beyond it, only heartbeats are sent."""

LEADER_STICKINESS = 0.7
"""For this fraction of the minimum election timeout after a message from the leader, a member
rejects pre-votes.
"""

PENDING_MAX = 1024
"""The maximum number of proposals that may be waiting for a result."""

Outcome = Literal["applied", "replaced", "unknown"]


class StateMachine(Protocol):
    """The replicated state machine. It must be deterministic: no clock and no randomness."""

    def apply(self, index: int, data: bytes) -> object:
        """Apply a committed command. The return value or exception is the proposal's result."""

    def save(self) -> Callable[[], bytes]:
        """Capture the current state, and return a function that encodes it later in any thread."""

    def load(self, state: bytes) -> None: ...


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """The timing, versioning and log compaction settings of a `RaftMember`."""

    timings: RaftTimings
    command_version: int = 1
    """The newest command version that the state machine supports."""
    compact_every: int = 8192
    """A snapshot is due after this many applied entries."""
    compact_bytes: int = 1024 * 1024
    """A snapshot is also due after this many bytes of applied commands."""
    keep: int = 1024
    """How many entries stay in the log after a snapshot, for slightly lagging followers."""
    keep_bytes: int = 1024 * 1024
    """The maximum total size of the entries that stay in the log after a snapshot."""
    compacts_in_background: bool = False
    """Whether the caller takes the snapshots itself, using `RaftMember.draft_snapshot`."""


@dataclass(frozen=True, slots=True)
class ProposalResult:
    """The final outcome of a proposal, identified by its ticket."""

    ticket: int
    index: int
    outcome: Outcome
    """What became of the proposal.

    "replaced" means that another leader's entry was committed at this index. "unknown" means that a
    snapshot overwrote that part of the log, so the command may or may not have been applied.
    """
    result: object = None
    """The value that the state machine returned, or the exception that it raised."""


@dataclass(frozen=True, slots=True)
class Effects:
    """The output of one event: messages to send, and proposals that have finished.

    All state that they depend on is already durable.
    """

    messages: tuple[tuple[str, Message], ...] = ()
    finished: tuple[ProposalResult, ...] = ()


@dataclass(frozen=True, slots=True)
class SnapshotDraft:
    """A snapshot whose state has been captured but not yet encoded; `encode` returns the bytes."""

    snapshot: RaftSnapshot
    encode: Callable[[], bytes]


@dataclass
class _FollowerProgress:
    """The leader's record of one follower's replication progress."""

    next: int = 0
    """The index of the next entry to send (nextIndex in the Raft paper)."""
    sequence: int = 0
    """The sequence number of the last message sent to the follower."""
    answered: int = 0
    """The highest sequence number that the follower has responded to."""
    void_to: int = 0
    """Rejections of messages up to this sequence number are ignored, because those messages all
    used a log index that has since been corrected.
    """
    chunk: int = 0
    """The sequence number of the message with the latest snapshot chunk."""
    chunk_at: float = 0.0
    """When the latest snapshot chunk was sent."""
    offset: int = 0
    """How many bytes of the snapshot the follower has received."""
    heard_at: float | None = None
    """When the follower last responded during this leadership."""


@dataclass
class _IncomingSnapshot:
    """The snapshot chunks received so far; ``key`` identifies the snapshot that they belong to."""

    key: tuple[str, int, int, int, int] = ("", 0, 0, 0, 0)
    data: bytearray = field(default_factory=bytearray)


@dataclass
class _LogGrowth:
    """The total size of the commands in a range of log entries: after index ``since``, up to index
    ``upto``.
    """

    since: int = 0
    upto: int = 0
    bytes: int = 0


class RaftMember:
    """The Raft state machine of one member: elections, log replication, snapshots and the lease.

    Roles and transitions:

    - A follower that is a voter starts a pre-vote when its election timeout expires. With a quorum
      of pre-votes, or on `TimeoutNow` from the leader, it becomes a candidate in the next term.
    - A candidate with a quorum of votes becomes the leader. The leader is `ready` once it has
      applied an entry of its own term.
    - The leader sends heartbeats in numbered rounds. Each round that a quorum acknowledges extends
      its lease (see `LeaseState`).
    - Any member that learns of a higher term becomes a follower.
    - A member that is not in its latest configuration is "waiting", and never campaigns.

    Each event method (`tick`, `receive`, `propose` and so on) makes the log durable before it
    returns its `Effects`, so no message can depend on state that a crash would lose (`safety.md`
    5.1). Configuration changes take effect when they are appended, and only one may be uncommitted
    at a time.

    After an exception inside an event, the member rejects all further events; create a new one from
    its store, as at startup. Raises `StoreError` if the log holds a command that is too new for the
    state machine. ``rng`` randomizes election timeouts.
    """

    def __init__(
        self,
        member_id: str,
        journal: RaftLog,
        machine: StateMachine,
        settings: RaftSettings,
        rng: random.Random,
        now: Now,
    ) -> None:
        self.id = member_id
        # Callers may read the log, but must not modify it.
        self.journal = journal
        self.settings = settings
        self._timings = timings = settings.timings
        self._machine = machine
        self._rng = rng
        self._fatal_error: BaseException | None = None

        # The time of the Raft event that is being handled, and the messages and proposal results
        # that it has produced so far.
        self._now = now
        self._messages: list[tuple[str, Message]] = []
        self._finished: list[ProposalResult] = []

        # The connected peers, each with the random id of its process (its run id), or None if the
        # peer's release sends none.
        self._connected: dict[str, AcceptedRun | None] = {}

        # The state of the current pre-vote or election.
        self._pre_votes: set[str] = set()
        self._pre_vote_term = 0
        self._pre_vote_until = -math.inf
        self.unplanned_term = 0  # Of the last pre-vote we started or granted; transfers have none.
        self._votes: set[str] = set()
        self._release: LeaseRelease | None = None
        self._trusts_leader_until = -math.inf
        # When the last message from a leader arrived, on trio's clock.
        self.last_contact_at: float | None = None

        # Leader state. ``_announced`` is the (last index, commit index) of the latest broadcast.
        # ``_snapshot_digest`` caches the (index, CRC-32) of the snapshot being sent.
        self._peers: defaultdict[str, _FollowerProgress] = defaultdict(_FollowerProgress)
        self._announced = (0, 0)
        self._snapshot_digest = (0, 0)
        self._released_at: float | None = None

        # Pending proposals: log index -> (ticket, term).
        self._waiting: dict[int, tuple[int, int]] = {}
        self._last_ticket = 0
        self._frozen_reason: str | None = None

        # The snapshot being received, and the log growth since the last snapshot.
        self._incoming_snapshot = _IncomingSnapshot()
        self._log_growth = _LogGrowth()

        # The lease state is immutable; each step replaces it.
        self._lease_book = LeaseState.started(
            member_id,
            at=now.boot,
            lease_s=timings.lease_s,
            largest_s=journal.hard_state.largest_lease_s,
        )
        journal.record_lease_duration(timings.lease_s)
        self._engine = SyncObjEngine(member_id, journal, timings, self, mono=now.mono)
        if journal.snapshot is not None:
            machine.load(journal.snapshot.state)
            self._engine.restored_snapshot(journal.snapshot.index)
        self._configured: RaftConfiguration | None = None
        self._use_newest_configuration()
        journal.sync()

    # ------------------------------------------------------------------------------- state

    @property
    def role(self) -> Role:
        """The current role; "waiting" if this member is not in its latest configuration."""
        if self.configuration.find(self.id) is None:
            return "waiting"
        names: dict[int, Role] = {LEADER: "leader", CANDIDATE: "candidate"}
        return names.get(self._engine.role, "follower")

    @property
    def _is_leader(self) -> bool:
        return self._engine.role == LEADER

    @property
    def term(self) -> int:
        return self._engine.term

    @property
    def leader(self) -> str | None:
        return self._engine.leader

    @property
    def configuration(self) -> RaftConfiguration:
        return self.journal.configuration

    @property
    def commit(self) -> int:
        return self._engine.commit

    @property
    def applied(self) -> int:
        return self._engine.applied

    @property
    def ready(self) -> bool:
        """Whether this member is the leader and has applied an entry of its own term.

        Only then is it sure to have applied everything that earlier leaders committed.
        """
        return self._is_leader and self.applied >= self._engine.first_own_entry > 0

    def heard_at(self, peer: str) -> float | None:
        """Return when this leader last got a response from ``peer``, on trio's clock."""
        return self._peers[peer].heard_at

    def match_of(self, peer: str) -> int:
        """Return the highest log index known to be replicated on ``peer`` (Raft's matchIndex)."""
        return self._engine.match_of(peer)

    def lease(self) -> LeaseInterval | None:
        """Return the interval in which this member may write DNS, on the boot clock.

        Returns None if it has no lease. A new leader has none until it has applied an entry of its
        own term (`ready`), and until the cluster's bootstrap is complete (`has_begun`).
        """
        if not (self.ready and self.has_begun):
            return None
        return self._lease_book.lease_interval(self.configuration.voters)

    @property
    def has_begun(self) -> bool:
        """Whether the cluster's bootstrap is complete.

        Until then it has no epoch for its fencing tokens, and may not write DNS.
        """
        return self.journal.configuration_at(self.commit)[1].epoch > BOOTSTRAP_EPOCH

    def deadline(self) -> float:
        """Return when `tick` is next due, on trio's clock. Any event may change this."""
        if self._is_leader:
            return self._engine.heartbeat_due_at
        due = self._engine.election_due_at
        if not self._is_voter():
            return math.inf if self.leader is None else due
        return due if due > self._now.mono else max(due, self._pre_vote_until)

    # -------------------------------------------------------------------------------- events

    def tick(self, now: Now) -> Effects:
        """Run any elections, heartbeats and commits that are due. Safe to call at any time."""
        return self._handle_event(now, lambda: None)

    def begin_run(self, run: str, now: Now) -> Effects:
        """Durably record a new random run id for this process (see `handshake`)."""
        return self._handle_event(now, lambda: self.journal.begin_run(run))

    def bootstrap(self, first: RaftConfiguration, now: Now) -> Effects:
        """Bootstrap a cluster with the configuration ``first``, whose only voter is this member.

        Does nothing if this member has ever belonged to a cluster.
        """

        def append() -> None:
            if is_unused(self.journal):
                self.journal.append(bootstrap_entry(first))

        return self._handle_event(now, append)

    def connected(self, peer: str, now: Now, *, run: AcceptedRun | None = None) -> Effects:
        """Handle a new connection to ``peer``, which replaces any older one.

        ``run`` is the run id of the peer's process, or None if its release has no run ids.
        """

        def begin() -> None:
            self._connected[peer] = run
            one = self._peers[peer]
            # Messages in flight on the peer's previous connection are lost, so stop waiting for
            # their replies.
            one.void_to = one.answered = one.chunk = one.sequence
            one.next = (self.match_of(peer) or self.journal.last) + 1
            if self._is_leader and self.configuration.find(peer) is not None:
                self._engine.heartbeat_due_at = now.mono - 1

        return self._handle_event(now, begin)

    def accept_run(self, peer: str, run: str, now: Now) -> Effects:
        """Record the new run id that a connected peer has announced."""

        def accept() -> None:
            if (known := self._connected.get(peer)) is not None:
                self._connected[peer] = known._replace(run=run)

        return self._handle_event(now, accept)

    def disconnected(self, peer: str, now: Now) -> Effects:
        """Handle the loss of the connection to ``peer``."""

        def end() -> None:
            self._connected.pop(peer, None)
            if peer == self.leader:
                # The leader's process has probably exited, so start an election soon.
                self._trusts_leader_until = -math.inf
                soon = now.mono + self._rng.uniform(0, self._timings.heartbeat_s)
                self._engine.election_due_at = min(self._engine.election_due_at, soon)

        return self._handle_event(now, end)

    def receive(self, peer: str, message: Message, now: Now) -> Effects:
        """Handle a message from a peer that has completed the handshake."""
        return self._handle_event(now, lambda: self._receive(peer, message))

    def propose(self, data: bytes, now: Now, *, version: int = 1) -> tuple[int, Effects]:
        """Propose a command, and return the ticket that its `ProposalResult` will carry.

        Raises `CommandRefused` if this member cannot accept proposals now.
        """
        [ticket], effects = self.propose_all((regular_command(data, version),), now)
        return ticket, effects

    def propose_all(self, commands: Sequence[bytes], now: Now) -> tuple[list[int], Effects]:
        """Propose several encoded commands with one disk sync and one round of messages.

        The commands come from `regular_command` or `opaque_command`. `CommandRefused` rejects all
        of them together. Each proposal gets its result once. Losing the leadership does not produce
        a result, since the next leader may still commit the entry.
        """
        self._refuse_unless_leading()
        if self._frozen_reason is not None:
            raise CommandRefused(self._frozen_reason)
        self.check_proposal_limits(commands)
        tickets = [self._last_ticket + number for number in range(1, len(commands) + 1)]
        self._last_ticket += len(commands)

        def append() -> None:
            for ticket, command in zip(tickets, commands, strict=True):
                entry = RaftEntry(command, self.journal.last + 1, self.term)
                self.journal.append(entry)
                self._waiting[entry.position] = (ticket, entry.term)

        return tickets, self._handle_event(now, append)

    def check_proposal_limits(self, commands: Sequence[bytes], *, queued: int = 0) -> None:
        """Raise `CommandRefused` if a command is too large or too many would be pending.

        ``queued`` is the number of other commands that the caller will propose first.
        """
        if self.pending + queued + len(commands) > PENDING_MAX:
            raise CommandRefused(f"{PENDING_MAX} commands are already pending; try again later.")
        if any(len(command) > COMMAND_BYTES_MAX for command in commands):
            raise CommandRefused(f"The command exceeds the limit of {COMMAND_BYTES_MAX} bytes.")

    @property
    def pending(self) -> int:
        """The number of proposals that have no result yet."""
        return len(self._waiting)

    def propose_configuration(self, new: RaftConfiguration, now: Now) -> tuple[int, Effects]:
        """Propose a new cluster configuration, subject to the rules of `why_change_refused`."""
        self._refuse_unless_leading()
        if self.commit < self._engine.first_own_entry:
            raise CommandRefused(
                "The leader was just elected and cannot change the membership yet; try again "
                "in a few seconds."
            )
        if self.journal.configuration_index > self.commit:
            raise CommandRefused(
                f"An earlier membership change (index {self.journal.configuration_index}) is "
                "not committed yet; try again after a quorum has confirmed it."
            )
        change = ConfigurationChange(self.configuration, new)
        if (refusal := why_change_refused(change, leader=self.id)) is not None:
            raise CommandRefused(refusal)
        [ticket], effects = self.propose_all((configuration_command(change),), now)
        return ticket, effects

    def begin_round(self, now: Now) -> tuple[tuple[int, int], Effects]:
        """Send a heartbeat to all members to verify that this member is still the leader.

        Returns the heartbeat's id and the effects. Pass the id to `is_round_confirmed` to learn
        whether a quorum acknowledged the heartbeat.
        """
        self._refuse_unless_leading()
        effects = self._handle_event(now, self.broadcast)
        return (self.term, self._lease_book.newest_round), effects

    def is_round_confirmed(self, round_: tuple[int, int]) -> bool | None:
        """Return whether a quorum has acknowledged the heartbeat that `begin_round` sent.

        The result is False if this member has since lost the leadership, and None while it is still
        waiting.
        """
        term, number = round_
        if not self._is_leader or self.term != term:
            return False
        heard = self._lease_book.confirmed_round(self.configuration.voters)
        return True if heard >= number else None

    @property
    def confirmed_boot(self) -> float:
        """When the latest heartbeat that a quorum acknowledged was sent, on the boot clock.

        Minus infinity if there is no such heartbeat, or it no longer counts toward the lease.
        """
        newest = self._lease_book.newest_confirmed(self.configuration.voters)
        return -math.inf if newest is None else newest.sent_at

    def freeze_proposals(self, reason: str | None) -> None:
        """Reject new proposals with ``reason``, so that a successor can catch up with the log.

        The freeze ends when this is called with None, or when the role changes.
        """
        self._frozen_reason = reason

    def transfer_leadership(self, target: str | None, now: Now) -> tuple[str, Effects]:
        """Start a leadership transfer to ``target``, or to the most up-to-date voter if None.

        Gives up the lease for the rest of this term, then sends `TimeoutNow` (`safety.md` 1.5). No
        DNS write may be in flight. If no member takes over, this one steps down, since a leader
        without a lease is useless. Raises `CommandRefused` if no successor is ready.
        """
        self._refuse_unless_leading()
        successor = self._choose_successor(target)

        def begin() -> None:
            self._lease_book, release = self._lease_book.release(at=now.boot)
            if self._released_at is None:
                self._released_at = now.mono
            self._send(successor, TimeoutNow(self.term, release.wait_s))

        return successor, self._handle_event(now, begin)

    def step_down(self, now: Now) -> Effects:
        """Become a follower. The next leader still waits for this member's lease to expire."""
        return self._handle_event(now, lambda: self._engine.step_down(self.term))

    def drop_lease(self) -> None:
        """Drop the lease after a clock jump (`safety.md` 1.1); the next round renews it."""
        self._lease_book = self._lease_book.forget_rounds()

    def snapshot(self, now: Now) -> Effects:
        """Take a snapshot now, if anything was applied since the last one."""
        return self._handle_event(now, self._compact)

    def compact(self, draft: SnapshotDraft, state: bytes, now: Now) -> Effects:
        """Replace the log entries that ``draft`` covers with a snapshot.

        ``state`` is the draft's state, encoded as bytes.
        """
        return self._handle_event(now, lambda: self._store_snapshot(draft, state))

    # ----------------------------------------------------------------------- inside an event

    def _handle_event(self, now: Now, act: Callable[[], None]) -> Effects:
        """Run ``act`` as one event: do all resulting work, sync the log, and return the effects."""
        if self._fatal_error is not None:
            raise StoreError(
                f"This member has stopped after an error: {self._fatal_error}"
            ) from self._fatal_error
        self._now = now
        self._messages, self._finished = [], []
        try:
            self._engine.set_time(now.mono)
            act()
            self._use_newest_configuration()
            self._run_due_work()
            self._accept_runs()
            self.journal.sync()
        except BaseException as e:
            self._fatal_error = e
            raise
        return Effects(tuple(self._messages), tuple(self._finished))

    def _use_newest_configuration(self) -> None:
        """Switch to the latest configuration in the log, whether or not it is committed."""
        if self.configuration is self._configured:
            return
        self._configured = self.configuration
        for member in self.configuration.members:
            if member.id != self.id and not self._engine.has_peer(member.id):
                # A re-added member may have a different log than before, so forget its old
                # progress. Its first response shows which entries it has.
                self._peers[member.id].next = self.journal.last + 1
        self._engine.use_configuration(self.configuration)

    def _run_due_work(self) -> None:
        """Run the Raft timers that are due, and send new entries to the followers until none are
        left to announce.
        """
        for _ in range(TURNS_MAX):
            self._engine.tick()
            if not self._is_leader or self._announced == (self.journal.last, self.commit):
                break
            self.broadcast()
        patience_s = 2 * self._timings.election_s_max
        if self._released_at is not None and self._now.mono > self._released_at + patience_s:
            self._engine.step_down(self.term)
        if not self.settings.compacts_in_background and self.is_snapshot_due:
            self._compact()

    def _accept_runs(self) -> None:
        """Record the run id (the id of the running process) of each connected peer.

        This is repeated because a peer may have become a member after it connected.
        """
        for peer, run in self._connected.items():
            if run is not None:
                self.journal.accept_run(peer, run)

    def _send(self, peer: str, message: Message) -> None:
        self._messages.append((peer, message))

    def _refuse_unless_leading(self) -> None:
        if not self._is_leader:
            leader = self.leader
            where = f"; the leader is {leader}" if leader else ", and no leader is known"
            raise CommandRefused(f"{self.id} is not the leader{where}.")

    def _receive(self, peer: str, message: Message) -> None:
        match message:
            case AppendEntries() | InstallSnapshot():
                self._on_leader_message(peer, message)
            case AppendEntriesReply() | StaleTermMessage() if message.term > self.term:
                self._engine.step_down(message.term)
            case AppendEntriesReply():
                # Accept replies only for the current term, and only from members of the
                # configuration.
                if self._is_leader and message.term == self.term and self._engine.has_peer(peer):
                    self._on_reply(peer, message)
            case RequestVote():
                self._engine.on_request_vote(
                    peer, message.term, message.last_index, message.last_term
                )
            case RequestVoteReply():
                self._on_vote(peer, message)
            case PreVote():
                self._answer_pre_vote(peer, message)
            case PreVoteReply():
                if message.current_term > self.term:
                    self._engine.step_down(message.current_term)
                elif message.granted and message.term == self._pre_vote_term:
                    self._pre_votes.add(peer)
            case TimeoutNow():
                if message.term == self.term and peer == self.leader and not self._is_leader:
                    self._on_timeout_now(message)

    # ------------------------------------------------------------------------------ elections

    # Three mechanisms make elections rare and fast. A candidate runs a pre-vote first. A member
    # rejects pre-votes if it recently heard from a leader. A member campaigns early when its
    # connection to the leader closes. None of this shortens a lease that a member has acknowledged
    # (`safety.md` 1.6).
    #
    # From here on, most public methods implement `pysyncobj_adapter.EngineHooks`.

    def _is_voter(self) -> bool:
        """Return whether this member may campaign for leader.

        It must be a voter in the latest configuration in its own log, and that configuration must
        name the incarnation of its directory.
        """
        me = self.configuration.find(self.id)
        return (
            me is not None and me.suffrage == "voter" and me.incarnation == self.journal.incarnation
        )

    def election_timeout_s(self) -> float:
        return self._rng.uniform(self._timings.election_s_min, self._timings.election_s_max)

    def may_campaign(self) -> bool:
        """Return whether to start an election, now that the election timeout has expired.

        Runs a pre-vote first, unless this is the only voter or the leader requested the election.
        """
        if not self._is_voter():
            # A non-voter never campaigns, but it must still forget a leader that is gone.
            self._engine.leader = None
            return False
        voters, term = self.configuration.voters, self.term + 1
        if len(voters) == 1 or self._release is not None:
            return True
        if self._pre_vote_term == term and len(self._pre_votes & voters) >= majority(len(voters)):
            return True
        if self._now.mono >= self._pre_vote_until:
            self._pre_vote_until = self._now.mono + self.election_timeout_s()
            self._pre_vote_term, self._pre_votes = term, {self.id}
            self.unplanned_term = term
            self._engine.leader = None
            for peer in sorted(voters - {self.id}):
                self._send(peer, PreVote(term, self.journal.last, self.journal.last_term))
        return False

    def _answer_pre_vote(self, peer: str, message: PreVote) -> None:
        journal = self.journal
        fresh = (message.last_term, message.last_index) >= (journal.last_term, journal.last)
        calm = self._is_leader or self._now.mono < self._trusts_leader_until
        granted = message.term > self.term and fresh and not calm
        if granted:
            self.unplanned_term = message.term
        self._send(peer, PreVoteReply(message.term, self.term, granted))

    def _on_timeout_now(self, call: TimeoutNow) -> None:
        """Handle the leader's request to take over, by starting an election immediately.

        The election must start while this message is being handled, because the leader's release of
        its lease (`LeaseRelease`) applies to no later election.
        """
        if self._is_voter():
            self._release = LeaseRelease(call.term, call.wait_s)
            self._engine.election_due_at = -math.inf
            self._engine.tick()
            self._release = None

    def became_candidate(self, term: int) -> None:
        self._lease_book = self._lease_book.become_candidate(
            term, at=self._now.boot, release=self._release
        )
        self._votes, self._pre_votes = {self.id}, set()

    def send_request_vote(self, peer: str, term: int, last: int, last_term: int) -> None:
        self._send(peer, RequestVote(term, last, last_term))

    def send_vote(self, peer: str, term: int) -> None:
        left_s = self._lease_book.promised_lease_remaining_s(self._now.boot)
        self._send(peer, RequestVoteReply(term, left_s))

    def _on_vote(self, peer: str, vote: RequestVoteReply) -> None:
        """Count a granted vote, once per voter in the configuration."""
        if self._engine.role != CANDIDATE or vote.term != self.term:
            return
        if peer in self._votes or peer not in self.configuration.voters:
            return
        self._votes.add(peer)
        self._lease_book = self._lease_book.record_vote(
            vote.term, left_s=vote.left_s, at=self._now.boot
        )
        self._engine.on_vote(peer, vote.term)

    def became_leader(self) -> None:
        self._lease_book = self._lease_book.become_leader()
        self._frozen_reason = self._released_at = None
        for peer, before in self._peers.items():
            # Continue each peer's sequence numbers instead of restarting them, so that a reply from
            # an earlier term cannot match a new request.
            number = before.sequence
            self._peers[peer] = _FollowerProgress(
                next=self.journal.last + 1,
                sequence=number,
                answered=number,
                void_to=number,
                chunk=number,
            )

    def became_follower(self) -> None:
        self._lease_book = self._lease_book.become_follower()
        self._frozen_reason = self._released_at = None

    def _choose_successor(self, target: str | None) -> str:
        """Return ``target``, or the most up-to-date connected voter if it is None.

        Raises `CommandRefused` unless that voter has the entire log.
        """
        others = self.configuration.voters & self._connected.keys() - {self.id}
        able = {voter: self.match_of(voter) for voter in others}
        if target is None:
            if not able:
                raise CommandRefused(
                    "No other voter is connected, so no member can take over as the leader."
                )
            target = max(able, key=lambda one: (able[one], one))
        if target not in able:
            raise CommandRefused(
                f"{target} cannot take over: the new leader must be another voter that is "
                "connected to the current leader."
            )
        if able[target] == 0:
            raise CommandRefused(
                f"{target} cannot take over, because it has not confirmed any log entry to the "
                "current leader. Check with `dnslbctl members` that it is responding."
            )
        if able[target] != self.journal.last:
            raise CommandRefused(
                f"{target} is still catching up (log index {able[target]} of "
                f"{self.journal.last}); try again."
            )
        return target

    # -------------------------------------------------------------- the log, from the leader

    def broadcast(self) -> None:
        """Send new entries or a heartbeat to each connected member, as one numbered round.

        Each message carries the round number, so that its response renews the leader's lease.
        """
        self._engine.heartbeat_due_at = self._now.mono + self._timings.heartbeat_s
        self.journal.record_lease_duration(self._timings.lease_s)
        self._lease_book = self._lease_book.begin_heartbeat_round(at=self._now.boot)
        self._announced = (self.journal.last, self.commit)
        for member in self.configuration.members:
            peer = member.id
            if peer in self._connected and not self._send_missing(peer):
                self._send_heartbeat(peer)

    def _send_missing(self, peer: str) -> bool:
        """Send a follower the entries or snapshot chunk that it lacks; return whether any was sent.

        Nothing is sent if the follower is up to date or too many messages are in flight.
        """
        one, journal = self._peers[peer], self.journal
        if one.next <= journal.first:
            return self._send_chunk(peer)
        before = one.sequence
        while one.next <= journal.last and one.sequence - one.answered < INFLIGHT_MAX:
            entries = journal.read_from(one.next, bytes_max=BATCH_BYTES_MAX, count_max=ENTRIES_MAX)
            prev, one.next = one.next - 1, entries[-1].position + 1
            self._send_append_entries(peer, prev, entries)
        return one.sequence > before

    def _send_heartbeat(self, peer: str) -> None:
        """Send an empty AppendEntries.

        If the follower needs a snapshot, the message refers to `FIRST_ENTRY`, which every log
        matches.
        """
        after = self._peers[peer].next
        needs_snapshot = after <= self.journal.first
        self._send_append_entries(peer, FIRST_ENTRY.position if needs_snapshot else after - 1, ())

    def _send_append_entries(self, peer: str, prev: int, entries: tuple[RaftEntry, ...]) -> None:
        # The first entry is identical in every log, so its term is known even after compaction.
        is_first = prev == FIRST_ENTRY.position
        prev_term = FIRST_ENTRY.term if is_first else self.journal.term_at(prev)
        if prev_term is None:
            raise RaftInvariantError(
                f"cannot send log entries to {peer}: the preceding entry ({prev}) is not in "
                "this member's Raft log"
            )
        one = self._peers[peer]
        one.sequence += 1
        self._send(
            peer,
            AppendEntries(
                term=self.term,
                round=self._lease_book.newest_round,
                lease_s=self._timings.lease_s,
                sequence=one.sequence,
                commit=self.commit,
                prev_index=prev,
                prev_term=prev_term,
                entries=entries,
            ),
        )

    def _send_chunk(self, peer: str) -> bool:
        """Send the follower's next snapshot chunk, and return whether it was sent.

        Nothing is sent while a recently sent chunk is still unacknowledged.
        """
        one, snapshot = self._peers[peer], self.journal.snapshot
        if snapshot is None:
            raise RaftInvariantError(f"{peer} needs a snapshot, but none exists")
        patience_s = self._timings.election_s_max
        if one.chunk > one.answered and self._now.mono < one.chunk_at + patience_s:
            return False
        if self._snapshot_digest[0] != snapshot.index:
            self._snapshot_digest = (snapshot.index, zlib.crc32(snapshot.state))
        offset = min(one.offset, len(snapshot.state))
        one.sequence += 1
        one.chunk, one.chunk_at = one.sequence, self._now.mono
        self._send(
            peer,
            InstallSnapshot(
                term=self.term,
                round=self._lease_book.newest_round,
                lease_s=self._timings.lease_s,
                sequence=one.sequence,
                index=snapshot.index,
                index_term=snapshot.term,
                configuration=snapshot.configuration,
                configuration_index=snapshot.configuration_index,
                size=len(snapshot.state),
                digest=self._snapshot_digest[1],
                offset=offset,
                data=snapshot.state[offset : offset + CHUNK_BYTES_MAX],
            ),
        )
        return True

    def _on_reply(self, peer: str, reply: AppendEntriesReply) -> None:
        """Update a follower's progress and the lease from its reply in the current term."""
        one, last, match = self._peers[peer], self.journal.last, self.match_of(peer)
        beyond = reply.matches and reply.next_index > last + 1
        if reply.sequence > one.sequence or beyond:
            raise RaftInvariantError(
                f"Raft protocol violation: {peer} acknowledged message {reply.sequence} and "
                f"log index {reply.next_index - 1}, but was only sent message {one.sequence} "
                f"and index {last}"
            )
        one.heard_at = self._now.mono
        one.answered = max(one.answered, reply.sequence)
        self._lease_book = self._lease_book.acknowledge(peer, term=reply.term, number=reply.round)
        if reply.matches:
            if reply.next_index - 1 > match:
                match = reply.next_index - 1
                one.next = max(one.next, reply.next_index)
        elif reply.sequence > one.void_to:
            # The follower rejected our log index. Other messages that are already in flight used
            # the same wrong index, so ignore their rejections.
            one.void_to = one.sequence
            one.next = max(match + 1, min(reply.next_index, one.next - 1), 2)
        self._engine.record_response(peer, match)
        snapshot = self.journal.snapshot
        if snapshot is not None and reply.snapshot == snapshot.index:
            one.offset = reply.offset
        elif reply.snapshot == 0:
            one.offset = 0
        if one.next <= last and peer in self._connected:
            # The follower still lacks entries, so send them now instead of at the next heartbeat.
            self._send_missing(peer)

    # ---------------------------------------------------------------- the log, to a follower

    def _on_leader_message(self, peer: str, call: AppendEntries | InstallSnapshot) -> None:
        if call.term < self.term:
            self._send(peer, StaleTermMessage(self.term))
            return
        if call.term == self.term and self.leader not in (None, peer):
            raise RaftInvariantError(
                f"{peer} and {self.leader} are both the leader of term {call.term}"
            )
        self._engine.on_append_entries(peer, call.term)
        now = self.last_contact_at = self._now.mono
        self._trusts_leader_until = now + LEADER_STICKINESS * self._timings.election_s_min
        self._pre_votes, self._pre_vote_until = set(), -math.inf
        # Record the leader's lease before acknowledging it, so that any later leader waits for it
        # to expire. Its duration is stored on disk, because after a restart a member must wait out
        # the longest lease that it may have acknowledged.
        self.journal.record_lease_duration(call.lease_s)
        self._lease_book = self._lease_book.promise(at=self._now.boot, lease_s=call.lease_s)
        if isinstance(call, AppendEntries):
            self._on_entries(peer, call)
        else:
            self._on_chunk(peer, call)

    def _on_entries(self, leader: str, call: AppendEntries) -> None:
        """Handle AppendEntries (new entries or a heartbeat) as a follower.

        A matching entry is never removed, even if the message is shorter than the log. Only entries
        that were compared with the message are acknowledged and committed.
        """
        journal = self.journal
        prev, prev_term, entries = call.prev_index, call.prev_term, call.entries
        end = prev + len(entries)
        if any(entry.position != prev + 1 + i for i, entry in enumerate(entries)):
            # The entries are not consecutive, so acknowledge nothing.
            return
        if prev < journal.first:
            # Skip the entries that precede the start of this member's log. They are committed, and
            # so identical on all members.
            entries = entries[journal.first - prev :]
            prev, prev_term = journal.first, journal.entries[0].term
        known = journal.term_at(prev)
        if known is not None and known != prev_term and prev <= self.commit:
            raise RaftInvariantError(
                f"Raft log entry {prev} from the leader {leader} conflicts with an entry that "
                "this member has already committed"
            )
        if known != prev_term:
            self._send_append_reply(leader, call, self._next_index_to_try(prev), matches=False)
            return
        self._store_entries(prev, entries)
        self._engine.raise_commit(min(call.commit, end))
        self._send_append_reply(leader, call, end + 1, matches=True)

    def _next_index_to_try(self, prev: int) -> int:
        """Return the index from which the leader should retry after a log mismatch.

        This skips the whole conflicting term, so that the leader retries once per term instead of
        once per entry.
        """
        journal = self.journal
        if prev > journal.last:
            return journal.last + 1
        term = journal.term_at(prev)
        while prev > journal.hard_state.commit and journal.term_at(prev - 1) == term:
            prev -= 1
        return prev

    def _store_entries(self, prev: int, entries: tuple[RaftEntry, ...]) -> None:
        """Append new entries, truncating the log only from the first conflicting entry."""
        journal = self.journal
        fits = 0
        while fits < len(entries) and journal.term_at(prev + 1 + fits) == entries[fits].term:
            fits += 1
        new = entries[fits:]
        if not new:
            return
        if journal.last >= new[0].position:
            journal.truncate_from(new[0].position)
        journal.append(*new)

    def _on_chunk(self, leader: str, call: InstallSnapshot) -> None:
        """Receive a snapshot chunk, and install the snapshot once it is complete."""
        if call.index <= self.commit:
            self._incoming_snapshot = _IncomingSnapshot()
            self._send_append_reply(leader, call, call.index + 1, matches=True)
            return
        key = (leader, call.term, call.index, call.size, call.digest)
        if self._incoming_snapshot.key != key:
            self._incoming_snapshot = _IncomingSnapshot(key)
        data = self._incoming_snapshot.data
        if call.offset == len(data) and len(data) + len(call.data) <= call.size:
            data += call.data
        if len(data) == call.size and zlib.crc32(data) == call.digest:
            self._install_snapshot(call, bytes(data))
            self._send_append_reply(leader, call, call.index + 1, matches=True)
            return
        if len(data) >= call.size:
            data.clear()
        self._send_append_reply(
            leader, call, 1, matches=True, snapshot=call.index, offset=len(data)
        )

    def _install_snapshot(self, call: InstallSnapshot, state: bytes) -> None:
        self._incoming_snapshot = _IncomingSnapshot()
        self._machine.load(state)
        self.journal.install_snapshot(
            RaftSnapshot(
                call.index, call.index_term, call.configuration, call.configuration_index, state
            )
        )
        self._engine.restored_snapshot(call.index)
        for position in [one for one in self._waiting if one <= call.index]:
            ticket, _ = self._waiting.pop(position)
            self._finished.append(ProposalResult(ticket, position, "unknown"))

    def _send_append_reply(
        self,
        leader: str,
        call: AppendEntries | InstallSnapshot,
        after: int,
        *,
        matches: bool,
        snapshot: int = 0,
        offset: int = 0,
    ) -> None:
        heard = AppendEntriesReply(
            call.term, call.round, call.sequence, after, matches, snapshot, offset
        )
        self._send(leader, heard)

    # ----------------------------------------------------------------- applying and snapshots

    def apply(self, entry: RaftEntry) -> None:
        """Apply the next committed entry, and complete the proposal that was waiting for it."""
        result = self._apply_entry(entry) if entry.command[:1] == COMMAND else None
        ticket, term = self._waiting.pop(entry.position, (0, 0))
        if ticket:
            outcome: Outcome = "applied" if term == entry.term else "replaced"
            mine = result if outcome == "applied" else None
            self._finished.append(ProposalResult(ticket, entry.position, outcome, mine))

    def _apply_entry(self, entry: RaftEntry) -> object:
        """Apply a command to the state machine, and return its result or exception.

        An exception does not stop the log, because every member raises the same one.
        """
        known = self.settings.command_version
        version = entry.command[1] if len(entry.command) > 1 else 0
        if version > known:
            raise StoreError(
                "This member cannot read the Raft log, because a newer dnslb wrote to it "
                f"(command version {version}; this dnslb supports only up to {known}). Upgrade "
                "this member."
            )
        try:
            return self._machine.apply(entry.position, entry.command[2:])
        except Exception as e:  # noqa: BLE001 (whatever it is, it may not stop the log)
            return e

    @property
    def is_snapshot_due(self) -> bool:
        """Whether enough entries or bytes were applied since the last snapshot (see
        `RaftSettings`).
        """
        journal, settings, grown = self.journal, self.settings, self._log_growth
        snapshot, applied = journal.snapshot, self.applied
        since = snapshot.index if snapshot else 1
        if grown.since != since:
            self._log_growth = grown = _LogGrowth(since, since)
        for index in range(grown.upto + 1, applied + 1):
            grown.bytes += len(journal.entries[index - journal.first].command)
        grown.upto = max(grown.upto, applied)
        # A snapshot rewrites the whole state, so let the log grow longer when the state is large.
        enough = max(settings.compact_bytes, 2 * len(snapshot.state) if snapshot else 0)
        return applied - since >= settings.compact_every or grown.bytes >= enough

    def draft_snapshot(self) -> SnapshotDraft:
        """Capture a snapshot of the current state. Encode it in a thread, then call `compact`."""
        index = self.applied
        term = self.journal.term_at(index)
        assert term is not None
        configuration_index, configuration = self.journal.configuration_at(index)
        snapshot = RaftSnapshot(index, term, configuration, configuration_index, b"")
        return SnapshotDraft(snapshot, self._machine.save())

    def _compact(self) -> None:
        draft = self.draft_snapshot()
        self._store_snapshot(draft, draft.encode())

    def _store_snapshot(self, draft: SnapshotDraft, state: bytes) -> None:
        journal = self.journal
        if journal.snapshot is not None and journal.snapshot.index >= draft.snapshot.index:
            return
        if len(state) > STATE_BYTES_MAX:
            raise StoreError(
                f"The replicated state is {len(state)} bytes, over the snapshot limit of "
                f"{STATE_BYTES_MAX}."
            )
        snapshot, settings = replace(draft.snapshot, state=state), self.settings
        journal.compact(snapshot, keep=settings.keep, keep_bytes=settings.keep_bytes)


def is_unused(journal: RaftLog) -> bool:
    """Return whether this member's directory has never belonged to a cluster."""
    hard_state = journal.hard_state
    return not (hard_state.cluster_id or hard_state.term or journal.last > 1)


def bootstrap_cluster(
    journal: RaftLog, *, member_id: str, address: str, cluster_id: str, epoch: int
) -> bool:
    """Create a new cluster with this member as its only voter (`safety.md` 5.3).

    Returns False and changes nothing if the directory has ever belonged to a cluster, so
    -raft-bootstrap can safely stay in a unit file. ``cluster_id`` is a new random hexadecimal
    string. ``epoch`` is the greater of the Unix time and the highest epoch in an ownership marker
    plus 1. Raises `InvalidValue` or `StoreError`.
    """
    if not is_unused(journal):
        return False
    member = RaftServer(member_id, address, "voter", journal.incarnation)
    journal.append(bootstrap_entry(RaftConfiguration(cluster_id, epoch, (member,))))
    journal.sync()
    return True
