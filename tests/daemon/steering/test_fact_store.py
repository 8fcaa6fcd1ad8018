"""The TTLs of a steered name's earlier records are stored until they have expired."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.errors import CommandRefused
from dnslb.model.steering import SteeringWrite
from dnslb.verify.dns_query import Records
from tests.daemon.steering.watch_rig import (
    FRA,
    FRA_IP,
    NEW,
    TO_POOL,
    WWW,
    WatchRig,
    rig,
)

__all__ = ["rig"]

WRITE = SteeringWrite(WWW, (FRA, NEW), 100, (FRA_IP,))


async def test_replaced_record_outlasts_a_restart_even_without_a_table(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.watch.record_write(WRITE)
    await trio.sleep(10)
    await rig.watch.record_write(WRITE)
    until_wall = rig.clock.now().wall + WRITE.cached_s
    rig.restart()
    rig.watch.reconfigure([])
    await trio.sleep(WRITE.cached_s - 1)
    assert [record.until_wall for record in rig.watch.facts.get(WWW).replaced] == [until_wall]
    await trio.sleep(10)
    assert rig.store.state.steered_names == {}


@pytest.mark.slow
async def test_unreported_ttl_outlasts_a_restart(autojump_clock: MockClock, rig: WatchRig) -> None:
    await rig.serve(Records((FRA_IP,), 100), 60)
    assert rig.store.commit_count == 1
    rig.restart()
    await rig.serve(TO_POOL, 99)
    assert rig.watch.views[WWW].address_ttl == 100
    await rig.serve(TO_POOL)
    assert rig.watch.views[WWW].address_ttl == 0


async def test_reported_ttl_counts_from_when_the_last_server_stops_serving_it(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.watch.record_write(WRITE)
    await rig.serve(Records((FRA_IP,), 100), 90)
    last_served_wall = rig.clock.now().wall
    await rig.serve(TO_POOL)
    (record,) = rig.store.state.steered_names[WWW].replaced
    assert record.until_wall >= last_served_wall + 100
    assert rig.watch.views[WWW].address_ttl == 0


async def test_failed_save_is_reported_and_retried(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.store.is_full = True
    with pytest.raises(CommandRefused, match="the disk is full"):
        await rig.watch.record_write(WRITE)
    await trio.sleep(10)
    rig.watch.facts.use_stored(rig.store.state)
    rig.store.is_full = False
    await trio.sleep(10)
    assert rig.store.state.steered_names[WWW].replaced


async def test_only_the_leader_accepts_a_report(autojump_clock: MockClock, rig: WatchRig) -> None:
    rig.status.set(replace(rig.status.value, is_writer=False))
    with pytest.raises(CommandRefused, match="not the leader"):
        await rig.watch.record_write(WRITE)


async def test_nothing_is_stored_after_the_lease_is_lost(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.watch.record_write(WRITE)
    rig.status.set(replace(rig.status.value, is_writer=False))
    commit_count = rig.store.commit_count
    await trio.sleep(WRITE.cached_s + 10)
    assert rig.store.commit_count == commit_count
