"""A strict fake of a Raft cluster behind the control server's cluster port.

It validates the commands and their arguments as the real cluster does, so that an invalid request
from the console fails the test. It runs no elections.
"""

from dataclasses import replace
from typing import Any

from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import (
    ClusterCommand,
    ClusterReply,
    ClusterView,
    MemberView,
    Suffrage,
)
from dnslbctl.usage.raft_usage import COMMANDS
from tests.doubles.operations import FakeOperations

_LOCAL_COMMANDS = frozenset({"get_configuration", "snapshot", "stats"})


def _make_reply(**fields: object) -> ClusterReply:
    lines = (f'{k}: "{v}"' if isinstance(v, str) else f"{k}: {v}" for k, v in fields.items())
    return ClusterReply(tuple(lines), fields)


class Cluster:
    """Changes the members of a `FakeOperations`. ``index`` is the newest configuration's."""

    def __init__(self, fake_ops: FakeOperations, index: int = 183_911) -> None:
        self._fake_ops = fake_ops
        self.index = index

    async def execute(self, command: ClusterCommand) -> ClusterReply:
        self._fake_ops.cluster_commands.append(command)
        argument_names = COMMANDS.get(command.name)
        if argument_names is None or len(argument_names) != len(command.arguments):
            raise CommandRefused(f"{command.name}: wrong words {command.arguments}")
        arguments_by_name = dict(zip(argument_names, command.arguments, strict=True))
        if self.view.leader is None and command.name not in _LOCAL_COMMANDS:
            raise CommandRefused("no leader is known")
        handler: Any = getattr(self, f"_{command.name}", None)
        if handler is None:
            raise CommandRefused(f"{command.name} is not played here")
        reply = handler(**arguments_by_name)
        assert isinstance(reply, ClusterReply)
        return reply

    @property
    def view(self) -> ClusterView:
        return self._fake_ops.members

    def _find_member(self, id: str) -> MemberView:  # noqa: A002 - as the contract calls it
        for member in self.view.members:
            if member.id == id:
                return member
        raise CommandRefused(f"{id} is no member")

    def _set_members(self, members: tuple[MemberView, ...]) -> ClusterReply:
        self.index += 300
        self._fake_ops.members = replace(self.view, members=members)
        return _make_reply(index=self.index)

    def _check_index(self, previous_index: str) -> None:
        expected_index = int(previous_index)
        if expected_index and expected_index != self.index:
            raise CommandRefused(
                f"the configuration is at index {self.index}, not {expected_index}"
            )

    def _add_member(
        self,
        id: str,  # noqa: A002
        address: str,
        previous_index: str,
        suffrage: Suffrage,
    ) -> ClusterReply:
        self._check_index(previous_index)
        conflicting_members = [m for m in self.view.members if m.address == address and m.id != id]
        if conflicting_members:
            raise CommandRefused(
                f"{address} is already the address of the member {conflicting_members[0].id}"
            )
        new_member = MemberView(
            id, address, suffrage, "follower", False, "0.1.0", "abcdef0123", 0.1, 0, 0, True
        )
        other_members = tuple(m for m in self.view.members if m.id != id)
        return self._set_members((*other_members, new_member))

    def _add_voter(self, **kwargs: str) -> ClusterReply:
        return self._add_member(**kwargs, suffrage="voter")

    def _add_nonvoter(self, **kwargs: str) -> ClusterReply:
        return self._add_member(**kwargs, suffrage="nonvoter")

    def _check_quorum_without(self, id: str) -> None:  # noqa: A002
        other_voters = [m for m in self.view.members if m.suffrage == "voter" and m.id != id]
        down_count = sum(m.reached is False for m in other_voters)
        if len(other_voters) - down_count < len(other_voters) // 2 + 1:
            raise CommandRefused(f"without {id} the rest could not elect a leader")

    def _demote_voter(self, id: str, previous_index: str) -> ClusterReply:  # noqa: A002
        self._check_index(previous_index)
        member = self._find_member(id)
        self._check_quorum_without(id)
        other_members = tuple(m for m in self.view.members if m.id != id)
        return self._set_members((*other_members, replace(member, suffrage="nonvoter")))

    def _remove_server(self, id: str, previous_index: str) -> ClusterReply:  # noqa: A002
        self._check_index(previous_index)
        if self._find_member(id).suffrage == "voter":
            self._check_quorum_without(id)
        return self._set_members(tuple(m for m in self.view.members if m.id != id))

    def _leadership_transfer(self) -> ClusterReply:
        for member in self.view.members:
            if member.suffrage == "voter" and member.role != "leader":
                return self._leadership_transfer_to_server(member.id, member.address)
        raise CommandRefused("there is nobody to hand over to")

    def _leadership_transfer_to_server(self, id: str, address: str) -> ClusterReply:  # noqa: A002
        member = self._find_member(id)
        if member.address != address:
            raise CommandRefused(f"{id} is at {member.address}, not at {address}")
        if member.suffrage != "voter":
            raise CommandRefused(f"{id} is no voter")
        if member.reached is False:
            raise CommandRefused(f"{id} did not take over in time; fra-1 leads again")
        term = (self.view.term or 0) + 1
        self._fake_ops.members = replace(
            self.view,
            role="follower",
            term=term,
            leader=(id, address),
            members=tuple(
                replace(other_member, role="leader" if other_member.id == id else "follower")
                for other_member in self.view.members
            ),
        )
        return _make_reply(id=id, address=address, term=term)

    def _stats(self) -> ClusterReply:
        return _make_reply(state="LEADER", latest_configuration="[]")

    def _get_configuration(self) -> ClusterReply:
        servers = [
            {"suffrage": member.suffrage.upper(), "id": member.id, "address": member.address}
            for member in self.view.members
        ]
        lines = tuple(
            f'suffrage: {server["suffrage"]} id: "{server["id"]}" address: "{server["address"]}"'
            for server in servers
        )
        return ClusterReply(lines, {"servers": servers, "index": self.index})

    def _snapshot(self) -> ClusterReply:
        return ClusterReply(("ok",), {"ok": True})
