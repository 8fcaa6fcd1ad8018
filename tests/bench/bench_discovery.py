"""Measures how long the event loop blocks when a name resolves to 100,000 addresses.

    python tests/bench/bench_discovery.py [--seconds S]

An SRV record has several targets, each with many addresses. dnslb rejects them as too many, but
queries again whenever their TTL of 5 s expires. ``run_baseline`` fetches the same responses as
often, without parsing them. The figure is the longest iteration of the event loop, whose CPU time
is the same on a busy machine. Goal: 50 ms. The name server is on loopback.
"""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import socket
import socketserver
import struct
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from dnslb.cli import main as command_line
from dnslb.daemon.alerting.registry import ActiveAlerts
from dnslb.discovery.endpoints import EndpointDiscovery
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import Clock
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.dns.resolver import SystemResolver
from tests.bench.side_by_side.observer import make_query
from tests.decide.controller_sim import ControllerSim, make_endpoint, settings
from tests.system.ports import HOST, free_port

TTL_S, CONCURRENCY, DURATION_S_MAX = 5, 20, 25.0
A, AAAA, SRV = 1, 28, 33


class ResponseSize(NamedTuple):
    """The number of targets, and of addresses per target and family. A message holds 64 kB."""

    n_targets: int
    n_ipv4: int
    n_ipv6: int


RESPONSE_SIZES = (
    ResponseSize(25, 4000, 0),
    ResponseSize(25, 2000, 2000),
    ResponseSize(100, 1000, 0),
    ResponseSize(1000, 100, 0),
)


def serve_dns(port: int, size: ResponseSize) -> None:
    """Run a name server whose UDP responses are always truncated."""
    rdatas_by_type = {
        A: [bytes([198, 18]) + n.to_bytes(2) for n in range(size.n_ipv4)],
        AAAA: [bytes.fromhex("20010db8") + (n + 1).to_bytes(12) for n in range(size.n_ipv6)],
        SRV: [struct.pack("!3H", 0, 0, 80) + b"\4h%03d\4test\0" % n for n in range(size.n_targets)],
    }
    answers_by_type = {
        rtype: b"".join(
            struct.pack("!3HIH", 0xC00C, rtype, 1, TTL_S, len(rdata)) + rdata
            for rdata in type_rdatas
        )
        for rtype, type_rdatas in rdatas_by_type.items()
    }

    def build_response(query: bytes, *, is_complete: bool) -> bytes:
        question = query[12 : query.index(0, 12) + 5]
        rtype = int.from_bytes(question[-4:-2])
        flags, answer_count = (0x8180, len(rdatas_by_type[rtype])) if is_complete else (0x8380, 0)
        header = query[:2] + struct.pack("!5H", flags, 1, answer_count, 0, 0)
        return header + question + (answers_by_type[rtype] if is_complete else b"")

    class Stream(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            if query := self.rfile.read(int.from_bytes(self.rfile.read(2))):
                response = build_response(query, is_complete=True)
                self.wfile.write(len(response).to_bytes(2) + response)

    class Server(socketserver.ThreadingTCPServer):
        request_queue_size = 128

    threading.Thread(target=Server((HOST, port), Stream).serve_forever, daemon=True).start()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp_socket:
        udp_socket.bind((HOST, port))
        while True:
            query, client = udp_socket.recvfrom(512)
            udp_socket.sendto(build_response(query, is_complete=False), client)


class LoopStallTimer(trio.abc.Instrument):
    """Measures the longest time between two polls of the event loop."""

    def __init__(self) -> None:
        self.longest_s = self.longest_cpu_s = 0.0
        self.after_io_wait(0.0)

    def after_io_wait(self, timeout: float) -> None:
        self._start_times = time.perf_counter(), time.thread_time()

    def before_io_wait(self, timeout: float) -> None:
        self.longest_s = max(self.longest_s, time.perf_counter() - self._start_times[0])
        self.longest_cpu_s = max(self.longest_cpu_s, time.thread_time() - self._start_times[1])


async def run_baseline(port: int, size: ResponseSize, duration_s: float) -> None:
    async def fetch(query_count: int) -> None:
        query = make_query("h000.test", 0)
        for _ in range(query_count):
            async with await trio.open_tcp_stream(HOST, port) as stream:
                await stream.send_all(len(query).to_bytes(2) + query)
                while await stream.receive_some():
                    pass

    with trio.move_on_after(duration_s):
        while True:
            async with trio.open_nursery() as nursery:
                for worker_index in range(CONCURRENCY):
                    nursery.start_soon(fetch, len(range(worker_index, size.n_targets, CONCURRENCY)))
            await trio.sleep(TTL_S)


async def run_discovery(port: int, alerts: ActiveAlerts, duration_s: float) -> None:
    def on_targets(targets: DiscoveredTargets) -> None:
        raise SystemExit("the addresses were accepted")

    discovery = EndpointDiscovery(
        Clock(), alerts, on_targets, lambda: SystemResolver(ResolvConf((HOST,)), port)
    )
    source = EndpointSource("srv://_x._tcp.web.test", (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),))
    discovery.configure(Settings((LoadBalancer("www.example", (), sources=(source,)),)))
    discovery.set_leading(True)
    with trio.move_on_after(duration_s):
        await discovery.run()


def measure_loop_stalls(
    title: str, work: Callable[[float], Awaitable[None]], duration_s: float
) -> None:
    loop_timer, start_cpu_s = LoopStallTimer(), time.process_time()
    trio.run(work, duration_s, instruments=[loop_timer])
    print(
        f"  {title:6} longest turn {loop_timer.longest_s * 1e3:5.0f} ms, "
        f"{loop_timer.longest_cpu_s * 1e3:4.0f} ms of CPU; "
        f"{(time.process_time() - start_cpu_s) / duration_s:4.0%} of a core",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=14.0, help="for each shape")
    duration_s = min(parser.parse_args().seconds, DURATION_S_MAX)
    gc.freeze()  # as the daemon does
    gc.set_threshold(*command_line.GC_THRESHOLDS)
    for size in RESPONSE_SIZES:
        print(f"{size.n_targets} targets with {size.n_ipv4} IPv4 and {size.n_ipv6} IPv6 addresses")
        port, alerts = free_port(), ActiveAlerts(lambda: 0.0, lambda: None)
        server_process = multiprocessing.Process(target=serve_dns, args=(port, size), daemon=True)
        server_process.start()
        try:
            time.sleep(0.5)
            measure_loop_stalls("bare", partial(run_baseline, port, size), TTL_S)
            measure_loop_stalls("dnslb", partial(run_discovery, port, alerts), duration_s)
        finally:
            server_process.kill()
            server_process.join()
        active_alerts = alerts.merge_into(ControllerSim(settings()).start().status).attention
        if not any("100000 endpoints" in alert.sentence for alert in active_alerts):
            raise SystemExit(
                f"not all addresses were found: {[alert.sentence for alert in active_alerts]}"
            )


if __name__ == "__main__":
    main()
