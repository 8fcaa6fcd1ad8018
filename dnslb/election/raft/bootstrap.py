"""The first start of a cluster whose members are known (``-raft-first-members``).

The members wait with empty directories until each of them has found all others, and none of them
belongs to a cluster. Then one of them, the founder, founds a cluster in which only it has a vote,
and adds the others as `add_voter` does. The cluster writes nothing before all of them have a vote
(`safety.md` 5.3). So of two founders with the same list, at most one can ever write.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from contextlib import suppress

import trio

from dnslb.election.raft import message_text
from dnslb.election.raft.admin import MembershipChanges
from dnslb.election.raft.handshake import Hello
from dnslb.election.raft.lease import PROFILES, promise_s
from dnslb.election.raft.log import UNDATED, Configuration, Member
from dnslb.election.raft.node import RaftNode
from dnslb.errors import CommandRefused
from dnslb.model.lease import next_epoch
from dnslb.net.clock import Clock

LOOK_S = 0.5
"""Between two looks at members that are missing."""
ELSEWHERE_S = 5.0
"""How long another first member may belong to a cluster before that is told: usually it is the
founder, which adds this one next."""
OLD_LEASE_S = max(promise_s(profile.lease_s) for profile in PROFILES.values())
"""A directory that was lost may have acknowledged a lease in another cluster. It belonged to the
same host, so the lease has run out so long after that host got its vote here."""


class FirstStart:
    """``first_members``: id → address of all, empty without ``-raft-first-members``. ``may_found``:
    False if this directory may be that of another member."""

    def __init__(
        self,
        node: RaftNode,
        membership: MembershipChanges,
        clock: Clock,
        first_members: Mapping[str, str],
        *,
        may_found: bool,
    ) -> None:
        self._node = node
        self._membership = membership
        self._clock = clock
        me = node.member.id
        self._others = {one: at for one, at in first_members.items() if one != me}
        self.is_planned = me in first_members
        self._is_founder = may_found and me == min(first_members, default=None)
        self._address = first_members.get(me, "")
        self._missing: dict[str, str] = {}
        self._elsewhere: dict[str, tuple[float, str]] = {}
        self._met: dict[str, Hello] = {}

    async def run(self) -> None:
        """Returns when the cluster has begun."""
        member = self._node.member
        while self.is_planned and not member.configuration.cluster_id:
            await self._look()
            if self._is_founder and len(self._met) == len(self._others):
                self._node.found(self._first_configuration())
            await trio.sleep(LOOK_S)
        while not member.has_begun:
            if member.ready:
                await self._complete()
                await trio.sleep(LOOK_S)
            else:
                await self._node.wait_event()

    async def _look(self) -> None:
        """Asks all others at once who they are."""
        self._met = {}
        async with trio.open_nursery() as nursery:
            for one, address in self._others.items():
                nursery.start_soon(self._ask, one, address)

    async def _ask(self, peer: str, address: str) -> None:
        since, _ = self._elsewhere.pop(peer, (self._clock.now().mono, ""))
        try:
            hello = await self._node.transport.probe(peer, address)
        except CommandRefused as refused:
            self._missing[peer] = str(refused).removesuffix(".")
            return
        if hello.command_version < self._node.member.settings.command_version:
            self._missing[peer] = f"{peer} runs an older release"
            return
        self._missing.pop(peer, None)
        if hello.cluster_id:
            self._elsewhere[peer] = since, hello.cluster_id
        else:
            self._met[peer] = hello

    def _first_configuration(self) -> Configuration:
        incarnation = self._node.member.journal.incarnation
        us = Member(self._node.member.id, self._address, "voter", incarnation)
        others = (
            Member(one, address, "nonvoter", self._met[one].incarnation)
            for one, address in self._others.items()
        )
        return Configuration(secrets.token_hex(8), UNDATED, tuple(sorted((us, *others))))

    async def _complete(self) -> None:
        """As the leader: gives each member its vote, and then the cluster its epoch."""
        for one in self._without_vote():
            with suppress(CommandRefused):
                await self._membership.add(one.id, one.address, "voter")
        if not self._without_vote():
            await trio.sleep(OLD_LEASE_S)
            with suppress(CommandRefused):
                wall = self._clock.now().wall
                await self._membership.raise_epoch(next_epoch(wall, UNDATED))

    def _without_vote(self) -> tuple[Member, ...]:
        members = self._node.member.configuration.members
        return tuple(one for one in members if one.suffrage == "nonvoter")

    # --------------------------------------------------------------------------------- for people

    def advice(self) -> message_text.Advice | None:
        """What this member waits for, if a person can do something about it."""
        member = self._node.member
        if member.configuration.cluster_id:
            names = [one.id for one in self._without_vote()]
            is_founding = member.configuration.epoch == UNDATED
            return message_text.not_begun(names) if is_founding and names else None
        if self._elsewhere:
            there = min(self._elsewhere)
            since, cluster_id = self._elsewhere[there]
            if self._clock.now().mono < since + ELSEWHERE_S:
                return None
            return message_text.began_without(member.id, self._address, there, cluster_id)
        return message_text.not_met(member.id, self._missing) if self._missing else None
