"""Matches regular expressions against response bodies in a subprocess (`regex_worker`).

Python's ``re`` can run practically forever, and only killing its process stops it. A match that
takes too long makes the check inconclusive, so that it gives no vote (`checks.md` 4.13).
"""

import subprocess
import sys

import trio

from dnslb.sources.prober.checks.web.regex_worker import HEADER
from dnslb.sources.prober.result import CheckFailed, inconclusive

_COMMAND = (sys.executable, "-P", "-m", "dnslb.sources.prober.checks.web.regex_worker")
"""The worker's command line. -P prevents imports from the daemon's working directory."""
_CLOSED_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError)


class RegexSearcher:
    """Runs one regular expression search at a time in a worker process.

    The process is started on first use and is supervised in ``nursery``.
    """

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._lock = trio.Lock()
        self._process: trio.Process | None = None

    def close(self) -> None:
        if self._process is not None:
            self._process.kill()

    async def search(self, expression: str, text: bytes) -> bool | None:
        """Return whether ``expression`` matches anywhere in ``text``; None if the search times out.

        Raises `CheckFailed` if the worker process cannot be started.
        """
        pattern = expression.encode(errors="surrogatepass")
        async with self._lock:
            process = self._process
            if process is None or process.returncode is not None:
                process = self._process = await self._nursery.start(self._run_worker_process)
            assert process.stdin is not None
            assert process.stdout is not None
            reply = b""
            try:
                await process.stdin.send_all(HEADER.pack(len(pattern), len(text)) + pattern + text)
                reply = bytes(await process.stdout.receive_some(1))
            except _CLOSED_ERRORS:
                pass  # the worker was killed during the search
            finally:
                # Kill the worker if it has not replied, even if this task was only cancelled. Its
                # late reply would otherwise be taken for the result of the next search.
                if not reply:
                    process.kill()
                    self._process = None
            return reply == b"\x01" if reply else None

    async def _run_worker_process(self, task_status: trio.TaskStatus[trio.Process]) -> None:
        try:
            process = await trio.lowlevel.open_process(
                _COMMAND, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
            )
        except OSError as error:
            reason = f"cannot start the regular expression helper process: {error.strerror}"
            raise CheckFailed(inconclusive(reason)) from error
        try:
            task_status.started(process)
            await process.wait()
        finally:
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()
                for stream in (process.stdin, process.stdout):
                    if stream is not None:
                        await stream.aclose()
