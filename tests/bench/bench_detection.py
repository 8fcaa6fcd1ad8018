"""Measures the time to withdraw a closed listener and an unreachable host, against a baseline.

    python tests/bench/bench_detection.py [--rounds N] [--loss PERCENT]

The failures are those of `peers`, but five times as many; unreachable hosts need root. The baseline
checker acts on one failed check, and serves DNS itself. With one check a second, half of all
failures wait more than 0.5 s for the next check, and an unreachable host then waits for the
timeout. So no such checker achieves medians below 0.5 s and 1.5 s. The last column shows settings
for the goals of 0.4 s and 1.2 s.

With --loss, that share of the checks' packets is dropped in each direction, which needs nftables.
The answers that lack a healthy address then show what a shorter timeout costs.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.bench.side_by_side.command import parse_bounded_count, run_round
from tests.bench.side_by_side.endpoints import CLOSED_LISTENER, UNREACHABLE_HOST
from tests.bench.side_by_side.figures import Measurements, render_text_table, table_rows
from tests.bench.side_by_side.network import NetworkNamespace, NetworkSetupError
from tests.bench.side_by_side.programs import BareChecker, Dnslb, Program, Site

FAILURES_PER_KIND = 5
WEB_SERVER_NETWORK = "127.0.1.0/24"
SHOWN_ROW_PREFIXES = ("closed listener", "silent host", "answers that lack")


class ShorterTimeoutDnslb(Dnslb):
    title = "timeout = 0.6"

    def _lb_table(self, site: Site) -> str:
        return f"{super()._lb_table(site)}timeout = 0.6\n"


class FasterDnslb(Dnslb):
    title = "interval = timeout = 0.5"

    def _lb_table(self, site: Site) -> str:
        return f"{super()._lb_table(site)}interval = 0.5\ntimeout = 0.5\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--rounds", type=parse_bounded_count, default=2, help="of 45 s each (default 2)"
    )
    parser.add_argument(
        "--loss", type=int, choices=range(11), default=0, metavar="PERCENT", help="0 to 10"
    )
    options = parser.parse_args()
    network, failure_kinds = None, [CLOSED_LISTENER]
    try:
        network = NetworkNamespace()
        failure_kinds.append(UNREACHABLE_HOST)
    except NetworkSetupError as error:
        print(f"silent hosts are left out: {error}")
    programs: list[type[Program]] = [BareChecker, Dnslb, ShorterTimeoutDnslb, FasterDnslb]
    if options.loss:
        if network is None:
            sys.exit("--loss needs a network namespace")
        network.drop_packets(WEB_SERVER_NETWORK, options.loss)
        programs = [Dnslb, ShorterTimeoutDnslb]
    results_by_program: dict[type[Program], Measurements] = {
        program_class: Measurements() for program_class in programs
    }
    for seed in range(options.rounds):
        run_round(results_by_program, 1, failure_kinds * FAILURES_PER_KIND, network, seed)
    if network:
        network.close()
    header, *table = table_rows(
        {
            program.title: measurements.to_json()
            for program, measurements in results_by_program.items()
        }
    )
    table = [row for row in table if row[0].startswith(SHOWN_ROW_PREFIXES)]
    detection_counts = (
        str(sum(map(len, measurements.withdrawal_times_s_by_kind.values())))
        for measurements in results_by_program.values()
    )
    print(render_text_table([header, *table, ["deaths that were noticed", *detection_counts]]))


if __name__ == "__main__":
    main()
