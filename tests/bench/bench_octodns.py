"""Measures the octoDNS bridge against octoDNS itself, in zones of 10 and of 10,000 records.

Run: ``python tests/bench/bench_octodns.py``. Reported, not asserted. The zones are octodns-bind's
at a real `named`; bare: the same class in this process, warm, one reading, or one reading and a
plan that is applied. Ours: a process for each pass, and three readings more at a change.
"""

from __future__ import annotations

import base64
import resource
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import trio
from octodns.provider.plan import Plan as OctodnsPlan
from octodns.record import Record
from octodns.zone import Zone
from octodns_bind import Rfc2136Provider

from dnslb.model.dns.records import Change, Plan, RRset, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from dnslb.providers.octodns.provider import OctodnsProvider
from tests.system.servers.named import DNSLB_TSIG_KEY, Named, NamedZone

ZONE = "example.org"
TOKEN = FencingToken("bench", 1, 1, "n")
WWW_KEY = RRsetKey(f"www.{ZONE}", "A")
RUNS = 7
ZONE_SIZES = (10, 10_000)


@contextmanager
def running_server(record_count: int) -> Iterator[dict[str, Any]]:
    """Settings for a server with so many records beside ours."""
    text = "".join(f"h{n} A 198.51.{n // 250 % 250}.{n % 250}\n" for n in range(record_count))
    text += f'www 60 A 192.0.2.1\n_dnslb 300 TXT "{marker.format_marker(TOKEN)}"\n'
    with tempfile.TemporaryDirectory() as directory:
        named = Named(Path(directory), NamedZone(ZONE, text))
        try:
            secret = base64.b64encode(DNSLB_TSIG_KEY.secret).decode()
            host, port = named.address
            yield {
                "host": host,
                "port": port,
                "key_name": f"{DNSLB_TSIG_KEY.name}.",
                "key_secret": secret,
            }
        finally:
            named.stop()


def measure_median_ms(operation: Callable[[int], object]) -> float:
    durations_s = []
    for run_index in range(RUNS):
        started_at = time.perf_counter()
        operation(run_index)
        durations_s.append(time.perf_counter() - started_at)
    return statistics.median(durations_s) * 1e3


def baseline_read(provider: Any) -> Any:
    zone = Zone(f"{ZONE}.", [])
    provider.populate(zone, target=True, lenient=True)
    return zone


def baseline_change(provider: Any, run_index: int) -> None:
    desired_zone = baseline_read(provider).copy()
    record_data = {"type": "A", "ttl": 60, "value": f"192.0.2.{100 + run_index}"}
    desired_zone.add_record(
        Record.new(desired_zone, "www", record_data, lenient=True), replace=True, lenient=True
    )
    plan = provider.plan(desired_zone)
    www_changes = [change for change in plan.changes if change.record.name == "www"]
    provider.apply(OctodnsPlan(plan.existing, plan.desired, www_changes, plan.exists))


async def dnslb_change(provider: OctodnsProvider, run_index: int) -> None:
    old_rrset = (await provider.read(ZONE, frozenset({WWW_KEY.name}))).rrsets[WWW_KEY]
    new_rrset = RRset(WWW_KEY, 60, (f"192.0.2.{run_index + 1}",))
    if old_rrset == new_rrset:
        new_rrset = RRset(WWW_KEY, 60, ("192.0.2.99",))
    plan = Plan(ZONE, (Change(WWW_KEY, old_rrset, new_rrset, "a bench", "health"),), TOKEN.term)
    prepared_write = await provider.prepare(plan, TOKEN)
    try:
        await prepared_write.send()
    finally:
        await prepared_write.aclose()


async def dnslb_read(provider: OctodnsProvider) -> None:
    await provider.read(ZONE, frozenset({WWW_KEY.name}))


def compare_with_baseline(settings: dict[str, Any]) -> dict[str, tuple[float, float]]:
    """Return the times of the baseline and of dnslb, in milliseconds."""
    baseline_provider = Rfc2136Provider("bench", **settings)
    dnslb_provider = OctodnsProvider("octodns_bind.Rfc2136Provider", settings, TOKEN.owner_id)
    return {
        "read": (
            measure_median_ms(lambda n: baseline_read(baseline_provider)),
            measure_median_ms(lambda n: trio.run(dnslb_read, dnslb_provider)),
        ),
        "read, then change": (
            measure_median_ms(lambda n: baseline_change(baseline_provider, n)),
            measure_median_ms(lambda n: trio.run(dnslb_change, dnslb_provider, n)),
        ),
    }


def main() -> None:
    print(f"medians of {RUNS}                        bare       ours   ratio")
    for size in ZONE_SIZES:
        with running_server(size) as settings:
            times_by_operation = compare_with_baseline(settings)
        for operation, (baseline_ms, dnslb_ms) in times_by_operation.items():
            label = f"{size} records: {operation}"
            print(
                f"{label:34} {baseline_ms:7.0f} ms {dnslb_ms:7.0f} ms  "
                f"{dnslb_ms / baseline_ms:5.1f}"
            )
        peak_rss_mb = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
        print(f"{size} records: largest process so far, named included: {peak_rss_mb:.0f} MB")


if __name__ == "__main__":
    main()
