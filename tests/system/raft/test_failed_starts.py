"""A storage error that stops a start pages once, and dnslb starts by itself after the repair."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import httpx
import pytest

from dnslb.daemon.failed_start import MARKER_NAME
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import Process
from tests.system.faults.small_disk import MakeDisk, SmallDisk
from tests.system.raft.harness import Cluster
from tests.system.upgrades.witnesses import Pager

pytestmark = pytest.mark.slow

FIRST_WRITE_BYTES = 8 * 1024
"""Enough for a member to store its run id, but not for an election."""


class Installation:
    """A stopped cluster of one member, with a disk of its own and a pager."""

    def __init__(self, cluster: Cluster, disk: SmallDisk, pager: Pager) -> None:
        self.cluster = cluster
        self.disk = disk
        self.pager = pager

    @property
    def states(self) -> list[str]:
        return [message["state"] for message in self.pager.messages]

    def wait_for_messages(self, *states: str) -> None:
        self.cluster.wait(lambda: len(self.states) >= len(states))
        assert self.states == [*states], self.pager.messages
        assert len({message["id"] for message in self.pager.messages}) == 1

    def wait_for_page(self, cause: str) -> None:
        self.wait_for_messages("firing")
        (page,) = self.pager.messages
        assert (page["severity"], page["problems"][0]["kind"]) == ("critical", "state-directory")
        assert "m1 cannot start" in page["text"]
        assert cause in page["text"]

    def probe_statuses(self) -> list[int]:
        """Return the statuses of the liveness and readiness probes, if their port is open."""
        url = f"http://127.0.0.1:{self.cluster['m1'].metrics_port}"
        try:
            with httpx.Client(base_url=url, timeout=WAIT_TIMEOUT_S, trust_env=False) as client:
                return [client.get(path).status_code for path in ("/healthz", "/readyz")]
        except httpx.NetworkError, httpx.RemoteProtocolError:
            return []


@pytest.fixture
def installation(
    make_cluster: Callable[..., Cluster], make_small_disk: MakeDisk
) -> Iterator[Installation]:
    with closing(Pager()) as pager:
        cluster = make_cluster(provider_toml=pager.toml, size=1)
        disk = make_small_disk(cluster.directory / "m1", "16m")
        cluster["m1"].place = disk
        cluster.bootstrap()
        assert cluster.stop("m1") == 0
        cluster["m1"].log_file.write_text("")
        yield Installation(cluster, disk, pager)


@pytest.mark.parametrize("is_stopped_for_repair", [False, True])
def test_member_whose_first_write_fails_pages_until_it_has_started(
    installation: Installation, is_stopped_for_repair: bool
) -> None:
    cluster, disk = installation.cluster, installation.disk
    cluster.preset = "short-starts"
    disk.fill()
    cluster.start("m1")
    installation.wait_for_page("disk is full")
    cluster.wait(lambda: installation.probe_statuses() == [200, 503])

    # A restart does not remove the cause.
    assert cluster.stop("m1") == 0
    assert installation.states == ["firing"]
    cluster.start("m1")
    installation.wait_for_messages("firing", "firing")

    if is_stopped_for_repair:
        assert cluster.stop("m1") == 0
    disk.remove_filler()
    if is_stopped_for_repair:
        cluster.start("m1")
    installation.wait_for_messages("firing", "firing", "resolved")
    assert cluster.leader() == "m1"
    cluster.wait(lambda: installation.probe_statuses() == [200, 200])
    cluster.wait(lambda: not any(disk.external_path.rglob(MARKER_NAME)))


def test_member_whose_later_write_fails_pages_once_for_all_attempts(
    installation: Installation,
) -> None:
    cluster, disk = installation.cluster, installation.disk
    disk.fill(spare_bytes=FIRST_WRITE_BYTES)
    cluster.start("m1")
    installation.wait_for_page("disk is full")
    assert " ready: " in cluster["m1"].log
    cluster.wait(lambda: cluster["m1"].log.count("cannot start") >= 2)
    assert installation.states == ["firing"]
    disk.remove_filler()
    assert cluster.leader() == "m1"


def test_member_in_a_read_only_directory_pages_until_it_has_started(
    installation: Installation,
) -> None:
    cluster, disk = installation.cluster, installation.disk
    cluster.preset = "short-starts"
    disk.remount("ro")
    cluster.start("m1")
    installation.wait_for_page("Read-only file system")

    # Nothing can be left for the next process, so this one resolves the incident.
    assert cluster.stop("m1") == 0
    assert installation.states == ["firing", "resolved"]
    cluster.start("m1")
    installation.wait_for_messages("firing", "resolved", "firing")
    disk.remount("rw")
    installation.wait_for_messages("firing", "resolved", "firing", "resolved")
    assert cluster.leader() == "m1"


def test_member_with_a_damaged_database_pages_and_leaves_it_unchanged(
    installation: Installation,
) -> None:
    path = installation.disk.external_path / "raft.sqlite"
    path.write_bytes(b"not a database" * 1000)
    installation.cluster.start("m1")
    installation.wait_for_page("is damaged")
    assert installation.cluster.stop("m1") == 0
    assert path.read_bytes() == b"not a database" * 1000


@pytest.mark.parametrize("cause", ["Read-only file system", "state.json"])
def test_single_instance_pages_for_a_read_only_directory_or_a_damaged_state(
    installation: Installation, tmp_path: Path, cause: str
) -> None:
    disk, host = installation.disk, installation.cluster["m1"]
    if cause == "state.json":
        (disk.external_path / "state.json").write_text("{")
    else:
        disk.remount("ro")
    config_file = tmp_path / "single.toml"
    config_file.write_text(
        f'election = "singleton"\ninstance-identifier = "m1"\nstate-dir = "{disk.directory}"\n'
        f'control-socket = "{host.socket}"\nport = {host.metrics_port}\n{installation.pager.toml}'
    )
    with host.log_file.open("ab") as log:
        host.process = Process("-cfg", str(config_file), stderr=log, netns=disk)
    installation.wait_for_page(cause)
    installation.cluster.wait(lambda: installation.probe_statuses() == [200, 503])
    assert installation.cluster.stop("m1") == 0
