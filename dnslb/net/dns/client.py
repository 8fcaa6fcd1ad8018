"""Sends DNS queries to a single name server over UDP or TCP.

A response is accepted only if it matches the query, comes from the queried address and arrives at
the query's random source port.
"""

from collections.abc import Sequence

import trio
from trio.abc import Stream

from dnslb.net.dns.cooperative_parsing import wait_for_parse_turn
from dnslb.net.dns.wire import (
    MESSAGE_BYTES_MAX,
    BadMessage,
    DnsRequest,
    DnsResponse,
    NotSigned,
    TsigRejected,
    parse_response,
)

_RECORD_BYTES_MIN = 16
"""The size of an A record with a compressed name, used to estimate a message's record count."""


async def query_udp(address: str, port: int, request: DnsRequest) -> DnsResponse:
    """Send a query over UDP and wait, without a timeout, for a matching response.

    Raises `OSError`, or `NotSigned` or `TsigRejected` if the query was signed.
    """
    family = trio.socket.AF_INET6 if ":" in address else trio.socket.AF_INET
    with trio.socket.socket(family, trio.socket.SOCK_DGRAM) as socket:
        # Connecting makes the kernel drop packets from other senders and report a closed port.
        await socket.connect((address, port))
        await socket.send(request.wire)
        while True:
            datagram = await socket.recv(MESSAGE_BYTES_MAX)
            try:
                return parse_response(datagram, request, ignore_trailing=True)
            except NotSigned, TsigRejected:
                raise
            except BadMessage:
                continue


async def query_tcp(address: str, port: int, request: DnsRequest) -> DnsResponse:
    """Send a query over TCP and wait, without a timeout, for the response.

    Raises `BadMessage`, `OSError` or `trio.BrokenResourceError`.
    """
    stream = await trio.open_tcp_stream(address, port)
    try:
        message_stream = MessageStream(stream)
        await message_stream.send([request.wire])
        response_bytes = await message_stream.receive()
        await wait_for_parse_turn(len(response_bytes) // _RECORD_BYTES_MIN)
        return parse_response(response_bytes, request, ignore_trailing=True)
    finally:
        await trio.aclose_forcefully(stream)


class ClosedByServer(trio.BrokenResourceError):
    """The name server closed the TCP connection cleanly."""


class MessageStream:
    """Sends and receives length-prefixed DNS messages over TCP (RFC 1035 4.2.2).

    Connection failures raise `trio.BrokenResourceError`.
    """

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._buffer = bytearray()

    @property
    def has_buffered_data(self) -> bool:
        """Whether the buffer holds data that `receive` has not returned yet."""
        return bool(self._buffer)

    async def send(self, wires: Sequence[bytes]) -> None:
        """Send several messages in a single write."""
        await self._stream.send_all(b"".join([len(w).to_bytes(2, "big") + w for w in wires]))

    async def receive(self) -> bytes:
        await self._fill_buffer(2)
        size = int.from_bytes(self._buffer[:2], "big")
        await self._fill_buffer(2 + size)
        message = bytes(self._buffer[2 : 2 + size])
        del self._buffer[: 2 + size]
        return message

    async def _fill_buffer(self, size: int) -> None:
        while len(self._buffer) < size:
            data = await self._stream.receive_some()
            if not data:
                raise ClosedByServer("it closed the connection")
            self._buffer += data
