"""A name's first outage pages after 30 s, and no restart or leader change renews that wait."""

import pytest
import trio

from dnslb.incidents.hold_down import SAMPLE_S
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.table_rows import OutageWait
from dnslb.model.state.tables import RowChange
from dnslb.net.clock import next_tick
from tests.daemon.notify.notifier_harness import (
    ALL_DOWN_KEY,
    FakeLocalStore,
    FakeStore,
    NotifierHarness,
    running_notifier,
)
from tests.fake_clock import FakeClock


async def wait_for_samples(count: int) -> None:
    for _ in range(count):
        await trio.sleep_until(next_tick(SAMPLE_S) + 0.01)


async def seconds_until_page(member: NotifierHarness, key=ALL_DOWN_KEY) -> int:
    member.fire(key)
    for second in range(60):
        if member.notifications:
            return second
        await wait_for_samples(1)
    pytest.fail("no page")


async def have_short_outage(member: NotifierHarness, seconds: int = 28) -> None:
    member.fire(ALL_DOWN_KEY)
    await wait_for_samples(seconds)
    member.alerts.clear(*ALL_DOWN_KEY)
    await wait_for_samples(70)
    assert member.notifications == []


@pytest.mark.parametrize(
    ("earlier_outage_s", "key", "wait_s"),
    [
        (28, ALL_DOWN_KEY, 10),
        (8, ALL_DOWN_KEY, 30),
        (28, ("all-down", "api"), 30),
        (28, ("family-down", "www"), 30),
        (28, ("failover-blocked", "www"), 10),
    ],
)
async def test_each_name_and_kind_of_outage_waits_once(
    autojump_clock, earlier_outage_s, key, wait_s
):
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        await have_short_outage(member, earlier_outage_s)
        assert await seconds_until_page(member, key) == wait_s


async def test_follower_remembers_an_outage_when_it_becomes_leader(autojump_clock):
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=False) as member:
        await have_short_outage(member)
        member.is_leader = True
        assert await seconds_until_page(member) == 10


async def test_new_leader_continues_a_running_wait(autojump_clock):
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=False) as member:
        member.fire(ALL_DOWN_KEY)
        await wait_for_samples(15)
        member.is_leader = True
        assert await seconds_until_page(member) == 15


@pytest.mark.parametrize(("downtime_h", "wait_s"), [(0, 10), (5.9, 10), (6, 30)])
async def test_outage_is_remembered_for_six_hours_even_after_a_crash(
    autojump_clock, downtime_h, wait_s
):
    local_store = FakeLocalStore()
    async with running_notifier(FakeStore(), local_store) as member:
        await have_short_outage(member)
    await trio.sleep(downtime_h * 3600)
    async with running_notifier(FakeStore(), local_store) as member:
        assert await seconds_until_page(member) == wait_s


@pytest.mark.parametrize(("uptime_s", "is_clean_stop"), [(7, True), (14, True), (14, False)])
async def test_restarts_continue_a_running_wait(autojump_clock, uptime_s, is_clean_stop):
    local_store = FakeLocalStore()
    for _ in range(14 // uptime_s):
        async with running_notifier(FakeStore(), local_store) as member:
            member.fire(ALL_DOWN_KEY)
            await wait_for_samples(uptime_s)
            if is_clean_stop:
                member.notifier.stop()
                await member.notifier.store_hold_downs()
            assert member.notifications == []
    async with running_notifier(FakeStore(), local_store) as member:
        assert await seconds_until_page(member) == 16


async def test_clock_that_was_set_back_does_not_extend_a_stored_wait(autojump_clock):
    local_store = FakeLocalStore()
    rows = {"all-down www": OutageWait(FakeClock().now().wall + 3600)}
    await local_store.propose((RowChange(NotifierState(outage_waits=rows)),))
    async with running_notifier(FakeStore(), local_store) as member:
        assert await seconds_until_page(member) == 10
