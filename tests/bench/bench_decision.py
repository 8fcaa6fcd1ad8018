"""Measures the time from a deciding report to the replaced zone file, compared with bare I/O.

Run: ``python tests/bench/bench_decision.py``. The daemon's parts are wired as in the daemon, in
this process; the report is handed over where the receiver hands it over. Reported, not asserted.
Goals: median ≤ 10 ms, p99 ≤ 50 ms.
"""

from __future__ import annotations

import os
import statistics
import tempfile
import time
from dataclasses import replace
from pathlib import Path

import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.clock import Clock
from dnslb.ports import DeliverReport, Observable

FLIP_COUNT = 200
ZONE = "$TTL 300\n@ IN SOA ns h ( 1 3600 600 86400 300 )\n IN NS ns\nns IN A 127.0.0.1\n"


class ScriptedSource:
    """A source that delivers the benchmark's reports."""

    def __init__(self) -> None:
        self.ready = trio.Event()

    async def run(self, deliver: DeliverReport, monitors: Observable[MonitorList]) -> None:
        self.deliver, self.monitors = deliver, monitors.value
        self.ready.set()
        await trio.sleep_forever()


def write_config(directory: Path, extra_record_count: int) -> Path:
    zone_directory = directory / "zones"
    zone_directory.mkdir()
    (directory / "state").mkdir()
    extra_records = "".join(f"host{i} IN A 192.0.2.{i % 250}\n" for i in range(extra_record_count))
    (zone_directory / "example.org.zone").write_text(ZONE + extra_records)
    path = directory / "dnslb.toml"
    path.write_text(
        f'election = "singleton"\ninstance-identifier = "b"\nagents = ["a1", "a2", "a3"]\n'
        f'provider = "file"\nfile-dir = "{zone_directory}"\nstate-dir = "{directory / "state"}"\n'
        f'control-socket = "{directory / "s.sock"}"\nzone-sync-interval-upload = 0.001\n'
        f'[lb."www.example.org"]\n'
        f'endpoints = ["tcp://192.0.2.1:80", "tcp://192.0.2.2:80", "tcp://192.0.2.3:80"]\n'
        f"up-after = 0\n"
    )
    return path


async def measure_decisions(directory: Path, record_count: int) -> list[float]:
    config = replace(
        load_config(["-cfg", str(write_config(directory, record_count))], {}),
        is_port_explicit=False,
    )
    clock, source = Clock(), ScriptedSource()
    instance = Instance(config, clock=clock, extra_sources=(source,))
    times_ms: list[float] = []

    async def send_vote(agent: str, vote: int) -> None:
        now = clock.now()
        votes = bytes([vote, UP, UP])
        await source.deliver(Report(agent, source.monitors, votes, now.mono, now.wall))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await source.ready.wait()
        for agent in config.agents:
            await send_vote(agent, UP)
        await instance.status.wait_value(
            lambda status: (
                status.loadbalancers["www.example.org"].published is not None
                and len(status.loadbalancers["www.example.org"].published) == 3
            )
        )
        vote = UP
        for _ in range(FLIP_COUNT):
            await trio.sleep(0.01)
            vote = DOWN if vote == UP else UP
            # The third agent always votes up: the second "down" decides, or the first "up".
            deciding_agent, other_agent = ("a2", "a1") if vote == DOWN else ("a1", "a2")
            if vote == DOWN:
                await send_vote(other_agent, vote)
            await trio.sleep(0.005)
            log_revision, start_time = instance.parts.log.revision, time.perf_counter()
            await send_vote(deciding_agent, vote)
            await _wait_applied(instance, log_revision)
            times_ms.append((time.perf_counter() - start_time) * 1e3)
            await send_vote(other_agent, vote)
        instance.stop()
    return times_ms


async def _wait_applied(instance: Instance, log_revision: int) -> None:
    """Wait until the event log shows the write.

    Polling the file would take the interpreter from the threads that write it.
    """
    while True:
        entries = instance.parts.log.value
        if any(
            log_entry.kind == "applied"
            for log_entry in entries[len(entries) - (instance.parts.log.revision - log_revision) :]
        ):
            return
        await instance.parts.log.wait_changed(instance.parts.log.revision)


def measure_baseline(directory: Path, text: bytes) -> list[float]:
    """Two files written, synced and renamed, as one decision needs: state and zone."""
    times_ms = []
    for _ in range(FLIP_COUNT):
        start_time = time.perf_counter()
        for name in ("state", "zone"):
            temp_path = directory / f"{name}.tmp"
            with temp_path.open("wb") as file:
                file.write(text)
                file.flush()
                os.fsync(file.fileno())
            temp_path.rename(directory / f"bare-{name}")
            directory_fd = os.open(directory, os.O_RDONLY)
            os.fsync(directory_fd)
            os.close(directory_fd)
        times_ms.append((time.perf_counter() - start_time) * 1e3)
    return times_ms


def print_timings(label: str, times_ms: list[float]) -> float:
    times_ms.sort()
    median, p99 = statistics.median(times_ms), times_ms[int(len(times_ms) * 0.99) - 1]
    print(f"{label:46} median {median:6.2f} ms   p99 {p99:6.2f} ms   max {times_ms[-1]:6.2f} ms")
    return median


def main() -> None:
    for record_count in (0, 1000):
        with tempfile.TemporaryDirectory() as name:
            directory = Path(name)
            dnslb_ms = print_timings(
                f"report -> zone file, {record_count} other records",
                trio.run(measure_decisions, directory, record_count),
            )
            text = (directory / "zones" / "example.org.zone").read_bytes()
            baseline_ms = print_timings(
                "bare: 2 x write, fsync, rename, fsync dir", measure_baseline(directory, text)
            )
            print(f"{'ratio of medians':46} {dnslb_ms / baseline_ms:6.2f}")


if __name__ == "__main__":
    main()
