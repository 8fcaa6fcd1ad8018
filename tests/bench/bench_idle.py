"""Measures the idle CPU and memory of dnslb beside PowerDNS, a minimal checker and another release.

    python tests/bench/bench_idle.py [--baseline WHEEL]

These are the idle rows of `tests/bench/peers`, over a longer time: all programs check the same 66
web servers on loopback once per second, at the same time.
"""

from __future__ import annotations

import argparse
import compileall
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import dnslb
from tests.bench.side_by_side.baseline import add_baseline_option, baseline_title, with_baselines
from tests.bench.side_by_side.command import (
    BenchmarkRound,
    ProgramError,
    describe_machine,
    find_installed_programs,
    parse_bounded_count,
    print_progress,
)
from tests.bench.side_by_side.endpoints import CLOSED_LISTENER
from tests.bench.side_by_side.figures import render_text_table
from tests.bench.side_by_side.programs import (
    BareChecker,
    CheckWorkload,
    Dnslb,
    DnslbCluster,
    PowerDns,
    Program,
)
from tests.bench.side_by_side.watch import DnsWatcher

SETTLE_S = 10.0
"""How long to let the programs finish their startup work, such as verifying the first writes."""

UsageSample = tuple[float, float]
"""The share of a core that a program used, and its resident memory in MB."""


def run_round(program_classes: Sequence[type[Program]], duration_s: float) -> list[UsageSample]:
    """Start all programs, and return what each uses while nothing fails and nobody queries."""
    with tempfile.TemporaryDirectory(prefix="dnslb-idle-") as name, ExitStack() as stack:
        bench_round = BenchmarkRound(stack, [CLOSED_LISTENER] * 3, None, seed=0)
        task = CheckWorkload(bench_round.sites, bench_round.port, interval_s=1)
        programs = [c(Path(name) / f"program-{n}", task) for n, c in enumerate(program_classes)]
        for program in programs:
            stack.callback(program.stop)
            program.start()
        with closing(DnsWatcher(programs, bench_round.sites)) as watcher:
            bench_round.wait_until_ready(watcher, programs)
        time.sleep(SETTLE_S)
        start_cpu_s = [program.cpu_s for program in programs]
        time.sleep(duration_s)
        for program in programs:
            if program.has_exited:
                raise ProgramError(program, "exited during the measurement")
        return [
            ((program.cpu_s - start_s) / duration_s, program.resident_mb)
            for program, start_s in zip(programs, start_cpu_s, strict=True)
        ]


def format_report(samples_by_title: dict[str, Sequence[UsageSample]]) -> str:
    """Return a table of the means, followed by dnslb's CPU use relative to the others."""
    cpu_by_title = {
        title: statistics.mean(c for c, _ in runs) for title, runs in samples_by_title.items()
    }
    table = [["", "% of a core", "in each round", "memory"]]
    for title, runs in samples_by_title.items():
        per_round_text = ", ".join(f"{core_share * 100:.2f}" for core_share, _ in runs)
        memory_mb = statistics.mean(mb for _, mb in runs)
        table.append(
            [title, f"{cpu_by_title[title] * 100:.2f}", per_round_text, f"{memory_mb:.1f} MB"]
        )
    title_pairs = [(Dnslb.title, PowerDns.title)]
    title_pairs += [
        (program_class.title, baseline_title(program_class))
        for program_class in (Dnslb, DnslbCluster)
    ]
    ratio_lines = [
        f"{title} uses {cpu_by_title[title] / cpu_by_title[baseline]:.2f} × the CPU of {baseline}."
        for title, baseline in title_pairs
        if {title, baseline} <= cpu_by_title.keys()
    ]
    return "\n".join([render_text_table(table), "", *ratio_lines])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_baseline_option(parser)
    parser.add_argument(
        "--rounds", type=parse_bounded_count, default=3, help="fresh starts (default 3)"
    )
    parser.add_argument(
        "--seconds", type=int, default=45, help="to measure in each round (default 45)"
    )
    options = parser.parse_args()
    if not 1 <= options.seconds <= 600:
        parser.error("--seconds must be between 1 and 600")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    program_classes, versions, notes = find_installed_programs([Dnslb, DnslbCluster, PowerDns])
    if Dnslb not in program_classes:
        raise SystemExit("\n".join(notes))
    program_classes.append(BareChecker)
    # Compiling at startup would add to the memory; an installed package is compiled too.
    compileall.compile_dir(Path(dnslb.__file__).parent, quiet=1)
    round_samples = []
    with with_baselines(program_classes, options.baseline) as program_classes:
        for index in range(options.rounds):
            print_progress(f"round {index + 1} of {options.rounds}")
            try:
                round_samples.append(run_round(program_classes, options.seconds))
            except ProgramError as failure:
                raise SystemExit(f"{failure}:\n{failure.log}") from None
    print(f"{describe_machine()}. {'; '.join(versions)}.", *notes, "", sep="\n")
    print(
        format_report(
            {
                program_class.title: [samples[index] for samples in round_samples]
                for index, program_class in enumerate(program_classes)
            }
        )
    )


if __name__ == "__main__":
    main()
