"""Runs the real ``dnslbctl`` in simulated time, because a deploy depends on its exit codes.

The program blocks, so it needs threads. Each takes turns with the event loop: the loop stands still
until the thread ends or waits, and then waits in its place. A run therefore stays deterministic.
"""

import io
import math
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from functools import partial
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any, Self
from unittest import mock

import trio

from dnslbctl.__main__ import main
from tests.generated.network import InMemoryNetwork

TURN_S_MAX = 120
"""The real time after which a thread must be blocked in a call that is not simulated."""
_MODULES_WITH_TIME = ("client", "connection.session", "command.command_request")
_RealThread = threading.Thread
_current = threading.local()


class _SimulatedThread:
    """Replaces `threading.Thread`."""

    def __init__(
        self, nursery: trio.Nursery, target: Callable[..., None], args: tuple = (), **_: object
    ) -> None:
        self._nursery = nursery
        self._target = partial(target, *args)
        self._waits: SimpleQueue[Any] = SimpleQueue()
        """What the thread waits for; finally None, or the exception that ended it."""
        self._results: SimpleQueue[Any] = SimpleQueue()
        self._done = trio.Event()

    def start(self) -> None:
        _wait_for(self._nursery.start, self.run)

    def is_alive(self) -> bool:
        return not self._done.is_set()

    def join(self, timeout: float | None = None) -> None:
        async def wait() -> None:
            with trio.move_on_after(math.inf if timeout is None else timeout):
                await self._done.wait()

        _wait_for(wait)

    async def run(self, task_status: Any = trio.TASK_STATUS_IGNORED) -> None:
        task_status.started()
        _RealThread(target=self._run_target, daemon=True).start()
        while (wait := self._take_turn()) is not None:
            try:
                self._results.put(await wait())
            except OSError as error:
                self._results.put(error)
        self._done.set()

    def _take_turn(self) -> Callable[[], Awaitable[object]] | None:
        return _unwrap(self._waits.get(timeout=TURN_S_MAX))

    def _run_target(self) -> None:
        _current.thread = self
        try:
            self._target()
        except Exception as error:  # noqa: BLE001 - `run` raises it
            self._waits.put(error)
        else:
            self._waits.put(None)

    def wait_for(self, function: Callable[[], Awaitable[object]]) -> Any:
        self._waits.put(function)
        return _unwrap(self._results.get())


def _unwrap(result: Any) -> Any:
    if isinstance(result, Exception):
        raise result
    return result


def _wait_for(function: Callable[..., Awaitable[object]], *arguments: object) -> Any:
    """Block the current thread while the event loop runs an async function."""
    return _current.thread.wait_for(partial(function, *arguments))


class _BlockingSocket:
    """A connection to the control socket of the member whose name is given as the path."""

    def __init__(self, network: InMemoryNetwork, *_: object) -> None:
        self._socket = network.socket()
        self._timeout_s = math.inf

    def settimeout(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s

    def connect(self, member: str) -> None:
        _wait_for(self._socket.connect, (member, 0))

    def sendall(self, data: bytes) -> None:
        _wait_for(self._socket.send, data)

    def recv_into(self, buffer: memoryview) -> int:
        data = _wait_for(self._receive, len(buffer))
        buffer[: len(data)] = data
        return len(data)

    async def _receive(self, size: int) -> bytes:
        with trio.move_on_after(self._timeout_s):
            return await self._socket.recv(size)
        raise TimeoutError

    def close(self) -> None:
        _wait_for(self._close)

    async def _close(self) -> None:
        self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


async def run_dnslbctl(network: InMemoryNetwork, member: str, *arguments: str) -> tuple[int, str]:
    """Return the exit code and the output of a command. Only one may run at a time."""
    output = io.TextIOWrapper(io.BytesIO(), "utf-8")
    exit_codes: list[int] = []
    simulated_time = SimpleNamespace(
        monotonic=trio.lowlevel.current_clock().current_time,
        sleep=partial(_wait_for, trio.sleep),
        time=time.time,  # The simulation has replaced it.
    )
    with ExitStack() as stack, redirect_stdout(output), redirect_stderr(output):
        async with trio.open_nursery() as nursery:
            replacements = {
                **{f"dnslbctl.{module}.time": simulated_time for module in _MODULES_WITH_TIME},
                "dnslbctl.client.socket": mock.Mock(socket=partial(_BlockingSocket, network)),
                "sys.stdin": io.StringIO(),
                "threading.Thread": partial(_SimulatedThread, nursery),
            }
            for target, replacement in replacements.items():
                stack.enter_context(mock.patch(target, replacement))
            argv = ["--socket", member, *arguments]
            await _SimulatedThread(nursery, lambda: exit_codes.append(main(argv))).run()
            nursery.cancel_scope.cancel()  # Daemon threads end with the program.
    output.seek(0)
    return exit_codes[0], output.read().strip()
