"""Runs external commands without a shell and with a timeout."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from typing import IO, NamedTuple

import trio

OUTPUT_SHOWN_MAX = 300
START_S_MAX = 2.0
KILLED_S_MAX = 5.0
"""How long to wait for a killed process. One that is stuck in the kernel is then abandoned."""
_SAFE_ENV_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")


class SubprocessResult(NamedTuple):
    """The result of an external command."""

    code: int | None
    """The exit status, or None if the command timed out and was killed."""
    last_words: str
    """The end of the command's output, as a single line."""


def without_secrets(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that are safe for any command; others may hold secrets."""
    return {name: environ[name] for name in _SAFE_ENV_VARIABLES if name in environ}


async def run_command(
    arguments: Sequence[str],
    timeout_s: float,
    *,
    grace_s: float = 0.0,
    environment: Mapping[str, str] | None = None,
    stdin: bytes = b"",
) -> SubprocessResult:
    """Run a command and return its result. On timeout, kill its whole process group.

    ``grace_s`` is how long it may continue after a cancellation. If ``environment`` is None, it
    inherits this process's. Raises `OSError` or ValueError if the command cannot be started, and
    `TimeoutError` if starting takes too long.
    """
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as given:
        given.write(stdin)
        given.seek(0)
        with trio.move_on_after(START_S_MAX, shield=True) as starting:
            process = await trio.lowlevel.open_process(
                arguments,
                stdin=given,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=environment,
                # Use a separate process group, so that Ctrl-C at the terminal reaches only the
                # daemon.
                start_new_session=True,
            )
        if starting.cancelled_caught:
            raise TimeoutError("the command did not start in time")
        code = await _wait_ended(process, timeout_s, grace_s)
        return SubprocessResult(code, _output_tail(output))


async def _wait_ended(process: trio.Process, timeout_s: float, grace_s: float) -> int | None:
    try:
        with trio.move_on_after(timeout_s):
            return await process.wait()
    except trio.Cancelled:
        with trio.move_on_after(grace_s, shield=True):
            await process.wait()
        raise
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            with trio.move_on_after(KILLED_S_MAX, shield=True):
                await process.wait()
    return None


def _output_tail(output: IO[bytes]) -> str:
    size = output.seek(0, os.SEEK_END)
    output.seek(max(0, size - OUTPUT_SHOWN_MAX))
    text = output.read(OUTPUT_SHOWN_MAX).decode(errors="replace")
    return " ".join("".join(c if c.isprintable() else " " for c in text).split())
