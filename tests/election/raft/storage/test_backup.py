"""A backup snapshot is never empty, and is marked if it may be stale."""

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.raft.storage import backup
from dnslb.election.state_codec import from_bytes
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterCommand, ClusterReply
from dnslb.model.state.decision_rows import GuardState
from dnslb.model.state.stored_state import RecordDecisions
from tests.election.raft.commands import propose_pause
from tests.election.raft.daemons import RaftDaemon, raft_cluster


async def take_backup(daemon: RaftDaemon) -> tuple[set[str], str | None]:
    data, stale_reason = await daemon.member.take_backup()
    return set(from_bytes(data, "backup").state.operator.pauses), stale_reason


@pytest.mark.slow
async def test_backup_on_a_follower_includes_the_latest_acknowledged_command(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await propose_pause(daemon_a, "newest")
        assert await take_backup(cluster.daemons_by_name["c"]) == ({"newest"}, None)
        assert await take_backup(daemon_a) == ({"newest"}, None)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a", "c"], ids=["leader", "follower"])
async def test_isolated_member_reports_that_it_may_be_stale(
    autojump_clock: MockClock, tmp_path: Path, name: str
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await propose_pause(daemon_a, "old")
        await take_backup(cluster.daemons_by_name[name])
        cluster.isolate(cluster.daemons_by_name[name])
        paused_scopes, stale_reason = await take_backup(cluster.daemons_by_name[name])
        assert paused_scopes == {"old"}
        assert stale_reason


async def test_empty_state_is_refused(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path) as (cluster, daemon_a):
        with pytest.raises(CommandRefused, match="the cluster has stored nothing yet"):
            await take_backup(daemon_a)
        await propose_pause(daemon_a, "old")
        with pytest.raises(
            CommandRefused, match=r"not part of a cluster yet.*take the snapshot on another member"
        ):
            await take_backup(await cluster.open("b"))


async def test_member_that_lags_behind_the_barrier_reports_that_it_may_be_stale(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (_, daemon_a):
        await propose_pause(daemon_a, "old")
        member = daemon_a.member

        async def commit_far_ahead(command: ClusterCommand) -> ClusterReply:
            return ClusterReply("done", {"index": member.node.member.applied_index + 100})

        result = await backup.take_backup(member.node, member.machine, commit_far_ahead)
        assert "a did not catch up with the leader" in (result.stale_reason or "")


async def test_guard_ages_are_current_if_their_anchor_is_older_than_the_last_decision(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    withdrawn = ("www.example.org", "192.0.2.1")
    async with raft_cluster(tmp_path) as (_, daemon_a):
        await propose_pause(daemon_a, "old")
        for age_s in (5.0, 45.0):
            guard = GuardState(withdrawal_ages={withdrawn: age_s})
            await daemon_a.member.store.propose((RecordDecisions({}, guard),))
            await trio.sleep(40)
        assert daemon_a.member.machine.guard_reference_age_s == 40.0
        saved_state = from_bytes((await daemon_a.member.take_backup()).data, "backup")
        elapsed_s = saved_state.guard_age_s(daemon_a.clock.now().wall)
    assert saved_state.state.guard.withdrawal_ages[withdrawn] + elapsed_s == pytest.approx(
        85, abs=1
    )
