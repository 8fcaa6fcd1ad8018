"""Measures takeover after a replica is killed or stopped, compared with the Lease duration.

Run: ``python tests/bench/bench_kubernetes.py [rounds]``. Reported, not asserted. Goals: after kill
-9 within the lease duration + 1 s, after SIGTERM within 1 s, each from the signal until the
successor logs that it may write; ready within 0.5 s. Needs kube-apiserver and etcd on the PATH. The
time of a bare request to the API server is shown for comparison.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.system.harness import DAEMON_COMMAND
from tests.system.kubernetes.harness import (
    LEASE_DURATION_S,
    RENEW_DEADLINE_S,
    RETRY_S,
    Fleet,
    RelayedApiServer,
)
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.ports import free_port
from tests.system.servers.kube_apiserver import KubeApiServer

DEFAULT_ROUND_COUNT = 10
IDLE_S = 20.0
START_COUNT = 10
LEASE_ACQUIRED_RE = re.compile(
    r"^(\S+Z) info \S+ acquired the lease .* \(term (\d+)\)", re.MULTILINE
)


def print_timings(label: str, durations_s: list[float]) -> None:
    times_s = sorted(durations_s)
    print(
        f"{label:52} n {len(times_s):3}  median {statistics.median(times_s):7.3f} s  "
        f"worst {times_s[-1]:7.3f} s",
        flush=True,
    )


def newest_term(fleet: Fleet) -> int:
    terms = [
        int(term)
        for replica in fleet.replicas_by_name.values()
        for _, term in LEASE_ACQUIRED_RE.findall(replica.log)
    ]
    return max(terms, default=-1)


def wait_for_lease(fleet: Fleet, old_term: int) -> datetime:
    """Wait until a replica logs that it may write in a newer term, and return that time."""
    while True:
        for replica in fleet.replicas_by_name.values():
            for timestamp, logged_term in LEASE_ACQUIRED_RE.findall(replica.log):
                if int(logged_term) > old_term:
                    return datetime.fromisoformat(timestamp)
        time.sleep(0.005)


def time_takeovers(fleet: Fleet, signum: int, round_count: int) -> list[float]:
    """Seconds from the signal to the holder until another one may write."""
    durations_s = []
    for _ in range(round_count):
        holder, term = fleet.wait_for_holder(), newest_term(fleet)
        started_at = datetime.now(UTC)
        fleet.send_signal(holder, signum)
        durations_s.append((wait_for_lease(fleet, term) - started_at).total_seconds())
        process = fleet[holder].process
        assert process is not None
        process.wait()
        fleet[holder].process = None
        fleet.start(holder)
        wait_until_follower(fleet, holder)
    return durations_s


def wait_until_follower(fleet: Fleet, name: str) -> None:
    fleet.wait(lambda: fleet.status(name)["role"] == "follower")


def cpu_s(pid: int) -> float:
    stat_fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(stat_fields[11]) + int(stat_fields[12])) / os.sysconf("SC_CLK_TCK")


def measure_idle(fleet: Fleet) -> None:
    holder = fleet.wait_for_holder()
    cpu_before_by_name = {}
    for name, replica in fleet.replicas_by_name.items():
        assert replica.process is not None
        cpu_before_by_name[name] = cpu_s(replica.process.pid)
    time.sleep(IDLE_S)
    for name, replica in fleet.replicas_by_name.items():
        assert replica.process is not None
        cpu_percent = (cpu_s(replica.process.pid) - cpu_before_by_name[name]) / IDLE_S * 100
        status = Path(f"/proc/{replica.process.pid}/status").read_text()
        rss_mb = int(status.partition("VmRSS:")[2].split()[0]) // 1024
        role = "holder" if name == holder else "waiting"
        print(f"idle, {role:46} {cpu_percent:5.2f} % of a core, {rss_mb} MB", flush=True)


def measure_startup(directory: Path, fleet: Fleet) -> None:
    """Measure wall and CPU seconds from the process's start until /readyz succeeds."""
    singleton_toml = (
        f'election = "singleton"\ninstance-identifier = "s"\nstate-dir = "{directory / "s"}"\n'
        f'control-socket = "{directory / "s.sock"}"\n{fleet.provider_toml}\n'
    )
    k8s_toml = fleet.configure(fleet["r1"]).read_text()
    for label, text in (("-election singleton", singleton_toml), ("-election k8s", k8s_toml)):
        wall_times, cpu_times = [], []
        for _ in range(START_COUNT):
            port = free_port()
            path = directory / "start.toml"
            path.write_text(
                re.sub(r"^port = .*$", "", text, flags=re.MULTILINE).replace(
                    "instance-identifier", f"port = {port}\ninstance-identifier", 1
                )
            )
            started_at = time.monotonic()
            with (directory / "start.log").open("wb") as log:
                process = subprocess.Popen([*DAEMON_COMMAND, "-cfg", str(path)], stderr=log)
            while not is_ready(port):
                assert process.poll() is None, (directory / "start.log").read_text()
                time.sleep(0.005)
            wall_times.append(time.monotonic() - started_at)
            cpu_times.append(cpu_s(process.pid))
            process.terminate()
            process.wait()
        print_timings(f"ready, {label}", wall_times)
        print_timings(f"ready, {label}, CPU", cpu_times)


def is_ready(port: int) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


def main() -> None:
    round_count = int(sys.argv[1]) if len(sys.argv) > 1 else DEFAULT_ROUND_COUNT
    with tempfile.TemporaryDirectory() as temp_dir:
        directory = Path(temp_dir)
        (directory / "api").mkdir()
        zone_dir = directory / "zones"
        zone_dir.mkdir()
        (zone_dir / "example.org.zone").write_text(
            "$ORIGIN example.org.\n$TTL 60\n@ IN SOA ns hostmaster 1 60 60 60 60\n@ IN NS ns\n"
            "ns IN A 127.0.0.1\n"
        )
        provider_toml = f'provider = "file"\nfile-dir = "{zone_dir}"\nfile-shared = true\n'
        api = KubeApiServer(directory / "api")
        api.wait_ready()
        kube = KubeNamespace(api, api.client(api.admin_token), directory)
        fleet = Fleet(directory, RelayedApiServer(kube), publisher=provider_toml)
        try:
            measure_startup(directory, fleet)
            fleet.start(*fleet.replicas_by_name)
            fleet.wait_for_holder()
            read_times_s = []
            for _ in range(100):
                started_at = time.monotonic()
                assert fleet.server.lease() is not None
                read_times_s.append(time.monotonic() - started_at)
            print_timings("a bare read of the Lease", read_times_s)
            print(
                json.dumps(
                    {"lease": LEASE_DURATION_S, "deadline": RENEW_DEADLINE_S, "retry": RETRY_S}
                )
            )
            print_timings(
                "kill -9 of the holder, until another may write",
                time_takeovers(fleet, signal.SIGKILL, round_count),
            )
            print_timings(
                "SIGTERM of the holder, until another may write",
                time_takeovers(fleet, signal.SIGTERM, round_count),
            )
            measure_idle(fleet)
        finally:
            fleet.close()
            api.stop()


if __name__ == "__main__":
    main()
