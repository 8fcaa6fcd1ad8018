"""Measures the time to withdraw a closed listener and an unreachable host, against a baseline.

    python tests/bench/bench_detection.py [--rounds N]

The failures are those of `peers`, but five times as many; unreachable hosts need root. The baseline
checker acts on one failed check, and serves DNS itself. With one check a second, half of all
failures wait more than 0.5 s for the next check, and an unreachable host then waits for the
timeout. So no such checker achieves medians below 0.5 s and 1.5 s. The last column shows settings
for the goals of 0.4 s and 1.2 s.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.bench.side_by_side.command import positive, run_round
from tests.bench.side_by_side.endpoints import CLOSED, SILENT
from tests.bench.side_by_side.figures import Figures, as_text, rows
from tests.bench.side_by_side.network import NoNetwork, OwnNetwork
from tests.bench.side_by_side.programs import Bare, Dnslb, Program, Site

TIMES = 5
SHOWN = ("closed listener", "silent host", "answers that lack")


class Quicker(Dnslb):
    title = "interval = timeout = 0.5"

    def _balancer(self, site: Site) -> str:
        return f"{super()._balancer(site)}interval = 0.5\ntimeout = 0.5\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=positive, default=2, help="of 45 s each (default 2)")
    rounds = parser.parse_args().rounds
    network, kinds = None, [CLOSED]
    try:
        network = OwnNetwork()
        kinds.append(SILENT)
    except NoNetwork as why:
        print(f"silent hosts are left out: {why}")
    figures: dict[type[Program], Figures] = {one: Figures() for one in (Bare, Dnslb, Quicker)}
    for seed in range(rounds):
        run_round(figures, 1, kinds * TIMES, network, seed)
    if network:
        network.close()
    head, *table = rows({one.title: found.to_json() for one, found in figures.items()})
    table = [row for row in table if row[0].startswith(SHOWN)]
    noticed = (str(sum(map(len, found.left_s.values()))) for found in figures.values())
    print(as_text([head, *table, ["deaths that were noticed", *noticed]]))


if __name__ == "__main__":
    main()
