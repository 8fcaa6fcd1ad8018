"""Measures commit and takeover times of a three-process cluster, with their baselines.

Run: ``python tests/bench/bench_raft.py [rounds]``. Reported, not asserted. Goals: from kill -9 of
the leader to its successor's first commit, median 0.6 s and p99 1.0 s, or 0.15 s if the closed
connection reveals the failure; the first permitted write at most one lease (0.4 s) later; transfer
20 ms; commit p50 3 ms, p99 20 ms; verify_leader 1 ms; when idle, 1.5 % of a core and 60 MB per
member.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from dnslb.election.raft.consensus.lease import LAN_TIMINGS
from dnslbctl.client import Failed
from tests.system.raft.harness import Cluster

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


ROUNDS = 40
CALL_COUNT = 500
IDLE_DURATION_S = 20.0
LEASE_LOG_PATTERN = re.compile(
    r"^(\S+Z) info \S+ acquired the lease .* \(term (\d+)\)", re.MULTILINE
)
BASELINE_SCRIPT = "import trio; trio.run(trio.sleep_forever)"


def print_timings(label: str, durations_s: list[float]) -> float:
    times_ms = sorted(seconds * 1e3 for seconds in durations_s)
    median, p99 = (
        statistics.median(times_ms),
        times_ms[min(len(times_ms) - 1, int(len(times_ms) * 0.99))],
    )
    print(f"{label:46} n {len(times_ms):4}  median {median:7.2f} ms  p99 {p99:7.2f} ms", flush=True)
    return median


def time_calls(call: Callable[[], object], count: int) -> list[float]:
    durations_s = []
    for _ in range(count):
        started_at = time.perf_counter()
        call()
        durations_s.append(time.perf_counter() - started_at)
    return durations_s


def run_raft_command(cluster: Cluster, name: str, command: str, *arguments: str) -> object:
    body = {"command": command, "arguments": list(arguments)}
    return cluster.client(name, 10).post("/raft", body).value


# ------------------------------------------------------------------------------------ take-over


def wait_commit(cluster: Cluster, survivor: str, old_leader: str, started_at: float) -> float:
    """Seconds until something was committed under another leader."""
    while True:
        with contextlib.suppress(Failed):
            if (cluster.status(survivor)["leader"] or {"id": old_leader})["id"] != old_leader:
                run_raft_command(cluster, survivor, "barrier")
                return time.monotonic() - started_at
        time.sleep(0.002)


def wait_for_lease(cluster: Cluster, names: list[str], term: int, began_wall: float) -> float:
    """Return the seconds until a member logs that it may write in a newer term."""
    while True:
        for name in names:
            for timestamp, logged_term in LEASE_LOG_PATTERN.findall(cluster[name].log):
                if int(logged_term) > term:
                    acquired_at = datetime.fromisoformat(timestamp)
                    return (acquired_at - datetime.fromtimestamp(began_wall, UTC)).total_seconds()
        time.sleep(0.01)


def time_takeovers(cluster: Cluster, round_count: int, signum: signal.Signals) -> None:
    commit_times, lease_times = [], []
    for _ in range(round_count):
        leader = cluster.leader()
        followers = [name for name in cluster.hosts_by_name if name != leader]
        run_raft_command(cluster, leader, "barrier")
        term = cluster.status(leader)["term"]
        started_at, began_wall = time.monotonic(), time.time()
        cluster.send_signal(leader, signum)
        commit_times.append(wait_commit(cluster, followers[0], leader, started_at))
        lease_times.append(wait_for_lease(cluster, followers, term, began_wall))
        if signum is signal.SIGKILL:
            cluster.stop(leader, signum)
            cluster.start(leader)
        else:
            cluster.send_signal(leader, signal.SIGCONT)
        cluster.wait_ready(leader)
        cluster.wait(lambda leader=leader: is_follower(cluster, leader))  # type: ignore[misc]
        time.sleep(0.5)
    label = (
        "kill -9 of the leader" if signum is signal.SIGKILL else "stopped leader, no end of stream"
    )
    print_timings(f"{label} -> committed", commit_times)
    print_timings(f"{label} -> may write", lease_times)
    print_timings(
        "   of that after the commit",
        [b - a for a, b in zip(commit_times, lease_times, strict=True)],
    )


def is_follower(cluster: Cluster, name: str) -> bool:
    status = cluster.status(name)
    return status["role"] == "follower" and status["leader"] is not None


# ------------------------------------------------------------------------------------- at work


def time_sqlite_commits(directory: Path) -> list[float]:
    """Commit as many bytes in one SQLite transaction with our settings, as a baseline."""
    database = sqlite3.connect(directory / "bare.sqlite", isolation_level=None)
    for pragma in ("locking_mode = exclusive", "journal_mode = wal", "synchronous = full"):
        database.execute(f"pragma {pragma}")
    database.execute("create table log (position integer primary key, command blob)")
    command = os.urandom(100)

    def commit() -> None:
        database.execute("begin immediate")
        database.execute("insert into log (command) values (?)", (command,))
        database.execute("commit")

    durations_s = time_calls(commit, CALL_COUNT)
    database.close()
    return durations_s


def measure_operations(cluster: Cluster, round_count: int) -> None:
    leader = cluster.leader()
    client = cluster.client(leader)
    status_ms = print_timings(
        "GET /v1/status (baseline)", time_calls(lambda: client.get("/status"), CALL_COUNT)
    )
    sqlite_ms = print_timings(
        "bare sqlite commit (baseline)", time_sqlite_commits(cluster.directory)
    )
    durations_s = time_calls(lambda: run_raft_command(cluster, leader, "barrier"), CALL_COUNT)
    barrier_ms = print_timings("barrier: committed by a majority", durations_s)
    print(f"{'   ratio to both together':46} {barrier_ms / (status_ms + sqlite_ms):.2f}")
    barrier_ms = print_timings(
        "verify_leader",
        time_calls(lambda: run_raft_command(cluster, leader, "verify_leader"), CALL_COUNT),
    )
    print(f"{'   ratio to the status':46} {barrier_ms / status_ms:.2f}")

    durations_s.clear()
    for _ in range(round_count):
        leader = cluster.leader()
        time.sleep(2 * LAN_TIMINGS.lease_s)
        started_at = time.perf_counter()
        run_raft_command(cluster, leader, "leadership_transfer")
        durations_s.append(time.perf_counter() - started_at)
    print_timings("leadership_transfer", durations_s)


def resource_usage(pid: int) -> tuple[float, float]:
    """Seconds of a core so far, and resident MB."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    tick_count = int(fields[11]) + int(fields[12])
    rss_kb = Path(f"/proc/{pid}/status").read_text().partition("VmRSS:")[2].split()[0]
    return tick_count / os.sysconf("SC_CLK_TCK"), int(rss_kb) / 1024


def measure_idle(cluster: Cluster) -> None:
    with subprocess.Popen([sys.executable, "-c", BASELINE_SCRIPT]) as baseline_process:
        pids_by_label = {"bare trio (baseline)": baseline_process.pid}
        for name, member_host in cluster.hosts_by_name.items():
            assert member_host.process is not None
            pids_by_label[f"{name}, {cluster.status(name)['role']}"] = member_host.process.pid
        time.sleep(3.0)
        cpu_before_by_label = {
            label: resource_usage(pid)[0] for label, pid in pids_by_label.items()
        }
        time.sleep(IDLE_DURATION_S)
        for label, pid in pids_by_label.items():
            cpu_s, rss_mb = resource_usage(pid)
            core_share = (cpu_s - cpu_before_by_label[label]) / IDLE_DURATION_S
            print(f"idle: {label:40} {core_share:7.2%} of a core  {rss_mb:5.1f} MB")
        baseline_process.kill()


def main() -> None:
    round_count = int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS
    with tempfile.TemporaryDirectory() as name:
        # Without endpoints: what is measured is the cluster, not the checks.
        cluster = Cluster(Path(name), profile="wan")
        try:
            cluster.bootstrap()
            cluster.leader()
            measure_idle(cluster)
            measure_operations(cluster, round_count)
            for signum in (signal.SIGKILL, signal.SIGSTOP):
                time_takeovers(cluster, round_count, signum)
        finally:
            cluster.close()


if __name__ == "__main__":
    main()
