"""Opens hundreds of unauthenticated, idle or incomplete connections to a Raft port with TLS.

They test the exhaustion of connection slots; `test_raft_hostile` tests malformed input.
"""

import contextlib
import itertools
import resource
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from dnslb.election.raft.network.handshake import PROTOCOL_MAGIC

CONNECTION_COUNT = 250
"""More connections per address than the port allows (`PendingConnectionLimits`)."""
SPARE_FDS = 200
# Of one host's many addresses; members come from the first one, too.
SOURCE_IPS = ("127.0.0.1", "127.0.0.2")
TLS_CLIENT_HELLO = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(64)
type StallStrategy = Callable[[socket.socket, int], socket.socket]


def stall_handshake(sock: socket.socket, index: int) -> socket.socket:
    """Stall in the TLS handshake, sending nothing or only part of the first message."""
    sock.sendall(TLS_CLIENT_HELLO[: index % len(TLS_CLIENT_HELLO)])
    return sock


def make_greeting_stall_strategy(cert_path: Path) -> StallStrategy:
    """Complete the handshake with a non-member's certificate, and send only part of MAGIC."""
    context = ssl.create_default_context(cafile=str(cert_path.parent / "ca.crt"))
    context.load_cert_chain(f"{cert_path}.crt", f"{cert_path}.key")

    def stall(sock: socket.socket, index: int) -> socket.socket:
        tls_socket = context.wrap_socket(sock, server_hostname="localhost")
        try:
            tls_socket.sendall(PROTOCOL_MAGIC[: 1 + index % (len(PROTOCOL_MAGIC) - 1)])
        except OSError:
            tls_socket.close()
            raise
        return tls_socket

    return stall


class IdleClientPool:
    """Keeps as many connections of one kind from one address as allowed, and reconnects."""

    def __init__(
        self, port: int, source_ip: str, strategy: StallStrategy, target_count: int
    ) -> None:
        self.opened_count = 0
        self._port, self._source_ip, self._strategy = port, source_ip, strategy
        self._target_count = target_count
        self._stop_event = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        self._stop_event.set()
        self._thread.join()

    def _run(self) -> None:
        sockets: list[socket.socket] = []
        # Once all are connected they take turns, which leaves the members some CPU.
        while not self._stop_event.wait(0.5 if len(sockets) >= self._target_count else 0.02):
            if len(sockets) >= self._target_count:
                sockets.pop(0).close()
            with contextlib.suppress(OSError):
                sockets.append(self._connect())
        for sock in sockets:
            sock.close()

    def _connect(self) -> socket.socket:
        tcp_socket = socket.create_connection(
            ("127.0.0.1", self._port), timeout=2, source_address=(self._source_ip, 0)
        )
        try:
            idle_socket = self._strategy(tcp_socket, self.opened_count)
        except OSError:
            tcp_socket.close()
            raise
        self.opened_count += 1
        return idle_socket


@contextlib.contextmanager
def running_idle_clients(cert_path: Path, *ports: int) -> Iterator[list[IdleClientPool]]:
    """Keep idle connections open in the context. ``cert_path`` is a non-member's certificate."""
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    fd_count = CONNECTION_COUNT + SPARE_FDS
    resource.setrlimit(
        resource.RLIMIT_NOFILE, (min(max(soft_limit, fd_count), hard_limit), hard_limit)
    )
    strategies = (
        stall_handshake,
        make_greeting_stall_strategy(cert_path),
        make_greeting_stall_strategy(cert_path),
    )
    variants = list(itertools.product(ports, SOURCE_IPS, strategies))
    groups = [IdleClientPool(*variant, CONNECTION_COUNT // len(variants)) for variant in variants]
    try:
        yield groups
    finally:
        for group in groups:
            group.stop()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft_limit, hard_limit))
