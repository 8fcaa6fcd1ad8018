"""The daemon as a process, with real endpoints and a zone file, with and without faults."""

from __future__ import annotations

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
from tests.patience import PATIENCE_S
from tests.system import daemons
from tests.system.harness import ZONE, Stage


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    made = Stage(tmp_path)
    yield made
    made.close()


def timed(stage: Stage) -> list[bool]:
    """Return for each endpoint whether a round-trip time is reported."""
    rows = stage.json("endpoints")
    return [any("round_trip_seconds" in vote for vote in row["votes"].values()) for row in rows]


def test_refusing_and_hanging_endpoints_leave_and_return(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    stage.endpoints[1].down()
    stage.wait_answer("1")
    stage.endpoints[1].up()
    stage.wait_answer("1", "2")
    stage.endpoints[0].up(hangs=True)
    stage.wait_answer("2")
    stage.wait(lambda: timed(stage) == [False, True])
    stage.endpoints[0].up()
    stage.wait_answer("1", "2")
    stage.wait(lambda: timed(stage) == [True, True])
    assert all({*row["history"]} - {*"9?"} for row in stage.json("endpoints"))
    text = stage.zone.read_text()
    assert "; nobody touches this\nmail   IN   A   192.0.2.77   ; nor this\n" in text
    assert stage.stop() == 0


def test_addresses_stay_published_when_all_endpoints_fail(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    for endpoint in stage.endpoints:
        endpoint.down()
    stage.wait(lambda: stage.json("status")["loadbalancers"]["down"] == 1)
    assert stage.answer()
    check = stage.ctl("status", "--check")
    assert check.returncode == 1
    assert "www.example.org is down" in check.stdout


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_overrides_survive_a_restart(stage: Stage, number: int) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    drained = stage.ctl("drain", "192.0.2.2", "--reason", "new disk")
    assert drained.returncode == 0, drained.stderr
    assert "192.0.2.2 was withdrawn from DNS" in drained.stdout
    assert stage.ctl("pause", "--reason", "audit").returncode == 0
    before = stage.zone.read_bytes()
    stage.stop(number)
    stage.start()
    stage.wait(lambda: stage.json("endpoints")[0]["state"] == "up")
    assert stage.json("overrides")[0]["reason"] == "new disk"
    assert stage.json("status")["paused"] is True
    assert stage.zone.read_bytes() == before
    assert stage.ctl("resume").returncode == 0
    assert stage.ctl("clear", "192.0.2.2").returncode == 0
    stage.wait_answer("1", "2")


def test_clear_from_before_a_restart_does_not_end_a_later_drain(stage: Stage) -> None:
    """Rule 5.9 of `safety.md`."""
    stage.start()
    stage.wait_answer("1", "2")
    late, clear = IssuedCommand(), {"kind": "clear", "subjects": ["192.0.2.2"]}
    assert stage.ctl("drain", "192.0.2.2", "--reason", "new disk").returncode == 0
    stage.stop()
    stage.start()
    stage.wait(lambda: stage.json("status")["role"] == "leader")
    client = Client(str(stage.socket), PATIENCE_S)
    with pytest.raises(Refused, match="could undo a command that may be newer"):
        late.post(client, clear, PATIENCE_S)
    assert stage.answer() == {"1"}
    IssuedCommand().post(client, clear, PATIENCE_S)
    stage.wait_answer("1", "2")


def test_drain_wait_returns_only_after_withdrawal_and_ttl_expiry(stage: Stage) -> None:
    stage.options["ttl"] = 1
    stage.configure()
    stage.start()
    stage.wait_answer("1", "2")
    began = time.monotonic()
    drained = stage.ctl("drain", "192.0.2.2", "--reason", "new release", "--wait")
    assert (drained.returncode, stage.answer()) == (0, {"1"})
    assert time.monotonic() - began >= 1, "resolvers have the address for so long"
    stage.endpoints[1].down()
    dead = stage.ctl("clear", "192.0.2.2")
    assert (dead.returncode, stage.answer()) == (0, {"1"})
    assert "connection refused" in dead.stdout
    late = stage.ctl("clear", "192.0.2.2", "--wait", "--timeout", "1")
    assert late.returncode == 1
    assert "connection refused" in late.stderr
    stage.endpoints[1].up()
    back = stage.ctl("clear", "192.0.2.2", "--wait")
    assert (back.returncode, stage.answer()) == (0, {"1", "2"})


def test_healthy_endpoints_never_vanish_over_restarts(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGKILL):
        stage.stop(number)
        stage.start()
        end = time.monotonic() + 1.5
        while time.monotonic() < end:
            assert stage.answer() == {"1", "2"}
            time.sleep(0.01)


def test_reload_applies_a_valid_file_and_keeps_old_config_for_an_invalid_one(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    assert stage.process is not None
    stage.config.write_text(stage.config.read_text() + 'surprise = "yes"\n')
    stage.process.send_signal(signal.SIGHUP)
    stage.wait(lambda: "surprise" in stage.log)
    assert stage.json("endpoints")[1]["state"] == "up"
    gone = stage.endpoints.pop()
    refused = stage.ctl("reload")
    assert refused.returncode == 1
    assert "surprise" in refused.stderr
    stage.configure()
    done = stage.ctl("reload")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("the configuration was reloaded: 1 load balancer")
    stage.wait_answer("1")
    gone.down()


@pytest.mark.parametrize("what", ["configuration", "secret"])
def test_hanging_reload_does_not_block_shutdown(stage: Stage, what: str) -> None:
    """A pipe without a writer hangs like a file on an unreachable mount."""
    stage.start()
    stage.wait_answer("1", "2")
    assert stage.process is not None
    pipe = stage.config if what == "configuration" else stage.directory / "password"
    if what == "secret":
        stage.more = f'etcd-user = "u"\netcd-password = "file:{pipe}"'
        stage.configure()
    pipe.unlink(missing_ok=True)
    os.mkfifo(pipe)

    def asked_again() -> bool:
        assert stage.process is not None
        stage.process.send_signal(signal.SIGHUP)
        return "a reload is already running" in stage.log

    stage.wait(asked_again)
    assert stage.stop() == 0
    assert "reload rejected" not in stage.log


def test_second_instance_error_lists_all_conflicting_settings(stage: Stage) -> None:
    """This holds whichever of them is found to be in use first."""
    stage.start()
    own_state = ("-state-dir", str(stage.config.parent / "second"))
    for more in ((), own_state):
        second = daemons.run("-cfg", str(stage.config), *more)
        assert second.returncode == 1
        assert "Traceback" not in second.stderr
        needs = second.stderr.partition("give each a different ")[2]
        for name in ("--instance-id", "--state-dir", "--control-socket"):
            assert name in needs
    assert stage.ctl("status").returncode == 0


def test_explicit_port_in_use_is_listed_as_a_conflicting_setting(
    stage: Stage,
) -> None:
    """This also holds for the default port."""
    stage.configure()
    # The daemons of other tests take and release this port on 127.0.0.1 at any time.
    host = "127.0.80.80"
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # another program may have it on all addresses
            stack.enter_context(socket.create_server((host, 8080)))
        done = daemons.run("-cfg", str(stage.config), "-listen", host, "-port", "8080")
    assert done.returncode == 1
    assert "--port" in done.stderr.partition("give each a different ")[2]


def test_manual_edit_of_managed_record_is_reverted_and_foreign_one_is_kept(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    text = stage.zone.read_text()
    edited = text.replace("192.0.2.2\n", "192.0.2.99\n") + "new IN A 192.0.2.55\n"
    assert edited != text
    stage.zone.write_text(edited)
    stage.ctl("sync")
    stage.wait_answer("1", "2")
    assert "new IN A 192.0.2.55\n" in stage.zone.read_text()


def test_an_unknown_rrset_is_held_until_approved(stage: Stage) -> None:
    stage.zone.write_text(ZONE + "www IN A 192.0.2.200\n")
    stage.start()

    def held() -> list[str]:
        """The change to both addresses; it is another one while only the first is up."""
        found = [change for change in stage.json("changes") if change["state"] == "held"]
        return [change["id"] for change in found if len(change["after"]) == 2]

    stage.wait(lambda: len(held()) == 1)
    assert stage.answer() == {"200"}
    assert stage.ctl("approve", *held()).returncode == 0
    stage.wait_answer("1", "2")


def test_a_cname_and_a_broken_file_are_left_alone(stage: Stage) -> None:
    stage.zone.write_text(ZONE + "www IN CNAME elsewhere.example.net.\n")
    stage.start()
    stage.wait(lambda: "cname" in [row["kind"] for row in stage.json("status")["attention"]])
    assert "CNAME elsewhere" in stage.zone.read_text()
    broken = ZONE + "www IN A not-an-address\n"
    stage.zone.write_text(broken)
    stage.ctl("sync")
    stage.wait(lambda: "zone-error" in [row["kind"] for row in stage.json("status")["attention"]])
    assert stage.zone.read_text() == broken


def test_a_dry_run_writes_nothing_and_shows_what_it_would(stage: Stage) -> None:
    before = stage.zone.read_bytes()
    stage.start("-dry-run")
    stage.wait(lambda: stage.json("status")["pending_changes"] == 1)
    assert stage.zone.read_bytes() == before
    refused = stage.ctl("drain", "192.0.2.1", "--reason", "x")
    assert refused.returncode == 1
    assert "dry run" in refused.stderr


def test_plan_shows_changes_without_applying_them(stage: Stage) -> None:
    def plan() -> subprocess.CompletedProcess[str]:
        return daemons.run("plan", "-cfg", str(stage.config))

    before = stage.zone.read_bytes()
    wanted = plan()
    assert wanted.returncode == 2, wanted.stdout + wanted.stderr
    assert "+ 192.0.2.1" in wanted.stdout
    assert stage.zone.read_bytes() == before
    stage.start()
    stage.wait_answer("1", "2")
    assert plan().returncode == 0
    stage.endpoints[0].down()
    assert "connection refused" in plan().stdout, "a plan says what the checks said"


def test_sigterm_exits_with_0_and_removes_the_socket(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    assert stage.stop() == 0
    assert not stage.socket.exists()
