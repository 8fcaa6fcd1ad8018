"""What a running check needs from the prober: pacing, connections and CPU time."""

import socket
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from typing import Protocol

type Pace = Callable[[], Awaitable[None]]
"""Waits until the server may get another request that is not part of a scheduled check."""


async def unpaced() -> None:
    """The `Pace` for a server that needs none."""


class CheckServices(Protocol):
    """The services that the prober offers to an HTTP check.

    It takes over connections, paces requests, limits TLS handshakes and runs regular expressions.
    """

    @property
    def reads_to_end(self) -> bool:
        """Whether the check waits for the end of a healthy response; see `variants.whole_body`."""

    def waiting_for_body(self) -> AbstractContextManager[None]:
        """Keep that wait out of the check's timeout and response time."""

    async def pace(self, *, is_redirect: bool) -> None:
        """Wait until the server may get another request; see `RequestBudget` and `RequestPacer`."""

    def begin(self, port: int) -> bool:
        """Tell the prober that a request to ``port`` is starting; return whether to ask for a
        keep-alive connection.
        """

    def connected(self) -> None:
        """Report that the endpoint has accepted the current request's connection."""

    def keep(self, sock: socket.socket) -> None:
        """Take over the last request's socket, to keep it open as an idle connection."""

    def dismiss(self, sock: socket.socket) -> None:
        """Take over a socket, to close it once the rest of the response has arrived."""

    async def wait_for_server(self, port: int) -> None:
        """Wait until the concurrency limit allows another TLS handshake."""

    async def wait_turn(self) -> None:
        """Wait for a turn to do CPU-intensive work, such as verifying a certificate."""

    async def search(self, expression: str, body: bytes) -> bool | None:
        """Return whether ``expression`` matches in ``body``; None if the search times out."""
