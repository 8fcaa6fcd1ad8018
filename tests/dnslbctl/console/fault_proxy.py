"""An asyncio proxy to a daemon, which a test can cut, stall and restore.

It sits between the console and the real control server, so the real protocol is used.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path


class FaultProxy:
    """Carries connections from ``path`` to the socket behind it."""

    def __init__(self, path: Path, upstream_path: Path) -> None:
        self.path = path
        self._upstream_path = upstream_path
        self._server: asyncio.Server | None = None
        self._forwarding_event = asyncio.Event()
        self._forwarding_event.set()
        self._relay_tasks: set[asyncio.Task[None]] = set()
        self.request_lines: list[str] = []
        """The first line of each request."""
        self.disconnect_trigger = ""
        """A request whose first line contains this reaches the daemon, but gets no response."""

    async def start(self) -> None:
        self._server = await asyncio.start_unix_server(self._serve, self.path)

    async def disconnect(self) -> None:
        """Stop listening, and close the open connections."""
        if self._server is not None:
            self._server.close()
            self._server = None
        for task in self._relay_tasks:
            task.cancel()
        await asyncio.gather(*self._relay_tasks, return_exceptions=True)

    def pause(self) -> None:
        """Stop forwarding the daemon's data, but keep the connections open."""
        self._forwarding_event.clear()

    def resume(self) -> None:
        self._forwarding_event.set()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._relay_tasks.add(task)
        daemon_writer: asyncio.StreamWriter | None = None
        try:
            request_line = await reader.readline()
            self.request_lines.append(request_line.decode())
            daemon_reader, daemon_writer = await asyncio.open_unix_connection(self._upstream_path)
            daemon_writer.write(request_line)
            request_task = asyncio.create_task(self._forward(reader, daemon_writer))
            if self.disconnect_trigger and self.disconnect_trigger.encode() in request_line:
                await daemon_reader.read(1)
                return
            try:
                while data := await daemon_reader.read(65536):
                    await self._forwarding_event.wait()
                    writer.write(data)
                    await writer.drain()
            finally:
                request_task.cancel()
        except ConnectionError, asyncio.CancelledError:
            pass  # one of both ends left, or the test cut it
        finally:
            writer.close()
            if daemon_writer is not None:
                daemon_writer.close()
            self._relay_tasks.discard(task)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


@asynccontextmanager
async def fault_proxy(path: Path, upstream: Path) -> AsyncIterator[FaultProxy]:
    proxy = FaultProxy(path, upstream)
    await proxy.start()
    try:
        yield proxy
    finally:
        await proxy.disconnect()
