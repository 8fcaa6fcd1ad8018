"""Each receiver gets its messages once and on time, whatever happens to the others."""

from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
from trio.testing import MockClock

from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from dnslb.daemon.notify import receiver_queue
from dnslb.incidents.hold_down import CRITICAL_DELAY_S
from dnslb.incidents.recovery import RESOLVE_S, STARTUP_GRACE_S
from tests.daemon.notify.notifier_harness import (
    ALL_DOWN_KEY,
    FIRST_OUTAGE_S,
    LEASE_ALERT_KEY,
    FakeLocalStore,
    FakeStore,
    running_notifier,
)

pytestmark = pytest.mark.slow

PAGE_S = CRITICAL_DELAY_S + 2
NO_ZONE_KEY = ("no-zone", "www")
BOTH_STATES = ["firing", "resolved"]


def config_with(*names: str) -> NotifyConfig:
    return NotifyConfig(to=tuple(Receiver(i, name, (name,)) for i, name in enumerate(names, 1)))


TWO = config_with("chat", "pager")


@pytest.mark.parametrize("delay_s", [0, 30])
async def test_broken_receiver_neither_delays_nor_repeats_messages(
    autojump_clock: MockClock, delay_s: float
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=TWO) as member:
        chat, pager = member.inboxes["chat"], member.inboxes["pager"]
        chat.is_broken, chat.delay_s = True, delay_s
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        assert pager.states() == ["firing"]
        await trio.sleep(100)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(RESOLVE_S + 3)
        assert pager.states() == BOTH_STATES
        assert pager.messages[1].incident.title == "notification failed (receiver 1, chat)"
        assert [incident.unsent for incident in store.state.incidents] == [1]
        chat.is_broken = False
        await trio.sleep(150)
        assert pager.states() == chat.states() == pager.states("notify-failed") == BOTH_STATES
        assert chat.states("notify-failed") == []
        assert store.state.incidents == member.notifier.tracker.own.incidents == ()


async def test_receivers_that_fail_together_get_no_resolution_of_their_own_failure(
    autojump_clock: MockClock,
) -> None:
    config = config_with("a", "b", "c")
    async with running_notifier(FakeStore(), FakeLocalStore(), config=config) as member:
        member.fire(ALL_DOWN_KEY)
        for is_broken in (True, False):
            member.inboxes["a"].is_broken = member.inboxes["b"].is_broken = is_broken
            await trio.sleep(90)
    states = [member.inboxes[name].states("notify-failed") for name in "abc"]
    assert states == [[], [], BOTH_STATES]


async def test_escalation_and_reminders_do_not_wait_for_a_broken_receiver(
    autojump_clock: MockClock,
) -> None:
    config = replace(TWO, remind_every_s=60)
    async with running_notifier(FakeStore(), FakeLocalStore(), config=config) as member:
        chat, pager = member.inboxes["chat"], member.inboxes["pager"]
        chat.is_broken = True
        member.alerts.put("warning", *NO_ZONE_KEY, "bad", "look")
        await trio.sleep(65)
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S + 125)
        chat.is_broken = False
        await trio.sleep(20)
    assert pager.states("no-zone") == ["firing", "firing", "reminder", "reminder"]
    assert len({message.id for message in pager.messages}) == len(pager.messages)
    assert [message.incident.severity for message in chat.messages] == ["critical"]


async def test_severity_is_the_lowest_that_a_receiver_gets(autojump_clock: MockClock) -> None:
    store = FakeStore()
    config = NotifyConfig(to=(TWO.to[0], replace(TWO.to[1], severity="critical")))
    async with running_notifier(store, FakeLocalStore(), config=config) as member:
        member.alerts.put("warning", "degraded", "api", "bad", "look")
        member.alerts.put("warning", *NO_ZONE_KEY, "bad", "look")
        await trio.sleep(65)
        assert [incident.unsent for incident in store.state.incidents] == [0, 0]
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S)
        member.alerts.clear("degraded")
        member.alerts.clear("no-zone")
        await trio.sleep(RESOLVE_S + 5)
    chat, pager = member.inboxes["chat"], member.inboxes["pager"]
    assert (chat.states("no-zone"), chat.states("degraded")) == (
        ["firing", *BOTH_STATES],
        BOTH_STATES,
    )
    assert (pager.states("no-zone"), pager.states("degraded")) == (BOTH_STATES, [])
    assert store.state.incidents == ()


@pytest.mark.parametrize(("breaks_after_s", "expected"), [(0, BOTH_STATES), (40, ["resolved"])])
async def test_next_leader_sends_what_any_receiver_lacks(
    autojump_clock: MockClock, breaks_after_s: float, expected: list[str]
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=TWO) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(breaks_after_s)
        member.inboxes["chat"].is_broken = True
        await trio.sleep(STARTUP_GRACE_S)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(RESOLVE_S + 3)
    async with running_notifier(store, FakeLocalStore(), config=TWO) as member:
        await trio.sleep(5)
    assert member.inboxes["chat"].states() == member.inboxes["pager"].states() == expected
    assert store.state.incidents == ()


async def test_retry_limit_ends_the_wait_for_a_broken_receiver(
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(receiver_queue, "DELIVERY_ATTEMPTS_MAX", 3)
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=TWO) as member:
        member.inboxes["chat"].is_broken = True
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(STARTUP_GRACE_S)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(RESOLVE_S + 40)
    assert (member.inboxes["pager"].states(), store.state.incidents) == (BOTH_STATES, ())


@pytest.mark.parametrize("names", [("pager",), ("pager", "corrected")])
async def test_reload_that_drops_the_broken_receiver_repeats_nothing(
    autojump_clock: MockClock,
    names: tuple[str, ...],
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=TWO) as member:
        member.inboxes["chat"].is_broken = True
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        member.notifier.reconfigure(config_with(*names))
        await trio.sleep(4)
    assert [member.inboxes[name].states() for name in names] == [["firing"]] * len(names)
    assert [incident.unsent for incident in store.state.incidents] == [0]
    assert [alert.kind for alert in member.status.value.attention] == ["all-down"]


async def test_reload_names_the_incidents_that_stay_open_at_a_removed_receiver(
    autojump_clock: MockClock,
) -> None:
    config = config_with("chat", "pager", "mail")
    async with running_notifier(FakeStore(), FakeLocalStore(), config=config) as member:
        member.inboxes["chat"].is_broken = True
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        (warning,) = member.notifier.reconfigure(config_with("mail"))
        (page,) = member.inboxes["pager"].messages
        assert "a removed receiver (pager)" in warning
        assert warning.endswith(f"{page.incident.title} ({page.incident.id})")
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(STARTUP_GRACE_S + RESOLVE_S)
        assert member.notifier.reconfigure(None) == []


async def test_stopping_replica_resolves_its_page_although_another_receiver_hangs(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(
        FakeStore(), FakeLocalStore(), is_leader=False, config=TWO
    ) as member:
        member.inboxes["chat"].delay_s = 30
        member.fire(("resigned", "dnslb"))
        await trio.sleep(PAGE_S)
        member.notifier.stop()
        with trio.fail_after(1):
            await member.notifier.resolve_orphaned_incidents()
    assert member.inboxes["pager"].states("resigned") == BOTH_STATES


async def test_shared_id_is_handed_over_and_reused_while_a_receiver_is_broken(
    autojump_clock: MockClock,
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=TWO) as member:
        member.inboxes["chat"].is_broken = True
        for count in (1, 2):
            member.fire(LEASE_ALERT_KEY)
            await trio.sleep(STARTUP_GRACE_S)
            assert [incident.kind for incident in store.state.incidents] == ["kubernetes"]
            member.alerts.clear(*LEASE_ALERT_KEY)
            await trio.sleep(count * RESOLVE_S + 5)
            assert member.inboxes["pager"].states("kubernetes") == BOTH_STATES * count


async def test_invalid_entry_is_reported_before_there_is_a_page(autojump_clock: MockClock) -> None:
    config = NotifyConfig(to=(replace(TWO.to[0], error="has an invalid entry"), TWO.to[1]))
    async with running_notifier(FakeStore(), FakeLocalStore(), config=config) as member:
        await trio.sleep(65)
        member.notifier.reconfigure(TWO)
        await trio.sleep(RESOLVE_S + 5)
    assert member.inboxes["pager"].states("notify-failed") == BOTH_STATES
    assert member.inboxes["chat"].messages == []


async def test_reload_uses_the_new_url_of_a_secret_file(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Otherwise the file is reread before each message, which would hide a reload without effect.
    keep_settings = AsyncMock(side_effect=lambda config, receiver: (config, receiver))
    monkeypatch.setattr(receiver_queue.SecretRereader, "receiver", keep_settings)

    def config(name: str) -> NotifyConfig:
        return NotifyConfig(to=(Receiver(1, name, url=Secret(name, tmp_path / "url")),))

    async with running_notifier(FakeStore(), FakeLocalStore(), config=config("old")) as member:
        member.fire(("no-zone", "api"))
        await trio.sleep(300)
        member.notifier.reconfigure(config("new"))
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
    assert member.inboxes["old"].states("no-zone") == ["firing"]
    assert member.inboxes["new"].states() == ["firing"]
