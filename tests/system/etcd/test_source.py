"""The etcd source against a real etcd, with both APIs: new, changed, missed and deleted keys."""

import time
from functools import partial

import pytest
import trio

from dnslb.sources.etcd import client
from tests.patience import WAIT_TIMEOUT_S
from tests.reasons import reason_texts
from tests.system.etcd.harness import (
    ADDR_A,
    ADDR_B,
    MONITORS,
    fast_retries,
    monitor_list,
    running_source,
)
from tests.system.servers.etcd import EtcdStore, StartEtcd, report_json_from_list

__all__ = ["fast_retries"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("fast_retries")]
parametrize_api_version = pytest.mark.parametrize("api", ["v2", "v3"])


@parametrize_api_version
async def test_existing_reports_are_marked_stored_and_updates_are_delivered(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    reported_at = time.time() - 7
    store.put_report("ams", {ADDR_A: True, ADDR_B: False}, age_s=7)
    async with running_source(server.url) as harness:
        await harness.wait_votes("ams", "up down")
        stored_report = harness.last_report("ams")
        assert stored_report is not None
        assert stored_report.stored
        assert stored_report.via == "etcd"
        assert stored_report.sent_wall is not None
        # A Time has whole seconds.
        assert stored_report.sent_wall == pytest.approx(reported_at, abs=1.5)
        assert reason_texts(stored_report.reasons) == {1: "dial tcp: connection refused"}
        await harness.wait_connected()
        assert harness.source.api == api
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        live_report = harness.last_report("ams")
        assert live_report is not None
        assert not live_report.stored
        assert harness.votes_text("fra") == "-"
        # A key that was never there has not been removed.
        assert harness.source.counters["removed"] == 0
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


@parametrize_api_version
async def test_rapid_updates_of_every_agent_are_delivered(start_etcd: StartEtcd, api: str) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        for is_up in (True, False, True):
            for agent in ("ams", "fra", "waw"):
                store.put_report(agent, {ADDR_A: is_up, ADDR_B: True})
            for agent in ("ams", "fra", "waw"):
                await harness.wait_votes(agent, f"{'up' if is_up else 'down'} up")
        assert not any(report.stored for report in harness.reports)


@parametrize_api_version
async def test_unchecked_slots_and_positions_are_honoured(start_etcd: StartEtcd, api: str) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(
        server.url, monitors=monitor_list(f"http://{ADDR_A}", f"tcp://{ADDR_A}")
    ) as harness:
        await harness.wait_connected()
        await harness.put_monitor_list()
        store.put_report("ams", {ADDR_A: None})
        await harness.wait_votes("ams", "unknown unknown")
        report = harness.last_report("ams")
        assert report is not None
        assert not report.complete
        store.put("ams", report_json_from_list([(ADDR_A, True), (ADDR_A, False)], at=time.time()))
        await harness.wait_until(lambda: harness.source.counters["reports"] == 2)
        # Who fetched which list cannot be known so soon: what contradicts itself is no vote.
        assert harness.votes_text("ams") == "unknown unknown"
        harness.source._monitor_list._unchanged_since_mono = trio.current_time() - 3600
        store.put("fra", report_json_from_list([(ADDR_A, True), (ADDR_A, False)], at=time.time()))
        await harness.wait_votes("fra", "up down")


@parametrize_api_version
async def test_malformed_report_raises_an_alert_and_affects_only_its_agent(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        bad_reports = ["", "null", "[]", "{", '{"Status":[],"Time":"x"}', '{"Status":[]}']
        bad_reports += ['{"Status":[{"IP":1}],"Time":1}', '{"Status":[],"Time":-1}', "\x7f" * 100]
        bad_reports += ['{"Status":[],"Time":1e300}', "[" * 100_000]
        for bad_report in bad_reports:
            old_malformed_count = harness.source.counters["malformed"]
            store.put("ams", bad_report)
            await harness.wait_until(
                partial(harness.counter_equals, "malformed", old_malformed_count + 1)
            )
            assert (
                "for agent ams is not a valid report"
                in harness.alert_texts_by_kind["etcd-malformed"]
            )
        store.put_report("fra", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("fra", "up up")
        assert harness.votes_text("ams") == "-"
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


async def test_oversized_report_affects_only_its_agent(
    start_etcd: StartEtcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The test uses v3, in which all keys share one watch."""
    monkeypatch.setattr(client, "BODY_BYTES_MAX", 500_000)
    server = start_etcd(v2=False)
    store, huge_value = EtcdStore(server, "v3"), "x" * 450_000
    store.put("ams", huge_value)
    store.put_report("fra", {ADDR_A: True, ADDR_B: False})
    async with running_source(server.url) as harness:
        # Found.
        await harness.wait_votes("fra", "up down")
        await harness.wait_connected()
        await harness.wait_until(
            lambda: "too large" in harness.alert_texts_by_kind.get("etcd-malformed", "")
        )
        assert (
            "for agent ams is not a valid report" in harness.alert_texts_by_kind["etcd-malformed"]
        )
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        # Seen to change.
        store.put("ams", huge_value)
        await harness.wait_until(
            lambda: "too large" in harness.alert_texts_by_kind.get("etcd-malformed", "")
        )
        store.put_report("fra", {ADDR_A: False, ADDR_B: False})
        await harness.wait_votes("fra", "down down")
        # Gone before it was looked at.
        store.put("waw", huge_value)
        store.delete("waw")
        store.put_report("fra", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("fra", "up up")
        store.put_report("ams", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("ams", "down up")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        # The list itself: it is another one than ours, and is replaced as such.
        store.put("monitors", huge_value)
        await harness.put_monitor_list()
        assert (store.get("monitors") or "").startswith('["http://')
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        assert harness.source.counters["connections"] == 1
        assert harness.source.counters["failures"] == 0


@parametrize_api_version
async def test_deleted_key_yields_no_vote_and_does_not_end_the_watch(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        store.delete("ams")
        await harness.wait_until(lambda: harness.source.counters["removed"] == 1)
        assert len(harness.reports) == 1
        store.put_report("ams", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("ams", "down up")


@parametrize_api_version
async def test_report_of_the_maximum_healthd_size_is_accepted(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    urls = [f"tcp://10.{i >> 16}.{(i >> 8) & 255}.{i & 255}:65535" for i in range(9000)]
    async with running_source(server.url, monitors=monitor_list(*urls)) as harness:
        await harness.wait_connected()
        store.put_report("ams", {url.removeprefix("tcp://"): True for url in urls})
        await harness.wait_until(lambda: harness.last_report("ams") is not None)
        report = harness.last_report("ams")
        assert report is not None
        assert report.votes.count(1) == 9000
        await harness.put_monitor_list()
        assert (store.get("monitors") or "").count("tcp://") == 9000


@parametrize_api_version
async def test_watched_agents_follow_configuration_changes(start_etcd: StartEtcd, api: str) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    store.put_report("new", {ADDR_A: True, ADDR_B: False})
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        harness.agents.set(("new", "ams"))
        await harness.wait_votes("new", "up down")
        store.put_report("waw", {ADDR_A: True, ADDR_B: False})
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        assert harness.votes_text("waw") == "-"


@pytest.mark.parametrize("signum", [9, 15])
@parametrize_api_version
async def test_missed_reports_are_read_after_an_etcd_restart(
    start_etcd: StartEtcd, api: str, signum: int
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await trio.to_thread.run_sync(server.stop, signum)
        await harness.wait_until(lambda: "etcd" in harness.alert_texts_by_kind)
        assert (
            f"cannot read reports from etcd ({server.url}: " in harness.alert_texts_by_kind["etcd"]
        )
        assert len(harness.reports) == 1
        await trio.to_thread.run_sync(server.start)
        store.put_report("fra", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("fra", "down up")
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: False})
        await harness.wait_votes("ams", "up down")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


@parametrize_api_version
async def test_source_resynchronizes_after_etcd_loses_its_data(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        await harness.put_monitor_list()
        for _ in range(20):
            store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await trio.to_thread.run_sync(server.wipe)
        await trio.to_thread.run_sync(server.start)
        store.put_report("ams", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("ams", "down up")
        with trio.fail_after(WAIT_TIMEOUT_S):
            await harness.source.wait_differs(MONITORS)
        await harness.put_monitor_list()
        assert store.get("monitors") == f'["http://{ADDR_A}","http://{ADDR_B}"]'
