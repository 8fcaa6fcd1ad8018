"""CPU time of TCP, HTTP and HTTPS checks, and how many one core can run.

dnslb checks each endpoint once a second, including its state, votes and reports. One baseline
starts a trio task with a timeout for each check. The other makes the same system calls in a bare
epoll loop, which is nearly all kernel time. The server is another process on loopback.

    tcp    connect and close
    http   one request, after which the server closes the connection
    held   one request; dnslb also keeps an idle connection to each endpoint
    https  a TLS 1.3 handshake with nginx and one request, at a tenth of the rates

The key exchange dominates an HTTPS check, and OpenSSL's configuration selects it. The only baseline
for HTTPS is a loop with blocking sockets.
"""

import argparse
import contextlib
import os
import select
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import trio
import trustme

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report
from dnslb.net.system.fd_limit_and_malloc import raise_descriptor_limit
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from tests.bench.options import bounded
from tests.bench.output import Table, print_progress
from tests.doubles.nginx import free_ports, running_nginx

SMALLEST = "--rates 100 --seconds 2"
CHECK_KINDS = ("tcp", "http", "held", "https")
HTTPS_RATE_DIVISOR = 10
SERVER_NAME = "www.example.org"
WARM_UP_S = 2.5
BATCH_SIZE = 50
type Protocol = Literal["tcp", "http"]

LISTENER_SCRIPT = r"""
import socket, sys
listener = socket.socket()
listener.bind(("127.0.0.1", 0))
listener.listen(4096)
print(listener.getsockname()[1], flush=True)
answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"
while True:
    connection = listener.accept()[0]
    try:
        if "http" in sys.argv and connection.recv(4096):
            connection.sendall(answer)
    except ConnectionResetError:
        pass
    connection.close()
"""

KEEPALIVE_SCRIPT = r"""
import os, select, socket
listener = socket.socket()
listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")  # all of 127/8, nothing else
listener.bind(("", 0))
listener.listen(4096)
print(listener.getsockname()[1], flush=True)
answer = (
    b"HTTP/1.1 200 OK\r\nServer: bench\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\n"
    b"Content-Type: text/plain\r\nContent-Length: 2\r\nConnection: %b\r\n\r\nok"
)
epoll = select.epoll()
epoll.register(listener, select.EPOLLIN)
while True:
    for fd, _ in epoll.poll():
        if fd == listener.fileno():
            epoll.register(listener.accept()[0].detach(), select.EPOLLIN)
            continue
        try:
            request = os.read(fd, 4096)
            stays = b"keep-alive" in request
            if request:
                os.write(fd, answer % (b"keep-alive" if stays else b"close"))
        except ConnectionError:
            stays = False
        if not stays:
            os.close(fd)
"""


class RunCost(NamedTuple):
    """The cost of one run: the number of checks, CPU seconds and wall seconds."""

    checks: int
    cpu_s: float
    wall_s: float

    @property
    def us_per_check(self) -> float:
        return self.cpu_s / self.checks * 1e6

    @property
    def core_share(self) -> float:
        return self.cpu_s / self.wall_s


@contextlib.contextmanager
def running_listener(kind: str) -> Iterator[int]:
    """Start the server for a kind of check without TLS, and yield its port."""
    script = KEEPALIVE_SCRIPT if kind == "held" else LISTENER_SCRIPT
    command = [sys.executable, "-S", "-c", script, kind]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield int(process.stdout.readline())
        finally:
            process.kill()


@contextlib.contextmanager
def running_https_server(authority: trustme.CA) -> Iterator[int]:
    """Start nginx with a certificate for `SERVER_NAME`, and yield its port."""
    (port,) = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="dnslb-prober-") as directory:
        certificate = Path(directory, "server.pem")
        authority.issue_cert(SERVER_NAME).private_key_and_cert_chain_pem.write_to_path(certificate)
        server_block = f"""server {{
            listen 127.0.0.1:{port} ssl;
            ssl_protocols TLSv1.3;
            ssl_certificate {certificate};
            ssl_certificate_key {certificate};
            access_log off;
            return 200 ok;
        }}"""
        with running_nginx(Path(directory), server_block):
            yield port


REQUEST = b"GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"


async def connect_bare(port: int, protocol: str) -> None:
    sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.connect_ex(("127.0.0.1", port))
        await trio.lowlevel.wait_writable(sock)
        if error_code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(error_code, os.strerror(error_code))
        if protocol == "http":
            sock.send(REQUEST)
            await trio.lowlevel.wait_readable(sock)
            assert sock.recv(4096)
    finally:
        sock.close()


async def connect_with_timeout(port: int, protocol: str) -> None:
    with trio.fail_after(1):
        await connect_bare(port, protocol)


async def measure_trio_baseline(port: int, protocol: str, rate: int, duration_s: float) -> RunCost:
    check_count = int(rate * duration_s)
    start_at, start_cpu_s = trio.current_time(), time.process_time()
    async with trio.open_nursery() as nursery:
        for index in range(check_count):
            await trio.sleep_until(start_at + index / rate)
            nursery.start_soon(connect_with_timeout, port, protocol)
    return RunCost(check_count, time.process_time() - start_cpu_s, trio.current_time() - start_at)


def measure_epoll_baseline(port: int, protocol: str, rate: int, duration_s: float) -> RunCost:
    check_count = int(rate * duration_s) // BATCH_SIZE * BATCH_SIZE
    start_at, start_cpu_s = time.monotonic(), time.process_time()
    with select.epoll() as epoll:
        for index in range(0, check_count, BATCH_SIZE):
            time.sleep(max(0.0, start_at + index / rate - time.monotonic()))
            sockets_by_fd = {}
            for _ in range(BATCH_SIZE):
                sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                sock.connect_ex(("127.0.0.1", port))
                epoll.register(sock, select.EPOLLOUT)
                sockets_by_fd[sock.fileno()] = sock
            while sockets_by_fd:
                for fd, events in epoll.poll():
                    if protocol == "http" and events == select.EPOLLOUT:
                        sockets_by_fd[fd].send(REQUEST)
                        epoll.modify(fd, select.EPOLLIN)
                    else:
                        assert protocol == "tcp" or sockets_by_fd[fd].recv(4096)
                        sockets_by_fd.pop(fd).close()
    return RunCost(check_count, time.process_time() - start_cpu_s, time.monotonic() - start_at)


def measure_https_baseline(port: int, ca_pem: str, check_count: int) -> RunCost:
    context = ssl.create_default_context(cadata=ca_pem)
    start_at, start_cpu_s = time.monotonic(), time.process_time()
    for _ in range(check_count):
        connection = socket.create_connection(("127.0.0.1", port), timeout=10)
        with context.wrap_socket(connection, server_hostname=SERVER_NAME) as sock:
            sock.sendall(REQUEST)
            assert sock.recv(4096)
    return RunCost(check_count, time.process_time() - start_cpu_s, time.monotonic() - start_at)


def make_monitors(
    port: int, count: int, protocol: Protocol, *, distinct_hosts: bool
) -> MonitorList:
    """Return ``count`` monitors of one listener, at different addresses if ``distinct_hosts``."""
    hosts = (
        f"127.1.{n // 250}.{n % 250 + 1}" if distinct_hosts else "127.0.0.1" for n in range(count)
    )
    return MonitorList(
        tuple(
            Monitor(protocol, host, port, interval_s=1.0, host_header=f"n{index}")
            for index, host in enumerate(hosts)
        ),
        (),
    )


async def measure_prober(monitors: MonitorList, duration_s: float) -> tuple[RunCost, int]:
    """Return the cost, and the number of checks that did not pass."""
    prober = Prober("bench")
    watched_monitors = Watchable(monitors)
    all_checked_event = trio.Event()

    async def on_report(report: Report) -> None:
        if report.complete and report.votes:
            all_checked_event.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, on_report, watched_monitors)
        await all_checked_event.wait()
        await trio.sleep(WARM_UP_S)
        initial_start_count = prober.counts.started
        start_at, start_cpu_s = trio.current_time(), time.process_time()
        await trio.sleep(duration_s)
        cost = RunCost(
            max(1, prober.counts.started - initial_start_count),
            time.process_time() - start_cpu_s,
            trio.current_time() - start_at,
        )
        nursery.cancel_scope.cancel()
    return cost, prober.counts.failed + prober.counts.inconclusive_count


def measure(kind: str, rate: int, duration_s: float) -> list[str]:
    if kind == "https":
        return measure_https(rate // HTTPS_RATE_DIVISOR, duration_s)
    protocol: Protocol = "tcp" if kind == "tcp" else "http"
    with running_listener(kind) as port:
        task_cost = trio.run(measure_trio_baseline, port, protocol, rate, duration_s)
        epoll_cost = measure_epoll_baseline(port, protocol, rate, duration_s)
        monitors = make_monitors(port, rate, protocol, distinct_hosts=kind == "held")
        cost, failed_count = trio.run(measure_prober, monitors, duration_s)
    return format_row(f"{rate:,} {kind}", cost, failed_count, task_cost, epoll_cost)


def measure_https(rate: int, duration_s: float) -> list[str]:
    authority = trustme.CA()
    ca_pem = authority.cert_pem.bytes().decode()
    options = HttpOptions(ca=SourcedValue("ca.pem", ca_pem))
    with running_https_server(authority) as port:
        loop_cost = measure_https_baseline(port, ca_pem, check_count=rate)
        monitors = tuple(
            Monitor("https", "127.0.0.1", port, f"/{n}", host_header=SERVER_NAME, http=options)
            for n in range(rate)
        )
        cost, failed_count = trio.run(measure_prober, MonitorList(monitors, ()), duration_s)
    return format_row(f"{rate:,} https", cost, failed_count, None, loop_cost)


def format_row(
    title: str, cost: RunCost, failed_count: int, *baseline_costs: RunCost | None
) -> list[str]:
    return [
        title,
        f"{cost.checks / cost.wall_s:,.0f}",
        str(failed_count),
        f"{cost.core_share:.0%}",
        *(f"{each.us_per_check:.0f} µs" if each else "-" for each in (cost, *baseline_costs)),
    ]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--checks", nargs="+", choices=CHECK_KINDS, default=CHECK_KINDS)
    parser.add_argument(
        "--rates",
        type=bounded(int, BATCH_SIZE, 20_000),
        nargs="+",
        default=[1000, 10_000],
        help="checks per second (default: 1000 10000)",
    )
    parser.add_argument("--seconds", type=bounded(float, 1, 60), default=4, help="default 4")


def run(options: argparse.Namespace) -> Iterator[Table]:
    raise_descriptor_limit()
    rows = [["per second", "reached", "failed", "of a core", "dnslb", "trio tasks", "bare loop"]]
    for kind in options.checks:
        for rate in options.rates:
            print_progress(f"{kind} checks, with --rates {rate}")
            rows.append(measure(kind, rate, options.seconds))
    yield Table("Checks, and the CPU time of each", rows)
