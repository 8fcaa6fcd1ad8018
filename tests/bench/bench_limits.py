"""Startup, memory and a reload with the maximum of 20,000 endpoints.

One instance publishes new names in zone files. Their endpoints are not checked; the benchmark
"prober" has the cost of checks. Meanwhile, servers of names in other zones fail. The shapes are:

    zones   each zone has one name with ten addresses
    names   one zone has all names, each with four addresses
    both    each zone has five names with two addresses
"""

import argparse
import os
import signal
import statistics
import subprocess
import tempfile
import threading
import time
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from ipaddress import IPv4Address
from itertools import count, islice
from pathlib import Path
from typing import Any, NamedTuple

import tomli_w

from tests.bench.options import bounded
from tests.bench.output import Table, print_progress
from tests.bench.side_by_side.programs import cpu_s, resident_mb
from tests.system.harness import DAEMON_COMMAND, Endpoint
from tests.system.servers.named import ZONE_HEADER

SMALLEST = "--endpoints 100 --shapes both"
ENDPOINTS_MAX = 20_000
FAILURES_MAX = 8
FAILURE_GAP_S = 1.5
WAIT_S_MAX = 300
IDLE_SHARE_MAX = 0.1
NEW_NETWORK = "198.18."
STABLE_ADDRESS, FAILING_ADDRESS, EDITED_ADDRESS = "192.0.2.1", "192.0.2.2", "192.0.2.3"


class Shape(NamedTuple):
    names_per_zone: int
    addresses_per_name: int


SHAPES = {"zones": Shape(1, 10), "names": Shape(ENDPOINTS_MAX, 4), "both": Shape(5, 2)}


class Installation:
    """A daemon that starts with empty zones, and a few published names whose server can fail."""

    def __init__(self, stack: ExitStack, shape: Shape, endpoint_count: int) -> None:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-limits-")))
        self.config_file = directory / "dnslb.toml"
        self.address_count_by_file: Counter[Path] = Counter()
        self._server_by_file: dict[Path, Endpoint] = {}
        self._log_file = directory / "log"
        self._zone_directory = directory / "zones"
        self._zone_directory.mkdir()
        new_names = self._add_new_names(shape, endpoint_count - 2 * FAILURES_MAX)
        config = {
            "election": "singleton",
            "provider": "file",
            "file-dir": str(self._zone_directory),
            "state-dir": str(directory / "state"),
            "control-socket": str(directory / "socket"),
            "port": 0,
            "adopt-existing": True,
            "guard": {"max-withdraw-total": "100%"},
            "lb": new_names | self._add_published_names(stack),
        }
        self.config_file.write_text(tomli_w.dumps(config))
        with self._log_file.open("wb") as log:
            command = [*DAEMON_COMMAND, "run", "--config", self.config_file]
            self.process = stack.enter_context(subprocess.Popen(command, stderr=log))
        stack.callback(self.process.kill)

    def _add_new_names(self, shape: Shape, endpoint_count: int) -> dict[str, Any]:
        endpoints = (f"none://{IPv4Address(f'{NEW_NETWORK}0.1') + n}:80" for n in count())
        tables = {}
        for number in range(endpoint_count // shape.addresses_per_name):
            zone = f"z{number // shape.names_per_zone}.example"
            tables[f"n{number}.{zone}"] = list(islice(endpoints, shape.addresses_per_name))
            self.address_count_by_file[self._write_zone(zone)] += shape.addresses_per_name
        return tables

    def _add_published_names(self, stack: ExitStack) -> dict[str, Any]:
        tables = {}
        for number in range(FAILURES_MAX):
            zone, server = f"old{number}.example", Endpoint()
            stack.callback(server.down)
            records = f"www A {STABLE_ADDRESS}\nwww A {FAILING_ADDRESS}\n"
            self._server_by_file[self._write_zone(zone, records)] = server
            endpoints = [
                f"none://{STABLE_ADDRESS}:80",
                {"monitor": f"tcp://127.0.0.1:{server.port}", "address": FAILING_ADDRESS},
            ]
            # Checked often, so that the figure is not the wait for the next check.
            tables[f"www.{zone}"] = {"interval": 0.1, "endpoints": endpoints}
        return tables

    def _write_zone(self, zone: str, records: str = "") -> Path:
        path = self._zone_directory / f"{zone}.zone"
        path.write_text(ZONE_HEADER + records)
        return path

    def wait_until_ready(self) -> None:
        self._wait_for_text(self._log_file, "ready: ", 1)

    def wait_until_published(self) -> None:
        for path, address_count in self.address_count_by_file.items():
            self._wait_for_text(path, NEW_NETWORK, address_count)

    def cpu_s_when_idle(self) -> float:
        def is_idle() -> bool:
            initial_cpu_s = cpu_s(self.process.pid)
            time.sleep(2)
            return cpu_s(self.process.pid) - initial_cpu_s < 2 * IDLE_SHARE_MAX

        self._wait_until(is_idle)
        return cpu_s(self.process.pid)

    def time_failovers(self, should_stop: threading.Event) -> list[float]:
        """Fail one server after the other, at least one, and return each failover's time."""
        times_s = []
        for path, server in self._server_by_file.items():
            if should_stop.wait(FAILURE_GAP_S) and times_s:
                break
            failed_at = time.monotonic()
            server.down()
            self._wait_for_text(path, FAILING_ADDRESS, 0)
            times_s.append(time.monotonic() - failed_at)
        return times_s

    def reload_with_one_change(self) -> None:
        text = self.config_file.read_text()
        self.config_file.write_text(text.replace(f"//{NEW_NETWORK}0.1:", f"//{EDITED_ADDRESS}:"))
        self.process.send_signal(signal.SIGHUP)
        self._wait_for_text(next(iter(self.address_count_by_file)), EDITED_ADDRESS, 1)

    def _wait_for_text(self, path: Path, text: str, occurrences: int) -> None:
        self._wait_until(lambda: path.read_bytes().count(text.encode()) == occurrences)

    def _wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_S_MAX
        while not condition():
            if time.monotonic() > deadline or self.process.poll() is not None:
                raise SystemExit(f"dnslb is stuck or exited:\n{self._log_file.read_text()[-2000:]}")
            time.sleep(0.02)


def replace_durably(paths: list[Path]) -> None:
    """Replace each file with the syncs that dnslb needs, but without any processing."""
    for path in paths:
        temp_path = path.with_name(f".{path.name}.new")
        with temp_path.open("wb") as file:
            file.write(path.read_bytes())
            file.flush()
            os.fsync(file.fileno())
        temp_path.rename(path)
        directory = os.open(path.parent, os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)


def duration_s(action: Callable[[], object]) -> float:
    began_at = time.monotonic()
    action()
    return time.monotonic() - began_at


def measure(installation: Installation) -> dict[str, str]:
    ready_s = duration_s(installation.wait_until_ready)
    is_published = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        failovers = thread.submit(installation.time_failovers, is_published)
        try:
            published_s = duration_s(installation.wait_until_published)
        finally:
            is_published.set()
    failover_times_s = failovers.result()
    start_cpu_s = installation.cpu_s_when_idle()
    memory_mb = resident_mb(installation.process.pid)
    installation.reload_with_one_change()
    reload_cpu_s = installation.cpu_s_when_idle() - start_cpu_s
    installation.process.kill()
    files = list(installation.address_count_by_file)
    files_s = duration_s(lambda: replace_durably(files))
    parsing_s = duration_s(lambda: tomllib.loads(installation.config_file.read_text()))
    return {
        "zone files": f"{len(files):,}",
        "ready after": f"{ready_s:.1f} s",
        "from ready to fully published, including `up-after` (3 s)": f"{published_s:.1f} s",
        "baseline: replacing the files": f"{files_s:.3f} s",
        "a failover in another zone meanwhile: median, maximum": (
            f"{statistics.median(failover_times_s):.1f} s, {max(failover_times_s):.1f} s"
        ),
        "CPU until idle": f"{start_cpu_s:.1f} s",
        "memory": f"{memory_mb:.0f} MB",
        "CPU for a reload with one change": f"{reload_cpu_s:.1f} s",
        "baseline: parsing the configuration": f"{parsing_s:.3f} s",
    }


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--endpoints", type=bounded(int, 100, ENDPOINTS_MAX), default=ENDPOINTS_MAX)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=[*SHAPES])


def run(options: argparse.Namespace) -> Iterator[Table]:
    columns = []
    for shape in options.shapes:
        print_progress(f"measuring the shape '{shape}'")
        with ExitStack() as stack:
            columns.append(measure(Installation(stack, SHAPES[shape], options.endpoints)))
    rows = [[label, *(column[label] for column in columns)] for label in columns[0]]
    yield Table(f"{options.endpoints:,} endpoints", [["", *options.shapes], *rows])
