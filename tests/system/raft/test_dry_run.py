"""A member in dry-run mode, among real members and with a real named (rule 3.7)."""

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.system.provider_setups import BindSetup
from tests.system.raft.deployment import RaftDeployment
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow


def test_dry_run_member_does_not_participate_and_reports_that(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2)
    deployment = RaftDeployment(cluster, dns_setup)
    result = cluster.ctl("m1", "force-up", "192.0.2.2", "--reason", "kept", "--for", "forever")
    assert result.returncode == 0, result.stderr
    cluster.wait(lambda: "kept" in cluster.ctl("m3", "overrides").stdout)
    # How far it is committed is stored with what comes next.
    for _ in range(3):
        cluster.raft("m1", "barrier")
    assert cluster.stop("m3") == 0
    cluster.start("m3", "-dry-run")
    cluster.wait_ready("m3")
    check_own_status(cluster)
    check_peer_status(cluster)
    # Even with no other member running, it does nothing for several election timeouts.
    for name in ("m1", "m2"):
        cluster.stop(name, signal.SIGKILL)
    old_dns_state, term = (
        (deployment.fencing_token(), dns_setup.version()),
        cluster.ctl_json("m3", "status")["term"],
    )
    cluster.endpoints[0].down()
    target_uptime_s = cluster.ctl_json("m3", "status")["uptime_seconds"] + 3
    cluster.wait(lambda: cluster.ctl_json("m3", "status")["uptime_seconds"] > target_uptime_s)
    assert (deployment.fencing_token(), dns_setup.version()) == old_dns_state
    assert cluster.ctl_json("m3", "status")["term"] == term
    assert cluster.ctl_json("m3", "status")["role"] == "dry-run"
    assert cluster.stop("m3") == 0
    # Without the flag it is the member that it was.
    cluster.start("m1")
    cluster.start("m3")
    deployment.wait_for_addresses("192.0.2.2")
    assert dns_setup.foreign() == deployment.foreign_records


def check_own_status(cluster: Cluster) -> None:
    output = cluster.ctl("m3", "status").stdout
    assert output.startswith("dnslb m3  [DRY RUN]")
    assert "m3 is a Raft voter but does not vote during a dry run" in " ".join(output.split())
    members_by_id = {member["id"]: member for member in cluster.ctl_json("m3", "members")}
    assert members_by_id["m3"]["role"] == "dry-run"
    assert {members_by_id[name]["reached"] for name in ("m1", "m2")} == {None}
    # It knows what was decided up to its last run.
    assert "kept" in cluster.ctl("m3", "overrides").stdout
    for command in ("leader", "barrier", "snapshot", "shutdown"):
        result = cluster.ctl("m3", "--yes", "raft", command)
        assert result.returncode == 1, command
        assert "m3 runs with --dry-run, so it does not participate" in result.stderr, command
    assert "m1" in cluster.raft("m3", "get_configuration")
    result = cluster.ctl("m3", "drain", "192.0.2.1", "--reason", "x")
    assert "disabled in a dry run" in result.stderr


def check_peer_status(cluster: Cluster) -> None:
    """The other members report it as down, and do not count it towards the quorum."""
    leader = cluster.leader(exclude="m3")
    (follower,) = {"m1", "m2"} - {leader}

    def both_report_down() -> bool:
        members = [
            member for name in (leader, follower) for member in cluster.ctl_json(name, "members")
        ]
        return [member["reached"] for member in members if member["id"] == "m3"] == [False, False]

    cluster.wait(both_report_down)
    refusal_result = cluster.ctl(leader, "--yes", "raft", "demote_voter", follower, "0")
    assert "a quorum of 2, but only 1 can be reached" in refusal_result.stderr
