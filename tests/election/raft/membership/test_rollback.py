"""A failed add_voter or leadership transfer is rolled back."""

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft.consensus.log import RaftConfiguration
from dnslb.election.raft.membership import admin
from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Pause
from dnslb.model.state.stored_state import State
from tests.election.raft.commands import expect_command_refused, suffrage_by_member
from tests.election.raft.daemons import RaftDaemon, raft_cluster
from tests.state_changes import set_pause

type Clock = trio.testing.MockClock


def prevent_catch_up(daemon: RaftDaemon, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(daemon.member.node.member, "match_of", lambda peer: 0)


def member_addresses(daemon: RaftDaemon) -> dict[str, str]:
    return {member.id: member.address for member in daemon.member.view().members}


@pytest.mark.slow
async def test_node_catching_up_to_become_a_voter_is_shown_as_staging(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a), trio.open_nursery() as nursery:
        await cluster.open("c")
        prevent_catch_up(daemon_a, monkeypatch)
        nursery.start_soon(expect_command_refused, daemon_a, "add_voter", "c", "c:1", "0")
        await trio.sleep(2)
        assert suffrage_by_member(daemon_a)["c"] == "staging"
        await trio.sleep(admin.CATCH_UP_TIMEOUT_S)
        assert "c" not in suffrage_by_member(daemon_a)


@pytest.mark.slow
@pytest.mark.parametrize("address", ["c:1", "c2:1"])
async def test_failed_promotion_leaves_a_nonvoter_at_its_old_address(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        cluster.daemons_by_name["c2"] = await cluster.open("c")
        await daemon_a.run_raft_command("add_nonvoter", "c", "c:1", "0")
        prevent_catch_up(daemon_a, monkeypatch)
        message = await expect_command_refused(daemon_a, "add_voter", "c", address, "0")
        assert message == (
            "c did not catch up with the leader's log within 20 s. The membership is unchanged."
        )
        assert suffrage_by_member(daemon_a) == {"a": "voter", "b": "voter", "c": "nonvoter"}
        assert member_addresses(daemon_a)["c"] == "c:1"


@pytest.mark.slow
async def test_failed_promotion_reports_its_cause(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        await cluster.open("c")
        real_commit = daemon_a.member._membership._commit_configuration

        async def refuse_promotion(new_config: RaftConfiguration) -> int:
            if "c" in new_config.voters:
                raise CommandRefused("Nothing is voted on today.")
            return await real_commit(new_config)

        monkeypatch.setattr(daemon_a.member._membership, "_commit_configuration", refuse_promotion)
        assert await expect_command_refused(daemon_a, "add_voter", "c", "c:1", "0") == (
            "Nothing is voted on today. The membership is unchanged."
        )
        assert suffrage_by_member(daemon_a) == {"a": "voter", "b": "voter"}


@pytest.mark.slow
async def test_unconfirmed_rollback_is_not_reported_as_done(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        await cluster.open("c")
        prevent_catch_up(daemon_a, monkeypatch)
        real_commit = daemon_a.member._membership._commit_configuration

        async def fail_rollback(new_config: RaftConfiguration) -> int:
            if new_config.member("c") is None:
                await trio.sleep_forever()
            return await real_commit(new_config)

        monkeypatch.setattr(daemon_a.member._membership, "_commit_configuration", fail_rollback)
        with trio.fail_after(admin.CATCH_UP_TIMEOUT_S + 6):
            message = await expect_command_refused(daemon_a, "add_voter", "c", "c:1", "0")
        assert message == (
            "c did not catch up with the leader's log within 20 s. dnslb tried to undo the "
            "membership change for c, but a quorum has not confirmed that "
            "yet. Check the membership with `dnslbctl raft get-configuration`."
        )
        assert suffrage_by_member(daemon_a)["c"] == "nonvoter"


async def test_handover_that_is_cancelled_while_writes_drain_lets_them_resume(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (_, daemon_a):
        assert daemon_a.lease is not None
        daemon_a.work_duration_s = 2.0
        with trio.move_on_after(0.5):
            await daemon_a.member.elector.hand_over("b")
        assert daemon_a.quiesce_log == [f"resume {daemon_a.lease.term}"]


@pytest.mark.slow
async def test_cancelled_handover_keeps_the_lease_and_resumes_the_writers(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(0.5)
        old_lease = daemon_a.lease
        assert old_lease is not None
        await cluster.kill(cluster.daemons_by_name["c"])
        with trio.move_on_after(0.5) as scope:
            await daemon_a.member.elector.hand_over("c")
        assert scope.cancelled_caught
        assert daemon_a.quiesce_log == [f"rest {old_lease.term}", f"resume {old_lease.term}"]
        assert daemon_a.lease is not None
        assert daemon_a.lease.token == old_lease.token
        pause = set_pause(Pause("", "why", "eve", 1.0))
        state = await daemon_a.member.store.propose((pause,))
        assert isinstance(state, State)


@pytest.mark.slow
async def test_caught_up_but_unresponsive_node_is_not_promoted(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        await cluster.open("c")
        monkeypatch.setattr(
            daemon_a.member._membership, "_members_up", lambda: frozenset({"a", "b"})
        )
        assert "c did not catch up" in await expect_command_refused(
            daemon_a, "add_voter", "c", "c:1", "0"
        )
        assert suffrage_by_member(daemon_a) == {"a": "voter", "b": "voter"}


async def test_transfer_by_the_only_voter_is_refused_without_pausing_writes(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (_, daemon_a):
        message = await expect_command_refused(daemon_a, "leadership_transfer")
        assert message == "a is the only voter, so no member can take over."
        assert daemon_a.quiesce_log == []
