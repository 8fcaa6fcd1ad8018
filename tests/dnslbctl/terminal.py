"""Runs dnslbctl as a process on a pseudo-terminal."""

import os
import pty
import select
import subprocess
import sys
import time
from pathlib import Path

from tests.dnslbctl.daemon import Daemon
from tests.patience import WAIT_TIMEOUT_S

REPO_ROOT = Path(__file__).resolve().parents[2]


def child_environ(**extra_vars: str) -> dict[str, str]:
    inherited_vars = {k: v for k, v in os.environ.items() if k not in ("DNSLB_SOCKET", "NO_COLOR")}
    return {
        **inherited_vars,
        "PYTHONPATH": str(REPO_ROOT),
        "PYTHONIOENCODING": "utf-8",
        **extra_vars,
    }


class TerminalSession:
    """dnslbctl at a terminal of its own."""

    def __init__(self, daemon: Daemon, *args: str) -> None:
        self.master_fd, slave_fd = pty.openpty()
        self.process = subprocess.Popen(
            [sys.executable, "-m", "dnslbctl", *args],
            env=child_environ(DNSLB_SOCKET=str(daemon.path), TERM="xterm"),
            stdin=slave_fd,
            stdout=slave_fd,
            stderr=slave_fd,
            start_new_session=True,
        )
        os.close(slave_fd)
        self.text = ""

    def wait_for_text(self, text: str, timeout_s: float = 20) -> None:
        deadline = time.monotonic() + timeout_s
        while text not in self.text:
            assert time.monotonic() < deadline, f"{text!r} is not in {self.text!r}"
            readable_fds, _, _ = select.select([self.master_fd], [], [], 0.1)
            if readable_fds:
                self._read_output()

    def _read_output(self) -> bool:
        try:
            data = os.read(self.master_fd, 65536)
        except OSError:  # the other end is closed
            return False
        self.text += data.decode()
        return bool(data)

    def type_text(self, text: str) -> None:
        os.write(self.master_fd, text.encode())

    def wait_exit(self) -> int:
        while self._read_output():
            pass
        os.close(self.master_fd)
        return self.process.wait(WAIT_TIMEOUT_S)
