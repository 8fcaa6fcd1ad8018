"""Measures the prober, compared with the minimum that trio needs for the same connections.

    python tests/bench/bench_prober.py [--http|--held] [--seconds S] [--interval S] [--rates R ...]

``measure_trio_baseline`` is one task that connects, waits until writable and closes, sequentially
at the given rate; with ``--http`` it also sends a request and reads the response. ``task`` starts a
task with a timeout for each check. ``epoll`` makes the same calls concurrently without trio, which
is nearly all kernel time. ``prober`` is dnslb's, with one endpoint per check (rate × interval of
them), including state, votes and reports. Costs are this process's CPU time per check, including
the kernel. ``gap`` is the time between two checks of one endpoint, as a multiple of its interval.
Targets are on loopback, served by a separate process. With ``--http`` it closes each connection.
With ``--held`` it keeps them open, and each endpoint has its own address, so the prober keeps an
idle connection to each. The last figures are the cost of idle connections, and of losing all of
them at once.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import os
import resource
import select
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import trio

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report
from dnslb.net.system.fd_limit_and_malloc import raise_descriptor_limit
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.web.http import TrustStore
from dnslb.sources.prober.idle_connections import IdleConnectionManager
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.result import CheckResult, RunningCheck
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.prober.scheduling.schedule import CheckScheduler

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


RUN_DURATION_S_MAX = 60.0
CHECKS_PER_S_MAX = 30_000
WARM_UP_S = 2.5
BATCH_SIZE = 50
Protocol = Literal["tcp", "http"]

LISTENER_SCRIPT = r"""
import socket, sys
listener = socket.socket()
listener.bind(("127.0.0.1", 0))
listener.listen(4096)
print(listener.getsockname()[1], flush=True)
kept = []
answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"
while True:
    connection = listener.accept()[0]
    try:
        if "http" in sys.argv and connection.recv(4096):
            connection.sendall(answer)
    except ConnectionResetError:
        pass
    if "keep" in sys.argv:
        kept.append(connection)
    else:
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
def running_listener(mode: str = "close") -> Iterator[tuple[int, subprocess.Popen[str]]]:
    """Start a target process, and provide its port.

    By default it accepts and closes. ``mode`` is "keep" to keep connections open, "http" to respond
    before closing, or "held" to respond and keep them open.
    """
    command = [
        sys.executable,
        "-S",
        "-c",
        KEEPALIVE_SCRIPT if mode == "held" else LISTENER_SCRIPT,
        mode,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield int(process.stdout.readline()), process
        finally:
            process.kill()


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


async def measure_trio_baseline(
    port: int, protocol: str, rate: int, duration_s: float, *, use_tasks: bool
) -> RunCost:
    check_count = int(rate * duration_s)
    start_at, start_cpu_s = trio.current_time(), time.process_time()
    async with trio.open_nursery() as nursery:
        for index in range(check_count):
            await trio.sleep_until(start_at + index / rate)
            if use_tasks:
                nursery.start_soon(connect_with_timeout, port, protocol)
            else:
                await connect_bare(port, protocol)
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


class TimingCheckRunner(CheckRunner[Check]):
    """Checks that note when each starts."""

    start_times_by_check: dict[Check, float]
    interval_ratios: list[float]

    def start(
        self, key: Check, monitor: Monitor, names: Collection[str] = ()
    ) -> RunningCheck | CheckResult:
        now, start_times_by_check = time.monotonic(), self.start_times_by_check
        if key in start_times_by_check:
            self.interval_ratios.append((now - start_times_by_check[key]) / monitor.interval_s)
        start_times_by_check[key] = now
        return super().start(key, monitor, names)


def make_monitors(
    port: int,
    count: int,
    interval_s: float,
    protocol: Protocol = "tcp",
    *,
    distinct_hosts: bool = False,
) -> MonitorList:
    """Return ``count`` monitors of one listener, at different addresses if ``distinct_hosts``."""
    hosts = (
        f"127.1.{n // 250}.{n % 250 + 1}" if distinct_hosts else "127.0.0.1" for n in range(count)
    )
    return MonitorList(
        tuple(
            Monitor(protocol, host, port, interval_s=interval_s, host_header=f"n{index}")
            for index, host in enumerate(hosts)
        ),
        (),
    )


async def measure_prober(monitors: MonitorList, duration_s: float) -> tuple[RunCost, str]:
    gaps: list[float] = []

    def make_runner(
        nursery: trio.Nursery, trust_store: TrustStore, wake: Callable[[], None]
    ) -> TimingCheckRunner:
        runner = TimingCheckRunner(nursery, trust_store, wake)
        runner.start_times_by_check, runner.interval_ratios = {}, gaps
        return runner

    prober = Prober("bench", open_backend=make_runner)
    watched_monitors = Watchable(monitors)
    all_checked_event = trio.Event()

    async def on_report(report: Report) -> None:
        if report.complete and report.votes:
            all_checked_event.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, on_report, watched_monitors)
        await all_checked_event.wait()
        await trio.sleep(WARM_UP_S)
        gaps.clear()
        initial_start_count, initial_skip_count = prober.counts.started, prober.counts.skipped_count
        start_at, start_cpu_s = trio.current_time(), time.process_time()
        await trio.sleep(duration_s)
        cost = RunCost(
            max(1, prober.counts.started - initial_start_count),
            time.process_time() - start_cpu_s,
            trio.current_time() - start_at,
        )
        idle_count = prober.idle_count
        nursery.cancel_scope.cancel()
    gaps.sort()
    note = (
        f"gap p50 {gaps[len(gaps) // 2]:.3f}  p99 {gaps[len(gaps) * 99 // 100]:.3f}  "
        f"max {gaps[-1]:.3f}  skipped {prober.counts.skipped_count - initial_skip_count}  "
        f"not good {prober.counts.failed + prober.counts.inconclusive_count}  "
        f"in flight at most {prober.counts.in_flight_peak}  held {idle_count}"
    )
    return cost, note


def measure_monitor_switch_ms(monitor_count: int) -> dict[str, float]:
    """Return how long adopting ``monitor_count`` monitors at once blocks the event loop."""
    schedule = CheckScheduler(concurrency=1000)
    monitor_list, equal_list = (
        make_monitors(1, monitor_count, 30.0),
        make_monitors(1, monitor_count, 30.0),
    )
    operations_by_name: dict[str, Callable[[], object]] = {
        "expect 500 of them": lambda: schedule.prepare_probes(monitor_list.monitors[:500], 0.0),
        "expect the rest": lambda: schedule.prepare_probes(monitor_list.monitors[500:], 0.0),
        "adopt": lambda: schedule.set_monitors(monitor_list, 0.0),
        "adopt again": lambda: schedule.set_monitors(equal_list, 1.0),
        "void": lambda: schedule.discard_in_flight(2.0),
    }
    times_ms_by_name = {}
    for name, operation in operations_by_name.items():
        began_at = time.perf_counter()
        operation()
        times_ms_by_name[name] = (time.perf_counter() - began_at) * 1e3
    return times_ms_by_name


def memory_kb() -> int:
    """Return this process's current memory use."""
    page_count = int(Path("/proc/self/statm").read_text().split()[1])
    return page_count * resource.getpagesize() // 1024


async def measure_idle_connections(count: int) -> str:
    """Measure ``count`` idle connections, and then the failure of their server."""
    with running_listener("keep") as (port, server_process), select.epoll() as epoll:
        # Another port each time, as far as `IdleConnectionManager` knows.
        monitors = [Monitor("https", "127.0.0.1", index + 1) for index in range(count)]
        idle_connections = IdleConnectionManager[Monitor](epoll, count)
        initial_rss_kb = memory_kb()
        for monitor in monitors:
            request = idle_connections.begin(monitor, monitor, monitor.port)
            sock = socket.create_connection(("127.0.0.1", port))
            sock.setblocking(False)
            idle_connections.keep(request, monitor, sock)
            idle_connections.end(request, True)
        used_kb = memory_kb() - initial_rss_kb
        server_process.kill()
        server_process.wait()
        closed_count, cpu_s = 0, time.process_time()
        while closed_count < count:
            closed_count += sum(
                idle_connections.handle_readable(fd) is not None for fd, _ in epoll.poll(1, 128)
            )
        cpu_s = time.process_time() - cpu_s
        return f"{count} held connections: {used_kb / 1024:.1f} MB; all lost: {cpu_s:.2f} s of CPU"


def print_row(
    rate: int, name: str, cost: RunCost, baseline: RunCost | None, note: str = ""
) -> None:
    ratio = f"{cost.us_per_check / baseline.us_per_check:5.2f} ×" if baseline else "       "
    print(
        f"{rate:6} /s  {name:7} {cost.us_per_check:6.0f} µs a check {ratio}  "
        f"{cost.core_share:6.1%} of a core  {cost.checks / cost.wall_s:7.0f} /s reached  {note}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--http", action="store_true", help="instead of tcp checks")
    parser.add_argument("--held", action="store_true", help="http, and connections are held")
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--interval", type=float, default=1.0)
    parser.add_argument("--rates", type=int, nargs="+", default=[1000, 2000, 4000, 8000, 12000])
    args = parser.parse_args()
    duration_s = min(args.seconds, RUN_DURATION_S_MAX)
    protocol: Protocol = "http" if args.http or args.held else "tcp"
    raise_descriptor_limit()
    with running_listener("held" if args.held else protocol) as (port, _):
        for rate in (min(rate, CHECKS_PER_S_MAX) for rate in args.rates):
            baseline = trio.run(
                functools.partial(
                    measure_trio_baseline, port, protocol, rate, duration_s, use_tasks=False
                )
            )
            print_row(rate, "bare", baseline, None)
            task_cost = trio.run(
                functools.partial(
                    measure_trio_baseline, port, protocol, rate, duration_s, use_tasks=True
                )
            )
            print_row(rate, "task", task_cost, baseline)
            print_row(
                rate, "epoll", measure_epoll_baseline(port, protocol, rate, duration_s), baseline
            )
            monitor_count = int(rate * args.interval)
            monitors = make_monitors(
                port, monitor_count, args.interval, protocol, distinct_hosts=args.held
            )
            cost, note = trio.run(measure_prober, monitors, duration_s)
            print_row(rate, "prober", cost, baseline, note)
    summary = ", ".join(
        f"{name} {ms:.1f} ms" for name, ms in measure_monitor_switch_ms(10_000).items()
    )
    print(f"10,000 monitors: {summary}")
    print(
        trio.run(
            measure_idle_connections,
            min(10_000, resource.getrlimit(resource.RLIMIT_NOFILE)[0] - 100),
        )
    )
    print(f"peak memory {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024:.0f} MB")


if __name__ == "__main__":
    main()
