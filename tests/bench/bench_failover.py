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

ROUNDS = 12


def print_timings(label: str, times_s: list[float], bound_s: float | None) -> None:
    times_s.sort()
    median_s = statistics.median(times_s)
    note = ""
    if bound_s is not None:
        note = f"   bound {bound_s:.2f} s, over it: {sum(t > bound_s for t in times_s)}"
    print(f"{label:10} n {len(times_s)}   median {median_s:.2f} s   max {times_s[-1]:.2f} s{note}")


def main() -> None:
    interval, timeout = 1.0, 1.0
    bound_s = 1.1 * interval + 0.2
    with tempfile.TemporaryDirectory() as name:
        instance = DaemonHarness(Path(name), interval=interval, timeout=timeout)
        try:
            instance.start()
            instance.wait_octets("1", "2")
            failing_endpoint = instance.endpoints[1]
            for hangs, limit in ((False, bound_s), (True, bound_s + 3 * timeout)):
                failover_times_s, recovery_times_s = [], []
                for i in range(ROUNDS):
                    time.sleep(0.31 * (i % 4))
                    start_time = time.monotonic()
                    if hangs:
                        failing_endpoint.up(hangs=True)
                    else:
                        failing_endpoint.down()
                    instance.wait_octets("1")
                    failover_times_s.append(time.monotonic() - start_time)
                    time.sleep(0.17)
                    start_time = time.monotonic()
                    failing_endpoint.up()
                    instance.wait(lambda: instance.zone_octets() == {"1", "2"}, 400)
                    recovery_times_s.append(time.monotonic() - start_time)
                    if i % 3 == 2:  # forgets flaps: their cooldown is not measured
                        instance.stop()
                        (instance.directory / "state" / "state.json").unlink()
                        instance.zone.write_text(instance.zone.read_text().replace("www", "; www"))
                        instance.start()
                        instance.wait_octets("1", "2")
                print_timings("hangs" if hangs else "refuses", failover_times_s, limit)
                print_timings("returns", recovery_times_s, None)
        finally:
            instance.close()


if __name__ == "__main__":
    main()
