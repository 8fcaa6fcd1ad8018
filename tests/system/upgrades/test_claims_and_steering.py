"""0.6.0 runs on the state that a waiting claim or a broken steering record leaves behind."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.election.singleton import STATE_FILE_NAME
from tests.system.daemon.names_file import TABLE_NAME, WEB
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed
from tests.system.upgrades.releases import extract_release

pytestmark = pytest.mark.slow

OLD_IP, NEW_IP = "192.0.2.11", "192.0.2.12"
STEER_TABLE = '[steer."steered.example.org"]\npools = ["www.example.org"]\n'


@pytest.fixture
def bind(start_named: StartNamed, tmp_path: Path) -> BindSetup:
    return BindSetup(tmp_path, start_named)


@pytest.fixture
def harness(bind: BindSetup, tmp_path: Path) -> Iterator[DaemonHarness]:
    provider_toml = f'{bind.toml}verify-servers = "127.0.0.1:{bind.named.port}"\n'
    daemon = DaemonHarness(tmp_path, endpoints=4, publisher=provider_toml)
    script = tmp_path / "notify"
    script.write_text(f"#!/bin/sh\ncat >>{tmp_path}/sent\n")
    script.chmod(0o700)
    (tmp_path / "sent").touch()
    daemon.more = (
        f'port = 0\n[notify]\ncommand = "{script}"\n'
        f'[{TABLE_NAME}]\nfrom = ["{tmp_path}/names.json"]\nup-after = 0.2\n'
    )
    daemon.configure()
    yield daemon
    daemon.close()


def declare(harness: DaemonHarness, namespace: str, address: str, port: int) -> None:
    labels = {"name": WEB, "namespace": namespace, "address": address}
    new_file = harness.directory / "new"
    new_file.write_text(json.dumps([{"targets": [f"127.0.0.1:{port}"], "labels": labels}]))
    new_file.replace(harness.directory / "names.json")


def test_rollback_keeps_the_reservation_and_failover_and_the_next_upgrade_pages_again(
    harness: DaemonHarness, bind: BindSetup, tmp_path_factory: pytest.TempPathFactory
) -> None:
    release = extract_release("0.6.0", tmp_path_factory.getbasetemp())
    config = harness.config.read_text()
    sent = harness.directory / "sent"
    state_file = harness.directory / "state" / STATE_FILE_NAME
    claimant = harness.endpoints[3]
    declare(harness, "old", OLD_IP, harness.endpoints[0].port)
    harness.config.write_text(config + STEER_TABLE)
    harness.start()
    harness.wait(lambda: bind.values(WEB) == {OLD_IP})
    claimant.down()
    declare(harness, "new", OLD_IP, claimant.port)
    harness.wait(lambda: "the namespace new claims the name" in sent.read_text())
    harness.wait(lambda: "returns no records for steered.example.org" in sent.read_text())
    assert harness.stop() == 0
    assert f"claimed://{WEB}".encode() in state_file.read_bytes()

    harness.config.write_text(config)
    harness.start(release=release)
    harness.wait(lambda: "namespace old for ten minutes" in json.dumps(harness.json("status")))
    harness.endpoints[1].down()
    harness.wait(lambda: bind.values("www.example.org") == {"192.0.2.1", "192.0.2.3"})
    assert bind.values(WEB) == {OLD_IP}
    assert harness.stop() == 0

    harness.start()
    harness.wait(lambda: "new claims the name" in json.dumps(harness.json("status")))
    declare(harness, "new", NEW_IP, harness.endpoints[0].port)
    assert harness.ctl("release", WEB).returncode == 0
    harness.wait(lambda: bind.values(WEB) == {NEW_IP})
    assert "Traceback" not in harness.log
