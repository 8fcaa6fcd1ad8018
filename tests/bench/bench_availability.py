"""Measures what ``dnslbctl availability`` costs three members after a week of churn.

    python -m tests.bench.bench_availability [--baseline WHEEL] [--hours N ...] [--recording DIR]

The journal repeats one simulated hour; see `tests.churn.week`. The figures exclude the network and
dnslbctl. The baseline runs only for the shortest period, because 0.6.0 needs minutes for a week.

Goal: a week costs each member at most 3 CPU-seconds.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import dnslb
from dnslb.journal.files import list_journal_files
from dnslb.journal.summary import summary_of
from tests.bench.side_by_side.baseline import add_baseline_option, unpacked_wheel
from tests.bench.side_by_side.figures import render_text_table
from tests.churn.week import HOUR_S, HOURS_MAX, record_hour, repeat_hour

HEADER = ["", "hours", "rows", "outages", "queried member", "each other member"]
QUERY_SCRIPT = Path(__file__).with_name("availability_query.py")


def measure_query(source: Path, journal: Path, since_wall: float, until_wall: float) -> list[str]:
    """Run the query with the dnslb in the directory ``source``, and return the row's figures."""
    command = [sys.executable, QUERY_SCRIPT, journal, str(since_wall), str(until_wall)]
    environment = os.environ | {"PYTHONPATH": str(source)}
    result = json.loads(subprocess.check_output(command, env=environment))
    if result["warning"]:
        raise SystemExit(result["warning"])
    costs = (f"{result[key]:.2f} CPU-s" for key in ("queried_cpu_s", "peer_cpu_s"))
    return [str(result["rows"]), str(result["outages"]), *costs]


def summarize(journal: Path) -> None:
    """Save the summaries, as the daemon does after each rotation."""
    start_s = time.process_time()
    for path in list_journal_files(journal):
        summary_of(path)
    summary_mb = sum(path.stat().st_size for path in journal.glob("*.summary")) / 1e6
    print(f"the summaries took {time.process_time() - start_s:.1f} CPU-s and {summary_mb:.1f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_baseline_option(parser)
    parser.add_argument("--hours", type=int, nargs="+", default=[24, 168])
    parser.add_argument("--recording", type=Path, help="a directory that keeps the simulated hour")
    options = parser.parse_args()
    if not all(1 <= hours <= HOURS_MAX for hours in options.hours):
        parser.error(f"--hours must be between 1 and {HOURS_MAX}")
    rows = [HEADER]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-week-")))
        hour = options.recording or directory / "hour"
        if not hour.exists():
            shutil.copytree(record_hour(directory), hour)
        journal = directory / "journal"
        end_wall = repeat_hour(hour, journal, max(options.hours))
        summarize(journal)
        runs = [("dnslb", Path(dnslb.__file__).parents[1], hours) for hours in options.hours]
        if options.baseline:
            source = stack.enter_context(unpacked_wheel(options.baseline))
            runs.append(("baseline", source, min(options.hours)))
        for title, source, hours in runs:
            # A second later, so that rounding cannot put the start before the journal.
            since_wall = end_wall - hours * HOUR_S + 1
            rows.append([title, str(hours), *measure_query(source, journal, since_wall, end_wall)])
    print(render_text_table(rows))


if __name__ == "__main__":
    main()
