"""Connects the console to the daemon by running the blocking `Client` in threads."""

import asyncio
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from dnslbctl.client import PROBE_S, Client, Refused, Reply
from dnslbctl.connection.issued_command import IssuedCommand


class DaemonConnection:
    """An asynchronous client that talks to one of several daemons at a time.

    It starts with the first of `clients`, and `switch_to_next_daemon` switches to the next. With
    `read_only`, every POST is refused.
    """

    def __init__(self, clients: Sequence[Client], *, read_only: bool = False) -> None:
        self._clients = deque(clients)
        self._read_only = read_only

    @property
    def _client(self) -> Client:
        return self._clients[0]

    @property
    def path(self) -> str:
        """The socket path or network address of the current daemon."""
        return self._client.path

    @property
    def host(self) -> str:
        """The host of the current daemon; see `Client.host`."""
        return self._client.host

    def switch_to_next_daemon(self) -> None:
        """Switch to the next daemon in the list."""
        self._clients.rotate(-1)

    async def get(self, target: str) -> Reply:
        """Send a GET request; see `Client.get`."""
        client = self._client
        return await _run_in_thread(lambda: client.get(target))

    async def post(self, target: str, body: object, wait_s: float = 0.0) -> Reply:
        """Send a POST request, unless the console is read-only; see `Client.post`."""
        if self._read_only:
            raise Refused("this console is read-only")
        client = self._client
        if target == "/commands":
            command = IssuedCommand()
            return await _run_in_thread(lambda: command.post(client, body, wait_s))
        return await _run_in_thread(lambda: client.post(target, body, wait_s))

    async def watch(self) -> AsyncGenerator[dict[str, Any]]:
        """Yield the events of the daemon's watch stream; see `Client.watch`.

        The next event is read only after the previous one was consumed. A slow console therefore
        applies backpressure, and the daemon skips outdated updates.
        """
        client = self._client
        connect_s = min(client.timeout_s, PROBE_S) if len(self._clients) > 1 else None
        events = client.watch(connect_s)
        while True:
            yield await _run_in_thread(lambda: next(events))


async def _run_in_thread[T](blocking_call: Callable[[], T]) -> T:
    """Run a blocking call in a daemon thread, and return its result or raise its exception.

    Unlike an executor's thread, a daemon thread does not delay program exit. That matters because a
    command may block for 30 seconds.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def resolve_future(set_outcome: Callable[[], None]) -> None:
        if not future.done():  # The future is already done if the caller was cancelled.
            set_outcome()

    def run() -> None:
        try:
            result = blocking_call()
        except Exception as error:  # noqa: BLE001 - it is raised again where it is awaited
            set_outcome = partial(future.set_exception, error)
        else:
            set_outcome = partial(future.set_result, result)
        with suppress(RuntimeError):  # Raised if the event loop is already closed.
            loop.call_soon_threadsafe(resolve_future, set_outcome)

    threading.Thread(target=run, daemon=True).start()
    return await future
