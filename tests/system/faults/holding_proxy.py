"""A TCP proxy for a DNS server that can delay one update, or block all messages.

Every byte eventually reaches the real server. The proxy runs in threads, because the daemon and the
server are separate processes.
"""

import socket
import threading

HOST = "127.0.0.1"
_UPDATE_OPCODE = 5


class HoldingProxy:
    """The proxy on ``port``; the caller closes it. ``message_held_event`` is set during
    a delay.
    """

    def __init__(self, upstream: tuple[str, int]) -> None:
        self._upstream = upstream
        self._listener = socket.create_server((HOST, 0))
        self.port: int = self._listener.getsockname()[1]
        self._hold_request_event = threading.Event()
        self._drops_messages = False
        self.message_held_event = threading.Event()
        self._release_event = threading.Event()
        self._release_event.set()
        threading.Thread(target=self._accept_loop, daemon=True).start()

    def hold_next_update(self) -> None:
        """The next update that changes something is held until `release`."""
        self.message_held_event.clear()
        self._release_event.clear()
        self._hold_request_event.set()

    def drop_all(self) -> None:
        """Drop every message from now on."""
        self._drops_messages = True

    def release(self) -> None:
        self._hold_request_event.clear()
        self._release_event.set()

    def close(self) -> None:
        self.release()
        # Closing alone would leave the thread in `accept`.
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept_loop(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            try:
                server = socket.create_connection(self._upstream)
            except OSError:
                client.close()
                continue
            for forward, sockets in (
                (self._forward_queries, (client, server)),
                (_forward_bytes, (server, client)),
            ):
                threading.Thread(target=forward, args=sockets, daemon=True).start()

    def _forward_queries(self, client: socket.socket, server: socket.socket) -> None:
        """Forward to the server message by message (RFC 1035 4.2.2)."""
        with client, server:
            try:
                while length_prefix := _read_exactly(client, 2):
                    message = _read_exactly(client, int.from_bytes(length_prefix, "big"))
                    has_changes = (
                        message[2] >> 3 & 15 == _UPDATE_OPCODE and message[8:10] != b"\0\0"
                    )
                    if has_changes and self._hold_request_event.is_set():
                        self._hold_request_event.clear()
                        self.message_held_event.set()
                        self._release_event.wait()
                    if not self._drops_messages:
                        server.sendall(length_prefix + message)
            except OSError:
                return


def _forward_bytes(source: socket.socket, target: socket.socket) -> None:
    try:
        while data := source.recv(65_536):
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)
    except OSError:
        return


def _read_exactly(source: socket.socket, size: int) -> bytes:
    """Read this many bytes, or fewer if the peer closes the connection."""
    data = b""
    while len(data) < size and (chunk := source.recv(size - len(data))):
        data += chunk
    return data
