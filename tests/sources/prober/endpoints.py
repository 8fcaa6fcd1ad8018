"""Endpoints on loopback with scripted responses, for tests of the checks."""

import contextlib
import functools
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

import trio
import trustme

type Serve = Callable[[trio.abc.Stream], Awaitable[None]]


@contextlib.asynccontextmanager
async def run_endpoint(
    serve: Serve, ssl_context: ssl.SSLContext | None = None
) -> AsyncIterator[int]:
    """The port of an endpoint that treats each connection with ``serve``."""

    async def handle_connection(stream: trio.SocketStream) -> None:
        with contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async with stream:
                if ssl_context is None:
                    await serve(stream)
                else:
                    await serve(trio.SSLStream(stream, ssl_context, server_side=True))

    async with trio.open_nursery() as nursery:
        serve_tcp = functools.partial(trio.serve_tcp, handle_connection, 0, host="127.0.0.1")
        listeners: list[trio.SocketListener] = await nursery.start(serve_tcp)
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


def make_server_tls_context(certificate: trustme.LeafCert) -> ssl.SSLContext:
    """Return a server context with this certificate."""
    ssl_context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    certificate.configure_cert(ssl_context)
    return ssl_context


def make_responder(
    *chunks: bytes, requests: list[bytes] | None = None, should_close: bool = False
) -> Serve:
    """Read a request, write the pieces, then close (``should_close``) or wait for the client to."""

    async def serve(stream: trio.abc.Stream) -> None:
        request = b""
        while b"\r\n\r\n" not in request:
            received_bytes = await stream.receive_some(4096)
            if not received_bytes:
                return
            request += bytes(received_bytes)
        if requests is not None:
            requests.append(request)
        for chunk in chunks:
            await stream.send_all(chunk)
        if not should_close:
            await stream.receive_some(1)

    return serve


async def hang_up(stream: trio.abc.Stream) -> None:
    """Reads a request and closes."""
    await stream.receive_some(4096)


async def hang(stream: trio.abc.Stream) -> None:
    """Read the request, and never respond."""
    while await stream.receive_some(4096):
        pass


@contextlib.contextmanager
def listening_port() -> Iterator[int]:
    """Provide a port whose connections only the kernel accepts, so that no descriptor is opened."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        yield listener.getsockname()[1]


@contextlib.contextmanager
def refusing_port() -> Iterator[int]:
    """Provide a reserved port that refuses connections."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock.getsockname()[1]


@contextlib.contextmanager
def timeout_port() -> Iterator[int]:
    """Provide a port on which connections time out: its backlog is full, so Linux drops
    new ones.
    """
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        for _ in range(4):
            filler_socket = stack.enter_context(socket.socket())
            filler_socket.setblocking(False)
            filler_socket.connect_ex(listener.getsockname())
        yield listener.getsockname()[1]
