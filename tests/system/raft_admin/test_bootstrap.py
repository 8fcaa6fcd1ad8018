"""Hosts that were set up with the files of ``dnslb cluster new`` bootstrap a cluster together."""

from collections.abc import Callable
from pathlib import Path

import pytest

from dnslbctl.client import Failed
from tests.system import daemons
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]


def has_alert(cluster: Cluster, name: str, kind: str, text: str) -> bool:
    try:
        alerts = cluster.status(name)["attention"]
    except Failed:
        return False
    return any(alert["kind"] == kind and text in alert["sentence"] for alert in alerts)


def test_three_hosts_bootstrap_a_cluster_in_any_start_order(
    tmp_path: Path, make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(endpoints=1)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "all.toml").write_text('owner-id = "tests"\n')
    member_specs = [
        f"{name}={member_host.address}" for name, member_host in cluster.hosts_by_name.items()
    ]
    result = daemons.run("cluster", "new", *member_specs, "-cfg", "all.toml")
    assert result.returncode == 0, result.stderr
    for name in cluster.hosts_by_name:
        result = daemons.run("cluster", "join", f"{name}.dnslb", "-dir", name)
        assert result.returncode == 0, result.stderr
        cluster.cert_paths_by_member[name] = tmp_path / name / "secrets/raft"
    members_flag = f"-raft-first-members={','.join(member_specs)}"
    cluster.start("m3", members_flag)
    cluster.start("m1", members_flag)
    cluster.wait(lambda: has_alert(cluster, "m3", "raft-waiting", "m2, so DNS is not updated yet"))
    cluster.start("m2", members_flag)
    leader = cluster.leader()
    cluster.wait(lambda: len(cluster.status(leader)["agents"]) == 3)
    members = cluster.ctl_json(leader, "members")
    assert {member["suffrage"] for member in members} == {"voter"}
