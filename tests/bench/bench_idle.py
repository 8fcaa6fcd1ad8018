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
    ProgramError,
    Round,
    describe_machine,
    find_installed,
    positive_int,
    print_progress,
)
from tests.bench.side_by_side.endpoints import CLOSED_LISTENER
from tests.bench.side_by_side.figures import as_text
from tests.bench.side_by_side.programs import (
    BareChecker,
    CheckTask,
    Cluster,
    Dnslb,
    PowerDns,
    Program,
)
from tests.bench.side_by_side.watch import DnsWatcher

SETTLE_S = 10.0
"""How long to let the programs finish their startup work, such as verifying the first writes."""

UsageSample = tuple[float, float]
"""The share of a core that a program used, and its resident memory in MB."""


def run_round(classes: Sequence[type[Program]], seconds: float) -> list[UsageSample]:
    """Start all programs, and return what each uses while nothing fails and nobody queries."""
    with tempfile.TemporaryDirectory(prefix="dnslb-idle-") as name, ExitStack() as stack:
        servers = Round(stack, [CLOSED_LISTENER] * 3, None, seed=0)
        task = CheckTask(servers.sites, servers.port, interval_s=1)
        programs = [c(Path(name) / f"program-{n}", task) for n, c in enumerate(classes)]
        for program in programs:
            stack.callback(program.stop)
            program.start()
        with closing(DnsWatcher(programs, servers.sites)) as watch:
            servers.wait_until_ready(watch, programs)
        time.sleep(SETTLE_S)
        start_cpu_s = [program.cpu_s for program in programs]
        time.sleep(seconds)
        for program in programs:
            if program.has_exited:
                raise ProgramError(program, "exited during the measurement")
        return [
            ((program.cpu_s - used_s) / seconds, program.resident_mb)
            for program, used_s in zip(programs, start_cpu_s, strict=True)
        ]


def report(samples: dict[str, Sequence[UsageSample]]) -> str:
    """Return a table of the means, followed by dnslb's CPU use relative to the others."""
    cores = {title: statistics.mean(c for c, _ in runs) for title, runs in samples.items()}
    table = [["", "% of a core", "in each round", "memory"]]
    for title, runs in samples.items():
        per_round_text = ", ".join(f"{core_share * 100:.2f}" for core_share, _ in runs)
        memory_mb = statistics.mean(mb for _, mb in runs)
        table.append([title, f"{cores[title] * 100:.2f}", per_round_text, f"{memory_mb:.1f} MB"])
    pairs = [(Dnslb.title, PowerDns.title)]
    pairs += [(program.title, baseline_title(program)) for program in (Dnslb, Cluster)]
    ratios = [
        f"{subject} uses {cores[subject] / cores[baseline]:.2f} × the CPU of {baseline}."
        for subject, baseline in pairs
        if {subject, baseline} <= cores.keys()
    ]
    return "\n".join([as_text(table), "", *ratios])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_baseline_option(parser)
    parser.add_argument("--rounds", type=positive_int, default=3, help="fresh starts (default 3)")
    parser.add_argument(
        "--seconds", type=int, default=45, help="to measure in each round (default 45)"
    )
    options = parser.parse_args()
    if not 1 <= options.seconds <= 600:
        parser.error("--seconds must be between 1 and 600")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    classes, versions, notes = find_installed([Dnslb, Cluster, PowerDns])
    if Dnslb not in classes:
        raise SystemExit("\n".join(notes))
    classes.append(BareChecker)
    # Compiling at startup would add to the memory; an installed package is compiled too.
    compileall.compile_dir(Path(dnslb.__file__).parent, quiet=1)
    rounds = []
    with with_baselines(classes, options.baseline) as classes:
        for index in range(options.rounds):
            print_progress(f"round {index + 1} of {options.rounds}")
            try:
                rounds.append(run_round(classes, options.seconds))
            except ProgramError as failure:
                raise SystemExit(f"{failure}:\n{failure.log}") from None
    print(f"{describe_machine()}. {'; '.join(versions)}.", *notes, "", sep="\n")
    print(report({c.title: [samples[n] for samples in rounds] for n, c in enumerate(classes)}))


if __name__ == "__main__":
    main()
