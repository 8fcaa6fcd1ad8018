"""Measures the journal's cost with 10,000 endpoints and five agents that report every second.

Run: ``python -m tests.bench.bench_journal``. Reported, not asserted. Goal: 2 % of a core.
"""

from __future__ import annotations

import gzip
import random
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from dnslb.decide.events_and_actions import Event, ReportArrived
from dnslb.journal.codec.line_format import to_bytes
from dnslb.journal.codec.step_encoder import StepEncoder
from dnslb.journal.files import JournalFileWriter
from dnslb.journal.recorder import SYNC_INTERVAL_S, WRITE_INTERVAL_S
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

AGENTS = ("a1", "a2", "a3", "a4", "a5")
ENDPOINT_COUNT = 10_000
DURATION_S = 60


class JournalBenchmark:
    def __init__(self) -> None:
        lbs = [
            make_balancer(f"lb{i}.example.org", *(f"10.{i // 200}.{i % 200}.{j}" for j in range(4)))
            for i in range(ENDPOINT_COUNT // 4)
        ]
        self.sim = ControllerSim(settings(*lbs, agents=AGENTS)).start()
        self.encoder = StepEncoder()
        self.step(ReportArrived(self.make_report("a1", bytes([UP]) * ENDPOINT_COUNT)))
        self.decision_cpu_s = self.recording_cpu_s = 0.0
        self.written_lines: list[bytes] = []

    def make_report(self, agent: str, votes: bytes) -> Report:
        now, monitors = self.sim.now, self.sim.settings.monitors
        reasons_by_index = {i: Reason("refused") for i, vote in enumerate(votes) if vote == DOWN}
        return Report(agent, monitors, votes, now.mono, now.wall, reasons_by_index)

    def step(self, event: Event) -> None:
        now = self.sim.now
        start_cpu_s = time.process_time()
        actions = self.sim.controller.step(event, now)
        decided_cpu_s = time.process_time()
        lines = [to_bytes(line) for line in self.encoder.encode(event, now, actions)]
        if hasattr(self, "written_lines"):
            self.decision_cpu_s += decided_cpu_s - start_cpu_s
            self.recording_cpu_s += time.process_time() - decided_cpu_s
            self.written_lines += lines

    def run(self, votes_at: Callable[[int], bytes]) -> None:
        self.decision_cpu_s, self.recording_cpu_s, self.written_lines = 0.0, 0.0, []
        for second in range(DURATION_S):
            votes = votes_at(second)
            for agent in AGENTS:
                self.sim.now = self.sim.now.advanced_by(1 / len(AGENTS))
                self.step(ReportArrived(self.make_report(agent, votes)))


def measure_write_cpu_s(all_lines: list[bytes]) -> float:
    """CPU seconds for the files: as often as `JournalRecorder` writes and syncs them, and
    compressed at the end.
    """
    batch_count = round(DURATION_S / WRITE_INTERVAL_S)
    with tempfile.TemporaryDirectory() as directory:
        writer = JournalFileWriter(Path(directory), 1 << 30, 1e9)
        writer.rotate(time.time())
        start_cpu_s = time.process_time()
        for batch_index in range(batch_count):
            lines = all_lines[
                len(all_lines) * batch_index // batch_count : len(all_lines)
                * (batch_index + 1)
                // batch_count
            ]
            writer.enqueue(b"".join(line + b"\n" for line in lines))
            writer.flush()
            if batch_index % round(SYNC_INTERVAL_S / WRITE_INTERVAL_S) == 0:
                writer.sync()
        writer.rotate(time.time())
        return time.process_time() - start_cpu_s


def main() -> None:
    benchmark = JournalBenchmark()
    rng = random.Random(1)
    all_up_votes = bytes([UP]) * ENDPOINT_COUNT

    def votes_with_failures(second: int) -> bytes:
        votes = bytearray(all_up_votes)
        for index in rng.sample(range(ENDPOINT_COUNT), 10):
            votes[index] = DOWN
        return bytes(votes)

    cases_by_name = {
        "nothing changes": lambda second: all_up_votes,
        "ten fail a second": votes_with_failures,
    }
    benchmark.run(cases_by_name["nothing changes"])  # until all is published
    for label, votes_at in cases_by_name.items():
        benchmark.run(votes_at)
        journal_bytes = b"\n".join(benchmark.written_lines)
        gzip_mb_per_day = len(gzip.compress(journal_bytes)) / DURATION_S * 86400 / 1e6
        recording_s = benchmark.recording_cpu_s + measure_write_cpu_s(benchmark.written_lines)
        print(
            f"{label:20} deciding {benchmark.decision_cpu_s / DURATION_S:7.2%} of a core, "
            f"recording {recording_s / DURATION_S:7.2%}, {gzip_mb_per_day:6.0f} MB a day"
        )


if __name__ == "__main__":
    main()
