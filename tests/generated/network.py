"""An in-memory network behind trio's socket factory, so that nothing reaches a real socket."""

import errno
import math
import os
import socket
import struct
from collections import deque
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, NamedTuple, Self
from weakref import WeakSet

import trio

MEMBER: ContextVar[str] = ContextVar("member", default="")
"""The member that the current task belongs to; "" for the test's own tasks."""
type Address = tuple[str, int]


class Service(NamedTuple):
    """A server that responds to each request at once, without a task of its own."""

    respond: Callable[[InMemorySocket, bytearray], bytes | None]
    """Consumes one request from the buffer and returns the response; None if it is incomplete."""
    latency_s: float = 0.002
    refuses_member: Callable[[str], bool] = lambda member: False


class InMemoryNetwork(trio.abc.SocketFactory):
    def __init__(self) -> None:
        self.services: dict[Address, Service] = {}
        self.listeners_by_address: dict[Address, InMemorySocket] = {}
        self.sockets: WeakSet[InMemorySocket] = WeakSet()
        self.killed_members: set[str] = set()
        self.isolated_members: set[str] = set()
        """The members that cannot reach the other members."""

    def socket(self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM, proto: int = 0):
        return InMemorySocket(self, family, kind, MEMBER.get())

    def listen(self, address: Address, family: int) -> trio.SocketListener:
        sock = self.listeners_by_address[address] = self.socket(family)
        sock.address = address
        return trio.SocketListener(sock)

    def kill(self, member: str) -> None:
        """End a member's connections, and discard whatever it still sends."""
        self.killed_members.add(member)
        if member not in self.isolated_members:  # Otherwise, its peers notice nothing.
            self._end_connections(lambda sock: sock.member == member)

    def isolate_member(self, member: str) -> None:
        self.isolated_members.add(member)

    def end_isolation(self, member: str) -> None:
        """End an isolation. The connections that lost data have timed out by now."""
        self._end_connections(
            lambda sock: sock.peer is not None and self.are_partitioned(sock, sock.peer)
        )
        self.isolated_members.discard(member)

    def are_partitioned(self, sock: InMemorySocket, peer: InMemorySocket) -> bool:
        return bool(
            sock.member and peer.member and {sock.member, peer.member} & self.isolated_members
        )

    def _end_connections(self, is_affected: Callable[[InMemorySocket], bool]) -> None:
        for sock in sorted(filter(is_affected, self.sockets), key=lambda sock: sock.socket_id):
            if sock.peer is not None:
                sock.peer.deliver(b"")


class InMemorySocket(trio.socket.SocketType):
    """A TCP, UDP or Unix socket. Sending never blocks."""

    family = type = proto = did_shutdown_SHUT_WR = 0  # noqa: N815 - trio's name
    _last_socket_id = 0

    def __init__(self, network: InMemoryNetwork, family: int, kind: int, member: str) -> None:
        self.network, self.family, self.type, self.member = network, family, kind, member
        InMemorySocket._last_socket_id = self.socket_id = InMemorySocket._last_socket_id + 1
        self.address: Address = ("127.0.0.1", 40000)
        self.peer: InMemorySocket | None = None
        self._service: Service | None = None
        self._request = bytearray()
        # Data, or new connections for a listener, each with its time of arrival.
        self._inbox: deque[tuple[float, Any]] = deque()
        self._readers = trio.lowlevel.ParkingLot()
        self._is_closed = False
        network.sockets.add(self)

    def deliver(self, item: object, latency_s: float = 0) -> None:
        """Queue data for `recv`; b"" ends the stream."""
        self._inbox.append((trio.current_time() + latency_s if latency_s else -math.inf, item))
        self._readers.unpark_all()

    async def connect(self, address: Any) -> None:
        await trio.lowlevel.checkpoint()
        network, address = self.network, tuple(address[:2])
        self._service, listener = (
            network.services.get(address),
            network.listeners_by_address.get(address),
        )
        if self._service is not None and not self._service.refuses_member(self.member):
            return
        if (
            listener is None
            or listener._is_closed
            or {listener.member, self.member} & network.killed_members
        ):
            raise OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        if network.are_partitioned(self, listener):
            await trio.sleep_forever()
        self.peer = InMemorySocket(network, listener.family, self.type, listener.member)
        self.peer.peer = self
        listener.deliver(self.peer)

    async def send(self, data: Any) -> int:
        await trio.lowlevel.checkpoint_if_cancelled()
        self._require_open()
        if self.member in self.network.killed_members:
            pass
        elif self._service is not None:
            self._request += data
            while (
                self._request and (reply := self._service.respond(self, self._request)) is not None
            ):
                if reply:
                    self.deliver(reply, self._service.latency_s)
        elif not self.network.are_partitioned(self, self.peer):
            self.peer.deliver(bytes(data))
        await trio.lowlevel.cancel_shielded_checkpoint()
        return len(data)

    async def _peek_next_item(self) -> Any:
        if self._inbox:
            await trio.lowlevel.checkpoint()
        while not self._inbox and not self._is_closed:
            await self._readers.park()
        if self._inbox and not self.is_readable():
            await trio.sleep_until(self._inbox[0][0])
        self._require_open()
        return self._inbox[0][1]

    async def recv(self, size: int, flags: int = 0) -> bytes:
        data = await self._peek_next_item()
        if data and not flags & socket.MSG_PEEK:
            self._inbox.popleft()
            if data[size:]:
                self._inbox.appendleft((-math.inf, data[size:]))
        return data[:size]

    async def accept(self) -> tuple[InMemorySocket, Address]:
        sock = await self._peek_next_item()
        self._inbox.popleft()
        return sock, sock.address

    def is_readable(self) -> bool:
        return bool(self._inbox) and self._inbox[0][0] <= trio.current_time()

    def _require_open(self) -> None:
        if self._is_closed:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))

    def shutdown(self, how: int) -> None:
        self.did_shutdown_SHUT_WR = True
        if self.peer is not None and not self.network.are_partitioned(self, self.peer):
            self.peer.deliver(b"")

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self.shutdown(socket.SHUT_RDWR)
            self.did_shutdown_SHUT_WR = False
            self._readers.unpark_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def fileno(self) -> int:
        return -1 if self._is_closed else self.socket_id

    def getsockname(self) -> Address:
        return self.address

    getpeername = getsockname

    def setsockopt(self, *_: object) -> None:
        """Ignore the option."""

    def getsockopt(self, level: int, option: int, size: int = 0) -> int | bytes:
        return struct.pack("3i", 1, os.getuid(), os.getgid()) if option == socket.SO_PEERCRED else 1
