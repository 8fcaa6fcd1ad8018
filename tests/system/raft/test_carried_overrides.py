"""A member that replaces a single instance hands that instance's overrides to its leader."""

import os
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
import trio

from dnslb.daemon.coordinators.carried_overrides import HANDOVER_FILE_NAME, Handover
from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import STATE_FILE_NAME
from dnslb.model.election.lease import FencingToken
from dnslb.model.operator_commands import OperatorState, Override, Pause
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.net.clock import Clock, wall_s
from dnslb.providers.common.marker import format_marker
from tests.state_changes import set_overrides, set_pause
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow
WWW = f"www.{ZONE}"


@pytest.mark.parametrize("member", ["m1", "m2"], ids=["leader", "follower"])
def test_overrides_move_to_the_cluster_before_its_first_write(
    make_cluster: Callable[..., Cluster], start_named: StartNamed, tmp_path: Path, member: str
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2, size=2)
    state_path = tmp_path / STATE_FILE_NAME
    drain = Override(WWW, "192.0.2.2", "drain", "disk", "kim", wall_s(), wall_s() + 3600)
    pause = Pause(f"other.{ZONE}", "dns work", "kim", wall_s())
    trio.run(StateFileStore(state_path, Clock()).propose, (set_overrides(drain), set_pause(pause)))
    marker = FencingToken("tests", int(wall_s()) + 100, 0, "single")
    dns_setup.set_marker(format_marker(marker))
    dns_setup.set_values(WWW, "192.0.2.1")
    handover = Handover("1", str(state_path), ReplacedInstance(((ZONE, marker),)))
    handover_path = cluster.directory / HANDOVER_FILE_NAME
    # The members share their Raft directory, so the leader must be past its own look at it.
    if member == "m2":
        cluster.start("m1", "-raft-bootstrap")
        cluster.wait_ready("m1")
        cluster.wait(lambda: "another installation" in cluster.ctl("m1", "status").stdout)
    handover_path.write_bytes(msgspec.json.encode(handover))
    cluster.start(member, *["-raft-bootstrap"] * (member == "m1"))
    cluster.wait_ready(member)
    if member == "m2":
        cluster.raft("m1", "add_voter", "m2", cluster["m2"].address, "0")

    cluster.wait(lambda: not handover_path.exists())
    assert trio.run(StateFileStore(state_path, Clock()).read).operator == OperatorState()
    cluster.wait(lambda: dns_setup.markers() not in ([], [format_marker(marker)]))
    assert dns_setup.values(WWW) == {"192.0.2.1"}
    rows = cluster.ctl_json("m1", "overrides")
    assert [(row["kind"], row["reason"]) for row in rows] == [
        ("drain", "disk"),
        ("pause", "dns work"),
    ]
    assert cluster.ctl("m1", "clear", "192.0.2.2").returncode == 0
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})


@pytest.mark.parametrize("member", ["m1", "m2"], ids=["leader", "follower"])
def test_new_cluster_without_markers_waits_for_the_overrides(
    make_cluster: Callable[..., Cluster], start_named: StartNamed, tmp_path: Path, member: str
) -> None:
    """Rule 5.3. The handover file is a pipe, so the member cannot read it until it is written."""
    dns_setup = BindSetup(tmp_path, start_named)
    provider_toml = f'{dns_setup.toml}bind-ownership = "off"\n'
    cluster = make_cluster(provider_toml=provider_toml, endpoints=3, size=2)
    state_path = tmp_path / STATE_FILE_NAME
    drain = Override(WWW, "192.0.2.2", "drain", "disk", "kim", wall_s())
    trio.run(StateFileStore(state_path, Clock()).propose, (set_overrides(drain),))
    raft_dir = tmp_path / "former-single-instance"
    raft_dir.mkdir(mode=0o700)
    os.mkfifo(raft_dir / HANDOVER_FILE_NAME)
    members = ",".join(f"{name}={host.address}" for name, host in cluster.hosts_by_name.items())
    for name in cluster.hosts_by_name:
        flags = [f"-raft-dir={raft_dir}"] if name == member else []
        cluster.start(name, f"-raft-first-members={members}", *flags)
    cluster.wait_ready("m1", "m2")
    cluster.wait(lambda: "waiting for m2 to catch up" in cluster.ctl("m1", "status").stdout)

    handover = Handover("1", str(state_path), ReplacedInstance())
    (raft_dir / HANDOVER_FILE_NAME).write_bytes(msgspec.json.encode(handover))
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.3"})
    changes = cluster.client(cluster.leader()).get("/changes").value
    assert changes
    assert not any("192.0.2.2" in change["after"] for change in changes)
