"""Fixtures of the deployment tests."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.deploy.hosts import BootError, SystemdHost
from tests.deploy.sandbox import Sandbox, require_sandbox
from tests.deploy.virtual_network import VirtualSwitch
from tests.programs import require_program

type SandboxFactory = Callable[..., Sandbox]
type HostFactory = Callable[..., dict[str, SystemdHost]]


@pytest.fixture
def make_sandbox(tmp_path: Path) -> Iterator[SandboxFactory]:
    """Create sandboxes that end with the test; skip the test if they are not supported."""
    require_sandbox()
    sandboxes: list[Sandbox] = []

    def create_sandbox(**options: Any) -> Sandbox:
        directory = tmp_path / f"sealed-{len(sandboxes)}"
        directory.mkdir()
        sandboxes.append(Sandbox(directory, **options))
        sandboxes[-1].open()
        return sandboxes[-1]

    yield create_sandbox
    for sandbox in sandboxes:
        sandbox.close()


@pytest.fixture
def boot_host(tmp_path: Path) -> Iterator[HostFactory]:
    """Start hosts by name and address that end with the test; skip it if they are not supported."""
    require_program("systemd-nspawn")
    require_sandbox()
    hosts_by_name: dict[str, SystemdHost] = {}

    def start_hosts(
        addresses: Mapping[str, str], *, has_packages: bool = False
    ) -> dict[str, SystemdHost]:
        for name in addresses:
            hosts_by_name[name] = SystemdHost(
                tmp_path / "hosts", name, addresses, has_packages=has_packages
            )
        try:
            for host in hosts_by_name.values():
                host.wait_booted()
        except BootError as error:
            pytest.skip(f"cannot boot systemd: run on a host with writable cgroups. {error}")
        return hosts_by_name

    yield start_hosts
    for host in hosts_by_name.values():
        host.close()


@pytest.fixture
def switch(make_sandbox: SandboxFactory) -> Iterator[VirtualSwitch]:
    """Provide a network between sandboxes, if they are supported."""
    network = VirtualSwitch()
    yield network
    network.close()
