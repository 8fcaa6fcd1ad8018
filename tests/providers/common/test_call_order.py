"""A failover's provider calls go ahead of those of other jobs (`guard.md` 3.17)."""

import math

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from dnslb.model.dns.rate_limit import RateLimit
from dnslb.providers.autodns.rate_limit import AutoDnsRateLimiter, RequestPriority
from dnslb.providers.common.call_budget import CallBudget
from dnslb.providers.common.call_order import CURRENT_TURN, JobQueue, JobRank, Turn


@pytest.mark.parametrize("limiter_kind", ["hosted", "autodns"])
async def test_job_that_becomes_a_failover_overtakes_others_at_the_rate_limit(
    autojump_clock: MockClock, limiter_kind: str
) -> None:
    queue, call_order = JobQueue(), []
    budget, autodns_limiter = CallBudget("The service", RateLimit(1, 1.0)), AutoDnsRateLimiter(1.0)
    turns = [Turn(queue) for _ in range(6)]

    async def make_limited_call(index: int) -> None:
        CURRENT_TURN.set(turns[index])
        await trio.sleep(index / 100)
        async with queue.acquire_slot(turns[index]):
            if limiter_kind == "hosted":
                await budget.spend()
            else:
                with await autodns_limiter.acquire(RequestPriority.UNREAD) as permit:
                    assert permit.consume()
            call_order.append(index)

    async with trio.open_nursery() as nursery:
        for index in range(len(turns)):
            nursery.start_soon(make_limited_call, index)
        await trio.sleep(0.5)
        queue.rerank(turns[5], JobRank.FAILOVER)
    assert call_order[:2] == [0, 5]
    assert len(call_order) == len(turns)


async def test_expediting_all_zones_starts_no_more_than_the_limit() -> None:
    queue, started_turns = JobQueue(8), []
    turns = [Turn(queue) for _ in range(100)]

    async def run_job(turn: Turn) -> None:
        async with queue.acquire_slot(turn):
            started_turns.append(turn)
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        for turn in turns:
            nursery.start_soon(run_job, turn)
            await wait_all_tasks_blocked()
        for turn in turns:
            queue.rerank(turn, turn.rank.expedited())
        await wait_all_tasks_blocked()
        assert len(started_turns) == 8
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("concurrency", [1, math.inf], ids=["by the queue", "by AutoDNS's limiter"])
async def test_among_failovers_writes_go_before_reads_and_reads_before_claims(
    autojump_clock: MockClock, concurrency: float
) -> None:
    queue, limiter, call_order = JobQueue(concurrency), AutoDnsRateLimiter(1.0), []

    async def run_job(rank: JobRank) -> None:
        turn = Turn(queue)
        CURRENT_TURN.set(turn)
        queue.rerank(turn, rank.expedited())
        async with queue.acquire_slot(turn):
            with await limiter.acquire(RequestPriority.CHANGE) as permit:
                assert permit.consume()
            call_order.append(rank)

    async with trio.open_nursery() as nursery:
        for rank in (JobRank.FAILOVER, JobRank.CLAIM, JobRank.READ, JobRank.FAILOVER):
            nursery.start_soon(run_job, rank)
            await trio.sleep(0.01)
    assert call_order[1:] == [JobRank.FAILOVER, JobRank.READ, JobRank.CLAIM]


@pytest.mark.parametrize("cause", ["hosted", "autodns", "slow provider"])
async def test_jobs_count_as_rate_limited_only_if_a_limiter_delays_them(
    autojump_clock: MockClock, cause: str
) -> None:
    queue = JobQueue(2)
    budget, limiter = CallBudget("The service", RateLimit(1, 1.0)), AutoDnsRateLimiter(1.0)
    turns = [Turn(queue), Turn(queue)]

    async def keep_calling(turn: Turn) -> None:
        CURRENT_TURN.set(turn)
        async with queue.acquire_slot(turn):
            while True:
                if cause == "autodns":
                    with await limiter.acquire(RequestPriority.CHANGE) as permit:
                        assert permit.consume()
                else:
                    await budget.spend()
                await trio.sleep(3 if cause == "slow provider" else 0.1)

    async with trio.open_nursery() as nursery:
        for turn in turns:
            nursery.start_soon(keep_calling, turn)
        await trio.sleep(10.5)
        assert {queue.is_rate_limited(turn) for turn in turns} == {cause != "slow provider"}
        nursery.cancel_scope.cancel()
