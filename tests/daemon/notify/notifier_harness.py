"""Runs an `AlertNotifier` with fake stores and receivers."""

from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import trio

from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from dnslb.control.metrics.alerts import incident_series
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.daemon.notify.delivery import DeliveryFailure
from dnslb.daemon.notify.notifier import AlertNotifier
from dnslb.daemon.notify.receiver_queue import (
    DeliverFn,
)
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.errors import StoreError
from dnslb.incidents.notification import Notification
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.stored_state import State, StateChange
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from tests.daemon.sample_data import empty_status
from tests.fake_clock import FakeClock

CONFIG = NotifyConfig(command=("notify",))
FIRST_OUTAGE_S = 30
"""How long a name's first outage must last to page."""
ALL_DOWN_KEY, NO_LEADER_KEY = ("all-down", "www"), ("raft-no-leader", "n1")
LEASE_ALERT_KEY = ("kubernetes", "dns/dnslb")


class FakeStore:
    """The store that all instances share."""

    state: Any = State()

    def __init__(self) -> None:
        self.error: str | None = None
        self.delay_s = 0.0

    async def read(self) -> Any:
        await trio.lowlevel.checkpoint()
        return self.state

    async def propose(self, changes: tuple[StateChange, ...]) -> Any:
        await trio.sleep(self.delay_s)
        if self.error is not None:
            raise StoreError(self.error)
        for change in changes:
            self.state = change.apply(self.state)
        return self.state


class FakeLocalStore(FakeStore):
    """An instance's own store."""

    state = NotifierState()


class Inbox:
    """A receiver in ``to``."""

    def __init__(self) -> None:
        self.is_broken = False
        self.delay_s = 0.0
        self.messages: list[Notification] = []

    async def deliver(self, message: Notification, now_wall: float) -> DeliveryFailure | None:
        await trio.sleep(self.delay_s)
        if self.is_broken:
            return DeliveryFailure("returned HTTP 404")
        self.messages.append(message)
        return None

    def states(self, kind: str = "all-down") -> list[str]:
        messages = (message for message in self.messages if message.incident.kind == kind)
        return ["reminder" if message.is_reminder else message.state for message in messages]


class NotifierHarness:
    """One instance, whose status has only ``alerts``. ``error`` is the notification receiver's
    error.
    """

    def __init__(
        self,
        store: FakeStore,
        local_store: FakeLocalStore,
        is_leader: bool,
        config: NotifyConfig | None,
        clock: Clock | None = None,
    ) -> None:
        self.is_leader = is_leader
        self.term = 1
        self.change_count = 0
        self.delivery_delay_s = 0.0
        self.delivery_attempts: list[Notification] = []
        self.error: str | None = None
        self.retry_after_s = 0.0
        self.notifications: list[str] = []
        self.inboxes: dict[str, Inbox] = defaultdict(Inbox)
        clock = clock or FakeClock()
        self.status = Watchable(empty_status())
        self.alerts = ActiveAlerts(lambda: clock.now().wall, self._publish_status)
        coordinator = Coordinator(None, store, None, SimpleNamespace(view=lambda: self))
        self.notifier = AlertNotifier(
            SimpleNamespace(notify=config, instance_id="n1", owner_id="example"),
            clock,
            self.status,
            coordinator,
            is_leader=lambda: self.is_leader,
            local_store=local_store,
            keeps_state=lambda: True,
            passes=ReportedPasses(),
            alerts=self.alerts,
            record_event=lambda kind, message, **fields: None,
            on_change=self._count_change,
            make_deliver_fn=self._make_deliver_fn,
        )
        self.notifier.tracker.set_stored_incidents(store.state.incidents)

    def _count_change(self) -> None:
        self.change_count += 1

    def _publish_status(self) -> None:
        self.status.set(self.alerts.merge_into(replace(self.status.value, attention=())))

    async def _make_deliver_fn(self, config: NotifyConfig, receiver: Receiver) -> DeliverFn:
        await trio.lowlevel.checkpoint()
        return self.inboxes[receiver.service].deliver if receiver.position else self._deliver

    async def _deliver(self, notification: Notification, now_wall: float) -> DeliveryFailure | None:
        self.delivery_attempts.append(notification)
        await trio.sleep(self.delivery_delay_s)
        if self.error is not None:
            return DeliveryFailure(self.error, self.retry_after_s)
        self.notifications.append(f"{notification.state} {notification.incident.summary}")
        return None

    @property
    def incident_series_labels(self) -> list[tuple[str, ...]]:
        return list(incident_series(self.notifier.tracker.open_incidents()))

    def fire(self, *alert_keys: tuple[str, str]) -> None:
        for kind, subject in alert_keys:
            self.alerts.put("critical", kind, subject, kind, "look")


@asynccontextmanager
async def running_notifier(
    store: FakeStore,
    local_store: FakeLocalStore,
    is_leader: bool = True,
    config: NotifyConfig | None = CONFIG,
) -> AsyncIterator[NotifierHarness]:
    member = NotifierHarness(store, local_store, is_leader, config)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.notifier.run)
        yield member
        nursery.cancel_scope.cancel()
