"""Measures whether memory grows under accelerated churn, for one instance and for three members.

    python -m tests.bench.bench_soak [--baseline WHEEL] [--changes N] [--only single|cluster]

All installations follow the same web servers and targets file at the same time. A round changes
the records of about 140 names on a few servers, and ends when every BIND returns them.

Goal: over 20,000 changes, a process grows by at most 5% in the second half, and ends below 1.5
times its size after the first minute. An installation stops once all its processes exceed that.
SIGTERM ends the run after the current round, with the figures so far.
"""

from __future__ import annotations

import argparse
import compileall
import signal
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from statistics import median

import trio

import dnslb
from tests.bench.side_by_side.baseline import add_baseline_option, with_baselines
from tests.bench.side_by_side.figures import render_text_table
from tests.bench.side_by_side.programs import cpu_s
from tests.churn.processes import Cluster, Single, WebServers, running
from tests.churn.workload import BATCHED, Churn

CHECK_INTERVAL_S = 2
ROUND_S = 10.5
"""The shortest round. The state keeps withdrawals for 11 minutes, about the first half."""
ROUND_S_MAX = 30.0
ROUNDS_PER_TRANSFER = 10
SMOOTHING_ROUNDS = 5
GROWTH_MAX = 1.5
stop_requested = threading.Event()


def resident_mb(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) * 0.001024


async def follow_round(program: Single, churn: Churn) -> None:
    """Send the round's commands and wait for its records. Print whatever goes wrong."""
    start_time = trio.current_time()
    program.configure(churn.tables_toml)
    problems = await churn.operate(program.members, program.request, ROUNDS_PER_TRANSFER)
    await trio.sleep_until(start_time + ROUND_S)
    wrong = churn.expected_records | {name: set() for name in churn.deleted_names}
    while wrong := {name: ips for name, ips in wrong.items() if program.resolve(name) != ips}:
        if trio.current_time() > start_time + ROUND_S_MAX:
            problems.append(f"DNS is late for {len(wrong)} names, such as {min(wrong)}")
            break
        await trio.sleep(1)
    for problem in problems:
        print(f"round {churn.round}, {program.title}: {problem}", file=sys.stderr)


class MemoryLog:
    """The resident memory of an installation's processes after each round."""

    def __init__(self, program: Single) -> None:
        self.program = program
        self._sizes_by_pid: dict[int, list[float]] = {pid: [] for pid in program.member_pids}
        self._first_minute_by_pid: dict[int, float] = {}

    def record(self, elapsed_s: float) -> list[float]:
        for pid, sizes_mb in self._sizes_by_pid.items():
            sizes_mb.append(resident_mb(pid))
            if elapsed_s <= 60 or len(sizes_mb) == 1:
                self._first_minute_by_pid[pid] = sizes_mb[-1]
        return [sizes_mb[-1] for sizes_mb in self._sizes_by_pid.values()]

    def _figures_mb(self, pid: int) -> tuple[float, float, float]:
        sizes_mb = self._sizes_by_pid[pid]
        half_mb = median(sizes_mb[: len(sizes_mb) // 2 + 1][-SMOOTHING_ROUNDS:])
        return self._first_minute_by_pid[pid], half_mb, median(sizes_mb[-SMOOTHING_ROUNDS:])

    @property
    def has_missed_goal(self) -> bool:
        figures = map(self._figures_mb, self._sizes_by_pid)
        return all(end_mb > GROWTH_MAX * first_mb for first_mb, _, end_mb in figures)

    def rows(self, change_count: int) -> Iterator[list[str]]:
        for pid in self._sizes_by_pid:
            first_mb, half_mb, end_mb = self._figures_mb(pid)
            cells = [f"{mb:.1f} MB" for mb in (first_mb, half_mb, end_mb)]
            cells += f"{end_mb / half_mb - 1:+.1%}", f"{end_mb / first_mb:.2f}"
            yield [self.program.title, str(change_count), *cells, f"{cpu_s(pid):.0f} s"]


async def soak(programs: list[Single], churn: Churn, servers: WebServers, change_count: int) -> str:
    await trio.sleep(15)
    start_time = trio.current_time()
    logs = [*map(MemoryLog, programs)]
    rows = [["", "changes", "first minute", "half", "end", "second half", "end / first", "CPU"]]
    while logs:
        churn.advance()
        servers.addresses = churn.running_addresses
        churn.write_targets()
        async with trio.open_nursery() as nursery:
            for log in logs:
                nursery.start_soon(follow_round, log.program, churn)
        elapsed_s = trio.current_time() - start_time
        sizes = " ".join(f"{mb:.1f}" for log in logs for mb in log.record(elapsed_s))
        used = " ".join(f"{log.program.cpu_s:.0f}" for log in logs)
        progress = f"{elapsed_s:.0f} s, {churn.change_count} changes: {sizes} MB; {used} CPU-s"
        print(progress, file=sys.stderr)
        is_finished = churn.change_count >= change_count or stop_requested.is_set()
        for log in [*logs]:
            if is_finished or log.has_missed_goal:
                rows += log.rows(churn.change_count)
                logs.remove(log)
                log.program.stop()
    return render_text_table(rows)


def main() -> None:
    classes_by_name = {"single": Single, "cluster": Cluster}
    parser = argparse.ArgumentParser(description=__doc__)
    add_baseline_option(parser)
    parser.add_argument("--changes", type=int, default=20_000)
    parser.add_argument("--only", choices=classes_by_name)
    options = parser.parse_args()
    if not 1 <= options.changes <= 1_000_000:
        parser.error("--changes must be between 1 and 1000000")
    signal.signal(signal.SIGTERM, lambda *_: stop_requested.set())
    # Compiling at startup would add to the memory; an installed package is compiled too.
    compileall.compile_dir(Path(dnslb.__file__).parent, quiet=1)
    selected = [cls for name, cls in classes_by_name.items() if options.only in (None, name)]
    servers = WebServers()
    with (
        tempfile.TemporaryDirectory(prefix="dnslb-soak-") as name,
        with_baselines(selected, options.baseline) as classes,
    ):
        churn = Churn(Path(name) / "names.json", BATCHED, servers.port, CHECK_INTERVAL_S)
        servers.addresses = churn.running_addresses
        churn.write_targets()
        with running(classes, Path(name), churn.tables_toml) as programs:
            print(trio.run(soak, programs, churn, servers, options.changes))


if __name__ == "__main__":
    main()
