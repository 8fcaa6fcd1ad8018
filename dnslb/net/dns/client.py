"""Sends questions to one name server.

Only a response to this question counts, from the address that was asked, to a random port.
Everything else is ignored.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio
from trio.abc import Stream

from dnslb.net.dns.cooperative_parsing import wait_turn
from dnslb.net.dns.wire import (
    MESSAGE_BYTES_MAX,
    BadMessage,
    NotSigned,
    PeerRefusal,
    Request,
    Response,
    read,
)

_RECORD_BYTES_MIN = 16
"""An A record whose name is a pointer."""


async def ask_by_udp(address: str, port: int, request: Request) -> Response:
    """Waits for ever. Raises `OSError`, and `NotSigned` or `PeerRefusal` for a signed question."""
    family = trio.socket.AF_INET6 if ":" in address else trio.socket.AF_INET
    with trio.socket.socket(family, trio.socket.SOCK_DGRAM) as socket:
        # Connected, so that the kernel drops packets of others, and reports a closed port.
        await socket.connect((address, port))
        await socket.send(request.wire)
        while True:
            wire = await socket.recv(MESSAGE_BYTES_MAX)
            try:
                return read(wire, request, ignore_trailing=True)
            except (NotSigned, PeerRefusal):
                raise
            except BadMessage:
                continue


async def ask_by_tcp(address: str, port: int, request: Request) -> Response:
    """Waits for ever. Raises `BadMessage`, `OSError` and `trio.BrokenResourceError`."""
    stream = await trio.open_tcp_stream(address, port)
    try:
        messages = MessageStream(stream)
        await messages.send([request.wire])
        wire = await messages.receive()
        await wait_turn(len(wire) // _RECORD_BYTES_MIN)
        return read(wire, request, ignore_trailing=True)
    finally:
        await trio.aclose_forcefully(stream)


class ClosedByServer(trio.BrokenResourceError):
    """It ended the connection in order."""


class MessageStream:
    """DNS messages on TCP, each with its length before it (RFC 1035 4.2.2). Raises
    `trio.BrokenResourceError`."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._buffer = bytearray()

    @property
    def has_rest(self) -> bool:
        """Whether more came than was received."""
        return bool(self._buffer)

    async def send(self, wires: Sequence[bytes]) -> None:
        """Sends all of them at once."""
        await self._stream.send_all(b"".join([len(w).to_bytes(2, "big") + w for w in wires]))

    async def receive(self) -> bytes:
        await self._fill(2)
        size = int.from_bytes(self._buffer[:2], "big")
        await self._fill(2 + size)
        message = bytes(self._buffer[2 : 2 + size])
        del self._buffer[: 2 + size]
        return message

    async def _fill(self, size: int) -> None:
        while len(self._buffer) < size:
            data = await self._stream.receive_some()
            if not data:
                raise ClosedByServer("it closed the connection")
            self._buffer += data
