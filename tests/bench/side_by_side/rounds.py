"""One round of the comparison: all programs see the same failures at the same time."""

import random
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tests.bench.side_by_side.endpoints import (
    Endpoint,
    WebServerProcess,
)
from tests.bench.side_by_side.figures import (
    Measurements,
)
from tests.bench.side_by_side.network import NetworkNamespace
from tests.bench.side_by_side.observer import ResponseObserver
from tests.bench.side_by_side.programs import (
    CheckWorkload,
    Program,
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
