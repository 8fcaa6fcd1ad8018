"""Large DNS responses are parsed one at a time, so that the event loop stays responsive."""

import ipaddress
import struct
from collections import Counter
from collections.abc import Awaitable, Callable

import pytest
import trio

from dnslb.net.clock import Clock
from dnslb.net.dns import client, resolver as resolver_module
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult, RecordTracker
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.dns.resolver import SystemResolver
from tests.patience import WAIT_TIMEOUT_S
from tests.verify.scripted_server import ScriptedServer

CONCURRENCY = 5
MANY_ADDRESSES = tuple(f"198.18.{n // 250}.{n % 250}" for n in range(1200))


class LoopIterationCounter(trio.abc.Instrument):
    """Counts for each turn of the event loop how often `count_call` is called."""

    def __init__(self) -> None:
        self.calls_by_iteration: Counter[int] = Counter()
        self._iteration = 0

    def before_io_wait(self, timeout: float) -> None:
        self._iteration += 1

    def count_call(self) -> None:
        self.calls_by_iteration[self._iteration] += 1

    async def run_concurrently(self, work: Callable[[], Awaitable[None]]) -> None:
        trio.lowlevel.add_instrument(self)
        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENCY):
                nursery.start_soon(work)


async def start_resolver(nursery: trio.Nursery, *addresses: str) -> SystemResolver:
    record_header = struct.pack("!3HIH", 0xC00C, 1, 1, 60, 4)
    records = b"".join(
        record_header + ipaddress.ip_address(address).packed for address in addresses
    )

    def reply(query: bytes) -> list[bytes]:
        question = query[12 : query.index(0, 12) + 5]
        answer_count = len(addresses) if question[-3] == 1 else 0
        header = query[:2] + struct.pack("!5H", 0x8180, 1, answer_count, 0, 0)
        return [header + question + (records if answer_count else b"")]

    server = await ScriptedServer(reply).start(nursery)
    conf = ResolvConf((server.address,), timeout_s=WAIT_TIMEOUT_S, uses_tcp=True)
    return SystemResolver(conf, server.port)


@pytest.mark.slow
async def test_large_responses_are_processed_across_event_loop_iterations(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolver, parse_counter, convert_counter = (
        await start_resolver(nursery, *MANY_ADDRESSES),
        LoopIterationCounter(),
        LoopIterationCounter(),
    )
    real_parse, real_convert = client.parse_response, ipaddress.ip_address

    def counting_parse(raw_response: bytes, *arguments: object, **kwargs: object) -> object:
        if len(raw_response) > len(MANY_ADDRESSES):
            parse_counter.count_call()
        return real_parse(raw_response, *arguments, **kwargs)

    def counting_convert(address: str | bytes) -> object:
        if isinstance(address, bytes):
            convert_counter.count_call()
        return real_convert(address)

    monkeypatch.setattr(client, "parse_response", counting_parse)
    monkeypatch.setattr(ipaddress, "ip_address", counting_convert)

    async def resolve() -> None:
        assert (await resolver.find_addresses("many.test.")).records == tuple(
            sorted(MANY_ADDRESSES)
        )

    trio.lowlevel.add_instrument(parse_counter)
    await convert_counter.run_concurrently(resolve)
    assert list(parse_counter.calls_by_iteration.values()) == [1] * CONCURRENCY
    assert max(convert_counter.calls_by_iteration.values()) <= resolver_module.RECORDS_PER_SLICE


async def test_unroutable_address_in_large_response_fails_lookup(nursery: trio.Nursery) -> None:
    resolver = await start_resolver(nursery, *MANY_ADDRESSES, "0.0.0.0")
    with pytest.raises(LookupFailed, match=r"unroutable address 0\.0\.0\.0"):
        await resolver.find_addresses("many.test.")


@pytest.mark.parametrize(
    ("records", "expected_iterations"), [(MANY_ADDRESSES, CONCURRENCY), (MANY_ADDRESSES[:10], 1)]
)
async def test_only_large_responses_are_processed_sequentially(
    records: tuple[str, ...], expected_iterations: int
) -> None:
    counter = LoopIterationCounter()

    async def lookup() -> LookupResult[str]:
        return LookupResult(records)

    async def track_records() -> None:
        assert await RecordTracker(lookup, (), Clock()).poll_records() == records
        counter.count_call()

    await counter.run_concurrently(track_records)
    assert len(counter.calls_by_iteration) == expected_iterations
