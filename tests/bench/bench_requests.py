"""Counts the requests that one agent sends a web server, at most in 1 s and in 10 s.

Each size gets its own reference installation with IPv4 only, which needs root. The counts are from
the log of one of its three nginx servers, so they omit port checks. The columns are:

    first start  until 15 s after all names are healthy
    steady       the next 20 s
    failure      the server returns 502, until 20 s after it has left all names
    recovery     it works again, until 20 s after it is back in all names
"""

import argparse
import time
from collections.abc import Iterator
from contextlib import ExitStack

from tests.bench.bench_hosting import QUIET_S, STATUS_POLL_S, Trial, open_trial, peak_count
from tests.bench.options import bounded
from tests.bench.output import Table
from tests.bench.side_by_side.baseline import add_baseline_option
from tests.bench.sizes import NAMES_MAX, Size

SMALLEST = "--names 1"
HEADER = ("names", "first start", "steady", "failure", "recovery", "leaves after", "returns after")
AFTER_START_S = 15.0
PHASE_S = 20.0


def first_start(trial: Trial) -> None:
    trial.start()
    while not trial.finish_start():
        time.sleep(STATUS_POLL_S)
    time.sleep(AFTER_START_S)


def steady(trial: Trial) -> None:
    time.sleep(PHASE_S)


def failure(trial: Trial) -> None:
    trial.measure("application")
    time.sleep(PHASE_S - QUIET_S)


def recovery(trial: Trial) -> None:
    trial.measure_fix()
    time.sleep(PHASE_S - QUIET_S)


def measure(program: str, name_count: int, options: argparse.Namespace) -> list[str]:
    cells = [f"{name_count:,}"]
    with ExitStack() as stack:
        trial = open_trial(stack, program, Size(name_count, zone_per_name=False), options)
        for phase in (first_start, steady, failure, recovery):
            earlier_count = len(trial.application_server.request_times())
            phase(trial)
            times = sorted(trial.application_server.request_times()[earlier_count:])
            cells.append(f"{peak_count(times, 1)}; {peak_count(times, 10)}")
        return [*cells, trial.cell("application"), trial.cell("fix")]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    count = bounded(int, 1, NAMES_MAX)
    parser.add_argument("--names", type=count, nargs="+", default=[1, 12, 60, 2000])
    add_baseline_option(parser)
    parser.set_defaults(
        members=1, share=None, timeout=300, rounds=1, dual_stack=False, no_https=False
    )


def run(options: argparse.Namespace) -> Iterator[Table]:
    for program in ("dnslb", "baseline") if options.baseline else ("dnslb",):
        yield Table(program, [HEADER, *(measure(program, n, options) for n in options.names)])
