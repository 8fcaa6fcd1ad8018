"""Maintenance with three real members, a real name server and a real receiver."""

import json
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.system.provider_setups import BindSetup
from tests.system.raft.deployment import WWW, RaftDeployment
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

MEMBERS = ("m1", "m2", "m3")
TONIGHT = "2099-01-01T23:00:00Z"


def outage_severities(cluster: Cluster, member: str) -> set[str]:
    alerts = cluster.status(member)["attention"]
    return {alert["severity"] for alert in alerts if alert["kind"] == "all-down"}


def outage_pages(path: Path) -> list[dict[str, Any]]:
    lines = path.read_text().splitlines(keepends=True)
    messages = (json.loads(line) for line in lines if line.endswith("\n"))
    return [m for m in messages if m["severity"] == "critical" and WWW in m["summary"]]


def test_maintenance_outlasts_the_leader_and_the_name_pages_at_its_end(
    make_cluster: Callable[..., Cluster], start_named: StartNamed, tmp_path: Path
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    messages = tmp_path / "messages"
    messages.touch()
    receiver = tmp_path / "notify"
    # One write for each message, because several can arrive at once.
    receiver.write_text(f'#!/bin/sh\nprintf "%s\\n" "$(cat)" >>{messages}\n')
    receiver.chmod(0o700)
    notify_toml = f'\n[notify]\ncommand = "{receiver}"\n'
    cluster = make_cluster(provider_toml=dns_setup.toml + notify_toml, endpoints=2)
    deployment = RaftDeployment(cluster, dns_setup)
    old_leader = cluster.leader()
    follower = next(member for member in MEMBERS if member != old_leader)

    for start in ((), ("--at", TONIGHT)):
        result = cluster.ctl(follower, "maintenance", WWW, "--reason", "db", "--for", "2h", *start)
        assert result.stdout.endswith("; failover continues\n"), result.stderr
    cluster.endpoints[0].down()
    deployment.wait_for_addresses("192.0.2.2")
    cluster.endpoints[1].down()

    cluster.stop(old_leader, signal.SIGKILL)
    cluster.leader(exclude=old_leader)
    cluster.start(old_leader)
    cluster.wait_ready(old_leader)
    cluster.wait(lambda: all(outage_severities(cluster, m) == {"info"} for m in MEMBERS))
    assert [row["kind"] for row in cluster.ctl_json(old_leader, "overrides")] == ["maintenance"] * 2
    assert outage_pages(messages) == []

    result = cluster.ctl(old_leader, "maintenance", WWW, "--end")
    assert f"{WWW} is still down" in result.stdout, result.stderr
    cluster.wait(lambda: bool(outage_pages(messages)))
    assert outage_pages(messages)[0]["state"] == "firing"
    assert [row["starts_at"] for row in cluster.ctl_json(follower, "overrides")] == [TONIGHT]
