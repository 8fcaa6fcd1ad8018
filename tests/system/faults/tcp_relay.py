"""A TCP relay in threads, which gives one test its own route to a shared server on loopback."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.ports import HOST


class TcpRelay:
    """Listens at ``netns``, which may be in another network namespace. The caller closes it."""

    def __init__(self, target_port: int, netns: NetNamespace = HOST_NETNS) -> None:
        self._target_port = target_port
        with netns.inside():
            self._listener = socket.create_server((netns.address, 0))
        self.port: int = self._listener.getsockname()[1]
        self._forwarding_enabled = threading.Event()
        self._forwarding_enabled.set()
        self._sockets: list[socket.socket] = []
        self._threads: list[threading.Thread] = []
        self._accept_thread = _start_thread(self._accept_loop)

    def pause(self) -> None:
        """Keep accepting connections but forward nothing, like a server that hangs."""
        self._forwarding_enabled.clear()

    def resume(self) -> None:
        self._forwarding_enabled.set()

    def drop_all(self) -> None:
        """Drop all connections and refuse new ones, like a server that has stopped."""
        _shut_down_socket(self._listener)
        self._accept_thread.join()
        for connection in self._sockets:
            _shut_down_socket(connection)
        self.resume()

    def close(self) -> None:
        self.drop_all()
        for thread in self._threads:
            thread.join()
        for connection in (self._listener, *self._sockets):
            connection.close()

    def _accept_loop(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return  # closed
            server = socket.create_connection((HOST, self._target_port))
            self._sockets += client, server
            for source, sink in ((client, server), (server, client)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._threads.append(_start_thread(self._forward, source, sink))

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):  # a reset is passed on as the end of the connection
            while data := source.recv(65536):
                self._forwarding_enabled.wait()
                sink.sendall(data)
        _shut_down_socket(sink)


def _start_thread(target: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=target, args=arguments, daemon=True)
    thread.start()
    return thread


def _shut_down_socket(connection: socket.socket) -> None:
    with suppress(OSError):  # already disconnected
        connection.shutdown(socket.SHUT_RDWR)
