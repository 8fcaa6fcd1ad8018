"""Which instance writes the monitor list, when, and how it handles another writer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.publish.monitor_list_writer import (
    CONFLICT_ALERT_KIND,
    CONFLICT_WINDOW_S,
    CONFLICT_WRITES_MIN,
    SEND_TIMEOUT_S,
    WRITE_FAILED_ALERT_KIND,
    MonitorListWorker,
)
from dnslb.daemon.publish.zone_worker import LEASE_MARGIN_S, WriteGate
from dnslb.decide.events_and_actions import PublishMonitorList
from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from tests.daemon.sample_data import lease
from tests.doubles.monitor_list import MemoryMonitorListStore
from tests.fake_clock import FakeClock


def monitor_list(*urls: str) -> MonitorList:
    return MonitorList(tuple(map(Monitor.from_url, urls)), tuple(range(len(urls))))


OUR_LIST = monitor_list("http://192.0.2.1:80")
NEWER_LIST = monitor_list("http://192.0.2.1:80", "tcp://192.0.2.2:80")
FOREIGN_LIST = monitor_list("tcp://203.0.113.9:22")


@dataclass
class ListWriterHarness:
    store: MemoryMonitorListStore
    gate: WriteGate
    clock: FakeClock
    alerts: ActiveAlerts
    worker: MonitorListWorker

    def submit_list(self, monitors: MonitorList = OUR_LIST, term: int | None = 0) -> None:
        token = None if term is None else lease(term).token
        self.worker.publish_nowait(PublishMonitorList(monitors, token))

    @property
    def alert_texts_by_kind(self) -> dict[str, str]:
        return {kind: alert.sentence for (kind, _), alert in self.alerts._alerts.items()}


@asynccontextmanager
async def running_list_writer(closed_reason: str | None = None) -> AsyncIterator[ListWriterHarness]:
    clock, store = FakeClock(), MemoryMonitorListStore()
    gate = WriteGate(clock, closed_reason=closed_reason)
    gate.set_lease(lease())
    alerts = ActiveAlerts(lambda: clock.now().wall, lambda: None)
    worker = MonitorListWorker(store, gate, clock, alerts, jitter=lambda: 0.5)
    worker.set_writer(True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(worker.run)
        yield ListWriterHarness(store, gate, clock, alerts, worker)
        nursery.cancel_scope.cancel()


async def test_lease_holder_writes_missing_monitor_list(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        await trio.sleep(60)
        assert harness.store.sent_lists == []
        harness.submit_list()
        await trio.sleep(1)
        assert harness.store.sent_lists == [OUR_LIST]


async def test_up_to_date_list_is_not_rewritten(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.store.stored_list.set(OUR_LIST)
        harness.submit_list()
        await trio.sleep(3600)
        assert harness.store.prepare_count == 0


async def test_overwritten_or_deleted_list_is_restored(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.submit_list()
        await trio.sleep(1)
        for stored_list in (FOREIGN_LIST, None):
            harness.store.stored_list.set(stored_list)
            await trio.sleep(1)
            assert harness.store.stored_list.value == OUR_LIST


async def test_a_reload_changes_the_list_at_once(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.submit_list()
        await trio.sleep(5)
        harness.submit_list(NEWER_LIST)
        await trio.sleep(0.1)
        assert harness.store.sent_lists == [OUR_LIST, NEWER_LIST]


async def test_nothing_is_written_without_the_lease_or_by_another_term(
    autojump_clock: MockClock,
) -> None:
    async with running_list_writer() as harness:
        harness.gate.set_lease(None)
        harness.submit_list()
        await trio.sleep(60)
        harness.gate.set_lease(lease(term=2))
        await trio.sleep(60)
        assert harness.store.sent_lists == []
        harness.submit_list(term=2)
        await trio.sleep(1)
        assert harness.store.sent_lists == [OUR_LIST]
        harness.submit_list(term=None)
        harness.store.stored_list.set(None)
        await trio.sleep(3600)
        assert harness.store.sent_lists == [OUR_LIST]


async def test_a_dry_run_writes_nothing(autojump_clock: MockClock) -> None:
    async with running_list_writer(closed_reason="dry run: nothing is written") as harness:
        harness.submit_list()
        await trio.sleep(60)
        assert harness.store.sent_lists == []


async def test_a_lease_that_ended_while_it_was_prepared_sends_nothing(
    autojump_clock: MockClock,
) -> None:
    async with running_list_writer() as harness:
        harness.store.prepare_delay_s = 5.0
        harness.gate.set_lease(lease(until_boot=harness.clock.now().boot + 5.0))
        harness.submit_list()
        await trio.sleep(60)
        assert harness.store.prepare_count == 1
        assert harness.store.started_send_count == 0


async def test_a_write_ends_with_the_lease(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.store.send_delay_s = 3.0
        harness.gate.set_lease(lease(until_boot=harness.clock.now().boot + 2.0))
        harness.submit_list()
        await trio.sleep(1)
        assert harness.gate.in_flight_count == 1
        await trio.sleep(1 - LEASE_MARGIN_S)
        assert harness.gate.in_flight_count == 0
        assert harness.store.sent_lists == []


async def test_a_write_that_hangs_is_given_up_and_tried_again(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.store.send_delay_s = 10_000
        harness.submit_list()
        await trio.sleep(SEND_TIMEOUT_S + 0.1)
        assert "interrupted" in harness.alert_texts_by_kind[WRITE_FAILED_ALERT_KIND]
        harness.store.send_delay_s = 0.0
        await trio.sleep(60)
        assert harness.store.sent_lists == [OUR_LIST]
        assert harness.alert_texts_by_kind == {}


async def test_write_failures_raise_alert_and_back_off(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.store.prepare_errors.extend(SourceError("etcd is away") for _ in range(20))
        harness.submit_list()
        await trio.sleep(10)
        assert (
            "agents keep their current list: etcd is away"
            in harness.alert_texts_by_kind[WRITE_FAILED_ALERT_KIND]
        )
        assert harness.store.prepare_count < 8
        harness.store.prepare_errors.clear()
        harness.store.stored_list.set(OUR_LIST)
        await trio.sleep(60)
        assert harness.alert_texts_by_kind == {}
        assert harness.store.sent_lists == []


@pytest.mark.slow
async def test_competing_writer_causes_backoff_and_alert(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.submit_list()
        for _ in range(1200):
            await trio.sleep(0.5)
            harness.store.stored_list.set(FOREIGN_LIST)
        assert len(harness.store.sent_lists) < 12
        assert (
            "another program keeps overwriting" in harness.alert_texts_by_kind[CONFLICT_ALERT_KIND]
        )
        await trio.sleep(1200)
        assert harness.alert_texts_by_kind == {}
        assert harness.store.stored_list.value == OUR_LIST


async def provoke_conflict(harness: ListWriterHarness) -> None:
    harness.submit_list()
    for _ in range(CONFLICT_WRITES_MIN):
        await trio.sleep(1)
        harness.store.stored_list.set(FOREIGN_LIST)
    await trio.sleep(1)
    assert list(harness.alert_texts_by_kind) == [CONFLICT_ALERT_KIND]


async def test_alerts_outlast_a_lapse_of_the_lease_but_not_a_handover(
    autojump_clock: MockClock,
) -> None:
    async with running_list_writer() as harness:
        await provoke_conflict(harness)
        harness.store.prepare_errors.extend(SourceError("etcd is away") for _ in range(20))
        harness.submit_list(NEWER_LIST)
        await trio.sleep(2)
        harness.gate.set_lease(None)
        await trio.sleep(10)
        harness.submit_list(term=None)
        await trio.sleep(10)
        assert set(harness.alert_texts_by_kind) == {CONFLICT_ALERT_KIND, WRITE_FAILED_ALERT_KIND}
        harness.worker.set_writer(False)
        assert harness.alert_texts_by_kind == {}


@pytest.mark.slow
@pytest.mark.parametrize("disturbance", ["reload", "lapse"])
async def test_backoff_from_a_competing_writer_outlasts(
    autojump_clock: MockClock, disturbance: str
) -> None:
    async with running_list_writer() as harness:
        for _ in range(300):
            if disturbance == "lapse":
                harness.submit_list(term=None)
                await trio.sleep(0.1)
            harness.submit_list(OUR_LIST)
            await trio.sleep(1)
            harness.store.stored_list.set(FOREIGN_LIST)
            await trio.sleep(1)
        assert len(harness.store.sent_lists) < 20
        assert list(harness.alert_texts_by_kind) == [CONFLICT_ALERT_KIND]


async def test_new_list_does_not_wait_for_a_running_backoff(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        await provoke_conflict(harness)
        harness.store.stored_list.set(FOREIGN_LIST)
        await trio.sleep(0.1)
        harness.submit_list(NEWER_LIST)
        await trio.sleep(0.1)
        assert harness.store.stored_list.value == NEWER_LIST
        assert list(harness.alert_texts_by_kind) == [CONFLICT_ALERT_KIND]


async def test_own_changes_are_not_delayed_and_do_not_prolong_the_conflict_alert(
    autojump_clock: MockClock,
) -> None:
    async with running_list_writer() as harness:
        await provoke_conflict(harness)
        for monitors in (NEWER_LIST, OUR_LIST) * 5:
            harness.submit_list(monitors)
            await trio.sleep(0.1)
            assert harness.store.stored_list.value == monitors
            await trio.sleep(CONFLICT_WINDOW_S / 10)
        assert harness.alert_texts_by_kind == {}


async def test_failure_alert_resolves_when_the_list_is_reverted(autojump_clock: MockClock) -> None:
    async with running_list_writer() as harness:
        harness.submit_list()
        await trio.sleep(1)
        harness.store.send_errors.extend(SourceError("etcd is full") for _ in range(20))
        harness.submit_list(NEWER_LIST)
        await trio.sleep(1)
        assert WRITE_FAILED_ALERT_KIND in harness.alert_texts_by_kind
        harness.submit_list()
        await trio.sleep(1)
        assert harness.alert_texts_by_kind == {}
