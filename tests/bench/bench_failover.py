"""Measures the time from an endpoint's failure or recovery to the new zone file, with a daemon.

Run: ``python tests/bench/bench_failover.py``. Reported, not asserted. Bounds: a refused connection
within 1.1 x interval + 0.2 s, and a hanging server within that + 3 x timeout, because a server that
reloads its application looks the same. The lower bound is the wait for the next check: half an
interval on average.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.system.harness import DaemonHarness

ROUND_COUNT = 12


def print_timings(label: str, times_s: list[float], bound_s: float | None) -> None:
    times_s.sort()
    median_s = statistics.median(times_s)
    note = ""
    if bound_s is not None:
        note = f"   bound {bound_s:.2f} s, over it: {sum(t > bound_s for t in times_s)}"
    print(f"{label:10} n {len(times_s)}   median {median_s:.2f} s   max {times_s[-1]:.2f} s{note}")


def main() -> None:
    interval_s, timeout_s = 1.0, 1.0
    bound_s = 1.1 * interval_s + 0.2
    with tempfile.TemporaryDirectory() as name:
        daemon = DaemonHarness(Path(name), interval=interval_s, timeout=timeout_s)
        try:
            daemon.start()
            daemon.wait_octets("1", "2")
            failing_endpoint = daemon.endpoints[1]
            for should_hang, limit_s in ((False, bound_s), (True, bound_s + 3 * timeout_s)):
                failover_times_s, recovery_times_s = [], []
                for i in range(ROUND_COUNT):
                    time.sleep(0.31 * (i % 4))
                    start_time = time.monotonic()
                    if should_hang:
                        failing_endpoint.up(hangs=True)
                    else:
                        failing_endpoint.down()
                    daemon.wait_octets("1")
                    failover_times_s.append(time.monotonic() - start_time)
                    time.sleep(0.17)
                    start_time = time.monotonic()
                    failing_endpoint.up()
                    daemon.wait(lambda: daemon.zone_octets() == {"1", "2"}, 400)
                    recovery_times_s.append(time.monotonic() - start_time)
                    if i % 3 == 2:  # forgets flaps: their cooldown is not measured
                        daemon.stop()
                        (daemon.directory / "state" / "state.json").unlink()
                        daemon.zone.write_text(daemon.zone.read_text().replace("www", "; www"))
                        daemon.start()
                        daemon.wait_octets("1", "2")
                print_timings("hangs" if should_hang else "refuses", failover_times_s, limit_s)
                print_timings("returns", recovery_times_s, None)
        finally:
            daemon.close()


if __name__ == "__main__":
    main()
