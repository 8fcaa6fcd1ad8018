"""The console restores the terminal, however it exits."""

from __future__ import annotations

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

ROOT = Path(__file__).resolve().parents[4]


class Terminal:
    """A process at a terminal of its own; ``code`` runs before the program begins."""

    def __init__(self, daemon: Daemon, code: str = "", **environ: str) -> None:
        kept = {k: v for k, v in os.environ.items() if k != "NO_COLOR"}
        program = f"import sys; {code}\nfrom dnslbctl.__main__ import main\nsys.exit(main([]))"
        self.master, slave = pty.openpty()
        termios.tcsetwinsize(slave, (24, 80))
        self.process = subprocess.Popen(
            [sys.executable, "-c", program],
            env={
                **kept,
                "PYTHONPATH": str(ROOT),
                "DNSLB_SOCKET": str(daemon.path),
                "TERM": "xterm-256color",
                "COLUMNS": "80",
                "LINES": "24",
                **environ,
            },
            stdin=slave,
            stdout=slave,
            stderr=slave,
            start_new_session=True,
        )
        os.close(slave)
        self.output = b""

    def until(self, text: bytes) -> None:
        end = time.monotonic() + WAIT_TIMEOUT_S
        while text not in self.output:
            assert time.monotonic() < end, self.output[-2000:]
            if select.select([self.master], [], [], 0.1)[0]:
                self._read()

    def _read(self) -> bool:
        try:
            data = os.read(self.master, 65536)
        except OSError:  # the other end is closed
            return False
        self.output += data
        return bool(data)

    def finish(self) -> int:
        end = time.monotonic() + WAIT_TIMEOUT_S
        while not select.select([self.master], [], [], 0.1)[0] or self._read():
            if time.monotonic() > end:
                self.process.kill()
                raise AssertionError(f"it did not end: {self.output[-500:]!r}")
        os.close(self.master)
        return self.process.wait(WAIT_TIMEOUT_S)


ENTERS, LEAVES = b"\x1b[?1049h", b"\x1b[?1049l"
HIDES, SHOWS = b"\x1b[?25l", b"\x1b[?25h"


def is_restored(output: bytes) -> bool:
    """Return whether the last sequences leave the alternate screen and show the cursor."""
    return output.rfind(LEAVES) > output.rfind(ENTERS) and output.rfind(SHOWS) > output.rfind(HIDES)


def test_a_crash_restores_the_terminal_and_shows_no_secret(daemon: Daemon) -> None:
    code = """
import dnslbctl.console.rows as rows
def fail(self, key):
    password = "swordfish-" + str(len(key))
    raise ValueError(password)
rows.RowFormatter.alert_cells = fail"""
    terminal = Terminal(daemon, code)
    assert terminal.finish() == 1
    assert is_restored(terminal.output)
    after = terminal.output[terminal.output.rfind(LEAVES) :]
    assert b"the console crashed (ValueError)" in after
    assert b"dnslbctl status" in after
    assert b", in fail" in after, "it says where"
    assert b"swordfish-" not in terminal.output


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_signal_exits_with_0_and_restores_terminal(daemon: Daemon, number: int) -> None:
    terminal = Terminal(daemon)
    terminal.until(b"ACTION REQUIRED")
    terminal.process.send_signal(number)
    assert terminal.finish() == 0
    assert is_restored(terminal.output)


def test_q_exits_with_0_and_restores_terminal(daemon: Daemon) -> None:
    terminal = Terminal(daemon)
    terminal.until(b"ACTION REQUIRED")
    os.write(terminal.master, b"q")
    assert terminal.finish() == 0
    assert is_restored(terminal.output)
    assert b"Traceback" not in terminal.output


def test_screen_is_fully_redrawn_after_ctrl_z(daemon: Daemon) -> None:
    terminal = Terminal(daemon, "import dnslbctl.client; dnslbctl.client.QUIET_S = 60.0")
    everything = (b"Endpoints", b"ACTION REQUIRED", b"Quit")
    for text in everything:
        terminal.until(text)
    state = Path(f"/proc/{terminal.process.pid}/stat")
    os.write(terminal.master, b"\x1a")
    assert any(state.read_text().rpartition(") ")[2].startswith("T") for _ in poll_attempts())
    terminal.until(LEAVES)
    terminal.output = b""
    terminal.process.send_signal(signal.SIGCONT)
    for text in everything:
        terminal.until(text)
    os.write(terminal.master, b"q")
    assert terminal.finish() == 0


def test_console_exits_when_terminal_is_closed(daemon: Daemon) -> None:
    """It would otherwise keep running unseen, noticeable only by its load."""
    terminal = Terminal(daemon)
    terminal.until(b"ACTION REQUIRED")
    os.close(terminal.master)
    try:
        assert terminal.process.wait(WAIT_TIMEOUT_S) == 128 + signal.SIGHUP
    finally:
        terminal.process.kill()


def test_dumb_terminal_is_rejected(daemon: Daemon) -> None:
    terminal = Terminal(daemon, TERM="dumb")
    assert terminal.finish() == 1
    assert b"\x1b" not in terminal.output
    assert b"requires a terminal" in terminal.output
    assert b"dnslbctl status" in terminal.output


def test_console_exits_with_3_if_socket_is_missing(daemon: Daemon) -> None:
    terminal = Terminal(daemon, DNSLB_SOCKET="/nonexistent/s")
    assert terminal.finish() == 3
    assert b"socket /nonexistent/s does not exist" in terminal.output
    assert ENTERS not in terminal.output


def test_dnslb_ascii_variable_forces_ascii_output(daemon: Daemon) -> None:
    terminal = Terminal(daemon, DNSLB_ASCII="1")
    terminal.until(b"ACTION REQUIRED")
    terminal.until(b"x CRITICAL")
    os.write(terminal.master, b"q")
    assert terminal.finish() == 0
    assert terminal.output.isascii()
