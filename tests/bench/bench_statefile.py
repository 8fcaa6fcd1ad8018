"""Measures a durable write of a single instance's state, compared with the disk.

Run: ``python tests/bench/bench_statefile.py``. Reported, not asserted. The floor is a write into
blocks that a file has already, and its fdatasync; the rest is the thread that waits for it.
"""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

import trio

from dnslb.election.singleton import StateFileStore
from dnslb.net.clock import Clock
from tests.election.sample_data import STATE_CHANGES

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


ROUNDS = 500
PAUSE_S = 0.003


def print_timings(label: str, durations_s: list[float]) -> float:
    times_ms = sorted(seconds * 1e3 for seconds in durations_s)
    median, p99 = statistics.median(times_ms), times_ms[int(len(times_ms) * 0.99)]
    print(f"{label:32} n {len(times_ms):4}  median {median:6.3f} ms  p99 {p99:6.2f} ms", flush=True)
    return median


def overwrite(descriptor: int, data: bytes) -> None:
    os.pwrite(descriptor, data, 0)
    os.fdatasync(descriptor)


def replace_by_rename(directory: Path, data: bytes) -> None:
    """Replace the whole file by renaming, as a baseline."""
    temp_fd = os.open(directory / "new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    os.write(temp_fd, data)
    os.fsync(temp_fd)
    os.close(temp_fd)
    os.rename(directory / "new", directory / "old")
    directory_fd = os.open(directory, os.O_RDONLY)
    os.fsync(directory_fd)
    os.close(directory_fd)


async def measure_state_writes(directory: Path) -> None:
    timings_by_case: dict[str, list[float]] = {"bare": [], "rename": [], "thread": [], "ours": []}
    store = StateFileStore(directory / "state.json", Clock())
    await store.propose(STATE_CHANGES)
    data = (directory / "state.json").read_bytes()[:1024]
    descriptor = os.open(directory / "bare", os.O_WRONLY | os.O_CREAT, 0o600)
    overwrite(descriptor, bytes(8192))
    for _ in range(ROUNDS):
        for label, durations_s in timings_by_case.items():
            await trio.sleep(PAUSE_S)
            started_at = time.perf_counter()
            match label:
                case "bare":
                    overwrite(descriptor, data)
                case "rename":
                    replace_by_rename(directory, data)
                case "thread":
                    await trio.to_thread.run_sync(bool)
                case _:
                    await store.propose(STATE_CHANGES)
            durations_s.append(time.perf_counter() - started_at)
    os.close(descriptor)
    baseline_ms = print_timings("overwrite, fdatasync (baseline)", timings_by_case["bare"])
    print_timings("file beside, fsync, rename, fsync", timings_by_case["rename"])
    thread_ms = print_timings("a thread and back (baseline)", timings_by_case["thread"])
    dnslb_ms = print_timings("a change of state, durable", timings_by_case["ours"])
    print(f"{'   ratio to both baselines':32} {dnslb_ms / (baseline_ms + thread_ms):.2f}")


def main() -> None:
    with tempfile.TemporaryDirectory(dir=Path.cwd()) as name:
        trio.run(measure_state_writes, Path(name))


if __name__ == "__main__":
    main()
