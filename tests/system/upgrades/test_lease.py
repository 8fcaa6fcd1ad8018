"""Replicas that compete for a Lease take over the ConfigMap of every earlier release."""

import subprocess
import tomllib
from collections.abc import Callable
from functools import partial
from pathlib import Path

import httpx
import pytest

from tests.system.kubernetes.harness import Fleet
from tests.system.kubernetes.kube_namespace import KubeNamespace, shipped_rbac_rules
from tests.system.ports import HOST
from tests.system.provider_setups import BindSetup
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
    read_overrides,
    run_ctl_with_retries,
    stable_override_fields,
)

pytestmark = pytest.mark.slow

WWW = "www.example.org"


@pytest.fixture
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Release:
    return extract_release(request.param, tmp_path_factory.getbasetemp())


@pytest.mark.long
@pytest.mark.parametrize("release", COMMIT_BY_RELEASE, indirect=True)
def test_lease_replicas_keep_their_state_through_an_upgrade(
    make_fleet: Callable[..., Fleet], start_named: StartNamed, tmp_path: Path, release: Release
) -> None:
    dns_setup = BindSetup(tmp_path, start_named, members=("r1", "r2"))
    fleet = make_fleet(publisher=dns_setup.toml, endpoints=6)

    def run_ctl_on_holder(*argv: str) -> subprocess.CompletedProcess[str]:
        return ctl_runner_for(fleet, fleet.wait_for_holder())(*argv)

    def fetch_overrides() -> set[tuple[object, ...]]:
        return stable_override_fields(read_overrides(fleet[fleet.wait_for_holder()].socket))

    def wait_dns(*last_octets: int) -> None:
        fleet.wait(lambda: dns_setup.values(WWW) == ips_from_octets(*last_octets))

    def check_failover(*last_octets: int) -> None:
        """Check that the holder withdraws a failed endpoint, and publishes it again."""
        fleet.endpoints[5].down()
        wait_dns(*last_octets)
        fleet.endpoints[5].up()
        wait_dns(*last_octets, 6)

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

    overrides = fetch_overrides()
    for name in ("r2", "r1"):
        assert fleet.stop(name) == 0
        fleet[name].release = None
    fleet.start("r1", "r2")
    fleet.wait(lambda: fetch_overrides() == overrides)
    check_failover(2, 3, 4, 5)
    assert dns_setup.foreign() == foreign_records


@pytest.mark.parametrize("release", [PREVIOUS_RELEASE], indirect=True)
def test_replica_that_may_not_create_the_backup_pages_and_leaves_the_old_one_leading(
    make_fleet: Callable[..., Fleet],
    kube_namespace: KubeNamespace,
    start_named: StartNamed,
    tmp_path: Path,
    release: Release,
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    fleet = make_fleet(publisher=dns_setup.toml, endpoints=3)
    fleet["r1"].release = release
    fleet.start("r1")
    fleet.wait(lambda: dns_setup.values(WWW) == ips_from_octets(1, 2, 3))

    fleet.server.kubeconfig("r2")
    rules = shipped_rbac_rules()
    kube_namespace.grant([rule for rule in rules if "create" not in rule["verbs"]], "r2")
    # A dry run never converts the state, so it needs no backup.
    fleet.start("r2", flags=("--dry-run",))
    run_ctl_with_retries(ctl_runner_for(fleet, "r2"), "overrides")
    assert fleet.stop("r2") == 0

    fleet.start("r2")
    fleet.wait(lambda: "must allow create on" in fleet.alert_text("r2", "kubernetes-state"))
    alerts = fleet.status("r2")["attention"]
    assert ("kubernetes-state", "critical") in {(a["kind"], a["severity"]) for a in alerts}
    port = tomllib.loads((fleet.directory / "r2.toml").read_text())["port"]
    assert httpx.get(f"http://{HOST}:{port}/readyz", trust_env=False).status_code == 503
    fleet.endpoints[2].down()
    fleet.wait(lambda: dns_setup.values(WWW) == ips_from_octets(1, 2))

    assert fleet.stop("r1") == 0
    old_data = kube_namespace.get("ConfigMap", "dnslb")["data"]
    kube_namespace.grant(rules, "r2")
    fleet.endpoints[2].up()
    fleet.wait(lambda: dns_setup.values(WWW) == ips_from_octets(1, 2, 3))
    _, backup = kube_namespace.list_objects("ConfigMap")
    assert backup["data"] == old_data
    assert f"the ConfigMap {backup['metadata']['name']}" in fleet["r2"].log
    assert fleet.alert_text("r2", "kubernetes-state") == ""


def ctl_runner_for(fleet: Fleet, name: str) -> CtlRunner:
    """Return the client of the release that the replica runs."""
    replica = fleet[name]
    return (
        partial(replica.release.ctl, replica.socket)
        if replica.release
        else partial(fleet.ctl, name)
    )
