"""Decoding of a report in etcd, its freshness on arrival, and when a key is read."""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report
from dnslb.net.tls import TlsFiles
from dnslb.net.watchable import Watchable
from dnslb.sources.etcd.client import EtcdHttp
from dnslb.sources.etcd.codec import KeyReading, KeyVersion
from dnslb.sources.etcd.source import (
    FRESH_VALUE_AGE_S_MAX,
    KEY_IDLE_S_MAX,
    WATCH_LAG_S_MAX,
    AgentKeyReader,
    EtcdSource,
    ReceivedValue,
)
from dnslb.sources.receiver.codec import WireMonitors
from tests.fake_clock import FakeClock
from tests.system.servers.etcd import report_json, report_json_from_list

ADDRESS_A, ADDRESS_B = "192.0.2.1:80", "192.0.2.2:80"
MONITOR_LIST = MonitorList(
    (Monitor.from_url(f"tcp://{ADDRESS_A}"), Monitor.from_url(f"tcp://{ADDRESS_B}")), (0, 1)
)
WIRE_MONITORS = WireMonitors(MONITOR_LIST)


class AgentKeyHarness:
    """One agent's key."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.counts: Counter[str] = Counter()
        self.reports: list[Report] = []
        self.errors: list[str | None] = []
        self.monitors_and_trust = (WIRE_MONITORS, True)
        self.key_reader = AgentKeyReader(
            "ams", self.counts, lambda: self.monitors_and_trust, self._record_error
        )

    def _record_error(self, agent: str, error: SourceError | None) -> None:
        self.errors.append(None if error is None else str(error))

    async def deliver(self, report: Report) -> None:
        self.reports.append(report)
        await trio.lowlevel.checkpoint()

    async def feed_value(
        self,
        report_text: str | None,
        etcd_index: int,
        *,
        was_stored: bool = False,
        age_s: float = 0.0,
    ) -> bool:
        version = KeyVersion(
            "ams", None if report_text is None else report_text.encode(), etcd_index
        )
        received_value = ReceivedValue(version, self.clock.now(), was_stored, age_s)
        return await self.key_reader.handle_value(self.deliver, received_value)

    def make_report_json(self, a_is_up: bool, b_is_up: bool) -> str:
        return report_json({ADDRESS_A: a_is_up, ADDRESS_B: b_is_up}, at=self.clock.now().wall)

    @property
    def votes(self) -> list[bytes]:
        return [report.votes for report in self.reports]


async def test_report_records_source_age_and_whether_it_was_stored(
    autojump_clock: MockClock,
) -> None:
    harness = AgentKeyHarness()
    assert await harness.feed_value(harness.make_report_json(True, False), 1, was_stored=True)
    await trio.sleep(1)
    assert await harness.feed_value(harness.make_report_json(True, False), 2, age_s=0.2)
    stored_report, live_report = harness.reports
    assert (stored_report.stored, stored_report.age_s, stored_report.via, stored_report.agent) == (
        True,
        0.0,
        "etcd",
        "ams",
    )
    assert (live_report.stored, live_report.age_s) == (False, 0.2)
    assert live_report.sent_wall == int(live_report.arrived_wall)
    assert live_report.votes == b"\x01\x02"
    # Equal votes are the same object: who compares has nothing to do.
    assert live_report.votes is stored_report.votes


async def test_unchanged_statuses_are_parsed_once_but_timestamp_is_updated(
    autojump_clock: MockClock,
) -> None:
    harness = AgentKeyHarness()
    for etcd_index in range(1, 4):
        await harness.feed_value(harness.make_report_json(True, False), etcd_index)
        await trio.sleep(10)
    assert harness.counts["unchanged"] == 2
    sent_times = [report.sent_wall for report in harness.reports]
    assert sent_times == [int(report.arrived_wall) for report in harness.reports]
    assert len(set(sent_times)) == 3


async def test_repeatedly_read_value_is_delivered_once() -> None:
    harness = AgentKeyHarness()
    assert not await harness.feed_value(None, 0)
    report_text = harness.make_report_json(True, False)
    assert [await harness.feed_value(report_text, 7) for _ in range(3)] == [True, False, False]
    # Another store may be as far as the last one was.
    assert await harness.feed_value(harness.make_report_json(False, False), 7)
    assert harness.votes == [b"\x01\x02", b"\x02\x02"]


async def test_value_is_reinterpreted_when_position_trust_changes(
    autojump_clock: MockClock,
) -> None:
    wire_monitors = WireMonitors(
        MonitorList(
            (Monitor.from_url(f"tcp://{ADDRESS_A}"), Monitor.from_url(f"http://{ADDRESS_A}")),
            (0, 1),
        )
    )
    harness = AgentKeyHarness()
    for etcd_index, is_trusted in enumerate((False, True, False)):
        harness.monitors_and_trust = (wire_monitors, is_trusted)
        await harness.feed_value(
            report_json_from_list(
                [(ADDRESS_A, True), (ADDRESS_A, False)], at=harness.clock.now().wall
            ),
            etcd_index,
        )
        await trio.sleep(1)
    assert harness.votes == [b"\x00\x00", b"\x01\x02", b"\x00\x00"]


async def test_value_is_reinterpreted_when_monitor_list_changes(autojump_clock: MockClock) -> None:
    harness = AgentKeyHarness()
    await harness.feed_value(harness.make_report_json(True, False), 1)
    harness.monitors_and_trust = (
        WireMonitors(MonitorList((Monitor.from_url(f"tcp://{ADDRESS_B}"),), (0,))),
        True,
    )
    await harness.feed_value(harness.make_report_json(True, False), 2)
    assert harness.votes == [b"\x01\x02", b"\x02"]


async def test_malformed_value_is_reported_and_next_valid_value_is_delivered() -> None:
    harness = AgentKeyHarness()
    await harness.feed_value("<html>", 1)
    await harness.feed_value(None, 0)
    assert harness.reports == []
    await harness.feed_value(harness.make_report_json(True, True), 3)
    assert harness.votes == [b"\x01\x01"]
    assert [error is None for error in harness.errors] == [False, True]
    assert harness.counts == {"malformed": 1, "removed": 1, "reports": 1}


# ------------------------------------------------------------------------- when a key is read


class FakeEtcdApi:
    """An etcd API in this process.

    ``delay_s`` delays each read and the start of each watch. With ``is_watch_muted``, it reports no
    changes.
    """

    name = "v2"

    def __init__(self, delay_s: float = 0.01) -> None:
        self.clock, self.delay_s, self.is_watch_muted, self.cluster = (
            FakeClock(),
            delay_s,
            False,
            "c",
        )
        self.etcd_index = 5
        self.read_counts: Counter[str] = Counter()
        self._versions_by_key: dict[str, KeyVersion] = {}
        self._change_event = trio.Event()

    def put_report(self, a_is_up: bool, b_is_up: bool) -> None:
        self._put(
            "ams",
            report_json(
                {ADDRESS_A: a_is_up, ADDRESS_B: b_is_up}, at=self.clock.now().wall
            ).encode(),
        )

    def _put(self, key: str, value: bytes) -> None:
        self.etcd_index += 1
        self._versions_by_key[key] = KeyVersion(key, value, self.etcd_index)
        self._change_event.set()
        self._change_event = trio.Event()

    def _get(self, key: str) -> KeyVersion:
        return self._versions_by_key.get(key, KeyVersion(key, None, 0))

    async def speaks(self, url: str, key: str) -> bool:
        await trio.lowlevel.checkpoint()
        return True

    async def read(self, url: str, key: str) -> KeyReading:
        self.read_counts[key] += 1
        reading = KeyReading(self._get(key), self.etcd_index, self.cluster)
        await trio.sleep(self.delay_s)
        return reading

    async def write(self, url: str, over: KeyVersion, value: bytes) -> int:
        await trio.lowlevel.checkpoint()
        self._put(over.key, value)
        return self.etcd_index

    async def watch(self, url: str, keys: Sequence[str]) -> None:
        await trio.sleep_forever()

    async def wait(self, url: str, key: str, index: int) -> KeyVersion | None:
        await trio.sleep(self.delay_s)
        start_index = self.etcd_index
        while self.is_watch_muted or self._get(key).index <= index:
            await self._change_event.wait()
        version = self._get(key)
        return version if version.index > start_index else None


class SourceHarness:
    """The source's reports for one agent while ``act`` runs, and until ``seconds`` have passed."""

    def __init__(self, api: FakeEtcdApi) -> None:
        self.reports: list[Report] = []
        self.start_mono = 0.0
        self.alerts = ActiveAlerts(float, lambda: None)
        self.source = EtcdSource(
            EtcdHttp(("http://127.0.0.1:1",), TlsFiles()),
            api="v2",
            poll_interval_s=10,
            agents=Watchable(("ams",)),
            clock=api.clock,
            alerts=self.alerts,
            jitter=lambda: 0.0,
        )
        self.source._v2_api = api  # type: ignore[assignment]

    async def run(self, act: Callable[[], Awaitable[None]], seconds: float = 100.0) -> None:
        async def deliver(report: Report) -> None:
            self.reports.append(report)
            await trio.lowlevel.checkpoint()

        # In a thread, for which the clock of a test does not wait.
        await self.source._monitor_list.set_desired(MONITOR_LIST)
        self.start_mono = trio.current_time()
        with trio.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.source.run, deliver, Watchable(MONITOR_LIST))
                nursery.start_soon(act)


async def test_watched_change_is_delivered_as_fresh_without_a_read(
    autojump_clock: MockClock,
) -> None:
    api = FakeEtcdApi()
    api.put_report(True, False)

    async def scenario() -> None:
        await trio.sleep(KEY_IDLE_S_MAX - 5)
        for b_is_up in (True, False):
            api.put_report(True, b_is_up)
            await trio.sleep(1)

    harness = SourceHarness(api)
    await harness.run(scenario, KEY_IDLE_S_MAX)
    stored_report, *live_reports = harness.reports
    assert stored_report.stored
    assert [(report.stored, report.age_s, report.votes) for report in live_reports] == [
        (False, 0.0, b"\x01\x01"),
        (False, 0.0, b"\x01\x02"),
    ]
    assert api.read_counts["ams"] == 1


@pytest.mark.parametrize("delay_s", [FRESH_VALUE_AGE_S_MAX / 10, FRESH_VALUE_AGE_S_MAX * 3])
async def test_change_before_watch_starts_is_read_and_aged_by_the_gap(
    autojump_clock: MockClock, delay_s: float
) -> None:
    api = FakeEtcdApi(delay_s)
    api.put_report(True, False)

    async def scenario() -> None:
        await trio.sleep(2.5 * delay_s)  # the list and it were read, and no watch is open yet
        api.put_report(False, False)

    harness = SourceHarness(api)
    await harness.run(scenario, 20)
    _, late_report = harness.reports
    assert late_report.votes == b"\x02\x02"
    if late_report.stored:
        assert delay_s > FRESH_VALUE_AGE_S_MAX
        assert late_report.age_s == 0.0
    else:
        assert delay_s < FRESH_VALUE_AGE_S_MAX
        assert late_report.age_s == pytest.approx(
            late_report.arrived_mono - harness.start_mono - delay_s
        )


async def test_watch_that_delivers_no_changes_raises_alert(
    autojump_clock: MockClock,
) -> None:
    api = FakeEtcdApi()
    api.is_watch_muted = True

    async def scenario() -> None:
        await trio.sleep(1)
        api.put_report(False, False)

    harness = SourceHarness(api)
    await harness.run(scenario, KEY_IDLE_S_MAX + 1)
    (report,) = harness.reports
    assert report.stored
    assert harness.source.counters["failures"] == 0
    harness = SourceHarness(api)
    await harness.run(scenario, KEY_IDLE_S_MAX + WATCH_LAG_S_MAX + 1)
    (alert,) = harness.alerts._alerts.values()
    assert "the watch did not report the change" in alert.sentence


async def test_address_serving_several_etcd_clusters_raises_alert(
    autojump_clock: MockClock,
) -> None:
    api = FakeEtcdApi()

    async def scenario() -> None:
        await trio.sleep(1)
        api.cluster = "d"

    harness = SourceHarness(api)
    await harness.run(scenario, 11)
    (alert,) = harness.alerts._alerts.values()
    assert "responses come from different etcd clusters" in alert.sentence


@pytest.mark.slow
async def test_rapid_changes_are_coalesced_and_latest_is_delivered(
    autojump_clock: MockClock,
) -> None:
    api = FakeEtcdApi(delay_s=0.0001)

    async def scenario() -> None:
        for i in range(1000):
            api.put_report(True, i % 2 == 0)
            await trio.sleep(0.001)

    harness = SourceHarness(api)
    await harness.run(scenario)
    assert harness.reports[-1].votes == b"\x01\x02"
    # Fifty at once, then twenty a second.
    assert 50 <= len(harness.reports) <= 75
