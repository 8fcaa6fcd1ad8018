"""The HTTP servers of the control API: one on the control socket and one for remote clients.

The socket's file mode determines who may connect (`dnslb.net.listeners.open_unix_listener`).
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from dnslb.api.codec import REQUEST_BYTES_MAX
from dnslb.control.access_policy import AccessPolicy
from dnslb.control.handlers import WATCHERS_MAX, ControlHandlers
from dnslb.control.request_parsing import TIMEOUT_S_MAX
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import HttpLimits, OnRefused

LIMITS = HttpLimits(
    header_bytes_max=16 * 1024,
    body_bytes_max=REQUEST_BYTES_MAX,
    bodies_bytes_max=4 * 1024 * 1024,
    connections_max=4 * WATCHERS_MAX,
    connections_per_peer_max=3 * WATCHERS_MAX,
    body_s=10.0,
    handler_s=TIMEOUT_S_MAX + 10.0,
    send_s=30.0,
)


class ControlServer(HttpServer):
    """Serves the control API on the control socket. An instance can be run only once.

    `make_remote_server` serves the same `handlers` over the network.
    """

    def __init__(
        self,
        handlers: ControlHandlers,
        *,
        on_error: Callable[[Exception], None],
        on_refused: OnRefused = lambda kind, peer, sentence: None,
    ) -> None:
        self.handlers = handlers
        super().__init__(self.handlers, limits=LIMITS, on_error=on_error, on_refused=on_refused)


REMOTE_LIMITS = replace(
    LIMITS,
    # Cap remote connections below the limit on watch streams, so that some streams always remain
    # for local consoles.
    connections_max=WATCHERS_MAX * 3 // 4,
    connections_per_peer_max=WATCHERS_MAX // 2,
    bodies_bytes_max=1024 * 1024,
    idle_s=30.0,
)


def make_remote_server(
    handlers: ControlHandlers,
    access_policy: AccessPolicy,
    *,
    on_error: Callable[[Exception], None],
    on_refused: OnRefused = lambda kind, peer, sentence: None,
) -> HttpServer:
    """Return a server that offers the control API to authorized remote clients.

    It has its own limits, so that remote clients cannot exhaust those of the control socket. A
    shared port passes connections to its ``serve_stream``; the caller must call ``shutdown``.
    """
    handler = partial(handlers, access_policy=access_policy)
    return HttpServer(handler, limits=REMOTE_LIMITS, on_error=on_error, on_refused=on_refused)
