"""``dnslb plan`` with shared providers changes nothing; a canary beside a daemon disturbs none."""

import json
import logging
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trio

from dnslb.cli.zones import plan
from dnslb.model.election.lease import FencingToken
from dnslb.net.listeners import open_tcp_listeners
from dnslb.providers.common import marker
from tests.system import daemons
from tests.system.harness import DaemonHarness
from tests.system.ports import free_port
from tests.system.provider_setups import ZONE, AutoDnsSetup, BindSetup, ProviderSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
OWN_MARKER = marker.format_marker(FencingToken("tests", 1_700_000_000, 0, "n1"))
STALL_TEXT = "(event loop stall)"
"""A busy machine can stall, and the plan then reports that health is unknown."""
FOREIGN_MARKER = marker.format_marker(FencingToken("them", 1_700_000_000, 3, "n0"))


def run_dnslb(daemon_harness: DaemonHarness, *argv: str) -> subprocess.CompletedProcess[str]:
    return daemons.run(*argv, "-cfg", str(daemon_harness.config))


def run_plan(daemon_harness: DaemonHarness, *argv: str) -> subprocess.CompletedProcess[str]:
    while STALL_TEXT in (result := run_dnslb(daemon_harness, "plan", *argv)).stderr:
        pass
    return result


@pytest.fixture
def daemon_harness(dns_setup: ProviderSetup, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, publisher=dns_setup.toml)
    yield harness
    harness.close()


@pytest.mark.parametrize("marker_text", [OWN_MARKER, FOREIGN_MARKER])
def test_a_plan_takes_no_marker_and_writes_nothing(
    dns_setup: ProviderSetup, daemon_harness: DaemonHarness, marker_text: str | None
) -> None:
    dns_setup.set_marker(marker_text)
    dns_setup.set_values(WWW, "192.0.2.1", "192.0.2.9")
    zone_version = dns_setup.version()
    has_stalled = True
    while has_stalled:
        earlier_calls = [*dns_setup.api.methods] if isinstance(dns_setup, AutoDnsSetup) else []
        result = run_dnslb(daemon_harness, "plan")
        has_stalled = STALL_TEXT in result.stderr
    assert result.returncode == 2, result.stdout + result.stderr
    assert f"{WWW} A  (zone {ZONE})" in result.stdout
    assert "  - 192.0.2.9\n" in result.stdout
    assert "  + 192.0.2.2\n" in result.stdout
    assert "held for approval" in result.stdout
    owner_alert = f"critical: {ZONE} belongs to owner id 'them'"
    assert (owner_alert in result.stdout) == (marker_text == FOREIGN_MARKER)
    assert dns_setup.version() == zone_version
    assert dns_setup.markers() == ([marker_text] if marker_text else [])
    if isinstance(dns_setup, AutoDnsSetup):
        assert "PATCH" not in dns_setup.api.methods
        assert dns_setup.api.methods[len(earlier_calls) :] == ["POST", "GET", "GET"]
        request_times = [request.received_at for request in dns_setup.api.requests]
        # Two pauses of 2 s, of which a busy machine sees less; alone it would take 0.8 s.
        assert request_times[-1] - request_times[0] > 2, (
            "a daemon beside it keeps its share of the calls"
        )


@pytest.mark.parametrize("has_run_before", [False, True], ids=["never read", "read before"])
def test_plan_with_unreachable_provider_fails_instead_of_showing_no_changes(
    start_named: StartNamed, tmp_path: Path, has_run_before: bool
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    instance = DaemonHarness(tmp_path, publisher=dns_setup.toml)
    try:
        if has_run_before:
            instance.start()
            instance.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
            assert instance.stop() == 0
        dns_setup.named.stop()
        result = run_dnslb(instance, "plan")
        assert result.returncode == 1, result.stdout + result.stderr
        assert f"cannot determine what would change for {WWW}" in result.stderr
        assert "nothing would change" not in result.stdout
        assert "cannot be reached" in result.stdout
    finally:
        instance.close()


def test_plan_reports_problems_that_would_block_the_write(tmp_path: Path) -> None:
    instance = DaemonHarness(tmp_path)
    try:
        files_before = sorted(instance.zone.parent.iterdir())
        for refusal in ("", "hard links", "is signed"):
            if refusal == "hard links":
                os.link(instance.zone, tmp_path / "second-name")
            elif refusal:
                (tmp_path / "second-name").unlink()
                with instance.zone.open("a") as zone_file:
                    zone_file.write("www IN NSEC www A NSEC\n")
            result = run_plan(instance, "--json")
            assert result.returncode == 2, result.stdout + result.stderr
            plan_json = json.loads(result.stdout)
            (change,) = plan_json["changes"]
            assert (change["zone"], change["name"], change["type"]) == (ZONE, WWW, "A")
            assert (change["before"], change["after"]) == ([], ["192.0.2.1", "192.0.2.2"])
            assert plan_json["unknown"] == []
            assert [refusal in p["sentence"] for p in plan_json["problems"]] == [True] * bool(
                refusal
            )
        assert sorted(instance.zone.parent.iterdir()) == files_before
    finally:
        instance.close()


@pytest.mark.smoke
def test_a_plan_is_applied_as_it_was_shown(tmp_path: Path) -> None:
    instance = DaemonHarness(tmp_path)
    with instance.zone.open("a") as zone_file:
        zone_file.write("www IN A 192.0.2.9\n")
    try:
        instance.start()
        instance.wait(lambda: instance.json("status")["held_changes"] == 1)
        plan_json = json.loads(run_plan(instance, "--json").stdout)
        assert instance.zone_octets() == {"9"}
        result = run_dnslb(instance, "plan", "--apply", plan_json["id"])
        assert result.returncode == 0, result.stdout + result.stderr
        assert result.stdout == f"{WWW} A is now 192.0.2.1, 192.0.2.2\n"
        assert instance.zone_octets() == {"1", "2"}
    finally:
        instance.close()


def test_plan_listens_on_none_of_the_daemons_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A scrape would find a daemon up that is down, and that daemon could not start."""
    requested_addresses = []

    async def open_listeners(port: int, host: str) -> list[trio.SocketListener]:
        requested_addresses.append((host, port))
        return await open_tcp_listeners(port, host)

    monkeypatch.setattr("dnslb.daemon.listeners.local.open_tcp_listeners", open_listeners)
    monkeypatch.setattr(logging.getLogger("dnslb"), "propagate", True)
    monkeypatch.setattr(logging.getLogger("dnslb"), "handlers", [])
    with closing(DaemonHarness(tmp_path)) as harness:
        harness.more = f'listen = "127.0.0.2"\nport = {free_port()}'
        harness.configure()
        exit_code = plan.run(["-cfg", str(harness.config)])
    assert (exit_code, requested_addresses) == (2, [("127.0.0.1", 0)])


def test_canary_does_not_disturb_a_running_daemon(start_named: StartNamed, tmp_path: Path) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    foreign_records = dns_setup.foreign()
    instance = DaemonHarness(tmp_path, publisher=dns_setup.toml)
    instance.more = f'verify-servers = "127.0.0.1:{dns_setup.named.port}"'
    instance.configure()
    try:
        instance.start()
        instance.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
        markers = dns_setup.markers()
        result = run_dnslb(instance, "check", "provider", "--canary", f"canary.{ZONE}")
        assert result.returncode == 0, result.stdout + result.stderr
        assert "a test write that imitated a former leader was refused" in result.stdout
        assert re.search(r"127.0.0.1:\d+ returned the test record", result.stdout)
        assert dns_setup.markers() == markers
        instance.endpoints[0].down()
        instance.wait(lambda: dns_setup.values(WWW) == {"192.0.2.2"})
        status = instance.json("status")
        assert (status["role"], status["fenced"]) == ("leader", True)
        instance.wait(
            lambda: (
                {r["kind"] for r in instance.json("status")["attention"] if r["severity"] != "info"}
                == {"outage", "degraded"}
            )
        )
        assert instance.stop() == 0
        assert dns_setup.foreign() == foreign_records
    finally:
        instance.close()


def test_plan_on_a_raft_member_honours_its_stored_overrides(
    start_named: StartNamed, tmp_path: Path
) -> None:
    """Without the drain it would show the address coming back."""
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = Cluster(tmp_path, provider_toml=dns_setup.toml, size=1, endpoints=2)
    try:
        cluster.bootstrap()
        cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.1", "192.0.2.2"})
        cluster.ctl("m1", "drain", "192.0.2.1", "--reason", "a new disk")
        cluster.wait(lambda: dns_setup.values(WWW) == {"192.0.2.2"})
        config = str(cluster.configure(cluster["m1"]))
        while STALL_TEXT in (result := daemons.run("plan", "-cfg", config)).stderr:
            pass
        assert result.returncode == 0, result.stdout + result.stderr
        assert result.stdout.splitlines()[1:] == ["nothing would change"]
        assert result.stdout.startswith("192.0.2.1 (")
    finally:
        cluster.close()
