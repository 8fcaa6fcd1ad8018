"""Measures the daemon's startup time and memory, compared with a bare interpreter.

Run: ``python tests/bench/bench_daemon.py``. Reported, not asserted. Goals: ready within 0.5 s;
90 MB with 10,000 endpoints, which are not checked here (protocol none).
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

DAEMON_COMMAND = (sys.executable, "-c", "from dnslb.cli.main import cli; cli()")
RUN_COUNT = 5


def write_config(directory: Path, lb_count: int, endpoints_per_lb: int) -> Path:
    for subdirectory in ("zones", "state"):
        (directory / subdirectory).mkdir()
    zone = directory / "zones" / "example.org.zone"
    zone.write_text("$TTL 300\n@ IN SOA ns h ( 1 3600 600 86400 300 )\n IN NS ns\n")
    lb_lines = "\n".join(
        f'"lb{i}.example.org" = ['
        + ", ".join(f'"none://10.{i // 200}.{i % 200}.{j}:80"' for j in range(endpoints_per_lb))
        + "]"
        for i in range(lb_count)
    )
    path = directory / "dnslb.toml"
    path.write_text(
        f'election = "singleton"\ninstance-identifier = "b"\nprovider = "file"\n'
        f'file-dir = "{zone.parent}"\nstate-dir = "{directory / "state"}"\n'
        f'control-socket = "{directory / "s.sock"}"\n[lb]\n{lb_lines}\n'
    )
    return path


def measure_startup(lb_count: int, endpoints_per_lb: int, settle_s: float) -> tuple[float, float]:
    """Seconds until ready, and resident MB after ``settle_s``."""
    with tempfile.TemporaryDirectory() as name:
        command = [
            *DAEMON_COMMAND,
            "-cfg",
            str(write_config(Path(name), lb_count, endpoints_per_lb)),
        ]
        start_time = time.perf_counter()
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            assert process.stderr is not None
            for line in process.stderr:
                if " ready: " in line:
                    break
            ready_s = time.perf_counter() - start_time
            time.sleep(settle_s)
            status = Path(f"/proc/{process.pid}/status").read_text()
            resident_mb = int(status.partition("VmRSS:")[2].split()[0]) / 1024
            process.terminate()
            process.stderr.read()
    return ready_s, resident_mb


def main() -> None:
    baseline_times_s = []
    for _ in range(RUN_COUNT):
        start_time = time.perf_counter()
        subprocess.run([sys.executable, "-c", "pass"], check=True)
        baseline_times_s.append(time.perf_counter() - start_time)
    print(f"python3 -c pass                    {statistics.median(baseline_times_s) * 1e3:6.0f} ms")
    for lb_count, endpoints_per_lb, settle_s in ((1, 3, 1.0), (100, 100, 15.0)):
        runs = [
            measure_startup(lb_count, endpoints_per_lb, settle_s)
            for _ in range(RUN_COUNT if lb_count == 1 else 2)
        ]
        ready_s = statistics.median(r for r, _ in runs)
        resident_mb = max(m for _, m in runs)
        label = f"{lb_count * endpoints_per_lb} endpoints"
        print(f"{label:18} ready after {ready_s * 1e3:6.0f} ms   resident {resident_mb:5.0f} MB")


if __name__ == "__main__":
    main()
