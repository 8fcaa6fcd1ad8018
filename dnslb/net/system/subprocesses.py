"""Runs external commands without a shell and with a timeout."""

import logging
import math
import os
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO, NamedTuple

import trio

from dnslb.model.redaction import NO_SECRETS, Scrubber
from dnslb.model.sanitize_text import single_line

log = logging.getLogger(__name__)

OUTPUT_TAIL_LENGTH_MAX = 300
_MASKED_BYTES_MAX = 16 * 1024
"""Far more than the tail, so that a secret that ends in it is recognized."""
_FIRST_LINE_BYTES_MAX = 4096
STDERR_BYTES_MAX = 4096
OUTPUT_GRACE_S = 0.1
"""How long to wait for the rest of a command's output, which a background process may keep open."""
SPAWN_TIMEOUT_S = 2.0
KILL_WAIT_S_MAX = 5.0
"""How long to wait for a killed process. One that is stuck in the kernel is then abandoned."""
_SAFE_ENV_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")
_DISCARD_INPUT_ARGV = ("/bin/sh", "-c", "command -v cat && exec 3<&0 && { cat <&3 & }")
"""Reads its input to the end in the background, where the shell would replace descriptor 0."""


class SubprocessResult(NamedTuple):
    """The result of an external command."""

    exit_code: int | None
    """The exit status, or None if the command timed out and was killed."""
    output_tail: str
    """The end of the command's output, as a single line."""


class CapturedOutput(NamedTuple):
    """The result of an external command whose output is data."""

    exit_code: int | None
    """The exit status, or None if the command exceeded a limit and was killed."""
    stdout: bytes
    stderr: bytes
    """The last `STDERR_BYTES_MAX` bytes of standard error."""
    is_output_left_open: bool = False
    """Whether it exited with 0, but a background process kept its output open until the timeout."""


def safe_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that are safe for any command; others may hold secrets."""
    return {name: environ[name] for name in _SAFE_ENV_VARIABLES if name in environ}


async def run_command(
    arguments: Sequence[str],
    timeout_s: float,
    *,
    grace_s: float = 0.0,
    environment: Mapping[str, str] | None = None,
    stdin: bytes = b"",
    scrub: Scrubber = NO_SECRETS,
) -> SubprocessResult:
    """Run a command and return its result. On timeout, kill its whole process group.

    ``grace_s`` is how long it may continue after a cancellation. If ``environment`` is None, it
    inherits this process's. ``scrub`` masks the output before it is shortened. Raises `OSError` or
    ValueError if the command cannot be started, and `TimeoutError` if starting takes too long.
    """
    with tempfile.TemporaryFile() as output_file, tempfile.TemporaryFile() as input_file:
        input_file.write(stdin)
        input_file.seek(0)
        process = await _spawn(arguments, environment, input_file, output_file, subprocess.STDOUT)
        exit_code = await _wait_for_exit(process, timeout_s, grace_s)
        return SubprocessResult(exit_code, _read_output_tail(output_file, scrub))


async def run_check_command(
    arguments: Sequence[str], environment: Mapping[str, str]
) -> tuple[SubprocessResult, str]:
    """Like `run_command` without a timeout, but also return the first line of standard output."""
    with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
        process = await _spawn(arguments, environment, subprocess.DEVNULL, stdout, stderr)
        exit_code = await _wait_for_exit(process, math.inf, 0.0)
        stdout.seek(0)
        first_line = stdout.readline(_FIRST_LINE_BYTES_MAX).decode(errors="replace")
        tails = " ".join(_read_output_tail(file, NO_SECRETS) for file in (stderr, stdout))
        return SubprocessResult(exit_code, tails.strip()), first_line


async def capture_command(
    arguments: Sequence[str],
    timeout_s: float,
    bytes_max: int,
    environment: Mapping[str, str],
    *,
    needs_all_output: bool = True,
) -> CapturedOutput:
    """Run a command without input, and return its output.

    It has succeeded once it has exited with 0 and, with ``needs_all_output``, its standard output
    has ended. Its children then keep running, and their further output is discarded. Otherwise its
    process group is killed: on failure, timeout or cancellation, and once it has printed more than
    ``bytes_max`` bytes. Raises `OSError` if it cannot be started.
    """
    await trio.lowlevel.checkpoint()  # The start is shielded, so do not begin it when cancelled.
    pipe = subprocess.PIPE
    process = await _spawn(arguments, environment, subprocess.DEVNULL, pipe, pipe)
    assert process.stdout is not None
    assert process.stderr is not None
    stdout = _PipeReader(process.stdout)
    stderr = _PipeReader(process.stderr)
    try:
        async with trio.open_nursery() as nursery:
            timeout_scope = nursery.cancel_scope
            timeout_scope.relative_deadline = timeout_s
            nursery.start_soon(stdout.read_up_to, bytes_max, timeout_scope)
            nursery.start_soon(stderr.read_keeping_tail)
            if await process.wait() == 0 and needs_all_output:
                await stdout.eof_event.wait()
            timeout_scope.relative_deadline = OUTPUT_GRACE_S
    finally:
        exit_code = process.poll()
        is_left_open = exit_code == 0 and needs_all_output and not stdout.eof_event.is_set()
        if is_left_open:
            exit_code = None
        if exit_code != 0:
            await _kill_process_group(process)
        with trio.CancelScope(shield=True):
            for output_pipe in (stdout, stderr):
                await output_pipe.close(keeps_writers=exit_code == 0)
    return CapturedOutput(exit_code, bytes(stdout.data), bytes(stderr.data), is_left_open)


class _PipeReader:
    """One output stream of a command, and what has been read from it."""

    def __init__(self, stream: trio.abc.ReceiveStream) -> None:
        assert isinstance(stream, trio.lowlevel.FdStream)
        self._stream = stream
        self.data = bytearray()
        self.eof_event = trio.Event()

    async def read_up_to(self, bytes_max: int, cancel_scope: trio.CancelScope) -> None:
        async for chunk in self._stream:
            self.data += chunk
            if len(self.data) > bytes_max:
                cancel_scope.cancel()
                return
        self.eof_event.set()

    async def read_keeping_tail(self) -> None:
        async for chunk in self._stream:
            self.data += chunk
            del self.data[:-STDERR_BYTES_MAX]
        self.eof_event.set()

    async def close(self, *, keeps_writers: bool) -> None:
        """Close the pipe. With ``keeps_writers``, leave a reader behind if it is still in use.

        A process that writes to a pipe without a reader is killed by SIGPIPE. The reader is a
        process of its own, because the writer may outlive this one. It exits with the last writer.
        """
        if keeps_writers and not self.eof_event.is_set():
            os.set_blocking(self._stream.fileno(), True)
            try:
                null = subprocess.DEVNULL
                env = {"PATH": os.defpath}
                shell = await _spawn(_DISCARD_INPUT_ARGV, env, self._stream.fileno(), null, null)
                if await _wait_for_exit(shell, SPAWN_TIMEOUT_S, 0.0) != 0:
                    raise OSError("cannot run cat")
            except OSError as error:
                log.warning("a command's background process can no longer write output: %s", error)
        await self._stream.aclose()


async def _spawn(
    arguments: Sequence[str],
    environment: Mapping[str, str] | None,
    stdin: IO[bytes] | int,
    stdout: IO[bytes] | int,
    stderr: IO[bytes] | int,
) -> trio.Process:
    with trio.move_on_after(SPAWN_TIMEOUT_S, shield=True):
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


async def _kill_process_group(process: trio.Process) -> None:
    # All processes of the group may have exited, or may run as another user.
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    with trio.move_on_after(KILL_WAIT_S_MAX, shield=True):
        await process.wait()


async def _wait_for_exit(process: trio.Process, timeout_s: float, grace_s: float) -> int | None:
    try:
        with trio.move_on_after(timeout_s):
            return await process.wait()
    except trio.Cancelled:
        with trio.move_on_after(grace_s, shield=True):
            await process.wait()
        raise
    finally:
        if process.returncode is None:
            await _kill_process_group(process)
    return None


def _read_output_tail(output_file: IO[bytes], scrub: Scrubber) -> str:
    size = output_file.seek(0, os.SEEK_END)
    start = output_file.seek(max(0, size - _MASKED_BYTES_MAX))
    text = scrub(output_file.read(_MASKED_BYTES_MAX).decode(errors="replace"), is_cut=start > 0)
    return single_line(text[-OUTPUT_TAIL_LENGTH_MAX:])
