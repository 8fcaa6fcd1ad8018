"""The check ``tcp``: a connection is made and closed. http and https checks connect here, too.

In three steps (`begin`, wait until writable, `finish`), so that `checker` can wait for thousands at
once. A good check ends with `close_in_order`. All other sockets are closed with a reset, which
leaves nothing behind at either end.
"""

from __future__ import annotations

import errno
import socket
import struct

import trio

from dnslb.model.loadbalancer import Monitor
from dnslb.sources.prober.result import (
    SUCCESS,
    CheckFailed,
    CheckResult,
    failed_at_once,
    failed_later,
)

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # struct linger, socket(7)
_END_ON_CLOSE = struct.pack("ii", 0, 0)
_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
# Reported for a connection that was made, then reset: one that was refused says ECONNREFUSED.
# Whether the reset is seen before we look is luck, and a vote must not hang on that.
_MADE_THEN_RESET = frozenset({errno.ECONNRESET, errno.EPIPE})
_UNPRIVILEGED = 1024


def begin(host: str, port: int) -> socket.socket:
    """A socket whose connection is under way; `finish` it once it is writable, then close it.

    ``host`` is an address. Raises `CheckFailed`.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        sock = socket.socket(family, _STREAM)
    except OSError as error:
        raise CheckFailed(failed_at_once(error.errno or 0)) from error
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        code = sock.connect_ex((host, port))
    except OSError as error:
        sock.close()
        raise CheckFailed(failed_at_once(error.errno or 0)) from error
    if code not in (0, errno.EINPROGRESS):
        sock.close()
        raise CheckFailed(failed_at_once(code))
    return sock


def finish(sock: socket.socket, port: int) -> CheckResult:
    """What became of the connection of a socket that is writable now."""
    code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code and code not in _MADE_THEN_RESET:
        return failed_later(code)
    if port >= _UNPRIVILEGED and _is_own_echo(sock, port):
        return failed_later(errno.ECONNREFUSED)
    return SUCCESS


def _is_own_echo(sock: socket.socket, port: int) -> bool:
    """Whether the socket is connected to itself: for a dead endpoint on this machine, whose port
    the kernel happened to choose as ours too (simultaneous open, RFC 9293 3.5)."""
    try:
        own = sock.getsockname()
        return bool(own[1] == port and own == sock.getpeername())
    except OSError:
        return False


def close_in_order(sock: socket.socket, *, leaves_port: bool = True) -> None:
    """The server reads the end of the connection. A reset is an error to many: PostgreSQL logs each
    one, and Postfix does not learn who it was.

    The kernel keeps the local port for a minute (TIME_WAIT). Without ``leaves_port`` it forgets the
    connection when the server's kernel has confirmed the end: Linux servers read an end all the
    same, others may read a reset.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _END_ON_CLOSE)
    if not leaves_port:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_LINGER2, -1)  # tcp_rcv_state_process()
    sock.close()


async def connect(host: str, port: int) -> socket.socket:
    """A connected socket, which the caller closes. Raises `CheckFailed`."""
    sock = begin(host, port)
    try:
        await trio.lowlevel.wait_writable(sock)
        result = finish(sock, port)
        if not result.healthy:
            raise CheckFailed(result)
    except BaseException:
        sock.close()
        raise
    return sock


async def check_tcp(monitor: Monitor) -> CheckResult:
    """Whether a connection can be made; without a time-out."""
    try:
        sock = await connect(monitor.host, monitor.port)
    except CheckFailed as failure:
        return failure.result
    close_in_order(sock)
    return SUCCESS
