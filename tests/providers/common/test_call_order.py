"""A failover's provider calls go ahead of those of other jobs (`safety.md` 3.17)."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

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
