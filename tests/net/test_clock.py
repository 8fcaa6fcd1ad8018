"""The three clocks in a timestamp, wall clock jumps, and event loop stalls."""

import math
import time
from itertools import pairwise

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from dnslb.model.current_time import Now
from dnslb.net.clock import (
    Clock,
    CpuWaitMeter,
    StallDetector,
    boot_s,
    mono_s,
    next_tick,
    wall_jump_s,
)
from tests.fake_clock import FakeClock
from tests.patience import WAIT_TIMEOUT_S


async def test_monotonic_time_follows_trio_clock(autojump_clock: MockClock) -> None:
    clock = Clock()
    start_time = clock.now()
    await trio.sleep(1000)
    assert clock.now().mono == start_time.mono + 1000 == mono_s()


async def test_boot_and_wall_time_come_from_system_clocks() -> None:
    lower_bounds, now, upper_bounds = (
        (boot_s(), time.time()),
        Clock().now(),
        (boot_s(), time.time()),
    )
    assert lower_bounds[0] <= now.boot <= upper_bounds[0]
    assert lower_bounds[1] <= now.wall <= upper_bounds[1]


def test_boot_time_includes_system_suspend(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Rule 1.1 of `leadership.md`."""
    monkeypatch.setattr(time, "clock_gettime", float)
    assert boot_s() == time.CLOCK_BOOTTIME


def test_boot_time_falls_back_to_monotonic_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    start_mono = time.monotonic()
    assert start_mono <= boot_s() <= time.monotonic()


async def test_fake_clock_simulates_sleep_wall_jump_and_suspend(autojump_clock: MockClock) -> None:
    clock = FakeClock(boot_at=100, wall_at=5000)
    assert clock.now() == Now(mono=0, boot=100, wall=5000)
    await trio.sleep(2)
    clock.jump_wall(-30)
    clock.suspend(7)
    assert clock.now() == Now(mono=2, boot=109, wall=4979)
    with pytest.raises(ValueError, match="cannot sleep"):
        clock.suspend(-1)


async def test_wall_clock_jump_is_distinguished_from_suspend(autojump_clock: MockClock) -> None:
    clock = FakeClock()
    start_time = clock.now()
    await trio.sleep(10)
    clock.suspend(3600)
    assert wall_jump_s(start_time, clock.now()) == 0
    clock.jump_wall(-30)
    assert wall_jump_s(start_time, clock.now()) == -30


async def test_periodic_tasks_share_their_ticks(autojump_clock: MockClock) -> None:
    ticks_by_schedule: dict[tuple[float, float], list[float]] = {
        (0.1, 1): [],
        (0.7, 1): [],
        (0.4, 5): [],
    }

    async def record_ticks(start_s: float, period_s: float) -> None:
        await trio.sleep(start_s)
        while mono_s() < 20:
            await trio.sleep_until(next_tick(period_s))
            ticks_by_schedule[start_s, period_s].append(mono_s())

    async with trio.open_nursery() as nursery:
        for schedule in ticks_by_schedule:
            nursery.start_soon(record_ticks, *schedule)
    early_ticks, late_ticks, slow_ticks = ticks_by_schedule.values()
    assert early_ticks == late_ticks
    assert slow_ticks == early_ticks[4::5]
    assert all(1 < b - a < 1.005 for a, b in pairwise(early_ticks))


@pytest.mark.slow
async def test_next_tick_is_always_in_the_future(autojump_clock: MockClock) -> None:
    for _ in range(1000):
        await trio.sleep_until(next_tick(0.1))
    assert mono_s() == pytest.approx(100, rel=0.005)


async def simulate_loop_waits(*waits: tuple[float, float, float]) -> list[float]:
    """Return the stalls that are reported for one wait of the event loop.

    The wait starts at one instant of the machine's clock, has a timeout, and ends at another
    instant.
    """
    stalls: list[float] = []
    now_s = 0.0
    detector = StallDetector(
        stalls.append, stall_threshold_s=0.1, period_s=60, read_clock_s=lambda: now_s
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(detector.run)
        await wait_all_tasks_blocked()
        trio.lowlevel.remove_instrument(detector)
        detector.before_io_wait(math.inf)
        for start_s, timeout_s, end_s in waits:
            now_s = start_s
            detector.before_io_wait(timeout_s)
            now_s = end_s
            detector.after_io_wait(timeout_s)
            await wait_all_tasks_blocked()
        trio.lowlevel.add_instrument(detector)
        nursery.cancel_scope.cancel()
    return stalls


async def test_each_event_loop_stall_is_reported_once(autojump_clock: MockClock) -> None:
    assert (
        await simulate_loop_waits((0.0, 0.025, 0.025), (0.085, 0.01, 0.155), (0.2, math.inf, 99.0))
        == []
    )
    # A task that took too long; a wait that ended late.
    assert await simulate_loop_waits((0.0, 1.0, 0.5), (0.75, 0.0, 0.75)) == [pytest.approx(0.25)]
    assert await simulate_loop_waits((0.0, 1.0, 0.5), (0.5, 0.2, 0.9)) == [pytest.approx(0.2)]
    # Each is reported once.
    late_waits = (0.0, 0.1, 0.3), (0.3, 0.1, 0.4), (0.6, 0.1, 0.7)
    assert await simulate_loop_waits(*late_waits) == [pytest.approx(0.2), pytest.approx(0.2)]


async def test_blocked_event_loop_is_reported_as_stall() -> None:
    stalls: list[float] = []

    def on_stall(stall_s: float) -> None:
        stalls.append(stall_s)
        nursery.cancel_scope.cancel()

    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(StallDetector(on_stall, stall_threshold_s=0.02, period_s=0.01).run)
            await wait_all_tasks_blocked()
            time.sleep(0.05)  # noqa: ASYNC251 - this very thing
    assert stalls[0] > 0.045


def test_stall_watch_rejects_zero_limit() -> None:
    with pytest.raises(ValueError, match="above 0"):
        StallDetector(print, stall_threshold_s=0)


class CpuClock(Clock):
    used_s = 0.0

    def cpu_s(self) -> float:
        return self.used_s


async def test_only_time_in_tasks_without_a_cpu_is_a_cpu_wait(autojump_clock: MockClock) -> None:
    clock = CpuClock()
    waits: list[float] = []

    async def work(duration_s: float, cpu_s: float) -> None:
        await trio.sleep(3)
        autojump_clock.jump(duration_s)
        clock.used_s += cpu_s
        await trio.lowlevel.checkpoint()

    meter = CpuWaitMeter(clock, waits.append)
    meter.open()
    await work(0.1, cpu_s=0.005)
    await work(0.5, cpu_s=0.5)
    meter.close()
    await work(0.2, cpu_s=0.0)
    meter.open()
    await work(0.3, cpu_s=0.1)
    meter.close()
    assert waits == pytest.approx([0.095, 0.2])


class LoopRecorder(trio.abc.Instrument):
    """The longest wait of the event loop, and how often a task of `StallDetector` had a turn."""

    def __init__(self) -> None:
        self.longest_wait_s = 0.0
        self.task_step_count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.longest_wait_s = max(self.longest_wait_s, timeout)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.task_step_count += "StallDetector" in task.name


async def test_stall_watch_wakes_idle_event_loop_periodically() -> None:
    recorder = LoopRecorder()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(StallDetector(print, period_s=0.01).run)
        await wait_all_tasks_blocked()
        trio.lowlevel.add_instrument(recorder)
        await trio.sleep(0.1)
        trio.lowlevel.remove_instrument(recorder)
        nursery.cancel_scope.cancel()
    assert 0 < recorder.longest_wait_s <= 0.01


async def test_stall_watch_task_is_not_scheduled_while_loop_is_active(
    autojump_clock: MockClock,
) -> None:
    recorder = LoopRecorder()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(StallDetector(print, stall_threshold_s=60, period_s=0.05).run)
        await wait_all_tasks_blocked()
        trio.lowlevel.add_instrument(recorder)
        for _ in range(100):
            await trio.sleep(0.04)
        trio.lowlevel.remove_instrument(recorder)
        nursery.cancel_scope.cancel()
    assert recorder.task_step_count == 0


async def test_stall_watch_does_not_block_mock_clock_autojump(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(StallDetector(print).run)
        started_at = trio.current_time()
        with trio.move_on_after(100):
            await trio.sleep(60)
        assert trio.current_time() - started_at == pytest.approx(60)
        nursery.cancel_scope.cancel()
