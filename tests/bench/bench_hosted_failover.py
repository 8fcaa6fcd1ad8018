"""API calls and time per failover at Cloudflare and Route 53, natively and through octoDNS.

Run: ``python -m tests.bench.bench_hosted_failover cloudflare|route53 [--release WHEEL]``. Results
are reported, not asserted. Goals: 3 calls, the first within 0.1 s of the decision, and in the large
zone a fifth of the time that release 0.3.0 takes.

Each row is a daemon with its own double of the API on loopback. An endpoint is closed, and times
are measured from the logged change of its health state. The rows take turns, so that a change in
the machine's load affects all of them.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import statistics
import tempfile
import time
import zipfile
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from tests.bench.bench_shared_server import SHARED_IP, Daemon, own_ip, wait_until
from tests.doubles.hosted.api import API_TOKEN, ZONE, Call, FakeHostedApi, Fault, Reply
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.route53_moto import XMLNS, MotoRoute53
from tests.providers.route53.harness import AWS_ENVIRONMENT
from tests.system.harness import Endpoint

API_LATENCY_S = 0.1
WORKLOADS = ((20, 1), (2000, 1), (2000, 50))
"""The number of records in the zone, and the number of names that fail together."""
SYNC_INTERVAL_S = 300.0
"""The default of ``zone-sync-interval-download``."""
QUIET_S = 3.0
EMPTY_HEALTH_CHECKS_XML = (
    f'<ListHealthChecksResponse xmlns="{XMLNS}"><HealthChecks/><IsTruncated>false</IsTruncated>'
    "<MaxItems>100</MaxItems></ListHealthChecksResponse>"
)


class TimedCall(NamedTuple):
    began_at: float
    ended_at: float
    is_write: bool


class FailoverTiming(NamedTuple):
    """The calls of one failover, and the seconds from the decision to each step."""

    calls: int
    first_call_s: float
    written_s: float
    confirmed_s: float


def make_fake_api(
    service: str, record_count: int, name_count: int
) -> tuple[FakeHostedApi, list[str]]:
    """Return a double with ``record_count`` RRsets, and the managed names, spread over the zone."""
    api: Cloudflare | MotoRoute53
    if service == "cloudflare":
        api = Cloudflare(page_rules=[])
    else:
        api = MotoRoute53()
        api.add_zone(ZONE)
        # Release 0.3.0 lists the account's health checks before each change.
        api.faults.append(
            Fault("GET", "/healthcheck", Reply(200, EMPTY_HEALTH_CHECKS_XML), math.inf)
        )
    hosts = [f"host{index:04}.{ZONE}" for index in range(record_count)]
    managed_names = hosts[record_count // name_count - 1 :: record_count // name_count]
    for host in hosts:
        addresses = (
            [own_ip(managed_names.index(host)), SHARED_IP]
            if host in managed_names
            else ["198.51.100.1"]
        )
        if isinstance(api, MotoRoute53):
            api.add(host, "A", 60, addresses)
            continue
        for address in addresses:
            api.add(host, address, ttl=120)
    return api, managed_names


def provider_toml(service: str, url: str, *, is_native: bool) -> str:
    if is_native:
        token_line = f'cloudflare-token = "{API_TOKEN}"\n' if service == "cloudflare" else ""
        return f'provider = "{service}"\n{service}-url = "{url}"\n{token_line}'
    octodns_options = f'token = "{API_TOKEN}", api_url = "{url}"' if service == "cloudflare" else ""
    name = f"octodns_{service}.{service.title()}Provider"
    return f'provider = "octodns"\noctodns-class = "{name}"\noctodns = {{ {octodns_options} }}\n'


class BenchmarkCase:
    """One daemon, its double of the API, and the endpoint that all of its names share.

    ``environment`` has more variables for the daemon, which can select another release.
    """

    def __init__(
        self,
        stack: ExitStack,
        service: str,
        path: str,
        workload: tuple[int, int],
        environment: dict[str, str],
    ) -> None:
        self.label = f"{workload[0]:7} {workload[1]:5}  {path:15}"
        self.results: list[FailoverTiming] = []
        self.calls: list[TimedCall] = []
        self.api, self.managed_names = make_fake_api(service, *workload)
        self._install_call_timer()
        stack.enter_context(self.api.serving())
        self.endpoint = Endpoint()
        stack.callback(self.endpoint.down)
        shared = f'{{ monitor = "tcp://127.0.0.1:{self.endpoint.port}", address = "{SHARED_IP}" }}'
        self.daemon = Daemon(
            Path(stack.enter_context(tempfile.TemporaryDirectory())),
            'owner-id = "bench"\njson-logging = true\nverify-servers = "off"\n'
            + provider_toml(service, self.api.url, is_native=path == "native"),
            "\n".join(
                f'"{name}" = {{ up-after = "0s", endpoints = ["none://{own_ip(i)}:80", {shared}] }}'
                for i, name in enumerate(self.managed_names)
            ),
        )
        self.daemon.environment |= {"AWS_ENDPOINT_URL": self.api.url, **environment}
        stack.callback(self.daemon.stop)
        self.daemon.start()

    def _install_call_timer(self) -> None:
        """Record each call, and make it take `API_LATENCY_S`, including the double's own work."""
        reply_to = self.api.reply_to

        def timed_handler(call: Call) -> Reply:
            start_time = time.time()
            reply = reply_to(call)
            time.sleep(max(0.0, start_time + API_LATENCY_S - time.time()))
            self.calls.append(TimedCall(start_time, time.time(), call.method != "GET"))
            return reply

        self.api.reply_to = timed_handler  # type: ignore[method-assign]

    def _read_event_times(self, event: str, start_time: float) -> list[float]:
        """Return the times at which the daemon has logged ``event`` since that time."""
        lines = (self.daemon.directory / "log").read_text().split("\n")[:-1]
        entries = (json.loads(line) for line in lines if f'"event": "{event}"' in line)
        times = (datetime.fromisoformat(entry["time"]).timestamp() for entry in entries)
        return [logged_at for logged_at in times if logged_at >= start_time]

    def _shared_ip_presence(self) -> set[bool]:
        records_by_key = self.api.history[-1]
        return {
            SHARED_IP in records_by_key.get((name, "A"), (0, []))[1] for name in self.managed_names
        }

    def is_idle(self) -> bool:
        """Return whether all names have both addresses, and the last call was a while ago."""
        is_restored = bool(self.api.history) and self._shared_ip_presence() == {True}
        return is_restored and bool(self.calls) and time.time() > self.calls[-1].ended_at + QUIET_S

    def measure_failover(self) -> FailoverTiming:
        start_time = time.time()
        self.endpoint.down()
        wait_until(lambda: self._shared_ip_presence() == {False})
        wait_until(lambda: len(self.calls) == len(self.api.calls))
        written_at = max(call.ended_at for call in self.calls if call.is_write)
        wait_until(lambda: bool(self._read_event_times("applied", written_at - API_LATENCY_S)))
        decided_at = self._read_event_times("verdict", start_time)[0]
        confirmed_at = self._read_event_times("applied", written_at - API_LATENCY_S)[0]
        calls = [call for call in self.calls if decided_at <= call.began_at <= confirmed_at]
        step_times = (calls[0].began_at, written_at, confirmed_at)
        return FailoverTiming(len(calls), *(step_time - decided_at for step_time in step_times))


def print_report(cases: list[BenchmarkCase], idle_since: float | None) -> None:
    print(
        "records names  path            calls  first call  written  confirmed (range)  idle calls"
    )
    for case in cases:
        call_count, first, written_s, confirmed_s = map(
            statistics.median, zip(*case.results, strict=True)
        )
        confirm_times_s = sorted(result.confirmed_s for result in case.results)
        idle_calls_text = "-"
        if idle_since is not None:
            idle_calls_text = str(
                sum(0 <= call.began_at - idle_since < SYNC_INTERVAL_S for call in case.calls)
            )
        print(
            f"{case.label} {call_count:5g} {first:9.3f} s {written_s:6.2f} s {confirmed_s:6.2f} s "
            f"({confirm_times_s[0]:.2f}-{confirm_times_s[-1]:.2f}) {idle_calls_text:>6}",
            flush=True,
        )
    print(f"medians of {len(cases[0].results)}; load average {os.getloadavg()[1]:.1f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measure failovers at a hosted DNS service.")
    parser.add_argument("service", choices=("cloudflare", "route53"))
    parser.add_argument("--release", type=Path, help="the wheel of an older release to compare")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--idle", action="store_true", help="count idle calls for five minutes")
    options = parser.parse_args()
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ |= {**AWS_ENVIRONMENT, "AWS_DEFAULT_REGION": "us-east-1"}
    with ExitStack() as stack:
        temp_dir = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        common_env = {"PYTHONPYCACHEPREFIX": str(temp_dir / "compiled")}
        env_by_variant = {"native": common_env, "octoDNS": common_env}
        if options.release is not None:
            with zipfile.ZipFile(options.release) as wheel:
                wheel.extractall(temp_dir / "release")
            release_env = {"PYTHONSAFEPATH": "1", "PYTHONPATH": str(temp_dir / "release")}
            env_by_variant[f"octoDNS, {options.release.name.split('-')[1]}"] = (
                common_env | release_env
            )
        cases = [
            BenchmarkCase(stack, options.service, path, workload, environment)
            for workload in WORKLOADS
            for path, environment in env_by_variant.items()
        ]
        for case in cases:
            wait_until(case.is_idle)
        time.sleep(30)  # A new leader waits up to 20 s before its first write.
        for _ in range(options.runs):
            for case in cases:
                case.results.append(case.measure_failover())
            for case in cases:
                case.endpoint.up()
            for case in cases:
                wait_until(case.is_idle)
        print_report(cases, None)
        if options.idle:
            time.sleep(30)
            idle_since = time.time()
            time.sleep(SYNC_INTERVAL_S)
            print_report(cases, idle_since)


if __name__ == "__main__":
    main()
