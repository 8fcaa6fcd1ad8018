"""Measures updates and comparisons at a real BIND, each with a baseline from the same run.

Run: ``python tests/bench/bench_bind.py``. Reported, not asserted. Goals: the provider adds ≤ 5 ms
(median) to a bare update; a decision is served within ≤ 15 ms (median); 1,000 names of one zone
change within ≤ 1.5 s; comparing 10,000 records blocks the event loop ≤ 20 ms.

The bare update is the provider's own message, signed beforehand and sent over an open connection.
It measures only BIND, its journal on disk, and the loopback interface.
"""

from __future__ import annotations

import gc
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

import dns.asyncbackend
import dns.asyncquery
import dns.query
import dns.update
import dns.xfr
import dns.zone
import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.dns.records import Change, Plan, RRset
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.clock import Clock
from dnslb.net.dns.wire import encode_query
from dnslb.ports import DeliverReport, Observable
from dnslb.providers.bind.provider import BATCH_SIZE_MAX, Rfc2136Provider
from dnslb.providers.bind.update_messages import DynamicUpdate, address_rdata
from tests.providers.bind.harness import TOKEN, WWW, ZONE, address_rrset, open_provider
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    HOST,
    Named,
    NamedZone,
    key_statement,
    to_dnspython_key,
)

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


ROUNDS = 200
NAMES = tuple(f"n{i}.{ZONE}" for i in range(1000))
RECORDS = "".join(f"{name}. 60 A 192.0.2.1\n" for name in (WWW, *NAMES))
SCAN_RECORD_COUNT = 10_000
SCAN_ROUNDS = 15


def print_timings(label: str, times_ms: list[float], baseline_ms: float | None = None) -> float:
    """Print the times in milliseconds, compared with the median ``baseline_ms``, and return
    their median.
    """
    times_ms.sort()
    median_ms = statistics.median(times_ms)
    comparison = (
        ""
        if baseline_ms is None
        else f"   {median_ms - baseline_ms:+7.2f} ms   x {median_ms / baseline_ms:5.2f}"
    )
    print(f"{label:52} median {median_ms:8.2f} ms   max {times_ms[-1]:8.2f} ms{comparison}")
    return median_ms


async def time_ms(operation: Awaitable[object]) -> float:
    start_time = time.perf_counter()
    await operation
    return (time.perf_counter() - start_time) * 1e3


@contextmanager
def running_bind_server(records: str) -> Iterator[Named]:
    with tempfile.TemporaryDirectory() as directory:
        server = Named(Path(directory), NamedZone(ZONE, records))
        try:
            yield server
        finally:
            server.stop()


# ------------------------------------------------------------------------------- one change


def make_change(old_rrset: RRset, octet: int) -> Change:
    return Change(
        old_rrset.key,
        old_rrset,
        address_rrset(old_rrset.key.name, f"192.0.2.{octet}"),
        "bench",
        "health",
    )


async def write_changes(provider: Rfc2136Provider, *changes: Change) -> None:
    prepared_write = await provider.prepare(Plan(ZONE, changes, TOKEN.term), TOKEN)
    try:
        await prepared_write.send()
    finally:
        await prepared_write.aclose()


def bare_update_encoder(names: tuple[str, ...], octet: int) -> Callable[[int], bytes]:
    update = DynamicUpdate(ZONE)
    for name in names:
        update.replace(name, "A", 60, [address_rdata(f"192.0.2.{octet}")])
    return update.to_wire


async def wait_served(send_query: Callable[[], Awaitable[bytes]], octet: int) -> None:
    expected_rdata = bytes([192, 0, 2, octet])
    while expected_rdata not in await send_query():
        await trio.lowlevel.checkpoint()


async def measure_one_change(server: Named) -> float:
    """Measure a single change, and return the baseline."""
    backend = dns.asyncbackend.get_backend("trio")
    bare_ms, dnspython_ms, provider_ms, served_ms = (
        list[float](),
        list[float](),
        list[float](),
        list[float](),
    )
    old_rrset = address_rrset(WWW, "192.0.2.1")
    async with (
        open_provider(server, fence_token=TOKEN) as provider,
        udp_querier(server) as send_query,
    ):
        client = provider._client
        for i in range(ROUNDS):
            octet = 10 + 4 * (i % 60)
            async with client.checkout() as checkout:
                request = client.sign(bare_update_encoder((WWW,), octet))
                bare_ms.append(await time_ms(checkout.send_update(request)))

            async def update_with_dnspython(octet: int = octet + 1) -> None:
                update = dns.update.UpdateMessage(ZONE, keyring=to_dnspython_key(DNSLB_TSIG_KEY))
                update.replace(f"{WWW}.", 60, "A", f"192.0.2.{octet}")
                await dns.asyncquery.tcp(update, HOST, port=server.port, backend=backend)

            dnspython_ms.append(await time_ms(update_with_dnspython()))
            old_rrset = address_rrset(WWW, f"192.0.2.{octet + 1}")
            provider_ms.append(
                await time_ms(write_changes(provider, make_change(old_rrset, octet + 2)))
            )
            old_rrset = address_rrset(WWW, f"192.0.2.{octet + 2}")

            async def write_until_served(before: RRset = old_rrset, octet: int = octet + 3) -> None:
                await write_changes(provider, make_change(before, octet))
                await wait_served(send_query, octet)

            served_ms.append(await time_ms(write_until_served()))
    baseline_ms = print_timings("bare update, signed before, kept connection", bare_ms)
    print_timings("dnspython: build, sign, connect, update", dnspython_ms, baseline_ms)
    print_timings("provider: prepare (rehearsed) and send", provider_ms, baseline_ms)
    print_timings("provider: prepare, send, and answered", served_ms, baseline_ms)
    return baseline_ms


@asynccontextmanager
async def udp_querier(server: Named) -> AsyncIterator[Callable[[], Awaitable[bytes]]]:
    """Query the address of www by UDP, without a DNS parser."""
    with trio.socket.socket(trio.socket.AF_INET, trio.socket.SOCK_DGRAM) as socket:
        await socket.connect(server.address)

        async def send_query() -> bytes:
            await socket.send(encode_query(WWW, "A", 7))
            return await socket.recv(512)

        yield send_query


# ------------------------------------------------------------------------------- 1,000 names


async def measure_thousand_names(server: Named) -> None:
    batches = [
        NAMES[start : start + BATCH_SIZE_MAX] for start in range(0, len(NAMES), BATCH_SIZE_MAX)
    ]
    bare_ms, provider_ms = list[float](), list[float]()
    async with open_provider(server, fence_token=TOKEN) as provider:
        client = provider._client

        async def send_bare_updates(octet: int) -> None:
            async with client.checkout() as checkout:
                for batch in batches:
                    await checkout.send_update(client.sign(bare_update_encoder(batch, octet)))

        async def write_all_names(octet: int) -> None:
            for batch in batches:
                changes = (
                    make_change(address_rrset(name, f"192.0.2.{octet - 1}"), octet)
                    for name in batch
                )
                await write_changes(provider, *changes)

        for round_index in range(5):
            bare_ms.append(await time_ms(send_bare_updates(10 + 2 * round_index)))
            provider_ms.append(await time_ms(write_all_names(11 + 2 * round_index)))
    baseline_ms = print_timings("1,000 names: bare, five updates", bare_ms)
    print_timings("1,000 names: provider", provider_ms, baseline_ms)


# ---------------------------------------------------------------------------- the drift scan


class LoopIterationTimer(trio.abc.Instrument):
    """Measures the longest event loop iteration in thread CPU time, which ignores other load."""

    def __init__(self) -> None:
        self.longest_iteration_s = 0.0
        self._start_time = 0.0

    def after_io_wait(self, timeout: float) -> None:
        self._start_time = time.thread_time()

    def before_io_wait(self, timeout: float) -> None:
        if self._start_time:
            self.longest_iteration_s = max(
                self.longest_iteration_s, time.thread_time() - self._start_time
            )


async def time_with_loop_timer(operation: Callable[[], Awaitable[object]]) -> tuple[float, float]:
    """Return the total time and the longest event loop iteration, in milliseconds."""
    loop_timer = LoopIterationTimer()
    trio.lowlevel.add_instrument(loop_timer)
    await trio.sleep(0.001)
    total_ms = await time_ms(operation())
    await trio.sleep(0.001)  # so that the last turn ends while it is watched
    trio.lowlevel.remove_instrument(loop_timer)
    return total_ms, loop_timer.longest_iteration_s * 1e3


async def measure_drift_scan(server: Named) -> None:
    names = frozenset(f"s{i}.{ZONE}" for i in range(SCAN_RECORD_COUNT))

    async def transfer_with_dnspython() -> None:
        zone = dns.zone.Zone(ZONE)
        request, _ = dns.xfr.make_query(zone, keyring=to_dnspython_key(DNSLB_TSIG_KEY))
        backend = dns.asyncbackend.get_backend("trio")
        await dns.asyncquery.inbound_xfr(HOST, zone, request, port=server.port, backend=backend)

    async with open_provider(server) as provider:

        async def scan() -> None:
            assert len((await provider.read(ZONE, names, scan=True)).rrsets) == SCAN_RECORD_COUNT

        scan_times = [await time_with_loop_timer(scan) for _ in range(SCAN_ROUNDS)]
        dnspython_times = [await time_with_loop_timer(transfer_with_dnspython) for _ in range(3)]
        # Collecting the objects from startup takes most of the longest iteration.
        gc.collect()
        gc.freeze()
        gc_frozen_times = [await time_with_loop_timer(scan) for _ in range(SCAN_ROUNDS)]
        gc.unfreeze()
    baseline_ms = print_timings(
        "10,000 records: dnspython's transfer", [total_ms for total_ms, _ in dnspython_times]
    )
    print_timings("10,000 records: scan", [total_ms for total_ms, _ in scan_times], baseline_ms)
    baseline_ms = print_timings(
        "  longest turn of the loop: dnspython", [turn_ms for _, turn_ms in dnspython_times]
    )
    print_timings(
        "  longest turn of the loop: scan", [turn_ms for _, turn_ms in scan_times], baseline_ms
    )
    print_timings(
        "  longest turn: scan, after gc.freeze()",
        [turn_ms for _, turn_ms in gc_frozen_times],
        baseline_ms,
    )


# -------------------------------------------------------------------------- the whole daemon


class ScriptedSource:
    """A source that delivers the benchmark's reports."""

    def __init__(self) -> None:
        self.ready = trio.Event()

    async def run(self, deliver: DeliverReport, monitors: Observable[MonitorList]) -> None:
        self.deliver, self.monitors = deliver, monitors.value
        self.ready.set()
        await trio.sleep_forever()


def write_config(directory: Path, server: Named, names: tuple[str, ...]) -> Path:
    (directory / "state").mkdir()
    (directory / "tsig.key").write_text(key_statement(DNSLB_TSIG_KEY))
    lb_tables = "\n".join(
        f'[lb."{name}"]\nendpoints = ["tcp://192.0.2.1:80", "tcp://192.0.2.2:80"]\nup-after = 0'
        for name in names
    )
    path = directory / "dnslb.toml"
    path.write_text(
        'election = "singleton"\ninstance-identifier = "b"\nagents = ["a1", "a2", "a3"]\n'
        f'provider = "bind"\nowner-id = "bench"\nbind-server = "{HOST}:{server.port}"\n'
        f'bind-key-file = "{directory / "tsig.key"}"\nstate-dir = "{directory / "state"}"\n'
        f'control-socket = "{directory / "s.sock"}"\nzone-sync-interval-upload = 0.001\n'
        f'adopt-existing = true\nverify-servers = "off"\n{lb_tables}\n[guard]\n'
        'max-withdraw-total = "100%"\n'
    )
    return path


@asynccontextmanager
async def running_daemon(
    server: Named, names: tuple[str, ...]
) -> AsyncIterator[tuple[Callable[[str, int], Awaitable[None]], Instance]]:
    """Run a daemon whose agents the benchmark plays.

    The first value yielded is a function that reports one agent's vote on the second endpoint of
    all load balancers.
    """
    with tempfile.TemporaryDirectory() as name:
        config = load_config(["-cfg", str(write_config(Path(name), server, names))], {})
        clock, source = Clock(), ScriptedSource()
        instance = Instance(
            replace(config, is_port_explicit=False), clock=clock, extra_sources=(source,)
        )

        async def send_vote(agent: str, vote: int) -> None:
            now = clock.now()
            monitors = source.monitors.monitors
            votes = bytes(UP if m.host == "192.0.2.1" else vote for m in monitors)
            await source.deliver(Report(agent, source.monitors, votes, now.mono, now.wall))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(instance.run)
            await source.ready.wait()
            for agent in config.agents:
                await send_vote(agent, UP)
            await instance.status.wait_value(
                lambda s: all(len(s.loadbalancers[n].published or ()) == 2 for n in names)
            )
            yield send_vote, instance
            instance.stop()


async def wait_for_publication_state(
    send_query: Callable[[], Awaitable[bytes]], is_published: bool
) -> None:
    """Wait until the second address is served, or no longer is.

    Busy polling would take the interpreter from the daemon, which runs in this process.
    """
    while True:
        if (bytes([192, 0, 2, 2]) in await send_query()) == is_published:
            return
        await trio.sleep(0.0005)


async def measure_decisions(server: Named, baseline_ms: float) -> None:
    times_ms = []
    async with running_daemon(server, (WWW,)) as (send_vote, _), udp_querier(server) as send_query:
        vote = UP
        for _ in range(ROUNDS):
            await trio.sleep(0.02)
            vote = DOWN if vote == UP else UP
            # The third agent always votes up: the second "down" decides, or the first "up".
            deciding_agent, other_agent = ("a2", "a1") if vote == DOWN else ("a1", "a2")
            if vote == DOWN:
                await send_vote(other_agent, vote)
            await trio.sleep(0.005)
            start_time = time.perf_counter()
            await send_vote(deciding_agent, vote)
            await wait_for_publication_state(send_query, vote == UP)
            times_ms.append((time.perf_counter() - start_time) * 1e3)
            await send_vote(other_agent, vote)
    print_timings("daemon: deciding report -> answered", times_ms, baseline_ms)


async def measure_thousand_decisions(server: Named) -> None:
    times_ms = []
    async with running_daemon(server, NAMES) as (send_vote, instance):
        vote = UP
        for _ in range(6):
            await trio.sleep(0.5)
            vote = DOWN if vote == UP else UP
            deciding_agent, other_agent = ("a2", "a1") if vote == DOWN else ("a1", "a2")
            if vote == DOWN:
                await send_vote(other_agent, vote)
            await trio.sleep(0.5)
            start_time = time.perf_counter()
            await send_vote(deciding_agent, vote)
            expected_count = 2 if vote == UP else 1
            await instance.status.wait_value(
                lambda status, expected_count=expected_count: all(  # type: ignore[misc]
                    len(status.loadbalancers[name].published or ()) == expected_count
                    for name in NAMES
                )
            )
            times_ms.append((time.perf_counter() - start_time) * 1e3)
            await send_vote(other_agent, vote)
    print_timings("daemon: 1,000 names, deciding report -> applied", times_ms)


def main() -> None:
    with running_bind_server(RECORDS) as server:
        baseline_ms = trio.run(measure_one_change, server)
        trio.run(measure_thousand_names, server)
    with running_bind_server(
        "".join(f"s{i} 60 A 192.0.2.1\n" for i in range(SCAN_RECORD_COUNT))
    ) as server:
        trio.run(measure_drift_scan, server)
    with running_bind_server("") as server:
        trio.run(partial(measure_decisions, server, baseline_ms))
    with running_bind_server("") as server:
        trio.run(measure_thousand_decisions, server)


if __name__ == "__main__":
    main()
