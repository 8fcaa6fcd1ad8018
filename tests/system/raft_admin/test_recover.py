"""Recovery of a real cluster that lost its quorum, or that the operator believed had lost it.

In the latter case the other members keep running. Even with two clusters, the zone has one writer.
"""

import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.election import state_codec
from dnslb.election.state_directory import STATE_FILE_NAME
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system import daemons
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
FUTURE_EPOCH = 4_102_444_800
"""An epoch that no wall clock has reached."""


def run_raft_recover(
    cluster: Cluster, member: str, *flags: str
) -> subprocess.CompletedProcess[str]:
    return daemons.run("raft", "recover", "-cfg", str(cluster.directory / f"{member}.toml"), *flags)


def marker_token(dns_setup: BindSetup) -> FencingToken:
    (text,) = dns_setup.markers()
    return marker.parse_marker(text)


def alert_text(cluster: Cluster, name: str, kind: str) -> str:
    alerts = cluster.ctl_json(name, "status")["attention"]
    return " ".join(alert["sentence"] for alert in alerts if alert["kind"] == kind)


def events_json(cluster: Cluster, name: str) -> str:
    return cluster.ctl(name, "--json", "events").stdout


def test_recovered_member_fences_out_the_surviving_old_cluster(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2)
    cluster.bootstrap()
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
    force_result = cluster.ctl(
        "m2", "force-up", "192.0.2.2", "--reason", "kept", "--for", "forever"
    )
    assert force_result.returncode == 0, force_result.stderr
    cluster.wait(lambda: "kept" in cluster.ctl("m3", "overrides").stdout)
    old_token, foreign_records = marker_token(dns_setup), dns_setup.foreign()
    dead_flags = ("--dead", "m1", "--dead", "m2")

    refusal_result = run_raft_recover(cluster, "m3", *dead_flags)
    assert refusal_result.returncode == 1
    assert "Only a stopped member can be recovered." in refusal_result.stderr
    cluster.stop("m3", signal.SIGKILL)
    preview_result = run_raft_recover(cluster, "m3")
    assert preview_result.returncode == 1
    assert "use --dead m1 --dead m2; nothing was changed" in preview_result.stderr
    result = run_raft_recover(cluster, "m3", *dead_flags)
    assert result.returncode == 0, result.stderr
    assert "After that, the provider (bind) rejects their writes" in result.stdout

    cluster.start("m3")
    cluster.wait(lambda: marker_token(dns_setup).epoch > old_token.epoch)
    assert cluster.ctl_json("m3", "status")["role"] == "leader"
    assert "kept" in cluster.ctl("m3", "overrides").stdout
    assert [member["id"] for member in cluster.ctl_json("m3", "members")] == ["m3"]
    # All agents see it; the old leader decides the same, and may not write it.
    cluster.endpoints[0].down()
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.2"})
    cluster.wait(lambda: '"resigned"' in events_json(cluster, "m1") + events_json(cluster, "m2"))
    cluster.endpoints[0].up()
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
    assert marker_token(dns_setup).epoch > old_token.epoch
    cluster.wait(lambda: "belongs to cluster" in alert_text(cluster, "m3", "raft-refused"))
    assert len(cluster.ctl_json("m1", "members")) == 3

    for member in ("m1", "m2"):
        cluster.stop(member, signal.SIGKILL)
        (cluster.directory / member).rename(cluster.directory / f"{member}.old")
        cluster.start(member)
        cluster.wait_ready(member)
        cluster.raft("m3", "add_voter", member, cluster[member].address, "0")
    assert {member["suffrage"] for member in cluster.ctl_json("m3", "members")} == {"voter"}
    cluster.wait(lambda: "kept" in cluster.ctl("m1", "overrides").stdout)
    cluster.stop("m3")
    assert cluster.leader() in ("m1", "m2")
    cluster.endpoints[0].down()
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.2"})
    assert dns_setup.foreign() == foreign_records


def test_cluster_takes_over_from_a_single_instance_only_on_request(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    """The cluster does not know the single instance's markers, and its clock is behind them."""
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2, size=1)
    (tmp_path / "single").mkdir(mode=0o700)
    future_state = state_codec.to_bytes(state_codec.SavedState(epoch=FUTURE_EPOCH))
    (tmp_path / "single" / STATE_FILE_NAME).write_bytes(future_state)
    singleton_flags = ("-election", "singleton", "-state-dir", str(tmp_path / "single"))
    cluster.start("m1", *singleton_flags)
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
    old_token = marker_token(dns_setup)
    assert old_token.epoch == FUTURE_EPOCH
    assert cluster.stop("m1") == 0

    cluster.start("m1", "-raft-bootstrap")
    cluster.wait(lambda: "dnslb fence reset" in cluster.ctl("m1", "status").stdout)
    assert marker_token(dns_setup) == old_token
    assert cluster.stop("m1") == 0
    cluster.start("m1", "-raft-bootstrap", "-raft-new-epoch")
    cluster.wait(lambda: marker_token(dns_setup).epoch == FUTURE_EPOCH + 1)
    assert "raised the cluster's epoch to" in events_json(cluster, "m1")
    cluster.endpoints[0].down()
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.2"})
    assert cluster.stop("m1") == 0
    cluster.start("m1")
    cluster.endpoints[0].up()
    cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
    new_token = marker_token(dns_setup)
    assert new_token.epoch == FUTURE_EPOCH + 1
    assert cluster.stop("m1") == 0

    # And back: the single instance does not take it by itself, and prints how to.
    cluster.start("m1", *singleton_flags)
    cluster.wait(lambda: "dnslb fence reset" in cluster.ctl("m1", "status").stdout)
    assert marker_token(dns_setup) == new_token
