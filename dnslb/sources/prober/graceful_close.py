"""How connections end, so that no server logs an error for each check.

The rest of an answer may still be under way after its status has decided. If the connection were
closed at once, the server could not write that rest.
"""

from __future__ import annotations

import math
import select
import socket
from dataclasses import dataclass

from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.tcp import close_in_order

COUNT_MAX = 100
"""Beyond that, connections are closed at once. A server usually needs less than a millisecond."""
BYTES_MAX = 64 * 1024
PATIENCE_S = 0.25
PORTS_RATE = 50.0
"""A second: so many connections may leave their local port occupied for a minute. Linux remembers
4,096 of them on a machine with 1 GB of memory (tcp_max_tw_buckets)."""


@dataclass(slots=True)
class _Farewell:
    sock: socket.socket
    ends_at: float
    bytes_left: int = BYTES_MAX

    def is_over(self) -> bool:
        """Reads what has arrived; whether there is no more to wait for."""
        try:
            while data := self.sock.recv(self.bytes_left):
                self.bytes_left -= len(data)
                if self.bytes_left == 0:
                    break
        except BlockingIOError:
            return False
        except OSError:
            pass  # the server has reset it
        return True


class Farewells:
    """``epoll``: the set in which they are watched; `look` takes its events."""

    def __init__(self, epoll: select.epoll) -> None:
        self._epoll = epoll
        self._by_fd: dict[int, _Farewell] = {}
        self._port_at = -math.inf

    def close_in_order(self, sock: socket.socket) -> None:
        """At once: the server has nothing more to say."""
        now = mono_s()
        if leaves_port := self._port_at <= now:
            self._port_at = max(self._port_at, now - 1.0) + 1 / PORTS_RATE
        close_in_order(sock, leaves_port=leaves_port)

    def take(self, sock: socket.socket) -> None:
        """Closes it when the server has, or soon."""
        farewell = _Farewell(sock, mono_s() + PATIENCE_S)
        if len(self._by_fd) >= COUNT_MAX or self._epoll.closed or farewell.is_over():
            sock.close()
            return
        try:
            self._epoll.register(sock.fileno(), select.EPOLLIN)
        except OSError:  # no memory, or too many watched already: epoll_ctl(2)
            sock.close()
            return
        self._by_fd[sock.fileno()] = farewell

    def look(self, fd: int) -> bool:
        """Something arrived; whether on one of these."""
        if (farewell := self._by_fd.get(fd)) is None:
            return False
        if farewell.is_over():
            self._end(fd, farewell)
        return True

    @property
    def due_at(self) -> float:
        """When `expire` has something to do."""
        return next((farewell.ends_at for farewell in self._by_fd.values()), math.inf)

    def expire(self) -> None:
        """Closes those that have waited long enough."""
        while self._by_fd and self.due_at <= mono_s():
            self._end(*next(iter(self._by_fd.items())))

    def close(self) -> None:
        """Closes all of them."""
        for fd, farewell in tuple(self._by_fd.items()):
            self._end(fd, farewell)

    def _end(self, fd: int, farewell: _Farewell) -> None:
        del self._by_fd[fd]
        self._epoll.unregister(fd)
        farewell.sock.close()
