"""Follows the manual's upgrade and rollback of a Raft cluster, from real releases with BIND.

`tests/generated/test_upgrade.py` measures the pauses, and covers the alerts that take minutes.
"""

import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from dnslb.incidents.hold_down import CRITICAL_DELAY_S
from tests.patience import WAIT_TIMEOUT_S
from tests.system.provider_setups import BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed
from tests.system.upgrades import open_state
from tests.system.upgrades.api_answers import Answers, read_answers, wait_for_same_answers
from tests.system.upgrades.releases import DOCUMENTED_RELEASES, Release, extract_release
from tests.system.upgrades.steps import ctl_runner_for, read_overrides, run_ctl_with_retries
from tests.system.upgrades.witnesses import DnsHistory, Pager

pytestmark = [pytest.mark.slow, pytest.mark.timeout(550)]

WWW = "www.example.org"
ROLLBACK_FILE = "before-format-4.snapshot"
NO_LEADER = "no leader"
OLD_SETTINGS = "up-after = 0.2"
NEW_SETTINGS = f"{OLD_SETTINGS}\ntimeout = 7"
"""Gives the checks other ids than those in the stored active configuration, as a release may."""


@dataclass
class Installation:
    """A cluster that ``m1`` leads, with its clients and its operator."""

    cluster: Cluster
    old_release: Release
    dns: DnsHistory
    pager: Pager
    has_names: bool

    def ctl(self, name: str, *argv: str) -> None:
        run_ctl_with_retries(ctl_runner_for(self.cluster, name), *argv)

    def start(self, name: str, release: Release | None) -> None:
        self.cluster[name].release = release
        self.cluster.lb = OLD_SETTINGS if release else NEW_SETTINGS
        self.cluster.start(name)
        self.cluster.wait_ready(name)

    def restart(self, name: str, release: Release | None) -> None:
        assert self.cluster.stop(name) == 0
        self.start(name, release)

    def check_failover(self, *last_octets: int) -> None:
        """Check that the last endpoint leaves DNS when it fails, and returns when it recovers."""
        self.cluster.endpoints[5].down()
        self.dns.expect_change(*last_octets)
        self.cluster.endpoints[5].up()
        self.dns.expect_change(*last_octets, 6)

    def answers(self) -> Answers | None:
        return read_answers(self.cluster[self.cluster.leader()].socket, has_names=self.has_names)

    def alerts(self, name: str) -> set[tuple[str, str]]:
        attention = self.cluster.status(name)["attention"]
        return {(alert["severity"], alert["kind"]) for alert in attention}

    def wait_for_warning(self, name: str, kind: str) -> None:
        """Wait until a member has this warning, and no critical alert."""

        def has_only_warnings() -> bool:
            alerts = self.alerts(name)
            return ("warning", kind) in alerts and "critical" not in dict(alerts)

        self.cluster.wait(has_only_warnings)

    def wait_for_leader(self, name: str) -> None:
        self.cluster.wait(lambda: self.cluster.status(name)["leader"] is not None)

    def wait_for_drains(self, name: str, *reasons: str) -> None:
        """Wait until a member has exactly the drains with these reasons."""
        socket = self.cluster[name].socket

        def read_reasons() -> set[str]:
            return {row["reason"] for row in read_overrides(socket) if row["kind"] == "drain"}

        self.cluster.wait(lambda: read_reasons() == {*reasons})


@pytest.fixture
def names_toml() -> str:
    """The names besides www. A test overrides this with a parameter."""
    return ""


@pytest.fixture(params=DOCUMENTED_RELEASES)
def installation(
    request: pytest.FixtureRequest,
    make_cluster: Callable[..., Cluster],
    names_toml: str,
    start_named: StartNamed,
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Installation]:
    """A running cluster of an earlier release, in which the first endpoint is drained."""
    release = extract_release(request.param, tmp_path_factory.getbasetemp())
    bind = BindSetup(tmp_path, start_named)
    open_state.create_unmanaged_record(bind)
    with closing(Pager()) as pager, closing(DnsHistory(bind.named, WWW)) as dns:
        tables_toml = bind.toml + pager.toml + names_toml
        cluster = make_cluster(provider_toml=tables_toml, endpoints=6, lb=OLD_SETTINGS)
        for member_host in cluster.hosts_by_name.values():
            member_host.release = release
        cluster.bootstrap()
        dns.begin_with(1, 2, 3, 4, 5, 6)
        installation = Installation(cluster, release, dns, pager, bool(names_toml))
        installation.ctl("m2", "drain", "192.0.2.1", "--reason", "before")
        dns.expect_change(2, 3, 4, 5, 6)
        yield installation


def test_upgrade_keeps_drains_and_failover_without_needless_pages(
    installation: Installation,
) -> None:
    cluster, pager = installation.cluster, installation.pager

    # The old members keep their majority, and store a drain that the upgraded one misses.
    installation.restart("m3", None)
    installation.ctl("m2", "drain", "192.0.2.2", "--reason", "midway")
    installation.dns.expect_change(3, 4, 5, 6)
    installation.check_failover(3, 4, 5)
    installation.wait_for_warning("m3", "raft-no-leader")
    assert "upgrade incomplete" in cluster.ctl("m3", "status").stdout
    readyz_url = f"http://127.0.0.1:{cluster['m3'].metrics_port}/readyz"
    with urllib.request.urlopen(readyz_url, timeout=WAIT_TIMEOUT_S) as response:
        assert response.status == 200
    assert pager.pages() == set()

    # An endpoint fails while no release has a majority.
    stopped_at = time.monotonic()
    assert cluster.stop("m2") == 0
    cluster.endpoints[5].down()
    installation.start("m2", None)
    installation.dns.expect_change(3, 4, 5)
    was_slow = time.monotonic() - stopped_at > CRITICAL_DELAY_S
    cluster.endpoints[5].up()
    installation.dns.expect_change(3, 4, 5, 6)
    installation.wait_for_warning(cluster.leader(exclude="m1"), "raft-refused")
    if installation.old_release.name == "0.12.0":
        # That release cannot tell the upgrade from a lost quorum.
        expected_pages = {("m1", NO_LEADER)}
        cluster.wait(lambda: expected_pages <= pager.pages())
    else:
        expected_pages = set()
        installation.wait_for_warning("m1", "raft-no-leader")
        assert "m1 cannot rejoin" in ctl_runner_for(cluster, "m1")("status").stdout

    assert cluster.stop("m1") == 0
    installation.check_failover(3, 4, 5)

    installation.start("m1", None)
    installation.wait_for_drains("m1", "before", "midway")
    installation.ctl("m1", "clear", "192.0.2.2")
    installation.dns.expect_change(2, 3, 4, 5, 6)
    installation.check_failover(2, 3, 4, 5)

    # On a busy machine, the majority can be missing for long enough to deserve a page.
    true_pages = {(name, NO_LEADER) for name in cluster.hosts_by_name} if was_slow else set()
    assert pager.pages() <= expected_pages | true_pages


def test_upgraded_member_pages_without_a_majority_and_can_be_put_back(
    installation: Installation,
) -> None:
    cluster = installation.cluster
    installation.restart("m3", None)
    installation.ctl("m2", "drain", "192.0.2.2", "--reason", "midway")
    installation.dns.expect_change(3, 4, 5, 6)
    installation.wait_for_warning("m3", "raft-no-leader")
    snapshot = cluster.directory / "dnslb.snapshot"
    snapshot.write_text("saved before the upgrade")
    result = cluster.ctl("m3", "raft", "snapshot", "save", str(snapshot))
    assert (result.returncode, snapshot.read_text()) == (1, "saved before the upgrade")
    assert "take the snapshot on m1 or m2" in result.stderr

    assert cluster.stop("m2") == 0
    cluster.wait(lambda: ("m3", NO_LEADER) in installation.pager.pages())

    # Without m2, nothing is committed or withdrawn unless m3 works again.
    assert cluster.stop("m3") == 0
    (cluster.directory / "m3" / "notified.json").unlink()
    installation.start("m3", installation.old_release)
    installation.wait_for_leader("m3")
    installation.check_failover(3, 4, 5)
    installation.wait_for_drains("m3", "before", "midway")
    assert "cannot load" not in cluster["m3"].log


@pytest.mark.parametrize(
    ("installation", "names_toml"), open_state.RELEASES_AND_NAMES, indirect=["installation"]
)
def test_upgrade_and_rollback_keep_all_that_is_open(
    installation: Installation, names_toml: str
) -> None:
    cluster, old_release = installation.cluster, installation.old_release
    old_ctl = partial(installation.ctl, "m1")
    if names_toml:
        old_answers = open_state.reject_and_settle(installation.answers, old_ctl)
    else:
        old_answers = {"overrides": [{"kind": "drain", "reason": "before"}], "incidents": []}
    installation.restart("m3", None)
    stopped_at = time.monotonic()
    installation.restart("m2", None)
    assert cluster.stop("m1") == 0
    if time.monotonic() - stopped_at < CRITICAL_DELAY_S:
        assert {title for _, title in installation.pager.pages()} <= {open_state.INCIDENT_TITLE}
    installation.start("m1", None)
    wait_for_same_answers(old_answers, installation.answers)
    installation.ctl("m1", "drain", "192.0.2.2", "--reason", "after")
    installation.dns.expect_change(3, 4, 5, 6)
    # Every member keeps a copy, so restore that of a follower.
    leader = cluster.leader()
    first, *others = sorted(cluster.hosts_by_name, key=lambda name: name == leader)
    installation.wait_for_drains(first, "before", "after")
    cluster.wait((cluster.directory / first / ROLLBACK_FILE).exists)

    for name in cluster.hosts_by_name:
        assert cluster.stop(name) == 0
        directory = cluster.directory / name
        old_directory = directory.rename(directory.with_suffix(".upgraded"))
        directory.mkdir(mode=0o700)
        (old_directory / "journal").rename(directory / "journal")
    snapshot = cluster.directory / f"{first}.upgraded" / ROLLBACK_FILE
    config = cluster.configure(cluster[first])
    result = old_release.run("raft", "recover", "--from", str(snapshot), "--config", str(config))
    assert result.returncode == 0, result.stderr
    installation.start(first, old_release)
    installation.dns.expect_change(2, 3, 4, 5, 6)
    for name in others:
        installation.start(name, old_release)
        installation.ctl(first, "raft", "add-voter", name, cluster[name].address)

    wait_for_same_answers(old_answers, installation.answers)
    installation.check_failover(2, 3, 4, 5)
    installation.wait_for_drains(leader, "before")
    critical_kinds = {kind for level, kind in installation.alerts(first) if level == "critical"}
    assert critical_kinds <= ({"outage", "all-down"} if names_toml else set())
    open_state.assert_incident_stayed_open(old_answers, installation.pager.messages)
    assert "before" in old_release.ctl(cluster[first].socket, "events", "--since", "1h").stdout
