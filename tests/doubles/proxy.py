"""A TCP proxy that forwards, delays, stalls, returns false responses or refuses connections.

It runs in the test's trio loop. ``mode`` sets its behaviour from then on: "pass" forwards; "hold"
accepts bytes and never forwards them; "lie" responds to the next request from `BOGUS_RESPONSES` and
closes the connection; "refuse" stops listening and closes open connections.
"""

from collections.abc import Sequence
from itertools import cycle
from typing import Literal

import trio

type ProxyMode = Literal["pass", "hold", "lie", "refuse"]
HOST = "127.0.0.1"


def http_response(
    status: str, body: str, content_type: str = "text/html", *extra_headers: str
) -> bytes:
    head_lines = [
        f"HTTP/1.1 {status}",
        f"Content-Type: {content_type}",
        f"Content-Length: {len(body)}",
        *extra_headers,
    ]
    return ("\r\n".join(head_lines) + "\r\n\r\n" + body).encode()


BOGUS_RESPONSES = (
    http_response("200 OK", "<html>It works!</html>"),
    http_response("404 Not Found", "<html>nothing here</html>", "application/json"),
    http_response("200 OK", "{}", "application/json"),
    http_response("200 OK", "null", "application/json", "X-Etcd-Index: 7"),
    http_response("404 Not Found", '{"errorCode":100}', "application/json"),
    http_response("200 OK", '{"header":{}}', "application/json"),
    http_response("200 OK", '{"result":{}}\n', "application/json"),
    http_response("502 Bad Gateway", "<html>upstream</html>"),
    http_response("200 OK", '{"node":{"value":"[]"', "application/json", "X-Etcd-Index: 7"),
    http_response("302 Found", "", "text/html", "Location: http://192.0.2.1/"),
    http_response("200 OK", '{"action":"get"}', "application/json", "X-Etcd-Index: minus one"),
    b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nshort",
    b"SSH-2.0-OpenSSH_9.9\r\n",
    b"\x16\x03\x01\x00",
    b"",
)


class FaultProxy:
    """The proxy. It delays each chunk to the client by ``delay_s``."""

    def __init__(
        self, target_port: int, bogus_responses: Sequence[bytes] = BOGUS_RESPONSES
    ) -> None:
        self._target_port = target_port
        self._bogus_responses = cycle(bogus_responses)
        self._listen_scope: trio.CancelScope | None = None
        self._connection_scopes: set[trio.CancelScope] = set()
        self._mode: ProxyMode = "pass"
        self.port = 0
        self.delay_s = 0.0
        self.connection_count = 0

    @property
    def url(self) -> str:
        return f"http://{HOST}:{self.port}"

    async def set_mode(self, mode: ProxyMode) -> None:
        """Change the mode, and close the open connections unless the new mode is "hold"."""
        self._mode = mode
        if mode == "refuse" and self._listen_scope is not None:
            self._listen_scope.cancel()
            self._listen_scope = None
        elif mode != "refuse" and self._listen_scope is None:
            await self._nursery.start(self._listen)
        if mode != "hold":
            for scope in self._connection_scopes:
                scope.cancel()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            await nursery.start(self._listen)
            task_status.started()
            await trio.sleep_forever()

    async def _listen(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        listeners = await trio.open_tcp_listeners(self.port, host=HOST)
        self.port = listeners[0].socket.getsockname()[1]
        with trio.CancelScope() as self._listen_scope:
            task_status.started()
            await trio.serve_listeners(self._serve_cancellable, listeners)
        for listener in listeners:
            await listener.aclose()

    async def _serve_cancellable(self, client_stream: trio.SocketStream) -> None:
        self.connection_count += 1
        with trio.CancelScope() as scope:
            self._connection_scopes.add(scope)
            try:
                await self._serve_client(client_stream)
            except* trio.BrokenResourceError, OSError:
                pass
            finally:
                self._connection_scopes.discard(scope)

    async def _serve_client(self, client_stream: trio.SocketStream) -> None:
        if self._mode == "lie":
            await client_stream.receive_some()
            await client_stream.send_all(next(self._bogus_responses))
            return
        server_stream = await trio.open_tcp_stream(HOST, self._target_port)
        async with server_stream, trio.open_nursery() as nursery:
            nursery.start_soon(self._forward, client_stream, server_stream, 0.0)
            await self._forward(server_stream, client_stream, self.delay_s)
            nursery.cancel_scope.cancel()

    async def _forward(
        self, source: trio.SocketStream, sink: trio.SocketStream, delay_s: float
    ) -> None:
        async for chunk in source:
            if self._mode == "hold":
                await trio.sleep_forever()
            await trio.sleep(delay_s)
            await sink.send_all(chunk)
