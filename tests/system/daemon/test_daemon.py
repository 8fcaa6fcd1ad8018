"""The daemon as a process, with real endpoints and a zone file, with and without faults."""

import contextlib
import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslbctl.client import Client, Refused
from dnslbctl.connection.issued_command import IssuedCommand
from tests.patience import WAIT_TIMEOUT_S
from tests.system import daemons
from tests.system.harness import ZONE, DaemonHarness

pytestmark = pytest.mark.slow


@pytest.fixture
def daemon_harness(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path)
    yield harness
    harness.close()


def round_trip_flags(daemon_harness: DaemonHarness) -> list[bool]:
    """Return for each endpoint whether a round-trip time is reported."""
    endpoints = daemon_harness.json("endpoints")
    return [
        any("round_trip_seconds" in vote for vote in endpoint["votes"].values())
        for endpoint in endpoints
    ]


def test_refusing_and_hanging_endpoints_leave_and_return(daemon_harness: DaemonHarness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.endpoints[1].down()
    daemon_harness.wait_octets("1")
    daemon_harness.endpoints[1].up()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.endpoints[0].up(hangs=True)
    daemon_harness.wait_octets("2")
    daemon_harness.wait(lambda: round_trip_flags(daemon_harness) == [False, True])
    daemon_harness.endpoints[0].up()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.wait(lambda: round_trip_flags(daemon_harness) == [True, True])
    assert all({*endpoint["history"]} - {*"9?"} for endpoint in daemon_harness.json("endpoints"))
    text = daemon_harness.zone.read_text()
    assert "; nobody touches this\nmail   IN   A   192.0.2.77   ; nor this\n" in text
    assert daemon_harness.stop() == 0


def test_addresses_stay_published_when_all_endpoints_fail(daemon_harness: DaemonHarness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    for endpoint in daemon_harness.endpoints:
        endpoint.down()
    daemon_harness.wait(lambda: daemon_harness.json("status")["loadbalancers"]["down"] == 1)
    assert daemon_harness.zone_octets()
    check_result = daemon_harness.ctl("status", "--check")
    assert check_result.returncode == 1
    assert "www.example.org is down" in check_result.stdout


@pytest.mark.smoke
@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGTERM])
def test_overrides_survive_a_restart(daemon_harness: DaemonHarness, signum: int) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    drain_result = daemon_harness.ctl("drain", "192.0.2.2", "--reason", "new disk")
    assert drain_result.returncode == 0, drain_result.stderr
    assert "192.0.2.2 was withdrawn from DNS" in drain_result.stdout
    assert daemon_harness.ctl("pause", "--reason", "audit").returncode == 0
    zone_before = daemon_harness.zone.read_bytes()
    daemon_harness.stop(signum)
    daemon_harness.start()
    daemon_harness.wait(lambda: daemon_harness.json("endpoints")[0]["state"] == "up")
    assert daemon_harness.json("overrides")[0]["reason"] == "new disk"
    assert daemon_harness.json("status")["paused"] is True
    assert daemon_harness.zone.read_bytes() == zone_before
    assert daemon_harness.ctl("resume").returncode == 0
    assert daemon_harness.ctl("clear", "192.0.2.2").returncode == 0
    daemon_harness.wait_octets("1", "2")


def test_clear_from_before_a_restart_does_not_end_a_later_drain(
    daemon_harness: DaemonHarness,
) -> None:
    """Rule 5.9 of `drains.md`."""
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    late_command, clear_request = IssuedCommand(), {"kind": "clear", "subjects": ["192.0.2.2"]}
    assert daemon_harness.ctl("drain", "192.0.2.2", "--reason", "new disk").returncode == 0
    daemon_harness.stop()
    daemon_harness.start()
    daemon_harness.wait(lambda: daemon_harness.json("status")["role"] == "leader")
    client = Client(str(daemon_harness.socket), WAIT_TIMEOUT_S)
    with pytest.raises(Refused, match="could undo a command that may be newer"):
        late_command.post(client, clear_request, WAIT_TIMEOUT_S)
    assert daemon_harness.zone_octets() == {"1"}
    IssuedCommand().post(client, clear_request, WAIT_TIMEOUT_S)
    daemon_harness.wait_octets("1", "2")


@pytest.mark.smoke
def test_drain_wait_returns_only_after_withdrawal_and_ttl_expiry(
    daemon_harness: DaemonHarness,
) -> None:
    daemon_harness.lb_options["ttl"] = 1
    daemon_harness.configure()
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    started_at = time.monotonic()
    drain_result = daemon_harness.ctl("drain", "192.0.2.2", "--reason", "new release", "--wait")
    assert (drain_result.returncode, daemon_harness.zone_octets()) == (0, {"1"})
    assert time.monotonic() - started_at >= 1, "resolvers have the address for so long"
    daemon_harness.endpoints[1].down()
    down_result = daemon_harness.ctl("clear", "192.0.2.2")
    assert (down_result.returncode, daemon_harness.zone_octets()) == (0, {"1"})
    assert "connection refused" in down_result.stdout
    timeout_result = daemon_harness.ctl("clear", "192.0.2.2", "--wait", "--timeout", "1")
    assert timeout_result.returncode == 1
    assert "connection refused" in timeout_result.stderr
    daemon_harness.endpoints[1].up()
    up_result = daemon_harness.ctl("clear", "192.0.2.2", "--wait")
    assert (up_result.returncode, daemon_harness.zone_octets()) == (0, {"1", "2"})


def test_healthy_endpoints_never_vanish_over_restarts(daemon_harness: DaemonHarness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    for signum in (signal.SIGKILL, signal.SIGTERM, signal.SIGKILL):
        daemon_harness.stop(signum)
        daemon_harness.start()
        deadline = time.monotonic() + 1.5
        while time.monotonic() < deadline:
            assert daemon_harness.zone_octets() == {"1", "2"}
            time.sleep(0.01)


@pytest.mark.smoke
def test_reload_applies_a_valid_file_and_keeps_old_config_for_an_invalid_one(
    daemon_harness: DaemonHarness,
) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    assert daemon_harness.process is not None
    daemon_harness.config.write_text(daemon_harness.config.read_text() + 'surprise = "yes"\n')
    daemon_harness.process.send_signal(signal.SIGHUP)
    daemon_harness.wait(lambda: "surprise" in daemon_harness.log)
    assert daemon_harness.json("endpoints")[1]["state"] == "up"
    removed_endpoint = daemon_harness.endpoints.pop()
    refused_result = daemon_harness.ctl("reload")
    assert refused_result.returncode == 1
    assert "surprise" in refused_result.stderr
    daemon_harness.configure()
    result = daemon_harness.ctl("reload")
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout.startswith("the configuration was reloaded: 1 load balancer")
    assert "servers removed: 192.0.2.2\nnames: 1 changed\n" in result.stdout
    assert "removed" not in daemon_harness.ctl("reload").stdout
    daemon_harness.wait_octets("1")
    removed_endpoint.down()


@pytest.mark.parametrize("file_kind", ["configuration", "secret"])
def test_hanging_reload_does_not_block_shutdown(
    daemon_harness: DaemonHarness, file_kind: str
) -> None:
    """A pipe without a writer hangs like a file on an unreachable mount."""
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    assert daemon_harness.process is not None
    pipe = (
        daemon_harness.config
        if file_kind == "configuration"
        else daemon_harness.directory / "password"
    )
    if file_kind == "secret":
        daemon_harness.more = f'etcd-user = "u"\netcd-password = "file:{pipe}"'
        daemon_harness.configure()
    pipe.unlink(missing_ok=True)
    os.mkfifo(pipe)

    def retry_reload() -> bool:
        assert daemon_harness.process is not None
        daemon_harness.process.send_signal(signal.SIGHUP)
        return "a reload is already running" in daemon_harness.log

    daemon_harness.wait(retry_reload)
    assert daemon_harness.stop() == 0
    assert "reload rejected" not in daemon_harness.log


def test_second_instance_error_lists_all_conflicting_settings(
    daemon_harness: DaemonHarness,
) -> None:
    """This holds whichever of them is found to be in use first."""
    daemon_harness.start()
    state_flags = ("-state-dir", str(daemon_harness.config.parent / "second"))
    for extra_flags in ((), state_flags):
        result = daemons.run("-cfg", str(daemon_harness.config), *extra_flags)
        assert result.returncode == 1
        assert "Traceback" not in result.stderr
        conflicts = result.stderr.partition("give each a different ")[2]
        for name in ("--instance-id", "--state-dir", "--control-socket"):
            assert name in conflicts
    assert daemon_harness.ctl("status").returncode == 0


def test_explicit_port_in_use_is_listed_as_a_conflicting_setting(
    daemon_harness: DaemonHarness,
) -> None:
    """This also holds for the default port."""
    daemon_harness.configure()
    # The daemons of other tests take and release this port on 127.0.0.1 at any time.
    host = "127.0.80.80"
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # another program may have it on all addresses
            stack.enter_context(socket.create_server((host, 8080)))
        result = daemons.run("-cfg", str(daemon_harness.config), "-listen", host, "-port", "8080")
    assert result.returncode == 1
    assert "--port" in result.stderr.partition("give each a different ")[2]


def test_manual_edit_of_managed_record_is_reverted_and_foreign_one_is_kept(
    daemon_harness: DaemonHarness,
) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    text = daemon_harness.zone.read_text()
    edited_zone = text.replace("192.0.2.2\n", "192.0.2.99\n") + "new IN A 192.0.2.55\n"
    assert edited_zone != text
    daemon_harness.zone.write_text(edited_zone)
    daemon_harness.ctl("sync")
    daemon_harness.wait_octets("1", "2")
    assert "new IN A 192.0.2.55\n" in daemon_harness.zone.read_text()


def test_an_unknown_rrset_is_held_until_approved(daemon_harness: DaemonHarness) -> None:
    daemon_harness.zone.write_text(ZONE + "www IN A 192.0.2.200\n")
    daemon_harness.start()

    def held_change_ids() -> list[str]:
        """The change to both addresses; it is another one while only the first is up."""
        changes = [change for change in daemon_harness.json("changes") if change["state"] == "held"]
        return [change["id"] for change in changes if len(change["after"]) == 2]

    daemon_harness.wait(lambda: len(held_change_ids()) == 1)
    assert daemon_harness.zone_octets() == {"200"}
    assert daemon_harness.ctl("approve", *held_change_ids()).returncode == 0
    daemon_harness.wait_octets("1", "2")


def test_a_cname_and_a_broken_file_are_left_alone(daemon_harness: DaemonHarness) -> None:
    daemon_harness.zone.write_text(ZONE + "www IN CNAME elsewhere.example.net.\n")
    daemon_harness.start()
    daemon_harness.wait(
        lambda: "cname" in [alert["kind"] for alert in daemon_harness.json("status")["attention"]]
    )
    assert "CNAME elsewhere" in daemon_harness.zone.read_text()
    broken_zone = ZONE + "www IN A not-an-address\n"
    daemon_harness.zone.write_text(broken_zone)
    daemon_harness.ctl("sync")
    daemon_harness.wait(
        lambda: (
            "zone-error" in [alert["kind"] for alert in daemon_harness.json("status")["attention"]]
        )
    )
    assert daemon_harness.zone.read_text() == broken_zone


@pytest.mark.smoke
def test_a_dry_run_writes_nothing_and_shows_what_it_would(daemon_harness: DaemonHarness) -> None:
    zone_before = daemon_harness.zone.read_bytes()
    daemon_harness.start("-dry-run")
    daemon_harness.wait(lambda: daemon_harness.json("status")["pending_changes"] == 1)
    assert daemon_harness.zone.read_bytes() == zone_before
    refused_result = daemon_harness.ctl("drain", "192.0.2.1", "--reason", "x")
    assert refused_result.returncode == 1
    assert "dry run" in refused_result.stderr


def test_plan_shows_changes_without_applying_them(daemon_harness: DaemonHarness) -> None:
    def run_plan() -> subprocess.CompletedProcess[str]:
        return daemons.run("plan", "-cfg", str(daemon_harness.config))

    zone_before = daemon_harness.zone.read_bytes()
    result = run_plan()
    assert result.returncode == 2, result.stdout + result.stderr
    assert "+ 192.0.2.1" in result.stdout
    assert daemon_harness.zone.read_bytes() == zone_before
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    assert run_plan().returncode == 0
    daemon_harness.endpoints[0].down()
    assert "connection refused" in run_plan().stdout, "a plan says what the checks said"


def test_sigterm_exits_with_0_and_removes_the_socket(daemon_harness: DaemonHarness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    assert daemon_harness.stop() == 0
    assert not daemon_harness.socket.exists()
