"""Failover time, CPU and memory beside gdnsd and PowerDNS.

All programs check the same endpoints on loopback at the same time. One that is not installed is
left out. As root, the benchmark has its own network namespace, and also measures silent hosts.
"""

import argparse
from collections.abc import Iterator, Sequence
from itertools import cycle

from tests.bench.options import UsageError, bounded
from tests.bench.output import Table, print_progress
from tests.bench.side_by_side.baseline import add_baseline_option, with_baselines
from tests.bench.side_by_side.endpoints import (
    CLOSED_LISTENER,
    KILLED_PROCESS,
    UNREACHABLE_HOST,
)
from tests.bench.side_by_side.figures import (
    Measurements,
    table_rows,
)
from tests.bench.side_by_side.network import NetworkNamespace, NetworkSetupError
from tests.bench.side_by_side.programs import (
    ALL_PROGRAMS,
    DnslbCluster,
    Program,
    ProgramNotFound,
)
from tests.bench.side_by_side.rounds import ProgramError, run_round

SMALLEST = "--rounds 1 --interval 2"


def find_installed_programs(
    programs: Sequence[type[Program]],
) -> tuple[list[type[Program]], list[str], list[str]]:
    """The programs that were found, their versions, and why others are left out."""
    installed_programs: list[type[Program]] = []
    versions, skip_notes = [], []
    for program in programs:
        try:
            version = program.version()
            if version not in versions:
                versions.append(version)
            installed_programs.append(program)
        except ProgramNotFound as exc:
            skip_notes.append(f"{program.title} is left out: {exc}")
    return installed_programs, versions, skip_notes


def compare(args: argparse.Namespace, programs: Sequence[type[Program]]) -> Iterator[Table]:
    program_classes, versions, notes = find_installed_programs(programs)
    network, failure_kinds = None, [KILLED_PROCESS, CLOSED_LISTENER]
    try:
        network = NetworkNamespace()
        failure_kinds.append(UNREACHABLE_HOST)
    except NetworkSetupError as exc:
        notes.append(f"silent hosts are left out: {exc}")
    results_by_interval = {
        i: {c: Measurements() for c in program_classes if c.interval_s_min <= i}
        for i in args.interval
    }
    longest_pause_s = 0.0
    rounds = list(zip(range(args.rounds), cycle(results_by_interval)))
    while rounds and any(results_by_interval.values()):
        round_index, interval_s = rounds[0]
        print_progress(f"round {round_index + 1} of {args.rounds}, checks every {interval_s} s")
        try:
            round_pause_s = run_round(
                results_by_interval[interval_s],
                interval_s,
                failure_kinds,
                network,
                args.seed + round_index,
            )
        except ProgramError as failure:  # The round is repeated without that program.
            print_progress(f"{failure}:\n{failure.log}")
            notes.append(f"{failure}.")
            results_by_interval = {
                i: {c: f for c, f in results_by_program.items() if c.title != failure.title}
                for i, results_by_program in results_by_interval.items()
            }
        else:
            longest_pause_s = max(longest_pause_s, round_pause_s)
            rounds.pop(0)
    if not any(results_by_interval.values()):
        raise SystemExit("\n".join(["nothing was measured", *notes]))
    if network:
        network.close()
    notes.append(f"{'; '.join(versions)}. Queries paused for at most {longest_pause_s:.2f} s.")
    for interval_s, results_by_program in results_by_interval.items():
        if results_by_program:
            yield make_table(interval_s, results_by_program, notes)


def make_table(
    interval_s: int, results_by_program: dict[type[Program], Measurements], notes: Sequence[str]
) -> Table:
    cadence = "every second" if interval_s == 1 else f"every {interval_s} seconds"
    failure_count = max(results.failures_per_kind for results in results_by_program.values())
    rows = table_rows({c.title: results.summarize() for c, results in results_by_program.items()})
    return Table(f"Checks {cadence}, {failure_count} failures of each kind", list(rows), notes)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--rounds", type=bounded(int, 1, 10), default=4, help="of 45 s each (default 4)"
    )
    parser.add_argument(
        "--interval",
        type=bounded(int, 1, 10),
        nargs="+",
        default=[1, 2],
        help="seconds between two checks, in turn (default: 1 2; gdnsd takes 2 or more)",
    )
    parser.add_argument("--seed", type=int, default=1, help="which endpoints fail when (default 1)")
    parser.add_argument("--cluster", action="store_true", help="also three members of dnslb")
    add_baseline_option(parser)


def run(options: argparse.Namespace) -> Iterator[Table]:
    if options.rounds < len(set(options.interval)):
        raise UsageError("each interval needs a round")
    selected_programs = [c for c in ALL_PROGRAMS if options.cluster or c is not DnslbCluster]
    with with_baselines(selected_programs, options.baseline) as programs:
        yield from compare(options, programs)
