"""Three real members and a real named: which member writes, and DNS when the leader fails.

Only the members' built-in agents vote, so a health state needs two of them.
"""

import shutil
import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from dnslb.api.codec import from_time, to_time
from tests.system.provider_setups import BindSetup
from tests.system.raft.deployment import WWW, RaftDeployment
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow


def test_dns_stays_correct_across_leader_changes(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    """The steps share one cluster, because starting processes is slow.

    Each member has its own key (`leadership.md` 3.8).
    """
    dns_setup = BindSetup(tmp_path, start_named, members=("m1", "m2", "m3"))
    deployment = RaftDeployment(make_cluster(provider_toml=dns_setup.toml, endpoints=2), dns_setup)
    for name in deployment.cluster.hosts_by_name:
        deployment.cluster.wait(partial(reports_all_published, deployment.cluster, name))
    check_leader_kill(deployment)
    check_command_at_follower(deployment)
    check_leader_suspension(deployment)
    check_restart_of_all_members(deployment)
    old_leader = hand_over_at_sigterm(deployment)
    check_restart_without_directory(deployment, old_leader)
    assert deployment.dns_setup.foreign() == deployment.foreign_records


def reports_all_published(cluster: Cluster, name: str) -> bool:
    return all(endpoint["published"] for endpoint in cluster.ctl_json(name, "endpoints"))


def check_leader_kill(deployment: RaftDeployment) -> None:
    """Another one takes the marker, and publishes what its agents saw in between."""
    cluster = deployment.cluster
    leader, old_token = cluster.leader(), deployment.fencing_token()
    # When idle, a journal records only a gap for the last seconds before a kill.
    (last_change, *_) = cluster.ctl_json(leader, "changes")
    after_change_wall = from_time(last_change["applied_at"]) + 0.5
    cluster.wait(lambda: len(explanation_at(cluster, leader, after_change_wall)["published"]) == 2)
    cluster.stop(leader, signal.SIGKILL)
    cluster.endpoints[0].down()
    deployment.wait_for_addresses("192.0.2.2")
    new_token = deployment.fencing_token()
    assert (new_token.owner_id, new_token.epoch) == (old_token.owner_id, old_token.epoch)
    assert new_token.term > old_token.term
    successor = cluster.leader()
    assert successor != leader
    cluster.start(leader)
    cluster.wait_ready(leader)
    leader_info = {"id": successor, "address": cluster[successor].address}
    cluster.wait(lambda: cluster.ctl_json(leader, "status")["leader"] == leader_info)
    assert cluster.ctl_json(leader, "status")["role"] == "follower"
    check_previous_leader_history(deployment, successor, after_change_wall, old_token.term)
    # It was not running when the endpoint failed, and the other one wrote.
    cluster.wait(lambda: failover_time_s(cluster.ctl_json(leader, "availability")) is not None)
    cluster.wait(lambda: is_reported_once(cluster.ctl_json(leader, "report", "192.0.2.1")))
    cluster.endpoints[0].up()
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")


def is_reported_once(report: dict[str, Any]) -> bool:
    return [outage["ended_at"] for outage in report["outages"]] == [None]


def explanation_at(cluster: Cluster, member: str, wall_time: float) -> dict[str, Any]:
    return cluster.ctl_json(member, "why", WWW, "--at", to_time(wall_time))


def failover_time_s(availability_rows: list[dict[str, Any]]) -> float | None:
    (failed_row,) = [row for row in availability_rows if row["address"] == "192.0.2.1"]
    return failed_row["withdrawal_seconds"]


def check_previous_leader_history(
    deployment: RaftDeployment, successor: str, after_change_wall: float, term: int
) -> None:
    """The new leader queries the member that made the change."""
    cluster = deployment.cluster

    explanation: dict[str, Any] = {}
    changes: list[dict[str, Any]] = []

    def is_explained() -> bool:
        """On a busy machine, the other member may not respond in time."""
        explanation.update(explanation_at(cluster, successor, after_change_wall))
        changes[:] = cluster.ctl_json(successor, "changes", "--since", "1h")
        return any(change["plan_id"] == explanation["plan_id"] is not None for change in changes)

    cluster.wait(is_explained)
    assert (explanation["term"], explanation["published"]) == (term, ["192.0.2.1", "192.0.2.2"])
    votes = [
        vote["vote"] for endpoint in explanation["endpoints"] for vote in endpoint["votes"].values()
    ]
    assert votes.count("up") >= 2  # those who had joined by then
    assert {*changes[-1]["after"]} & {"192.0.2.1", "192.0.2.2"}
    # This also holds without a history query.
    cluster.wait(
        lambda: (
            changes[-1]["id"] in {change["id"] for change in cluster.ctl_json(successor, "changes")}
        )
    )


def check_leader_suspension(deployment: RaftDeployment) -> None:
    """A leader that resumes after a pause, with stale leadership and health, writes nothing."""
    cluster = deployment.cluster
    leader = cluster.leader()
    cluster.send_signal(leader, signal.SIGSTOP)
    successor = cluster.leader(exclude=leader)
    cluster.endpoints[0].down()
    deployment.wait_for_addresses("192.0.2.2")
    token, serial = deployment.fencing_token(), deployment.dns_setup.version()
    cluster.send_signal(leader, signal.SIGCONT)
    cluster.wait(
        lambda: (cluster.ctl_json(leader, "status")["leader"] or {}).get("id") == successor
    )
    assert cluster.ctl_json(leader, "status")["role"] == "follower"
    assert (deployment.fencing_token(), deployment.dns_setup.version()) == (token, serial)
    cluster.endpoints[0].up()
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")
    assert deployment.fencing_token() == token


def check_command_at_follower(deployment: RaftDeployment) -> None:
    """An operator need not know the leader, and an override survives the leader's failure."""
    cluster = deployment.cluster
    leader = cluster.leader()
    follower, other_follower = sorted(cluster.hosts_by_name.keys() - {leader})
    result = cluster.ctl(follower, "drain", "192.0.2.1", "--reason", "a new disk")
    assert result.returncode == 0, result.stderr
    assert deployment.dns_setup.values(WWW) == {"192.0.2.2"}
    for name in cluster.hosts_by_name:
        cluster.wait(partial(is_newest_change_applied, cluster, name, "192.0.2.2"))
    cluster.raft(other_follower, "leadership_transfer")
    result = cluster.ctl(leader, "clear", "192.0.2.1")
    assert result.returncode == 0, result.stderr
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")


def is_newest_change_applied(cluster: Cluster, name: str, *addresses: str) -> bool:
    """Return whether this member knows the change; the leader informs the others a moment later."""
    (change, *_) = cluster.ctl_json(name, "changes")
    return (change["after"], change["state"]) == ([*addresses], "applied")


def check_restart_of_all_members(deployment: RaftDeployment) -> None:
    cluster = deployment.cluster
    for name in cluster.hosts_by_name:
        cluster.stop(name, signal.SIGKILL)
    assert deployment.dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"}
    serial = deployment.dns_setup.version()
    for name in cluster.hosts_by_name:
        cluster.start(name)
    cluster.wait_ready(*cluster.hosts_by_name)
    cluster.endpoints[1].down()
    deployment.wait_for_addresses("192.0.2.1")
    assert deployment.dns_setup.version() != serial
    cluster.endpoints[1].up()
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")


def check_restart_without_directory(deployment: RaftDeployment, name: str) -> None:
    """Its unit still has -raft-bootstrap, but it takes over nothing, and prints what to do."""
    cluster, token, serial = (
        deployment.cluster,
        deployment.fencing_token(),
        deployment.dns_setup.version(),
    )
    shutil.rmtree(cluster.directory / name)
    cluster.start(name, "-raft-bootstrap")
    cluster.wait_ready(name)
    cluster.wait(lambda: "If this member lost its data" in cluster.ctl(name, "status").stdout)
    assert (deployment.fencing_token(), deployment.dns_setup.version()) == (token, serial)


def hand_over_at_sigterm(deployment: RaftDeployment) -> str:
    cluster = deployment.cluster
    leader = cluster.leader()
    term = cluster.ctl_json(leader, "status")["term"]
    assert cluster.stop(leader) == 0
    successor = cluster.leader()
    assert cluster.ctl_json(successor, "status")["term"] > term
    cluster.endpoints[1].down()
    deployment.wait_for_addresses("192.0.2.1")
    cluster.endpoints[1].up()
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")
    return leader
