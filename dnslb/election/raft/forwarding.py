"""Forwards commands and reads from members that do not lead to the leader, and answers them there.

A command is sent once. If no answer comes, the caller is told that it may or may not have been
done. The member that received it has already checked who may ask.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Protocol, TypeVar

import trio

from dnslb.api.version import HERE
from dnslb.election.interfaces import Note
from dnslb.election.raft import peers
from dnslb.election.raft.messages import PEER_PAYLOAD_BYTES_MAX, PeerPayload
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.peer_queries import QUESTIONS
from dnslb.election.raft.peers import (
    LeaderReply,
    LeaderRequest,
    OperatorCommandRequest,
    PeerMessage,
    RaftCommandRequest,
    ReadRequest,
)
from dnslb.errors import CommandRefused, NoLeader, NotLeader
from dnslb.model.cluster import ClusterCommand, ClusterReply, MemberAnswers
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.net.clock import mono_s

UNDER_WAY_MAX = 100
RAFT_S_MAX = 60.0
READ_S_MAX = 5.0
READ_BYTES_MAX = PEER_PAYLOAD_BYTES_MAX - 1024
LEADER_S_MAX = 3.0
"""How long a command waits for a leader: long enough for some elections."""
SPARE_S = 5.0
LATE_S = 2.0
"""How long a former leader may still answer: the command itself may have made it hand over."""


class LeaderCommands(Protocol):
    """What a leader does for other members. Implemented by `member.RaftElection`."""

    async def lead(self, command: ClusterCommand) -> ClusterReply: ...

    async def perform_here(self, command: Command, timeout_s: float) -> CommandReply: ...

    async def read_here(self, path: str, parameters: Mapping[str, str]) -> bytes: ...


@dataclass(eq=False)
class _PendingRequest:
    """``reads``: it changes nothing, so that a missing answer does no harm. ``own``: it need not be
    a leader that answers."""

    leader: str
    reads: bool
    own: bool = False
    event: trio.Event = field(default_factory=trio.Event)
    answer: LeaderReply | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class LeaderForwarding:
    """``leader``: carries out the requests of others while this member leads."""

    def __init__(self, node: RaftNode, leader: LeaderCommands, note: Note) -> None:
        self._node = node
        self._leader = leader
        self._note = note
        self._too_long: set[type[PeerMessage]] = set()
        self._tickets = count(1)
        self._waiting: dict[int, _PendingRequest] = {}
        self._under_way = 0
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """Serves requests of other members until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            await trio.sleep_forever()

    # ------------------------------------------------------------------------------- who leads

    async def find_leader(self) -> str:
        """The id of the member that leads, which may be this one. Raises `NoLeader`."""
        member = self._node.member
        with trio.move_on_after(LEADER_S_MAX):
            while True:
                await trio.lowlevel.checkpoint()
                if member.role == "waiting":
                    raise NoLeader(
                        f"{member.id} waits to be added to a cluster; nobody here leads it"
                    )
                if member.role == "leader" and member.ready:
                    return member.id
                if member.leader not in (None, member.id):
                    assert member.leader is not None
                    return member.leader
                await self._node.wait_event()
        if (words := self._node.removed_members.get(member.id)) is not None:
            raise NoLeader(f"{member.id} was taken out of its cluster {words}; ask a member of it")
        raise NoLeader(
            f"no leader is known to {member.id} (term {member.term}); nothing was changed"
        )

    # ------------------------------------------------------------------------------- requests

    async def ask_raft(self, leader: str, command: ClusterCommand) -> ClusterReply:
        """Raises `CommandRefused`; if it is a `NotLeader`, that names the address to ask
        instead."""
        answer = await self._ask(leader, lambda t: RaftCommandRequest(t, command), RAFT_S_MAX)
        return _fitting(leader, answer.raft)

    async def ask_command(self, leader: str, command: Command, timeout_s: float) -> CommandReply:
        """As `ask_raft`."""
        answer = await self._ask(
            leader, lambda t: OperatorCommandRequest(t, command, timeout_s), timeout_s + SPARE_S
        )
        return _fitting(leader, answer.command)

    async def ask_read(self, leader: str, path: str, parameters: Mapping[str, str]) -> bytes:
        """As `ask_raft`: the leader's response as bytes."""
        answer = await self._ask(leader, lambda t: ReadRequest(t, path, {**parameters}), READ_S_MAX)
        return _fitting(leader, answer.read)

    async def ask_member(self, peer: str, path: str, parameters: Mapping[str, str] = {}) -> bytes:
        """What a connected member answers to one of `inquiries.QUESTIONS`. Raises
        `CommandRefused`."""
        answer = await self._ask(peer, lambda t: ReadRequest(t, path, {**parameters}), READ_S_MAX)
        return answer.read or b""

    async def ask_members(self, path: str, parameters: Mapping[str, str]) -> MemberAnswers:
        """What each other member answers by itself."""
        told = MemberAnswers({}, {})
        own = {**parameters, HERE: "1"}

        async def ask(peer: str) -> None:
            try:
                reply = await self._ask(
                    peer, lambda ticket: ReadRequest(ticket, path, own), READ_S_MAX
                )
                told.answers[peer] = reply.read or b""
            except CommandRefused as refused:  # too slow, too much, or of an older release
                told.silent[peer] = str(refused)

        member, connected = self._node.member, self._node.transport.peers
        async with trio.open_nursery() as nursery:
            for other in member.configuration.members:
                if other.id in connected:
                    nursery.start_soon(ask, other.id)
                elif other.id != member.id:
                    told.silent[other.id] = f"{member.id} is not connected to it"
        return told

    async def _ask(
        self, leader: str, ask: Callable[[int], LeaderRequest], timeout_s: float
    ) -> LeaderReply:
        if leader not in self._node.transport.peers:
            known = self._node.member.configuration.find(leader)
            if known is None:
                raise NoLeader(f"{leader} leads, and this member does not know its address yet")
            raise NotLeader(leader, known.address)
        ticket = next(self._tickets)
        question = ask(ticket)
        reads, own = isinstance(question, ReadRequest), _asks_for_own(question)
        request = self._waiting[ticket] = _PendingRequest(leader, reads, own)
        request.scope.deadline = mono_s() + timeout_s
        try:
            self.send(leader, question)
            with request.scope:
                await request.event.wait()
        finally:
            del self._waiting[ticket]
        answer = request.answer
        if answer is None and request.own:
            raise CommandRefused(f"no answer within {timeout_s:g} s, or the connection broke")
        if answer is None and request.reads:
            raise CommandRefused(f"{leader}, which leads or led, gives no answer")
        if answer is None:
            may_repeat = isinstance(question, OperatorCommandRequest) and question.command.wait
            raise (NoLeader if may_repeat else CommandRefused)(
                f"{leader}, which led then, gave no answer: it may or may not have been done; "
                "look before you try again"
            )
        if answer.refusal is not None:
            raise (NoLeader if answer.leaderless else CommandRefused)(answer.refusal)
        return answer

    def send(self, peer: str, message: PeerMessage) -> None:
        """Sends without waiting; the message may be lost. One that is too long, which its own
        bounds should prevent, is dropped and logged once per type."""
        data = peers.to_bytes(message)
        if len(data) <= PEER_PAYLOAD_BYTES_MAX:
            self._node.transport.send(peer, PeerPayload(data))
        elif type(message) not in self._too_long:
            self._too_long.add(type(message))
            tag = message.__struct_config__.tag
            text = (
                f"what members tell each other as {tag} has {len(data)} bytes; "
                f"more than {PEER_PAYLOAD_BYTES_MAX} are not handed on"
            )
            self._note("notice", text)

    # -------------------------------------------------------------------------------- answers

    def receive(self, peer: str, message: LeaderRequest | LeaderReply) -> None:
        match message:
            case LeaderReply():
                request = self._waiting.get(message.ticket)
                if request is not None and request.leader == peer:
                    request.answer = request.answer or message
                    request.event.set()
            case RaftCommandRequest() | OperatorCommandRequest() | ReadRequest():
                if self._nursery is None or self._under_way >= UNDER_WAY_MAX:
                    busy = f"{UNDER_WAY_MAX} commands are under way already; try again"
                    self.send(peer, LeaderReply(message.ticket, refusal=busy))
                    return
                self._under_way += 1
                self._nursery.start_soon(self._serve, peer, message)

    async def _serve(self, peer: str, ask: LeaderRequest) -> None:
        try:
            self.send(peer, await self._answer(ask))
        finally:
            self._under_way -= 1

    async def _answer(self, ask: LeaderRequest) -> LeaderReply:
        member = self._node.member
        if member.role != "leader" and not _asks_for_own(ask):
            sentence = f"{member.id} does not lead any more; nothing was changed"
            return LeaderReply(ask.ticket, refusal=sentence, leaderless=True)
        try:
            if isinstance(ask, RaftCommandRequest):
                return LeaderReply(ask.ticket, raft=await self._leader.lead(ask.command))
            if isinstance(ask, ReadRequest):
                data = await self._leader.read_here(ask.path, ask.parameters)
                if len(data) > READ_BYTES_MAX:
                    raise CommandRefused(f"that is too much to hand on: ask {member.id} itself")
                return LeaderReply(ask.ticket, read=data)
            reply = await self._leader.perform_here(ask.command, ask.timeout_s)
            return LeaderReply(ask.ticket, command=reply)
        except CommandRefused as refused:
            lost = isinstance(refused, NoLeader | NotLeader)
            return LeaderReply(ask.ticket, refusal=str(refused), leaderless=lost)

    def disconnected(self, peer: str) -> None:
        """No answer will come from this peer any more."""
        for request in self._waiting.values():
            if request.leader == peer:
                request.event.set()

    def after_event(self) -> None:
        """Shortens the wait for a member that no longer leads; it may be stopped or unreachable."""
        leader, now = self._node.member.leader, mono_s()
        for request in self._waiting.values():
            if request.leader == leader or request.own:
                continue
            if request.reads:
                request.event.set()
            elif leader is not None:
                request.scope.deadline = min(request.scope.deadline, now + LATE_S)


Answer = TypeVar("Answer")


def _fitting(leader: str, answer: Answer | None) -> Answer:
    """``answer``: None for an answer to another question."""
    if answer is None:
        raise CommandRefused(f"{leader} gave no answer that fits.")
    return answer


def _asks_for_own(ask: LeaderRequest) -> bool:
    """Whether any member can answer, by what it knows itself."""
    return isinstance(ask, ReadRequest) and (HERE in ask.parameters or ask.path in QUESTIONS)
