"""The CPU time of each command and API route, with few and with many names.

Each release and size gets its own installation in a private network namespace, which needs root.
All names have the same three servers with TCP checks, and dnslb writes zone files. With --names,
all names are in one zone. With --zones, each has its own. --rows selects groups of rows:

    offline    the commands that need no daemon, and a plan for empty zones
    start      the first start, until all addresses are published; always measured
    idle       a second in which nothing fails; always measured
    failover   a server fails and recovers, which gives the journal a history; always measured
    degraded   a second in which one server is down
    drain      draining and clearing a server, in all names and in one
    planned    starting and ending the maintenance of one name
    queries    the commands that show the current state
    history    the commands that read the journal, for all names and for one
    year       the outage report, after a year with a server failure each week
    routes     the HTTP routes, without a client process
    console    starting the console, leaving it open, and pressing its keys
    web        starting dnslbctl web, and running it without visitors and with 50 open pages
    plan       a plan without changes, and checking the provider
    simulate   simulating a failure, and replaying the journal
    reload     reloading without a change, with one more name, and with one fewer
    ack        acknowledging an incident
    restart    starting again

A row includes the work that the daemon does after its response, but not what an idle daemon uses
meanwhile. In a cluster, commands go to the leader, and the daemon's CPU time is that of all
members. The releases take turns, so that other load affects them alike. The baseline skips the
rows of the commands and routes that it lacks.
"""

import argparse
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

from dnslb.api.text import plural
from tests.bench.interfaces.installation import Installation
from tests.bench.interfaces.meter import Cost
from tests.bench.interfaces.rows import ALWAYS_MEASURED, MEASURE_BY_GROUP
from tests.bench.interfaces.trial import Trial
from tests.bench.options import bounded
from tests.bench.output import Table
from tests.bench.side_by_side.baseline import add_baseline_option, unpacked_wheel
from tests.bench.sizes import Size, add_size_options, selected_sizes
from tests.repository import ROOT
from tests.system.faults.network import require_namespaces

SMALLEST = "--zones 2 --members 1 3 --own-servers --idle 1"
DEFAULT_SIZES = (
    Size(6, zone_per_name=False),
    Size(200, zone_per_name=False),
    Size(2000, zone_per_name=False),
    Size(200, zone_per_name=True),
)
COMPARABLE_S_MIN = 0.001
"""A baseline below this is within the noise of the subtracted idle rate, and gets no ratio."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_size_options(parser)
    parser.add_argument(
        "--rows", nargs="*", choices=MEASURE_BY_GROUP, default=[*MEASURE_BY_GROUP], metavar="GROUP"
    )
    parser.add_argument(
        "--members",
        type=int,
        nargs="+",
        choices=(1, 3),
        default=[1],
        help="1 for a single instance (default), 3 for a Raft cluster",
    )
    parser.add_argument(
        "--own-servers", action="store_true", help="give each name a fourth server of its own"
    )
    parser.add_argument(
        "--idle",
        type=bounded(float, 1, 600),
        default=60,
        metavar="SECONDS",
        help="how long to measure 'idle' and 'degraded' (default 60, to include the zone reads)",
    )
    add_baseline_option(parser)


def run(options: argparse.Namespace) -> Iterator[Table]:
    require_namespaces()
    with ExitStack() as stack:
        packages_by_title = {"dnslb": ROOT}
        if options.baseline:
            packages_by_title["baseline"] = stack.enter_context(unpacked_wheel(options.baseline))
        for member_count in options.members:
            for size in selected_sizes(options) or DEFAULT_SIZES:
                costs = measure(packages_by_title, size, member_count, options)
                yield make_table(f"{size}, {plural(member_count, 'instance')}", *costs)


def measure(
    packages_by_title: Mapping[str, Path],
    size: Size,
    member_count: int,
    options: argparse.Namespace,
) -> list[dict[str, Cost]]:
    """Return the cost of each row, for each release."""
    with ExitStack() as stack:
        trials = []
        for title, packages in packages_by_title.items():
            site = Installation(
                stack, packages, size, member_count, has_own_servers=options.own_servers
            )
            trials.append(
                Trial(f"{title}, {size}", site, options.idle, is_baseline=packages != ROOT)
            )
        for group, measure_group in MEASURE_BY_GROUP.items():
            if group in options.rows or group in ALWAYS_MEASURED:
                for trial in trials:
                    with trial.site.netns.inside(), trial.skipping_unsupported(group):
                        measure_group(trial)
        return [trial.cost_by_row for trial in trials]


def make_table(
    title: str, costs: Mapping[str, Cost], baseline_costs: Mapping[str, Cost] | None = None
) -> Table:
    header = ["", "CPU-s, client + daemon", "elapsed"]
    if baseline_costs is not None:
        header += ["baseline: CPU-s", "baseline: elapsed", "ratio of CPU"]
    rows = []
    for label, cost in costs.items():
        row = [label, *format_cost(cost)]
        if baseline_costs is not None and label not in baseline_costs:
            row += ["-", "-", ""]
        elif baseline_costs is not None:
            baseline = baseline_costs[label]
            is_comparable = baseline.cpu_s >= COMPARABLE_S_MIN
            ratio = f"{cost.cpu_s / baseline.cpu_s:.2f}" if is_comparable else ""
            row += [*format_cost(baseline), ratio]
        rows.append(row)
    return Table(title, [header, *rows])


def format_cost(cost: Cost) -> tuple[str, str]:
    return f"{cost.client_s:.3f} + {cost.daemon_s:.3f}", f"{cost.elapsed_s:.2f} s"
