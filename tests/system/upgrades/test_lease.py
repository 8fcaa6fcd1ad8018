"""Replicas that compete for a Lease take over the ConfigMap of every earlier release."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from tests.system.kubernetes.harness import Fleet
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed
from tests.system.upgrades.releases import COMMIT_BY_RELEASE, Release, extract_release
from tests.system.upgrades.steps import (
    CtlRunner,
    ips_from_octets,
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
        return stable_override_fields(json.loads(run_ctl_on_holder("--json", "overrides").stdout))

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
    assert fetch_overrides() == overrides
    check_failover(2, 3, 4, 5)
    assert dns_setup.foreign() == foreign_records


def ctl_runner_for(fleet: Fleet, name: str) -> CtlRunner:
    """Return the client of the release that the replica runs."""
    replica = fleet[name]
    return (
        partial(replica.release.ctl, replica.socket)
        if replica.release
        else partial(fleet.ctl, name)
    )
