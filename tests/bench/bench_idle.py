"""Measures the cost of a small, idle installation, compared with a minimal checker.

    python tests/bench/bench_idle.py [--seconds S]

All of them check the same 66 web servers by http every second, concurrently. The figures are CPU
time, including the kernel but not BIND. Goals: one instance 2.5 %, three members 8 % of a core.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.bench.side_by_side.command import READY_S_MAX, SITE_SIZE
from tests.bench.side_by_side.endpoints import Server
from tests.bench.side_by_side.programs import Bare, Cluster, Dnslb, Program, Site, Task, cpu_s
from tests.bench.side_by_side.watch import Watch
from tests.system.ports import free_port

SITES = 6
SETTLE_S, SECONDS_MAX = 5.0, 90.0


def start(stack: ExitStack, classes: Sequence[type[Program]]) -> list[Program]:
    """Start the programs, and wait until each serves all addresses."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-rest-")))
    sites = [
        Site(f"site{n}.example", [f"127.0.1.{n * SITE_SIZE + i + 1}" for i in range(SITE_SIZE)])
        for n in range(SITES)
    ]
    task = Task(sites, free_port(), 1)
    for site in sites:
        server = Server(task.port, site.addresses)
        stack.callback(server.end)
        server.tell("open")
    programs = [one(directory / str(number), task) for number, one in enumerate(classes)]
    for program in programs:
        stack.callback(program.stop)
        program.start()
    watch = Watch(programs, sites)
    stack.callback(watch.close)

    def is_ready() -> bool:
        return all(len(one.shown or ()) == SITE_SIZE for each in watch.observers for one in each)

    watch.run(READY_S_MAX, until=is_ready)
    if not is_ready():
        raise SystemExit("\n".join(["not all addresses are answered", *(p.log for p in programs)]))
    return programs


def cores(programs: Sequence[Program], seconds: float) -> list[list[float]]:
    """Return the share of a core that each process uses, except `named`."""
    pids = [program.pids[isinstance(program, Dnslb) :] for program in programs]
    time.sleep(SETTLE_S)
    before = {pid: cpu_s(pid) for each in pids for pid in each}
    time.sleep(seconds)
    return [[(cpu_s(pid) - before[pid]) / seconds for pid in each] for each in pids]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=30.0)
    seconds = min(parser.parse_args().seconds, SECONDS_MAX)
    with ExitStack() as stack:
        found = cores(start(stack, (Bare, Dnslb, Cluster)), seconds)
    for title, each in zip(("bare checker", "one instance", "three members"), found, strict=True):
        parts = f"  ({' + '.join(f'{one:.1%}' for one in each)})" if len(each) > 1 else ""
        print(f"{title:14} {sum(each):6.2%} of a core  {sum(each) / sum(found[0]):4.1f} ×{parts}")


if __name__ == "__main__":
    main()
