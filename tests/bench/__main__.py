"""The command line of tests/bench/run."""

import argparse
import json
import os
import platform
import resource
import shlex
import signal
import sys
import time
from pathlib import Path
from types import ModuleType

import pytest

from dnslb import __version__
from tests.bench.catalog import PATH_BY_BENCHMARK, load_benchmark, summary_of
from tests.bench.options import UsageError
from tests.bench.output import render_text_table
from tests.bench.side_by_side.programs import ProgramNotFound

PROGRAM = "tests/bench/run"
OTHER_LOAD_MAX = 0.3
"""The share of a core that other programs may use before the figures become unreliable."""


def list_benchmarks() -> str:
    rows = [[f"  {name}", summary_of(name)] for name in PATH_BY_BENCHMARK]
    return (
        f"usage: {PROGRAM} NAME [--smallest] [--markdown | --json] [OPTION...]\n\n"
        f"{render_text_table(rows)}\n\n"
        f"'{PROGRAM} NAME --help' describes a benchmark and its options."
    )


def make_parser(name: str, benchmark: ModuleType) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=f"{PROGRAM} {name}",
        description=benchmark.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    benchmark.add_arguments(parser)
    shared = parser.add_argument_group("options of all benchmarks")
    shared.add_argument(
        "--smallest", action="store_true", help=f"a quick trial: {benchmark.SMALLEST}"
    )
    formats = shared.add_mutually_exclusive_group()
    formats.add_argument("--markdown", action="store_true", help="print tables for the manual")
    formats.add_argument("--json", action="store_true", help="print the tables as JSON")
    return parser


def describe_machine() -> str:
    models = [
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    ]
    model = models[0] if models else platform.machine()
    return (
        f"{len(os.sched_getaffinity(0))} cores ({model}), Linux {platform.release()}, "
        f"Python {platform.python_version()}, dnslb {__version__}"
    )


def cpu_s_of_others() -> float:
    """Return the machine's CPU time, less that of this process and its finished children."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    idle_ticks = ticks[3] + ticks[4]
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    own_s = sum(usage.ru_utime + usage.ru_stime for usage in usages)
    return (sum(ticks) - idle_ticks) / os.sysconf("SC_CLK_TCK") - own_s


def run_and_print(benchmark: ModuleType, options: argparse.Namespace) -> None:
    began_at, initial_cpu_s = time.monotonic(), cpu_s_of_others()
    tables = []
    for table in benchmark.run(options):
        tables.append(table._asdict())
        if not options.json:
            print(table.render(as_markdown=options.markdown), end="\n\n", flush=True)
    other_load = max(0.0, cpu_s_of_others() - initial_cpu_s) / (time.monotonic() - began_at)
    if options.json:
        context = {"machine": describe_machine(), "cores_used_by_others": round(other_load, 2)}
        print(json.dumps(context | {"tables": tables}, indent=2))
    else:
        print(f"{describe_machine()}. Other programs used {other_load:.0%} of a core.", flush=True)
    if other_load > OTHER_LOAD_MAX:
        print("The machine was busy; measure again when it is idle.", file=sys.stderr)


def main() -> None:
    name, *arguments = sys.argv[1:] or ["--help"]
    if name in ("-h", "--help"):
        print(list_benchmarks())
        return
    if name not in PATH_BY_BENCHMARK:
        sys.exit(f"{PROGRAM}: unknown benchmark {name!r}; use {', '.join(PATH_BY_BENCHMARK)}")
    benchmark = load_benchmark(name)
    parser = make_parser(name, benchmark)
    options = parser.parse_args(arguments)
    if options.smallest:
        options = parser.parse_args([*shlex.split(benchmark.SMALLEST), *arguments])
    # Exit by an exception, which also stops the benchmark's servers.
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, lambda received, _: sys.exit(128 + received))
    try:
        run_and_print(benchmark, options)
    except UsageError as error:
        parser.error(str(error))
    except (ProgramNotFound, pytest.skip.Exception) as missing:
        sys.exit(f"{PROGRAM}: {missing}")


if __name__ == "__main__":
    main()
