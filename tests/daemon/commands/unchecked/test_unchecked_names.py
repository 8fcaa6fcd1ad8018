"""The names that a clear leaves unchecked are checked later, and the next drain waits for them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.commands.clear_verdict import clear_evidence
from dnslb.daemon.commands.unchecked.backlog import PATIENCE_S
from dnslb.daemon.commands.unchecked.name_ranges import is_in_ranges
from dnslb.daemon.commands.unchecked.unchecked_names import RETRY_S, SAVE_INTERVAL_S
from dnslb.errors import CommandRefused
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import RRsetKey
from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, leader, site

pytestmark = pytest.mark.slow

LABELS = [f"s{number:02}" for number in range(30)]
LAST = LABELS[-1]
CHECK_S = 2.0


def website(label: str, *addresses: str) -> LoadBalancer:
    lb = site(label, *addresses)
    endpoints = (replace(e, monitor=replace(e.monitor, interval_s=600.0)) for e in lb.endpoints)
    return replace(lb, endpoints=tuple(endpoints))


WEBSITES = [website(label) for label in LABELS]


@pytest.fixture(autouse=True)
def small_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clear_evidence, "SAMPLE_SIZE", 1)


@asynccontextmanager
async def drained_web1() -> AsyncIterator[DeployRig]:
    """Run a leader whose checks are so slow that a clear leaves most names unchecked."""
    async with leader(*WEBSITES) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.check_duration_s = CHECK_S
        yield rig


def stored_labels(rig: DeployRig) -> list[str]:
    row = rig.sim.state.unchecked_names.get(WEB1)
    return [label for label in LABELS if row and is_in_ranges(f"{label}.example.org", row.ranges)]


def requested_labels(rig: DeployRig) -> list[str]:
    return [*dict.fromkeys(monitor.path[1:] for monitor in rig.requested if monitor.host == WEB1)]


@pytest.mark.parametrize("wait", [False, True])
async def test_earlier_drain_is_safe_only_after_the_unchecked_names(
    autojump_clock: MockClock, wait: bool
) -> None:
    async def drain() -> None:
        reply = await rig.run("drain", "web2", 600.0)
        assert reply.sentences[-1] == "web2: safe to stop"
        assert requested_labels(rig)[-1] == LAST

    async with drained_web1() as rig:
        assert (await rig.run("clear", "web1", 10.0, wait=wait)).ok
        assert LAST in stored_labels(rig)
        assert (await rig.run("drain", "web2", wait=False)).ok
        async with trio.open_nursery() as nursery:
            nursery.start_soon(drain)
            await trio.sleep(20)
            assert rig.sim.dns(f"{LAST}.example.org") == (WEB1,)
            earlier = await rig.advice(WEB2)
            await trio.sleep(10)
            later = await rig.advice(WEB2)
        await trio.sleep(1)
        assert not rig.sim.state.unchecked_names
    counts = [int(text.removeprefix("do not stop yet: ").split()[0]) for text in (earlier, later)]
    assert counts[0] > counts[1] > 0
    assert later.endswith(" names still to check on web1")


@pytest.mark.parametrize("label", [LABELS[15], LAST])
async def test_drain_fails_once_a_website_works_only_on_the_drained_server(
    autojump_clock: MockClock, label: str
) -> None:
    async with drained_web1() as rig:
        rig.broken.add((label, WEB1))
        assert (await rig.run("clear", "web1", 10.0)).ok
        assert (await rig.run("drain", "web2", wait=False)).ok
        reply = await rig.run("drain", "web2", 600.0)
        assert not reply.ok
        assert f"needed to end the outage of {label}.example.org" in reply.sentences[1]
        assert (await rig.advice(WEB2)).startswith("do not stop: it is needed")
        is_early = rig.operations.unchecked.is_awaited(f"{LAST}.example.org", WEB1)
    assert is_early == (label != LAST)


async def test_website_that_fails_everywhere_stops_nothing(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        rig.broken |= {(LAST, WEB1), (LAST, WEB2)}
        assert (await rig.run("clear", "web1", 10.0)).ok
        assert (await rig.run("drain", "web2", 600.0)).sentences[-1] == "web2: safe to stop"


async def test_drain_that_times_out_reports_the_progress(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        await rig.run("clear", "web1", wait=False)
        reply = await rig.run("drain", "web2", 20.0)
    assert not reply.ok
    assert reply.sentences[0].startswith("do not stop web2 yet: ")
    assert "names still to check on web1 after 20 s" in reply.sentences[0]


@pytest.mark.parametrize(("server", "is_confirmed"), [("web1", False), ("web2", True)])
async def test_drain_of_the_same_server_or_with_yes_does_not_wait(
    autojump_clock: MockClock, server: str, is_confirmed: bool
) -> None:
    async with drained_web1() as rig:
        await rig.run("clear", "web1", wait=False)
        assert (await rig.run("drain", server, 20.0, is_confirmed=is_confirmed)).ok
        assert stored_labels(rig)


async def test_failed_websites_are_requested_first_and_the_others_a_few_at_a_time(
    autojump_clock: MockClock,
) -> None:
    async with leader(*WEBSITES) as rig:
        await rig.run("drain", "web1", wait=False)
        await rig.fail(LAST, WEB1)
        rig.check_duration_s = CHECK_S
        await rig.run("clear", "web1", wait=False)
        await trio.sleep(1)
        assert requested_labels(rig)[0] == LAST
        assert 1 < len(requested_labels(rig)) < 12
        await trio.sleep(300)
    assert [monitor.path[1:] for monitor in rig.requested].count(LAST) == 1


async def test_website_that_follows_its_recovered_server_is_still_unchecked(
    autojump_clock: MockClock,
) -> None:
    async with leader(*WEBSITES) as rig:
        await rig.run("drain", "web1", wait=False)
        await rig.fail(LAST, WEB1)
        await rig.run("clear", "web1", wait=False)
        await trio.sleep(300)
        assert stored_labels(rig) == [LAST]
        rig.broken.clear()
        await rig.fail(LAST)
        rig.broken.add((LAST, WEB1))
        with pytest.raises(CommandRefused, match=f"leave {LAST}.example.org with no healthy"):
            await rig.run("drain", "web2", 600.0)


async def test_next_leader_continues_with_the_stored_names(autojump_clock: MockClock) -> None:
    async with drained_web1() as first:
        await first.run("clear", "web1", wait=False)
        await trio.sleep(2 * SAVE_INTERVAL_S)
    remaining = stored_labels(first)
    assert 0 < len(remaining) < len(LABELS) - 5
    async with leader(*WEBSITES, after=first) as second:
        assert requested_labels(second) == remaining
        assert not second.sim.state.unchecked_names


async def test_follower_requests_the_stored_names_and_stores_nothing(
    autojump_clock: MockClock,
) -> None:
    async with drained_web1() as first:
        await first.run("clear", "web1", wait=False)
    async with leader(*WEBSITES) as follower:
        follower.is_leader = False
        follower.store_error = "not the leader"
        follower.check_duration_s = CHECK_S
        follower.operations.observe_state(first.sim.state)
        await trio.sleep(1)
        assert requested_labels(follower)[0] == stored_labels(first)[0]
        assert follower.operations.unchecked.is_awaited(f"{LAST}.example.org", WEB1)
        follower.operations.observe_state(follower.sim.state)
        assert not follower.operations.unchecked.is_awaited(f"{LAST}.example.org", WEB1)


async def test_names_are_stored_once_the_store_works_again(autojump_clock: MockClock) -> None:
    async with drained_web1() as rig:
        rig.store_error = "the disk is full"
        assert (await rig.run("clear", "web1", wait=False)).ok
        assert not stored_labels(rig)
        rig.store_error = ""
        await trio.sleep(RETRY_S + 1)
        assert LAST in stored_labels(rig)


@pytest.mark.parametrize("remaining", [[], [website(LAST, WEB2)]], ids=["name", "address"])
async def test_removed_name_or_address_is_dropped(
    autojump_clock: MockClock, remaining: list[LoadBalancer]
) -> None:
    async with leader(*WEBSITES) as rig:
        await rig.fail(LAST, WEB1)
        await rig.run("drain", "web1", wait=False)
        await rig.run("clear", "web1", wait=False)
        await trio.sleep(2 * SAVE_INTERVAL_S)
        assert stored_labels(rig) == [LAST]
        rig.load(*WEBSITES[:-1], *remaining)
        await trio.sleep(1)
        assert not rig.sim.state.unchecked_names


async def test_agents_that_cannot_report_passes_get_only_the_time_to_vote_down(
    autojump_clock: MockClock,
) -> None:
    async with leader(*WEBSITES) as rig:
        rig.reports_passes = False
        await trio.sleep(60)
        await rig.run("drain", "web1", wait=False)
        await rig.run("clear", "web1", wait=False)
        assert stored_labels(rig) == LABELS
        assert (await rig.run("drain", "web2", 10.0)).ok


async def test_website_that_neither_passes_nor_fails_does_not_block_for_ever(
    autojump_clock: MockClock,
) -> None:
    async with leader(*WEBSITES) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.rejecting.add((LAST, WEB1))
        await rig.run("clear", "web1", wait=False)
        assert not (await rig.run("drain", "web2", PATIENCE_S)).ok
        assert (await rig.run("drain", "web2", 60.0)).ok


async def test_drain_that_has_waited_long_for_checks_queries_the_name_servers_again(
    autojump_clock: MockClock,
) -> None:
    async def restore_old_zone_after_ttl() -> None:
        await trio.sleep(15)
        rig.stale_records[RRsetKey(f"{LAST}.example.org", "A")] = (WEB1, WEB2)

    async with drained_web1() as rig:
        assert (await rig.run("clear", "web1", 10.0, wait=False)).ok
        assert (await rig.run("drain", "web2", wait=False)).ok
        async with trio.open_nursery() as nursery:
            nursery.start_soon(restore_old_zone_after_ttl)
            reply = await rig.run("drain", "web2", 120.0)
        assert not reply.ok
        assert reply.sentences[-1] == f"ns1: still returns {WEB2} for {LAST}.example.org"
