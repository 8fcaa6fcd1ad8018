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
TURNS = 10
"""The number of batches per interval; checks start in batches, as dnslb's do."""
REQUEST = b"GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
_EDNS_BYTES = 11
_RECORD = bytes.fromhex("c00c 0001 0001 0000003c 0004")


class BareChecker:
    def __init__(self, dns_port: int, web_port: int, sites: list[list[str]]) -> None:
        self.web_port = web_port
        self.sites = sites
        self.living: set[str] = set()
        self.checks: dict[int, tuple[socket.socket, str, float]] = {}
        self.epoll = select.epoll()
        self.dns = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.dns.bind(("127.0.0.1", dns_port))
        self.epoll.register(self.dns, select.EPOLLIN)

    def answer(self) -> None:
        query, client = self.dns.recvfrom(512)
        living = [one for one in self.sites[int.from_bytes(query[:2])] if one in self.living]
        head = query[:2] + b"\x84\0\0\1" + len(living).to_bytes(2) + bytes(4)
        records = b"".join(_RECORD + socket.inet_aton(one) for one in living)
        self.dns.sendto(head + query[12:-_EDNS_BYTES] + records, client)

    def begin(self, address: str) -> None:
        sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        sock.connect_ex((address, self.web_port))
        self.checks[sock.fileno()] = sock, address, time.monotonic() + TIMEOUT_S
        self.epoll.register(sock, select.EPOLLOUT)

    def go_on(self, fd: int, events: int) -> None:
        sock = self.checks[fd][0]
        try:
            if events == select.EPOLLOUT:
                sock.send(REQUEST)
                self.epoll.modify(fd, select.EPOLLIN)
            else:
                self.end(fd, lives=sock.recv(4096).startswith(b"HTTP/1.1 200"))
        except OSError:
            self.end(fd, lives=False)

    def end(self, fd: int, *, lives: bool) -> None:
        sock, address, _ = self.checks.pop(fd)
        sock.close()
        (self.living.add if lives else self.living.discard)(address)

    def run(self, interval_s: float) -> None:
        addresses = [one for site in self.sites for one in site]
        began_at = time.monotonic()
        for turn in itertools.count():
            for address in addresses[turn % TURNS :: TURNS]:
                self.begin(address)
            self.serve(began_at + (turn + 1) * interval_s / TURNS)

    def serve(self, until: float) -> None:
        while (now := time.monotonic()) < until:
            fd, ends_at = next(((fd, one[2]) for fd, one in self.checks.items()), (-1, until))
            if ends_at <= now:
                self.end(fd, lives=False)
                continue
            for fd, events in self.epoll.poll(min(until, ends_at) - now):
                if fd == self.dns.fileno():
                    self.answer()
                else:
                    self.go_on(fd, events)


if __name__ == "__main__":
    lists = [one.split(",") for one in sys.argv[4:]]
    BareChecker(int(sys.argv[1]), int(sys.argv[2]), lists).run(float(sys.argv[3]))
