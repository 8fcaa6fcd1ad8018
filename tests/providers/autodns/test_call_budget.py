"""The call budget on a mock clock: it keeps the rate, starves no caller and loses no slot."""

import itertools
import random

import pytest
import trio
from trio.testing import MockClock

from dnslb.providers.autodns.rate_limit import PERMIT_TTL_S, AutoDnsRateLimiter, RequestPriority


@pytest.fixture
def rate_limiter() -> AutoDnsRateLimiter:
    return AutoDnsRateLimiter()


async def time_of_permit_use(
    limiter: AutoDnsRateLimiter, priority: RequestPriority = RequestPriority.ROUTINE
) -> float:
    with await limiter.acquire(priority) as permit:
        assert permit.consume()
    return trio.current_time()


async def test_budget_starts_empty(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    await trio.sleep(5)
    assert [await time_of_permit_use(rate_limiter) for _ in range(3)] == pytest.approx(
        [5.4, 5.8, 6.2]
    )


async def test_idle_budget_accumulates_at_most_one_call(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    await time_of_permit_use(rate_limiter)
    await trio.sleep(60)
    assert [await time_of_permit_use(rate_limiter) for _ in range(2)] == pytest.approx([60.4, 60.8])


@pytest.mark.slow
async def test_concurrent_callers_never_exceed_three_calls_per_second(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    rng, call_times = random.Random(7), []

    async def make_call() -> None:
        await trio.sleep(rng.random() * 20)
        with await rate_limiter.acquire(rng.choice(list(RequestPriority))) as permit:
            await trio.sleep(rng.choice([0, 0, 0.1, 0.5]))
            if rng.random() < 0.8 and permit.consume():
                call_times.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(make_call)
    assert len(call_times) > 60
    gaps_s = [next_time - prev_time for prev_time, next_time in itertools.pairwise(call_times)]
    assert min(gaps_s) >= 0.4 - 1e-9


async def test_permits_are_granted_in_order_of_urgency(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    grant_order: list[RequestPriority] = []

    async def make_call(priority: RequestPriority) -> None:
        await time_of_permit_use(rate_limiter, priority)
        grant_order.append(priority)

    async with trio.open_nursery() as nursery:
        for priority in (RequestPriority.ROUTINE, RequestPriority.CHANGE, RequestPriority.FINISH):
            nursery.start_soon(make_call, priority)
    assert grant_order == [RequestPriority.FINISH, RequestPriority.CHANGE, RequestPriority.ROUTINE]


async def test_routine_calls_are_not_starved_by_changes(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    async def request_changes_forever() -> None:
        while True:
            async with trio.open_nursery() as nursery:
                for _ in range(4):
                    nursery.start_soon(time_of_permit_use, rate_limiter, RequestPriority.CHANGE)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(request_changes_forever)
        await trio.sleep(1)
        assert 10 < await time_of_permit_use(rate_limiter) < 14
        nursery.cancel_scope.cancel()


async def test_outstanding_permit_blocks_other_callers(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    permit = await rate_limiter.acquire(RequestPriority.CHANGE)
    call_times: list[float] = []

    async def make_other_call() -> None:
        call_times.append(await time_of_permit_use(rate_limiter))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(make_other_call)
        await trio.sleep(1)
        assert permit.consume()
        await trio.sleep(0.7)
        permit.release()
    assert call_times == pytest.approx([0.4 + 1 + 0.7 + 0.4])


async def test_unused_permit_is_returned_immediately(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    with await rate_limiter.acquire(RequestPriority.CHANGE):
        pass
    assert await time_of_permit_use(rate_limiter) == pytest.approx(0.4)


async def test_permit_can_be_used_only_once(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    permit = await rate_limiter.acquire(RequestPriority.CHANGE)
    assert permit.consume()
    assert not permit.consume()
    permit.release()
    assert await time_of_permit_use(rate_limiter) == pytest.approx(0.8)


async def test_abandoned_permit_expires(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    abandoned_permit = await rate_limiter.acquire(RequestPriority.CHANGE)
    assert await time_of_permit_use(rate_limiter) == pytest.approx(0.4 + PERMIT_TTL_S)
    assert not abandoned_permit.consume()


async def test_expired_permit_is_unusable_even_without_waiters(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    abandoned_permit = await rate_limiter.acquire(RequestPriority.CHANGE)
    await trio.sleep(PERMIT_TTL_S)
    assert not abandoned_permit.consume()


async def test_cancelled_waiter_consumes_no_budget(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    with trio.move_on_after(0.3):
        await rate_limiter.acquire(RequestPriority.FINISH)
    assert await time_of_permit_use(rate_limiter) == pytest.approx(0.4)


async def test_next_waiter_is_woken_when_the_first_is_cancelled(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    async def wait_until_cancelled() -> None:
        with trio.move_on_after(0.1):
            await rate_limiter.acquire(RequestPriority.FINISH)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait_until_cancelled)
        await trio.testing.wait_all_tasks_blocked()
        assert await time_of_permit_use(rate_limiter) == pytest.approx(0.4)


async def test_hold_delays_even_the_most_urgent_call(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    await time_of_permit_use(rate_limiter)
    rate_limiter.pause_for(6)
    assert await time_of_permit_use(rate_limiter, RequestPriority.FINISH) == pytest.approx(6.4)


async def test_hold_applies_before_the_first_call(
    rate_limiter: AutoDnsRateLimiter, autojump_clock: MockClock
) -> None:
    rate_limiter.pause_for(6)
    assert await time_of_permit_use(rate_limiter) == pytest.approx(6)


@pytest.mark.parametrize("rate", [0, -1])
def test_non_positive_rate_is_rejected(rate: float) -> None:
    with pytest.raises(ValueError, match="above 0"):
        AutoDnsRateLimiter(rate)
