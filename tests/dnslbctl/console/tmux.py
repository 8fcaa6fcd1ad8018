"""Drives a real terminal in tmux: sends keys, and captures the screen."""

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.patience import poll_attempts

REPO_ROOT = Path(__file__).resolve().parents[3]
CONSOLE_COMMAND = (sys.executable, "-m", "dnslbctl")


class Tmux:
    """A tmux server of its own, with one window in which ``command`` runs."""

    def __init__(
        self,
        directory: Path,
        *command: str,
        size: tuple[int, int] = (80, 24),
        **environ: str,
    ) -> None:
        self._socket_path = Path(tempfile.mkdtemp(dir=directory, prefix="tmux-")) / "s"
        env_vars = {
            "PYTHONPATH": str(REPO_ROOT),
            "COLORTERM": "truecolor",
            "LC_ALL": "C.UTF-8",
            **environ,
        }
        argv = ["env", "-u", "NO_COLOR", "-u", "COLUMNS", "-u", "LINES"]
        argv += [*(f"{name}={value}" for name, value in env_vars.items()), *command]
        width, height = map(str, size)
        shell_command = f"{shlex.join(argv)}; echo left with $?; sleep 600"
        self._run_tmux(
            "-f", "/dev/null", "new-session", "-d", "-x", width, "-y", height, shell_command
        )

    def _run_tmux(self, *args: str) -> str:
        environ = {
            **os.environ,
            "LC_ALL": "C.UTF-8",  # decides whether tmux keeps what is not ASCII
            "SHELL": "/bin/sh",  # the default is the account's, which may be nologin
            "TERM": "xterm-256color",
        }
        result = subprocess.run(
            ["tmux", "-u", "-S", str(self._socket_path), *args],
            env=environ,
            capture_output=True,
            text=True,
            check=True,
        )
        return result.stdout

    def send_keys(self, *keys: str) -> None:
        self._run_tmux("send-keys", *keys)

    def type_text(self, text: str) -> None:
        self._run_tmux("send-keys", "-l", text)

    def resize(self, width: int, height: int) -> None:
        self._run_tmux("resize-window", "-x", str(width), "-y", str(height))

    @property
    def screen(self) -> str:
        return self._run_tmux("capture-pane", "-p")

    @property
    def coloured_screen(self) -> str:
        """The screen with its colours, as escape sequences."""
        return self._run_tmux("capture-pane", "-p", "-e")

    def wait_until(self, condition: Callable[[str], bool]) -> str:
        """Wait until the condition holds, and return the screen. The timeout only bounds
        a failure.
        """
        for is_time_left in poll_attempts():
            if condition(screen := self.screen):
                break
            assert is_time_left, screen
        return screen

    def wait_text(self, *texts: str) -> str:
        return self.wait_until(lambda screen: all(text in screen for text in texts))

    def close(self) -> None:
        self._run_tmux("kill-server")
