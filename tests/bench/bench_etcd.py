"""Measures the time from an etcd put to the decision, compared with a bare watch.

Run: ``python tests/bench/bench_etcd.py``. The daemon's parts are wired as in the daemon, in this
process, which also sends the puts; etcd is a process of its own. Reported, not asserted. Goals:
median ≤ 10 ms, p99 ≤ 50 ms.
"""

from __future__ import annotations

import statistics
import tempfile
import time
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import httpx
import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.model.views.status import Status
from tests.system.servers.etcd import Etcd, report_json

FLIP_COUNT = 300
AGENTS = ("a1", "a2", "a3")
NAME = "www.example.org"
PutSender = Callable[[], Awaitable[None]]
PutFactory = Callable[[str, str], PutSender]


def make_addresses(count: int) -> list[str]:
    return [f"10.{i // 60_000}.{i // 240 % 250}.{i % 240 + 1}:80" for i in range(count)]


def write_config(directory: Path, url: str, api_version: str, endpoint_count: int) -> Path:
    (directory / "state").mkdir()
    path = directory / "dnslb.toml"
    address_groups = [
        make_addresses(endpoint_count)[start : start + 500]
        for start in range(0, endpoint_count, 500)
    ]
    lb_tables = [
        f'[lb."{NAME if not i else f"lb{i}.example.org"}"]\nup-after = 0\nendpoints = '
        + str([f"tcp://{address}" for address in lb_addresses]).replace("'", '"')
        for i, lb_addresses in enumerate(address_groups)
    ]
    path.write_text(
        f'election = "singleton"\ninstance-identifier = "b"\nagents = ["a1", "a2", "a3"]\n'
        f'etcd = "{url}"\netcd-api = "{api_version}"\nstate-dir = "{directory / "state"}"\n'
        f'control-socket = "{directory / "s.sock"}"\n' + "\n".join(lb_tables)
    )
    return path


@asynccontextmanager
async def open_put_factory(url: str, api_version: str) -> AsyncIterator[PutFactory]:
    """Send puts over one connection as a healthd does, encoded beforehand as if by
    another process.
    """
    async with httpx.AsyncClient(base_url=url, trust_env=False) as client:

        def make_put(key: str, value: str) -> PutSender:
            if api_version == "v2":
                request = client.build_request("PUT", f"/v2/keys/{key}", data={"value": value})
            else:
                body = {"key": _b64(key), "value": _b64(value)}
                request = client.build_request("POST", "/v3/kv/put", json=body)

            async def put() -> None:
                (await client.send(request)).raise_for_status()

            return put

        yield make_put


async def measure_decisions(
    directory: Path, url: str, api_version: str, endpoint_count: int
) -> list[float]:
    config = replace(
        load_config(["-cfg", str(write_config(directory, url, api_version, endpoint_count))], {}),
        is_port_explicit=False,
    )
    instance = Instance(config)
    times_ms: list[float] = []
    all_addresses = make_addresses(endpoint_count)

    def first_endpoint_is(state: str) -> Callable[[Status], bool]:
        return lambda s: s.loadbalancers[NAME].endpoints[0].counts_as == state

    def make_report(is_up: bool) -> str:
        return report_json(
            {**dict.fromkeys(all_addresses, True), all_addresses[0]: is_up}, at=time.time()
        )

    async with open_put_factory(url, api_version) as make_put, trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await instance.ready.wait()
        for agent in AGENTS:
            await make_put(agent, make_report(True))()
        await instance.status.wait_value(lambda status: NAME in status.loadbalancers)
        await instance.status.wait_value(first_endpoint_is("living"))
        is_up = True
        for _ in range(FLIP_COUNT if endpoint_count < 1000 else FLIP_COUNT // 10):
            is_up = not is_up
            # The third agent always votes up: the second "down" decides, or the first "up".
            deciding_agent, other_agent = ("a1", "a2") if is_up else ("a2", "a1")
            if not is_up:
                await make_put(other_agent, make_report(is_up))()
                await trio.sleep(0.02)
            put = make_put(deciding_agent, make_report(is_up))
            await trio.sleep(0.05)
            start_time = time.perf_counter()
            nursery.start_soon(put)
            await instance.status.wait_value(first_endpoint_is("living" if is_up else "dead"))
            times_ms.append((time.perf_counter() - start_time) * 1e3)
            await trio.sleep(0.02)
            if is_up:
                await make_put(other_agent, make_report(is_up))()
        instance.stop()
    return times_ms


async def measure_baseline(url: str, api_version: str, endpoint_count: int) -> list[float]:
    """The same put, and a client that does nothing but watch one key."""
    report = report_json(dict.fromkeys(make_addresses(endpoint_count), True), at=time.time())
    times_ms: list[float] = []
    change_event = trio.Event()

    async def watch() -> None:
        nonlocal change_event
        async with httpx.AsyncClient(base_url=url, trust_env=False, timeout=None) as client:
            body = {"create_request": {"key": _b64("bare")}}
            while True:
                watch_stream = (
                    client.stream("GET", "/v2/keys/bare", params={"wait": "true"})
                    if api_version == "v2"
                    else client.stream("POST", "/v3/watch", json=body)
                )
                async with watch_stream as response:
                    watch_started.set()
                    async for line in response.aiter_lines():
                        if '"value"' in line:
                            change_event.set()

    watch_started = trio.Event()
    async with open_put_factory(url, api_version) as make_put, trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        await watch_started.wait()
        for _ in range(FLIP_COUNT if endpoint_count < 1000 else FLIP_COUNT // 10):
            put = make_put("bare", report)
            await trio.sleep(0.05)
            change_event, start_time = trio.Event(), time.perf_counter()
            nursery.start_soon(put)
            await change_event.wait()
            times_ms.append((time.perf_counter() - start_time) * 1e3)
        nursery.cancel_scope.cancel()
    return times_ms


def _b64(text: str) -> str:
    return b64encode(text.encode()).decode()


def print_timings(label: str, times_ms: list[float]) -> float:
    times_ms.sort()
    median, p99 = statistics.median(times_ms), times_ms[int(len(times_ms) * 0.99) - 1]
    print(f"{label:40} median {median:6.2f} ms   p99 {p99:6.2f} ms   max {times_ms[-1]:6.2f} ms")
    return median


def main() -> None:
    for api_version in ("v2", "v3"):
        with tempfile.TemporaryDirectory() as name:
            server = Etcd(Path(name) / "etcd")
            try:
                for endpoint_count in (2, 10_000):
                    directory = Path(name) / str(endpoint_count)
                    directory.mkdir()
                    label = f"{api_version}: put -> decision, {endpoint_count} endpoints"
                    dnslb_ms = print_timings(
                        label,
                        trio.run(
                            measure_decisions, directory, server.url, api_version, endpoint_count
                        ),
                    )
                    label = f"{api_version}: the same put -> bare watch"
                    baseline_ms = print_timings(
                        label, trio.run(measure_baseline, server.url, api_version, endpoint_count)
                    )
                    print(f"{'ratio of medians':40} {dnslb_ms / baseline_ms:6.2f}")
            finally:
                server.close()


if __name__ == "__main__":
    main()
