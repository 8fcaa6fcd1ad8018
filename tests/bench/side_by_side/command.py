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

from tests.bench.side_by_side.baseline import add_baseline_option, with_baselines
from tests.bench.side_by_side.endpoints import (
    CLOSED_LISTENER,
    KILLED_PROCESS,
    UNREACHABLE_HOST,
    Endpoint,
    WebServerProcess,
)
from tests.bench.side_by_side.figures import (
    Measurements,
    render_markdown_table,
    render_text_table,
    table_rows,
)
from tests.bench.side_by_side.network import NetworkNamespace, NetworkSetupError
from tests.bench.side_by_side.observer import ResponseObserver
from tests.bench.side_by_side.programs import (
    ALL_PROGRAMS,
    CheckWorkload,
    DnslbCluster,
    Program,
    ProgramNotFound,
    Site,
)
from tests.bench.side_by_side.watch import DnsWatcher
from tests.system.ports import free_port

SITES_PER_KIND, SITE_SIZE, FAILURES_PER_SITE = 2, 11, 5
"""The sites per kind of failure, their addresses, and how many of those fail in a round.

That is less than half: with more, dnslb waits for approval, and gdnsd returns all addresses.
"""
FAILURE_GAP_RANGE_S = (2.0, 3.0)
"""The time between two failures in one site, so that they do not count as an outage."""
OUTAGE_S, RECOVERY_SPREAD_S = 4.0, 1.0
READY_TIMEOUT_S, RECOVERY_TIMEOUT_S, RESTART_WATCH_S = 90.0, 30.0, 2.5
SETTLE_S, IDLE_S = 1.0, 4.0
ROUNDS_MAX = 10
BACKGROUND_CPU_LOAD_MAX = 0.3


def last_octet(address: str) -> int:
    return int(address.rpartition(".")[2])


class ProgramError(Exception):
    """A program did not do its work."""

    def __init__(self, program: Program, problem: str) -> None:
        super().__init__(f"{program.title} is left out: it {problem}")
        self.title = program.title
        self.log = program.log


class BenchmarkRound:
    """One run of all programs from start to stop. All failures in a site are of one kind."""

    def __init__(
        self,
        stack: ExitStack,
        failure_kinds: Sequence[str],
        network: NetworkNamespace | None,
        seed: int,
    ) -> None:
        self.rng = random.Random(seed)
        self.port = free_port()
        self.failure_kinds = [kind for kind in failure_kinds for _ in range(SITES_PER_KIND)]
        self.sites: list[Site] = []
        self.endpoints_to_fail: list[list[Endpoint]] = []
        for index, kind in enumerate(self.failure_kinds):
            first_host_number = index * SITE_SIZE + 1
            addresses = [
                f"127.0.1.{i}" for i in range(first_host_number, first_host_number + SITE_SIZE)
            ]
            self.sites.append(Site(f"{kind.partition(' ')[0]}{index}.example", addresses))
            self.endpoints_to_fail.append([])
            for address in addresses[:FAILURES_PER_SITE]:
                endpoint = Endpoint(address, self.port, kind, network)
                stack.callback(endpoint.clean_up)
                endpoint.open()
                self.endpoints_to_fail[-1].append(endpoint)
            stable_server = WebServerProcess(self.port, addresses[FAILURES_PER_SITE:])
            stack.callback(stable_server.stop)
            stable_server.send_command("open")

    def measure(
        self, stack: ExitStack, programs: Sequence[Program], measurements: Sequence[Measurements]
    ) -> float:
        """Adds to the figures of each program; returns the longest pause between two queries."""
        for program in programs:
            stack.callback(program.stop)
            program.start()
        watcher = DnsWatcher(programs, self.sites)
        stack.callback(watcher.close)
        self.wait_until_ready(watcher, programs)
        for program, program_results, idle_cpu_s in zip(
            programs, measurements, self._measure_idle_cpu(programs), strict=True
        ):
            program_results.cores.append(idle_cpu_s / IDLE_S)
            program_results.resident_mb.append(program.resident_mb)
        self._run_failures(watcher)
        longest_pause_s = watcher.query_gap_s_max
        for observers, query_counts, program_results in zip(
            watcher.observers_by_program, watcher.pop_query_counts(), measurements, strict=True
        ):
            program_results.counts.add(query_counts)
            program_results.failures_per_kind += SITES_PER_KIND * FAILURES_PER_SITE
            for kind, observer in zip(self.failure_kinds, observers, strict=True):
                program_results.withdrawal_times_s_by_kind[kind] += observer.withdrawal_times_s
                program_results.republish_times_s += observer.republish_times_s
        self._measure_restarts(watcher, programs, measurements)
        for program in programs:
            if program.has_exited:
                raise ProgramError(program, "ended by itself")
        return longest_pause_s

    def wait_until_ready(self, watcher: DnsWatcher, programs: Sequence[Program]) -> None:
        all_octets = [frozenset(map(last_octet, site.addresses)) for site in self.sites]

        def is_ready(observers: Sequence[ResponseObserver]) -> bool:
            return [observer.published_octets for observer in observers] == all_octets

        def is_startup_over() -> bool:
            return all(map(is_ready, watcher.observers_by_program)) or any(
                p.has_exited for p in programs
            )

        watcher.run(READY_TIMEOUT_S, until=is_startup_over)
        for program in programs:
            if program.has_exited:
                raise ProgramError(program, "ended by itself")
        for observers, program in zip(watcher.observers_by_program, programs, strict=True):
            if not is_ready(observers):
                raise ProgramError(program, "did not publish all addresses")
            for observer in observers:
                observer.mark_published_as_up()
        watcher.pop_query_counts()

    def _measure_idle_cpu(self, programs: Sequence[Program]) -> list[float]:
        """Measure each program's CPU time while there are no changes and no queries."""
        time.sleep(SETTLE_S)
        cpu_before = [program.cpu_s for program in programs]
        time.sleep(IDLE_S)
        return [program.cpu_s - b for program, b in zip(programs, cpu_before, strict=True)]

    def _run_failures(self, watcher: DnsWatcher) -> None:
        """Fail a site's endpoints one after the other, then restore all but the first."""
        script: list[tuple[float, Callable[[], None]]] = []
        for site_index, endpoints in enumerate(self.endpoints_to_fail):
            fail_at = self.rng.uniform(0, FAILURE_GAP_RANGE_S[0])
            # In a random order: programs check one endpoint after another, at a pace of their own.
            for endpoint in self.rng.sample(endpoints, len(endpoints)):
                script.append(
                    (fail_at, partial(self._fail_endpoint, endpoint, watcher, site_index))
                )
                fail_at += self.rng.uniform(*FAILURE_GAP_RANGE_S)
        recover_at = max(fail_at for fail_at, _ in script) + OUTAGE_S
        for site_index, endpoints in enumerate(self.endpoints_to_fail):
            for endpoint in endpoints[1:]:
                due_at = recover_at + self.rng.uniform(0, RECOVERY_SPREAD_S)
                script.append(
                    (due_at, partial(self._recover_endpoint, endpoint, watcher, site_index))
                )
        watcher.run(
            recover_at + RECOVERY_SPREAD_S + RECOVERY_TIMEOUT_S,
            script,
            until=lambda: (
                not any(
                    o.is_waiting for observers in watcher.observers_by_program for o in observers
                )
            ),
            sparing=True,
        )

    def _fail_endpoint(self, endpoint: Endpoint, watcher: DnsWatcher, site_index: int) -> None:
        failed_at = endpoint.fail()
        for observers in watcher.observers_by_program:
            observers[site_index].record_failure(last_octet(endpoint.address), failed_at)

    def _recover_endpoint(self, endpoint: Endpoint, watcher: DnsWatcher, site_index: int) -> None:
        recovered_at = endpoint.recover()
        for observers in watcher.observers_by_program:
            observers[site_index].record_recovery(last_octet(endpoint.address), recovered_at)

    def _measure_restarts(
        self, watcher: DnsWatcher, programs: Sequence[Program], measurements: Sequence[Measurements]
    ) -> None:
        """Restart each program in turn, while some endpoints are down."""
        elapsed_s = 0.0
        # The largest come last, because they still use the CPU when the next one starts.
        for program in reversed(programs):
            thread = threading.Thread(target=program.restart)
            thread.start()
            try:
                elapsed_s += watcher.run(RESTART_WATCH_S)
            finally:
                thread.join()
        elapsed_s += watcher.run(RESTART_WATCH_S)
        for query_counts, program_results in zip(
            watcher.pop_query_counts(), measurements, strict=True
        ):
            per_query_s = elapsed_s / query_counts.query_count
            program_results.restart.append(
                (
                    (query_counts.query_count - query_counts.response_count) * per_query_s,
                    query_counts.healthy_missing_count * per_query_s,
                    query_counts.down_republished_count * per_query_s,
                )
            )


def machine_busy_s() -> float:
    """Return the CPU time that all processes of the machine have used."""
    cpu_ticks = [int(field) for field in Path("/proc/stat").read_text().split("\n")[0].split()[1:9]]
    return (sum(cpu_ticks) - cpu_ticks[3] - cpu_ticks[4]) / os.sysconf("SC_CLK_TCK")


def own_cpu_s() -> float:
    """Return the CPU time of this process and of its finished children."""
    usages = resource.getrusage(resource.RUSAGE_SELF), resource.getrusage(resource.RUSAGE_CHILDREN)
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def describe_machine() -> str:
    models = [
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    ]
    model = models[0] if models else platform.machine()
    n_cores = len(os.sched_getaffinity(0))
    return (
        f"{n_cores} cores ({model}), Linux {platform.release()}, Python {platform.python_version()}"
    )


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


def run_round(
    results_by_program: dict[type[Program], Measurements],
    interval_s: int,
    failure_kinds: Sequence[str],
    network: NetworkNamespace | None,
    seed: int,
) -> float:
    """Adds to the figures of each program; returns the longest pause between two queries."""
    if not results_by_program:
        return 0.0
    with tempfile.TemporaryDirectory(prefix="dnslb-peers-") as name, ExitStack() as stack:
        bench_round = BenchmarkRound(stack, failure_kinds, network, seed)
        task = CheckWorkload(bench_round.sites, bench_round.port, interval_s)
        programs = [c(Path(name) / f"program-{n}", task) for n, c in enumerate(results_by_program)]
        return bench_round.measure(stack, programs, list(results_by_program.values()))


def run_benchmark(args: argparse.Namespace, programs: Sequence[type[Program]]) -> dict[str, Any]:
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
    began_at, start_busy_s, start_cpu_s = time.monotonic(), machine_busy_s(), own_cpu_s()
    rounds = list(zip(range(args.rounds), cycle(args.interval)))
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
    elapsed_s = time.monotonic() - began_at
    other_load = (machine_busy_s() - start_busy_s - (own_cpu_s() - start_cpu_s)) / elapsed_s
    notes.append(
        f"Other programs used {max(0.0, other_load):.0%} of a core meanwhile.".replace("%", " %")
    )
    if other_load > BACKGROUND_CPU_LOAD_MAX:
        print_progress("the machine was busy: measure again when it is quiet")
    if network:
        network.close()
    return {
        "machine": describe_machine(),
        "versions": versions,
        "notes": notes,
        "seconds": round(elapsed_s),
        "cores_used_by_others": round(max(0.0, other_load), 2),
        "longest_pause_between_queries_s": round(longest_pause_s, 3),
        "intervals": [
            {
                "interval_s": interval_s,
                "deaths_of_each_kind": max(
                    result.failures_per_kind for result in results_by_program.values()
                ),
                "programs": {c.title: result.to_json() for c, result in results_by_program.items()},
            }
            for interval_s, results_by_program in results_by_interval.items()
            if any(result.failures_per_kind for result in results_by_program.values())
        ],
    }


def print_progress(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def format_report(
    results: dict[str, Any], format_table: Callable[[Sequence[Sequence[str]]], str]
) -> str:
    """Each interval's table, below what it needs to be understood."""
    parts = [f"{results['machine']}. {'; '.join(results['versions'])}."]
    parts += results["notes"]
    for interval in results["intervals"]:
        interval_s = interval["interval_s"]
        cadence = "every second" if interval_s == 1 else f"every {interval_s} seconds"
        parts.append(f"Checks {cadence}, {interval['deaths_of_each_kind']} failures of each kind:")
        parts.append(format_table(list(table_rows(interval["programs"]))))
    return "\n\n".join(parts)


def parse_bounded_count(text: str) -> int:
    if not 1 <= int(text) <= ROUNDS_MAX:
        raise argparse.ArgumentTypeError(f"a number from 1 to {ROUNDS_MAX}")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/peers", description=__doc__)
    parser.add_argument(
        "--rounds", type=parse_bounded_count, default=4, help="of 45 s each (default 4)"
    )
    parser.add_argument(
        "--interval",
        type=parse_bounded_count,
        nargs="+",
        default=[1, 2],
        help="seconds between two checks, in turn (default: 1 2; gdnsd takes 2 or more)",
    )
    parser.add_argument("--seed", type=int, default=1, help="which endpoints die when (default 1)")
    parser.add_argument("--cluster", action="store_true", help="also three members of dnslb")
    add_baseline_option(parser)
    format_group = parser.add_mutually_exclusive_group()
    format_group.add_argument("--json", action="store_true", help="for programs")
    format_group.add_argument(
        "--markdown", action="store_true", help="as docs/reference/performance.md has it"
    )
    args = parser.parse_args()
    args.interval = list(dict.fromkeys(args.interval))
    if args.rounds < len(args.interval):
        parser.error("each interval needs a round")
    # A shell starts what runs in the background with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    selected_programs = [c for c in ALL_PROGRAMS if args.cluster or c is not DnslbCluster]
    try:
        with with_baselines(selected_programs, args.baseline) as programs:
            results = run_benchmark(args, programs)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    if args.json:
        print(json.dumps(results, indent=2))
    else:
        print(format_report(results, render_markdown_table if args.markdown else render_text_table))
