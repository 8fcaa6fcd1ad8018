"""Forks octoDNS workers from a preloaded process, since imports take nearly all of their time.

Tests of how a worker starts and stops do not use this; they start it as the daemon does.
"""

import os

import pytest
import trio

from dnslb.providers.octodns import worker_pool
from dnslb.providers.octodns.class_loader import SecretScrubber
from tests.system import daemons


class ForkedProcess:
    """The part of `trio.Process` that a worker needs."""

    def __init__(self) -> None:
        pipes = [os.pipe() for _ in range(3)]
        child_files = [
            os.fdopen(pipes[0][0], "rb"),
            *(os.fdopen(write_fd, "wb") for _, write_fd in pipes[1:]),
        ]
        stdin, stdout, stderr = child_files
        self._process = daemons.Process(
            program="octodns-worker", stdin=stdin, stdout=stdout, stderr=stderr
        )
        for file in child_files:
            file.close()
        self.pid = self._process.pid
        self.stdin = trio.lowlevel.FdStream(pipes[0][1])
        self.stdout = trio.lowlevel.FdStream(pipes[1][0])
        self.stderr = trio.lowlevel.FdStream(pipes[2][0])

    @property
    def returncode(self) -> int | None:
        return self._process.poll()

    async def wait(self) -> int:
        if self.returncode is None:
            await trio.lowlevel.wait_readable(self._process.status_socket)
        return self._process.wait()


@pytest.fixture
def fast_worker_startup(monkeypatch: pytest.MonkeyPatch) -> None:
    """Workers of this process start at once."""

    async def start_forked_worker(scrubber: SecretScrubber) -> worker_pool.Worker:
        await trio.lowlevel.checkpoint()
        return worker_pool.Worker(ForkedProcess(), scrubber)  # type: ignore[arg-type]

    monkeypatch.setattr(worker_pool.Worker, "start", start_forked_worker)
