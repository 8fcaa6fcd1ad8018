"""A scripted UDP and TCP name server on loopback, for responses that no correct server sends."""

from collections.abc import Callable

import dns.message
import trio

from dnslb.verify.dns_query import NameServer

type Responder = Callable[[bytes], list[bytes]]
"""What is sent back, message by message."""


class ScriptedServer:
    """Replies with ``by_udp`` and ``by_tcp``. With ``hangs_on_tcp``, it never replies by
    TCP.
    """

    def __init__(
        self, by_udp: Responder, by_tcp: Responder | None = None, hangs_on_tcp: bool = False
    ) -> None:
        self._udp_responder, self._tcp_responder, self._hangs_on_tcp = by_udp, by_tcp, hangs_on_tcp
        self.source_ports: list[int] = []
        self.query_ids: list[int] = []
        self.peak_concurrency = 0

    async def start(self, nursery: trio.Nursery) -> NameServer:
        while True:
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            port = int(listener.socket.getsockname()[1])
            self._udp_socket = trio.socket.socket(trio.socket.AF_INET, trio.socket.SOCK_DGRAM)
            try:
                await self._udp_socket.bind(("127.0.0.1", port))
                break
            except OSError:  # the port is free for one of the two only
                self._udp_socket.close()
                await listener.aclose()
        nursery.start_soon(self._serve_udp)
        nursery.start_soon(trio.serve_listeners, self._serve_tcp, [listener])
        return NameServer("127.0.0.1", port, "ns.example.org")

    async def _serve_udp(self) -> None:
        with self._udp_socket:
            while True:
                query_bytes, client_addr = await self._udp_socket.recvfrom(65_535)
                self.source_ports.append(client_addr[1])
                self.query_ids.append(int.from_bytes(query_bytes[:2], "big"))
                for reply in self._udp_responder(query_bytes):
                    await self._udp_socket.sendto(reply, client_addr)

    async def _serve_tcp(self, stream: trio.SocketStream) -> None:
        async with stream:
            query_bytes = await stream.receive_some(65_535)
            if self._hangs_on_tcp:
                await trio.sleep_forever()
            for reply in (self._tcp_responder or self._udp_responder)(bytes(query_bytes[2:])):
                await stream.send_all(len(reply).to_bytes(2, "big") + reply)


def valid_reply(
    query_bytes: bytes, flags: str = "QR AA", record: str = "60 IN A 192.0.2.1"
) -> bytes:
    """Build the correct response, which is empty if ``record`` is ""."""
    query = dns.message.from_wire(query_bytes)
    name = query.question[0].name.to_text()
    text = f"id {query.id}\nopcode QUERY\nrcode NOERROR\nflags {flags}\n;QUESTION\n"
    text += f"{query.question[0].to_text()}\n;ANSWER\n{f'{name} {record}' if record else ''}\n"
    return dns.message.from_text(text).to_wire()
