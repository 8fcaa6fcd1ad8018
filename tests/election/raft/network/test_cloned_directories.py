"""If a member's directory is cloned, its peers accept only one of the processes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft.network.handshake import ADMISSION_S, PROOF_S, RENEWAL_S
from dnslb.errors import CommandRefused
from tests.election.raft.daemons import RaftCluster, RaftDaemon, raft_cluster

Clock = trio.testing.MockClock
COPY = "raft-copy", "b"


def copied(made: RaftCluster) -> RaftDaemon:
    """Another machine with what is in b's directory now."""
    there = made.directory / "elsewhere" / "b"
    shutil.copytree(made.daemons["b"].directory, there)
    copy = made.daemons["copy"] = RaftDaemon("b", there, place="copy")
    return copy


def takes_part(daemon: RaftDaemon) -> bool:
    return daemon.member_ is not None and daemon.member.view().leader is not None


async def test_directory_clone_from_before_the_last_start_is_rejected(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b, c = made.daemons["b"], made.daemons["c"]
        await made.shut(b)
        copy = copied(made)
        await made.open("b")
        await trio.sleep(2)
        await made.open("copy")
        await trio.sleep(3)
        assert takes_part(b)
        assert not takes_part(copy)
        assert a.rows[COPY].startswith("rejected a clone of b running at copy:1")
        assert copy.severities[COPY] == "critical"
        assert {kind for kind, _ in copy.rows} == {"raft-copy"}
        for daemon in (b, c):
            await made.shut(daemon)
        await trio.sleep(4)
        assert a.member.view().leader is None, "one of three, and the copy is nobody"
        assert "raft-no-leader" in {kind for kind, _ in a.rows}, "no election can succeed"
        await made.open("b")
        await made.shut(copy)
        await made.wait_lease()
        await trio.sleep(20)
        assert COPY not in a.rows


async def test_clone_of_a_running_member_is_rejected(autojump_clock: Clock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(2)
        copy = copied(made)
        await made.open("copy")
        await trio.sleep(5)
        assert not takes_part(copy)
        assert takes_part(made.daemons["b"])
        assert a.member.node.transport.peers == {"b", "c"}
        # Nor once the member has ended.
        await made.shut(made.daemons["b"])
        await made.shut(copy)
        await made.open("copy")
        await trio.sleep(5)
        assert not takes_part(copy)
        with pytest.raises(CommandRefused, match="the process at copy:1 is a clone of b"):
            await a.raft("add_voter", "b", "copy:1", "0")


async def test_process_is_not_admitted_while_one_voter_objects(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Rule 5.2: nor with a voter that has no contact with the member, and so does not object."""
    async with raft_cluster(tmp_path, "b", "c") as (made, _):
        await trio.sleep(2)
        copied(made)
        made.apart = frozenset("bc")
        unaware = made.daemons["c"].member.node
        unaware.transport.disconnect("b")
        accepted = unaware.introduction("b").accepted
        await made.open("copy")
        await trio.sleep(5)
        assert "b" not in unaware.transport.peers
        assert unaware.introduction("b").accepted == accepted


@pytest.mark.parametrize("later_s", [0.0, 0.3, 0.9])
async def test_exactly_one_of_two_clones_started_together_is_admitted(
    autojump_clock: Clock, tmp_path: Path, later_s: float
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await made.shut(made.daemons["b"])
        copy = copied(made)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(made.open, "b")
            await trio.sleep(later_s)
            nursery.start_soon(made.open, "copy")
        await trio.sleep(10)
        assert takes_part(made.daemons["b"]) != takes_part(copy)
        assert COPY in a.rows


async def test_moved_directory_is_accepted_as_the_same_member(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await made.shut(made.daemons["b"])
        copy = copied(made)
        await made.open("copy")
        await trio.sleep(2)
        assert takes_part(copy)
        assert COPY not in a.rows
        await a.raft("add_voter", "b", "copy:1", "0")


async def test_backup_of_a_running_member_is_rejected_after_an_hour_of_activity(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(2)
        copy = copied(made)
        await a.member.record_marker("example.org")
        autojump_clock.jump(RENEWAL_S)
        await trio.sleep(2)
        await made.shut(made.daemons["b"])
        await made.open("copy")
        await trio.sleep(5)
        assert not takes_part(copy)


async def test_startup_does_not_wait_for_unreachable_members(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        for name in "bc":
            await made.shut(made.daemons[name])
        await trio.sleep(5)
        assert a.member.view().leader is None
        await made.open("b")
        begun = trio.current_time()
        await made.wait_lease()
        assert trio.current_time() - begun < ADMISSION_S + PROOF_S
