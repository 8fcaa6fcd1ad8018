"""Allocates loopback ports for servers that need their port number before they start.

A port that the kernel assigned and that was closed again can be taken by any process. These ports
lie below the kernel's ephemeral range, and two test processes never share one.
"""

import functools
import itertools
import socket
from collections.abc import Iterator

HOST = "127.0.0.1"
# Linux gives out ports from 32768 on, see ip_local_port_range in ip(7).
_FIRST_PORT, _END_PORT, _BLOCK_SIZE = 10_000, 32_000, 200


def free_port() -> int:
    """Return a port that is free for TCP and UDP, and reserved for this test process."""
    for port in itertools.islice(_reserved_ports(), _BLOCK_SIZE):
        if _is_free(port):
            return port
    raise RuntimeError("others hold every port of this test process")


@functools.cache
def _reserved_ports() -> Iterator[int]:
    """Cycle through this process's block of ports."""
    for first_port in range(_FIRST_PORT, _END_PORT, _BLOCK_SIZE):
        lock_socket = socket.socket(socket.AF_UNIX)
        try:
            # An abstract name is gone with its process and, as the ports are, with its network.
            lock_socket.bind(f"\0dnslb-tests-ports-{first_port}")
        except OSError:
            lock_socket.close()
            continue
        return _cycle_block(lock_socket, first_port)
    raise RuntimeError(
        f"every port from {_FIRST_PORT} to {_END_PORT} belongs to another test process"
    )


def _cycle_block(claim: socket.socket, first_port: int) -> Iterator[int]:
    with claim:
        yield from itertools.cycle(range(first_port, first_port + _BLOCK_SIZE))


def _is_free(port: int) -> bool:
    with socket.socket() as tcp_socket, socket.socket(type=socket.SOCK_DGRAM) as udp_socket:
        try:
            tcp_socket.bind((HOST, port))
            udp_socket.bind((HOST, port))
        except OSError:
            return False
        return True
