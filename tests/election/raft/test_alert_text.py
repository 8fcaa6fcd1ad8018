"""Alerts about members that are down or replaced, and that following their advice helps."""

import re
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft import alert_text
from dnslb.errors import CommandRefused
from tests.election.raft.daemons import RaftDaemon, raft_cluster

type Clock = trio.testing.MockClock
COMMAND_PATTERN = re.compile(r"dnslbctl raft ([\w-]+) ([^;]+)")


async def follow_advice(daemon: RaftDaemon, advice: str) -> None:
    """Run the commands in an alert's advice."""
    for name, arguments in COMMAND_PATTERN.findall(advice):
        await daemon.run_raft_command(name.replace("-", "_"), *arguments.split()[:2], "0")


@pytest.mark.slow
@pytest.mark.parametrize("suffrage", ["voter", "nonvoter"])
async def test_advice_for_a_new_node_at_the_address_of_a_failed_member_works(
    autojump_clock: Clock, tmp_path: Path, suffrage: str
) -> None:
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        await cluster.open("c")
        await daemon_a.run_raft_command(f"add_{suffrage}", "c", "c:1", "0")
        await cluster.kill(cluster.daemons_by_name["c"])
        cluster.daemons_by_name["c"] = daemon_d = RaftDaemon("d", tmp_path / "d", place="c")
        await cluster.open("c")
        await trio.sleep(3)
        assert (
            "expected member c, but reached member d" in daemon_a.alerts_by_key["raft-refused", "c"]
        )
        with pytest.raises(CommandRefused, match="remove-server c` first"):
            await daemon_a.run_raft_command("add_voter", "d", "c:1", "0")
        await follow_advice(daemon_a, daemon_a.advice["raft-refused", "c"])
        await trio.sleep(3)
        assert {member.id: member.suffrage for member in daemon_a.member.view().members}[
            "d"
        ] == suffrage
        assert daemon_d.member.view().leader == ("a", "a:1")
        assert not daemon_a.alerts_by_key


@pytest.mark.slow
async def test_advice_for_a_member_restarted_with_an_empty_directory_works(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_c = cluster.daemons_by_name["c"]
        await cluster.kill(daemon_c)
        daemon_c.directory.rename(tmp_path / "lost")
        await cluster.open("c")
        await trio.sleep(10)
        assert (
            daemon_a.advice["raft-no-reserve", "cluster"] == "resolve the raft-refused alert for c"
        )
        await follow_advice(daemon_a, daemon_a.advice["raft-refused", "c"])
        await trio.sleep(3)
        assert daemon_c.member.view().role == "follower"
        assert not daemon_a.alerts_by_key


def test_no_leader_advice_names_the_members_to_restart() -> None:
    def advice_for(reachable_count: int, voter_count: int, *missing_ids: str) -> str:
        quorum = voter_count // 2 + 1
        return alert_text.no_leader_alert(
            "a", reachable_count, voter_count, quorum, dict.fromkeys(missing_ids, "")
        ).step

    assert advice_for(1, 3, "b", "c").startswith("start b or c")
    assert advice_for(1, 2, "b").startswith("start b,")
    assert advice_for(1, 5, "b", "c", "d", "e").startswith("start 2 of b, c, d, e,")
    assert advice_for(1, 4, "b", "c", "d").startswith("start 2 of b, c, d,")
    assert "only if 2 voters are permanently lost" in advice_for(1, 4, "b", "c", "d")
    assert "raft recover" not in advice_for(2, 3, "c")
    assert advice_for(2, 3, "c") == "fix the network between a and c, which may be the leader"
    assert "raft-profile" in advice_for(3, 3)
    recovery_step = alert_text.no_leader_alert(
        "a", 1, 3, 2, {"b": "", "c": ""}, replaced_ids=["b"]
    ).step
    assert recovery_step.startswith("start c,")
    recovery_step = alert_text.no_leader_alert("a", 1, 2, 2, {"b": ""}, replaced_ids=["b"]).step
    assert recovery_step.startswith(
        "start b with its original state directory; only if 1 voter is permanently"
    )
    missing_peers = dict.fromkeys("bcde", "")
    recovery_step = alert_text.no_leader_alert(
        "a", 1, 5, 3, missing_peers, replaced_ids=["b", "c", "d"]
    ).step
    assert recovery_step.startswith("start 2 of b, c, d, e with their original state directories")


def test_advice_starts_with_the_problem_detected_at_the_peer_address() -> None:
    """A proxy whose member is down ends connections just as a member without TLS does."""
    tls_step = alert_text.enable_peer_tls_step("b", "b:1")
    alert = alert_text.unreachable_member_alert(
        "b", "b:1", "x", "a", reachable_from=(), is_clone_running=False, specific_advice=tls_step
    )
    assert alert.step.startswith(f"{tls_step}; otherwise start b, or fix")


@pytest.mark.slow
@pytest.mark.parametrize("latency_s", [0.15, 0.25])
async def test_leader_with_slow_acknowledgements_alerts_that_it_cannot_keep_its_lease(
    autojump_clock: Clock, tmp_path: Path, latency_s: float
) -> None:
    def leader() -> RaftDaemon:
        [daemon] = [
            candidate
            for candidate in cluster.daemons_by_name.values()
            if candidate.member.node.member.role == "leader"
        ]
        return daemon

    async with raft_cluster(tmp_path, "b", "c") as (cluster, _):
        cluster.latency_s = latency_s
        for daemon in cluster.daemons_by_name.values():
            daemon.member.node.transport.hang_up_all()
        await trio.sleep(20)
        alert_key = "raft-slow", leader().name
        assert "keeps losing its lease" in leader().alerts_by_key[alert_key]
        assert leader().severities_by_key[alert_key] == "critical"
        assert 'set raft-profile = "wan" on all members' in leader().advice[alert_key]
        for name, daemon in cluster.daemons_by_name.items():
            await cluster.kill(daemon)
            daemon.timing_profile = "wan"
            await cluster.open(name)
        await trio.sleep(20)
        lease_loss_count = leader().leases.count(None)
        await trio.sleep(20)
        assert leader().leases.count(None) == lease_loss_count
        assert not any(kind == "raft-slow" for kind, _ in leader().alerts_by_key)


@pytest.mark.slow
async def test_frequent_elections_raise_an_alert_that_recommends_the_wan_profile(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """There is a leader at most moments, but none that could write."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        cluster.latency_s = 0.5
        for daemon in cluster.daemons_by_name.values():
            daemon.member.node.transport.hang_up_all()
        await trio.sleep(20)
        for daemon in cluster.daemons_by_name.values():
            alert_key = "raft-slow", daemon.name
            assert "elections within 30 s" in daemon.alerts_by_key[alert_key]
            assert 'set raft-profile = "wan" on all members' in daemon.advice[alert_key]
        cluster.latency_s = 0.0
        for daemon in cluster.daemons_by_name.values():
            daemon.member.node.transport.hang_up_all()
        await trio.sleep(40)
        assert not daemon_a.alerts_by_key


@pytest.mark.slow
async def test_advice_does_not_suggest_starting_a_member_that_others_can_reach(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        cluster.partitioned_pair = frozenset(("a", "b"))
        daemon_a.member.node.transport.disconnect("b")
        await trio.sleep(12)
        alert_key = "raft-silent", "b"
        assert daemon_a.advice[alert_key] == (
            "fix the network between b and a; b is running and still connected to c"
        )
        await cluster.kill(daemon_b)
        await trio.sleep(5)
        assert daemon_a.advice[alert_key].startswith(
            "start b, or fix the network between it and a; only if"
        )


@pytest.mark.slow
async def test_leader_without_a_quorum_does_not_claim_that_the_others_have_one(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await cluster.kill(cluster.daemons_by_name["c"])
        await trio.sleep(12.5)
        alert_key = "raft-no-reserve", "cluster"
        old_alert_text = daemon_a.alerts_by_key[alert_key]
        await cluster.kill(cluster.daemons_by_name["b"])
        for _ in range(50):
            await trio.sleep(0.1)
            assert daemon_a.alerts_by_key.get(alert_key, old_alert_text) == old_alert_text


def test_advice_omits_the_wan_profile_if_it_is_already_set() -> None:
    assert "raft-profile" not in alert_text.no_leader_alert("a", 3, 3, 2, {}, is_wan=True).step
    assert "raft-profile" not in alert_text.unstable_lease_alert("a", 1.0, is_wan=True).step


@pytest.mark.slow
async def test_no_leader_advice_warns_if_a_peer_belongs_to_another_cluster(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        for name in ("b", "c"):
            await cluster.kill(cluster.daemons_by_name[name])
            cluster.daemons_by_name[name].directory.rename(tmp_path / f"{name}.old")
        await cluster.open("b", should_bootstrap=True)
        await trio.sleep(10)
        assert "belongs to cluster" in daemon_a.alerts_by_key["raft-no-leader", "a"]
        assert daemon_a.advice["raft-no-leader", "a"].startswith(
            "if b was recovered with dnslb raft recover, stop a, move its state directory away"
        )
        assert daemon_a.advice["raft-refused", "b"] == alert_text.OTHER_CLUSTER_ADVICE


@pytest.mark.slow
async def test_no_leader_alert_states_a_shared_cause_once(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        for name in ("b", "c"):
            await cluster.kill(cluster.daemons_by_name[name])
        await trio.sleep(10)
        assert daemon_a.alerts_by_key["raft-no-leader", "a"] == (
            "a cannot find a leader, so it cannot update DNS. Only 1 of 3 voters is reachable "
            "(quorum 2); b at b:1 and c at c:1 cannot be reached (connection refused)"
        )


@pytest.mark.slow
async def test_stalled_leader_does_not_report_healthy_members_as_unresponsive(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, _):
        await trio.sleep(15)
        # The order in which tasks resume varies, so stall several times.
        for _stall in range(8):
            autojump_clock.jump(15)
            for _tick in range(25):
                await trio.sleep(0.5)
                alert_kinds = {
                    kind
                    for daemon in cluster.daemons_by_name.values()
                    for kind, _ in daemon.alerts_by_key
                }
                assert not alert_kinds & {"raft-silent", "raft-no-reserve"}


@pytest.mark.slow
async def test_adding_an_unreachable_member_advises_starting_it(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (_, daemon_a):
        with pytest.raises(CommandRefused, match=r"refused\); start dnslb on d first"):
            await daemon_a.run_raft_command("add_voter", "d", "d:1", "0")
