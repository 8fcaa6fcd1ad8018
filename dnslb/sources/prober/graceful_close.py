"""Closes health check connections gracefully, so that servers do not log an error per check.

A check is decided by the status line, while the rest of the response may still be in transit.
Closing at once would make the server's remaining writes fail.
"""

import math
import select
import socket
from dataclasses import dataclass

from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.tcp import close_gracefully

DRAINING_MAX = 100
"""The limit on connections being drained; more are closed at once.

Draining usually takes < 1 ms.
"""
BYTES_MAX = 64 * 1024
DRAIN_S_MAX = 0.25
PORTS_RATE = 50.0
"""The maximum number of connections per second that may enter TIME_WAIT, which lasts a minute.

Linux tracks 4,096 such connections on a machine with 1 GB of memory (tcp_max_tw_buckets).
"""


@dataclass(slots=True)
class _DrainingConnection:
    """A connection whose remaining response is being read and discarded before it is closed."""

    sock: socket.socket
    deadline: float
    bytes_left: int = BYTES_MAX

    def try_drain(self) -> bool:
        """Discard the available data; return whether the connection can be closed now."""
        try:
            while data := self.sock.recv(self.bytes_left):
                self.bytes_left -= len(data)
                if self.bytes_left == 0:
                    break
        except BlockingIOError:
            return False
        except OSError:
            pass  # The server has reset the connection.
        return True


class GracefulCloser:
    """Drains and closes the connections of finished checks.

    The sockets are registered in ``epoll``; the caller passes their events to `handle_readable`.
    """

    def __init__(self, epoll: select.epoll) -> None:
        self._epoll = epoll
        self._conns_by_fd: dict[int, _DrainingConnection] = {}
        self._next_time_wait_mono = -math.inf

    def close_now(self, sock: socket.socket) -> None:
        """Close a connection with FIN immediately, when the server will send no more data."""
        now = mono_s()
        if allow_time_wait := self._next_time_wait_mono <= now:
            self._next_time_wait_mono = max(self._next_time_wait_mono, now - 1.0) + 1 / PORTS_RATE
        close_gracefully(sock, allow_time_wait=allow_time_wait)

    def drain_and_close(self, sock: socket.socket) -> None:
        """Drain a connection, and close it when the server does or after `DRAIN_S_MAX`."""
        connection = _DrainingConnection(sock, mono_s() + DRAIN_S_MAX)
        if len(self._conns_by_fd) >= DRAINING_MAX or self._epoll.closed or connection.try_drain():
            sock.close()
            return
        try:
            self._epoll.register(sock.fileno(), select.EPOLLIN)
        # Registering fails if the kernel is out of memory or epoll watches; see epoll_ctl(2).
        except OSError:
            sock.close()
            return
        self._conns_by_fd[sock.fileno()] = connection

    def handle_readable(self, fd: int) -> bool:
        """Handle a readable socket; return whether it is one of those being drained."""
        if (connection := self._conns_by_fd.get(fd)) is None:
            return False
        if connection.try_drain():
            self._close_connection(fd, connection)
        return True

    @property
    def next_deadline_mono(self) -> float:
        """The monotonic time at which `close_expired` must next be called."""
        return next((connection.deadline for connection in self._conns_by_fd.values()), math.inf)

    def close_expired(self) -> None:
        """Close the connections whose drain time has run out."""
        while self._conns_by_fd and self.next_deadline_mono <= mono_s():
            self._close_connection(*next(iter(self._conns_by_fd.items())))

    def close(self) -> None:
        """Close all connections that are being drained."""
        for fd, connection in tuple(self._conns_by_fd.items()):
            self._close_connection(fd, connection)

    def _close_connection(self, fd: int, connection: _DrainingConnection) -> None:
        del self._conns_by_fd[fd]
        self._epoll.unregister(fd)
        connection.sock.close()
