"""If a member's directory is cloned, its peers accept only one of the processes."""

import shutil
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft.network.handshake import (
    ADMISSION_TIMEOUT_S,
    CHALLENGE_TIMEOUT_S,
    RUN_ID_RENEWAL_INTERVAL_S,
)
from dnslb.errors import CommandRefused
from tests.election.raft.daemons import RaftCluster, RaftDaemon, raft_cluster

pytestmark = pytest.mark.slow

type Clock = trio.testing.MockClock
CLONE_ALERT_KEY = "raft-copy", "b"


def clone_member(cluster: RaftCluster) -> RaftDaemon:
    """Another machine with what is in b's directory now."""
    clone_directory = cluster.directory / "elsewhere" / "b"
    shutil.copytree(cluster.daemons_by_name["b"].directory, clone_directory)
    clone = cluster.daemons_by_name["copy"] = RaftDaemon("b", clone_directory, place="copy")
    return clone


def is_participating(daemon: RaftDaemon) -> bool:
    return daemon.running_member is not None and daemon.member.view().leader is not None


async def test_directory_clone_from_before_the_last_start_is_rejected(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b, daemon_c = cluster.daemons_by_name["b"], cluster.daemons_by_name["c"]
        await cluster.kill(daemon_b)
        clone = clone_member(cluster)
        await cluster.open("b")
        await trio.sleep(2)
        await cluster.open("copy")
        await trio.sleep(3)
        assert is_participating(daemon_b)
        assert not is_participating(clone)
        assert daemon_a.alerts_by_key[CLONE_ALERT_KEY].startswith(
            "rejected a clone of b running at copy:1"
        )
        assert clone.severities_by_key[CLONE_ALERT_KEY] == "critical"
        assert {kind for kind, _ in clone.alerts_by_key} == {"raft-copy"}
        for daemon in (daemon_b, daemon_c):
            await cluster.kill(daemon)
        await trio.sleep(4)
        assert daemon_a.member.view().leader is None, "one of three, and the copy is nobody"
        assert "raft-no-leader" in {kind for kind, _ in daemon_a.alerts_by_key}, (
            "no election can succeed"
        )
        await cluster.open("b")
        await cluster.kill(clone)
        await cluster.wait_for_lease_holder()
        await trio.sleep(20)
        assert CLONE_ALERT_KEY not in daemon_a.alerts_by_key


async def test_clone_of_a_running_member_is_rejected(autojump_clock: Clock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(2)
        clone = clone_member(cluster)
        await cluster.open("copy")
        await trio.sleep(5)
        assert not is_participating(clone)
        assert is_participating(cluster.daemons_by_name["b"])
        assert daemon_a.member.node.transport.peers == {"b", "c"}
        # Nor once the member has ended.
        await cluster.kill(cluster.daemons_by_name["b"])
        await cluster.kill(clone)
        await cluster.open("copy")
        await trio.sleep(5)
        assert not is_participating(clone)
        with pytest.raises(CommandRefused, match="the process at copy:1 is a clone of b"):
            await daemon_a.run_raft_command("add_voter", "b", "copy:1", "0")


async def test_process_is_not_admitted_while_one_voter_objects(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Rule 5.2: nor with a voter that has no contact with the member, and so does not object."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, _):
        await trio.sleep(2)
        clone_member(cluster)
        cluster.partitioned_pair = frozenset("bc")
        unaware_node = cluster.daemons_by_name["c"].member.node
        unaware_node.transport.disconnect("b")
        accepted_run = unaware_node.introduction("b").accepted
        await cluster.open("copy")
        await trio.sleep(5)
        assert "b" not in unaware_node.transport.peers
        assert unaware_node.introduction("b").accepted == accepted_run


@pytest.mark.parametrize("delay_s", [0.0, 0.3, 0.9])
async def test_exactly_one_of_two_clones_started_together_is_admitted(
    autojump_clock: Clock, tmp_path: Path, delay_s: float
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await cluster.kill(cluster.daemons_by_name["b"])
        clone = clone_member(cluster)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.open, "b")
            await trio.sleep(delay_s)
            nursery.start_soon(cluster.open, "copy")
        await trio.sleep(10)
        assert is_participating(cluster.daemons_by_name["b"]) != is_participating(clone)
        assert CLONE_ALERT_KEY in daemon_a.alerts_by_key


async def test_moved_directory_is_accepted_as_the_same_member(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await cluster.kill(cluster.daemons_by_name["b"])
        clone = clone_member(cluster)
        await cluster.open("copy")
        await trio.sleep(2)
        assert is_participating(clone)
        assert CLONE_ALERT_KEY not in daemon_a.alerts_by_key
        await daemon_a.run_raft_command("add_voter", "b", "copy:1", "0")


async def test_backup_of_a_running_member_is_rejected_after_an_hour_of_activity(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(2)
        clone = clone_member(cluster)
        await daemon_a.member.record_marker("example.org")
        autojump_clock.jump(RUN_ID_RENEWAL_INTERVAL_S)
        await trio.sleep(2)
        await cluster.kill(cluster.daemons_by_name["b"])
        await cluster.open("copy")
        await trio.sleep(5)
        assert not is_participating(clone)


async def test_startup_does_not_wait_for_unreachable_members(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        for name in "bc":
            await cluster.kill(cluster.daemons_by_name[name])
        await trio.sleep(5)
        assert daemon_a.member.view().leader is None
        await cluster.open("b")
        started_at = trio.current_time()
        await cluster.wait_for_lease_holder()
        assert trio.current_time() - started_at < ADMISSION_TIMEOUT_S + CHALLENGE_TIMEOUT_S
