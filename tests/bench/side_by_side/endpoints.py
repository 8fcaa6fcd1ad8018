"""Web servers that fail in three ways, and recover."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.bench.side_by_side.network import OwnNetwork

KILLED, CLOSED, SILENT = "killed process", "closed listener", "silent host"
_PROGRAM = Path(__file__).with_name("web_server.py")


class Server:
    """A process that serves all of these addresses once it is opened."""

    def __init__(self, port: int, addresses: Sequence[str]) -> None:
        command = [sys.executable, "-I", "-S", str(_PROGRAM), str(port), *addresses]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)

    def tell(self, command: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{command}\n".encode())
        self.process.stdin.flush()

    def kill(self) -> None:
        self.process.kill()

    def end(self) -> None:
        self.process.kill()
        self.process.communicate()


class Endpoint:
    """One address that fails in the way that ``kind`` names."""

    def __init__(self, address: str, port: int, kind: str, network: OwnNetwork | None) -> None:
        self.address = address
        self.kind = kind
        self._network = network
        self._is_silent = False
        self._server = Server(port, [address])
        # Starting Python takes longer than the fastest failover, so it is done beforehand.
        self._successor = Server(port, [address]) if kind == KILLED else None

    def open(self) -> None:
        self._server.tell("open")

    def die(self) -> float:
        """Make the change, and return the monotonic time at which it began."""
        at = time.monotonic()
        if self.kind == KILLED:
            self._server.kill()
        elif self.kind == CLOSED:
            self._server.tell("close")
        else:
            assert self._network is not None
            self._network.silence(self.address)
            self._is_silent = True
        return at

    def recover(self) -> float:
        """Make the change, and return the monotonic time at which it began."""
        at = time.monotonic()
        if self.kind == SILENT:
            self._speak()
        else:
            (self._successor or self._server).tell("open")
        return at

    def _speak(self) -> None:
        if self._network is not None and self._is_silent:
            self._network.restore(self.address)
            self._is_silent = False

    def end(self) -> None:
        """Clean up, because the next round uses the same addresses."""
        self._speak()
        for server in filter(None, (self._server, self._successor)):
            server.end()
