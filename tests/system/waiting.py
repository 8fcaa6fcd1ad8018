"""Waits for a condition while checking that no process has exited, and finds the leader."""

import contextlib
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Protocol

from dnslbctl.client import Failed
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.daemons import Process


class WatchedDaemon(Protocol):
    name: str
    log_file: Path
    process: subprocess.Popen[bytes] | Process | None

    @property
    def log(self) -> str: ...


def wait_for(
    members: Callable[[], Iterable[WatchedDaemon]],
    condition: Callable[[], bool],
    timeout_s: float = WAIT_TIMEOUT_S,
) -> None:
    """Wait until the condition holds. The timeout only bounds a failing test."""
    for has_time_left in poll_attempts(timeout_s):
        if condition():
            return
        for member in members():
            has_exited = member.process is not None and member.process.poll() is not None
            assert not has_exited, f"{member.name} ended:\n{member.log[-3000:]}"
        assert has_time_left, "\n".join(
            f"{m.name}:\n{m.log[-2000:]}" for m in members() if m.log_file.exists()
        )


def find_leader(
    members: Iterable[WatchedDaemon], status: Callable[[str], Any], excluded_name: str
) -> str | None:
    """Return the last member whose own status shows that it leads."""
    leader = None
    for member in members:
        if member.process is None or member.name == excluded_name:
            continue
        with contextlib.suppress(Failed):
            if status(member.name)["role"] == "leader":
                leader = member.name
    return leader
