"""A cleared server returns to each website after its check, and the next drain waits for that."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.commands.clear_verdict import clear_evidence
from dnslb.daemon.commands.propagation.served import ALL_VERIFIED_TEXT
from dnslb.daemon.commands.unchecked.withheld_names import BATCH_S, RARE_INTERVAL_S
from dnslb.errors import CommandRefused
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import RRsetKey
from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, leader, site

pytestmark = pytest.mark.slow

LABELS = [f"s{number:02}" for number in range(30)]
LAST = LABELS[-1]
LAST_NAME = f"{LAST}.example.org"
CHECK_S = 2.0
ALL_CHECKED_S = 2 * CHECK_S * len(LABELS)


def websites(
    interval_s: float = 320.0, web2_priority: int = 0, **policy: Any
) -> list[LoadBalancer]:
    def website(label: str) -> LoadBalancer:
        lb = site(label, **policy)
        endpoints = (
            replace(
                endpoint,
                monitor=replace(endpoint.monitor, interval_s=interval_s, kind="paced-url"),
                priority=web2_priority if endpoint.address == WEB2 else 0,
            )
            for endpoint in lb.endpoints
        )
        return replace(lb, endpoints=tuple(endpoints))

    return [website(label) for label in LABELS]


@pytest.fixture(autouse=True)
def small_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clear_evidence, "SAMPLE_SIZE", 1)


@asynccontextmanager
async def drained_web1(**options: Any) -> AsyncIterator[DeployRig]:
    """Run a leader whose checks are so slow that a clear leaves most names unchecked."""
    async with leader(*websites(**options)) as rig:
        await rig.run("drain", "web1", wait=False, is_confirmed=True)
        rig.check_duration_s = CHECK_S
        yield rig


def labels_with(rig: DeployRig, address: str) -> list[str]:
    return [label for label in LABELS if address in rig.sim.dns(f"{label}.example.org")]


async def test_server_returns_to_the_checked_names_in_batches(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        reply = await rig.run("clear", "web1", wait=False)
        assert labels_with(rig, WEB1) == LABELS[:1]
        counts = set()
        for _ in range(round(ALL_CHECKED_S)):
            await trio.sleep(1)
            counts.add(len(labels_with(rig, WEB1)))
    assert "waiting for a new website check after the clear" in reply.sentences[-1]
    assert max(counts) == len(LABELS)
    assert 2 < len(counts) <= 2 + ALL_CHECKED_S / BATCH_S


@pytest.mark.parametrize("down_after_s", [0.0, 20.0])
async def test_broken_website_is_never_published_and_refuses_the_next_drain(
    autojump_clock: MockClock, down_after_s: float
) -> None:
    async def watch_dns() -> None:
        while True:
            assert rig.sim.dns(LAST_NAME) == (WEB2,)
            await rig.status.wait_changed(rig.status.revision)

    async with drained_web1(down_after_s=down_after_s) as rig, trio.open_nursery() as nursery:
        nursery.start_soon(watch_dns)
        rig.broken.add((LAST, WEB1))
        assert (await rig.run("clear", "web1", 10.0)).ok
        with pytest.raises(CommandRefused, match=f"leave {LAST_NAME} with no .*healthy"):
            await rig.run("drain", "web2", 600.0)
        assert labels_with(rig, WEB2) == LABELS
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("down_after_s", [0.0, 20.0])
@pytest.mark.parametrize("is_known", [False, True])
async def test_website_that_fails_everywhere_stops_no_deploy(
    autojump_clock: MockClock, down_after_s: float, is_known: bool
) -> None:
    async with drained_web1(down_after_s=down_after_s) as rig:
        rig.broken |= {(LAST, WEB1), (LAST, WEB2)}
        if is_known:
            await rig.fail(LAST)
            await trio.sleep(60)
        assert (await rig.run("clear", "web1", 10.0)).ok
        assert (await rig.run("drain", "web2", 600.0)).sentences[-1] == "web2: safe to stop"


async def test_website_in_maintenance_stops_no_deploy(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        assert (await rig.run("maintenance", LAST_NAME, wait=False, for_s=3600.0)).ok
        rig.broken |= {(LAST, WEB1), (LAST, WEB2)}
        assert (await rig.run("clear", "web1", 10.0)).ok
        assert (await rig.run("drain", "web2", 600.0)).sentences[-1] == "web2: safe to stop"


async def test_unchecked_server_replaces_one_that_fails(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        await rig.run("clear", "web1", wait=False)
        rig.rejecting.add((LAST, WEB1))
        rig.check_duration_s = 0.01
        await rig.fail(LAST, WEB2)
        assert rig.operations.unchecked.is_awaited(LAST_NAME, WEB1)
        assert rig.sim.dns(LAST_NAME) == (WEB1,)


@pytest.mark.parametrize("options", [{"wait": False}, {"is_confirmed": True}])
async def test_urgent_drain_applies_at_once(
    autojump_clock: MockClock, options: dict[str, bool]
) -> None:
    async with drained_web1() as rig:
        await rig.run("clear", "web1", wait=False)
        assert (await rig.run("drain", "web2", 10.0, **options)).ok
        assert (labels_with(rig, WEB1), labels_with(rig, WEB2)) == (LABELS, [])


async def test_delay_of_a_drain_leaves_time_for_the_ttl(autojump_clock: MockClock) -> None:
    async with drained_web1(ttl=80) as rig:
        await rig.run("clear", "web1", wait=False)
        assert (await rig.run("drain", "web2", 100.0)).ok


async def test_force_up_publishes_at_once(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        await rig.run("clear", "web1", wait=False)
        await rig.run("force-up", "web1", wait=False)
        assert labels_with(rig, WEB1) == LABELS


@pytest.mark.parametrize("options", [{"interval_s": RARE_INTERVAL_S}, {"min_published": 2}])
async def test_small_or_needed_server_returns_at_once(
    autojump_clock: MockClock, options: dict[str, Any]
) -> None:
    async with drained_web1(**options) as rig:
        await rig.run("clear", "web1", wait=False)
        assert labels_with(rig, WEB1) == LABELS


async def test_standby_serves_until_the_check_and_then_leaves_without_approval(
    autojump_clock: MockClock,
) -> None:
    async with drained_web1(web2_priority=1) as rig:
        await rig.run("clear", "web1", wait=False)
        assert rig.sim.dns(LAST_NAME) == (WEB2,)
        assert "is active" not in rig.status.value.loadbalancers[LAST_NAME].sentence
        await trio.sleep(ALL_CHECKED_S)
        assert (labels_with(rig, WEB1), labels_with(rig, WEB2)) == (LABELS, [])


async def test_wait_ends_when_the_name_servers_return_the_server_for_all_names(
    autojump_clock: MockClock,
) -> None:
    async with drained_web1() as rig:
        reply = await rig.run("clear", "web1", 600.0)
        assert labels_with(rig, WEB1) == LABELS
    assert reply.sentences[-1] == ALL_VERIFIED_TEXT


async def test_name_server_that_lags_behind_the_last_batch_stops_no_deploy(
    autojump_clock: MockClock,
) -> None:
    async with drained_web1() as rig:
        rig.stale_records[RRsetKey(LAST_NAME, "A")] = (WEB2,)
        reply = await rig.run("clear", "web1", ALL_CHECKED_S)
    assert reply.ok
    assert reply.sentences[-1].startswith("--timeout left no time to confirm the last changes")


async def test_next_leader_completes_the_return(autojump_clock: MockClock) -> None:
    async with drained_web1() as first:
        await first.run("clear", "web1", wait=False)
    async with leader(*websites(), after=first) as second:
        await trio.sleep(BATCH_S)
        assert labels_with(second, WEB1) == LABELS
        assert not second.operations.unchecked.withheld.pairs


async def test_clear_that_is_refused_withholds_nothing(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        with pytest.raises(CommandRefused):
            await rig.run(
                "clear", "web1", reason="another job", keep_others=True, requires_match=True
            )
        assert not rig.operations.unchecked.withheld.pairs
