"""Measures the run time of ``dnslbctl status``, compared with its lower bounds.

Not a test: `python tests/bench/bench_dnslbctl.py [rounds]` prints a table. Baselines are a bare
``python3 -c pass`` and a bare client of argparse, socket and json. The rounds are interleaved,
so that a noisy machine disturbs all alike. Byte code is cached, as it is where a package is
installed. The goal: at most three times ``python3 -c pass``.

`python tests/bench/bench_dnslbctl.py servers [rounds]` compares the CPU time of ``servers`` and
``endpoints`` at 20,000 endpoints. The goal: ``servers`` costs no more than ``endpoints``.
"""

from __future__ import annotations

import os
import resource
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.control.server import ControlServer
from dnslb.model.views.status import Status
from dnslb.net.listeners import open_unix_listener
from tests.doubles.operations import (
    INSTANCE_INFO,
    SINGLETON_CLUSTER,
    FakeOperations,
    ep,
    make_alert,
    make_lb_view,
    make_status,
)
from tests.fake_clock import FakeClock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


ROOT = Path(__file__).resolve().parents[2]
PREAMBLE = f"import sys; sys.path.insert(0, {str(ROOT)!r}); import dnslbctl.__main__ as m; "
BASELINE_SCRIPT = """
import argparse, json, socket, sys
p = argparse.ArgumentParser()
p.add_argument("--socket")
p.add_argument("verb")
a = p.parse_args()
s = socket.socket(socket.AF_UNIX)
s.connect(a.socket)
s.sendall(b"GET /v1/status HTTP/1.0\\r\\nHost: x\\r\\n\\r\\n")
data = b""
while part := s.recv(65536):
    data += part
print(len(json.loads(data.split(b"\\r\\n\\r\\n", 1)[1])))
"""


def small_status() -> Status:
    balancers = [
        make_lb_view(f"name-{i}.example.org", ep(f"tcp://192.0.2.{i}:80")) for i in range(1, 21)
    ]
    return make_status(*balancers, attention=(make_alert(),))


def large_status(server_count: int) -> Status:
    """Return 2,000 names with ten endpoints each, spread over this many servers."""
    endpoints = [ep(f"tcp://10.0.{i >> 8}.{i & 255}:80") for i in range(server_count)]
    return make_status(
        *(
            make_lb_view(f"name-{i}.example.org", *endpoints[10 * i % server_count :][:10])
            for i in range(2000)
        )
    )


def serve_status(status: Status, path: str, ready_event: threading.Event) -> None:
    """Serve a fixed status from a separate thread."""

    async def run() -> None:
        operations = FakeOperations(status, members=SINGLETON_CLUSTER)
        server = ControlServer(
            ControlHandlers(operations, operations, INSTANCE_INFO, FakeClock()),
            on_error=lambda error: None,
        )
        listener = await open_unix_listener(path)
        async with trio.open_nursery() as nursery:
            await nursery.start(lambda **k: server.serve([listener], **k))
            ready_event.set()

    trio.run(run)


def time_commands(
    arguments_by_case: dict[str, list[str]], round_count: int, environ: dict[str, str]
) -> dict[str, list[float]]:
    times_by_case: dict[str, list[float]] = {name: [] for name in arguments_by_case}
    for round_index in range(-1, round_count):
        for name, arguments in arguments_by_case.items():
            start_time = time.perf_counter()
            process = subprocess.run(
                [sys.executable, *arguments], env=environ, capture_output=True, check=False
            )
            if round_index >= 0:  # the first round fills the cache of byte code
                times_by_case[name].append(time.perf_counter() - start_time)
            assert process.returncode == 0, process.stderr.decode()
    return times_by_case


def start_daemon(status: Status, directory: str) -> dict[str, str]:
    """Serve a status until this process exits, and return the environment for dnslbctl."""
    path = tempfile.mkdtemp(dir=directory) + "/here.sock"
    ready_event = threading.Event()
    threading.Thread(target=serve_status, args=(status, path, ready_event), daemon=True).start()
    ready_event.wait(10)
    environ = {**os.environ, "DNSLB_SOCKET": path, "PYTHONPYCACHEPREFIX": f"{directory}/cache"}
    environ.pop("PYTHONDONTWRITEBYTECODE", None)
    return environ


def cpu_times_s(command: str, environ: dict[str, str]) -> tuple[float, float]:
    """Return the CPU time of one command in the daemon, which is this process, and in dnslbctl."""

    def children_cpu_s() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    daemon_start_s, client_start_s = time.process_time(), children_cpu_s()
    script = f"{PREAMBLE}sys.exit(m.main(['--timeout', '300', {command!r}]))"
    subprocess.run([sys.executable, "-c", script], env=environ, capture_output=True, check=True)
    return time.process_time() - daemon_start_s, children_cpu_s() - client_start_s


def compare_servers(round_count: int) -> None:
    print(f"{'CPU at 20,000 endpoints':28}{'daemon':>9}{'dnslbctl':>10}{'ratio':>8}")
    with tempfile.TemporaryDirectory() as directory:
        for server_count in (10, 20_000):
            environ = start_daemon(large_status(server_count), directory)
            baseline_s = 0.0
            for command in ("endpoints", "servers"):
                samples = [cpu_times_s(command, environ) for _ in range(round_count)]
                daemon_s, client_s = map(statistics.median, zip(*samples, strict=True))
                baseline_s = baseline_s or daemon_s + client_s
                label = f"{command}, {server_count:,} servers"
                ratio = (daemon_s + client_s) / baseline_s
                print(f"{label:28}{daemon_s * 1e3:7.0f}ms{client_s * 1e3:8.0f}ms{ratio:7.2f}x")


def main(round_count: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        environ = start_daemon(small_status(), directory)
        path = environ["DNSLB_SOCKET"]
        times_by_case = time_commands(
            {
                "python3 -c pass": ["-c", "pass"],
                "argparse + socket + json": ["-c", BASELINE_SCRIPT, "--socket", path, "status"],
                "dnslbctl status": ["-c", PREAMBLE + "sys.exit(m.main(['status']))"],
                "dnslbctl --json status": [
                    "-c",
                    PREAMBLE + "sys.exit(m.main(['--json', 'status']))",
                ],
                "dnslbctl why": [
                    "-c",
                    PREAMBLE + "sys.exit(m.main(['why', 'name-1.example.org']))",
                ],
                "dnslbctl --help": ["-c", PREAMBLE + "sys.exit(m.main(['--help']))"],
            },
            round_count,
            environ,
        )
    baseline_s = statistics.median(times_by_case["python3 -c pass"])
    print(f"{'whole process':28}{'median':>9}{'p90':>9}{'ratio':>8}")
    for name, samples in times_by_case.items():
        median, p90 = statistics.median(samples), statistics.quantiles(samples, n=10)[8]
        print(f"{name:28}{median * 1e3:7.1f}ms{p90 * 1e3:7.1f}ms{median / baseline_s:7.2f}x")


if __name__ == "__main__":
    if sys.argv[1:2] == ["servers"]:
        compare_servers(int(sys.argv[2]) if len(sys.argv) > 2 else 5)
    else:
        main(int(sys.argv[1]) if len(sys.argv) > 1 else 40)
