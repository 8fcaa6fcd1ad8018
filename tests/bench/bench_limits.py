"""Measures a daemon with 20,000 endpoints, each figure with a baseline from the same run.

Run: ``python -m tests.bench.bench_limits [CASE]...``. Reported, not asserted.
The endpoints are not checked (protocol none); `bench_prober.py` has the cost of checks.

| case | what | goal |
|---|---|---|
| zones | 2,000 zone files, each with a new name of ten addresses | 15 s |
| names | one zone file with 5,000 new names of four addresses | 6 s |
| both | 2,000 zone files, each with five new names of two addresses | 15 s |
| refused | as ``names``, but one of them has an underscore, which the provider refuses | |
| in these | a failure meanwhile; memory afterwards; a reload with one change | 0.5 s; 150 MB; 1 s |
| plan | ``dnslb plan`` before the first publication of ``zones`` | 6 s of CPU |
| replay | ``dnslb replay`` of a day of ``zones``, a failure every ten minutes | 5 s of CPU |
"""

from __future__ import annotations

import gzip
import json
import math
import os
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections import deque
from collections.abc import Callable, Iterable
from pathlib import Path

from dnslb.decide.events_and_actions import (
    Action,
    DeadlineReached,
    Event,
    FindZones,
    PublishStatus,
    ReportArrived,
    ZoneLookupEnded,
    ZoneResult,
    ZoneResultBatch,
)
from dnslb.journal import recorder
from dnslb.journal.codec.line_format import FORMAT_VERSION, HeaderLine, to_bytes
from dnslb.journal.codec.step_encoder import StepEncoder
from dnslb.journal.files import JournalFileWriter, list_journal_files
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.dns.records import RRset, RRsetKey, ZoneReading
from dnslb.model.votes.health import DOWN, UP, Report
from tests.bench.bench_shared_server import Daemon, ZoneFileSetup, own_ip, wait_until
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.system.harness import DAEMON_COMMAND, Endpoint

ENDPOINT_COUNT = 20_000
WORKLOAD_SHAPES = {"zones": (2000, 1, 10), "names": (1, 5000, 4), "both": (2000, 5, 2)}
WORKLOAD_SHAPES["refused"] = WORKLOAD_SHAPES["names"]
"""Zones, names in each, addresses of each."""
FAILURES_MAX, FAILURE_GAP_S = 8, 1.5
ZONE_HEADER = (
    "$TTL 300\n@ IN SOA ns hostmaster ( 1 3600 600 86400 300 )\n  IN NS ns\nns IN A 127.0.0.1\n"
)


def print_result(label: str, value: float, unit: str, baseline: float, baseline_label: str) -> None:
    print(
        f"  {label:34} {value:7.2f} {unit:2} {value / baseline:6.1f} times {baseline_label} "
        f"({baseline:.3g} {unit})",
        flush=True,
    )


def addresses_by_name(shape: str) -> dict[str, list[str]]:
    zone_count, name_count, ip_count = WORKLOAD_SHAPES[shape]
    return {
        f"n{n}.z{z}.example": [own_ip((z * name_count + n) * ip_count + a) for a in range(ip_count)]
        for z in range(zone_count)
        for n in range(name_count)
    }


class Installation:
    """Zone files without the new names.

    Further zones each have one name that is already published, and whose server can fail.
    """

    def __init__(self, directory: Path, shape: str) -> None:
        zone_count = WORKLOAD_SHAPES[shape][0]
        self.files = ZoneFileSetup(directory, zone_count)
        for path in self.files.paths:
            path.write_text(ZONE_HEADER)
        self.addresses_by_name = addresses_by_name(shape)
        lb_lines = [
            f'"{name}" = {[f"none://{address}:80" for address in addresses]}'
            for name, addresses in self.addresses_by_name.items()
        ]
        self.endpoints_to_fail = {}
        for i in range(FAILURES_MAX):
            path, endpoint = self.files.directory / f"old{i}.example.zone", Endpoint()
            path.write_text(f"{ZONE_HEADER}www 60 IN A 192.0.2.1\nwww 60 IN A 192.0.2.2\n")
            self.endpoints_to_fail[path] = endpoint
            monitor = f'{{ monitor = "tcp://127.0.0.1:{endpoint.port}", address = "192.0.2.2" }}'
            # Checked often, so that the figure is not the wait for the next check.
            table = f'{{ interval = 0.1, endpoints = ["none://192.0.2.1:80", {monitor}] }}'
            lb_lines.append(f'"www.old{i}.example" = {table}')
        # Their endpoints count for the limit, too.
        for name in list(self.addresses_by_name)[
            : math.ceil(2 * FAILURES_MAX / WORKLOAD_SHAPES[shape][2])
        ]:
            del self.addresses_by_name[name], lb_lines[0]
        if shape == "refused":
            name = list(self.addresses_by_name)[len(lb_lines) // 3]
            del self.addresses_by_name[name]
            lb_lines = [line.replace(f'"{name}"', f'"{name[:3]}_{name[3:]}"') for line in lb_lines]
        global_settings = f"{self.files.settings}adopt-existing = true\n"
        self.daemon = Daemon(directory, global_settings, "\n".join(lb_lines))
        self.config = directory / "dnslb.toml"

    def wait_published(self) -> None:
        counts_by_zone: dict[str, int] = {}
        for name, addresses in self.addresses_by_name.items():
            zone = name.partition(".")[2]
            counts_by_zone[zone] = counts_by_zone.get(zone, 0) + len(addresses)
        for zone, expected_count in counts_by_zone.items():
            path = self.files.directory / f"{zone}.zone"
            wait_until(lambda p=path, n=expected_count: p.read_bytes().count(b"198.18.") == n)

    def fail_endpoints_until(self, stop_event: threading.Event, durations_s: list[float]) -> None:
        for path, endpoint in self.endpoints_to_fail.items():
            if stop_event.wait(FAILURE_GAP_S):
                return
            started_at = time.perf_counter()
            endpoint.down()
            wait_until(lambda path=path: b"192.0.2.2" not in path.read_bytes(), 60)
            durations_s.append(time.perf_counter() - started_at)

    def close(self) -> None:
        if self.daemon.process is not None:
            self.daemon.process.kill()
            self.daemon.process.wait()
        for endpoint in self.endpoints_to_fail.values():
            endpoint.down()


def memory_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize() / 1e6


def measure_cpu_s(work: Callable[[], object]) -> float:
    start_cpu_s = time.process_time()
    work()
    return time.process_time() - start_cpu_s


def measure_parser_memory_mb(config: Path) -> float:
    """Return the memory of an interpreter that has only parsed the configuration."""
    code = "import sys, tomllib; _ = tomllib.load(open(sys.argv[1], 'rb')); print(); input()"
    pipe_kwargs = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", code, config], **pipe_kwargs) as process:
        process.stdout.readline()
        used_mb = memory_mb(process.pid)
        process.communicate(b"\n")
    return used_mb


def measure_publish(installation: Installation) -> None:
    daemon, failover_times, stop_event = installation.daemon, [], threading.Event()
    ready_s = daemon.start()
    failure_thread = threading.Thread(
        target=installation.fail_endpoints_until, args=(stop_event, failover_times)
    )
    started_at = time.perf_counter()
    failure_thread.start()
    try:
        installation.wait_published()
        published_s = time.perf_counter() - started_at
    finally:
        stop_event.set()
        failure_thread.join()
    _, used_cpu_s = daemon.wait_until_idle()
    used_mb = memory_mb(daemon.process.pid)
    text = installation.config.read_text()
    installation.config.write_text(
        text.replace(f"//{own_ip(ENDPOINT_COUNT - 1)}:", "//192.0.2.77:")
    )
    daemon.process.send_signal(signal.SIGHUP)
    wait_until(lambda: b"192.0.2.77" in installation.files.paths[-1].read_bytes())
    reload_s = daemon.wait_until_idle()[1] - used_cpu_s
    daemon.stop()
    files_s = installation.files.bare()
    print(f"  ready after {ready_s:.1f} s; {used_cpu_s:.1f} s of CPU until it is at rest")
    print_result("first publication", published_s, "s", files_s, "replacing the files")
    per_file_s = files_s / len(installation.files.paths)
    for label, statistic in (("median", statistics.median), ("longest", max)):
        if failover_times:
            print_result(
                f"{len(failover_times)} deaths meanwhile, {label}",
                statistic(failover_times),
                "s",
                per_file_s,
                "one file",
            )
    print_result(
        "memory",
        used_mb,
        "MB",
        measure_parser_memory_mb(installation.config),
        "the parsed configuration",
    )
    print_result(
        "reload, CPU", reload_s, "s", measure_cpu_s(lambda: tomllib.loads(text)), "parsing it"
    )


def measure_command(directory: Path, *args: str | Path, exit_code: int) -> tuple[float, bytes]:
    """Return a command's CPU time and output, with precompiled bytecode as in an installation."""
    environment = {**os.environ, "PYTHONPYCACHEPREFIX": str(directory / "compiled")}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    subprocess.run(
        [*DAEMON_COMMAND, args[0], "--help"], env=environment, capture_output=True, check=True
    )
    start_cpu_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    result = subprocess.run(
        [*DAEMON_COMMAND, *args], env=environment, capture_output=True, check=False
    )
    assert result.returncode == exit_code, (result.stdout[-1000:], result.stderr[-1000:])
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - start_cpu_s, result.stdout


def measure_plan(installation: Installation) -> None:
    config = installation.config
    plan_cpu_s, output = measure_command(config.parent, "plan", "-cfg", config, exit_code=2)
    assert output.count(b"  + 198.18.") == sum(map(len, installation.addresses_by_name.values()))
    baseline_s = measure_cpu_s(lambda: tomllib.loads(config.read_text()))
    baseline_s += measure_cpu_s(lambda: [path.read_bytes() for path in installation.files.paths])
    print_result("dnslb plan, CPU", plan_cpu_s, "s", baseline_s, "reading the files")


class RecordingSim(ControllerSim):
    """Writes a journal as the daemon does. Finds and reads a zone without a look at the others."""

    def start_recording(self, directory: Path) -> None:
        self.writer = JournalFileWriter(directory, 1 << 30, 1e9)
        self.encoder = StepEncoder()
        self.start_journal_file(is_first=True)

    def start_journal_file(self, *, is_first: bool) -> None:
        self.writer.rotate(self.now.wall)
        header = HeaderLine(FORMAT_VERSION, "run", "here", "bench", self.now.wall, is_first)
        bytes_written = self.write_lines(
            [header] if is_first else [header, *self.encoder.snapshot_lines()]
        )
        self.bytes_until_rotation = (
            max(recorder.ROTATION_BYTES_MIN, recorder.ROTATION_SIZE_FACTOR * bytes_written)
            - bytes_written
        )

    def write_lines(self, lines: Iterable[object]) -> int:
        data = b"".join(to_bytes(line) + b"\n" for line in lines)
        self.writer.enqueue(data)
        return len(data)

    def feed(self, event: Event) -> list[Action]:
        queue = deque([event])
        while queue or (self.controller.deadline() or math.inf) <= self.now.mono:
            results = []
            while queue and len(results) < 50 and isinstance(queue[0], ZoneResult):
                results.append(queue.popleft())
            if results:
                event = ZoneResultBatch(tuple(results))
            else:
                event = queue.popleft() if queue else DeadlineReached()
            actions = self.controller.step(event, self.now)
            self.bytes_until_rotation -= self.write_lines(
                self.encoder.encode(event, self.now, actions)
            )
            for action in actions:
                if isinstance(action, FindZones):
                    queue += [
                        ZoneLookupEnded(name, name.partition(".")[2]) for name in action.names
                    ]
                elif not isinstance(action, PublishStatus):
                    queue += self._execute(action)
        if self.bytes_until_rotation <= 0:
            self.writer.flush()
            self.start_journal_file(is_first=False)
        return []

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading:
        keys = [RRsetKey(name, "A") for name in names]
        return ZoneReading(zone, names, {key: RRset(key, *self.records[key]) for key in keys})


def record_a_day(directory: Path) -> None:
    ips_by_name = addresses_by_name("zones")
    lbs = [make_balancer(name, *addresses) for name, addresses in ips_by_name.items()]
    records_by_key = {
        RRsetKey(name, "A"): (60, tuple(sorted(ips))) for name, ips in ips_by_name.items()
    }
    sim = RecordingSim(settings(*lbs, agents=("a1",)), records=records_by_key)
    sim.start_recording(directory)
    sim.start()
    monitors = sim.settings.monitors
    for tick in range(24 * 360):  # An agent without news reports every ten seconds.
        votes, reasons_by_index = bytearray([UP]) * ENDPOINT_COUNT, {}
        if tick % 60 in range(30, 36):
            votes[tick // 60 * 100], reasons_by_index[tick // 60 * 100] = DOWN, Reason("refused")
        now = sim.now
        sim.feed(
            ReportArrived(
                Report("a1", monitors, bytes(votes), now.mono, now.wall, reasons_by_index)
            )
        )
        tick_end_mono = now.mono + 10
        while (due_mono := sim.controller.deadline() or math.inf) < tick_end_mono:
            sim.now = sim.now.advanced_by(due_mono - sim.now.mono + 1e-6)
            sim.feed(DeadlineReached())
        sim.now = sim.now.advanced_by(tick_end_mono - sim.now.mono)
    assert len(sim.applied_plans) == 2 * 24 * 6
    sim.writer.flush()


def measure_replay(directory: Path) -> None:
    journal_dir = directory / "journal"
    record_a_day(journal_dir)
    replay_cpu_s, _ = measure_command(directory, "replay", "--journal", journal_dir, exit_code=0)

    def parse_journal() -> None:
        for path in list_journal_files(journal_dir):
            with (gzip.open if path.suffix == ".gz" else open)(path, "rb") as file:
                for line in file:
                    json.loads(line)

    print_result(
        "dnslb replay, CPU", replay_cpu_s, "s", measure_cpu_s(parse_journal), "parsing its lines"
    )


def main() -> None:
    for case in sys.argv[1:] or ("zones", "names", "both", "refused", "plan", "replay"):
        print(case, flush=True)
        with tempfile.TemporaryDirectory() as name:
            if case == "replay":
                measure_replay(Path(name))
                continue
            installation = Installation(Path(name), "zones" if case == "plan" else case)
            try:
                measure_plan(installation) if case == "plan" else measure_publish(installation)
            finally:
                installation.close()


if __name__ == "__main__":
    main()
