"""Runs commands on in-process Raft members, and reads their results."""

import pytest

from dnslb.election.raft.storage.command_codec import (
    ReplicatedChange,
    decode_change,
    decode_command,
)
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterReply
from dnslb.model.operator_commands import Pause
from tests.election.raft.daemons import RaftDaemon
from tests.state_changes import set_pause


def suffrage_by_member(daemon: RaftDaemon) -> dict[str, str]:
    return {member.id: member.suffrage for member in daemon.member.view().members}


def log_index_of(reply: ClusterReply) -> int:
    (line,) = reply.lines
    assert line == f"index: {reply.values['index']}"
    return int(str(reply.values["index"]))


async def expect_command_refused(daemon: RaftDaemon, *args: str) -> str:
    with pytest.raises(CommandRefused) as exc_info:
        await daemon.run_raft_command(*args)
    return str(exc_info.value)


async def propose_pause(leader: RaftDaemon, scope: str) -> None:
    await leader.member.store.propose((set_pause(Pause(scope, "why", "kim", 1.0)),))


def decode_changes(command: bytes) -> tuple[ReplicatedChange, ...]:
    return tuple(decode_change(kind, payload) for kind, payload in decode_command(command).changes)
