"""Measures the time to send and to confirm the withdrawal of an address from many AutoDNS zones.

Run: ``python tests/bench/bench_autodns.py [ZONES [SECONDS_A_ZONE]]``. Reported, not asserted. The
whole daemon runs in this process on a mock clock, against the AutoDNS double, which allows three
calls a second. The baseline is the same without autodns-bulk, with a tenth of the zones. Goals for
1,000 zones: sent within 60 s, confirmed within 600 s.
"""

from __future__ import annotations

import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

import trio
from trio.testing import MockClock

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.views.status import Status
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.ports import DeliverReport, Observable
from tests.doubles.autodns.server import ACCOUNT_CONTEXT, PASSWORD, USER, FakeAutoDns
from tests.doubles.autodns.zones import record
from tests.fake_clock import FakeClock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


AUTOJUMP_THRESHOLD_S = 0.002
"""The real idle time after which the mock clock jumps to the next deadline."""
SHARED_ADDRESS, OTHER_IP = "192.0.2.1", "192.0.2.2"


class ScriptedSource:
    """A source that delivers the benchmark's reports."""

    def __init__(self, clock: FakeClock) -> None:
        self.votes_by_host = {SHARED_ADDRESS: UP, OTHER_IP: UP}
        self._clock = clock

    async def run(self, deliver: DeliverReport, monitors: Observable[MonitorList]) -> None:
        while True:
            now, monitor_list = self._clock.now(), monitors.value
            votes = bytes(self.votes_by_host[monitor.host] for monitor in monitor_list.monitors)
            await deliver(Report("a1", monitor_list, votes, now.mono, now.wall))
            await trio.sleep(1.0)


def write_config(directory: Path, zones: list[str], url: str, use_bulk: bool) -> Path:
    (directory / "state").mkdir()
    path = directory / "dnslb.toml"
    lb_tables = "".join(
        f'[lb."www.{zone}"]\nendpoints = ["tcp://{SHARED_ADDRESS}:80", "tcp://{OTHER_IP}:80"]\n'
        for zone in zones
    )
    path.write_text(
        f'election = "singleton"\ninstance-identifier = "b"\nagents = ["a1"]\n'
        f'provider = "autodns"\nowner-id = "bench"\nautodns-username = "{USER}"\n'
        f'autodns-password = "env:PW"\nautodns-context = {ACCOUNT_CONTEXT}\nautodns-url = "{url}"\n'
        f'autodns-bulk = {str(use_bulk).lower()}\nstate-dir = "{directory / "state"}"\n'
        f'control-socket = "{directory / "s.sock"}"\nverify-servers = "off"\n'
        f'[guard]\nmax-withdraw-total = "100%"\n{lb_tables}'
    )
    return path


class AutoDnsBenchmark:
    def __init__(self, zone_count: int, zone_s: float) -> None:
        self.zones = [f"z{n:05}.example" for n in range(zone_count)]
        self.api = FakeAutoDns()
        self.api.zone_update_duration_s = zone_s
        for zone in self.zones:
            self.api.zones.add(
                zone, [record("www", "A", ip, ttl=60) for ip in (SHARED_ADDRESS, OTHER_IP)]
            )

    def is_idle(self, status: Status) -> bool:
        """Return whether all zones are writable and no write is pending."""
        zones = status.zones.values()
        return (
            status.gate is None
            and len(zones) == len(self.zones)
            and all(zone.last_read_wall and not (zone.blocked or zone.error) for zone in zones)
        )

    def count_zones_with_shared_address(self) -> int:
        """Zones that still have the shared address."""
        return sum(
            any(r["value"] == SHARED_ADDRESS for r in self.api.zones.records(zone))
            for zone in self.zones
        )

    def count_unconfirmed_zones(self, first_request_index: int) -> int:
        """Zones that were not read since they were written."""
        written_zones: set[str] = set()
        for request in self.api.requests[first_request_index:]:
            if request.path == "/bulk/zone":
                written_zones |= {zone_object["origin"] for zone_object in request.body["objects"]}
            elif request.method == "PATCH":
                written_zones.add(request.path.split("/")[2])
            elif request.method == "GET":
                written_zones.discard(request.path.split("/")[2])
        return len(written_zones)

    async def run(self, directory: Path, bulk: bool) -> None:
        clock = FakeClock()
        self.api.clock = lambda: clock.now().wall
        async with trio.open_nursery() as nursery:
            await nursery.start(self.api.serve)
            path = write_config(directory, self.zones, self.api.url, bulk)
            config = replace(
                load_config(["-cfg", str(path)], {"PW": PASSWORD}), is_port_explicit=False
            )
            source = ScriptedSource(clock)
            instance = Instance(config, clock=clock, extra_sources=(source,))
            nursery.start_soon(instance.run)
            start_time = trio.current_time()
            await instance.ready.wait()
            await self.wait_until(lambda: self.is_idle(instance.status.value))
            self.print_step_timing("all markers taken, all zones read", start_time, 0)
            start_index, start_time = len(self.api.requests), trio.current_time()
            source.votes_by_host[SHARED_ADDRESS] = DOWN
            await self.wait_until(lambda: not self.count_zones_with_shared_address())
            self.print_step_timing("the shared address is out of all", start_time, start_index)
            await self.wait_until(lambda: not self.count_unconfirmed_zones(start_index))
            self.print_step_timing("all of them read back", start_time, start_index)
            start_index, start_time = len(self.api.requests), trio.current_time()
            source.votes_by_host[SHARED_ADDRESS] = UP
            await self.wait_until(lambda: self.count_zones_with_shared_address() == len(self.zones))
            self.print_step_timing("it lives again, and is back in all", start_time, start_index)
            await trio.sleep(60)
            start_index, start_time = len(self.api.requests), trio.current_time()
            source.votes_by_host[SHARED_ADDRESS] = DOWN
            await self.wait_until(lambda: not self.count_zones_with_shared_address())
            self.print_step_timing("it dies a minute later, and is out", start_time, start_index)
            print(f"    refused as too many calls: {self.api.throttled_count}")
            instance.stop()
            await trio.sleep(5)
            nursery.cancel_scope.cancel()

    def print_step_timing(self, label: str, start_time: float, calls: int) -> None:
        elapsed_s = trio.current_time() - start_time
        print(
            f"  {label:36} {elapsed_s:7.1f} s, {len(self.api.requests) - calls:5} calls", flush=True
        )

    async def wait_until(self, condition: object) -> None:
        assert callable(condition)
        while not condition():  # noqa: ASYNC110 - the double has no event
            await trio.sleep(1.0)


def main() -> None:
    bulk_zone_count = int(sys.argv[1]) if len(sys.argv) > 1 else 1000
    zone_s = float(sys.argv[2]) if len(sys.argv) > 2 else 0.02
    for use_bulk, zone_count in ((False, bulk_zone_count // 10), (True, bulk_zone_count)):
        print(f"{zone_count} zones, autodns-bulk = {str(use_bulk).lower()}, {zone_s:g} s a zone")
        start_time = time.monotonic()
        with tempfile.TemporaryDirectory() as name:
            benchmark = AutoDnsBenchmark(zone_count, zone_s)
            trio.run(
                benchmark.run,
                Path(name),
                use_bulk,
                clock=MockClock(autojump_threshold=AUTOJUMP_THRESHOLD_S),
            )
        print(f"    took {time.monotonic() - start_time:.0f} s")


if __name__ == "__main__":
    main()
