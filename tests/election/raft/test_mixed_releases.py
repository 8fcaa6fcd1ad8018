"""What a member reports and refuses while the others run a release with another command version."""

from pathlib import Path
from unittest import mock

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.raft import member_assembly
from dnslb.election.raft.status.local_alerts import UPDATE_INTERVAL_S
from dnslb.election.state_codec import from_bytes
from dnslb.errors import CommandRefused
from tests.election.raft.commands import propose_pause
from tests.election.raft.daemons import RaftCluster, RaftDaemon, raft_cluster

pytestmark = pytest.mark.slow


async def upgrade(cluster: RaftCluster, name: str) -> RaftDaemon:
    """Restart a member with the next command version, and wait for its next alert update."""
    await cluster.kill(cluster.daemons_by_name[name])
    with mock.patch.object(member_assembly, "COMMAND_VERSION", member_assembly.COMMAND_VERSION + 1):
        daemon = await cluster.open(name)
    await trio.sleep(UPDATE_INTERVAL_S + 0.1)
    return daemon


async def saved_pauses(daemon: RaftDaemon) -> set[str]:
    backup = await daemon.member.take_backup()
    return set(from_bytes(backup.data, "backup").state.operator.pauses)


async def test_upgraded_member_reports_the_old_majority_without_waiting_for_an_election(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, _):
        upgraded = await upgrade(cluster, "b")
        assert "b is waiting for the other members" in upgraded.alerts_by_key["raft-no-leader", "b"]
        assert upgraded.severities_by_key["raft-no-leader", "b"] == "warning"


async def test_every_alert_advises_upgrading_the_old_leader_last(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, leader):
        upgraded = await upgrade(cluster, "b")
        await trio.sleep(10)
        (advice,) = {
            upgraded.advice["raft-no-leader", "b"],
            upgraded.advice["raft-refused", "a"],
            upgraded.advice["raft-refused", "c"],
            leader.advice["raft-refused", "b"],
        }
        assert "the leader last" in advice
        assert "dnslbctl members" in advice


async def test_snapshot_is_refused_only_while_the_majority_runs_an_older_release(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, old_leader):
        await propose_pause(old_leader, "before")
        await trio.sleep(1)
        upgraded = await upgrade(cluster, "b")
        with pytest.raises(CommandRefused, match=r"older dnslb release.*snapshot on a or c"):
            await upgraded.member.take_backup()
        assert await saved_pauses(old_leader) == {"before"}

        await upgrade(cluster, "c")
        await cluster.wait_for_lease_holder(excluded_name="a")
        assert await saved_pauses(upgraded) == {"before"}
        assert await saved_pauses(old_leader) == {"before"}
