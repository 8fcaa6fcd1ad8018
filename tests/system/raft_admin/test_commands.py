"""The documented operator commands, on a cluster of real processes on one host."""

import json
import re
from collections.abc import Callable

import pytest

from dnslb.election.raft.consensus.lease import LEASE_S_MAX
from tests.system.harness import read_metric
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]


@pytest.mark.smoke
def test_documented_cluster_commands_work_end_to_end(make_cluster: MakeCluster) -> None:
    """The commands of the contract, word for word but for ports."""
    cluster = make_cluster()
    m1, m2, m3 = cluster.hosts_by_name.values()
    cluster.start("m1", "-raft-bootstrap")
    cluster.start("m2")
    cluster.start("m3")
    cluster.wait_ready("m1", "m2", "m3")
    cluster.leader()

    def run_raftadmin(*args: str) -> str:
        result = cluster.raftadmin(*args)
        assert result.returncode == 0, result.stderr
        return result.stderr.rpartition("Response: ")[2]

    assert cluster.ctl_json("m2", "status")["role"] == "waiting"
    assert re.fullmatch(
        r"index:  \d+\n", run_raftadmin(m1.address, "add_voter", "m2", m2.address, "0")
    )
    two_member_args = ("--leader", cluster.multi_address("m1", "m2"))
    add_output = run_raftadmin(*two_member_args, "add_voter", "m3", m3.address, "0")
    assert run_raftadmin(*two_member_args, "add_voter", "m3", m3.address, "0") == add_output
    leader_args = ("--leader", cluster.multi_address())
    assert run_raftadmin(*leader_args, "leader") == f'address:  "{m1.address}"\n'
    assert run_raftadmin(*leader_args, "leadership_transfer") == "\n"
    assert run_raftadmin(*leader_args, "leader") != f'address:  "{m1.address}"\n'
    assert run_raftadmin(*leader_args, "leadership_transfer_to_server", "m3", m3.address) == "\n"
    assert run_raftadmin(*leader_args, "leader") == f'address:  "{m3.address}"\n'
    assert run_raftadmin(*leader_args, "get_configuration") == "".join(
        f'servers:  {{\n  id:  "{member_host.name}"\n  address:  "{member_host.address}"\n}}\n'
        for member_host in (m1, m2, m3)
    )
    expected_roles = [("m1", "follower", 0), ("m2", "follower", 0), ("m3", "leader", 0)]

    def has_roles() -> bool:
        members = cluster.ctl_json("m3", "members")
        return [(m["id"], m["role"], m["lag"]) for m in members] == expected_roles

    cluster.wait(has_roles)
    members = cluster.ctl_json("m3", "members")
    assert {m["suffrage"] for m in members} == {"voter"}
    assert len({(m["version"], m["config_digest"]) for m in members}) == 1
    assert all(m["self"] or m["last_contact_seconds"] is not None for m in members)
    port = cluster.ctl_json("m3", "status")["port"]
    cluster.wait(
        lambda: 0 < (read_metric(port, "dnslb_lease_remaining_seconds") or 0) <= LEASE_S_MAX
    )
    event_kinds = [
        json.loads(line)["kind"]
        for line in cluster.ctl("m1", "--json", "events").stdout.splitlines()
    ]
    assert "membership" in event_kinds
    assert "transfer" in event_kinds
    for name in ("m1", "m2", "m3"):
        assert cluster.stop(name) == 0
