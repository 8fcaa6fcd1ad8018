"""The rate limit on one agent's posts: delays, coalescing and ordering."""

from __future__ import annotations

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
from dnslb.net.clock import FakeClock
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

TCP_A = Monitor("tcp", "10.0.0.1", 80)
TCP_B = Monitor("tcp", "10.0.0.2", 80)
WIRE_LIST = WireMonitors(MonitorList((TCP_A, TCP_B), (0, 1)))
BURST = int(POSTS_BURST)


class IntakeHarness:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self.counts: Counter[str] = Counter()
        self.reports: list[Report] = []
        self.delivery_times: list[float] = []
        self.wire_list = WIRE_LIST
        self.is_trusted = True
        self.delay_s = 0.0
        self.handler = AgentPostHandler(
            "fra-1", self.deliver, self.clock, self.counts, lambda fetched: self.is_trusted
        )

    async def deliver(self, report: Report) -> None:
        await trio.sleep(self.delay_s)
        self.reports.append(report)
        self.delivery_times.append(self.clock.now().mono)

    def post(self, *healthy: bool) -> Post:
        statuses = [
            {"IP": monitor.host, "Port": 80, "Healthy": is_up}
            for monitor, is_up in zip((TCP_A, TCP_B), healthy, strict=False)
        ]
        return Post(json.dumps(statuses).encode(), False, self.clock.now())

    async def submit(self, nursery: trio.Nursery, post: Post) -> None:
        await self.handler.handle_post(post, lambda: self.wire_list, nursery)


@pytest.fixture
def receiver() -> IntakeHarness:
    return IntakeHarness()


async def test_posts_within_rate_limit_are_delivered_immediately(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST):
        await receiver.submit(nursery, receiver.post(True, True))
    assert len(receiver.reports) == BURST
    assert receiver.delivery_times == [0.0] * BURST


async def test_posts_above_rate_limit_are_coalesced_to_latest(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST):
        await receiver.submit(nursery, receiver.post(True, True))
    async with trio.open_nursery() as senders:
        for healthy in (True, True, False):
            senders.start_soon(receiver.submit, nursery, receiver.post(healthy, True))
            await trio.testing.wait_all_tasks_blocked()
        assert len(receiver.reports) == BURST
    assert len(receiver.reports) == BURST + 1
    assert receiver.reports[-1].votes == bytes([DOWN, UP])
    assert receiver.delivery_times[-1] == pytest.approx(1 / POSTS_PER_S)
    assert receiver.counts["coalesced"] == 2


async def test_a_post_that_waited_keeps_the_instant_of_its_arrival(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST):
        await receiver.submit(nursery, receiver.post(True, True))
    await receiver.submit(nursery, receiver.post(True, False))
    assert receiver.reports[-1].arrived_mono == 0.0
    assert receiver.delivery_times[-1] > 0.0


async def test_latest_post_is_delivered_after_sender_disconnects(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST):
        await receiver.submit(nursery, receiver.post(True, True))
    with trio.move_on_after(0.001):
        await receiver.submit(nursery, receiver.post(False, False))
    assert len(receiver.reports) == BURST
    await trio.sleep(1)
    assert receiver.reports[-1].votes == bytes([DOWN, DOWN])


async def test_post_beyond_queue_limit_is_throttled_but_latest_is_kept(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST):
        await receiver.submit(nursery, receiver.post(True, True))
    async with trio.open_nursery() as senders:
        for _ in range(WAITING_POSTS_MAX):
            senders.start_soon(receiver.submit, nursery, receiver.post(True, True))
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(PostRateExceeded):
            await receiver.submit(nursery, receiver.post(False, True))
    assert receiver.reports[-1].votes == bytes([DOWN, UP])
    assert len(receiver.reports) == BURST + 1


async def test_sustained_flood_is_delivered_at_allowed_rate(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as flood:
        for n in range(1000):
            flood.start_soon(receiver.submit, nursery, receiver.post(n % 2 == 0, True))
            await trio.sleep(0.004)
    assert BURST + 4 * POSTS_PER_S - 2 <= len(receiver.reports) <= BURST + 4 * POSTS_PER_S + 2
    assert receiver.reports[-1].votes == bytes([DOWN, UP])
    arrivals = [report.arrived_mono for report in receiver.reports]
    assert arrivals == sorted(arrivals)


async def test_a_newer_post_never_overtakes_an_older_one(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    receiver.delay_s = 0.5
    async with trio.open_nursery() as senders:
        for healthy in (True, False, True, False):
            senders.start_soon(receiver.submit, nursery, receiver.post(healthy, True))
            await trio.testing.wait_all_tasks_blocked()
    assert [report.votes[0] for report in receiver.reports] == [UP, DOWN, UP, DOWN]


async def test_a_malformed_post_that_waited_is_refused_too(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    for _ in range(BURST):
        await receiver.submit(nursery, receiver.post(True, True))
    with pytest.raises(SourceError, match="truncated"):
        await receiver.submit(nursery, Post(b"[", False, receiver.clock.now()))
    await receiver.submit(nursery, receiver.post(False, True))
    assert receiver.reports[-1].votes == bytes([DOWN, UP])


async def test_unchanged_body_reuses_votes_with_new_timestamp(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    await receiver.submit(nursery, receiver.post(True, False))
    await trio.sleep(30)
    await receiver.submit(nursery, receiver.post(True, False))
    first_report, second_report = receiver.reports
    assert second_report.votes is first_report.votes
    assert second_report.reasons is first_report.reasons
    assert (first_report.arrived_mono, second_report.arrived_mono) == (0.0, 30.0)
    assert second_report.arrived_wall - first_report.arrived_wall == 30.0


async def test_unchanged_body_is_reinterpreted_when_monitor_list_changes(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    await receiver.submit(nursery, receiver.post(True, False))
    receiver.wire_list = WireMonitors(
        MonitorList((TCP_B, TCP_A, Monitor("tcp", "10.0.0.3", 80)), (0, 1, 2))
    )
    await receiver.submit(nursery, receiver.post(True, False))
    assert receiver.reports[-1].votes == bytes([DOWN, UP, UNKNOWN])
    assert receiver.reports[-1].monitors is receiver.wire_list.monitors


async def test_an_unchanged_body_is_read_again_when_its_order_is_no_longer_trusted(
    receiver: IntakeHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    http = Monitor("http", "10.0.0.1", 80)
    receiver.wire_list = WireMonitors(MonitorList((TCP_A, http), (0, 1)))
    entry = {"IP": "10.0.0.1", "Port": 80}
    body = json.dumps([{**entry, "Healthy": True}, {**entry, "Healthy": False}]).encode()
    await receiver.submit(nursery, Post(body, False, receiver.clock.now()))
    receiver.is_trusted = False
    await receiver.submit(nursery, Post(body, False, receiver.clock.now()))
    assert [report.votes for report in receiver.reports] == [
        bytes([UP, DOWN]),
        bytes([UNKNOWN, UNKNOWN]),
    ]


@given(st.lists(st.floats(0, 1), max_size=200))
def test_rate_limit_is_never_exceeded(gaps: list[float]) -> None:
    limiter, now, admitted_count = RequestRateLimiter(5.0, 10.0), 0.0, 0
    for gap in gaps:
        now += gap
        admitted_count += limiter.take(now)
        assert admitted_count <= 10.0 + 5.0 * now + 1e-6
