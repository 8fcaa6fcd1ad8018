"""A command that knows its installation goes to no other while its own socket is missing."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from dnslb.cli.zones import plan_apply
from dnslb.config import load
from dnslb.errors import LocalError
from dnslbctl.cli import Invocation
from dnslbctl.client import Unreached
from dnslbctl.command import command_request
from dnslbctl.connection import socket_discovery
from dnslbctl.connection.session import CommandSession
from tests.config.loading import MINIMAL_ARGV
from tests.dnslbctl.daemon import Daemon, running_daemon
from tests.dnslbctl.members import CliRunner
from tests.doubles.operations import make_status

PAUSE = ("pause", "--reason", "maintenance", "--yes")


@pytest.fixture(autouse=True)
def _search_only_own_directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directories = [str(tmp_path / "system"), str(tmp_path / "user")]
    monkeypatch.setattr(socket_discovery, "search_directories", lambda environ, uid: directories)
    monkeypatch.setattr(load, "SYSTEM_SOCKET_DIR", tmp_path / "system")
    monkeypatch.setenv("TMPDIR", str(tmp_path))


@pytest.fixture
def other(tmp_path: Path) -> Iterator[Daemon]:
    with running_daemon(tmp_path / "system/a.sock", make_status()) as daemon:
        yield daemon


@pytest.mark.parametrize("argv", [("status", "--check"), ("status", "--json"), PAUSE])
def test_instance_is_named_if_a_dead_socket_was_skipped(
    cli: CliRunner, other: Daemon, tmp_path: Path, argv: tuple[str, ...]
) -> None:
    assert cli.ctl(*argv)[2] == ""
    dead_path = tmp_path / "system/b.sock"
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(dead_path))
    exit_code, _, error = cli.ctl(*argv)
    assert exit_code == 0
    assert error.startswith("dnslbctl: using instance ")
    assert error.endswith(f" at {other.path}; nothing listens on {dead_path}\n")
    assert cli.ctl("--socket", str(other.path), *argv)[2] == ""


def test_socket_in_the_environment_has_no_fallback(
    cli: CliRunner, other: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DNSLB_SOCKET", str(tmp_path / "own.sock"))
    assert str(tmp_path / "own.sock") in cli.run_ctl_expecting_error(*PAUSE)[1]
    assert not other.fake_ops.commands


@pytest.mark.parametrize("program", ["dnslb", "another-service"])
def test_reload_by_the_unit_of_dnslb_reaches_only_its_main_process(
    other: Daemon, tmp_path: Path, program: str
) -> None:
    (tmp_path / program).write_text("print(flush=True); open(0).read()")
    argv = [sys.executable, str(tmp_path / program)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        environ = {"MAINPID": str(process.pid)}
        if program == "dnslb":
            with pytest.raises(Unreached, match=f"process {process.pid}"):
                socket_discovery.find_process(environ, 5)
        else:
            assert socket_discovery.find_process(environ, 5).path == str(other.path)


def test_retry_waits_for_the_installation_that_the_command_began_with(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own_path = tmp_path / "user/a.sock"
    session = CommandSession(Invocation("drain", [], {}))
    with running_daemon(own_path, make_status()):
        session.client()
    own_path.unlink(missing_ok=True)
    with ExitStack() as stack:
        paths_to_start = [tmp_path / "system/a.sock", own_path]
        daemons = []

        def start_next_daemon(_: float) -> None:
            daemon = running_daemon(paths_to_start.pop(0), make_status())
            daemons.append(stack.enter_context(daemon))

        monkeypatch.setattr(command_request.time, "sleep", start_next_daemon)
        command_request.send_command(session, "drain", ["192.0.2.1"], wait=True, reason="disk")
    assert [len(daemon.fake_ops.commands) for daemon in daemons] == [0, 1]


async def test_plan_uses_only_the_configured_socket(other: Daemon, tmp_path: Path) -> None:
    own_path = tmp_path / "own" / other.path.name
    config = load.load_config([*MINIMAL_ARGV, f"--control-socket={own_path}"], os.environ)
    with pytest.raises(LocalError, match=str(own_path)):
        await plan_apply.fetch_leader_changes(config, to_write=True)
