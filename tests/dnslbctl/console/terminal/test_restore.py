"""The console restores the terminal, however it exits."""

import os
import pty
import select
import signal
import subprocess
import sys
import termios
import time
from pathlib import Path

import pytest

from tests.dnslbctl.daemon import Daemon
from tests.patience import WAIT_TIMEOUT_S, poll_attempts

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[4]


class PtyConsole:
    """A process at a terminal of its own; ``prelude`` runs before the program begins."""

    def __init__(self, daemon: Daemon, prelude: str = "", **environ: str) -> None:
        base_env = {k: v for k, v in os.environ.items() if k != "NO_COLOR"}
        program = f"import sys; {prelude}\nfrom dnslbctl.__main__ import main\nsys.exit(main([]))"
        self.master_fd, slave_fd = pty.openpty()
        termios.tcsetwinsize(slave_fd, (24, 80))
        self.process = subprocess.Popen(
            [sys.executable, "-c", program],
            env={
                **base_env,
                "PYTHONPATH": str(ROOT),
                "DNSLB_SOCKET": str(daemon.path),
                "TERM": "xterm-256color",
                "COLUMNS": "80",
                "LINES": "24",
                **environ,
            },
            stdin=slave_fd,
            stdout=slave_fd,
            stderr=slave_fd,
            start_new_session=True,
        )
        os.close(slave_fd)
        self.output = b""

    def wait_for_output(self, text: bytes) -> None:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while text not in self.output:
            assert time.monotonic() < deadline, self.output[-2000:]
            if select.select([self.master_fd], [], [], 0.1)[0]:
                self._read_output()

    def _read_output(self) -> bool:
        try:
            data = os.read(self.master_fd, 65536)
        except OSError:  # the other end is closed
            return False
        self.output += data
        return bool(data)

    def wait_exit(self) -> int:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not select.select([self.master_fd], [], [], 0.1)[0] or self._read_output():
            if time.monotonic() > deadline:
                self.process.kill()
                raise AssertionError(f"it did not end: {self.output[-500:]!r}")
        os.close(self.master_fd)
        return self.process.wait(WAIT_TIMEOUT_S)


ENTER_ALT_SCREEN, LEAVE_ALT_SCREEN = b"\x1b[?1049h", b"\x1b[?1049l"
HIDE_CURSOR, SHOW_CURSOR = b"\x1b[?25l", b"\x1b[?25h"


def is_terminal_restored(output: bytes) -> bool:
    """Return whether the last sequences leave the alternate screen and show the cursor."""
    return output.rfind(LEAVE_ALT_SCREEN) > output.rfind(ENTER_ALT_SCREEN) and output.rfind(
        SHOW_CURSOR
    ) > output.rfind(HIDE_CURSOR)


def test_a_crash_restores_the_terminal_and_shows_no_secret(daemon: Daemon) -> None:
    setup_code = """
from dnslbctl.console.tables.alerts import AlertTable
def fail(self, key):
    password = "swordfish-" + str(len(key))
    raise ValueError(password)
AlertTable.cells = fail"""
    terminal = PtyConsole(daemon, setup_code)
    assert terminal.wait_exit() == 1
    assert is_terminal_restored(terminal.output)
    final_output = terminal.output[terminal.output.rfind(LEAVE_ALT_SCREEN) :]
    assert b"the console crashed (ValueError)" in final_output
    assert b"dnslbctl status" in final_output
    assert b", in fail" in final_output, "it says where"
    assert b"swordfish-" not in terminal.output


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGHUP])
def test_signal_exits_with_0_and_restores_terminal(daemon: Daemon, signum: int) -> None:
    terminal = PtyConsole(daemon)
    terminal.wait_for_output(b"ACTION REQUIRED")
    terminal.process.send_signal(signum)
    assert terminal.wait_exit() == 0
    assert is_terminal_restored(terminal.output)


@pytest.mark.smoke
def test_q_exits_with_0_and_restores_terminal(daemon: Daemon) -> None:
    terminal = PtyConsole(daemon)
    terminal.wait_for_output(b"ACTION REQUIRED")
    os.write(terminal.master_fd, b"q")
    assert terminal.wait_exit() == 0
    assert is_terminal_restored(terminal.output)
    assert b"Traceback" not in terminal.output


def test_screen_is_fully_redrawn_after_ctrl_z(daemon: Daemon) -> None:
    terminal = PtyConsole(daemon, "import dnslbctl.client; dnslbctl.client.QUIET_S = 60.0")
    expected_texts = (b"Endpoints", b"ACTION REQUIRED", b"Quit")
    for text in expected_texts:
        terminal.wait_for_output(text)
    stat_path = Path(f"/proc/{terminal.process.pid}/stat")
    os.write(terminal.master_fd, b"\x1a")
    assert any(stat_path.read_text().rpartition(") ")[2].startswith("T") for _ in poll_attempts())
    terminal.wait_for_output(LEAVE_ALT_SCREEN)
    terminal.output = b""
    terminal.process.send_signal(signal.SIGCONT)
    for text in expected_texts:
        terminal.wait_for_output(text)
    os.write(terminal.master_fd, b"q")
    assert terminal.wait_exit() == 0


def test_console_exits_when_terminal_is_closed(daemon: Daemon) -> None:
    """It would otherwise keep running unseen, noticeable only by its load."""
    terminal = PtyConsole(daemon)
    terminal.wait_for_output(b"ACTION REQUIRED")
    os.close(terminal.master_fd)
    try:
        assert terminal.process.wait(WAIT_TIMEOUT_S) == 128 + signal.SIGHUP
    finally:
        terminal.process.kill()


def test_dumb_terminal_is_rejected(daemon: Daemon) -> None:
    terminal = PtyConsole(daemon, TERM="dumb")
    assert terminal.wait_exit() == 1
    assert b"\x1b" not in terminal.output
    assert b"requires a terminal" in terminal.output
    assert b"dnslbctl status" in terminal.output


def test_console_exits_with_3_if_socket_is_missing(daemon: Daemon) -> None:
    terminal = PtyConsole(daemon, DNSLB_SOCKET="/nonexistent/s")
    assert terminal.wait_exit() == 3
    assert b"socket /nonexistent/s does not exist" in terminal.output
    assert ENTER_ALT_SCREEN not in terminal.output


def test_dnslb_ascii_variable_forces_ascii_output(daemon: Daemon) -> None:
    terminal = PtyConsole(daemon, DNSLB_ASCII="1")
    terminal.wait_for_output(b"ACTION REQUIRED")
    terminal.wait_for_output(b"x CRITICAL")
    os.write(terminal.master_fd, b"q")
    assert terminal.wait_exit() == 0
    assert terminal.output.isascii()
