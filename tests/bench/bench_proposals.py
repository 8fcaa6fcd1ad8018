"""Measures a cluster's commit throughput with many concurrent commands, compared with the disk.

Run: ``python tests/bench/bench_proposals.py``. Reported, not asserted. Three members in one
process, streams in memory, stores on disk: each commit is a transaction at the leader and one at
each follower, one after the other, so the floor is three bare ones.
"""

from __future__ import annotations

import os
import sqlite3
import statistics
import sys
import tempfile
import time
from pathlib import Path

import trio

from dnslb.election.raft.storage.sqlite_store import SqliteStore
from tests.election.raft.nodes import NodeCluster, SimulatedHost

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


RUN_DURATION_S = 5.0
COMMAND = os.urandom(200)


def print_timings(label: str, durations_s: list[float], run_s: float) -> None:
    times_ms = sorted(seconds * 1e3 for seconds in durations_s)
    median_ms, p99_ms = statistics.median(times_ms), times_ms[int(len(times_ms) * 0.99)]
    rate = len(times_ms) / run_s
    print(f"{label:34} {rate:7.0f}/s  median {median_ms:7.2f} ms  p99 {p99_ms:7.2f} ms", flush=True)


def measure_baseline(directory: Path) -> None:
    """The same bytes in three databases in turn, set as ours are."""
    databases = []
    for name in "xyz":
        database = sqlite3.connect(directory / name, isolation_level=None)
        for pragma in ("locking_mode = exclusive", "journal_mode = wal", "synchronous = full"):
            database.execute(f"pragma {pragma}")
        database.execute("create table log (position integer primary key, command blob)")
        databases.append(database)
    durations_s = list[float]()
    started_at = time.perf_counter()
    while (commit_start := time.perf_counter()) < started_at + RUN_DURATION_S:
        for database in databases:
            database.execute("begin immediate")
            database.execute("insert into log (command) values (?)", (COMMAND,))
            database.execute("commit")
        durations_s.append(time.perf_counter() - commit_start)
    print_timings("three bare commits (baseline)", durations_s, RUN_DURATION_S)
    for database in databases:
        database.close()


async def propose_until(leader: SimulatedHost, deadline: float, durations_s: list[float]) -> None:
    while (started_at := time.perf_counter()) < deadline:
        assert leader.node is not None
        await leader.node.propose(COMMAND)
        durations_s.append(time.perf_counter() - started_at)


async def measure_commit_throughput(directory: Path) -> None:
    async with trio.open_nursery() as nursery:
        cluster = NodeCluster(nursery)
        for node_id in "abc":
            (directory / node_id).mkdir()
            cluster.nodes_by_id[node_id] = SimulatedHost(node_id, SqliteStore(directory / node_id))
        await cluster.start("a", should_bootstrap=True)
        leader = await cluster.wait_leader()
        for follower_id in "bc":
            await cluster.add_member(leader, follower_id)
        for writer_count in (1, 4, 32):
            durations_s, deadline = list[float](), time.perf_counter() + RUN_DURATION_S
            async with trio.open_nursery() as writer_nursery:
                for _ in range(writer_count):
                    writer_nursery.start_soon(propose_until, leader, deadline, durations_s)
            print_timings(
                f"{writer_count} at once, committed and applied", durations_s, RUN_DURATION_S
            )
        nursery.cancel_scope.cancel()


def main() -> None:
    with tempfile.TemporaryDirectory(dir=Path.cwd()) as name:
        measure_baseline(Path(name))
        trio.run(measure_commit_throughput, Path(name))


if __name__ == "__main__":
    main()
