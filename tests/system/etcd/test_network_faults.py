"""Network faults between dnslb and etcd: disconnects, stalls, delays and false responses."""

import time
from collections.abc import Awaitable, Callable

import pytest
import trio

from dnslb.errors import SourceError
from dnslb.sources.etcd import client, source
from tests.doubles.proxy import BOGUS_RESPONSES, FaultProxy
from tests.system.etcd.harness import ADDR_A, ADDR_B, fast_retries, running_source
from tests.system.servers.etcd import Etcd, EtcdStore, StartEtcd

__all__ = ["fast_retries"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("fast_retries")]
parametrize_api_version = pytest.mark.parametrize("api", ["v2", "v3"])
type StartProxy = Callable[[Etcd], Awaitable[FaultProxy]]


@pytest.fixture
def start_proxy(nursery: trio.Nursery) -> StartProxy:
    """Puts a proxy before a server."""

    async def start(server: Etcd) -> FaultProxy:
        proxy = FaultProxy(server.port)
        await nursery.start(proxy.run)
        return proxy

    return start


@parametrize_api_version
async def test_watch_resumes_after_a_dropped_connection(
    start_etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store, proxy = EtcdStore(server, api), await start_proxy(server)
    async with running_source(proxy.url) as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait_until(lambda: "etcd" in harness.alert_texts_by_kind)
        # The list that was read is no longer valid.
        with pytest.raises(SourceError, match="etcd cannot be reached"):
            await harness.source.prepare(harness.monitors.value)
        store.put_report("ams", {ADDR_A: True, ADDR_B: False})
        await proxy.set_mode("pass")
        await harness.wait_votes("ams", "up down")
        missed_report = harness.last_report("ams")
        assert missed_report is not None
        # Its arrival was not observed, so only its own timestamp gives its age.
        assert missed_report.stored
        store.put_report("ams", {ADDR_A: False, ADDR_B: False})
        await harness.wait_votes("ams", "down down")
        live_report = harness.last_report("ams")
        assert live_report is not None
        assert not live_report.stored


async def test_alert_clears_only_after_the_new_connection_is_stable(
    start_etcd: StartEtcd, start_proxy: StartProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(source, "STABLE_CONNECTION_S", 3600)
    server = start_etcd()
    store, proxy = EtcdStore(server, "v2"), await start_proxy(server)
    async with running_source(proxy.url) as harness:
        await harness.wait_connected()
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        await proxy.set_mode("refuse")
        await harness.wait_until(lambda: "etcd" in harness.alert_texts_by_kind)
        await proxy.set_mode("pass")
        store.put_report("ams", {ADDR_A: True, ADDR_B: False})
        await harness.wait_votes("ams", "up down")
        await trio.sleep(0.1)
        assert "etcd" in harness.alert_texts_by_kind


async def test_keys_are_reread_after_v3_history_compaction(
    start_etcd: StartEtcd, start_proxy: StartProxy
) -> None:
    server = start_etcd(v2=False)
    store, proxy = EtcdStore(server, "v3"), await start_proxy(server)
    async with running_source(proxy.url) as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait_until(lambda: "etcd" in harness.alert_texts_by_kind)
        for _ in range(3):
            store.put_report("ams", {ADDR_A: True, ADDR_B: False})
        server.compact(server.put_v3("other", "x"))
        real_read = harness.source._v3_api.read
        read_keys: list[str] = []

        async def record_read(url: str, key: str) -> object:
            read_keys.append(key)
            return await real_read(url, key)

        harness.source._v3_api.read = record_read  # type: ignore[assignment, method-assign]
        await proxy.set_mode("pass")
        await harness.wait_votes("ams", "up down")
        assert "ams" in read_keys
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")


async def test_keys_are_reread_after_v2_event_history_overflows(
    start_etcd: StartEtcd, start_proxy: StartProxy
) -> None:
    server = start_etcd()
    store, proxy = EtcdStore(server, "v2"), await start_proxy(server)
    async with running_source(proxy.url) as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait_until(lambda: "etcd" in harness.alert_texts_by_kind)
        store.put_report("ams", {ADDR_A: True, ADDR_B: False})
        for _ in range(1001):
            store.put("other", "x")
        await proxy.set_mode("pass")
        await harness.wait_votes("ams", "up down")
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")


@parametrize_api_version
async def test_bogus_responses_yield_neither_votes_nor_an_empty_monitor_list(
    start_etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store, proxy = EtcdStore(server, api), await start_proxy(server)
    async with running_source(proxy.url) as harness:
        await harness.wait_connected()
        await harness.put_monitor_list()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        report_count = len(harness.reports)
        await proxy.set_mode("lie")
        initial_connections = proxy.connection_count
        await harness.wait_until(
            lambda: proxy.connection_count > initial_connections + len(BOGUS_RESPONSES)
        )
        assert "cannot read reports from etcd" in harness.alert_texts_by_kind["etcd"]
        assert len(harness.reports) == report_count
        list_differs = False
        with trio.move_on_after(0.2):
            await harness.source.wait_differs(harness.monitors.value)
            list_differs = True
        assert not list_differs
        await proxy.set_mode("pass")
        store.put_report("ams", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("ams", "down up")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


@parametrize_api_version
async def test_unresponsive_endpoint_is_detected_and_another_is_used(
    start_etcd: StartEtcd, start_proxy: StartProxy, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store, proxy_a, proxy_b = (
        EtcdStore(server, api),
        await start_proxy(server),
        await start_proxy(server),
    )
    async with running_source(proxy_a.url, proxy_b.url) as harness:
        await harness.wait_connected()
        assert harness.source._http.url == proxy_a.url
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        monkeypatch.setattr(client, "HEAD_S_MAX", 0.5)
        await proxy_a.set_mode("hold")
        store.put_report("ams", {ADDR_A: True, ADDR_B: False})
        await harness.wait_votes("ams", "up down")
        await harness.wait_until(lambda: harness.source._http.url == proxy_b.url)
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        await proxy_b.set_mode("refuse")
        await proxy_a.set_mode("pass")
        store.put_report("ams", {ADDR_A: False, ADDR_B: False})
        await harness.wait_votes("ams", "down down")


@parametrize_api_version
async def test_slow_connection_only_delays_reports(
    start_etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store, proxy = EtcdStore(server, api), await start_proxy(server)
    proxy.delay_s = 0.3
    async with running_source(proxy.url) as harness:
        await harness.wait_connected()
        put_at = time.time()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        assert time.time() - put_at >= 0.25
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


@parametrize_api_version
async def test_paused_etcd_raises_an_alert_until_it_resumes(
    start_etcd: StartEtcd, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    monkeypatch.setattr(client, "HEAD_S_MAX", 0.5)
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        server.set_paused(True)
        await harness.wait_until(
            lambda: "no response within" in harness.alert_texts_by_kind.get("etcd", "")
        )
        server.set_paused(False)
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


@parametrize_api_version
async def test_watch_position_is_not_reused_across_different_clusters(
    start_etcd: StartEtcd, start_proxy: StartProxy, api: str
) -> None:
    """This is a configuration error; a position in one cluster means nothing in the other."""
    server_a, server_b = start_etcd(v2=api == "v2"), start_etcd(v2=api == "v2")
    proxy = await start_proxy(server_a)
    EtcdStore(server_b, api).put_report("ams", {ADDR_A: False, ADDR_B: False})
    for _ in range(50):
        EtcdStore(server_b, api).put("other", "x")
    async with running_source(proxy.url, server_b.url) as harness:
        await harness.wait_connected()
        for _ in range(10):
            EtcdStore(server_a, api).put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await proxy.set_mode("refuse")
        await harness.wait_votes("ams", "down down")
