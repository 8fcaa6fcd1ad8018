"""Measures the console's startup time, and the cost of watching 10,000 endpoints.

Not a test: `python tests/bench/bench_console.py [starts] [seconds]` prints three tables,
`python tests/bench/bench_console.py keys` only that of the keys.
`python tests/bench/bench_console.py compare WHEEL` compares the CPU time with an earlier release's
console, both with a server for each endpoint and with ten servers that all names share.

Startup is measured on whole processes at a terminal, interleaved with ``python3 -c pass`` and
``dnslbctl status``. Goal: the current state is shown within 0.3 s after exec.

The load is 10,000 endpoints of 1,000 names, checked by five agents. 500 of them change state twice
a second: all endpoints of 50 names, then one endpoint in each of 500 names. The real control server
runs in a separate process. Goals: 15 % of a core, 80 MB, a response to a key within 50 ms; for the
daemon, 2 % of a core more than without a watcher.

Keys are pressed while nothing changes. Their cost is CPU time, which depends little on the
machine's load.
"""

from __future__ import annotations

import fcntl
import os
import pty
import select
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import termios
import time
import zipfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.control.server import ControlServer
from dnslb.model.views.status import Status
from dnslb.model.votes.recent_votes import RecentVotes
from dnslb.net.clock import Clock
from dnslb.net.listeners import open_unix_listener
from tests.doubles.operations import (
    AGENTS,
    INSTANCE_INFO,
    FakeOperations,
    ep,
    make_agent_view,
    make_lb_view,
    make_status,
)

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


ROOT = Path(__file__).resolve().parents[2]
N_LBS, PER_LB, FLIPS_PER_TICK = 1000, 10, 500
TICK_S = 0.5
HEALTHY_TEXT, PANES_TEXT = b"HEALTHY", b"Endpoints"
KEYS_BY_ACTION = {
    "another pane": (b"1", b"2"),
    "the next row": (b"j",),
    "the next page": (b"\x1b[6~",),
    "the last row, the first": (b"G", b"g"),
    "another order": (b"s",),
    "fold a name, unfold it": (b"\x1b[D", b"\x1b[C"),
    "details, and back": (b"\r", b"\x1b"),
    "search": (b"/",),
    "a letter of it": (b"n", b"0", b"1", b"\x7f", b"\x7f", b"\x7f"),
}
ROUNDS = 12
QUIET_S = 0.05
"""A key press counts as handled when nothing was drawn for this long."""
DNSLBCTL_SCRIPT = f"""
import sys
sys.path.insert(0, {str(ROOT)!r})
from dnslbctl.__main__ import main
sys.exit(main(sys.argv[1:]))
"""


# ------------------------------------------------------------------------------ the daemon's side


def large_status(*, shares_servers: bool) -> Status:
    lbs = []
    for i in range(N_LBS):
        network = "10.0.0" if shares_servers else f"10.{i >> 8}.{i & 255}"
        endpoints = (ep(f"https://{network}.{j}:443") for j in range(1, PER_LB + 1))
        lbs.append(make_lb_view(f"n{i:04}.example.org", *endpoints))
    status = make_status(*lbs)
    votes = bytes(status.agents[0].report.votes)  # type: ignore[union-attr]
    agents = (*AGENTS, "a4", "a5")
    recent_votes = RecentVotes().with_votes(
        dict.fromkeys(agents, votes), status.monitors, time.time() - 1000
    )
    agent_views = tuple(make_agent_view(name, status.monitors, votes) for name in agents)
    return replace(status, agents=agent_views, recent=recent_votes)


def flip_endpoints(status: Status, tick: int, name_count: int) -> Status:
    """Flip this many endpoints across this many names, keeping the number of healthy ones."""
    lbs = dict(status.loadbalancers)
    all_names = [*lbs]
    for index in range(name_count):
        view = lbs[all_names[(tick * name_count + index) % N_LBS]]
        flips_per_name = FLIPS_PER_TICK // name_count
        endpoints = tuple(
            endpoint._replace(
                counts_as="dead" if endpoint.counts_as == "living" else "living",
                reason=f"turned at tick {tick}",
            )
            for endpoint in view.endpoints[:flips_per_name]
        )
        endpoints += view.endpoints[flips_per_name:]
        lbs[view.name] = replace(view, build=lambda rows=endpoints: rows)  # type: ignore[misc]
    return replace(status, loadbalancers=lbs)


def serve_control_api(path: str, flipped_name_count: int, *, shares_servers: bool) -> None:
    async def run() -> None:
        operations = FakeOperations(large_status(shares_servers=shares_servers))
        server = ControlServer(
            ControlHandlers(operations, operations, INSTANCE_INFO, Clock()),
            on_error=lambda error: None,
        )
        listener = await open_unix_listener(Path(path))
        async with trio.open_nursery() as nursery:
            await nursery.start(lambda **k: server.serve([listener], **k))
            for tick in range(10**9 if flipped_name_count else 0):
                await trio.sleep(TICK_S)
                operations.set_status(
                    flip_endpoints(operations.status.value, tick, flipped_name_count)
                )

    trio.run(run)


# ------------------------------------------------------------------------------------ a terminal


class TerminalProcess:
    """A program on a terminal, started by the constructor."""

    def __init__(self, argv: list[str], environ: dict[str, str], size: tuple[int, int]) -> None:
        self.start_time = time.perf_counter()
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            os.execve(sys.executable, [sys.executable, *argv], environ)
        fcntl.ioctl(self.fd, termios.TIOCSWINSZ, struct.pack("HHHH", size[1], size[0], 0, 0))
        self.output = b""

    def read(self, timeout_s: float) -> bytes:
        """Return the output that arrives within ``timeout_s``, or b""."""
        if not select.select([self.fd], [], [], max(timeout_s, 0))[0]:
            return b""
        try:
            data = os.read(self.fd, 1 << 20)
        except OSError:
            return b""
        self.output += data
        return data

    def wait_for_output(self, text: bytes, timeout_s: float = 120.0) -> float:
        """Return the seconds from the program's start until ``text`` appeared."""
        deadline = time.perf_counter() + timeout_s
        while text not in self.output:
            if time.perf_counter() > deadline:
                raise SystemExit(f"{text!r} did not come: {self.output[-500:]!r}")
            self.read(0.2)
        return time.perf_counter() - self.start_time

    def kill(self) -> None:
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        os.close(self.fd)


def process_cpu_time_s(pid: int) -> float:
    """Return the CPU time of all its running threads."""
    stat_files = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(stat_file.read_text().split()[0]) for stat_file in stat_files) / 1e9


def memory_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmRSS"))) / 1024


# ---------------------------------------------------------------------------------- measurements


def measure_startup(environ: dict[str, str], round_count: int) -> None:
    console_argv = ["-c", DNSLBCTL_SCRIPT]
    status = ["-c", DNSLBCTL_SCRIPT, "status"]
    times_by_case: dict[str, list[float]] = {}

    def record_time(name: str, seconds: float, round_index: int) -> None:
        if round_index >= 0:  # the first round fills the cache of byte code
            times_by_case.setdefault(name, []).append(seconds)

    for round_index in range(-1, round_count):
        for name, argv in (("python3 -c pass", ["-c", "pass"]), ("dnslbctl status", status)):
            start_time = time.perf_counter()
            subprocess.run([sys.executable, *argv], env=environ, check=True, capture_output=True)
            record_time(name, time.perf_counter() - start_time, round_index)
        console = TerminalProcess(console_argv, environ, (80, 24))
        record_time("console: first paint", console.wait_for_output(HEALTHY_TEXT), round_index)
        record_time("console: takes keys", console.wait_for_output(PANES_TEXT), round_index)
        console.kill()
    baseline_s = statistics.median(times_by_case["python3 -c pass"])
    print(f"{'after exec':28}{'median':>9}{'worst':>9}{'ratio':>8}")
    for name, times in times_by_case.items():
        median = statistics.median(times)
        print(f"{name:28}{median * 1e3:7.0f}ms{max(times) * 1e3:7.0f}ms{median / baseline_s:7.1f}x")


def measure_watch_overhead(environ: dict[str, str], server_pid: int, duration_s: float) -> None:
    start_time, start_cpu_s = time.perf_counter(), process_cpu_time_s(server_pid)
    time.sleep(duration_s)
    idle_share = (process_cpu_time_s(server_pid) - start_cpu_s) / (time.perf_counter() - start_time)
    console_argv = ["-c", DNSLBCTL_SCRIPT]
    console = TerminalProcess(console_argv, environ, (200, 60))
    console.wait_for_output(PANES_TEXT)
    settle_deadline = time.perf_counter() + 3
    while time.perf_counter() < settle_deadline:
        console.read(0.1)
    start_time = time.perf_counter()
    start_cpu_s, server_cpu_s = process_cpu_time_s(console.pid), process_cpu_time_s(server_pid)
    output_bytes = 0
    while time.perf_counter() < start_time + duration_s:
        output_bytes += len(console.read(0.1))
    elapsed_s = time.perf_counter() - start_time
    cpu_share = (process_cpu_time_s(console.pid) - start_cpu_s) / elapsed_s
    server_share = (process_cpu_time_s(server_pid) - server_cpu_s) / elapsed_s
    start_time, start_cpu_s = time.perf_counter(), process_cpu_time_s(console.pid)
    latencies_s = [measure_key_latency_s(console, b"21"[i % 2 : i % 2 + 1]) for i in range(40)]
    keys_cpu_s = (
        process_cpu_time_s(console.pid)
        - start_cpu_s
        - cpu_share * (time.perf_counter() - start_time)
    )
    print(f"console           {cpu_share:7.1%} of a core {memory_mb(console.pid):6.0f} MB resident")
    print(f"to the terminal   {output_bytes / elapsed_s / 1024:7.1f} kB/s")
    quantiles = statistics.quantiles(latencies_s, n=20)
    print(
        f"a key is answered {statistics.median(latencies_s) * 1e3:7.0f} ms median "
        f"{quantiles[-1] * 1e3:4.0f} ms p95 {max(latencies_s) * 1e3:4.0f} ms worst"
    )
    print(f"a key costs       {keys_cpu_s / len(latencies_s) * 1e3:7.0f} ms of a core")
    print(f"daemon's side     {server_share:7.1%} of a core, without a watcher {idle_share:.1%}")
    console.kill()


def measure_key_latency_s(console: TerminalProcess, key: bytes) -> float:
    """Return the time from a key that switches panes until the tabs show the switch."""
    quiet_deadline = time.perf_counter() + 0.07
    while time.perf_counter() < quiet_deadline:
        console.read(0.02)
    console.output = b""
    start_time = time.perf_counter()
    os.write(console.fd, key)
    while b"Members" not in console.output:
        console.read(1.0)
        if time.perf_counter() - start_time > 5:
            raise SystemExit(f"{key!r} was not answered: {console.output[-300:]!r}")
    return time.perf_counter() - start_time


def measure_key_presses(environ: dict[str, str]) -> None:
    console = TerminalProcess(["-c", DNSLBCTL_SCRIPT], environ, (200, 60))
    console.wait_for_output(PANES_TEXT)
    load_deadline = time.perf_counter() + 2
    while time.perf_counter() < load_deadline:
        console.read(0.1)
    time_key_press(console, b"2")
    print(
        f"\n{'ms of a core until':26}{'it answers':>12}{'worst':>7}{'all is drawn':>14}{'worst':>7}"
    )
    for name, keys in KEYS_BY_ACTION.items():
        press_count = 1 if name == "search" else ROUNDS
        first_byte_s, last_output_s = zip(
            *(time_key_press(console, keys[i % len(keys)]) for i in range(press_count)), strict=True
        )
        print(
            f"{name:26}{statistics.median(first_byte_s) * 1e3:12.0f}{max(first_byte_s) * 1e3:7.0f}"
            f"{statistics.median(last_output_s) * 1e3:14.0f}{max(last_output_s) * 1e3:7.0f}"
        )
    console.kill()


def time_key_press(console: TerminalProcess, key: bytes) -> tuple[float, float]:
    """Measure a key press until the first output, and until the last."""
    while console.read(QUIET_S):
        pass
    start_cpu_s = process_cpu_time_s(console.pid)
    os.write(console.fd, key)
    console.read(5.0)
    first_output_s = last_output_s = process_cpu_time_s(console.pid) - start_cpu_s
    while console.read(QUIET_S):
        last_output_s = process_cpu_time_s(console.pid) - start_cpu_s
    return first_output_s, last_output_s


def console_environ(directory: str, path: str) -> dict[str, str]:
    environ = {
        **os.environ,
        "DNSLB_SOCKET": path,
        "TERM": "xterm-256color",
        "COLORTERM": "truecolor",
        "PYTHONPYCACHEPREFIX": f"{directory}/cache",
    }
    for variable in ("PYTHONDONTWRITEBYTECODE", "NO_COLOR", "COLUMNS", "LINES"):
        environ.pop(variable, None)
    return environ


@contextmanager
def running_server(path: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen([sys.executable, __file__, "serve", path, *arguments])
    try:
        while not os.path.exists(path):
            time.sleep(0.05)
        yield process
    finally:
        process.kill()
        process.wait()
        Path(path).unlink()


def cpu_times_during(consoles: Sequence[TerminalProcess], duration_s: float) -> list[float]:
    """Read the output of consoles that run side by side, and return each one's CPU time."""
    start_times_s = [process_cpu_time_s(console.pid) for console in consoles]
    deadline = time.perf_counter() + duration_s
    while time.perf_counter() < deadline:
        for console in consoles:
            console.read(0.05)
    pairs = zip(consoles, start_times_s, strict=True)
    return [process_cpu_time_s(console.pid) - start_s for console, start_s in pairs]


def compare_consoles(scripts: Sequence[str], environ: dict[str, str], *, is_idle: bool) -> None:
    """Print the CPU time of both consoles: for the start and for keys, or else for watching."""
    consoles = [TerminalProcess(["-c", script], environ, (200, 60)) for script in scripts]

    def report(label: str, times_s: Sequence[float]) -> None:
        old_s, new_s = times_s
        print(f"  {label:24}{old_s * 1e3:8.0f}ms{new_s * 1e3:8.0f}ms{new_s / old_s:7.2f}x")

    try:
        for console in consoles:
            console.wait_for_output(b"last write")
        cpu_times_during(consoles, 3)
        if not is_idle:
            report("watching for 20 s", cpu_times_during(consoles, 20))
            return
        report("start", [process_cpu_time_s(console.pid) for console in consoles])
        key_times_s = []
        for key in b"2jjjGgsss41" * 2:
            for console in consoles:
                os.write(console.fd, bytes([key]))
            key_times_s.append(cpu_times_during(consoles, 0.7))
        report("a key", [*map(statistics.mean, zip(*key_times_s, strict=True))])
    finally:
        for console in consoles:
            console.kill()


def compare_with(wheel: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(f"{directory}/old")
        scripts = [DNSLBCTL_SCRIPT.replace(str(ROOT), f"{directory}/old"), DNSLBCTL_SCRIPT]
        path = f"{directory}/here.sock"
        environ = console_environ(directory, path)
        for script in scripts:  # Fill the cache of byte code.
            imports = script.replace(
                "sys.exit(main(sys.argv[1:]))", "import dnslbctl.console.launch"
            )
            subprocess.run([sys.executable, "-c", imports], env=environ, check=True)
        for shape in ("distinct", "shared"):
            print(f"{f'{shape} servers':26}{'earlier':>10}{'this':>10}{'ratio':>8}")
            for name_count in (0, 500):
                with running_server(path, str(name_count), shape):
                    compare_consoles(scripts, environ, is_idle=not name_count)


def main(
    start_rounds: int, watch_s: float, flipped_name_counts: Sequence[int] = (50, 500, 0)
) -> None:
    """Run the benchmark. ``flipped_name_counts`` has the numbers of names that change state."""
    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/here.sock"
        environ = console_environ(directory, path)
        for names in flipped_name_counts:
            with running_server(path, str(names)) as server_process:
                if not names:
                    measure_key_presses(environ)
                    continue
                if names == 50:
                    measure_startup(environ, start_rounds)
                print(
                    f"\n{N_LBS * PER_LB:,} endpoints, {FLIPS_PER_TICK} of {names} names turn every "
                    f"{TICK_S:g} s, at 200 x 60"
                )
                measure_watch_overhead(environ, server_process.pid, watch_s)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve", path, name_count, *options]:
            serve_control_api(path, int(name_count), shares_servers="shared" in options)
        case ["compare", wheel]:
            compare_with(wheel)
        case ["keys"]:
            main(0, 0, flipped_name_counts=(0,))
        case arguments:
            main(*(int(arg) for arg in (*arguments, *("8", "10")[len(arguments) :])))
