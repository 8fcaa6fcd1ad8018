"""Searches answers for regular expressions, in a process of its own (`regex_worker`): Python's
``re`` can take for ever, and nothing but the end of its process stops it."""

from __future__ import annotations

import subprocess
import sys

import trio

from dnslb.sources.prober.checks.regex_worker import SIZES
from dnslb.sources.prober.result import CheckFailed, not_checked

_COMMAND = (sys.executable, "-P", "-m", "dnslb.sources.prober.checks.regex_worker")
"""-P: the daemon's working directory is no place to import from."""
_GONE = (trio.BrokenResourceError, trio.ClosedResourceError)


class Searcher:
    """One search at a time; ``nursery`` keeps the process, which starts with the first."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._turns = trio.Lock()
        self._process: trio.Process | None = None

    def close(self) -> None:
        if self._process is not None:
            self._process.kill()

    async def search(self, expression: str, text: bytes) -> bool | None:
        """Whether ``expression`` matches anywhere; None if that takes too long to find out. Raises
        `CheckFailed` when no process can be started."""
        message = expression.encode(errors="surrogatepass")
        async with self._turns:
            process = self._process
            if process is None or process.returncode is not None:
                process = self._process = await self._nursery.start(self._keep)
            assert process.stdin is not None
            assert process.stdout is not None
            found = b""
            try:
                await process.stdin.send_all(SIZES.pack(len(message), len(text)) + message + text)
                found = bytes(await process.stdout.receive_some(1))
            except _GONE:
                pass  # it was ended in the middle of a long text
            finally:
                if not found:  # also if this check was cancelled, and its answer is still to come
                    process.kill()
                    self._process = None
            return found == b"\x01" if found else None

    async def _keep(self, task_status: trio.TaskStatus[trio.Process]) -> None:
        try:
            process = await trio.lowlevel.open_process(
                _COMMAND, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
            )
        except OSError as error:
            raise CheckFailed(not_checked(f"no process starts: {error.strerror}")) from error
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
