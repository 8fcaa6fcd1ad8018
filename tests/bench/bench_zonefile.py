"""Measures the zone file provider on one zone of 100,000 records, and on 1,000 small zones.

Run: ``python tests/bench/bench_zonefile.py [directory]``. Reported, not asserted. The baselines are
`named-checkzone`, which reads the same file, and replacing the files with the same syncs but no
processing.
"""

from __future__ import annotations

import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from dnslb.model.dns.records import Change, Plan, RRset, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.providers.zonefile.provider import ZoneFileProvider
from tests.fake_clock import FakeClock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


ZONE_COUNT = 1000
RECORD_COUNT = 100_000
TOKEN = FencingToken("bench", 1, 0, "nonce")
ZONE_HEADER = """\
$TTL 300
@ IN SOA ns hostmaster ( 1 3600 600 86400 300 )
  IN NS ns
ns IN A 127.0.0.1
mail IN A 192.0.2.25
  IN TXT "v=spf1 mx -all"
www 60 IN A 192.0.2.1
www 60 IN A 192.0.2.2
"""


async def time_call(label: str, work: Callable[[], Awaitable[object]]) -> float:
    started_at, cpu = time.perf_counter(), time.process_time()
    await work()
    elapsed_s = time.perf_counter() - started_at
    print(f"{label:46} {elapsed_s * 1e3:8.1f} ms, CPU {(time.process_time() - cpu) * 1e3:8.1f} ms")
    return elapsed_s


class ValidationWaiter:
    """Ends the wait for the background check: it begins with what was read last, and the file that
    was read first is broken."""

    def __init__(self, zones: list[str]) -> None:
        self._zones = zones
        self.alert_raised = trio.Event()

    def zones(self) -> list[str]:
        return self._zones

    def report_changed(self, zones: object) -> None:
        pass

    def put(self, severity: str, kind: str, subject: str, sentence: str, next_step: str) -> None:
        self.alert_raised.set()

    def clear(self, kind: str, subject: str | None = None) -> None:
        pass


async def measure_validation(directory: Path, zones: list[str]) -> None:
    """Measure the startup check of all ``zones``, compared with one `named-checkzone` each."""
    (directory / "broken.example.zone").write_text(ZONE_HEADER + "shop A 192.0.2.300\n")
    provider, waiter = ZoneFileProvider(directory), ValidationWaiter(["broken.example", *zones])
    for zone in waiter.zones():
        await provider.read(zone, frozenset({f"www.{zone}"}))

    async def run_until_alert() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(provider.watch, waiter)
            nursery.start_soon(provider.run, waiter)
            await waiter.alert_raised.wait()
            nursery.cancel_scope.cancel()

    cpu_before = children_cpu_s()
    await time_call("judged in the background", run_until_alert)
    cpu_s = children_cpu_s() - cpu_before
    print(f"{'   CPU of the program':46} {cpu_s * 1e3:8.1f} ms")
    if checkzone := shutil.which("named-checkzone"):
        cpu_before = children_cpu_s()
        for zone in zones[:50]:
            await trio.run_process([checkzone, "-q", zone, str(directory / f"{zone}.zone")])
        mean_s = (children_cpu_s() - cpu_before) / len(zones[:50])
        print(f"{'   named-checkzone for each (baseline)':46} {mean_s * len(zones) * 1e3:8.1f} ms")


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def make_plan(zone: str, old_ips: tuple[str, ...], new_ips: tuple[str, ...]) -> Plan:
    key = RRsetKey(f"www.{zone}", "A")
    change = Change(key, RRset(key, 60, old_ips), RRset(key, 60, new_ips), "measured", "health")
    return Plan(zone, (change,), 0)


async def write_plan(provider: ZoneFileProvider, plan: Plan) -> None:
    prepared_write = await provider.prepare(plan, TOKEN)
    await prepared_write.send()
    await prepared_write.aclose()


async def run_concurrently(work: Callable[[str], Awaitable[object]], zones: list[str]) -> None:
    async with trio.open_nursery() as nursery:
        for zone in zones:
            nursery.start_soon(work, zone)


def replace_file(file: Path) -> None:
    """Perform the same disk operations without any processing, as a baseline."""
    data = file.read_bytes()
    temp_path = file.with_suffix(".new")
    descriptor = os.open(temp_path, os.O_WRONLY | os.O_CREAT, 0o600)
    os.write(descriptor, data)
    os.fsync(descriptor)
    os.close(descriptor)
    os.rename(temp_path, file)
    directory_fd = os.open(file.parent, os.O_RDONLY)
    os.fsync(directory_fd)
    os.close(directory_fd)


async def measure_large_zone(directory: Path) -> None:
    file = directory / "large.example.zone"
    host_lines = (
        f"host{i} IN A 10.{i >> 16}.{i >> 8 & 255}.{i & 255}\n" for i in range(RECORD_COUNT)
    )
    file.write_text(ZONE_HEADER + "".join(host_lines))
    print(f"\none zone, {RECORD_COUNT} records, {file.stat().st_size >> 10} KiB")
    if checkzone := shutil.which("named-checkzone"):
        cpu_before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
        await time_call(
            "named-checkzone (baseline)",
            lambda: trio.to_thread.run_sync(
                lambda: subprocess.run([checkzone, "-q", "large.example", str(file)], check=True)
            ),
        )
        cpu_s = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - cpu_before
        print(f"{'   its own CPU':46} {cpu_s * 1e3:8.1f} ms")
    await time_call(
        "replaced as it is (baseline)", lambda: trio.to_thread.run_sync(replace_file, file)
    )
    provider = ZoneFileProvider(directory, clock=FakeClock(wall_at=0.0))
    names = frozenset({"www.large.example"})
    await time_call("first reading", lambda: provider.read("large.example", names))
    await time_call("reading again", lambda: provider.read("large.example", names))
    two_ips, one_ip = ("192.0.2.1", "192.0.2.2"), ("192.0.2.1",)
    await time_call(
        "first write", lambda: write_plan(provider, make_plan("large.example", two_ips, one_ip))
    )
    await time_call(
        "next write", lambda: write_plan(provider, make_plan("large.example", one_ip, two_ips))
    )
    await measure_validation(directory, ["large.example"])


async def measure_small_zones(directory: Path) -> None:
    zones = [f"z{i}.example" for i in range(ZONE_COUNT)]
    for zone in zones:
        (directory / f"{zone}.zone").write_text(ZONE_HEADER)
    print(f"\n{ZONE_COUNT} zones, {ZONE_HEADER.count(chr(10))} records each, all at once")

    async def replace_zone(zone: str) -> None:
        await trio.to_thread.run_sync(replace_file, directory / f"{zone}.zone")

    provider = ZoneFileProvider(directory, clock=FakeClock(wall_at=0.0))
    two_ips, one_ip = ("192.0.2.1", "192.0.2.2"), ("192.0.2.1",)
    baseline_s = await time_call(
        "replaced as they are (baseline)", lambda: run_concurrently(replace_zone, zones)
    )
    await time_call(
        "found", lambda: run_concurrently(lambda zone: provider.find_zone(f"www.{zone}"), zones)
    )
    await time_call(
        "read",
        lambda: run_concurrently(
            lambda zone: provider.read(zone, frozenset({f"www.{zone}"})), zones
        ),
    )
    elapsed_s = await time_call(
        "written",
        lambda: run_concurrently(
            lambda zone: write_plan(provider, make_plan(zone, two_ips, one_ip)), zones
        ),
    )
    print(f"{'   ratio to the baseline':46} {elapsed_s / baseline_s:8.2f}")
    await measure_validation(directory, zones)


def main() -> None:
    parent_dir = sys.argv[1] if len(sys.argv) > 1 else None
    for measure in (measure_large_zone, measure_small_zones):
        with tempfile.TemporaryDirectory(dir=parent_dir) as name:
            trio.run(measure, Path(name))


if __name__ == "__main__":
    main()
