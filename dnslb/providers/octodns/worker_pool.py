"""Starts, talks to and stops the octoDNS worker processes, one for each session.

Secrets are passed only through stdin and are redacted from all output. Every process is killed and
reaped. If a worker does not respond to a write task, the outcome is unknown.
"""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from math import ceil
from typing import Self

import msgspec
import trio

from dnslb.errors import (
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.net.system.systemd_credentials import with_restart_note
from dnslb.providers.octodns.class_loader import SecretScrubber, to_single_line
from dnslb.providers.octodns.worker_protocol import (
    LINE_BYTES_MAX,
    FailureKind,
    LoadClassTask,
    ProviderSpec,
    Task,
    TaskFailure,
    TaskRequest,
    TaskResult,
    decode_line,
    encode_line,
)

WORKER_COMMAND = (sys.executable, "-P", "-m", "dnslb.providers.octodns.worker")
"""The worker's command line. -P prevents imports from the daemon's working directory."""
CANCEL_GRACE_S = 2.0
"""How long a write in progress may continue after cancellation.

Interrupting it could leave the zone half updated, and the next leader waits longer than this before
it reads.
"""
EXIT_TIMEOUT_S = 1.0
"""How long to wait for the exit code of a worker that has closed its output."""
CLOSE_TIMEOUT_S = 1.0
STDERR_BYTES_MAX = 16_384
STDERR_EXCERPT_CHARS_MAX = 300
DETAIL_EXCERPT_CHARS_MAX = 500

_ERROR_CLASS_BY_KIND: dict[FailureKind, type[ProviderError]] = {
    "refused": ProviderRefusal,
    "conflict": ProviderConflict,
    "unknown": OutcomeUnknown,
}


class Worker:
    """The daemon's handle on one octoDNS worker process.

    Create it with `start` and close it after use.
    """

    def __init__(self, process: trio.Process, scrubber: SecretScrubber) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        self._process = process
        self._stdin = process.stdin
        self._stdout = process.stdout
        self._stderr = process.stderr
        self._scrubber = scrubber
        self._receive_buffer = bytearray()
        self._stderr_tail = bytearray()
        self._is_stderr_truncated = False
        self._stderr_closed = trio.Event()

    @classmethod
    async def start(cls, scrub: SecretScrubber) -> Worker:
        """Start a worker process. Raises `ProviderTemporary` if that fails."""
        try:
            process = await trio.lowlevel.open_process(
                WORKER_COMMAND,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                # Use a separate process group, so that Ctrl-C reaches only the daemon.
                start_new_session=True,
            )
        except OSError as error:
            raise ProviderTemporary(
                f"cannot start an octoDNS worker process: {error.strerror or error}"
            ) from error
        return cls(process, scrub)

    async def send_provider_class(self, provider: ProviderSpec) -> None:
        """Send the provider class and its settings.

        If this fails, the first task reports the error.
        """
        with contextlib.suppress(trio.BrokenResourceError):
            await self._stdin.send_all(encode_line(provider))

    async def run_task[A](
        self, task: Task, expected: type[A], limit_s: float, action: str, *, writes: bool = False
    ) -> A:
        """Send ``task`` to the worker and return its result, which must be of type ``expected``.

        Raises `ProviderError` if the task or the worker fails. With ``writes``, a missing response
        raises `OutcomeUnknown`. ``action`` describes the task in error messages.
        """

        def make_error(outcome: str) -> ProviderError:
            stderr_line = self._last_stderr_line()
            error_text = f"the octoDNS worker {outcome} while {action}"
            error_text += f" (stderr: {stderr_line})" if stderr_line else ""
            if writes:
                return OutcomeUnknown(f"{error_text}; the outcome is unknown")
            return ProviderTemporary(error_text)

        # The worker also enforces the timeout itself, in case the daemon is gone or stalled.
        request_line = encode_line(TaskRequest(task, ceil(limit_s)))
        line, outcome = await self._exchange(request_line, limit_s, writes)
        if line is None:
            raise make_error(outcome)
        try:
            result: object = decode_line(line, TaskResult)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise make_error("sent an invalid response") from error
        if isinstance(result, TaskFailure):
            raise to_provider_error(result, self._scrubber)
        if not isinstance(result, expected):
            raise make_error("sent a response of the wrong type")
        return result

    async def aclose(self) -> None:
        """Kill the worker process and reap it. Safe to call more than once."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
        with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            # The pipes come first, so that a process that is slow to exit cannot leak them.
            for stream in (self._stdin, self._stdout, self._stderr):
                await stream.aclose()
            await self._process.wait()

    # ------------------------------------------------------------------------------ the pipes

    async def _exchange(
        self, message: bytes, timeout_s: float, is_write: bool
    ) -> tuple[bytes | None, str]:
        """Send ``message`` and return the response line, or None and the reason for the failure."""
        line: bytes | None = None
        failure_reason = ""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._collect_stderr)
            with trio.move_on_after(timeout_s) as cancel_scope:
                with contextlib.suppress(trio.BrokenResourceError):
                    await self._stdin.send_all(message)
                try:
                    line = await self._receive_line()
                except trio.Cancelled:
                    if is_write and not cancel_scope.cancel_called:
                        with trio.move_on_after(CANCEL_GRACE_S, shield=True):
                            await self._receive_line()
                    raise
            if cancel_scope.cancelled_caught:
                failure_reason = f"timed out after {timeout_s:g} s and was killed"
            elif line is None:
                failure_reason = await self._describe_exit()
            nursery.cancel_scope.cancel()
        return line, failure_reason

    async def _receive_line(self) -> bytes | None:
        """Read one line from the worker; return None at end of file or if the line is too long."""
        while (newline_index := self._receive_buffer.find(b"\n")) < 0:
            chunk = await self._stdout.receive_some(65_536)
            if not chunk or len(self._receive_buffer) > LINE_BYTES_MAX:
                return None
            self._receive_buffer += chunk
        line = bytes(self._receive_buffer[:newline_index])
        del self._receive_buffer[: newline_index + 1]
        return line

    async def _collect_stderr(self) -> None:
        """Collect the tail of the worker's stderr, which usually has the cause of a crash."""
        while chunk := await self._stderr.receive_some(65_536):
            self._stderr_tail += chunk
            if len(self._stderr_tail) > STDERR_BYTES_MAX:
                del self._stderr_tail[: len(self._stderr_tail) - STDERR_BYTES_MAX]
                self._is_stderr_truncated = True
        self._stderr_closed.set()

    async def _describe_exit(self) -> str:
        if len(self._receive_buffer) > LINE_BYTES_MAX:
            return "sent a response that exceeds the size limit"
        with trio.move_on_after(EXIT_TIMEOUT_S):
            code = await self._process.wait()
            await self._stderr_closed.wait()
            if code == -signal.SIGALRM:
                return "timed out and was killed"
            outcome = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
            return f"{outcome} without responding"
        return "did not respond"

    # --------------------------------------------------------------------------- the sentences

    def _last_stderr_line(self) -> str:
        """Return the last line of the worker's stderr, redacted and truncated."""
        stderr_text = self._stderr_tail.decode(errors="replace")
        lines = self._scrubber(stderr_text, is_cut=self._is_stderr_truncated).strip().splitlines()
        return to_single_line(lines[-1] if lines else "", STDERR_EXCERPT_CHARS_MAX).rstrip(".")


def to_provider_error(failure: TaskFailure, scrubber: SecretScrubber) -> ProviderError:
    message = to_single_line(scrubber(failure.sentence), 2 * DETAIL_EXCERPT_CHARS_MAX)
    if failure.detail:
        detail = to_single_line(scrubber(failure.detail), DETAIL_EXCERPT_CHARS_MAX).rstrip(".")
        message = f"{message.rstrip('.')}: {detail}"
    if failure.kind == "temporary":
        return ProviderTemporary(message, failure.retry_after_s)
    return _ERROR_CLASS_BY_KIND[failure.kind](message)


PROCESSES_MAX = 4


type RenewCallback = Callable[[], tuple[Mapping[str, object], Collection[str]] | None]


class WorkerPool:
    """The shared state of all octoDNS workers, which limits them to `PROCESSES_MAX` at a time.

    ``renew`` rereads the secret files that the settings refer to, and returns the new settings and
    secrets if they changed. It may block. It is called whenever a worker's first task fails,
    because octoDNS has no distinct error for rejected credentials.
    """

    def __init__(
        self, provider: ProviderSpec, scrubber: SecretScrubber, renew: RenewCallback | None = None
    ) -> None:
        self.provider = provider
        self.scrubber = scrubber
        self.process_limiter = trio.CapacityLimiter(PROCESSES_MAX)
        self._reload = renew
        self._reload_lock = trio.Lock()

    def new_job(self) -> WorkerJob:
        return WorkerJob(self)

    async def reload_settings(self, used: ProviderSpec) -> bool:
        """Reload the settings from their files, and return whether they differ from ``used``.

        A concurrent job may have reloaded them first.
        """
        if self._reload is None:
            return False
        async with self._reload_lock:
            if (renewal := await trio.to_thread.run_sync(self._reload)) is not None:
                settings, secrets = renewal
                self.provider = replace(self.provider, settings=settings)
                self.scrubber = SecretScrubber(secrets, settings)
        return self.provider is not used


class WorkerJob:
    """A sequence of tasks with its own worker process, from the first task until `aclose`."""

    def __init__(self, pool: WorkerPool) -> None:
        self._pool = pool
        self._worker: Worker | None = None
        self._has_slot = False
        self._has_used_settings = False
        self._used_provider = pool.provider

    async def __aenter__(self) -> Self:
        await trio.lowlevel.checkpoint()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def start(self) -> Worker:
        """Return the job's worker; if it has none, wait for a slot in the pool and start one."""
        if self._worker is None:
            await self._pool.process_limiter.acquire_on_behalf_of(self)
            self._has_slot = True
            self._used_provider = self._pool.provider
            self._worker = await Worker.start(self._pool.scrubber)
            await self._worker.send_provider_class(self._used_provider)
        return self._worker

    async def run_task[A](
        self, task: Task, expected: type[A], limit_s: float, action: str, *, writes: bool = False
    ) -> A:
        """Run ``task`` like `Worker.run_task`, starting the worker if necessary.

        If the first task that uses the provider's settings fails, and one of their secret files has
        changed, the task is retried in a new worker.
        """
        if self._has_used_settings:
            worker = await self.start()
            return await worker.run_task(task, expected, limit_s, action, writes=writes)
        self._has_used_settings = not isinstance(task, LoadClassTask)
        try:
            return await (await self.start()).run_task(task, expected, limit_s, action)
        except ProviderRefusal as refusal:
            if not await self._pool.reload_settings(self._used_provider):
                raise ProviderRefusal(with_restart_note(str(refusal))) from refusal
        except ProviderTemporary:
            if not await self._pool.reload_settings(self._used_provider):
                raise
        await self.aclose()
        return await (await self.start()).run_task(task, expected, limit_s, action)

    async def aclose(self) -> None:
        """Stop the worker and free its slot in the pool. Safe to call more than once."""
        worker, self._worker = self._worker, None
        try:
            if worker is not None:
                await worker.aclose()
        finally:
            if self._has_slot:
                self._has_slot = False
                self._pool.process_limiter.release_on_behalf_of(self)
