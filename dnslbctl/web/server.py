"""Serves the latest page with waitress. A request only reads bytes that are already rendered."""

import errno
import gzip
import logging
import os
import socket
from collections.abc import Iterable
from functools import partial
from io import BytesIO
from ipaddress import ip_address
from threading import Thread
from typing import Any, NamedTuple
from wsgiref.types import StartResponse, WSGIEnvironment

from waitress import wasyncore
from waitress.server import TcpWSGIServer, create_server

from dnslb.api.host_port import split_host_port
from dnslbctl.errors import Failed
from dnslbctl.web.html.document import CONTENT_SECURITY_POLICY
from dnslbctl.web.options import ServerOptions

CONNECTIONS_MAX = 500
IDLE_CONNECTION_S = 30
REQUEST_BODY_BYTES_MAX = 1024
_COMPRESSION_LEVEL = 4
_HEADERS = (
    ("Cache-Control", "no-store"),
    ("Content-Security-Policy", CONTENT_SECURITY_POLICY),
    ("Referrer-Policy", "no-referrer"),
    ("X-Content-Type-Options", "nosniff"),
)


class _Page(NamedTuple):
    plain: bytes
    compressed: bytes


class PageServer:
    """Listens from its creation, and responds once the first page is published.

    Raises `Failed` if it cannot listen.
    """

    def __init__(self, options: ServerOptions) -> None:
        self._host_names = options.host_names | {"localhost"}
        self._page: _Page | None = None
        listener = _listen(options.address, options.port)
        self.url = f"http://{_host_and_port(options.address, listener.getsockname()[1])}/"
        # Waitress warns whenever more requests arrive at once than it has threads.
        logging.getLogger("waitress.queue").setLevel(logging.ERROR)
        self._channels: dict[int, Any] = {}
        server = create_server(
            self._respond,
            map=self._channels,
            sockets=[listener],
            ident="dnslbctl",
            asyncore_use_poll=True,
            connection_limit=CONNECTIONS_MAX,
            channel_timeout=IDLE_CONNECTION_S,
            max_request_body_size=REQUEST_BODY_BYTES_MAX,
        )
        assert isinstance(server, TcpWSGIServer)
        self._server = server
        self._thread = Thread(target=server.run, name="waitress", daemon=True)

    def publish(self, html: str) -> None:
        plain = html.encode()
        self._page = _Page(plain, gzip.compress(plain, _COMPRESSION_LEVEL))
        if not self._thread.is_alive():
            self._thread.start()

    def close(self) -> None:
        self._server.task_dispatcher.shutdown()
        close_sockets = partial(wasyncore.close_all, self._channels)
        if self._thread.is_alive():
            # Only its own thread may close them. The stubs have the wrong type for the trigger.
            self._server.trigger.pull_trigger(close_sockets)  # type: ignore[attr-defined]
            self._thread.join()
        else:
            close_sockets()

    def _respond(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        def send(
            status: str, media_type: str, body: bytes, *more: tuple[str, str]
        ) -> Iterable[bytes]:
            content = ("Content-Type", f"{media_type}; charset=utf-8")
            start_response(status, [content, ("Content-Length", str(len(body))), *_HEADERS, *more])
            if environ["REQUEST_METHOD"] == "HEAD":
                return ()
            # Waitress would copy plain bytes for each visitor, but it only reads from a file.
            file: Iterable[bytes] = environ["wsgi.file_wrapper"](BytesIO(body))
            return file

        if not self._is_allowed_host(environ.get("HTTP_HOST", "")):
            advice = b"Unknown host name. To allow it, start dnslbctl web with --host NAME.\n"
            return send("421 Misdirected Request", "text/plain", advice)
        if environ["REQUEST_METHOD"] not in ("GET", "HEAD"):
            allow = ("Allow", "GET, HEAD")
            return send("405 Method Not Allowed", "text/plain", b"The page is read-only.\n", allow)
        if environ["PATH_INFO"] != "/":
            return send("404 Not Found", "text/plain", b"Not found. The page is at /.\n")
        assert self._page is not None
        if "gzip" in environ.get("HTTP_ACCEPT_ENCODING", ""):
            return send("200 OK", "text/html", self._page.compressed, ("Content-Encoding", "gzip"))
        return send("200 OK", "text/html", self._page.plain)

    def _is_allowed_host(self, header: str) -> bool:
        """Refuse other names, through which any website could read the page (DNS rebinding)."""
        host, _ = split_host_port(header)
        try:
            ip_address(host)
        except ValueError:
            return host.casefold().removesuffix(".") in self._host_names
        return True


def _host_and_port(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def _listen(address: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        return socket.create_server((address, port), family=family, dualstack_ipv6=address == "::")
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
        other = "address" if error.errno == errno.EADDRNOTAVAIL else "port"
        raise Failed(
            f"cannot listen on {_host_and_port(address, port)}: {reason}; choose another {other} "
            "with --listen"
        ) from error
