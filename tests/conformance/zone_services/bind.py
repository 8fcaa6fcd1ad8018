"""A real BIND as a `ZoneService`, behind a proxy that can refuse requests and cut transfers."""

import contextlib
import re

import dns.message
import dns.opcode
import dns.query
import dns.rcode
import dns.rdatatype
import trio
from trio.testing import memory_stream_pair

from tests.conformance.provider import ZONE
from tests.conformance.zone_services.call_faults import CallFaults
from tests.conformance.zone_services.dns_zones import rrsets_of
from tests.doubles.hosted.api import RRsets
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.bind.scripted_server import encode_response
from tests.system.servers.named import ADMIN_KEY, DNSLB_TSIG_KEY, ZONE_HEADER, Named

DEFAULT_TTL_S = 3600


class BindFront(CallFaults):
    def __init__(self, server: Named, nursery: trio.Nursery) -> None:
        super().__init__()
        self.server = server
        self.transfer_message_count = 0
        self.transfer_message_count_max = float("inf")
        """The proxy closes the connection instead of forwarding any later message."""
        self._nursery = nursery

    def rrsets(self) -> RRsets:
        return rrsets_of(self.server.transfer(ZONE))

    def use_default_ttl(self, name: str) -> int:
        """Rewrite the zone file so that the A records at ``name`` get their TTL from $TTL."""
        text = self.server.transfer(ZONE).to_text(relativize=False)
        text = re.sub(rf"(?m)^({name}\.) \d+ (IN A )", r"\1 \2", text)
        self.server.stop()
        (self.server.directory / f"{ZONE}.db").write_text(f"$TTL {DEFAULT_TTL_S}\n{text}")
        (self.server.directory / f"{ZONE}.db.jnl").unlink()
        self.server.start()
        return DEFAULT_TTL_S

    def add_private_twin(self) -> None:
        """Move the zone to a view for signed requests, and add one for all other clients."""
        private_path = self.server.directory / "private.db"
        private_path.write_text(f"{ZONE_HEADER}www A 10.0.0.5\n")
        config_path = self.server.directory / "named.conf"
        head, _, public_zone = config_path.read_text().partition('zone "')
        keys = f'key "{DNSLB_TSIG_KEY.name}."; key "{ADMIN_KEY.name}.";'
        self.server.stop()
        config_path.write_text(
            f'{head}view public {{ match-clients {{ {keys} }}; zone "{public_zone} }};\n'
            f'view private {{ zone "{ZONE}" {{ type primary; file "{private_path}";'
            " allow-update { localhost; }; }; };\n"
        )
        self.server.start()

    def private_addresses(self, name: str) -> list[str]:
        host, port = self.server.address
        response = dns.query.tcp(dns.message.make_query(name, "A"), host, WAIT_TIMEOUT_S, port)
        return [rdata.to_text() for rdata in response.answer[0]]

    # ------------------------------------------------------------------------------- the proxy

    async def connect(self, host: str, port: int) -> trio.abc.Stream:
        client_stream, proxy_stream = memory_stream_pair()
        self._nursery.start_soon(self._serve, proxy_stream, (host, port))
        return client_stream

    async def _serve(self, client: trio.abc.Stream, address: tuple[str, int]) -> None:
        with contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async with client:
                while frame := await _receive_frame(client):
                    if self.refuses_this_call():
                        refused = dns.rcode.REFUSED
                        response = encode_response(frame[2:], DNSLB_TSIG_KEY, rcode=refused)
                        await client.send_all(response)
                    elif not await self._forward(frame, client, address):
                        return

    async def _forward(
        self, frame: bytes, client: trio.abc.Stream, address: tuple[str, int]
    ) -> bool:
        """Forward a request and its responses. Returns False if they were cut off."""
        request = dns.message.from_wire(frame[2:], keyring=False)
        is_transfer = request.sections[0][0].rdtype == dns.rdatatype.AXFR
        soa_count = 0
        async with await trio.open_tcp_stream(*address) as server:
            await server.send_all(frame)
            while response := await _receive_frame(server):
                self.transfer_message_count += is_transfer
                if is_transfer and self.transfer_message_count > self.transfer_message_count_max:
                    return False
                if request.opcode() == dns.opcode.UPDATE:
                    self.history.append(self.rrsets())
                await client.send_all(response)
                if is_transfer:
                    message = dns.message.from_wire(response[2:], keyring=False, xfr=True)
                    soa_count += sum(r.rdtype == dns.rdatatype.SOA for r in message.answer)
                if soa_count != 1:  # A transfer begins and ends with the SOA record.
                    return True
        return False


async def _receive_frame(stream: trio.abc.Stream) -> bytes:
    """Return the next DNS message with its length prefix; empty at the end of the stream."""
    frame = b""
    size = 2
    while len(frame) < size:
        if not (data := await stream.receive_some(size - len(frame))):
            return b""
        frame += data
        if len(frame) == 2:
            size += int.from_bytes(frame, "big")
    return frame
