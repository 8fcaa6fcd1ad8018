"""Writes finish before a leadership transfer, and leadership is confirmed before each write."""

from dataclasses import replace

import trio
import trio.testing

from dnslb.daemon.publish.zone_worker import (
    CANCEL_WAIT_S_MAX,
    WRITE_DRAIN_TIMEOUT_S,
    WriteDrainer,
    finish_writes,
)
from dnslb.model.dns.records import Plan
from tests.daemon.publish.zone_worker_harness import ZoneWorkerHarness, running_zone_worker
from tests.daemon.sample_data import lease, plan
from tests.doubles.zone_provider import ScriptedProvider

type Clock = trio.testing.MockClock
TOKEN = lease().token


def make_write_drain(harness: ZoneWorkerHarness, commit_delay_s: float = 0.0) -> WriteDrainer:
    async def wait_idle() -> None:
        await trio.sleep(commit_delay_s)

    return WriteDrainer(harness.gate, wait_idle)


async def test_handover_finishes_current_write_and_blocks_new_ones(
    autojump_clock: Clock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=1)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.testing.wait_all_tasks_blocked()
        drain = make_write_drain(harness, commit_delay_s=0.5)
        start_time = trio.current_time()
        await drain.quiesce(TOKEN)
        assert trio.current_time() - start_time == 1.5, "written, and what came of it stored"
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(5)
        assert len(harness.provider.sent_plans) == 1
        assert "handed over" in str(harness.write_results[-1])
        drain.resume(TOKEN)
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(5)
        assert len(harness.provider.sent_plans) == 2


async def test_handover_does_not_block_writes_under_another_token(autojump_clock: Clock) -> None:
    async with running_zone_worker() as harness:
        await make_write_drain(harness).quiesce(TOKEN)
        harness.gate.set_lease(lease(term=1))
        harness.worker.apply_plan_nowait(plan(term=1))
        await trio.sleep(1)
        assert len(harness.provider.sent_plans) == 1


async def test_a_write_that_takes_too_long_is_cut_off(autojump_clock: Clock) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=100)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.testing.wait_all_tasks_blocked()
        start_time = trio.current_time()
        await make_write_drain(harness, commit_delay_s=100).quiesce(TOKEN)
        assert harness.gate.in_flight_count == 0
        assert trio.current_time() - start_time < WRITE_DRAIN_TIMEOUT_S + 1
        assert harness.failure.kind == "unknown"
        assert await finish_writes(harness.gate)


async def shielded_write(harness: ZoneWorkerHarness, duration_s: float) -> None:
    """Start a write that ignores cancellation until its provider releases it."""
    with harness.gate.write_scope(TOKEN, 100), trio.CancelScope(shield=True):
        await trio.sleep(duration_s)


async def test_handover_returns_only_after_all_writes_have_ended(autojump_clock: Clock) -> None:
    async with running_zone_worker() as harness, trio.open_nursery() as nursery:
        nursery.start_soon(shielded_write, harness, 10)
        await trio.testing.wait_all_tasks_blocked()
        start_time = trio.current_time()
        await make_write_drain(harness).quiesce(TOKEN)
        assert harness.gate.in_flight_count == 0
        assert trio.current_time() - start_time == 10


async def test_shutdown_waits_briefly_for_aborted_write_and_reports_it(
    autojump_clock: Clock,
) -> None:
    for write_duration_s, unfinished_count in (
        (WRITE_DRAIN_TIMEOUT_S + CANCEL_WAIT_S_MAX / 2, 0),
        (WRITE_DRAIN_TIMEOUT_S + 5, 1),
    ):
        async with running_zone_worker() as harness, trio.open_nursery() as nursery:
            nursery.start_soon(shielded_write, harness, write_duration_s)
            await trio.testing.wait_all_tasks_blocked()
            assert not await finish_writes(harness.gate)
            assert harness.gate.in_flight_count == unfinished_count


async def test_no_write_begins_that_no_majority_has_confirmed(autojump_clock: Clock) -> None:
    async with running_zone_worker() as harness:
        refusals: list[str | None] = ["not sent: no majority", None]

        async def confirm_lease(plan: Plan) -> str | None:
            await trio.sleep(1)
            return refusals.pop(0)

        harness.worker._context = replace(harness.worker._context, confirm_lease=confirm_lease)
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(2)
        assert harness.provider.sent_plans == []
        assert (harness.failure.kind, harness.failure.sentence) == (
            "gated",
            "not sent: no majority",
        )
        harness.events.clear()
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(2)
        assert len(harness.provider.sent_plans) == 1


async def test_lease_lost_during_leadership_confirmation_is_detected(
    autojump_clock: Clock,
) -> None:
    async with running_zone_worker() as harness:

        async def confirm_lease(plan: Plan) -> str | None:
            await trio.lowlevel.checkpoint()
            harness.gate.set_lease(None)
            return None

        harness.worker._context = replace(harness.worker._context, confirm_lease=confirm_lease)
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(2)
        assert harness.failure.kind == "gated"
        assert harness.provider.sent_plans == []
