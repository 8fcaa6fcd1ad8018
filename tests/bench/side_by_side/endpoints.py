"""Web servers that fail in three ways, and recover."""

import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.bench.side_by_side.network import NetworkNamespace

KILLED_PROCESS, CLOSED_LISTENER, UNREACHABLE_HOST = (
    "killed process",
    "closed listener",
    "silent host",
)
_WEB_SERVER_SCRIPT = Path(__file__).with_name("web_server.py")


class WebServerProcess:
    """A process that serves all of these addresses once it is opened."""

    def __init__(self, port: int, addresses: Sequence[str]) -> None:
        command = [sys.executable, "-I", "-S", str(_WEB_SERVER_SCRIPT), str(port), *addresses]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)

    def send_command(self, command: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{command}\n".encode())
        self.process.stdin.flush()

    def kill(self) -> None:
        self.process.kill()

    def stop(self) -> None:
        self.process.kill()
        self.process.communicate()


class Endpoint:
    """One address that fails in the way that ``failure_kind`` names."""

    def __init__(
        self, address: str, port: int, failure_kind: str, network: NetworkNamespace | None
    ) -> None:
        self.address = address
        self.failure_kind = failure_kind
        self._network = network
        self._is_blackholed = False
        self._server = WebServerProcess(port, [address])
        # Starting Python takes longer than the fastest failover, so it is done beforehand.
        self._standby_server = (
            WebServerProcess(port, [address]) if failure_kind == KILLED_PROCESS else None
        )

    def open(self) -> None:
        self._server.send_command("open")

    def fail(self) -> float:
        """Make the change, and return the monotonic time at which it began."""
        failed_at = time.monotonic()
        if self.failure_kind == KILLED_PROCESS:
            self._server.kill()
        elif self.failure_kind == CLOSED_LISTENER:
            self._server.send_command("close")
        else:
            assert self._network is not None
            self._network.blackhole(self.address)
            self._is_blackholed = True
        return failed_at

    def recover(self) -> float:
        """Make the change, and return the monotonic time at which it began."""
        recovered_at = time.monotonic()
        if self.failure_kind == UNREACHABLE_HOST:
            self._restore_network()
        else:
            (self._standby_server or self._server).send_command("open")
        return recovered_at

    def _restore_network(self) -> None:
        if self._network is not None and self._is_blackholed:
            self._network.restore(self.address)
            self._is_blackholed = False

    def clean_up(self) -> None:
        """Clean up, because the next round uses the same addresses."""
        self._restore_network()
        for server in filter(None, (self._server, self._standby_server)):
            server.stop()
