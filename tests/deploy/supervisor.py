"""A fake systemd that provides a NOTIFY_SOCKET and records its notifications.

It reads continuously, as systemd does, because Linux queues only ten messages.
"""

import socket
import threading
from pathlib import Path


class FakeSupervisor:
    """The supervisor of one process. ``messages`` has each message so far, with its lines as
    a mapping.
    """

    def __init__(self, directory: Path, name: str) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        path = directory / name
        self._socket.bind(str(path))
        path.chmod(0o666)
        self.messages: list[dict[str, str]] = []
        self._listener_thread = threading.Thread(target=self._listen)
        self._listener_thread.start()

    def close(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._listener_thread.join()
        self._socket.close()

    def _listen(self) -> None:
        while message := self._socket.recv(8192).decode():
            pairs = (line.partition("=") for line in message.splitlines())
            self.messages.append({key: value for key, _, value in pairs})

    def values_of(self, key: str) -> list[str]:
        return [message[key] for message in self.messages if key in message]
