"""The twenty admin commands on in-memory clusters: staging, and refusals with quorum figures."""

from pathlib import Path

import pytest
import trio
import trio.lowlevel
import trio.testing

from dnslb.election.raft.membership import admin
from dnslb.election.raft.membership.admin import ARG_COUNTS, LEADER_COMMANDS, MUTATING_COMMANDS
from dnslb.errors import CommandRefused
from dnslb.model.views.status import StatusAlert
from tests.election.raft.commands import expect_command_refused, log_index_of, suffrage_by_member
from tests.election.raft.daemons import RaftDaemon, raft_cluster

type Clock = trio.testing.MockClock


# ------------------------------------------------------------------------------------------ coming


async def test_add_voter_is_staged_and_idempotent(autojump_clock: Clock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path) as (cluster, daemon_a):
        daemon_b = await cluster.open("b")
        added_index = log_index_of(
            await daemon_a.run_raft_command("add_voter", "b", "b:1", "0", author="eve")
        )
        assert suffrage_by_member(daemon_a) == {"a": "voter", "b": "voter"}
        assert daemon_a.events[-1] == (
            "membership",
            "b at b:1 became a voter, by eve",
        )
        assert (
            log_index_of(await daemon_a.run_raft_command("add_voter", "b", "b:1", "0"))
            == added_index
        )
        assert (
            log_index_of(await daemon_a.run_raft_command("add_voter", "b", "b:1", str(added_index)))
            == added_index
        )
        await trio.sleep(0.2)
        assert daemon_b.voter_history[-1] == ("a", "b")
        assert daemon_b.member.view().leader == ("a", "a:1")
        assert daemon_b.member.view().cluster_id == daemon_a.member.view().cluster_id


@pytest.mark.slow
async def test_a_nonvoter_is_added_promoted_and_demoted(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        await cluster.open("c")
        log_index_of(await daemon_a.run_raft_command("add_nonvoter", "c", "c:1", "0"))
        assert suffrage_by_member(daemon_a)["c"] == "nonvoter"
        log_index_of(await daemon_a.run_raft_command("add_voter", "c", "c:1", "0"))
        assert suffrage_by_member(daemon_a)["c"] == "voter"
        assert "dnslbctl raft demote-voter" in await expect_command_refused(
            daemon_a, "add_nonvoter", "c", "c:1", "0"
        )
        first_index = log_index_of(await daemon_a.run_raft_command("demote_voter", "c", "0"))
        assert suffrage_by_member(daemon_a)["c"] == "nonvoter"
        assert (
            log_index_of(await daemon_a.run_raft_command("demote_voter", "c", "0")) == first_index
        )


@pytest.mark.slow
async def test_unreachable_or_misidentified_node_is_not_added(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        last_index = daemon_a.member.node.member.log.last
        assert "c:1 cannot be reached" in await expect_command_refused(
            daemon_a, "add_voter", "c", "c:1", "0"
        )
        await cluster.open("d")
        assert "expected member c, but reached member d" in await expect_command_refused(
            daemon_a, "add_voter", "c", "d:1", "0"
        )
        assert "b:1 is already the address of the member b" in await expect_command_refused(
            daemon_a, "add_voter", "c", "b:1", "0"
        )
        assert "host:port" in await expect_command_refused(
            daemon_a, "add_voter", "c", "nowhere", "0"
        )
        assert "a whole number" in await expect_command_refused(
            daemon_a, "add_voter", "d", "d:1", "-1"
        )
        assert "PREVIOUS_INDEX is 99" in await expect_command_refused(
            daemon_a, "add_voter", "d", "d:1", "99"
        )
        foreign_daemon = await cluster.open("e", should_bootstrap=True)
        assert foreign_daemon.member.view().role == "follower"
        assert "e belongs to cluster" in await expect_command_refused(
            daemon_a, "add_voter", "e", "e:1", "0"
        )
        assert daemon_a.member.node.member.log.last == last_index
        assert all(kind != "membership" for kind, _ in daemon_a.events[-6:])


@pytest.mark.slow
async def test_add_of_an_existing_member_id_with_a_new_state_directory_is_refused(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_c = cluster.daemons_by_name["c"]
        await cluster.kill(daemon_c)
        # Down, it is still the member that was added.
        log_index_of(await daemon_a.run_raft_command("add_voter", "c", "c:1", "0"))
        daemon_c.directory.rename(tmp_path / "lost")
        await cluster.open("c")
        assert "remove-server c` first" in await expect_command_refused(
            daemon_a, "add_voter", "c", "c:1", "0"
        )
        log_index_of(await daemon_a.run_raft_command("remove_server", "c", "0"))
        log_index_of(await daemon_a.run_raft_command("add_voter", "c", "c:1", "0"))
        assert suffrage_by_member(daemon_a)["c"] == "voter"


@pytest.mark.slow
async def test_duplicate_id_error_advises_a_new_id_if_the_member_is_running(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        cluster.daemons_by_name["d"] = RaftDaemon("c", tmp_path / "other", place="d")
        await cluster.open("d")
        assert await expect_command_refused(daemon_a, "add_voter", "c", "d:1", "0") == (
            "Two instances have the id c: the member running at c:1, and the instance at d:1. "
            "Give the instance at d:1 a different instance-identifier."
        )


@pytest.mark.slow
async def test_node_that_does_not_catch_up_is_removed_again(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        daemon_c = await cluster.open("c")
        monkeypatch.setattr(daemon_a.member.node.member, "match_of", lambda peer: 0)
        started_at = trio.current_time()
        message = await expect_command_refused(daemon_a, "add_voter", "c", "c:1", "0")
        assert trio.current_time() - started_at >= admin.CATCH_UP_TIMEOUT_S
        assert "c did not catch up with the leader's log within 20 s." in message
        assert message.endswith("The membership is unchanged.")
        assert suffrage_by_member(daemon_a) == {"a": "voter", "b": "voter"}
        assert daemon_a.events[-1][0] == "raft-refused"
        assert daemon_c.member.view().role in ("waiting", "follower")


@pytest.mark.slow
async def test_add_voter_changes_the_address_of_an_existing_member(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        cluster.daemons_by_name["b2"] = cluster.daemons_by_name["b"]
        assert "b2" not in suffrage_by_member(daemon_a)
        log_index_of(await daemon_a.run_raft_command("add_voter", "b", "b2:1", "0"))
        assert [member.address for member in daemon_a.member.view().members] == ["a:1", "b2:1"]
        await trio.sleep(2)
        assert (
            "the other members expect b at b2:1"
            in cluster.daemons_by_name["b"].alerts_by_key["raft-address", "b"]
        )


# ------------------------------------------------------------------------------------------- going


@pytest.mark.slow
async def test_change_that_would_lose_quorum_is_refused_with_the_voter_counts(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await cluster.kill(cluster.daemons_by_name["c"])
        await trio.sleep(2)
        assert await expect_command_refused(daemon_a, "remove_server", "b", "0") == (
            "after this change, the cluster would have 2 voters with a quorum of 2, but only 1 can "
            "be reached (a), so no leader could be elected. "
            "First start the other voters, or remove those that are permanently lost."
        )
        assert "a quorum of 2" in await expect_command_refused(daemon_a, "demote_voter", "b", "0")
        assert "d is not a member" in await expect_command_refused(
            daemon_a, "remove_server", "d", "0"
        )
        assert "check that c is running" in daemon_a.advice["raft-refused", "c"]
        await trio.sleep(11)
        assert daemon_a.alerts_by_key["raft-silent", "c"] == (
            "c at c:1 is not responding to the leader (connection refused)"
        )
        removal_index = log_index_of(await daemon_a.run_raft_command("remove_server", "c", "0"))
        repeat_reply = await daemon_a.run_raft_command("remove_server", "c", "0")
        assert repeat_reply.values == {"index": removal_index}, "a script can be repeated"
        assert repeat_reply.lines[1] == "# c was removed before: nothing was left to do"
        await trio.sleep(2)
        assert ("raft-silent", "c") not in daemon_a.alerts_by_key
        log_index_of(await daemon_a.run_raft_command("remove_server", "b", "0"))
        assert suffrage_by_member(daemon_a) == {"a": "voter"}
        assert "only voter; without it" in await expect_command_refused(
            daemon_a, "remove_server", "a", "0"
        )
        assert "only voter; without it" in await expect_command_refused(
            daemon_a, "demote_voter", "a", "0"
        )


@pytest.mark.slow
async def test_removing_the_leader_is_completed_by_its_successor(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(0.5)
        log_index_of(await daemon_a.run_raft_command("remove_server", "a", "0"))
        leader = await cluster.wait_for_lease_holder(excluded_name="a")
        assert suffrage_by_member(leader) == {"b": "voter", "c": "voter"}
        await trio.sleep(10)
        # It is told so when it asks, and elects nobody.
        assert "a was removed from the cluster" in daemon_a.alerts_by_key["raft-removed", "a"]
        assert leader.member.view().term == 2


async def test_removed_leader_gets_the_response_over_a_stream_its_successor_opened(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """The bootstrap member dialled the member that it added. That stream must outlast the
    response.
    """
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        await trio.sleep(0.5)
        await daemon_a.run_raft_command("leadership_transfer_to_server", "b", "b:1")
        leader = await cluster.wait_for_lease_holder(excluded_name="a")
        log_index_of(await leader.run_raft_command("remove_server", "b", "0"))
        assert suffrage_by_member(daemon_a) == {"a": "voter"}


# ------------------------------------------------------------------------------------ leadership


@pytest.mark.slow
async def test_leadership_transfer_reports_and_logs_the_new_leader(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(0.5)
        self_transfer_reply = await daemon_a.run_raft_command(
            "leadership_transfer_to_server", "a", "a:1"
        )
        assert self_transfer_reply.lines == ('id: "a"', 'address: "a:1"', "term: 1")
        assert "address of b is b:1" in await expect_command_refused(
            daemon_a, "leadership_transfer_to_server", "b", "c:1"
        )
        assert "not a member" in await expect_command_refused(
            daemon_a, "leadership_transfer_to_server", "d", "d:1"
        )
        reply = await cluster.daemons_by_name["c"].run_raft_command(
            "leadership_transfer_to_server", "b", "b:1"
        )
        assert reply.lines == ('id: "b"', 'address: "b:1"', "term: 2")
        assert reply.values == {"id": "b", "address": "b:1", "term": 2}
        assert ("transfer", "leadership transferred to b (term 2), by eve") in daemon_a.events
        assert (await cluster.wait_for_lease_holder()).name == "b"


# -------------------------------------------------------------------------------------- tokens


@pytest.mark.slow
async def test_async_gives_a_token_that_can_be_awaited_and_forgotten(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        await cluster.open("c")
        await trio.sleep(0.5)
        reply = await daemon_b.run_raft_command("add_voter", "c", "c:1", "0", in_background=True)
        token = str(reply.values["operation_token"])
        assert reply.lines == (f'operation_token: "{token}"',)
        assert "still running" in await expect_command_refused(daemon_b, "forget", token)
        assert log_index_of(await daemon_b.run_raft_command("await", token)) > 0
        assert suffrage_by_member(daemon_a)["c"] == "voter"
        assert (await daemon_b.run_raft_command("forget", token)).lines == ("ok",)
        assert "unknown operation token" in await expect_command_refused(daemon_b, "await", token)
        with pytest.raises(CommandRefused, match="does not support --async"):
            await daemon_b.run_raft_command("stats", in_background=True)


# ---------------------------------------------------------------------------------------- telling


@pytest.mark.slow
async def test_each_member_reports_its_own_indexes_and_stats(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(1)
        daemon_b = cluster.daemons_by_name["b"]
        last_index = log_index_of(
            await daemon_a.run_raft_command("apply_log", "some data", "some extensions")
        )
        await trio.sleep(0.2)
        assert log_index_of(await daemon_b.run_raft_command("last_index")) == last_index
        assert log_index_of(await daemon_b.run_raft_command("applied_index")) == last_index
        assert "65536 bytes" in await expect_command_refused(
            daemon_a, "apply_log", "x" * 70_000, ""
        )
        assert (await daemon_a.run_raft_command("state")).lines == ("state: LEADER",)
        assert (await daemon_b.run_raft_command("state")).lines == ("state: FOLLOWER",)
        now_nano = daemon_a.clock.now().wall * 1e9
        for daemon in (daemon_a, daemon_b):
            contact_nano = (await daemon.run_raft_command("last_contact")).values["unix_nano"]
            assert now_nano - 0.2e9 <= int(str(contact_nano)) <= now_nano
        assert (await daemon_b.run_raft_command("snapshot")).lines == ("ok",)
        stats = (await daemon_b.run_raft_command("stats")).values
        assert list(stats) == [
            *("state", "term", "last_log_index", "commit_index", "applied_index"),
            *("last_snapshot_index", "num_peers", "last_contact", "latest_configuration"),
            *("fsm_pending", "protocol_version"),
        ]
        assert (stats["last_snapshot_index"], stats["num_peers"]) == (last_index, 2)


async def test_shutdown_stops_only_the_addressed_daemon(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        assert (await daemon_b.run_raft_command("shutdown")).lines == ("ok",)
        assert (await daemon_b.run_raft_command("state")).lines == ("state: SHUTDOWN",)
        await trio.sleep(1)
        assert (daemon_a.is_stopped, daemon_b.is_stopped) == (False, True)


async def test_unknown_command_or_wrong_argument_count_is_refused(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (_, daemon_a):
        assert "unknown raft command 'elect'" in await expect_command_refused(daemon_a, "elect")
        assert "add_voter takes 3 arguments, not 1" in await expect_command_refused(
            daemon_a, "add_voter", "b"
        )
        assert len(ARG_COUNTS) == 20
        assert ARG_COUNTS.keys() > LEADER_COMMANDS > MUTATING_COMMANDS


async def test_a_member_that_is_alone_records_its_new_address(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (cluster, daemon_a):
        assert (
            log_index_of(await daemon_a.run_raft_command("add_voter", "a", "elsewhere:1", "0")) > 2
        )
        assert [member.address for member in daemon_a.member.view().members] == ["elsewhere:1"]
        await daemon_a.run_raft_command("add_voter", "a", "a:1", "0")
        await cluster.open("b")
        await daemon_a.run_raft_command("add_voter", "b", "b:1", "0")
        assert "raft leadership-transfer" in await expect_command_refused(
            daemon_a, "add_voter", "a", "elsewhere:1", "0"
        )


@pytest.mark.slow
@pytest.mark.parametrize("failed_name", ["a", "b"])
async def test_alert_about_a_down_member_lasts_through_quorum_loss_until_it_recovers(
    autojump_clock: Clock, tmp_path: Path, failed_name: str
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        survivor = cluster.daemons_by_name["b" if failed_name == "a" else "a"]
        await cluster.kill(cluster.daemons_by_name["c"])
        await trio.sleep(13)
        # The daemon passes the leader's alerts on to the followers.
        text = daemon_a.alerts_by_key["raft-silent", "c"]
        daemon_a.member.status.shared_alerts.own_alerts = [
            StatusAlert.new("warning", "raft-silent", "c", text, "")
        ]
        await trio.sleep(2)
        await cluster.kill(cluster.daemons_by_name[failed_name])
        for _ in range(30):
            assert ("raft-silent", "c") in survivor.alerts_by_key
            await trio.sleep(0.5)
        await cluster.open("c")
        await trio.sleep(8)
        assert ("raft-silent", "c") not in survivor.alerts_by_key
