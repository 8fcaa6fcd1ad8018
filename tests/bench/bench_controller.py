"""Measures the controller with 10,000 endpoints and five agents, compared with counting votes.

Run: ``python tests/bench/bench_controller.py``. Reported, not asserted. Goals: an unchanged report
0.2 ms, one with a change 5 ms parsing included, a full recompute 20 ms, no step over 20 ms. A full
recompute is cut into steps; both the sum and the longest step are shown.
"""

from __future__ import annotations

import resource
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from dnslb.decide.events_and_actions import DeadlineReached, ReportArrived
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


AGENTS = ("a1", "a2", "a3", "a4", "a5")


def print_timings(label: str, times_s: list[float], note: str = "") -> None:
    times_s.sort()
    median_ms, max_ms = times_s[len(times_s) // 2] * 1e3, times_s[-1] * 1e3
    print(f"  {label:44} median {median_ms:8.3f} ms   max {max_ms:8.3f} ms   {note}")


def time_calls(action: Callable[[], object], round_count: int = 1) -> list[float]:
    times_s = []
    for _ in range(round_count):
        start_time = time.perf_counter()
        action()
        times_s.append(time.perf_counter() - start_time)
    return times_s


class ControllerBenchmark:
    def __init__(self, lb_count: int, endpoints_per_lb: int) -> None:
        lbs = [
            make_balancer(
                f"lb{i}.example.org",
                *[f"10.{i // 200}.{i % 200}.{j}" for j in range(endpoints_per_lb)],
            )
            for i in range(lb_count)
        ]
        self.sim = ControllerSim(settings(*lbs, agents=AGENTS)).start()
        self.monitors = self.sim.settings.monitors
        self.all_up_votes = bytes([UP]) * len(self.monitors)
        for agent in AGENTS:
            self.sim.feed(ReportArrived(self.make_report(agent, self.all_up_votes)))
        self.sim.wait(4, keep_fresh=False)

    def make_report(self, agent: str, votes: bytes) -> Report:
        now = self.sim.now
        return Report(agent, self.monitors, votes, now.mono, now.wall)

    def deliver_report(self, agent: str, votes: bytes) -> None:
        self.sim.controller.step(ReportArrived(self.make_report(agent, votes)), self.sim.now)

    def flipped_votes(self, index: int) -> bytes:
        votes = bytearray(self.all_up_votes)
        votes[index] = DOWN
        return bytes(votes)

    def time_recompute(self, votes: bytes) -> list[float]:
        """Flip three agents' votes at once, and time each step until the controller is idle."""
        for agent in AGENTS[:2]:
            self.sim.feed(ReportArrived(self.make_report(agent, votes)))
        times_s = time_calls(lambda: self.deliver_report(AGENTS[2], votes))
        while self.sim.controller.deadline() == self.sim.now.mono:
            times_s += time_calls(lambda: self.sim.controller.step(DeadlineReached(), self.sim.now))
        return times_s


def measure_baseline(monitor_count: int) -> list[float]:
    """Count the votes of five reports in dictionaries, without deciding anything."""
    reports = [dict.fromkeys(range(monitor_count), True) for _ in AGENTS]

    def count_votes() -> None:
        up_counts: Counter[int] = Counter()
        for report in reports:
            up_counts.update(i for i, is_healthy in report.items() if is_healthy)

    return time_calls(count_votes, 5)


def run_benchmark(benchmark: ControllerBenchmark) -> None:
    print_timings(
        "baseline: votes counted in dictionaries", measure_baseline(len(benchmark.monitors))
    )
    print_timings(
        "an unchanged report",
        time_calls(lambda: benchmark.deliver_report("a1", benchmark.all_up_votes), 100),
    )
    vote_sequence = iter([benchmark.flipped_votes(7), benchmark.all_up_votes] * 25)
    print_timings(
        "a report with one change",
        time_calls(lambda: benchmark.deliver_report("a1", next(vote_sequence)), 50),
    )
    for label, votes in (
        ("all down", bytes([DOWN]) * len(benchmark.all_up_votes)),
        ("all up", benchmark.all_up_votes),
    ):
        step_times_s = benchmark.time_recompute(votes)
        print_timings(
            f"full recompute, {label}: one step",
            step_times_s,
            f"sum {sum(step_times_s) * 1e3:.1f} ms",
        )


def main() -> None:
    for lb_count, lb_size in ((100, 100), (2500, 4)):
        print(f"{lb_count} load balancers of {lb_size} endpoints, {len(AGENTS)} agents")
        run_benchmark(ControllerBenchmark(lb_count, lb_size))
        peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
        print(f"  peak memory so far {peak_mb:.0f} MB")


if __name__ == "__main__":
    main()
