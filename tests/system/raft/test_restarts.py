"""A real cluster survives rolling restarts, a full disk and a corrupt database."""

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.model.state.failover_size import failover_bytes_max
from dnslbctl.client import Failed, Refused
from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.small_disk import MakeDisk, SmallDisk
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]
WWW = f"www.{ZONE}"
DRAINED_IP = "192.0.2.4"
SMALL_DISK_MEMBER = "m2"
"""The member whose disk fills up."""
DRAIN_COMMANDS_MAX = 1500
"""About twice as many as fit into the space that a member reserves for a failover."""


def drain(cluster: Cluster, name: str, reason: str) -> None:
    body = {"kind": "drain", "subjects": [DRAINED_IP], "lb": WWW, "reason": reason}
    cluster.client(name, 20).post("/commands", {**body, "keep_others": False})


def get_drain_reason(cluster: Cluster, name: str) -> str | None:
    """Return the reason for the endpoint's drain, as this member knows it. Raises `Failed`."""
    for endpoint in cluster.client(name).get("/endpoints").value:
        if endpoint["address"] == DRAINED_IP and endpoint["override"] is not None:
            return str(endpoint["override"]["reason"])
    return None


def wait_for_drain_reason(cluster: Cluster, expected_reason: str, *names: str) -> None:
    def has_reason() -> bool:
        try:
            return all(get_drain_reason(cluster, name) == expected_reason for name in names)
        except Failed:
            return False

    cluster.wait(has_reason)


def held_change_ids(cluster: Cluster) -> set[str]:
    """Return the IDs of the changes that the leader holds for approval."""
    try:
        changes = cluster.client(cluster.leader()).get("/changes").value
    except Failed:
        return set()
    return {change["id"] for change in changes if change["state"] == "held"}


def test_start_transfers_and_rolling_restart_raise_no_critical_alert(
    tmp_path: Path, start_named: StartNamed, make_cluster: MakeCluster
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2)
    cluster.bootstrap()
    cluster.wait(lambda: len(dns_setup.values(WWW)) == 2)
    for _ in range(7):
        cluster.raft("m1", "leadership_transfer")
    for name in cluster.hosts_by_name:
        assert cluster.stop(name) == 0
        cluster.start(name)
        cluster.wait_ready(name)
        cluster.wait(lambda name=name: cluster.status(name)["leader"] is not None)
    cluster.endpoints[0].down()
    cluster.wait(lambda: len(dns_setup.values(WWW)) == 1)
    lines = [
        line
        for member_host in cluster.hosts_by_name.values()
        for line in member_host.log.splitlines()
    ]
    assert any("severity=" in line for line in lines)
    assert [line for line in lines if "severity=critical" in line] == []


def test_a_rolling_restart_loses_no_decision(
    tmp_path: Path, start_named: StartNamed, make_cluster: MakeCluster
) -> None:
    """A drain and a held withdrawal survive the restart of every member; then a disk is corrupted.

    One cluster serves for both, because starting processes is slow.
    """
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(
        provider_toml=dns_setup.toml, endpoints=4, lb='up-after = 0.2\nmax-withdraw = "25%"'
    )
    cluster.bootstrap()
    cluster.wait(lambda: len(dns_setup.values(WWW)) == 4)
    drain(cluster, "m2", "a new disk")
    cluster.wait(lambda: DRAINED_IP not in dns_setup.values(WWW))
    cluster.endpoints[0].down()
    cluster.wait(lambda: "192.0.2.1" not in dns_setup.values(WWW))
    cluster.endpoints[1].down()
    cluster.wait(lambda: bool(held_change_ids(cluster)))
    initial_held_ids, addresses, foreign_records = (
        held_change_ids(cluster),
        dns_setup.values(WWW),
        dns_setup.foreign(),
    )
    assert addresses == {"192.0.2.2", "192.0.2.3"}
    # The leader goes first, so that decisions pass through several hands.
    leader = cluster.leader()
    for name in [leader, *(member for member in cluster.hosts_by_name if member != leader)]:
        assert cluster.stop(name) == 0
        cluster.start(name)
        cluster.wait_ready(name)
        wait_for_drain_reason(cluster, "a new disk", *cluster.hosts_by_name)
        cluster.wait(lambda: held_change_ids(cluster) == initial_held_ids)
        assert dns_setup.values(WWW) == addresses
    (change_id,) = initial_held_ids
    cluster.client(cluster.leader()).post("/commands", {"kind": "approve", "subjects": [change_id]})
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.3"})
    check_corrupt_database_recovery(cluster)
    assert dns_setup.values(WWW) == {"192.0.2.3"}
    assert dns_setup.foreign() == foreign_records


def test_full_disk_affects_only_one_member(
    make_cluster: MakeCluster, make_small_disk: MakeDisk
) -> None:
    cluster = make_cluster(endpoints=4)
    disk = make_small_disk(cluster.directory / SMALL_DISK_MEMBER, "6m")
    cluster[SMALL_DISK_MEMBER].place = disk
    cluster.bootstrap()
    cluster.wait(lambda: all_endpoints_up(cluster))
    check_full_disk_recovery(cluster, disk)


@pytest.mark.slow
def test_leader_fails_over_on_a_full_disk(
    tmp_path: Path, start_named: StartNamed, make_cluster: MakeCluster, make_small_disk: MakeDisk
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2, size=1)
    disk = make_small_disk(cluster.directory / "m1", "16m")
    cluster["m1"].place = disk
    cluster.bootstrap()
    cluster.wait(lambda: len(dns_setup.values(WWW)) == 2)
    database_path = disk.external_path / "raft.sqlite"
    cluster.wait(lambda: database_path.stat().st_size > 3 * failover_bytes_max([]))
    disk.fill()
    cluster.endpoints[0].down()
    cluster.wait(lambda: len(dns_setup.values(WWW)) == 1)
    assert "severity=critical" not in cluster["m1"].log


def all_endpoints_up(cluster: Cluster) -> bool:
    endpoints = [
        endpoint
        for name in cluster.hosts_by_name
        for endpoint in cluster.client(name).get("/endpoints").value
    ]
    return all(endpoint["state"] == "up" for endpoint in endpoints)


def check_full_disk_recovery(cluster: Cluster, disk: SmallDisk) -> None:
    """The leader stops with a reason, and resumes when there is space. No decision is lost."""
    peers = [name for name in cluster.hosts_by_name if name != SMALL_DISK_MEMBER]
    if cluster.leader() != SMALL_DISK_MEMBER:
        cluster.raft(
            "m1",
            "leadership_transfer_to_server",
            SMALL_DISK_MEMBER,
            cluster[SMALL_DISK_MEMBER].address,
        )
    drain(cluster, SMALL_DISK_MEMBER, "before")
    disk.fill()
    valid_reasons = drain_until_exit(cluster)
    assert_exited(cluster)
    cluster.leader()
    assert {get_drain_reason(cluster, name) for name in peers} <= valid_reasons
    cluster.start(SMALL_DISK_MEMBER)
    assert_exited(cluster)
    # A new leader accepts commands once its predecessor's lease has expired.
    cluster.wait(lambda: try_drain(cluster, peers[0], "after"))
    disk.remove_filler()
    cluster.start(SMALL_DISK_MEMBER)
    cluster.wait_ready(SMALL_DISK_MEMBER)
    wait_for_drain_reason(cluster, "after", *cluster.hosts_by_name)


def try_drain(cluster: Cluster, name: str, drain_reason: str) -> bool:
    try:
        drain(cluster, name, drain_reason)
    except Refused:
        return False
    return True


def drain_until_exit(cluster: Cluster) -> set[str]:
    """Return what may then be in effect: the last acknowledged command, and any sent since."""
    valid_reasons = {"before"}
    for i in range(DRAIN_COMMANDS_MAX):
        drain_reason = f"at the end of the disk {i}"
        try:
            drain(cluster, SMALL_DISK_MEMBER, drain_reason)
        except Failed:
            return valid_reasons | {drain_reason}
        valid_reasons = {drain_reason}
    raise AssertionError("there was room all the time")


def assert_exited(cluster: Cluster) -> None:
    """Check that the member exited by itself, with a reason and advice."""
    member_host = cluster[SMALL_DISK_MEMBER]
    process, member_host.process = member_host.process, None
    assert process is not None
    try:
        assert process.wait(timeout=WAIT_TIMEOUT_S) == 1
    finally:
        process.kill()
    assert "cannot be written" in member_host.log
    assert "Free up space" in member_host.log
    member_host.log_file.write_text("")


def check_corrupt_database_recovery(cluster: Cluster) -> None:
    """The member refuses to start, and its advice works. The others continue meanwhile."""
    leader = cluster.leader()
    name = next(member for member in cluster.hosts_by_name if member != leader)
    member_host = cluster[name]
    assert cluster.stop(name) == 0
    database_path = member_host.directory / name / "raft.sqlite"
    content = bytearray(database_path.read_bytes())
    middle = len(content) // 2
    content[4096:middle] = bytes(byte ^ 0x5A for byte in content[4096:middle])
    database_path.write_bytes(content)
    process = cluster.start(name).process
    assert process is not None
    member_host.process = None
    assert process.wait(timeout=WAIT_TIMEOUT_S) == 1
    assert "is damaged" in member_host.log
    assert "'dnslbctl raft remove-server NAME' on one of them" in member_host.log
    assert database_path.read_bytes() == bytes(content)
    drain(cluster, leader, "while it is broken")
    cluster.raft(leader, "--yes", "remove_server", name, "0")
    (member_host.directory / name).rename(member_host.directory / f"{name}.damaged")
    cluster.start(name)
    cluster.wait_ready(name)
    cluster.raft(leader, "add_voter", name, member_host.address, "0")
    wait_for_drain_reason(cluster, "while it is broken", *cluster.hosts_by_name)
    assert cluster.stop(name, signal.SIGTERM) == 0
