"""A daemon keeps a name for its namespace at a real BIND, also without its stored state."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.daemon.names_file import TABLE_NAME, WEB
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

ADDRESS_BY_NAMESPACE = {"production": "192.0.2.1", "copy": "192.0.2.2"}


@pytest.fixture
def bind_setup(start_named: StartNamed, tmp_path: Path) -> BindSetup:
    return BindSetup(tmp_path, start_named)


@pytest.fixture
def harness(bind_setup: BindSetup, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=1, publisher=bind_setup.toml)
    top_level_toml = harness.config.read_text().partition("[lb.")[0]
    sources = json.dumps([f"{tmp_path}/{namespace}.json" for namespace in ADDRESS_BY_NAMESPACE])
    table = f"[{TABLE_NAME}]\nfrom = {sources}\nup-after = 0.2\n"
    table += 'networks = ["127.0.0.0/8", "192.0.2.0/24"]\n'
    harness.config.write_text(f"port = 0\n{top_level_toml}{table}")
    declare(harness, "production")
    harness.start()
    harness.wait(lambda: bind_setup.values(WEB) == {"192.0.2.1"})
    yield harness
    harness.close()


def declare(harness: DaemonHarness, *namespaces: str) -> None:
    """Write one file for each namespace."""
    for namespace, address in ADDRESS_BY_NAMESPACE.items():
        labels = {"name": WEB, "namespace": namespace, "address": address}
        group = {"targets": [f"127.0.0.1:{harness.endpoints[0].port}"], "labels": labels}
        new_file = harness.directory / "new"
        new_file.write_text(json.dumps([group] if namespace in namespaces else []))
        new_file.replace(harness.directory / f"{namespace}.json")


def wait_for_refusal(harness: DaemonHarness, text: str) -> None:
    harness.wait(lambda: text in harness.ctl("--json", "status").stdout)


def test_name_passes_to_another_namespace_only_after_its_release(harness, bind_setup) -> None:
    declare(harness, "copy")
    wait_for_refusal(harness, "reserved for the namespace production until")
    assert harness.stop() == 0
    harness.start()
    wait_for_refusal(harness, "reserved for the namespace production until")
    assert bind_setup.values(WEB) == {"192.0.2.1"}
    assert harness.ctl("release", WEB, "--delete").returncode == 0
    harness.wait(lambda: bind_setup.values(WEB) == {"192.0.2.2"})


def test_addresses_in_dns_decide_after_the_state_is_lost(harness, bind_setup) -> None:
    assert harness.stop() == 0
    shutil.rmtree(harness.directory / "state")
    (harness.directory / "state").mkdir()
    declare(harness, "copy", "production")
    harness.start()
    wait_for_refusal(harness, "belongs to the namespace production")
    assert bind_setup.values(WEB) == {"192.0.2.1"}
