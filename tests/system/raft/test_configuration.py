"""Which changes a leader may make when three real members have different configurations.

Only the members' built-in agents vote, so a health state needs two of them.
"""

import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.system.daemon.names_file import TABLE_NAME, WEB, declare_names
from tests.system.provider_setups import BindSetup
from tests.system.raft.deployment import WWW, RaftDeployment
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow


def held_changes(cluster: Cluster, name: str) -> list[Any]:
    return [change for change in cluster.ctl_json(name, "changes") if change["state"] == "held"]


def hand_over(cluster: Cluster, successor: str) -> None:
    leader = cluster.leader()
    if leader != successor:
        cluster.raft(leader, "leadership_transfer_to_server", successor, cluster[successor].address)
    cluster.wait(lambda: cluster.ctl_json(successor, "status")["role"] == "leader")


def reload_config(cluster: Cluster, name: str) -> None:
    cluster.configure(cluster[name])
    cluster.send_signal(name, signal.SIGHUP)


def test_endpoint_missing_only_from_the_leader_config_is_not_withdrawn(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    """Then the change goes round all members, and is made by the last of them."""
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=3)
    cluster.omitted_indexes_by_member["m2"] = {3}
    deployment = RaftDeployment(cluster, dns_setup)
    hand_over(cluster, "m2")
    cluster.wait(lambda: bool(held_changes(cluster, "m2")))
    [change] = held_changes(cluster, "m2")
    assert f"the leader's new configuration of {WWW} would withdraw 192.0.2.3," in change["reason"]
    assert "config-differs" in cluster.ctl("m2", "status").stdout
    # Health is followed meanwhile.
    cluster.endpoints[1].down()
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.3")
    cluster.endpoints[1].up()
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2", "192.0.2.3")
    assert [change["id"] for change in held_changes(cluster, "m2")] == [change["id"]]
    # Every member reports it.
    cluster.wait(lambda: "held-configuration" in cluster.ctl("m3", "status").stdout)
    roll_out_config(deployment)
    assert dns_setup.foreign() == deployment.foreign_records


def roll_out_config(deployment: RaftDeployment) -> None:
    """Two of three have the new file: nothing; all three: it is made."""
    cluster = deployment.cluster
    cluster.omitted_indexes_by_member = {name: {3} for name in cluster.hosts_by_name}
    assert cluster.stop("m1") == 0
    cluster.start("m1")
    cluster.wait_ready("m1")
    cluster.wait(lambda: "m1" not in differing_members(cluster, "m2"))
    assert "m3" in differing_members(cluster, "m2")
    assert deployment.dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2", "192.0.2.3"}
    reload_config(cluster, "m3")
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")
    cluster.wait(lambda: not held_changes(cluster, "m2"))
    # It stays applied under any leader.
    hand_over(cluster, "m1")
    assert not held_changes(cluster, "m1")
    assert deployment.dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"}


def differing_members(cluster: Cluster, name: str) -> set[str]:
    alerts = cluster.ctl_json(name, "status")["attention"]
    return {alert["subject"] for alert in alerts if alert["kind"] == "config-differs"}


def agent_names(cluster: Cluster, name: str) -> set[str]:
    return {agent["name"] for agent in cluster.ctl_json(name, "status")["agents"]}


def test_membership_change_keeps_the_reloaded_agent_list(
    make_cluster: Callable[..., Cluster],
) -> None:
    cluster = make_cluster(endpoints=1)
    cluster.bootstrap()
    cluster.wait(lambda: agent_names(cluster, "m1") == {"m1", "m2", "m3"})
    cluster.provider_toml = 'agents = ["m1", "m3"]'
    reload_config(cluster, "m1")
    cluster.wait(lambda: agent_names(cluster, "m1") == {"m1", "m3"})
    cluster.raft("m1", "--yes", "remove_server", "m3", "0")
    # A command passes through the controller's queue after the members' events.
    assert cluster.ctl("m1", "pause", "--reason", "test").returncode == 0
    assert agent_names(cluster, "m1") == {"m1", "m3"}
    # Without `agent_names` the voters of today count.
    cluster.provider_toml = ""
    reload_config(cluster, "m1")
    cluster.wait(lambda: agent_names(cluster, "m1") == {"m1", "m2"})


def test_leadership_returns_to_the_only_member_with_the_active_configuration(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    """Rule 3.5 of `leadership.md`."""
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=3)
    deployment = RaftDeployment(cluster, dns_setup)
    hand_over(cluster, "m1")
    cluster.omitted_indexes_by_member["m1"] = {3}
    reload_config(cluster, "m1")
    deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")
    assert cluster.stop("m1") == 0
    cluster.wait(lambda: bool(held_changes(cluster, "m2")))
    successor = cluster.leader()
    cluster.start("m1")
    expected_event = (
        "handed the leadership over to m1 because it does not have the active configuration"
    )
    cluster.wait(lambda: expected_event in cluster.ctl(successor, "events").stdout)
    assert cluster.leader() == "m1"
    assert dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"}


@pytest.mark.long
def test_leader_without_the_active_table_alerts_and_hands_over(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2)
    cluster.lb_toml = table_toml = declare_names(tmp_path, cluster.endpoints, WEB)
    cluster.bootstrap()
    cluster.wait(lambda: dns_setup.values(WEB) == {"192.0.2.1", "192.0.2.2"})
    hand_over(cluster, "m1")
    cluster.lb_toml = "# The table is missing."
    for name in ("m2", "m3"):
        reload_config(cluster, name)
    cluster.wait(lambda: differing_members(cluster, "m1") == {"m2", "m3"})

    def stop_m1_and_get_successor() -> str:
        assert cluster.stop("m1") == 0
        successor = cluster.leader()
        cluster.wait(lambda: f"release {TABLE_NAME}" in cluster.ctl(successor, "status").stdout)
        return successor

    successor = stop_m1_and_get_successor()
    cluster.lb_toml = table_toml
    cluster.start("m1")
    expected_event = (
        "handed the leadership over to m1 because it does not have the active configuration"
    )
    cluster.wait(lambda: expected_event in cluster.ctl(successor, "events").stdout)

    successor = stop_m1_and_get_successor()
    follower = "m2" if successor == "m3" else "m3"
    result = cluster.ctl(follower, "release", TABLE_NAME)
    assert "was removed from the active configuration" in result.stdout, result.stderr
    cluster.wait(lambda: "leader-lacks-name" not in str(cluster.ctl_json(successor, "status")))
    assert dns_setup.values(WEB) == {"192.0.2.1", "192.0.2.2"}
