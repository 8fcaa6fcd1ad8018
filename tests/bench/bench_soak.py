"""Measures whether memory grows under accelerated churn, for one instance and for three members.

    python -m tests.bench.bench_soak [--baseline WHEEL] [--changes N] [--only single|cluster]

All installations follow the same web servers and targets file at the same time. A round changes
every name at once, which makes a change cheap, and ends when all of them have updated BIND.

Goal: over 20,000 changes, a process grows by at most 5% in the second half, and ends below 1.5
times its size after the first minute.
"""

from __future__ import annotations

import argparse
import compileall
import signal
import sys
import tempfile
from pathlib import Path
from statistics import median

import trio

import dnslb
from tests.bench.side_by_side.baseline import add_baseline_option, with_baselines
from tests.bench.side_by_side.figures import render_text_table
from tests.bench.side_by_side.programs import cpu_s
from tests.churn.processes import Cluster, Single, WebServers, running
from tests.churn.workload import Churn

NAME_COUNT = 80
CHECK_INTERVAL_S = 3
ROUND_S = 6.0
"""The shortest round. The state keeps withdrawals for 11 minutes, about the first half."""
ROUND_S_MAX = 30.0
ROUNDS_PER_TRANSFER = 10
SMOOTHING_ROUNDS = 5

Sample = dict[int, float]
"""The resident memory in MB, by process id."""


def resident_mb(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) * 0.001024


async def follow_round(program: Single, churn: Churn) -> None:
    """Send the round's commands and wait for its records. Print whatever goes wrong."""
    start_time = trio.current_time()
    program.configure(churn.tables_toml)
    problems = await churn.operate(program.members, program.request, ROUNDS_PER_TRANSFER)
    await trio.sleep_until(start_time + ROUND_S)
    wrong = churn.expected_records
    while wrong := {name: ips for name, ips in wrong.items() if program.resolve(name) != ips}:
        if trio.current_time() > start_time + ROUND_S_MAX:
            problems.append(f"DNS is late for {len(wrong)} names, such as {min(wrong)}")
            break
        await trio.sleep(1)
    for problem in problems:
        print(f"round {churn.round}, {program.title}: {problem}", file=sys.stderr)


async def soak(programs: list[Single], churn: Churn, servers: WebServers, change_count: int) -> str:
    pids = [pid for program in programs for pid in program.member_pids]
    await trio.sleep(15)
    start_time = trio.current_time()
    samples: list[Sample] = []
    first_minute: Sample = {}
    while churn.change_count < change_count:
        churn.advance()
        servers.addresses = churn.running_addresses
        churn.write_targets()
        async with trio.open_nursery() as nursery:
            for program in programs:
                nursery.start_soon(follow_round, program, churn)
        samples.append({pid: resident_mb(pid) for pid in pids})
        if not first_minute or trio.current_time() <= start_time + 60:
            first_minute = samples[-1]
        if churn.round % 10 == 0:
            sizes = " ".join(f"{mb:.1f}" for mb in samples[-1].values())
            print(f"{churn.change_count} changes: {sizes} MB", file=sys.stderr)
    title = f"{churn.change_count} changes in {(trio.current_time() - start_time) / 60:.0f} min"
    rows = [[title, "first minute", "half", "end", "second half", "end / first minute", "CPU"]]
    for program in programs:
        for pid in program.member_pids:
            sizes_mb = [sample[pid] for sample in samples]
            half_mb = median(sizes_mb[: len(samples) // 2 + 1][-SMOOTHING_ROUNDS:])
            end_mb = median(sizes_mb[-SMOOTHING_ROUNDS:])
            cells = [f"{mb:.1f} MB" for mb in (first_minute[pid], half_mb, end_mb)]
            cells += f"{end_mb / half_mb - 1:+.1%}", f"{end_mb / first_minute[pid]:.2f}"
            rows.append([program.title, *cells, f"{cpu_s(pid):.0f} s"])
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
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    # Compiling at startup would add to the memory; an installed package is compiled too.
    compileall.compile_dir(Path(dnslb.__file__).parent, quiet=1)
    selected = [cls for name, cls in classes_by_name.items() if options.only in (None, name)]
    servers = WebServers()
    with (
        tempfile.TemporaryDirectory(prefix="dnslb-soak-") as name,
        with_baselines(selected, options.baseline) as classes,
    ):
        churn = Churn(Path(name) / "names.json", NAME_COUNT, servers.port, CHECK_INTERVAL_S)
        servers.addresses = churn.running_addresses
        churn.write_targets()
        with running(classes, Path(name), churn.tables_toml) as programs:
            print(trio.run(soak, programs, churn, servers, options.changes))


if __name__ == "__main__":
    main()
