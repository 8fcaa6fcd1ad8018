"""An upstream client with each kind of certificate, and TLS servers with scripted responses."""

import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dnslb.agent.upstream import UpstreamClient, UpstreamError
from dnslb.net.listeners import bound_port, open_tcp_listeners
from dnslb.net.tls import TlsFiles, TlsListener, client_context, server_context
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S

DISCONNECTED_MESSAGE = (
    "the server disconnected without responding; it may have rejected our certificate"
)


class UpstreamFactory:
    def __init__(self, directory: Path) -> None:
        self.authority = Authority(directory / "ca")
        self.untrusted_authority = Authority(directory / "stranger")
        self.server_files = self.authority.issue("127.0.0.1", name="server")
        self.agent_files = self.authority.issue(common_name="fra-1")
        self.upstreams: list[UpstreamClient] = []

    def make_upstream(
        self, url: str, tls_files: TlsFiles | None = None, *, timeout_s: float = WAIT_TIMEOUT_S
    ) -> UpstreamClient:
        tls_context = client_context(tls_files or self.agent_files)
        upstream = UpstreamClient(url, "fra-1", lambda: tls_context, timeout_s=timeout_s)
        self.upstreams.append(upstream)
        return upstream

    async def aclose(self) -> None:
        for upstream in self.upstreams:
            await upstream.aclose()


async def start_tls_server(
    nursery: trio.Nursery,
    tls_files: TlsFiles,
    handler: Callable[[trio.SSLStream[trio.SocketStream], int], Awaitable[None]],
    max_tls_version: ssl.TLSVersion | None = None,
) -> str:
    """Run a TLS server that requests a client certificate; each stream goes to ``handler``."""
    context = server_context(tls_files)
    if max_tls_version is not None:
        context.maximum_version = max_tls_version
    (listener,) = await open_tcp_listeners(0)
    connection_indexes = iter(range(1000))

    async def serve_connection(stream: trio.SSLStream[trio.SocketStream]) -> None:
        async with stream:
            try:
                await stream.do_handshake()
                await handler(stream, next(connection_indexes))
            except trio.BrokenResourceError:
                pass

    nursery.start_soon(
        trio.serve_listeners, serve_connection, [TlsListener(listener, lambda: context)]
    )
    return f"https://127.0.0.1:{bound_port(listener)}/"


async def expect_fetch_failure(upstream: UpstreamClient) -> tuple[str, bool]:
    """Return the error message without the URL, and whether the upstream was reached."""
    with pytest.raises(UpstreamError) as exc_info:
        await upstream.fetch_monitors()
    message = str(exc_info.value)
    assert message.isprintable()
    assert message.startswith(f"{upstream.url}: ")
    return message.removeprefix(f"{upstream.url}: "), exc_info.value.was_reached
