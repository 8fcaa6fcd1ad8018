"""A buffered TCP connection for checks that exchange a few short messages with a server."""

import contextlib
import socket

import trio

from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks import tcp
from dnslb.sources.prober.checks.web.connection_errors import result_of_connection_error
from dnslb.sources.prober.result import CheckFailed, failed

RECEIVED_BYTES_MAX = 65_536
CLOSE_TIMEOUT_S = 0.1
"""How long `Connection.close_gracefully` waits for the server to close its side."""
CLOSED = failed("the server closed the connection")
RESPONSE_TOO_LONG = failed(f"no valid response in the first {RECEIVED_BYTES_MAX // 1024} KiB")
_CHUNK_BYTES = 4096


class Connection:
    """An established connection. Sending and receiving raise `CheckFailed`.

    A cancelled read loses no data, so it can be repeated.
    """

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.buffer = bytearray()
        """The data that has been received but not yet consumed."""
        self._received_bytes = 0

    async def send(self, data: bytes) -> None:
        """Send ``data``. A short message is sent without a checkpoint."""
        while data:
            try:
                data = data[self.sock.send(data) :]
            except BlockingIOError:
                await trio.lowlevel.wait_writable(self.sock)
            except BrokenPipeError, ConnectionResetError:
                return  # the next read returns the server's error message, or reports the close
            except OSError as error:
                raise CheckFailed(result_of_connection_error(error)) from error

    async def receive_more(self) -> None:
        """Append at least one byte to ``buffer``."""
        if self._received_bytes >= RECEIVED_BYTES_MAX:
            raise CheckFailed(RESPONSE_TOO_LONG)
        if not (data := await self._receive()):
            raise CheckFailed(CLOSED)
        self._received_bytes += len(data)
        self.buffer += data

    async def _receive(self) -> bytes:
        """Return the next data, or empty bytes once the server has closed the connection."""
        while True:
            await trio.lowlevel.wait_readable(self.sock)
            try:
                return self.sock.recv(_CHUNK_BYTES)
            except BlockingIOError:
                continue
            except BrokenPipeError, ConnectionResetError:
                return b""
            except OSError as error:
                raise CheckFailed(result_of_connection_error(error)) from error

    async def peek(self, size: int) -> bytes:
        """Return the next ``size`` bytes without consuming them."""
        while len(self.buffer) < size:
            await self.receive_more()
        return bytes(self.buffer[:size])

    async def read(self, size: int) -> bytes:
        data = await self.peek(size)
        del self.buffer[:size]
        return data

    async def read_line(self) -> bytes:
        """Return the next line, without its line ending."""
        while (end := self.buffer.find(b"\n")) < 0:
            await self.receive_more()
        return (await self.read(end + 1)).rstrip(b"\r\n")

    async def close_gracefully(self, goodbye: bytes, until: float) -> None:
        """Send ``goodbye`` and FIN, then discard input until the server closes or ``until`` passes.

        Closing with unread data would send a reset, which servers log as an error.
        """
        deadline = min(until, mono_s() + CLOSE_TIMEOUT_S)
        # The result of the check is already known, and a failure to say goodbye does not change it.
        with contextlib.suppress(CheckFailed, OSError), trio.CancelScope(deadline=deadline):
            await self._say_goodbye(goodbye)
            self.sock.shutdown(socket.SHUT_WR)
            while True:
                await self.receive_more()
        tcp.close_gracefully(self.sock)

    async def _say_goodbye(self, goodbye: bytes) -> None:
        await self.send(goodbye)


def unexpected(protocol: str) -> CheckFailed:
    """Return the failure for a response that does not belong to ``protocol``."""
    return CheckFailed(failed(f"the response is not {protocol}"))
