"""Measures the time to verify a change at the name servers, compared with a bare query.

python -m tests.bench.bench_verification   real named servers on loopback, real clocks
"""

from __future__ import annotations

import contextlib
import socket
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import trio

from dnslb.model.dns.records import ExpectedRRset, RRset, RRsetKey, VerificationReport
from dnslb.net.clock import Clock, StallDetector
from dnslb.net.dns.wire import encode_query
from dnslb.verify.dns_query import DnsQueryClient
from dnslb.verify.propagation import PropagationWatcher
from dnslb.verify.servers import ServerFinder
from tests.system.servers.named import Named, NamedZone

ZONE, ADDRESSES = "example.org", ("192.0.2.1", "192.0.2.2")
NAME_COUNT = 1000
N_CHANGES = 200


def expected_rrsets(name_count: int) -> dict[RRsetKey, ExpectedRRset]:
    now = Clock().now()
    keys = [RRsetKey(f"n{i}.{ZONE}", "A") for i in range(name_count)]
    return {k: ExpectedRRset(k, RRset(k, 60, ADDRESSES), "plan", now.mono, now.wall) for k in keys}


def time_bare_queries(server: Named, repeat_count: int) -> list[float]:
    """Time one query and response on a raw socket."""
    durations_s = []
    for _ in range(repeat_count):
        query = encode_query(f"n0.{ZONE}", "A", 7)
        started_at = time.perf_counter()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp_socket:
            udp_socket.connect(server.address)
            udp_socket.send(query)
            udp_socket.recv(4096)
        durations_s.append(time.perf_counter() - started_at)
    return durations_s


class VerificationBenchmark:
    """A verifier for servers that already have all the records."""

    def __init__(self, *servers: Named) -> None:
        finder = ServerFinder(
            DnsQueryClient(), configured_servers=tuple(server.address for server in servers)
        )
        self._watcher = PropagationWatcher(finder, DnsQueryClient(), Clock(), 60.0)
        self._unverified_count = 0
        self._all_verified_event = trio.Event()
        self.stalls: list[float] = []

    def _handle_report(self, report: VerificationReport) -> None:
        self._unverified_count -= len(report.seen)
        if not self._unverified_count:
            self._all_verified_event.set()

    async def time_changes(self, name_count: int, repeat_count: int) -> list[float]:
        durations_s = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watcher.run, self._handle_report)
            nursery.start_soon(StallDetector(self.stalls.append, stall_threshold_s=0.005).run)
            for _ in range(repeat_count):
                self._unverified_count, self._all_verified_event = name_count, trio.Event()
                started_at = time.perf_counter()
                self._watcher.expect_nowait(ZONE, expected_rrsets(name_count))
                await self._all_verified_event.wait()
                durations_s.append(time.perf_counter() - started_at)
            nursery.cancel_scope.cancel()
        return durations_s


@contextlib.contextmanager
def run_name_servers(count: int) -> Iterator[list[Named]]:
    records_text = "".join(
        f"n{i} A {address}\n" for i in range(NAME_COUNT) for address in ADDRESSES
    )
    with tempfile.TemporaryDirectory() as directory:
        running_servers: list[Named] = []
        try:
            for i in range(count):
                server_dir = Path(directory, str(i))
                running_servers.append(Named(server_dir, NamedZone(ZONE, records_text, "")))
            yield running_servers
        finally:
            for server in running_servers:
                server.stop()


def main() -> None:
    with run_name_servers(3) as name_servers:
        udp_s = statistics.median(time_bare_queries(name_servers[0], N_CHANGES))
        print(f"bare question and answer          {udp_s * 1000:8.2f} ms (median of {N_CHANGES})")
        for server_count in (1, 3):
            durations_s = trio.run(
                VerificationBenchmark(*name_servers[:server_count]).time_changes, 1, N_CHANGES
            )
            median, max_s = statistics.median(durations_s), max(durations_s)
            print(
                f"one change, {server_count} server{'s' if server_count > 1 else ' '}             "
                f"{median * 1000:8.2f} ms, worst {max_s * 1000:.2f} ms; {median / udp_s:.1f} x bare"
            )
        benchmark = VerificationBenchmark(*name_servers)
        start_cpu_s = time.process_time()
        (elapsed_s,) = trio.run(benchmark.time_changes, NAME_COUNT, 1)
        cpu_s, query_count = time.process_time() - start_cpu_s, 3 * NAME_COUNT
        baseline_s = sum(time_bare_queries(name_servers[0], NAME_COUNT)) * 3
        stall_ms = max(benchmark.stalls, default=0.0) * 1000
        print(
            f"{NAME_COUNT} changes at once, 3 servers   {elapsed_s * 1000:8.0f} ms, "
            f"{elapsed_s / baseline_s:.1f} x as many bare ones in a row; {query_count} questions, "
            f"{cpu_s / query_count * 1000:.2f} ms of CPU each; longest stall {stall_ms:.0f} ms"
        )


if __name__ == "__main__":
    main()
