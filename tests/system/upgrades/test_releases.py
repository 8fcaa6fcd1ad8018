"""Upgrades, rollbacks and mixed clusters with the real programs of every earlier release."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from dnslb import __version__
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemon.names_file import WEB, declare_names
from tests.system.harness import DaemonHarness
from tests.system.kubernetes.harness import Fleet
from tests.system.provider_setups import BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed
from tests.system.upgrades.releases import (
    COMMIT_BY_RELEASE,
    PREVIOUS_RELEASE,
    Release,
    extract_release,
)
from tests.system.upgrades.steps import (
    CtlRunner,
    ips_from_octets,
    restart_member,
    run_ctl_with_retries,
    stable_override_fields,
)

pytestmark = pytest.mark.slow

WWW = "www.example.org"
RELEASE_WITHOUT_SITES = "0.1.0"
RELEASE_WITHOUT_DISCOVERED_NAMES = "0.4.0"


@pytest.fixture
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Release:
    return extract_release(request.param, tmp_path_factory.getbasetemp())


@pytest.fixture
def daemon_harness(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=6)
    harness.more = "port = 0"
    harness.configure()
    yield harness
    harness.close()


@pytest.mark.parametrize(
    "release",
    [
        pytest.param(
            name, marks=pytest.mark.smoke if name == PREVIOUS_RELEASE else pytest.mark.long
        )
        for name in COMMIT_BY_RELEASE
    ],
    indirect=True,
)
def test_single_instance_keeps_its_state_through_upgrade_and_rollback(
    daemon_harness: DaemonHarness, release: Release
) -> None:
    old_ctl = partial(release.ctl, daemon_harness.socket)

    def restart(target_release: Release | None) -> None:
        """Restart with another release, which must keep all overrides and leave DNS unchanged."""
        old_overrides, zone = (
            stable_override_fields(daemon_harness.json("overrides")),
            daemon_harness.zone_octets(),
        )
        assert daemon_harness.stop() == 0
        daemon_harness.start(release=target_release)
        daemon_harness.wait(
            lambda: stable_override_fields(daemon_harness.json("overrides")) == old_overrides
        )
        daemon_harness.wait_octets(*zone)

    daemon_harness.start(release=release)
    daemon_harness.wait_octets(*"123456")
    run_ctl_with_retries(old_ctl, "drain", "192.0.2.1", "--reason", "kernel", "--for", "2h")
    run_ctl_with_retries(
        old_ctl, "force-up", "192.0.2.6", "--reason", "broken check", "--for", "1h"
    )
    daemon_harness.endpoints[5].down()
    daemon_harness.wait_octets(*"23456")
    run_ctl_with_retries(old_ctl, "pause", WWW, "--reason", "dns work")

    restart(None)
    assert f"dnslb {__version__} starting" in daemon_harness.log
    assert "dns work" in daemon_harness.ctl("overrides").stdout
    run_ctl_with_retries(old_ctl, "resume", WWW)
    # The records are still ours, so neither change needs an approval.
    daemon_harness.endpoints[1].down()
    daemon_harness.wait_octets(*"3456")
    run_ctl_with_retries(daemon_harness.ctl, "drain", "192.0.2.3", "--reason", "disk")
    daemon_harness.wait_octets(*"456")

    if release.name == "0.1.0":
        # It cannot read newer state, and must exit without changing anything.
        assert daemon_harness.stop() == 0
        files = (daemon_harness.zone, *(daemon_harness.directory / "state").glob("state*"))
        old_contents = [file.read_bytes() for file in files]
        with (daemon_harness.directory / "log").open("ab") as log:
            daemon_harness.process = release.start("-cfg", str(daemon_harness.config), stderr=log)
        assert daemon_harness.process.wait(WAIT_TIMEOUT_S) == 1
        assert [file.read_bytes() for file in files] == old_contents
        return
    restart(release)
    daemon_harness.endpoints[1].up()
    run_ctl_with_retries(daemon_harness.ctl, "clear", "192.0.2.3")
    daemon_harness.wait_octets(*"23456")


@pytest.mark.parametrize(
    "release",
    [
        pytest.param(name, marks=() if name == PREVIOUS_RELEASE else pytest.mark.long)
        for name in COMMIT_BY_RELEASE
        if name != RELEASE_WITHOUT_SITES
    ],
    indirect=True,
)
def test_site_drain_and_force_down_survive_an_upgrade_and_a_rollback_to_the_previous_release(
    daemon_harness: DaemonHarness, release: Release, tmp_path_factory: pytest.TempPathFactory
) -> None:
    def edit_config(old_text: str, new_text: str) -> None:
        text = daemon_harness.config.read_text()
        daemon_harness.config.write_text(text.replace(old_text, new_text))

    def restart(target_release: Release | None) -> None:
        assert daemon_harness.stop() == 0
        daemon_harness.start(release=target_release)

    edit_config('"192.0.2.1"', '"192.0.2.1", site = "fra"')
    edit_config('"192.0.2.2"', '"192.0.2.2", site = "fra"')
    daemon_harness.start(release=release)
    daemon_harness.wait_octets(*"123456")
    old_ctl = partial(release.ctl, daemon_harness.socket)
    run_ctl_with_retries(old_ctl, "drain", "site:fra", "--reason", "power")
    run_ctl_with_retries(
        old_ctl, "--lb", WWW, "force-down", "192.0.2.3", "--reason", "corrupt", "--for", "1h"
    )
    daemon_harness.wait_octets(*"456")

    # Each change of health shows that the new process has selected the addresses itself.
    restart(None)
    daemon_harness.endpoints[5].down()
    daemon_harness.wait_octets(*"45")
    edit_config('"192.0.2.2", site = "fra"', '"192.0.2.2", site = "ams"')
    restart(None)
    daemon_harness.endpoints[5].up()
    daemon_harness.wait_octets(*"456")

    restart(extract_release(PREVIOUS_RELEASE, tmp_path_factory.getbasetemp()))
    daemon_harness.endpoints[4].down()
    daemon_harness.wait_octets(*"46")
    for subject, octets in (("192.0.2.2", "246"), ("site:fra", "1246"), ("192.0.2.3", "12346")):
        run_ctl_with_retries(daemon_harness.ctl, "clear", subject)
        daemon_harness.wait_octets(*octets)


@pytest.mark.long
@pytest.mark.parametrize("release", COMMIT_BY_RELEASE, indirect=True)
def test_cluster_keeps_its_state_through_rolling_upgrade_and_rollback(
    make_cluster: Callable[..., Cluster], start_named: StartNamed, tmp_path: Path, release: Release
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=6)
    ctl_for = partial(ctl_runner_for, cluster)
    restart = partial(restart_member, cluster)

    def wait_dns(*last_octets: int) -> None:
        cluster.wait(lambda: dns_setup.values(WWW) == ips_from_octets(*last_octets))

    def make_leader(name: str) -> None:
        run_ctl_with_retries(
            ctl_for("m2"), "raft", "leadership_transfer_to_server", name, cluster[name].address
        )
        cluster.wait(lambda: cluster.status(name)["role"] == "leader")

    def check_failover(*last_octets: int) -> None:
        """Check that the leader withdraws a failed endpoint, and publishes it again."""
        cluster.endpoints[5].down()
        wait_dns(*last_octets)
        cluster.endpoints[5].up()
        wait_dns(*last_octets, 6)

    for member_host in cluster.hosts_by_name.values():
        member_host.release = release
    cluster.bootstrap()
    wait_dns(1, 2, 3, 4, 5, 6)
    foreign_records = dns_setup.foreign()
    run_ctl_with_retries(ctl_for("m2"), "drain", "192.0.2.1", "--reason", "kernel", "--for", "2h")
    wait_dns(2, 3, 4, 5, 6)

    # An old leader with a new follower.
    restart("m3", None)
    make_leader("m1")
    expected_versions = [release.version, release.version, __version__]
    cluster.wait(lambda: member_versions(cluster, "m3") == expected_versions)
    run_ctl_with_retries(ctl_for("m3"), "drain", "192.0.2.2", "--reason", "disk")
    check_failover(3, 4, 5)

    # A new leader with old followers.
    make_leader("m3")
    run_ctl_with_retries(ctl_for("m1"), "clear", "192.0.2.2")
    run_ctl_with_retries(
        ctl_for("m3"), "force-down", "192.0.2.3", "--reason", "corrupt", "--for", "1h"
    )
    check_failover(2, 4, 5)

    restart("m2", None)
    # Members can roll back to 0.1.0 individually only while one of them still runs it.
    if release.name != "0.1.0":
        restart("m1", None)
        run_ctl_with_retries(
            ctl_for("m1"), "force-up", "192.0.2.4", "--reason", "broken check", "--for", "1h"
        )
        check_failover(2, 4, 5)
    for name in ("m3", "m2", "m1"):
        restart(name, release)
    run_ctl_with_retries(ctl_for("m1"), "clear", "192.0.2.3")
    check_failover(2, 3, 4, 5)
    assert dns_setup.foreign() == foreign_records


@pytest.mark.long
@pytest.mark.parametrize("release", COMMIT_BY_RELEASE, indirect=True)
def test_lease_replicas_keep_their_state_through_rolling_upgrade_and_rollback(
    make_fleet: Callable[..., Fleet], start_named: StartNamed, tmp_path: Path, release: Release
) -> None:
    dns_setup = BindSetup(tmp_path, start_named, members=("r1", "r2"))
    fleet = make_fleet(publisher=dns_setup.toml, endpoints=6)

    def run_ctl_on_holder(*argv: str) -> subprocess.CompletedProcess[str]:
        return ctl_runner_for(fleet, fleet.wait_for_holder())(*argv)

    def fetch_overrides() -> set[tuple[object, ...]]:
        return stable_override_fields(json.loads(run_ctl_on_holder("--json", "overrides").stdout))

    def wait_dns(*last_octets: int) -> None:
        fleet.wait(lambda: dns_setup.values(WWW) == ips_from_octets(*last_octets))

    def check_failover(*last_octets: int) -> None:
        """Check that the holder withdraws a failed endpoint, and publishes it again."""
        fleet.endpoints[5].down()
        wait_dns(*last_octets)
        fleet.endpoints[5].up()
        wait_dns(*last_octets, 6)

    def restart(name: str, target_release: Release | None) -> None:
        """Restart a replica with another release; the other one must then hold the same state."""
        old_overrides, addresses = fetch_overrides(), dns_setup.values(WWW)
        assert old_overrides
        assert fleet.stop(name) == 0
        fleet.wait_for_holder(exclude=name)
        fleet[name].release = target_release
        fleet.start(name)
        assert fleet.status(name)["version"] == (
            target_release.version if target_release else __version__
        )
        assert (fetch_overrides(), dns_setup.values(WWW)) == (old_overrides, addresses)

    for replica in fleet.replicas_by_name.values():
        replica.release = release
    fleet.start("r1")
    wait_dns(1, 2, 3, 4, 5, 6)
    fleet.start("r2")
    foreign_records = dns_setup.foreign()
    run_ctl_with_retries(
        run_ctl_on_holder, "drain", "192.0.2.1", "--reason", "kernel", "--for", "2h"
    )
    wait_dns(2, 3, 4, 5, 6)

    # An old holder with a new follower.
    restart("r2", None)
    check_failover(2, 3, 4, 5)

    # A new holder with an old follower.
    restart("r1", release)
    assert fleet.wait_for_holder() == "r2"
    run_ctl_with_retries(
        run_ctl_on_holder, "force-down", "192.0.2.2", "--reason", "corrupt", "--for", "1h"
    )
    check_failover(3, 4, 5)

    restart("r1", None)
    restart("r2", None)
    check_failover(3, 4, 5)

    # An old holder with the state that a new one wrote.
    restart("r1", release)
    restart("r2", release)
    assert fleet.wait_for_holder() == "r1"
    run_ctl_with_retries(run_ctl_on_holder, "clear", "192.0.2.2")
    check_failover(2, 3, 4, 5)
    assert dns_setup.foreign() == foreign_records


def ctl_runner_for(cluster: Cluster | Fleet, name: str) -> CtlRunner:
    """Return the client of the release that the member runs."""
    member_host = cluster[name]
    return (
        partial(member_host.release.ctl, member_host.socket)
        if member_host.release
        else partial(cluster.ctl, name)
    )


def member_versions(cluster: Cluster, name: str) -> list[str]:
    members = cluster.ctl_json(name, "members")
    return [member["version"] for member in sorted(members, key=lambda member: member["id"])]


@pytest.mark.long
@pytest.mark.parametrize("release", [RELEASE_WITHOUT_DISCOVERED_NAMES], indirect=True)
def test_single_instance_rollback_leaves_discovered_names_unchanged(
    daemon_harness: DaemonHarness, release: Release
) -> None:
    def start(extra_toml: str, target_release: Release | None) -> None:
        daemon_harness.more = f"port = 0\n{extra_toml}"
        daemon_harness.configure()
        daemon_harness.start(release=target_release)

    def published_ips() -> set[str]:
        lines = daemon_harness.zone.read_text().splitlines()
        return {line.split()[-1] for line in lines if line.startswith("web.apps")}

    discover_toml = declare_names(daemon_harness.directory, daemon_harness.endpoints[:2], WEB)
    start(discover_toml, None)
    daemon_harness.wait(lambda: published_ips() == ips_from_octets(1, 2))
    daemon_harness.wait_octets(*"123456")
    assert daemon_harness.stop() == 0
    daemon_harness.endpoints[0].down()
    start("", release)
    daemon_harness.wait_octets(*"23456")
    assert (daemon_harness.json("status")["released"], published_ips()) == (
        [WEB],
        ips_from_octets(1, 2),
    )
    assert daemon_harness.stop() == 0
    # The records are still ours, so the failover needs no approval.
    start(discover_toml, None)
    daemon_harness.wait(lambda: published_ips() == ips_from_octets(2))


@pytest.mark.long
@pytest.mark.parametrize("release", [RELEASE_WITHOUT_DISCOVERED_NAMES], indirect=True)
def test_older_member_and_cluster_rollback_leave_discovered_names_unchanged(
    make_cluster: Callable[..., Cluster], start_named: StartNamed, tmp_path: Path, release: Release
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(endpoints=3)
    discover_toml = declare_names(tmp_path, cluster.endpoints, WEB)

    def restart(name: str, target_release: Release | None) -> None:
        assert cluster.stop(name) == 0
        cluster[name].release, cluster.provider_toml = (
            target_release,
            dns_setup.toml + ("" if target_release else discover_toml),
        )
        cluster.start(name)
        cluster.wait_ready(name)

    def make_leader(name: str) -> None:
        m2_ctl = ctl_runner_for(cluster, "m2")
        run_ctl_with_retries(
            m2_ctl, "raft", "leadership_transfer_to_server", name, cluster[name].address
        )
        cluster.wait(lambda: cluster.status(name)["role"] == "leader")

    def wait_dns(configured_ips: set[str], discovered_ips: set[str]) -> None:
        cluster.wait(
            lambda: (
                (dns_setup.values(WWW), dns_setup.values(WEB)) == (configured_ips, discovered_ips)
            )
        )

    cluster.provider_toml = dns_setup.toml + discover_toml
    cluster.bootstrap()
    wait_dns(ips_from_octets(1, 2, 3), ips_from_octets(1, 2, 3))

    # An old follower, which then leads.
    restart("m3", release)
    cluster.endpoints[0].down()
    wait_dns(ips_from_octets(2, 3), ips_from_octets(2, 3))
    make_leader("m3")
    cluster.endpoints[0].up()
    wait_dns(ips_from_octets(1, 2, 3), ips_from_octets(2, 3))
    make_leader("m1")
    wait_dns(ips_from_octets(1, 2, 3), ips_from_octets(1, 2, 3))

    for name in ("m1", "m2"):
        restart(name, release)
    cluster.endpoints[1].down()
    wait_dns(ips_from_octets(1, 3), ips_from_octets(1, 2, 3))
    assert cluster.status(cluster.leader())["released"] == [WEB]


@pytest.mark.long
@pytest.mark.parametrize("release", [RELEASE_WITHOUT_DISCOVERED_NAMES], indirect=True)
def test_older_lease_holder_leaves_discovered_names_unchanged(
    make_fleet: Callable[..., Fleet], start_named: StartNamed, tmp_path: Path, release: Release
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    fleet = make_fleet(publisher=dns_setup.toml, endpoints=3)
    fleet.extra_toml = discover_toml = declare_names(tmp_path, fleet.endpoints, WEB)
    fleet.start("r1")
    fleet.wait(lambda: dns_setup.values(WWW) == dns_setup.values(WEB) == ips_from_octets(1, 2, 3))
    fleet.extra_toml, fleet["r2"].release = "", release
    fleet.start("r2")
    assert fleet.stop("r1") == 0
    fleet.endpoints[0].down()
    fleet.wait(lambda: dns_setup.values(WWW) == ips_from_octets(2, 3))
    assert (fleet.status("r2")["released"], dns_setup.values(WEB)) == (
        [WEB],
        ips_from_octets(1, 2, 3),
    )
    fleet.extra_toml = discover_toml
    fleet.start("r1")
    assert fleet.stop("r2") == 0
    fleet.wait(lambda: dns_setup.values(WEB) == ips_from_octets(2, 3))
