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
import zipfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import dnslb
from tests.bench.side_by_side.command import (
    Failed,
    Round,
    describe_machine,
    installed,
    positive,
    say,
)
from tests.bench.side_by_side.endpoints import CLOSED
from tests.bench.side_by_side.figures import as_text
from tests.bench.side_by_side.programs import (
    RUN_DNSLB,
    Bare,
    Cluster,
    Dnslb,
    PowerDns,
    Program,
    Task,
)
from tests.bench.side_by_side.watch import Watch

SETTLE_S = 10.0
"""How long to let the programs finish their startup work, such as verifying the first writes."""

Sample = tuple[float, float]
"""The share of a core that a program used, and its resident memory in MB."""


def baselines(wheel: Path, directory: Path) -> Iterator[type[Program]]:
    """Unpack a wheel of dnslb, and yield its single instance and its cluster."""
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(directory)
    compileall.compile_dir(directory, quiet=1)
    script = f"import sys; sys.path.insert(0, {str(directory)!r}); {RUN_DNSLB}"
    for current in (Dnslb, Cluster):
        yield type("Baseline", (current,), {"title": baseline_title(current), "script": script})


def baseline_title(current: type[Program]) -> str:
    return f"{current.title} (baseline)"


def run_round(classes: Sequence[type[Program]], seconds: float) -> list[Sample]:
    """Start all programs, and return what each uses while nothing fails and nobody queries."""
    with tempfile.TemporaryDirectory(prefix="dnslb-idle-") as name, ExitStack() as stack:
        servers = Round(stack, [CLOSED] * 3, None, seed=0)
        task = Task(servers.sites, servers.port, interval_s=1)
        programs = [c(Path(name) / f"program-{n}", task) for n, c in enumerate(classes)]
        for program in programs:
            stack.callback(program.stop)
            program.start()
        with closing(Watch(programs, servers.sites)) as watch:
            servers.wait_until_ready(watch, programs)
        time.sleep(SETTLE_S)
        before = [program.cpu_s for program in programs]
        time.sleep(seconds)
        for program in programs:
            if program.has_ended:
                raise Failed(program, "exited during the measurement")
        return [
            ((program.cpu_s - used_s) / seconds, program.resident_mb)
            for program, used_s in zip(programs, before, strict=True)
        ]


def report(samples: dict[str, Sequence[Sample]]) -> str:
    """Return a table of the means, followed by dnslb's CPU use relative to the others."""
    cores = {title: statistics.mean(c for c, _ in found) for title, found in samples.items()}
    table = [["", "% of a core", "in each round", "memory"]]
    for title, found in samples.items():
        each = ", ".join(f"{used * 100:.2f}" for used, _ in found)
        memory_mb = statistics.mean(mb for _, mb in found)
        table.append([title, f"{cores[title] * 100:.2f}", each, f"{memory_mb:.1f} MB"])
    pairs = [(Dnslb.title, PowerDns.title)]
    pairs += [(current.title, baseline_title(current)) for current in (Dnslb, Cluster)]
    ratios = [
        f"{ours} uses {cores[ours] / cores[theirs]:.2f} × the CPU of {theirs}."
        for ours, theirs in pairs
        if {ours, theirs} <= cores.keys()
    ]
    return "\n".join([as_text(table), "", *ratios])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baseline", type=Path, metavar="WHEEL", help="another release of dnslb")
    parser.add_argument("--rounds", type=positive, default=3, help="fresh starts (default 3)")
    parser.add_argument(
        "--seconds", type=int, default=45, help="to measure in each round (default 45)"
    )
    wanted = parser.parse_args()
    if not 1 <= wanted.seconds <= 600:
        parser.error("--seconds must be between 1 and 600")
    if wanted.baseline and not zipfile.is_zipfile(wanted.baseline):
        parser.error(f"{wanted.baseline} is not a wheel")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    classes, versions, notes = installed([Dnslb, Cluster, PowerDns])
    if Dnslb not in classes:
        raise SystemExit("\n".join(notes))
    classes.append(Bare)
    # Compiling at startup would add to the memory; an installed package is compiled too.
    compileall.compile_dir(Path(dnslb.__file__).parent, quiet=1)
    rounds = []
    with tempfile.TemporaryDirectory(prefix="dnslb-baseline-") as name:
        classes += baselines(wanted.baseline, Path(name)) if wanted.baseline else ()
        for number in range(wanted.rounds):
            say(f"round {number + 1} of {wanted.rounds}")
            try:
                rounds.append(run_round(classes, wanted.seconds))
            except Failed as failure:
                raise SystemExit(f"{failure}:\n{failure.log}") from None
    print(f"{describe_machine()}. {'; '.join(versions)}.", *notes, "", sep="\n")
    print(report({c.title: [found[n] for found in rounds] for n, c in enumerate(classes)}))


if __name__ == "__main__":
    main()
