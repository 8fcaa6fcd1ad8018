"""Sends alert notifications to the command or webhook configured in ``[notify]``.

The leader notifies about the alerts in its status. Alerts that only one instance knows of, such as
having no leader, are notified by that instance. This runs in the background and must never delay
other work.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.config.config import Config
from dnslb.config.tables.notify import NotifyConfig
from dnslb.control.served_records import served_dns_message
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.daemon.notify.incidents import IncidentLog, Notification, problems_in
from dnslb.election.interfaces import EventRecorder
from dnslb.errors import StoreError
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.stored_state import RecordIncidents, StateChange, StoredState
from dnslb.model.views.status import Status
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock, next_tick
from dnslb.ports import Alerts, Watched

if TYPE_CHECKING:
    from dnslb.daemon.notify.delivery import DeliveryFailure

LOOK_S = 1.0
DEFECT_S = 60.0
FAILED = Kind.NOTIFY_FAILED
_AGAIN = Backoff(first_s=2.0, max_s=300.0)

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.daemon.notifier")

Deliver = Callable[[Notification, float], Awaitable["DeliveryFailure | None"]]
"""Sends one notification; see `dnslb.daemon.notify.delivery.Delivery.deliver`."""


class Store(Protocol):
    """The part of a state store that persists notified incidents."""

    async def propose(self, changes: tuple[StateChange, ...]) -> StoredState: ...


class AlertNotifier:
    """A background task that groups alerts into incidents and delivers their notifications.

    ``leads`` returns whether this instance holds the lease. ``own_store`` persists the incidents
    that are local to this instance. ``make_delivery`` creates the sender; the default uses
    `dnslb.daemon.notify.delivery`.
    """

    def __init__(
        self,
        config: Config,
        clock: Clock,
        status: Watched[Status],
        coordinator: Coordinator,
        *,
        leads: Callable[[], bool],
        own_store: Store,
        alerts: Alerts,
        note: EventRecorder,
        make_delivery: Callable[[NotifyConfig, str], Awaitable[Deliver]] | None = None,
    ) -> None:
        # The notified incidents in the stored state that all instances share.
        self.known: tuple[Incident, ...] = ()
        self._config = _config_if_enabled(config.notify)
        self._instance_id = config.instance_id
        self._clock = clock
        self._status = status
        self._leads = leads
        self._shared_store = coordinator.store
        self._own_store = own_store
        self._own_alerts = coordinator.own_alerts
        self._alerts = alerts
        self._note = note
        self._make_delivery = make_delivery or _make_delivery
        self._deliver: Deliver | None = None
        self._shared: _StoredIncidentLog | None = None
        self._failures = 0
        self._failed_last: IncidentLog | None = None
        self._not_before_mono = float("-inf")

    def reconfigure(self, config: NotifyConfig | None) -> None:
        config = _config_if_enabled(config)
        if config != self._config:
            self._config, self._deliver = config, None
        self._not_before_mono = float("-inf")
        if config is None:
            self._alerts.clear(FAILED)

    async def run(self) -> None:
        """Send due notifications until cancelled."""
        own: _StoredIncidentLog | None = None
        while True:
            await trio.sleep_until(next_tick(LOOK_S))
            try:
                if own is None:
                    told = await self._load_own()
                    own = _StoredIncidentLog(IncidentLog(told, self._clock.now()), self._own_store)
                await self._process_alerts(own)
            except Exception as error:
                # A bug in notifications must not stop DNS failover.
                log.exception("sending notifications failed: this is a bug in dnslb")
                # Put only the exception's type in the alert: its message may contain a secret, and
                # only the log masks secrets.
                name = type(error).__name__
                self._alert(
                    f"this is a bug in dnslb ({name})", "report this bug, and include dnslb's log"
                )
                await trio.sleep(DEFECT_S)

    async def _process_alerts(self, own: _StoredIncidentLog) -> None:
        config, now = self._config, self._clock.now()
        if config is None or not self._leads():
            self._shared = None
        elif self._shared is None:
            self._shared = _StoredIncidentLog(IncidentLog(self.known, now), self._shared_store)
        if config is None:
            return
        if self._deliver is None:
            self._deliver = await self._make_delivery(config, self._instance_id)
        problems = problems_in(self._status.value)
        problems.pop((FAILED, FAILED), None)
        ours = {key: row for key, row in problems.items() if key[0] in self._own_alerts}
        own.incidents.update(ours, now)
        books = [own]
        if self._shared is not None:
            others = {key: row for key, row in problems.items() if key not in ours}
            self._shared.incidents.update(others, now)
            books = [self._shared, own]
        if now.mono >= self._not_before_mono:
            await self._deliver_next([book.incidents for book in books], self._deliver)
        for book in books:
            await book.save()
        if self._shared is not None:
            self.known = self._shared.incidents.told

    async def _load_own(self) -> tuple[Incident, ...]:
        if self._config is None or not self._own_alerts:
            return ()
        try:
            return (await self._own_store.propose(())).incidents
        except StoreError as error:
            log.warning(
                "cannot load the notification state, so notifications may be repeated: %s", error
            )
            return ()

    async def _deliver_next(self, logs: Sequence[IncidentLog], deliver: Deliver) -> None:
        """Deliver one due notification, firing incidents before resolved ones.

        ``logs`` has the cluster's incidents and this instance's own. If a delivery from one log
        failed, the other log goes first next time, so that one rejected notification does not block
        both.
        """
        now = self._clock.now()
        waiting = [(one, message) for one in logs if (message := one.next_message(now))]
        if not waiting:
            return
        incidents, message = min(
            waiting, key=lambda pair: (pair[1].state != "firing", pair[0] is self._failed_last)
        )
        if message.state == "firing":
            impact = served_dns_message(self._status.value)["impact"]
            message = replace(message, impact=impact["sentence"])
        refused = await deliver(message, self._clock.now().wall)
        if refused is None:
            self._failures, self._failed_last = 0, None
            self._alerts.clear(FAILED)
            incidents.delivered(message, self._clock.now())
            headline = message.headline
            text = f"notification sent ({message.state}): {headline.label}{headline.with_others}"
            self._note("notified", text, incident=message.incident.id)
            return
        self._failures, self._failed_last = self._failures + 1, incidents
        incidents.failed(message)
        delay_s = max(_AGAIN.delay_s(self._failures, random.random()), refused.retry_after_s)
        self._not_before_mono = self._clock.now().mono + delay_s
        self._alert(
            refused.why,
            "check the [notify] settings and the receiver, then run dnslb notify test --config "
            "FILE",
        )

    def _alert(self, error: str, next_step: str) -> None:
        sentence = f"notifications cannot be delivered: {error}"
        self._alerts.put("warning", FAILED, FAILED, sentence, next_step)


class _StoredIncidentLog:
    """An incident log together with the store that persists it."""

    def __init__(self, incidents: IncidentLog, store: Store) -> None:
        self.incidents = incidents
        self._store = store
        self._saved = incidents.told

    async def save(self) -> None:
        if self.incidents.told == self._saved:
            return
        self._saved = self.incidents.told
        try:
            await self._store.propose((RecordIncidents(self._saved),))
        except StoreError as error:
            # Storing incidents fails while the cluster has members of an older release, so the
            # error is only logged as info.
            log.info(
                "cannot store the notification state, so a restart may repeat notifications: %s",
                error,
            )


def _config_if_enabled(config: NotifyConfig | None) -> NotifyConfig | None:
    """Return ``config`` if it configures a notification command or webhook, otherwise None."""
    return config if config is not None and config.sends_alerts else None


async def _make_delivery(config: NotifyConfig, instance_id: str) -> Deliver:
    """Create the notification sender in a thread, since its imports would block the event loop."""

    def make() -> Deliver:
        from dnslb.daemon.notify.delivery import Delivery  # noqa: PLC0415 - lazy: most tell nobody

        return Delivery(config, instance_id).deliver

    return await trio.to_thread.run_sync(make)
