"""A leadership transfer prefers a member that can write, and raises no alert."""

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.model.state.decision_rows import ConfigDigests
from dnslb.model.state.stored_state import replace_fields
from dnslb.model.views.status import Severity
from tests.election.raft.daemons import raft_cluster

type Clock = trio.testing.MockClock


@pytest.mark.slow
@pytest.mark.parametrize("trigger", ["shutdown", "command", "removal"])
@pytest.mark.parametrize(("impaired_id", "healthy_id"), ["bc", "cb"])
@pytest.mark.parametrize(
    ("severity", "kind"), [("warning", "provider-unreachable"), ("critical", "state-directory")]
)
async def test_transfer_avoids_a_member_that_has_just_reported_a_fault(
    autojump_clock: Clock,
    tmp_path: Path,
    trigger: str,
    impaired_id: str,
    healthy_id: str,
    severity: Severity,
    kind: str,
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(1)
        cluster.daemons_by_name[impaired_id].member.own_alerts.put(
            severity, kind, impaired_id, "broken", "fix it"
        )
        if trigger == "shutdown":
            await daemon_a.member.elector.hand_over_before_shutdown()
        elif trigger == "command":
            await daemon_a.run_raft_command("leadership_transfer")
        else:
            await daemon_a.run_raft_command("remove_server", "a", "0")
        assert (await cluster.wait_for_lease_holder(excluded_name="a")).name == healthy_id


@pytest.mark.slow
@pytest.mark.parametrize(("current_id", "outdated_id"), ["bc", "cb"])
@pytest.mark.parametrize("is_impaired", [False, True])
async def test_transfer_prefers_a_working_member_with_the_active_configuration(
    autojump_clock: Clock, tmp_path: Path, current_id: str, outdated_id: str, is_impaired: bool
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        for name, daemon in cluster.daemons_by_name.items():
            daemon.member.announce_config_digest("old" if name == outdated_id else "new")
        await daemon_a.member.store.propose((replace_fields(active_config=ConfigDigests("new")),))
        if is_impaired:
            alerts = cluster.daemons_by_name[current_id].member.own_alerts
            alerts.put("warning", "provider-unreachable", current_id, "", "")
        await trio.sleep(1)
        await daemon_a.member.elector.hand_over_before_shutdown()
        assert (await cluster.wait_for_lease_holder(excluded_name="a")).name == (
            outdated_id if is_impaired else current_id
        )


@pytest.mark.parametrize("target_id", ["a", "b", None])
async def test_leader_knows_whether_an_operator_named_it(
    autojump_clock: Clock, tmp_path: Path, target_id: str | None
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        command = ("leadership_transfer_to_server", target_id, f"{target_id}:1")
        await daemon_a.run_raft_command(*(command if target_id else ("leadership_transfer",)))
        leader_election = (
            await cluster.wait_for_lease_holder(excluded_name="" if target_id == "a" else "a")
        ).member
        assert (leader_election.elector.designated_term == leader_election.node.member.term) == (
            target_id is not None
        )


@pytest.mark.slow
async def test_impaired_member_takes_over_if_no_other_is_connected(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        cluster.daemons_by_name["b"].member.own_alerts.put(
            "warning", "provider-unreachable", "b", "", ""
        )
        await cluster.kill(cluster.daemons_by_name["c"])
        await trio.sleep(1)
        assert await daemon_a.member.elector.hand_over(None) == ("b", 2)


@pytest.mark.slow
@pytest.mark.parametrize("pause_s", [0.05, 1.0])
async def test_many_planned_transfers_raise_no_alert(
    autojump_clock: Clock, tmp_path: Path, pause_s: float
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, _):
        await trio.sleep(2)  # The alerts of members that wait to be added end.
        for _ in range(24):
            await (await cluster.wait_for_lease_holder()).run_raft_command("leadership_transfer")
            await trio.sleep(pause_s)
            assert not [
                alert
                for daemon in cluster.daemons_by_name.values()
                for alert in daemon.alerts_by_key
            ]
