"""Web servers on many addresses of this machine, all in one thread."""

import contextlib
import selectors
import socket
import threading
from collections.abc import Iterable

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


class WebServers:
    """Web servers that keep connections open.

    A request that contains the bytes ``ignored_marker`` gets no response, as if that one client had
    lost its route to all servers.
    """

    def __init__(self, port: int, addresses: Iterable[str]) -> None:
        self.port = port
        self.ignored_marker = b""
        self._selector = selectors.DefaultSelector()
        self._sockets_by_address: dict[str, set[socket.socket]] = {}
        self._lock = threading.Lock()
        for address in addresses:
            self.open(address)
        threading.Thread(target=self._serve, daemon=True).start()

    def open(self, address: str) -> None:
        listener = socket.create_server((address, self.port), backlog=64)
        listener.setblocking(False)
        with self._lock:
            self._sockets_by_address[address] = {listener}
            self._selector.register(listener, selectors.EVENT_READ, address)

    def close(self, *addresses: str) -> None:
        """Close the listener and all connections at once, as a process's exit does."""
        with self._lock:
            for address in addresses:
                for sock in self._sockets_by_address.pop(address, ()):
                    self._drop_socket(sock)

    def reopen(self, addresses: Iterable[str]) -> None:
        """Reopen those that are closed."""
        for address in addresses:
            if address not in self._sockets_by_address:
                self.open(address)

    def _drop_socket(self, sock: socket.socket) -> None:
        self._selector.unregister(sock)
        sock.close()

    def _serve(self) -> None:
        while True:
            events = self._selector.select(0.1)
            with self._lock:
                for key, _ in events:
                    sock, address = key.fileobj, key.data
                    assert isinstance(sock, socket.socket)
                    if sock in self._sockets_by_address.get(address, ()):
                        with contextlib.suppress(OSError):
                            self._handle_readable(sock, address)

    def _handle_readable(self, sock: socket.socket, address: str) -> None:
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            connection, _ = sock.accept()
            connection.setblocking(False)
            self._sockets_by_address[address].add(connection)
            self._selector.register(connection, selectors.EVENT_READ, address)
            return
        try:
            request = sock.recv(65536)
            if self.ignored_marker and self.ignored_marker in request:
                request = b""
            if request:
                sock.sendall(OK_RESPONSE)
        except OSError:
            request = b""
        if not request:
            self._sockets_by_address[address].discard(sock)
            self._drop_socket(sock)
