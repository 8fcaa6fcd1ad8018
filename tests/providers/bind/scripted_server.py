"""A scripted DNS server on memory streams, for faults that a real BIND cannot produce on demand.

It responds as the test specifies: late, in fragments, incorrectly or not at all. BIND's own
behaviour is tested against a real one.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.tsig
import trio
from trio.testing import memory_stream_pair

from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey
from tests.system.servers.named import to_dnspython_key

HOST, PORT = "ns.test", 53
type Stream = trio.abc.Stream
type MessageHandler = Callable[[ScriptedServer, Stream, bytes], Awaitable[None]]


def socket_stream_pair() -> tuple[Stream, Stream]:
    client_socket, server_socket = trio.socket.socketpair()
    return trio.SocketStream(client_socket), trio.SocketStream(server_socket)


@dataclass
class ScriptedServer:
    """A scripted server that passes each message to ``handler``, and records it in ``requests``.

    ``open_connection_count`` tracks its connections, and ``make_stream_pair`` creates both ends of
    one.
    """

    nursery: trio.Nursery
    handler: MessageHandler | None = None
    key: TsigKey | None = None
    make_stream_pair: Callable[[], tuple[Stream, Stream]] = memory_stream_pair
    requests: list[bytes] = field(default_factory=list)
    connect_count: int = 0
    open_connection_count: int = 0

    def make_client(self, key: TsigKey | None = None) -> DnsServerClient:
        return DnsServerClient(PrimaryServer(HOST, PORT, key), connect=self.connect)

    async def connect(self, host: str, port: int) -> Stream:
        assert (host, port) == (HOST, PORT)
        self.connect_count += 1
        client_stream, server_stream = self.make_stream_pair()
        self.nursery.start_soon(self._serve, server_stream)
        return client_stream

    @property
    def update_count(self) -> int:
        """Return how many of the received messages were updates."""
        return sum(message[2] >> 3 & 15 == dns.opcode.UPDATE for message in self.requests)

    async def _serve(self, stream: Stream) -> None:
        self.open_connection_count += 1
        buffer = bytearray()
        try:
            while True:
                while len(buffer) < 2 or len(buffer) < 2 + int.from_bytes(buffer[:2], "big"):
                    data = await stream.receive_some()
                    if not data:
                        return
                    buffer += data
                frame_size = 2 + int.from_bytes(buffer[:2], "big")
                message = bytes(buffer[2:frame_size])
                del buffer[:frame_size]
                self.requests.append(message)
                await (self.handler or respond)(self, stream, message)
        except trio.ClosedResourceError, trio.BrokenResourceError:
            return
        finally:
            self.open_connection_count -= 1
            await trio.aclose_forcefully(stream)


def encode_response(
    request_bytes: bytes,
    key: TsigKey | None = None,
    *,
    signing_key: TsigKey | None = None,
    rcode: dns.rcode.Rcode = dns.rcode.NOERROR,
    tsig_error: int = 0,
    id_change: int = 0,
    flags: int = dns.flags.QR | dns.flags.AA,
) -> bytes:
    """Build a length-prefixed response without records."""
    keyring: Any = {to_dnspython_key(key).name: to_dnspython_key(key)} if key else False
    request = dns.message.from_wire(request_bytes, keyring=keyring)
    reply = dns.message.Message(id=(request.id + id_change) & 0xFFFF)
    reply.flags = flags
    reply.set_opcode(request.opcode())
    reply.set_rcode(rcode)
    if request.opcode() == dns.opcode.QUERY:
        reply.question = list(request.question)
    if key is not None:
        reply.use_tsig(to_dnspython_key(signing_key or key), tsig_error=tsig_error)
        reply.request_mac = request.mac or b""
    reply_bytes = reply.to_wire()
    assert reply_bytes is not None
    return len(reply_bytes).to_bytes(2, "big") + reply_bytes


async def respond(scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes) -> None:
    await stream.send_all(encode_response(request_bytes, scripted_server.key))


async def respond_bytewise(
    scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
) -> None:
    for byte in encode_response(request_bytes, scripted_server.key):
        await stream.send_all(bytes([byte]))
        await trio.sleep(0.001)


async def respond_and_close(
    scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
) -> None:
    await respond(scripted_server, stream, request_bytes)
    await stream.aclose()


async def respond_twice(
    scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
) -> None:
    await stream.send_all(encode_response(request_bytes, scripted_server.key) * 2)


async def close_connection(
    scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
) -> None:
    await stream.aclose()


async def never_respond(
    scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
) -> None:
    return


def respond_with(**options: Any) -> MessageHandler:
    """Return a behaviour that replies to each message with `encode_response` and these options."""

    async def handler(
        scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
    ) -> None:
        await stream.send_all(encode_response(request_bytes, scripted_server.key, **options))

    return handler


def only_for_opcode(opcode: dns.opcode.Opcode, opcode_handler: MessageHandler) -> MessageHandler:
    """Use ``opcode_handler`` for messages of this kind, and the normal response for the rest."""

    async def dispatch(
        scripted_server: ScriptedServer, stream: Stream, request_bytes: bytes
    ) -> None:
        handler = opcode_handler if request_bytes[2] >> 3 & 15 == opcode else respond
        await handler(scripted_server, stream, request_bytes)

    return dispatch
