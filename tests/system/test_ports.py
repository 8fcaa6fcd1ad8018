"""The test harnesses never give one port to two listeners."""

import tomllib
from pathlib import Path

import pytest

from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow


def test_restarted_member_never_gets_the_raft_port_of_a_stopped_one(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    raft_ports = {
        int(member_host.address.rpartition(":")[2])
        for member_host in cluster.hosts_by_name.values()
    }
    for _ in range(250):
        config = tomllib.loads(cluster.configure(cluster["m1"]).read_text())
        assert config["port"] not in raft_ports
