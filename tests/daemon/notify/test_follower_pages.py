"""Followers send the pages that the leader cannot deliver."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from tests.daemon.notify.notifier_harness import (
    ALL_DOWN_KEY,
    FIRST_OUTAGE_S,
    NO_LEADER_KEY,
    FakeLocalStore,
    FakeStore,
    NotifierHarness,
    running_notifier,
)

pytestmark = pytest.mark.slow

CHAT = Receiver(1, "chat", ("chat",))
PAGER = Receiver(2, "pager", ("pager",), severity="critical")
BOTH = NotifyConfig(to=(CHAT, PAGER))
PAGE, WARNING, RESOLUTION = "firing critical", "firing warning", "resolved critical"


@asynccontextmanager
async def running_follower(store: FakeStore) -> AsyncIterator[NotifierHarness]:
    async def replicate() -> None:
        while True:
            follower.notifier.tracker.set_stored_incidents(store.state.incidents)
            await trio.sleep(0.5)

    async with (
        running_notifier(store, FakeLocalStore(), is_leader=False, config=BOTH) as follower,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(replicate)
        yield follower
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def outage(unreachable=("chat", "pager")):
    """Yield a leader that has just opened a page, its follower, and their store."""
    store = FakeStore()
    async with (
        running_notifier(store, FakeLocalStore(), config=BOTH) as leader,
        running_follower(store) as follower,
    ):
        set_broken(leader, True, unreachable)
        leader.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 0.5)
        yield leader, follower, store


def set_broken(member: NotifierHarness, is_broken: bool, names=("chat", "pager")) -> None:
    for name in names:
        member.inboxes[name].is_broken = is_broken


def received(member: NotifierHarness, name: str = "pager") -> list[str]:
    messages = (m for m in member.inboxes[name].messages if m.incident.kind == "all-down")
    return [f"{message.state} {message.incident.severity}" for message in messages]


async def test_follower_sends_one_copy_after_20_s_and_then_the_resolution(autojump_clock):
    async with outage() as (leader, follower, _):
        await trio.sleep(19)
        assert received(follower) == []
        await trio.sleep(4)
        assert received(follower) == received(follower, "chat") == [PAGE]
        await trio.sleep(100)
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(200)
    assert received(follower) == received(follower, "chat") == [PAGE, RESOLUTION]


async def test_copy_has_the_ids_of_the_leaders_page(autojump_clock):
    async with outage() as (leader, follower, store):
        await trio.sleep(25)
        set_broken(leader, False)
        await trio.sleep(20)
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(70)
    (page, _), (copy, _) = (member.inboxes["pager"].messages for member in (leader, follower))
    assert (copy.incident.id, copy.id) == (page.incident.id, page.id)
    assert store.state.incidents == ()
    assert received(follower) == [PAGE, RESOLUTION]


async def test_copy_names_each_cause_of_the_page(autojump_clock):
    store = FakeStore()
    async with (
        running_notifier(store, FakeLocalStore(), config=BOTH) as leader,
        running_follower(store) as follower,
    ):
        set_broken(leader, True)
        leader.fire(("all-down", "www"), ("all-down", "api"))
        await trio.sleep(FIRST_OUTAGE_S + 25)
    (copy,) = follower.inboxes["pager"].messages
    assert sorted(alert.subject for alert in copy.alerts) == ["api", "www"]


@pytest.mark.parametrize("unreachable", [(), ("chat",), ("pager",)])
async def test_follower_sends_nothing_if_a_receiver_has_the_page(autojump_clock, unreachable):
    async with outage(unreachable) as (leader, follower, _):
        await trio.sleep(100)
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(200)
    assert received(follower) == received(follower, "chat") == []


async def test_follower_sends_a_page_that_has_worsened(autojump_clock):
    store = FakeStore()
    async with (
        running_notifier(store, FakeLocalStore(), config=BOTH) as leader,
        running_follower(store) as follower,
    ):
        leader.alerts.put("warning", *ALL_DOWN_KEY, "bad", "look")
        set_broken(leader, True, ["chat"])
        await trio.sleep(100)
        assert received(follower, "chat") == []
        set_broken(leader, True)
        leader.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 25)
    assert received(follower) == [PAGE]


async def test_follower_sends_a_page_that_began_before_the_leader_had_lasted(autojump_clock):
    store = FakeStore()
    async with (
        running_notifier(store, FakeLocalStore(), config=BOTH) as leader,
        running_follower(store) as follower,
    ):
        set_broken(leader, True)
        leader.status.set(replace(leader.status.value, has_lasting_leader=False))
        leader.fire(ALL_DOWN_KEY)
        await trio.sleep(10)
        leader.status.set(replace(leader.status.value, has_lasting_leader=True))
        await trio.sleep(48)
        assert received(follower) == [PAGE]
        set_broken(leader, False)
        await trio.sleep(20)
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(100)
    assert received(follower) == received(leader) == [PAGE, RESOLUTION]


async def test_follower_retries_and_logs_its_failure_once_without_an_alert(autojump_clock, caplog):
    async with outage() as (_, follower, _):
        set_broken(follower, True, ["pager"])
        await trio.sleep(100)
        assert follower.status.value.attention == ()
        set_broken(follower, False)
        await trio.sleep(17)
    assert received(follower) == [PAGE]
    assert caplog.text.count("in the leader's place either: returned HTTP 404") == 1


@pytest.mark.parametrize("is_leader_repaired", [True, False])
async def test_page_that_ends_before_anyone_can_send_it_becomes_a_warning(
    autojump_clock, is_leader_repaired
):
    async with outage() as (leader, follower, _):
        set_broken(follower, True)
        await trio.sleep(40)
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(4)
        set_broken(follower, False)
        set_broken(leader, not is_leader_repaired)
        await trio.sleep(200)
    sender, other = (leader, follower) if is_leader_repaired else (follower, leader)
    assert (received(sender, "chat"), received(sender)) == ([WARNING, RESOLUTION], [RESOLUTION])
    assert received(other, "chat") == received(other) == []


@pytest.mark.parametrize("has_resolved", [False, True])
async def test_follower_that_restarts_still_resolves_the_page(autojump_clock, has_resolved):
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=BOTH) as leader:
        set_broken(leader, True)
        leader.fire(ALL_DOWN_KEY)
        async with running_follower(store) as follower:
            await trio.sleep(FIRST_OUTAGE_S + 25)
        assert received(follower) == [PAGE]
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(70 if has_resolved else 0)
        async with running_follower(store) as follower:
            await trio.sleep(100)
    assert received(follower) == [RESOLUTION]


async def test_follower_that_takes_over_resolves_the_page_once(autojump_clock):
    async with outage() as (leader, follower, _):
        await trio.sleep(25)
        leader.is_leader, follower.is_leader = False, True
        await trio.sleep(200)
    assert received(follower) == [PAGE, PAGE, RESOLUTION]


@pytest.mark.parametrize("obstacle", ["no leader", "changing leaders", "dry run"])
async def test_instance_that_follows_no_leader_sends_no_copy(autojump_clock, obstacle):
    async with outage() as (_, follower, _):
        if obstacle == "no leader":
            follower.fire(NO_LEADER_KEY)
        else:
            change = {"dry_run": True} if obstacle == "dry run" else {"has_lasting_leader": False}
            follower.status.set(replace(follower.status.value, **change))
        await trio.sleep(100)
    assert received(follower) == []


@pytest.mark.parametrize(
    ("config", "broken", "is_undelivered"),
    [(BOTH, ("chat", "pager"), True), (BOTH, ("pager",), False), (None, (), False)],
    ids=["all-broken", "one-works", "no-receivers"],
)
async def test_page_is_undelivered_while_it_lasts_and_no_receiver_has_it(
    autojump_clock, config, broken, is_undelivered
):
    async with running_notifier(FakeStore(), FakeLocalStore(), config=config) as leader:
        for service in broken:
            leader.inboxes[service].is_broken = True
        leader.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 10)
        assert leader.notifier.has_undelivered_page() is is_undelivered
        leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(5)
        assert not leader.notifier.has_undelivered_page()
