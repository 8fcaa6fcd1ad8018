"""An acknowledgement stops an incident's reminders, and nothing else."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.incidents.hold_down import CRITICAL_DELAY_S
from dnslb.incidents.recovery import RESOLVE_S, STARTUP_GRACE_S
from dnslb.model.acknowledgements import acks_by_incident
from dnslb.model.operator_commands import OperatorState
from dnslb.model.windows import Window
from tests.daemon.notify.notifier_harness import (
    CONFIG,
    NO_LEADER_KEY,
    FakeLocalStore,
    FakeStore,
    NotifierHarness,
    running_notifier,
)
from tests.fake_clock import FakeClock

pytestmark = pytest.mark.slow

REMINDING = replace(CONFIG, remind_every_s=60)
PAGE_S = CRITICAL_DELAY_S + 2
NO_ZONE_KEY = ("no-zone", "www")


def acknowledge(member: NotifierHarness, for_s: float = 8 * 3600) -> OperatorState:
    """Acknowledge the oldest open incident, and return the stored result."""
    now_wall = FakeClock().now().wall
    incident = member.notifier.open_incidents[0]
    ack = Window("ack", incident.id, "", "looking", "kim", now_wall, now_wall + for_s)
    operator = OperatorState(windows={ack.key: ack})
    member.status.set(replace(member.status.value, operator=operator))
    return operator


def is_shown(member: NotifierHarness) -> bool:
    status = replace(member.status.value, incidents=member.notifier.open_incidents)
    return bool(acks_by_incident(status, FakeClock().now().wall))


def states(member: NotifierHarness) -> list[str]:
    return ["reminder" if one.is_reminder else one.state for one in member.delivery_attempts]


async def test_reminders_resume_when_it_expires(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), config=REMINDING) as member:
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S)
        acknowledge(member, for_s=600)
        await trio.sleep(595)
        assert (states(member), is_shown(member)) == (["firing"], True)
        await trio.sleep(10)
        assert (states(member), is_shown(member)) == (["firing", "reminder"], False)


async def test_resolution_is_still_sent(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), config=REMINDING) as member:
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S)
        acknowledge(member)
        member.alerts.clear("no-zone")
        await trio.sleep(STARTUP_GRACE_S + RESOLVE_S)
        assert (states(member), is_shown(member)) == (["firing", "resolved"], False)


async def test_it_lapses_when_the_incident_is_sent_again(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), config=REMINDING) as member:
        member.alerts.put("warning", *NO_ZONE_KEY, "bad", "look")
        await trio.sleep(65)
        acknowledge(member)
        assert is_shown(member)
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S + 65)
        assert len({message.incident.id for message in member.delivery_attempts}) == 1
        assert (states(member), is_shown(member)) == (["firing", "firing", "reminder"], False)


async def test_it_does_not_cover_a_later_incident_with_its_id(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), False, REMINDING) as member:
        member.fire(NO_LEADER_KEY)
        await trio.sleep(PAGE_S)
        acknowledge(member)
        member.alerts.clear(NO_LEADER_KEY[0])
        await trio.sleep(STARTUP_GRACE_S + RESOLVE_S)
        member.fire(NO_LEADER_KEY)
        await trio.sleep(PAGE_S + 65)
        assert len({message.incident.id for message in member.delivery_attempts}) == 1
        assert states(member) == ["firing", "resolved", "firing", "reminder"]


async def test_undelivered_page_is_still_sent(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), config=REMINDING) as member:
        member.error = "returned HTTP 503"
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S)
        acknowledge(member)
        member.error = None
        await trio.sleep(300)
        assert (len(member.notifications), is_shown(member)) == (1, True)


async def test_next_leader_honours_it(autojump_clock: MockClock) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=REMINDING) as member:
        member.fire(NO_ZONE_KEY)
        await trio.sleep(PAGE_S)
        operator = acknowledge(member)
    async with running_notifier(store, FakeLocalStore(), config=REMINDING) as successor:
        successor.status.set(replace(successor.status.value, operator=operator))
        successor.fire(NO_ZONE_KEY)
        await trio.sleep(600)
        assert (states(successor), is_shown(successor)) == ([], True)
