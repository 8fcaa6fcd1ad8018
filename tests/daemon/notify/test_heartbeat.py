"""The heartbeat is sent once a minute while dnslb works, and stops when it does not."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.notify.delivery import DeliveryFailure
from dnslb.daemon.notify.heartbeat import (
    HEARTBEAT_INTERVAL_S,
    POLL_INTERVAL_S,
    HeartbeatSender,
    SendHeartbeatFn,
)
from dnslb.net.watchable import Watchable
from tests.daemon.sample_data import empty_status
from tests.fake_clock import FakeClock

HOUR_S = 3600.0


def config(url: str) -> NotifyConfig:
    return NotifyConfig(heartbeat=Secret(url))


class HeartbeatHarness:
    """An instance and the heartbeat service that it calls.

    ``is_responsive`` is whether the controller makes progress, and ``failure`` is the service's
    error.
    """

    def __init__(self) -> None:
        self.is_responsive = self.may_write = True
        self.is_stable = True
        self.has_undelivered_page = False
        self.failure: DeliveryFailure | None = None
        self.calls: list[tuple[str, float]] = []
        clock = FakeClock()
        self._status = Watchable(empty_status())
        self.alerts = ActiveAlerts(lambda: clock.now().wall, lambda: None)
        self.heartbeat = HeartbeatSender(
            config("https://a.example.org/1"),
            clock,
            self._status,
            may_write=lambda: self.may_write,
            is_stable=lambda: self.is_stable,
            has_undelivered_page=lambda: self.has_undelivered_page,
            request_status=self._republish_status,
            alerts=self.alerts,
            make_call=self._make_send_fn,
        )

    def _republish_status(self) -> None:
        if self.is_responsive:
            self._status.set(self._status.value)

    async def _make_send_fn(self, url: Secret) -> SendHeartbeatFn:
        async def send_heartbeat(now_wall: float) -> DeliveryFailure | None:
            await trio.lowlevel.checkpoint()
            self.calls.append((url.reveal(), trio.current_time()))
            return self.failure

        await trio.lowlevel.checkpoint()
        return send_heartbeat

    async def count_calls_during(self, seconds: float) -> int:
        """The calls within that time."""
        call_count = len(self.calls)
        await trio.sleep(seconds)
        return len(self.calls) - call_count

    @property
    def alert_texts(self) -> list[str]:
        return [alert.sentence for alert in self.alerts.merge_into(empty_status()).attention]


@asynccontextmanager
async def running_heartbeat() -> AsyncIterator[HeartbeatHarness]:
    harness = HeartbeatHarness()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.heartbeat.run)
        yield harness
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_heartbeat_is_sent_every_minute_only_by_working_leader(
    autojump_clock: MockClock,
) -> None:
    async with running_heartbeat() as harness:
        assert await harness.count_calls_during(2 * POLL_INTERVAL_S) == 1
        assert await harness.count_calls_during(HOUR_S) == 60
        harness.may_write = False  # another member leads, or none
        assert await harness.count_calls_during(HOUR_S) == 0
        harness.may_write = True
        assert await harness.count_calls_during(2 * POLL_INTERVAL_S) == 1
        harness.is_responsive = False
        assert await harness.count_calls_during(HOUR_S) == 0


async def test_no_heartbeat_is_sent_while_a_page_is_undelivered(
    autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with running_heartbeat() as harness:
        harness.has_undelivered_page = True
        assert await harness.count_calls_during(3 * HEARTBEAT_INTERVAL_S) == 0
        assert caplog.text.count("heartbeats are suspended") == 1
        harness.has_undelivered_page = False
        assert await harness.count_calls_during(2 * POLL_INTERVAL_S) == 1


async def test_no_heartbeat_is_sent_until_the_process_is_stable(autojump_clock: MockClock) -> None:
    async with running_heartbeat() as harness:
        harness.is_stable = False
        assert await harness.count_calls_during(HEARTBEAT_INTERVAL_S) == 0
        harness.is_stable = True
        assert await harness.count_calls_during(2 * POLL_INTERVAL_S) == 1


async def test_failed_heartbeat_is_retried_and_raises_alert(autojump_clock: MockClock) -> None:
    async with running_heartbeat() as harness:
        harness.failure = DeliveryFailure("returned HTTP 404 not found")
        call_count = await harness.count_calls_during(HEARTBEAT_INTERVAL_S)
        assert 3 <= call_count <= 5
        (message,) = harness.alert_texts
        assert message.endswith("the heartbeat at a.example.org returned HTTP 404 not found")
        harness.failure = None
        await trio.sleep(HEARTBEAT_INTERVAL_S + 1)
        assert harness.alert_texts == []
        harness.failure = DeliveryFailure("returned HTTP 429", 300.0)
        await trio.sleep(HEARTBEAT_INTERVAL_S + 1)
        assert await harness.count_calls_during(299 - HEARTBEAT_INTERVAL_S) == 0
        assert harness.alert_texts
        harness.may_write = False
        await trio.sleep(HEARTBEAT_INTERVAL_S - 2 * POLL_INTERVAL_S)
        assert harness.alert_texts
        await trio.sleep(4 * POLL_INTERVAL_S)
        assert harness.alert_texts == []


async def test_a_reload_calls_the_new_url_at_once(autojump_clock: MockClock) -> None:
    async with running_heartbeat() as harness:
        await trio.sleep(10)
        harness.heartbeat.reconfigure(config("https://a.example.org/2"))
        await trio.sleep(2 * POLL_INTERVAL_S)
        assert [url for url, _ in harness.calls] == [f"https://a.example.org/{n}" for n in (1, 2)]
        harness.heartbeat.reconfigure(None)
        assert await harness.count_calls_during(HOUR_S) == 0


async def test_internal_error_raises_alert_without_stopping_daemon(
    autojump_clock: MockClock,
) -> None:
    async with running_heartbeat() as harness:
        harness.failure = "no answer at all"  # type: ignore[assignment]
        await trio.sleep(HOUR_S)
        (message,) = harness.alert_texts
        assert "this is a bug in dnslb" in message
