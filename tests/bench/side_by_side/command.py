"""Measures dnslb beside gdnsd and PowerDNS, which check the same endpoints at the same time.

It installs nothing: a program that is not found is left out. Everything runs on loopback. As root,
it runs in its own network namespace, and also measures unreachable hosts.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import random
import resource
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any

from tests.bench.side_by_side.endpoints import CLOSED, KILLED, SILENT, Endpoint, Server
from tests.bench.side_by_side.figures import Figures, as_markdown, as_text, rows
from tests.bench.side_by_side.network import NoNetwork, OwnNetwork
from tests.bench.side_by_side.observer import Observer
from tests.bench.side_by_side.programs import ALL, Cluster, Missing, Program, Site, Task
from tests.bench.side_by_side.watch import Watch
from tests.system.ports import free_port

SITES_EACH, SITE_SIZE, SITE_DEATHS = 2, 11, 5
"""The sites per kind of failure, their addresses, and how many of those fail in a round.

That is less than half: with more, dnslb waits for approval, and gdnsd returns all addresses.
"""
PAUSE_S = (2.0, 3.0)
"""The time between two failures in one site, so that they do not count as an outage."""
OUTAGE_S, RETURNS_S = 4.0, 1.0
READY_S_MAX, RETURN_S_MAX, RESTART_S = 90.0, 30.0, 2.5
SETTLE_S, REST_S = 1.0, 4.0
ROUNDS_MAX = 10
BUSY_MAX = 0.3


def octet(address: str) -> int:
    return int(address.rpartition(".")[2])


class Failed(Exception):
    """A program did not do its work."""

    def __init__(self, program: Program, what: str) -> None:
        super().__init__(f"{program.title} is left out: it {what}")
        self.title = program.title
        self.log = program.log


class Round:
    """One run of all programs from start to stop. All failures in a site are of one kind."""

    def __init__(
        self, stack: ExitStack, kinds: Sequence[str], network: OwnNetwork | None, seed: int
    ) -> None:
        self.random = random.Random(seed)
        self.port = free_port()
        self.kinds = [kind for kind in kinds for _ in range(SITES_EACH)]
        self.sites: list[Site] = []
        self.mortals: list[list[Endpoint]] = []
        for number, kind in enumerate(self.kinds):
            first = number * SITE_SIZE + 1
            addresses = [f"127.0.1.{i}" for i in range(first, first + SITE_SIZE)]
            self.sites.append(Site(f"{kind.partition(' ')[0]}{number}.example", addresses))
            self.mortals.append([])
            for address in addresses[:SITE_DEATHS]:
                endpoint = Endpoint(address, self.port, kind, network)
                stack.callback(endpoint.end)
                endpoint.open()
                self.mortals[-1].append(endpoint)
            others = Server(self.port, addresses[SITE_DEATHS:])
            stack.callback(others.end)
            others.tell("open")

    def measure(
        self, stack: ExitStack, programs: Sequence[Program], figures: Sequence[Figures]
    ) -> float:
        """Adds to the figures of each program; returns the longest pause between two queries."""
        for program in programs:
            stack.callback(program.stop)
            program.start()
        watch = Watch(programs, self.sites)
        stack.callback(watch.close)
        self.wait_until_ready(watch, programs)
        for program, found, used_s in zip(programs, figures, self._rest(programs), strict=True):
            found.cores.append(used_s / REST_S)
            found.resident_mb.append(program.resident_mb)
        self._let_die(watch)
        pause_s = watch.pause_s_max
        for observers, counts, found in zip(
            watch.observers, watch.new_counts(), figures, strict=True
        ):
            found.counts.add(counts)
            found.deaths += SITES_EACH * SITE_DEATHS
            for kind, observer in zip(self.kinds, observers, strict=True):
                found.left_s[kind] += observer.left_s
                found.returned_s += observer.returned_s
        self._restart(watch, programs, figures)
        for program in programs:
            if program.has_ended:
                raise Failed(program, "ended by itself")
        return pause_s

    def wait_until_ready(self, watch: Watch, programs: Sequence[Program]) -> None:
        everyone = [frozenset(map(octet, site.addresses)) for site in self.sites]

        def is_ready(observers: Sequence[Observer]) -> bool:
            return [observer.shown for observer in observers] == everyone

        def is_decided() -> bool:
            return all(map(is_ready, watch.observers)) or any(p.has_ended for p in programs)

        watch.run(READY_S_MAX, until=is_decided)
        for program in programs:
            if program.has_ended:
                raise Failed(program, "ended by itself")
        for observers, program in zip(watch.observers, programs, strict=True):
            if not is_ready(observers):
                raise Failed(program, "did not publish all addresses")
            for observer in observers:
                observer.begin()
        watch.new_counts()

    def _rest(self, programs: Sequence[Program]) -> list[float]:
        """Measure each program's CPU time while there are no changes and no queries."""
        time.sleep(SETTLE_S)
        before = [program.cpu_s for program in programs]
        time.sleep(REST_S)
        return [program.cpu_s - b for program, b in zip(programs, before, strict=True)]

    def _let_die(self, watch: Watch) -> None:
        """Fail a site's endpoints one after the other, then restore all but the first."""
        script: list[tuple[float, Callable[[], None]]] = []
        for site, mortals in enumerate(self.mortals):
            at = self.random.uniform(0, PAUSE_S[0])
            # In a random order: programs check one endpoint after another, at a pace of their own.
            for endpoint in self.random.sample(mortals, len(mortals)):
                script.append((at, partial(self._die, endpoint, watch, site)))
                at += self.random.uniform(*PAUSE_S)
        back_at = max(at for at, _ in script) + OUTAGE_S
        for site, mortals in enumerate(self.mortals):
            for endpoint in mortals[1:]:
                at = back_at + self.random.uniform(0, RETURNS_S)
                script.append((at, partial(self._recover, endpoint, watch, site)))
        watch.run(
            back_at + RETURNS_S + RETURN_S_MAX,
            script,
            until=lambda: not any(o.is_waiting for observers in watch.observers for o in observers),
            sparing=True,
        )

    def _die(self, endpoint: Endpoint, watch: Watch, site: int) -> None:
        at = endpoint.die()
        for observers in watch.observers:
            observers[site].note_death(octet(endpoint.address), at)

    def _recover(self, endpoint: Endpoint, watch: Watch, site: int) -> None:
        at = endpoint.recover()
        for observers in watch.observers:
            observers[site].note_return(octet(endpoint.address), at)

    def _restart(
        self, watch: Watch, programs: Sequence[Program], figures: Sequence[Figures]
    ) -> None:
        """Restart each program in turn, while some endpoints are down."""
        seconds = 0.0
        # The largest come last, because they still use the CPU when the next one starts.
        for program in reversed(programs):
            thread = threading.Thread(target=program.restart)
            thread.start()
            try:
                seconds += watch.run(RESTART_S)
            finally:
                thread.join()
        seconds += watch.run(RESTART_S)
        for counts, found in zip(watch.new_counts(), figures, strict=True):
            each_s = seconds / counts.asked
            found.restart.append(
                (
                    (counts.asked - counts.answered) * each_s,
                    counts.healthy_missing * each_s,
                    counts.dead_again * each_s,
                )
            )


def machine_busy_s() -> float:
    """Return the CPU time that all processes of the machine have used."""
    fields = [int(field) for field in Path("/proc/stat").read_text().split("\n")[0].split()[1:9]]
    return (sum(fields) - fields[3] - fields[4]) / os.sysconf("SC_CLK_TCK")


def own_s() -> float:
    """Return the CPU time of this process and of its finished children."""
    uses = resource.getrusage(resource.RUSAGE_SELF), resource.getrusage(resource.RUSAGE_CHILDREN)
    return sum(use.ru_utime + use.ru_stime for use in uses)


def describe_machine() -> str:
    models = [
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    ]
    model = models[0] if models else platform.machine()
    cores = len(os.sched_getaffinity(0))
    return (
        f"{cores} cores ({model}), Linux {platform.release()}, Python {platform.python_version()}"
    )


def installed(
    programs: Sequence[type[Program]],
) -> tuple[list[type[Program]], list[str], list[str]]:
    """The programs that were found, their versions, and why others are left out."""
    found: list[type[Program]] = []
    versions, left_out = [], []
    for program in programs:
        try:
            version = program.version()
            if version not in versions:
                versions.append(version)
            found.append(program)
        except Missing as missing:
            left_out.append(f"{program.title} is left out: {missing}")
    return found, versions, left_out


def run_round(
    figures: dict[type[Program], Figures],
    interval_s: int,
    kinds: Sequence[str],
    network: OwnNetwork | None,
    seed: int,
) -> float:
    """Adds to the figures of each program; returns the longest pause between two queries."""
    if not figures:
        return 0.0
    with tempfile.TemporaryDirectory(prefix="dnslb-peers-") as name, ExitStack() as stack:
        this = Round(stack, kinds, network, seed)
        task = Task(this.sites, this.port, interval_s)
        programs = [c(Path(name) / f"program-{n}", task) for n, c in enumerate(figures)]
        return this.measure(stack, programs, list(figures.values()))


def measure(wanted: argparse.Namespace) -> dict[str, Any]:
    classes, versions, notes = installed([c for c in ALL if wanted.cluster or c is not Cluster])
    network, kinds = None, [KILLED, CLOSED]
    try:
        network = OwnNetwork()
        kinds.append(SILENT)
    except NoNetwork as why:
        notes.append(f"silent hosts are left out: {why}")
    figures = {i: {c: Figures() for c in classes if c.interval_s_min <= i} for i in wanted.interval}
    pause_s = 0.0
    began_at, busy_s, used_s = time.monotonic(), machine_busy_s(), own_s()
    rounds = list(zip(range(wanted.rounds), cycle(wanted.interval)))
    while rounds and any(figures.values()):
        number, interval_s = rounds[0]
        say(f"round {number + 1} of {wanted.rounds}, checks every {interval_s} s")
        try:
            this = run_round(figures[interval_s], interval_s, kinds, network, wanted.seed + number)
        except Failed as failure:  # The round is repeated without that program.
            say(f"{failure}:\n{failure.log}")
            notes.append(f"{failure}.")
            figures = {
                i: {c: f for c, f in found.items() if c.title != failure.title}
                for i, found in figures.items()
            }
        else:
            pause_s = max(pause_s, this)
            rounds.pop(0)
    if not any(figures.values()):
        raise SystemExit("\n".join(["nothing was measured", *notes]))
    seconds = time.monotonic() - began_at
    others = (machine_busy_s() - busy_s - (own_s() - used_s)) / seconds
    notes.append(
        f"Other programs used {max(0.0, others):.0%} of a core meanwhile.".replace("%", " %")
    )
    if others > BUSY_MAX:
        say("the machine was busy: measure again when it is quiet")
    if network:
        network.close()
    return {
        "machine": describe_machine(),
        "versions": versions,
        "notes": notes,
        "seconds": round(seconds),
        "cores_used_by_others": round(max(0.0, others), 2),
        "longest_pause_between_queries_s": round(pause_s, 3),
        "intervals": [
            {
                "interval_s": interval_s,
                "deaths_of_each_kind": max(each.deaths for each in found.values()),
                "programs": {c.title: each.to_json() for c, each in found.items()},
            }
            for interval_s, found in figures.items()
            if any(each.deaths for each in found.values())
        ],
    }


def say(what: str) -> None:
    print(what, file=sys.stderr, flush=True)


def as_page(found: dict[str, Any], table: Callable[[Sequence[Sequence[str]]], str]) -> str:
    """Each interval's table, below what it needs to be understood."""
    parts = [f"{found['machine']}. {'; '.join(found['versions'])}."]
    parts += found["notes"]
    for interval in found["intervals"]:
        seconds = interval["interval_s"]
        often = "every second" if seconds == 1 else f"every {seconds} seconds"
        parts.append(f"Checks {often}, {interval['deaths_of_each_kind']} failures of each kind:")
        parts.append(table(list(rows(interval["programs"]))))
    return "\n\n".join(parts)


def positive(text: str) -> int:
    if not 1 <= int(text) <= ROUNDS_MAX:
        raise argparse.ArgumentTypeError(f"a number from 1 to {ROUNDS_MAX}")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/peers", description=__doc__)
    parser.add_argument("--rounds", type=positive, default=4, help="of 45 s each (default 4)")
    parser.add_argument(
        "--interval",
        type=positive,
        nargs="+",
        default=[1, 2],
        help="seconds between two checks, in turn (default: 1 2; gdnsd takes 2 or more)",
    )
    parser.add_argument("--seed", type=int, default=1, help="which endpoints die when (default 1)")
    parser.add_argument("--cluster", action="store_true", help="also three members of dnslb")
    output = parser.add_mutually_exclusive_group()
    output.add_argument("--json", action="store_true", help="for programs")
    output.add_argument(
        "--markdown", action="store_true", help="as docs/reference/performance.md has it"
    )
    wanted = parser.parse_args()
    wanted.interval = list(dict.fromkeys(wanted.interval))
    if wanted.rounds < len(wanted.interval):
        parser.error("each interval needs a round")
    # A shell starts what runs in the background with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    try:
        found = measure(wanted)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    if wanted.json:
        print(json.dumps(found, indent=2))
    else:
        print(as_page(found, as_markdown if wanted.markdown else as_text))
