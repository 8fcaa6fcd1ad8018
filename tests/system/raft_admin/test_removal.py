"""Removing a real cluster whose operator has deleted the names first."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.system import daemons
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
BOTH_IPS = {"192.0.2.1", "192.0.2.2"}


def test_fence_reset_all_on_a_follower_removes_the_marker_and_keeps_the_addresses(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2, size=2)
    cluster.bootstrap()
    cluster.wait(lambda: dns_setup.values(WWW) == BOTH_IPS)
    cluster.wait(lambda: cluster.status("m2")["published_addresses"] == len(BOTH_IPS))
    cluster.lb_toml = "[lb]\n"
    for name in ("m2", "m1"):
        cluster.configure(cluster[name])
        assert cluster.ctl(name, "reload").returncode == 0
    for name in ("m2", "m1"):
        assert cluster.stop(name) == 0
    assert dns_setup.markers()

    config_path = cluster.configure(cluster["m2"])
    result = daemons.run("fence", "reset", "--all", "--yes", "--config", str(config_path))
    assert result.returncode == 0, result.stderr
    assert dns_setup.markers() == []
    assert dns_setup.values(WWW) == BOTH_IPS
