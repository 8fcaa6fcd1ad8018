"""A short incident that ends before its page is delivered is sent as a warning."""

from dataclasses import replace

import pytest
import trio

from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from tests.daemon.notify.notifier_harness import (
    ALL_DOWN_KEY,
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


async def lose_uplink(member: NotifierHarness, seconds=60, unreachable=("chat", "pager")) -> None:
    for name in unreachable:
        member.inboxes[name].is_broken = True
    member.fire(ALL_DOWN_KEY)
    await trio.sleep(seconds)
    member.alerts.clear(*ALL_DOWN_KEY)
    await trio.sleep(2)
    for name in unreachable:
        member.inboxes[name].is_broken = False


def received(member: NotifierHarness, name: str) -> list[str]:
    messages = (m for m in member.inboxes[name].messages if m.incident.kind == "all-down")
    return [f"{message.state} {message.incident.severity}" for message in messages]


@pytest.mark.parametrize(
    ("seconds", "unreachable", "to_chat", "to_pager"),
    [
        (290, ("chat", "pager"), [WARNING], []),
        (310, ("chat", "pager"), [PAGE], [PAGE]),
        (60, ("chat",), [WARNING], [PAGE]),
    ],
)
async def test_only_the_missed_page_of_a_short_incident_becomes_a_warning(
    autojump_clock, seconds, unreachable, to_chat, to_pager
):
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=BOTH) as member:
        await lose_uplink(member, seconds, unreachable)
        assert [incident.severity for incident in store.state.incidents] == ["critical"]
        await trio.sleep(70)
    assert received(member, "chat") == [*to_chat, RESOLUTION]
    assert received(member, "pager") == [*to_pager, RESOLUTION]
    assert store.state.incidents == ()


@pytest.mark.parametrize("others", [(), (replace(CHAT, error="has an invalid entry"),)])
async def test_page_is_sent_if_no_receiver_accepts_warnings(autojump_clock, others):
    config = NotifyConfig(to=(*others, PAGER))
    async with running_notifier(FakeStore(), FakeLocalStore(), config=config) as member:
        await lose_uplink(member)
        await trio.sleep(17)
    assert received(member, "pager") == [PAGE]


async def test_page_is_sent_if_an_alert_returns_however_briefly(autojump_clock):
    async with running_notifier(FakeStore(), FakeLocalStore(), config=BOTH) as member:
        await lose_uplink(member)
        await trio.sleep(40)
        assert received(member, "pager") == []
        member.fire(ALL_DOWN_KEY)
        member.notifier.observe_status(member.status.value)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(3)
    assert received(member, "pager") == [PAGE]


@pytest.mark.parametrize(("tenure_s", "expected"), [(160, [WARNING, RESOLUTION]), (80, [PAGE])])
async def test_next_leader_sends_the_warning_or_pages_if_none_lasts(
    autojump_clock, tenure_s, expected
):
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=BOTH) as member:
        await lose_uplink(member)
    messages = []
    for _ in range(320 // tenure_s):
        async with running_notifier(store, FakeLocalStore(), config=BOTH) as member:
            await trio.sleep(tenure_s)
        messages += received(member, "chat")
    assert messages == expected


async def test_late_warning_is_no_duplicate_of_the_incidents_earlier_warning(autojump_clock):
    async with running_notifier(FakeStore(), FakeLocalStore(), config=BOTH) as member:
        member.alerts.put("warning", *ALL_DOWN_KEY, "bad", "look")
        await trio.sleep(65)
        await lose_uplink(member)
        await trio.sleep(70)
    assert received(member, "chat") == [WARNING, WARNING, RESOLUTION]
    messages = member.inboxes["chat"].messages
    assert len({message.id for message in messages}) == len(messages)


@pytest.mark.parametrize(("is_still_broken", "expected"), [(False, []), (True, ["firing"])])
async def test_receiver_of_a_held_back_page_is_reported_only_if_it_fails_again(
    autojump_clock, is_still_broken, expected
):
    async with running_notifier(FakeStore(), FakeLocalStore(), config=BOTH) as member:
        await lose_uplink(member, 42, ("pager",))
        member.inboxes["pager"].is_broken = is_still_broken
        await trio.sleep(130)
    assert member.inboxes["chat"].states("notify-failed") == expected


async def test_held_back_page_does_not_resolve_its_receivers_failure(autojump_clock):
    async with running_notifier(FakeStore(), FakeLocalStore(), config=BOTH) as member:
        await lose_uplink(member, 120, ("pager",))
        member.inboxes["pager"].is_broken = True
        await trio.sleep(200)
    assert member.inboxes["chat"].states("notify-failed") == ["firing"]
