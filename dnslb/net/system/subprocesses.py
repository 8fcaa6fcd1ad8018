"""Runs external commands without a shell and with a timeout."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO, NamedTuple

import trio

from dnslb.model.sanitize_text import single_line

OUTPUT_SHOWN_MAX = 300
STDERR_BYTES_MAX = 4096
STDERR_GRACE_S = 0.1
"""How long to wait for the end of standard error, which a background process may keep open."""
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


class CapturedOutput(NamedTuple):
    """The result of an external command whose output is data."""

    code: int | None
    """The exit status, or None if the command exceeded a limit and was killed."""
    stdout: bytes
    stderr: bytes
    """The last `STDERR_BYTES_MAX` bytes of standard error."""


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
        process = await _start(arguments, environment, given, output, subprocess.STDOUT)
        code = await _wait_ended(process, timeout_s, grace_s)
        return SubprocessResult(code, _output_tail(output))


async def capture_command(
    arguments: Sequence[str], timeout_s: float, bytes_max: int, environment: Mapping[str, str]
) -> CapturedOutput:
    """Run a command without input, and return its output.

    Its process group is killed on failure, timeout or cancellation, and once it has printed more
    than ``bytes_max`` bytes. Raises `OSError` if it cannot be started.
    """
    await trio.lowlevel.checkpoint()  # The start is shielded, so do not begin it when cancelled.
    pipe = subprocess.PIPE
    process = await _start(arguments, environment, subprocess.DEVNULL, pipe, pipe)
    assert process.stdout is not None
    assert process.stderr is not None
    stdout, stderr, code = bytearray(), bytearray(), None
    try:
        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.relative_deadline = timeout_s
            nursery.start_soon(_keep_tail, process.stderr, stderr)
            while len(stdout) <= bytes_max and (data := await process.stdout.receive_some()):
                stdout += data
            if len(stdout) <= bytes_max:
                code = await process.wait()
            nursery.cancel_scope.relative_deadline = STDERR_GRACE_S
    finally:
        if code != 0:
            await _kill(process)
        with trio.CancelScope(shield=True):
            await process.stdout.aclose()
            await process.stderr.aclose()
    return CapturedOutput(code, bytes(stdout), bytes(stderr))


async def _keep_tail(stream: trio.abc.ReceiveStream, tail: bytearray) -> None:
    async for data in stream:
        tail += data
        del tail[:-STDERR_BYTES_MAX]


async def _start(
    arguments: Sequence[str],
    environment: Mapping[str, str] | None,
    stdin: IO[bytes] | int,
    stdout: IO[bytes] | int,
    stderr: int,
) -> trio.Process:
    with trio.move_on_after(START_S_MAX, shield=True):
        return await trio.lowlevel.open_process(
            arguments,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            env=environment,
            # Use a separate process group, so that Ctrl-C at the terminal reaches only the daemon.
            start_new_session=True,
        )
    raise TimeoutError("the command did not start in time")


async def _kill(process: trio.Process) -> None:
    # All processes of the group may have exited, or may run as another user.
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    with trio.move_on_after(KILLED_S_MAX, shield=True):
        await process.wait()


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
            await _kill(process)
    return None


def _output_tail(output: IO[bytes]) -> str:
    size = output.seek(0, os.SEEK_END)
    output.seek(max(0, size - OUTPUT_SHOWN_MAX))
    return single_line(output.read(OUTPUT_SHOWN_MAX).decode(errors="replace"))
