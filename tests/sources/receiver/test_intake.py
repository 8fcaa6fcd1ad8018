"""The rate limit on one agent's posts: delays, coalescing and ordering."""

import json
from collections import Counter

import pytest
import trio
import trio.testing
from hypothesis import given, strategies as st
from trio.testing import MockClock

from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.sources.receiver.codec import WireMonitors
from dnslb.sources.receiver.receiver import (
    POSTS_BURST,
    POSTS_PER_S,
    WAITING_POSTS_MAX,
    AgentPostHandler,
    Post,
    PostRateExceeded,
    RequestRateLimiter,
)
from tests.fake_clock import FakeClock

TCP_MONITOR_A = Monitor("tcp", "10.0.0.1", 80)
TCP_MONITOR_B = Monitor("tcp", "10.0.0.2", 80)
WIRE_MONITORS = WireMonitors(MonitorList((TCP_MONITOR_A, TCP_MONITOR_B), (0, 1)))
BURST_SIZE = int(POSTS_BURST)


class IntakeHarness:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self.counts: Counter[str] = Counter()
        self.reports: list[Report] = []
        self.delivery_times: list[float] = []
        self.wire_monitors = WIRE_MONITORS
        self.trusts_position = True
        self.delivery_delay_s = 0.0
        self.handler = AgentPostHandler(
            "fra-1",
            self.deliver,
            self.clock,
            self.counts,
            lambda fetched_list: self.trusts_position,
        )

    async def deliver(self, report: Report) -> None:
        await trio.sleep(self.delivery_delay_s)
        self.reports.append(report)
        self.delivery_times.append(self.clock.now().mono)

    def make_post(self, *health_states: bool) -> Post:
        statuses = [
            {"IP": monitor.host, "Port": 80, "Healthy": is_up}
            for monitor, is_up in zip((TCP_MONITOR_A, TCP_MONITOR_B), health_states, strict=False)
        ]
        return Post(json.dumps(statuses).encode(), False, self.clock.now())

    async def submit(self, nursery: trio.Nursery, post: Post) -> None:
        await self.handler.handle_post(post, lambda: self.wire_monitors, nursery)


@pytest.fixture
def intake_harness() -> IntakeHarness:
    return IntakeHarness()


async def test_posts_within_rate_limit_are_delivered_immediately(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST_SIZE):
        await intake_harness.submit(nursery, intake_harness.make_post(True, True))
    assert len(intake_harness.reports) == BURST_SIZE
    assert intake_harness.delivery_times == [0.0] * BURST_SIZE


async def test_posts_above_rate_limit_are_coalesced_to_latest(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST_SIZE):
        await intake_harness.submit(nursery, intake_harness.make_post(True, True))
    async with trio.open_nursery() as sender_nursery:
        for is_healthy in (True, True, False):
            sender_nursery.start_soon(
                intake_harness.submit, nursery, intake_harness.make_post(is_healthy, True)
            )
            await trio.testing.wait_all_tasks_blocked()
        assert len(intake_harness.reports) == BURST_SIZE
    assert len(intake_harness.reports) == BURST_SIZE + 1
    assert intake_harness.reports[-1].votes == bytes([DOWN, UP])
    assert intake_harness.delivery_times[-1] == pytest.approx(1 / POSTS_PER_S)
    assert intake_harness.counts["coalesced"] == 2


async def test_a_post_that_waited_keeps_the_instant_of_its_arrival(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST_SIZE):
        await intake_harness.submit(nursery, intake_harness.make_post(True, True))
    await intake_harness.submit(nursery, intake_harness.make_post(True, False))
    assert intake_harness.reports[-1].arrived_mono == 0.0
    assert intake_harness.delivery_times[-1] > 0.0


async def test_latest_post_is_delivered_after_sender_disconnects(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST_SIZE):
        await intake_harness.submit(nursery, intake_harness.make_post(True, True))
    with trio.move_on_after(0.001):
        await intake_harness.submit(nursery, intake_harness.make_post(False, False))
    assert len(intake_harness.reports) == BURST_SIZE
    await trio.sleep(1)
    assert intake_harness.reports[-1].votes == bytes([DOWN, DOWN])


async def test_post_beyond_queue_limit_is_throttled_but_latest_is_kept(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST_SIZE):
        await intake_harness.submit(nursery, intake_harness.make_post(True, True))
    async with trio.open_nursery() as sender_nursery:
        for _ in range(WAITING_POSTS_MAX):
            sender_nursery.start_soon(
                intake_harness.submit, nursery, intake_harness.make_post(True, True)
            )
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(PostRateExceeded):
            await intake_harness.submit(nursery, intake_harness.make_post(False, True))
    assert intake_harness.reports[-1].votes == bytes([DOWN, UP])
    assert len(intake_harness.reports) == BURST_SIZE + 1


@pytest.mark.slow
async def test_sustained_flood_is_delivered_at_allowed_rate(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as flood_nursery:
        for index in range(1000):
            flood_nursery.start_soon(
                intake_harness.submit, nursery, intake_harness.make_post(index % 2 == 0, True)
            )
            await trio.sleep(0.004)
    assert (
        BURST_SIZE + 4 * POSTS_PER_S - 2
        <= len(intake_harness.reports)
        <= BURST_SIZE + 4 * POSTS_PER_S + 2
    )
    assert intake_harness.reports[-1].votes == bytes([DOWN, UP])
    arrival_times = [report.arrived_mono for report in intake_harness.reports]
    assert arrival_times == sorted(arrival_times)


async def test_a_newer_post_never_overtakes_an_older_one(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    intake_harness.delivery_delay_s = 0.5
    async with trio.open_nursery() as sender_nursery:
        for is_healthy in (True, False, True, False):
            sender_nursery.start_soon(
                intake_harness.submit, nursery, intake_harness.make_post(is_healthy, True)
            )
            await trio.testing.wait_all_tasks_blocked()
    assert [report.votes[0] for report in intake_harness.reports] == [UP, DOWN, UP, DOWN]


async def test_a_malformed_post_that_waited_is_refused_too(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST_SIZE):
        await intake_harness.submit(nursery, intake_harness.make_post(True, True))
    with pytest.raises(SourceError, match="truncated"):
        await intake_harness.submit(nursery, Post(b"[", False, intake_harness.clock.now()))
    await intake_harness.submit(nursery, intake_harness.make_post(False, True))
    assert intake_harness.reports[-1].votes == bytes([DOWN, UP])


async def test_unchanged_body_reuses_votes_with_new_timestamp(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    await intake_harness.submit(nursery, intake_harness.make_post(True, False))
    await trio.sleep(30)
    await intake_harness.submit(nursery, intake_harness.make_post(True, False))
    first_report, second_report = intake_harness.reports
    assert second_report.votes is first_report.votes
    assert second_report.reasons is first_report.reasons
    assert (first_report.arrived_mono, second_report.arrived_mono) == (0.0, 30.0)
    assert second_report.arrived_wall - first_report.arrived_wall == 30.0


async def test_unchanged_body_is_reinterpreted_when_monitor_list_changes(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    await intake_harness.submit(nursery, intake_harness.make_post(True, False))
    intake_harness.wire_monitors = WireMonitors(
        MonitorList((TCP_MONITOR_B, TCP_MONITOR_A, Monitor("tcp", "10.0.0.3", 80)), (0, 1, 2))
    )
    await intake_harness.submit(nursery, intake_harness.make_post(True, False))
    assert intake_harness.reports[-1].votes == bytes([DOWN, UP, UNKNOWN])
    assert intake_harness.reports[-1].monitors is intake_harness.wire_monitors.monitors


async def test_an_unchanged_body_is_read_again_when_its_order_is_no_longer_trusted(
    intake_harness: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    http_monitor = Monitor("http", "10.0.0.1", 80)
    intake_harness.wire_monitors = WireMonitors(MonitorList((TCP_MONITOR_A, http_monitor), (0, 1)))
    address_fields = {"IP": "10.0.0.1", "Port": 80}
    body = json.dumps(
        [{**address_fields, "Healthy": True}, {**address_fields, "Healthy": False}]
    ).encode()
    await intake_harness.submit(nursery, Post(body, False, intake_harness.clock.now()))
    intake_harness.trusts_position = False
    await intake_harness.submit(nursery, Post(body, False, intake_harness.clock.now()))
    assert [report.votes for report in intake_harness.reports] == [
        bytes([UP, DOWN]),
        bytes([UNKNOWN, UNKNOWN]),
    ]


@pytest.mark.slow
@given(st.lists(st.floats(0, 1), max_size=200))
def test_rate_limit_is_never_exceeded(gaps: list[float]) -> None:
    limiter, now, admitted_count = RequestRateLimiter(5.0, 10.0), 0.0, 0
    for gap_s in gaps:
        now += gap_s
        admitted_count += limiter.take(now)
        assert admitted_count <= 10.0 + 5.0 * now + 1e-6
