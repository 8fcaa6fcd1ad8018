"""If a single-member cluster is cloned, the marker decides which of the two may write."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system import daemons
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
BOTH_IPS = {"192.0.2.1", "192.0.2.2"}


@pytest.fixture
def dns_setup(start_named: StartNamed, tmp_path: Path) -> BindSetup:
    return BindSetup(tmp_path, start_named)


@pytest.fixture
def cluster_pair(dns_setup: BindSetup, tmp_path: Path) -> Iterator[tuple[Cluster, Cluster]]:
    """Cluster and copy, which watch the same endpoints."""
    clusters = []
    for name in ("first", "copy"):
        (tmp_path / name).mkdir()
        endpoint_count = 0 if clusters else 2
        clusters.append(
            Cluster(tmp_path / name, provider_toml=dns_setup.toml, size=1, endpoints=endpoint_count)
        )
    original_cluster, cloned_cluster = clusters
    cloned_cluster.endpoints = original_cluster.endpoints
    yield original_cluster, cloned_cluster
    cloned_cluster.close()
    original_cluster.close()


def test_a_cluster_of_one_does_not_take_its_zone_back_from_a_copy(
    cluster_pair: tuple[Cluster, Cluster], dns_setup: BindSetup
) -> None:
    original_cluster, cloned_cluster = cluster_pair
    original_cluster.bootstrap()
    original_cluster.wait(lambda: dns_setup.values(WWW) == BOTH_IPS)
    old_markers = dns_setup.markers()
    own_token = marker.parse_marker(*old_markers)
    shutil.copytree(original_cluster.directory / "m1", cloned_cluster.directory / "m1")
    cloned_cluster.start("m1")
    cloned_cluster.wait(lambda: dns_setup.markers() not in ([], old_markers))
    copy_token = marker.parse_marker(*dns_setup.markers())
    assert (copy_token.owner_id, copy_token.epoch) == (own_token.owner_id, own_token.epoch)
    assert copy_token.nonce != own_token.nonce
    original_cluster.endpoints[0].down()
    cloned_cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.2"})

    log = original_cluster["m1"]
    original_cluster.wait(lambda: log.log.count("gave up the lease") > 1)
    assert "a copy of this member's directory" in log.log
    assert marker.parse_marker(*dns_setup.markers()) == copy_token


def test_snapshot_restores_a_cluster_after_total_loss(dns_setup: BindSetup, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, provider_toml=dns_setup.toml, size=1, endpoints=2)
    try:
        cluster.bootstrap()
        cluster.wait(lambda: dns_setup.values(WWW) == BOTH_IPS)
        drain_result = cluster.ctl("m1", "drain", "192.0.2.1", "--reason", "kept")
        assert drain_result.returncode == 0, drain_result.stderr
        snapshot_path = tmp_path / "saved"
        assert "saved" in cluster.ctl("m1", "raft", "snapshot", "save", str(snapshot_path)).stdout
        assert snapshot_path.stat().st_mode & 0o777 == 0o600
        assert cluster.stop("m1") == 0

        restore_args = (
            "raft",
            "recover",
            "-cfg",
            str(tmp_path / "m1.toml"),
            "--from",
            str(snapshot_path),
        )
        refusal_result = daemons.run(*restore_args)
        assert "already contains a member's Raft state" in refusal_result.stderr
        shutil.rmtree(tmp_path / "m1")
        old_token = marker.parse_marker(*dns_setup.markers())
        assert "and 1 override." in (result := daemons.run(*restore_args)).stdout, result.stderr
        cluster.start("m1")
        cluster.wait_ready("m1")
        cluster.endpoints[0].down()
        cluster.endpoints[0].up()
        cluster.wait(
            lambda: dns_setup.markers() != [] and marker_token(dns_setup).epoch > old_token.epoch
        )
        assert "kept" in cluster.ctl("m1", "overrides").stdout
        assert dns_setup.values(WWW) == {"192.0.2.2"}
    finally:
        cluster.close()


def marker_token(dns_setup: BindSetup) -> FencingToken:
    return marker.parse_marker(*dns_setup.markers())
