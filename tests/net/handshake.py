"""Runs a TLS handshake over memory streams, and returns each side's result."""

import ssl

import trio
import trio.testing

from dnslb.net.listeners import PeerIdentity, read_peer_identity
from dnslb.net.tls import describe_early_disconnect, describe_handshake_error

HOST = "dns-a.example.org"


async def run_handshake(
    server: ssl.SSLContext, client: ssl.SSLContext, host: str = HOST
) -> tuple[PeerIdentity, str, str]:
    """Return the client identity that the server saw, and each side's error ('' for none)."""
    client_end, server_end = trio.testing.memory_stream_pair()
    client_stream = trio.SSLStream(client_end, client, server_hostname=host)
    server_stream = trio.SSLStream(server_end, server, server_side=True)
    peer, errors_by_side = PeerIdentity(), {"server": "", "client": ""}

    async def run_server() -> None:
        nonlocal peer
        try:
            await server_stream.do_handshake()
            peer = read_peer_identity(server_stream)
            await server_stream.send_all(b"answer")
        except trio.BrokenResourceError as error:
            errors_by_side["server"] = describe_handshake_error(error)
        await trio.aclose_forcefully(server_stream)

    async def run_client() -> None:
        try:
            await client_stream.do_handshake()
            response = await client_stream.receive_some()
            if response != b"answer":
                errors_by_side["client"] = describe_early_disconnect()
        except trio.BrokenResourceError as error:
            errors_by_side["client"] = describe_handshake_error(error)
        await trio.aclose_forcefully(client_stream)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_server)
        nursery.start_soon(run_client)
    return peer, errors_by_side["server"], errors_by_side["client"]
