"""Sends the PROXY protocol header, which servers behind a TCP proxy expect before any other data.

The format is specified in https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt.
"""

import contextlib
import socket

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import tcp

V2_LOCAL_HEADER = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"
"""A version 2 header with the command LOCAL, which is meant for health checks."""


async def connect(monitor: Monitor, port: int | None = None) -> socket.socket:
    """Connect to the monitor's address, and send the PROXY header if the monitor has that option.

    ``port`` replaces the monitor's port. The caller must close the socket. Raises `CheckFailed`.
    """
    sock = await tcp.connect(monitor.host, port or monitor.port)
    send_header(sock, monitor)
    return sock


def send_header(sock: socket.socket, monitor: Monitor) -> None:
    """Send the monitor's PROXY header, if any, on a new connection, whose send buffer is empty."""
    if not monitor.proxy_protocol:
        return
    # If the server has already reset the connection, the check's next read reports that.
    with contextlib.suppress(OSError):
        sock.send(V2_LOCAL_HEADER if monitor.proxy_protocol == "v2" else _build_v1_header(sock))


def _build_v1_header(sock: socket.socket) -> bytes:
    """Return a version 1 header with the connection's addresses; Postfix rejects ``UNKNOWN``."""
    family = "TCP6" if sock.family == socket.AF_INET6 else "TCP4"
    local_address = sock.getsockname()
    peer = sock.getpeername()
    return f"PROXY {family} {local_address[0]} {peer[0]} {local_address[1]} {peer[1]}\r\n".encode()
