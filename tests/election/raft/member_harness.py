"""Runs one Raft member, while the test plays its peers and advances the clock."""

import random
import zlib
from collections.abc import Callable
from itertools import pairwise

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.core import Effects, RaftMember
from dnslb.election.raft.consensus.lease import LAN_TIMINGS
from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftEntry,
    RaftLog,
    RaftServer,
    bootstrap_entry,
    encode_regular_command,
)
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
)
from dnslb.election.raft.consensus.proposals import ProposalResult
from dnslb.errors import CommandRefused
from dnslb.model.current_time import Now
from tests.election.raft.memory_store import MemoryStore

INCARNATION = "ab"


class RecordingStateMachine:
    """A state machine that records the applied commands, and fails on ``failing_command``."""

    def __init__(self) -> None:
        self.applied_commands: list[bytes] = []
        self.failing_command: bytes | None = None

    can_save = True

    def apply(self, index: int, version: int, data: bytes) -> object:
        if data == self.failing_command:
            raise CommandRefused("choked")
        self.applied_commands.append(data)
        return index

    def save(self) -> Callable[[], bytes]:
        state = b"\n".join(self.applied_commands)
        return lambda: state

    def load(self, state: bytes) -> None:
        self.applied_commands = state.split(b"\n") if state else []


def raft_server(
    member_id: str, suffrage: str = "voter", incarnation: str = INCARNATION
) -> RaftServer:
    return RaftServer(member_id, f"{member_id}:1", suffrage, incarnation)  # type: ignore[arg-type]


def make_raft_config(voter_ids: str, nonvoter_ids: str = "") -> RaftConfiguration:
    servers = [raft_server(name) for name in voter_ids] + [
        raft_server(name, "nonvoter") for name in nonvoter_ids
    ]
    return RaftConfiguration("c1", 7, tuple(sorted(servers)))


def raft_entry(index: int, term: int, data: bytes | None = None) -> RaftEntry:
    return RaftEntry(
        encode_regular_command(b"%d" % index if data is None else data, 1), index, term
    )


class MemberHarness:
    """The member ``a`` under test.

    ``voter_ids`` is the configuration in log entry 2, or "" for a node that waits to be added.
    """

    def __init__(
        self,
        voter_ids: str = "abc",
        *,
        store: MemoryStore | None = None,
        settings: RaftSettings | None = None,
        nonvoter_ids: str = "",
    ) -> None:
        self.settings = settings or RaftSettings(LAN_TIMINGS)
        self.now_mono = 100.0
        self.sent_messages: list[tuple[str, Message]] = []
        self.proposal_results: list[ProposalResult] = []
        self.store = store or MemoryStore(INCARNATION)
        if store is None and voter_ids:
            log = RaftLog(self.store)
            log.append(bootstrap_entry(make_raft_config(voter_ids, nonvoter_ids)))
            log.sync()
        self.start()

    def start(self) -> None:
        self.state_machine = RecordingStateMachine()
        self.member = RaftMember(
            "a", RaftLog(self.store), self.state_machine, self.settings, random.Random(1), self.now
        )

    def restart(self) -> None:
        self.store = self.store.reopen_after_power_loss()
        self.start()

    @property
    def now(self) -> Now:
        return Now(mono=self.now_mono, boot=self.now_mono + 1000, wall=self.now_mono)

    def record_effects(self, effects: Effects) -> list[tuple[str, Message]]:
        self.sent_messages += effects.messages
        self.proposal_results += effects.proposal_results
        return list(effects.messages)

    def receive(self, peer: str, message: Message) -> list[tuple[str, Message]]:
        return self.record_effects(self.member.receive(peer, message, self.now))

    def wait(self, seconds: float) -> list[tuple[str, Message]]:
        self.now_mono += seconds
        return self.record_effects(self.member.tick(self.now))

    def propose(self, data: bytes) -> int:
        [ticket], effects = self.member.propose_all([encode_regular_command(data, 1)], self.now)
        self.record_effects(effects)
        return ticket

    def sent_of_type[Kind: Message](
        self, message_type: type[Kind], peer: str | None = None
    ) -> list[Kind]:
        """Return all messages of a kind that the member has sent, to one peer or to all."""
        return [
            message
            for recipient, message in self.sent_messages
            if isinstance(message, message_type) and peer in (None, recipient)
        ]

    # ---------------------------------------------------------------------- what others would do

    def connect(self, *peers: str) -> None:
        for peer in peers:
            self.record_effects(self.member.on_connected(peer, self.now))

    def become_leader(self, *voters: str) -> int:
        """Elect the member with the votes of ``voters``, and return the term."""
        self.connect(*voters)
        self.wait(10)
        term = self.member.term + 1
        for voter in voters:
            self.receive(voter, PreVoteReply(term, term - 1, granted=True))
        assert self.sent_of_type(RequestVote)[-1].term == term
        for voter in voters:
            self.receive(voter, RequestVoteReply(term, 0.0))
        assert self.member.role == "leader"
        return term

    def deliver_append(
        self,
        leader: str,
        term: int,
        prev_index: int,
        prev_term: int,
        *entries: RaftEntry,
        commit_index: int = 1,
        round_number: int = 1,
        lease_s: float = 0.4,
    ) -> AppendEntriesReply | None:
        """Deliver a leader's message, and return the reply."""
        message = AppendEntries(
            term, round_number, lease_s, 1, commit_index, prev_index, prev_term, entries
        )
        replies = [
            reply
            for _, reply in self.receive(leader, message)
            if isinstance(reply, AppendEntriesReply)
        ]
        return replies[-1] if replies else None

    def acknowledge(
        self, peer: str, *, up_to_index: int | None = None, term: int | None = None
    ) -> None:
        """Acknowledge the newest message to a peer, completely or up to an index."""
        last_append = self.sent_of_type(AppendEntries, peer)[-1]
        last_index = self.member.log.last if up_to_index is None else up_to_index
        reply_term = last_append.term if term is None else term
        self.receive(
            peer,
            AppendEntriesReply(
                reply_term, last_append.round, last_append.sequence, last_index + 1, matches=True
            ),
        )

    def role(self) -> str:
        return self.member.role

    @property
    def log(self) -> list[tuple[int, int]]:
        return [(log_entry.position, log_entry.term) for log_entry in self.member.log.entries]


def fill_log(
    harness: MemberHarness, last_index: int, *, term: int = 1, leader: str = "b"
) -> AppendEntriesReply:
    """A follower with entries up to ``last_index``, all acknowledged."""
    harness.connect(leader)
    reply = harness.deliver_append(
        leader, term, 2, 0, *(raft_entry(i, term) for i in range(3, last_index + 1))
    )
    assert reply is not None
    assert reply.next_index == last_index + 1
    return reply


def snapshot_chunks(
    state: bytes, index: int, term: int, *split_offsets: int
) -> list[InstallSnapshot]:
    boundaries = [0, *split_offsets, len(state)]
    return [
        InstallSnapshot(
            term,
            2,
            0.4,
            3,
            index,
            term,
            make_raft_config("abc"),
            2,
            len(state),
            zlib.crc32(state),
            start,
            state[start:end],
        )
        for start, end in pairwise(boundaries)
    ]
