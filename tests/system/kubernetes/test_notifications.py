"""Real replicas with a real API server: a page arrives although the holder cannot send it."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.system.kubernetes.harness import Fleet
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.long

TIMEOUT_S = 240
RECEIVER = """#!/bin/sh
message=$(cat)
case $message in *'"r1"'*) log=refused ;; *) log=accepted ;; esac
printf '%s\\n' "$message" >>"$(dirname "$0")/$log"
[ $log = accepted ]
"""


def pages_in(path: Path) -> list[dict]:
    messages = map(json.loads, path.read_text().splitlines() if path.exists() else ())
    return [message for message in messages if message["severity"] == "critical"]


def test_replica_sends_the_page_that_the_holder_cannot_deliver(
    start_named: StartNamed, tmp_path: Path, make_fleet: Callable[..., Fleet]
) -> None:
    receiver = tmp_path / "notify"
    receiver.write_text(RECEIVER)
    receiver.chmod(0o755)
    dns_setup = BindSetup(tmp_path, start_named, members=("r1", "r2"))
    fleet = make_fleet(publisher=dns_setup.toml, extra_toml=f'[notify]\ncommand = "{receiver}"')
    fleet.start("r1")
    fleet.wait_for_holder()
    fleet.start("r2")
    fleet.wait(lambda: len(dns_setup.values("www.example.org")) == 2)

    for endpoint in fleet.endpoints:
        endpoint.down()
    fleet.wait(lambda: bool(pages_in(tmp_path / "accepted")), TIMEOUT_S)
    for endpoint in fleet.endpoints:
        endpoint.up()
    fleet.wait(lambda: pages_in(tmp_path / "accepted")[-1]["state"] == "resolved", TIMEOUT_S)

    assert fleet.wait_for_holder() == "r1"
    original = pages_in(tmp_path / "refused")[0]
    copy, resolution = pages_in(tmp_path / "accepted")
    for key in ("id", "message_id", "title", "summary", "affects_clients"):
        assert copy[key] == original[key]
    assert resolution["id"] == original["id"]
    assert "The leader has not delivered" in copy["text"]
