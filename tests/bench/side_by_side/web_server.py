"""A web server for measurements that returns 200 and keeps the connection open.

Run as a separate process: ``web_server.py PORT ADDRESS...``. It starts listening when it reads
"open" on standard input. After "close" it refuses new connections, but keeps existing ones. It
exits when standard input is closed.
"""

import contextlib
import os
import selectors
import socket
import sys

KEEPALIVE_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CLOSE_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


class WebServer:
    def __init__(self, port: int, addresses: list[str]) -> None:
        self.port = port
        self.addresses = addresses
        self.listeners: list[socket.socket] = []
        self.selector = selectors.DefaultSelector()

    def open_listeners(self) -> None:
        for address in self.addresses:
            listener = socket.create_server((address, self.port), backlog=128)
            listener.setblocking(False)
            self.selector.register(listener, selectors.EVENT_READ, self.accept)
            self.listeners.append(listener)

    def close_listeners(self) -> None:
        for listener in self.listeners:
            self.close_socket(listener)
        self.listeners.clear()

    def close_socket(self, sock: socket.socket) -> None:
        self.selector.unregister(sock)
        sock.close()

    def accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):  # The client may be gone already.
            connection, _ = listener.accept()
            connection.setblocking(False)
            self.selector.register(connection, selectors.EVENT_READ, self.respond)

    def respond(self, connection: socket.socket) -> None:
        try:
            request = connection.recv(65536).lower()
            if request and not request.endswith(b"\r\n\r\n"):
                return
            should_close = b"http/1.0\r\n" in request or b"connection: close\r\n" in request
            if request:
                connection.sendall(CLOSE_RESPONSE if should_close else KEEPALIVE_RESPONSE)
        except OSError:
            should_close = True
        if should_close or not request:
            self.close_socket(connection)

    def serve(self) -> None:
        self.selector.register(sys.stdin, selectors.EVENT_READ)
        while True:
            for key, _ in self.selector.select():
                if key.fileobj is sys.stdin:
                    commands = os.read(sys.stdin.fileno(), 4096).split()
                    for command in commands:
                        {b"open": self.open_listeners, b"close": self.close_listeners}[command]()
                    if not commands:
                        return
                elif key.fileobj.fileno() != -1:  # Not closed by an event of the same turn.
                    key.data(key.fileobj)


if __name__ == "__main__":
    WebServer(int(sys.argv[1]), sys.argv[2:]).serve()
