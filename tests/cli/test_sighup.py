"""SIGHUP never terminates the daemon, from its first import to its exit."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.repository import ROOT

SIGHUP_SCRIPT = """
import atexit, os, signal, sys

def on_event(event, arguments):
    if event == "import" and arguments[0] == module:
        os.kill(os.getpid(), signal.SIGHUP)

module = sys.argv.pop(1)
sys.addaudithook(on_event)
atexit.register(os.kill, os.getpid(), signal.SIGHUP)
from dnslb.cli.main import cli
cli()
"""
"""Runs dnslb, with one SIGHUP when it imports the given module, and another when it exits."""
FIRST_IMPORT = "dnslb.errors"


@contextmanager
def start_process(directory: Path, module: str, *argv: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-c", SIGHUP_SCRIPT, module, *argv],
        cwd=directory,
        env={"PYTHONPATH": str(ROOT)},
        stderr=subprocess.PIPE,
        text=True,
        # The tests may run under nohup.
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),  # noqa: PLW1509
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def expect_log_then_stop(process: subprocess.Popen[str], *messages: str) -> None:
    assert process.stderr is not None
    for message in messages:
        assert any(message in line for line in process.stderr), f"exited before {message!r}"
    process.terminate()
    assert process.wait(WAIT_TIMEOUT_S) == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "command"), [(FIRST_IMPORT, []), ("dnslb.daemon.process", ["run"])]
)
def test_daemon_reloads_once_ready_after_sighup_during_startup(
    tmp_path: Path, module: str, command: list[str]
) -> None:
    (tmp_path / "dnslb.toml").write_text(
        'election = "singleton"\nstate-dir = "state"\ncontrol-socket = "one.sock"\n'
    )
    with start_process(tmp_path, module, *command, "--config", "dnslb.toml") as daemon:
        expect_log_then_stop(daemon, "ready: ", "the configuration was reloaded")


@pytest.mark.slow
@pytest.mark.parametrize("argv", [("agent",), ("pki", "init")])
def test_other_commands_exit_on_sighup(tmp_path: Path, argv: tuple[str, ...]) -> None:
    with start_process(tmp_path, FIRST_IMPORT, *argv) as process:
        assert process.wait(WAIT_TIMEOUT_S) == -signal.SIGHUP
    assert not (tmp_path / "pki").exists()
