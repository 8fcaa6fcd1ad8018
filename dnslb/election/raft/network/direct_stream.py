"""A socket stream that needs fewer event loop iterations per message than trio's own.

`trio.SocketStream` yields after each send, and attempts each read before it waits. For an idle
member, whose heartbeats are small and never block, that costs more than the system calls.
"""

import os
from contextlib import suppress

import trio


class DirectStream(trio.abc.Stream):
    """Wraps a `trio.SocketStream`, and leaves everything but the fast path to it.

    Unlike other streams, `send_all` is not a checkpoint unless it must wait, and `receive_some`
    may raise OSError.
    """

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream

    def send_nowait(self, data: bytes | bytearray | memoryview) -> int:
        """Send what the socket accepts now, and return its length; `send_all` reports any error."""
        try:
            return os.write(self._stream.socket.fileno(), data)
        except OSError:
            return 0

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        if unsent_data := data[self.send_nowait(data) :]:
            await self._stream.send_all(unsent_data)

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if (sock := self._stream.socket).fileno() >= 0:
            await trio.lowlevel.wait_readable(sock)
            with suppress(BlockingIOError):
                return os.read(sock.fileno(), max_bytes or 65536)
        return await self._stream.receive_some(max_bytes)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self._stream.aclose()


def with_direct_io(stream: trio.abc.Stream) -> trio.abc.Stream:
    """Return ``stream`` with a `DirectStream` as its lowest layer, if that is a real socket."""
    if isinstance(stream, trio.SSLStream):
        stream.transport_stream = with_direct_io(stream.transport_stream)
    # The sockets of a custom socket factory need not have a file descriptor.
    elif isinstance(stream, trio.SocketStream) and stream.socket.__module__.startswith("trio."):
        return DirectStream(stream)
    return stream
