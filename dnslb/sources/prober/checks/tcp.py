"""The ``tcp`` check, which opens and closes a connection. HTTP checks also connect through here.

Connecting has three steps (`start_connect`, wait until writable, `finish_connect`), so that
`check_runner` can wait for thousands of sockets at once. A successful check ends with
`close_gracefully`. All other sockets are closed with a reset, which leaves no state behind at
either end.
"""

import errno
import socket
import struct

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import (
    PASS_RESULT,
    CheckFailed,
    CheckResult,
    delayed_error_result,
    immediate_error_result,
)

# A `struct linger` with a zero timeout, which makes close() send a reset; see socket(7).
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_FIN_ON_CLOSE = struct.pack("ii", 0, 0)
_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
# These errors mean that the connection was established and then reset; a refusal is ECONNREFUSED.
# They count as success, because whether we see the reset first is a race.
_RESET_ERRNOS = frozenset({errno.ECONNRESET, errno.EPIPE})
_UNPRIVILEGED_PORT_MIN = 1024


def start_connect(host: str, port: int, *, is_half_open: bool = False) -> socket.socket:
    """Start a non-blocking connection to the IP address ``host``, and return the socket.

    Call `finish_connect` once it is writable, and then close it. Raises `CheckFailed`.

    With ``is_half_open``, Linux delays the last ACK of the TCP handshake by up to 200 ms. If the
    socket is closed before that, the server's application never sees the connection.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        sock = socket.socket(family, _STREAM)
    except OSError as error:
        raise CheckFailed(immediate_error_result(error.errno or 0)) from error
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        if is_half_open:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        error_code = sock.connect_ex((host, port))
    except OSError as error:
        sock.close()
        raise CheckFailed(immediate_error_result(error.errno or 0)) from error
    if error_code not in (0, errno.EINPROGRESS):
        sock.close()
        raise CheckFailed(immediate_error_result(error_code))
    return sock


def finish_connect(sock: socket.socket, port: int) -> CheckResult:
    """Return the result of a connection attempt whose socket has become writable."""
    error_code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if error_code and error_code not in _RESET_ERRNOS:
        return delayed_error_result(error_code)
    if port >= _UNPRIVILEGED_PORT_MIN and _is_self_connected(sock, port):
        return delayed_error_result(errno.ECONNREFUSED)
    return PASS_RESULT


def _is_self_connected(sock: socket.socket, port: int) -> bool:
    """Return whether the socket has connected to itself (simultaneous open, RFC 9293 3.5).

    This happens if a local endpoint is down and the kernel picks its port as our source port.
    """
    try:
        local_address = sock.getsockname()
        return bool(local_address[1] == port and local_address == sock.getpeername())
    except OSError:
        return False


def enable_keepalive(sock: socket.socket) -> None:
    """Make the kernel notice within seconds if the server's host goes away or reboots."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1)):
        sock.setsockopt(socket.IPPROTO_TCP, option, value)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 5000)


def close_gracefully(sock: socket.socket, *, allow_time_wait: bool = True) -> None:
    """Close a socket gracefully, with FIN instead of RST.

    Many servers treat a reset as an error: PostgreSQL logs each one, and Postfix cannot identify
    the client.

    The local port then stays in TIME_WAIT for a minute. With ``allow_time_wait`` False, the kernel
    instead drops the connection once the FIN is acknowledged. Linux servers still read EOF; others
    may see a reset.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _FIN_ON_CLOSE)
    if not allow_time_wait:
        # A negative TCP_LINGER2 makes Linux drop the connection once the FIN is acknowledged; see
        # tcp_rcv_state_process() in the kernel.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_LINGER2, -1)
    sock.close()


async def connect(host: str, port: int, *, is_half_open: bool = False) -> socket.socket:
    """Connect and return the socket, which the caller must close. Raises `CheckFailed`."""
    sock = start_connect(host, port, is_half_open=is_half_open)
    try:
        await trio.lowlevel.wait_writable(sock)
        result = finish_connect(sock, port)
        if not result.healthy:
            raise CheckFailed(result)
    except BaseException:
        sock.close()
        raise
    return sock


async def check_tcp(monitor: Monitor) -> CheckResult:
    """Check whether the endpoint accepts a connection. The caller enforces the timeout."""
    try:
        sock = await connect(monitor.host, monitor.port)
    except CheckFailed as failure:
        return failure.result
    close_gracefully(sock)
    return PASS_RESULT
