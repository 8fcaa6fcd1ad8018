"""The lease holder notifies of all its alerts, and other instances only of their local ones."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import trio
from trio.testing import MockClock

from dnslb.config.tables.notify import NotifyConfig
from dnslb.daemon.alerting.registry import ActiveAlerts
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.daemon.notify.delivery import DeliveryFailure
from dnslb.daemon.notify.incidents import CALM_S, GONE_S, START_S, Notification
from dnslb.daemon.notify.notifier import FAILED, AlertNotifier, Deliver
from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.errors import StoreError
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import StateChange, StoredState
from dnslb.model.views.status import Status
from dnslb.net.clock import FakeClock
from dnslb.net.watchable import Watchable

CONFIG = NotifyConfig(command=("notify",))
DOWN, NO_LEADER = ("all-down", "www"), ("no-leader", "n1")


def no_status() -> Status:
    controller = Controller()
    controller.step(SettingsChanged(Settings()), Now(0, 0, 0))
    assert controller.status is not None
    return controller.status


class Store:
    def __init__(self) -> None:
        self.state = StoredState()
        self.error: str | None = None

    async def propose(self, changes: tuple[StateChange, ...]) -> StoredState:
        await trio.lowlevel.checkpoint()
        if self.error is not None:
            raise StoreError(self.error)
        for change in changes:
            self.state = self.state.apply(change)
        return self.state


class Member:
    """One instance, whose status has only ``alerts``. ``error`` is the notification receiver's
    error.
    """

    def __init__(self, store: Store, own: Store, leads: bool) -> None:
        self.leads = leads
        self.error: str | None = None
        self.retry_after_s = 0.0
        self.heard: list[str] = []
        clock = FakeClock()
        self.status = Watchable(no_status())
        self.alerts = ActiveAlerts(lambda: clock.now().wall, self._show)
        coordinator = Coordinator(None, store, None, None)
        coordinator.own_alerts = frozenset({NO_LEADER[0]})
        self.notifier = AlertNotifier(
            SimpleNamespace(notify=CONFIG, instance_id="n1"),
            clock,
            self.status,
            coordinator,
            leads=lambda: self.leads,
            own_store=own,
            alerts=self.alerts,
            note=lambda kind, message, **fields: None,
            make_delivery=self._make_delivery,
        )
        self.notifier.known = store.state.incidents

    def _show(self) -> None:
        self.status.set(self.alerts.merge_into(replace(self.status.value, attention=())))

    async def _make_delivery(self, config: NotifyConfig, instance_id: str) -> Deliver:
        await trio.lowlevel.checkpoint()
        return self._deliver

    async def _deliver(self, message: Notification, wall: float) -> DeliveryFailure | None:
        await trio.lowlevel.checkpoint()
        if self.error is not None:
            return DeliveryFailure(self.error, self.retry_after_s)
        self.heard.append(f"{message.state} {message.incident.summary}")
        return None

    def begin(self, *keys: tuple[str, str]) -> None:
        for kind, subject in keys:
            self.alerts.put("critical", kind, subject, kind, "look")


@asynccontextmanager
async def running(store: Store, own: Store, leads: bool = True) -> AsyncIterator[Member]:
    member = Member(store, own, leads)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.notifier.run)
        yield member
        nursery.cancel_scope.cancel()


async def test_new_leader_does_not_repeat_notifications(autojump_clock: MockClock) -> None:
    store, own = Store(), Store()
    async with running(store, own) as first:
        first.begin(DOWN)
        await trio.sleep(2 * CALM_S)
        assert first.heard == ["firing all-down"]
    async with running(store, own, leads=False) as second:
        second.begin(DOWN, ("all-down", "api"))
        await trio.sleep(2 * CALM_S)
        assert second.heard == []
        second.leads = True
        await trio.sleep(2 * CALM_S)
        assert second.heard == ["firing all-down"]
        second.alerts.clear(*DOWN)
        await trio.sleep(START_S + GONE_S)
        assert second.heard[1:] == ["resolved all-down"]


async def test_each_member_notifies_once_about_missing_leader(autojump_clock: MockClock) -> None:
    store, own = Store(), Store()
    store.error = "no leader"
    for heard in ["firing no-leader"], []:
        async with running(store, own, leads=False) as member:
            member.begin(DOWN, NO_LEADER)
            await trio.sleep(START_S)
            assert member.heard == heard
    async with running(store, own) as member:
        await trio.sleep(START_S + GONE_S)
        assert member.heard == ["resolved no-leader"]


async def test_failing_receiver_raises_alert_until_delivery_succeeds(
    autojump_clock: MockClock,
) -> None:
    async with running(Store(), Store()) as member:
        member.error = "the command notify failed (1)"
        member.begin(DOWN)
        await trio.sleep(1000)
        (row,) = (row for row in member.status.value.attention if row.kind == FAILED)
        assert row.sentence.endswith("the command notify failed (1)")
        member.error = None
        await trio.sleep(301)
        assert member.heard == ["firing all-down"]
        assert {row.kind for row in member.status.value.attention} == {DOWN[0]}
        member.notifier.reconfigure(None)
        member.begin(("all-down", "api"))
        await trio.sleep(1000)
        assert len(member.heard) == 1


async def test_retry_after_delays_next_delivery(autojump_clock: MockClock) -> None:
    async with running(Store(), Store()) as member:
        member.error, member.retry_after_s = "returned HTTP 429", 200.0
        member.begin(DOWN)
        await trio.sleep(2 * CALM_S)
        member.error = None
        await trio.sleep(150)
        assert member.heard == []
        await trio.sleep(60)
        assert member.heard == ["firing all-down"]


async def test_internal_error_raises_alert_without_stopping_daemon(
    autojump_clock: MockClock,
) -> None:
    async with running(Store(), Store()) as member:
        member.notifier.known = None
        await trio.sleep(10)
        assert [row.kind for row in member.status.value.attention] == [FAILED]
