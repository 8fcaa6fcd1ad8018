"""A minimal health-checking DNS server, as a baseline for measurements.

Run as a separate process: ``bare_checker.py DNS_PORT WEB_PORT INTERVAL ADDRESS,ADDRESS,... ...``. A
query with ID N returns the healthy addresses of list N. One failed check withdraws an address, and
a check may take a second. There is no stored state, signing or guard.
"""

from __future__ import annotations

import itertools
import select
import socket
import sys
import time

TIMEOUT_S = 0.99
"""Short enough for a check to end before the next one begins."""
BATCHES_PER_INTERVAL = 10
"""The number of batches per interval; checks start in batches, as dnslb's do."""
REQUEST = b"GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
_EDNS_BYTES = 11
_A_RECORD_PREFIX = bytes.fromhex("c00c 0001 0001 0000003c 0004")


class BareChecker:
    def __init__(self, dns_port: int, web_port: int, sites: list[list[str]]) -> None:
        self.web_port = web_port
        self.sites = sites
        self.healthy_ips: set[str] = set()
        self.checks_by_fd: dict[int, tuple[socket.socket, str, float]] = {}
        self.epoll = select.epoll()
        self.dns_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.dns_socket.bind(("127.0.0.1", dns_port))
        self.epoll.register(self.dns_socket, select.EPOLLIN)

    def handle_query(self) -> None:
        query, client = self.dns_socket.recvfrom(512)
        healthy_ips = [ip for ip in self.sites[int.from_bytes(query[:2])] if ip in self.healthy_ips]
        header = query[:2] + b"\x84\0\0\1" + len(healthy_ips).to_bytes(2) + bytes(4)
        records = b"".join(_A_RECORD_PREFIX + socket.inet_aton(ip) for ip in healthy_ips)
        self.dns_socket.sendto(header + query[12:-_EDNS_BYTES] + records, client)

    def start_check(self, address: str) -> None:
        sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        sock.connect_ex((address, self.web_port))
        self.checks_by_fd[sock.fileno()] = sock, address, time.monotonic() + TIMEOUT_S
        self.epoll.register(sock, select.EPOLLOUT)

    def advance_check(self, fd: int, events: int) -> None:
        sock = self.checks_by_fd[fd][0]
        try:
            if events == select.EPOLLOUT:
                sock.send(REQUEST)
                self.epoll.modify(fd, select.EPOLLIN)
            else:
                self.finish_check(fd, is_healthy=sock.recv(4096).startswith(b"HTTP/1.1 200"))
        except OSError:
            self.finish_check(fd, is_healthy=False)

    def finish_check(self, fd: int, *, is_healthy: bool) -> None:
        sock, address, _ = self.checks_by_fd.pop(fd)
        sock.close()
        (self.healthy_ips.add if is_healthy else self.healthy_ips.discard)(address)

    def run(self, interval_s: float) -> None:
        addresses = [address for site in self.sites for address in site]
        began_at = time.monotonic()
        for batch_index in itertools.count():
            for address in addresses[batch_index % BATCHES_PER_INTERVAL :: BATCHES_PER_INTERVAL]:
                self.start_check(address)
            self.serve(began_at + (batch_index + 1) * interval_s / BATCHES_PER_INTERVAL)

    def serve(self, deadline: float) -> None:
        while (now := time.monotonic()) < deadline:
            fd, expires_at = next(
                ((fd, check[2]) for fd, check in self.checks_by_fd.items()), (-1, deadline)
            )
            if expires_at <= now:
                self.finish_check(fd, is_healthy=False)
                continue
            for fd, events in self.epoll.poll(min(deadline, expires_at) - now):
                if fd == self.dns_socket.fileno():
                    self.handle_query()
                else:
                    self.advance_check(fd, events)


if __name__ == "__main__":
    site_addresses = [arg.split(",") for arg in sys.argv[4:]]
    BareChecker(int(sys.argv[1]), int(sys.argv[2]), site_addresses).run(float(sys.argv[3]))
