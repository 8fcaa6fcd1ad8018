"""Network faults between dnslb and etcd: disconnects, stalls, delays and false responses."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

import pytest
import trio

from dnslb.errors import SourceError
from dnslb.sources.etcd import client, source
from tests.doubles.proxy import BOGUS_RESPONSES, Proxy
from tests.system.etcd.harness import A, B, quick, reader
from tests.system.servers.etcd import Etcd, StartEtcd, Store

__all__ = ["quick"]

pytestmark = pytest.mark.usefixtures("quick")
both_apis = pytest.mark.parametrize("api", ["v2", "v3"])
StartProxy = Callable[[Etcd], Awaitable[Proxy]]


@pytest.fixture
def start_proxy(nursery: trio.Nursery) -> StartProxy:
    """Puts a proxy before a server."""

    async def start(server: Etcd) -> Proxy:
        proxy = Proxy(server.port)
        await nursery.start(proxy.run)
        return proxy

    return start


@both_apis
async def test_watch_resumes_after_a_dropped_connection(
    etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    server = etcd(v2=api == "v2")
    store, proxy = Store(server, api), await start_proxy(server)
    async with reader(proxy.url) as harness:
        await harness.wait_live()
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait(lambda: "etcd" in harness.alert_texts)
        # The list that was read is no longer valid.
        with pytest.raises(SourceError, match="etcd cannot be reached"):
            await harness.source.prepare(harness.monitors.value)
        store.report("ams", {A: True, B: False})
        await proxy.set_mode("pass")
        await harness.wait_votes("ams", "up down")
        missed_report = harness.last_report("ams")
        assert missed_report is not None
        # Its arrival was not observed, so only its own timestamp gives its age.
        assert missed_report.stored
        store.report("ams", {A: False, B: False})
        await harness.wait_votes("ams", "down down")
        live_report = harness.last_report("ams")
        assert live_report is not None
        assert not live_report.stored


async def test_alert_clears_only_after_the_new_connection_is_stable(
    etcd: StartEtcd, start_proxy: StartProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(source, "STABLE_CONNECTION_S", 3600)
    server = etcd()
    store, proxy = Store(server, "v2"), await start_proxy(server)
    async with reader(proxy.url) as harness:
        await harness.wait_live()
        await harness.wait(lambda: harness.alert_texts == {})
        await proxy.set_mode("refuse")
        await harness.wait(lambda: "etcd" in harness.alert_texts)
        await proxy.set_mode("pass")
        store.report("ams", {A: True, B: False})
        await harness.wait_votes("ams", "up down")
        await trio.sleep(0.1)
        assert "etcd" in harness.alert_texts


async def test_keys_are_reread_after_v3_history_compaction(
    etcd: StartEtcd, start_proxy: StartProxy
) -> None:
    server = etcd(v2=False)
    store, proxy = Store(server, "v3"), await start_proxy(server)
    async with reader(proxy.url) as harness:
        await harness.wait_live()
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait(lambda: "etcd" in harness.alert_texts)
        for _ in range(3):
            store.report("ams", {A: True, B: False})
        server.compact(server.put_v3("other", "x"))
        read = harness.source._v3_api.read
        read_keys: list[str] = []

        async def record_read(url: str, key: str) -> object:
            read_keys.append(key)
            return await read(url, key)

        harness.source._v3_api.read = record_read  # type: ignore[assignment, method-assign]
        await proxy.set_mode("pass")
        await harness.wait_votes("ams", "up down")
        assert "ams" in read_keys
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")


async def test_keys_are_reread_after_v2_event_history_overflows(
    etcd: StartEtcd, start_proxy: StartProxy
) -> None:
    server = etcd()
    store, proxy = Store(server, "v2"), await start_proxy(server)
    async with reader(proxy.url) as harness:
        await harness.wait_live()
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait(lambda: "etcd" in harness.alert_texts)
        store.report("ams", {A: True, B: False})
        for _ in range(1001):
            store.put("other", "x")
        await proxy.set_mode("pass")
        await harness.wait_votes("ams", "up down")
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")


@both_apis
async def test_bogus_responses_yield_neither_votes_nor_an_empty_monitor_list(
    etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    server = etcd(v2=api == "v2")
    store, proxy = Store(server, api), await start_proxy(server)
    async with reader(proxy.url) as harness:
        await harness.wait_live()
        await harness.put_list()
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        report_count = len(harness.reports)
        await proxy.set_mode("lie")
        connections = proxy.connection_count
        await harness.wait(lambda: proxy.connection_count > connections + len(BOGUS_RESPONSES))
        assert "cannot read reports from etcd" in harness.alert_texts["etcd"]
        assert len(harness.reports) == report_count
        list_differs = False
        with trio.move_on_after(0.2):
            await harness.source.wait_differs(harness.monitors.value)
            list_differs = True
        assert not list_differs
        await proxy.set_mode("pass")
        store.report("ams", {A: False, B: True})
        await harness.wait_votes("ams", "down up")
        await harness.wait(lambda: harness.alert_texts == {})


@both_apis
async def test_unresponsive_endpoint_is_detected_and_another_is_used(
    etcd: StartEtcd, start_proxy: StartProxy, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    server = etcd(v2=api == "v2")
    store, proxy_a, proxy_b = (
        Store(server, api),
        await start_proxy(server),
        await start_proxy(server),
    )
    async with reader(proxy_a.url, proxy_b.url) as harness:
        await harness.wait_live()
        assert harness.source._http.url == proxy_a.url
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        monkeypatch.setattr(client, "HEAD_S_MAX", 0.5)
        await proxy_a.set_mode("hold")
        store.report("ams", {A: True, B: False})
        await harness.wait_votes("ams", "up down")
        await harness.wait(lambda: harness.source._http.url == proxy_b.url)
        await harness.wait(lambda: harness.alert_texts == {})
        await proxy_b.set_mode("refuse")
        await proxy_a.set_mode("pass")
        store.report("ams", {A: False, B: False})
        await harness.wait_votes("ams", "down down")


@both_apis
async def test_slow_connection_only_delays_reports(
    etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    server = etcd(v2=api == "v2")
    store, proxy = Store(server, api), await start_proxy(server)
    proxy.delay_s = 0.3
    async with reader(proxy.url) as harness:
        await harness.wait_live()
        put_at = time.time()
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        assert time.time() - put_at >= 0.25
        await harness.wait(lambda: harness.alert_texts == {})


@both_apis
async def test_paused_etcd_raises_an_alert_until_it_resumes(
    etcd: StartEtcd, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    monkeypatch.setattr(client, "HEAD_S_MAX", 0.5)
    server = etcd(v2=api == "v2")
    store = Store(server, api)
    async with reader(server.url) as harness:
        await harness.wait_live()
        server.pause(True)
        await harness.wait(lambda: "no response within" in harness.alert_texts.get("etcd", ""))
        server.pause(False)
        store.report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        await harness.wait(lambda: harness.alert_texts == {})


@both_apis
async def test_watch_position_is_not_reused_across_different_clusters(
    etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    """This is a configuration error; a position in one cluster means nothing in the other."""
    server_a, server_b = etcd(v2=api == "v2"), etcd(v2=api == "v2")
    proxy = await start_proxy(server_a)
    Store(server_b, api).report("ams", {A: False, B: False})
    for _ in range(50):
        Store(server_b, api).put("other", "x")
    async with reader(proxy.url, server_b.url) as harness:
        await harness.wait_live()
        for _ in range(10):
            Store(server_a, api).report("ams", {A: True, B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait_votes("ams", "down down")
