"""Tracks incidents, stores them, and sends their notifications to the receiver in ``[notify]``.

Each of the three has its own task, so that a slow receiver or store delays nothing else. They run
in the background and must never delay other work.
"""

from __future__ import annotations

import logging
import math
import random
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, Protocol

import trio

from dnslb.alerts.hold_down import SAMPLE_S
from dnslb.alerts.incidents import IncidentLog, Notification
from dnslb.alerts.problems import Problem, problem_inputs, problems_by_key
from dnslb.alerts.recovery import may_still_be_true
from dnslb.alerts.root_causes import Key
from dnslb.alerts.tracker import IncidentTracker
from dnslb.api.alert_kinds import Kind
from dnslb.config.config import Config
from dnslb.config.tables.notify import NotifyConfig
from dnslb.control.served_records import served_dns_message
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.daemon.notify.failovers import FailoverLog
from dnslb.election.interfaces import EventRecorder
from dnslb.errors import StoreError
from dnslb.model.state.facts import Facts, diff_facts
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.stored_state import RecordIncidents, StateChange, StoredState
from dnslb.model.views.status import SEVERITIES, OpenIncident, Status
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock, next_tick
from dnslb.ports import Alerts, Observable

if TYPE_CHECKING:
    from dnslb.daemon.notify.delivery import DeliveryFailure

RETRY_AFTER_BUG_S = 60.0
STORE_RETRY_S = 10.0
DELIVERY_ATTEMPTS_MAX = 30
"""The attempts to deliver a message that is not about an open incident: about two hours."""
FAILURE_ALERT_KIND = Kind.NOTIFY_FAILED
_DELIVERY_BACKOFF = Backoff(initial_s=2.0, max_s=300.0)
_PAGE_BACKOFF = Backoff(initial_s=2.0, max_s=15.0)

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.daemon.notifier")

DeliverFn = Callable[[Notification, float], Awaitable["DeliveryFailure | None"]]
"""Sends one notification; see `dnslb.daemon.notify.delivery.Sender.deliver`."""


class Store(Protocol):
    """The part of a state store that persists incidents."""

    async def propose(self, changes: tuple[StateChange, ...]) -> StoredState: ...


class LocalIncidentStore(Store, Protocol):
    """The store for the incidents that are local to an instance."""

    async def read(self) -> StoredState: ...


class _Retry(NamedTuple):
    fail_count: int = 0
    not_before_mono: float = -math.inf


class AlertNotifier:
    """The background tasks that turn alerts into incidents, and deliver their notifications.

    ``is_leader`` returns whether this instance holds the lease. ``local_store`` persists the
    incidents that are local to this instance. ``on_change`` is called when `open_incidents` has
    changed. ``make_deliver_fn`` creates the sender; the default uses
    `dnslb.daemon.notify.delivery`.
    """

    def __init__(
        self,
        config: Config,
        clock: Clock,
        status: Observable[Status],
        coordinator: Coordinator,
        *,
        is_leader: Callable[[], bool],
        local_store: LocalIncidentStore,
        alerts: Alerts,
        record_event: EventRecorder,
        on_change: Callable[[], None],
        make_deliver_fn: Callable[[NotifyConfig, str], Awaitable[DeliverFn]] | None = None,
    ) -> None:
        self._instance_id = config.instance_id
        self._owner_id = config.owner_id or config.instance_id
        self._clock = clock
        self._status = status
        self._is_leader = is_leader
        self._shared_store = coordinator.store
        self._local_store = local_store
        self._alerts = alerts
        self._record_event = record_event
        self._on_change = on_change
        self.open_incidents: tuple[OpenIncident, ...] = ()
        """The open incidents as the status lists them, the most severe first."""
        self._make_deliver_fn = make_deliver_fn or _make_deliver_fn
        self.tracker = IncidentTracker(
            coordinator.local_alert_kinds,
            self._owner_id,
            lambda: coordinator.cluster.view().term,
            clock.now(),
        )
        self._config: NotifyConfig | None = None
        self._deliver: DeliverFn | None = None
        self._failover_log: FailoverLog | None = None
        # The alerts of the latest status, and their problems.
        self._problems: tuple[object, dict[Key, Problem]] = (None, {})
        self._retries: dict[tuple[str, bool], _Retry] = {}
        # The end of the wait that the receiver asked for with Retry-After.
        self._not_before_mono = -math.inf
        self._stored_hold_downs = Facts()
        self._wakeup_event = trio.Event()
        self._cancel_scope = trio.CancelScope()
        self._configure(config.notify)

    def reconfigure(self, config: NotifyConfig | None) -> None:
        self._configure(config)
        self._retries = {}
        self._not_before_mono = -math.inf
        if self._config is None:
            self._alerts.clear(FAILURE_ALERT_KIND)

    def _configure(self, config: NotifyConfig | None) -> None:
        if config is not None:
            name = config.installation or self._owner_id
            config = replace(config, installation=name) if config.sends_alerts else None
        if config != self._config:
            self._config = config
            self._deliver = None
        notifies_failovers = config is not None and config.failovers
        self._failover_log = (self._failover_log or FailoverLog()) if notifies_failovers else None

    def observe_status(self, status: Status) -> None:
        """Look for brief alerts in a new status, and for failovers if they are to be notified."""
        for incident_log in self.tracker.logs:
            incident_log.observe(status.attention)
        if self._failover_log is not None:
            self._failover_log.observe(status)

    async def run(self) -> None:
        """Track, store and notify incidents, until cancelled or stopped."""
        with self._cancel_scope:
            local_state = await self._load_local_state()
            self._stored_hold_downs = Facts(hold_downs=local_state.facts.hold_downs)
            self.tracker.hold_down.restore(local_state.facts.hold_downs, self._clock.now())
            self.tracker.start(local_state.incidents, self._clock.now())
            async with trio.open_nursery() as nursery:
                for run_task in (
                    self._track_incidents,
                    self._delivery_loop,
                    partial(self._save_loop, self._local_store, lambda: self.tracker.own),
                    partial(self._save_loop, self._shared_store, lambda: self.tracker.shared_log),
                ):
                    nursery.start_soon(self._restart_on_error, run_task)

    def stop(self) -> None:
        """End `run`, so that nothing is stored after the record of a clean shutdown."""
        self._cancel_scope.cancel()

    async def store_hold_downs(self) -> None:
        """Let the next process continue the hold-downs, so that restarts cannot prevent a page."""
        hold_downs = Facts(hold_downs=self.tracker.hold_down.to_stored(self._clock.now()))
        if (change := diff_facts(self._stored_hold_downs, hold_downs)) is None:
            return
        try:
            await self._local_store.propose((change,))
        except StoreError as error:
            log.warning("cannot store the unsent alerts, so their wait begins again: %s", error)

    async def resolve_orphaned_incidents(self) -> None:
        """Resolve this instance's own incidents, before it stops and loses its state directory."""
        for incident in self.tracker.orphaned_incidents() if self._config is not None else ():
            note = f"{self._instance_id} has stopped; if the cause remains, a new incident follows"
            notification = Notification(incident, "resolved", notes=(note,))
            if await self._try_send(notification):
                self.tracker.own.forget_incident(incident.id)
                await _try_store(self._local_store, self.tracker.local_incidents, skip_log=False)

    async def _restart_on_error(self, run_task: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await run_task()
            except Exception as error:
                # A bug in notifications must not stop DNS failover.
                log.exception("sending notifications failed: this is a bug in dnslb")
                # Put only the exception's type in the alert: its message may contain a secret, and
                # only the log masks secrets.
                reason = f"this is a bug in dnslb ({type(error).__name__})"
                self._raise_failure_alert(reason, "report this bug, and include dnslb's log")
                await trio.sleep(RETRY_AFTER_BUG_S)

    async def _track_incidents(self) -> None:
        while True:
            await trio.sleep_until(next_tick(SAMPLE_S))
            status = self._status.value
            tracker = self.tracker
            if (inputs := problem_inputs(status)) != self._problems[0]:
                self._problems = (inputs, await _find_problems(status))
            old_incidents = [incident_log.incidents for incident_log in tracker.logs]
            can_send = self._config is not None
            now = self._clock.now()
            tracker.update(
                self._problems[1],
                now,
                is_leader=self._is_leader(),
                can_send=can_send,
                has_lasting_leader=status.has_lasting_leader,
                is_unknown=partial(may_still_be_true, status),
            )
            self._list_open_incidents()
            new_incidents = [incident_log.incidents for incident_log in tracker.logs]
            has_changed = old_incidents != new_incidents
            is_unsaved = tracker.local_incidents != tracker.own.snapshot
            if has_changed or is_unsaved or any(self._due_messages()):
                self._wake()

    def _list_open_incidents(self) -> None:
        incidents = [
            OpenIncident(i.id, i.severity, i.title, i.since_wall, i.ended_wall or None)
            for _, i in self.tracker.open_incidents()
        ]
        incidents.sort(key=lambda incident: SEVERITIES.index(incident.severity))
        if tuple(incidents) != self.open_incidents:
            self.open_incidents = tuple(incidents)
            self._on_change()

    def _wake(self) -> None:
        self._wakeup_event.set()
        self._wakeup_event = trio.Event()

    # -------------------------------------------------------------------------------------- storing

    async def _load_local_state(self) -> StoredState:
        try:
            return await self._local_store.read()
        except StoreError as error:
            log.warning("cannot load the open incidents, so they may be notified again: %s", error)
            return StoredState()

    async def _save_loop(self, store: Store, get_log: Callable[[], IncidentLog | None]) -> None:
        """Store the incidents of ``get_log`` whenever they change."""
        has_failed = False
        while True:
            active_log = get_log()
            if active_log is None or self._to_store(active_log) == active_log.snapshot:
                await self._wakeup_event.wait()
                continue
            incident_snapshot = self._to_store(active_log)
            has_failed = not await _try_store(store, incident_snapshot, skip_log=has_failed)
            if has_failed:
                await trio.sleep(STORE_RETRY_S)
            else:
                active_log.snapshot = incident_snapshot

    def _to_store(self, incident_log: IncidentLog) -> tuple[Incident, ...]:
        is_own = incident_log is self.tracker.own
        return self.tracker.local_incidents if is_own else incident_log.incidents

    # ----------------------------------------------------------------------------------- delivering

    def _due_messages(self) -> Iterator[tuple[IncidentLog | None, Notification]]:
        """Yield the undelivered messages, each with its incident's log if it has one."""
        if self._config is not None:
            now = self._clock.now()
            yield from self.tracker.due(now, self._config.remind_every_s)
            if self._failover_log is not None and (message := self._failover_log.due_message(now)):
                yield None, message

    async def _delivery_loop(self) -> None:
        """Deliver at most one message per second, which is all that some receivers accept.

        Each message has its own backoff, so that one that is rejected does not block the rest.
        """
        while True:
            await self._wakeup_event.wait()
            msgs = list(self._due_messages())
            mono = self._clock.now().mono
            self._retries = {_key(msg): self._retries.get(_key(msg), _Retry()) for _, msg in msgs}
            ready = [pair for pair in msgs if self._retries[_key(pair[1])].not_before_mono <= mono]
            if ready and mono >= self._not_before_mono:
                await self._attempt_delivery(*min(ready, key=lambda pair: self._sort_key(pair[1])))

    def _sort_key(self, message: Notification) -> tuple[bool, int, int]:
        severity_rank = SEVERITIES.index(message.incident.severity)
        return not _is_page(message), self._retries[_key(message)].fail_count, severity_rank

    async def _attempt_delivery(self, owner_log: IncidentLog | None, message: Notification) -> None:
        failure_count = self._retries[_key(message)].fail_count + 1
        if await self._try_send(message):
            # The receiver works again, so the other messages need not wait for their backoff.
            self._retries = {key: _Retry(retry.fail_count) for key, retry in self._retries.items()}
        elif _is_incident_open(message) or failure_count < DELIVERY_ATTEMPTS_MAX:
            backoff = _PAGE_BACKOFF if _is_page(message) else _DELIVERY_BACKOFF
            delay_s = backoff.delay_s(failure_count, random.random())
            self._retries[_key(message)] = _Retry(failure_count, self._clock.now().mono + delay_s)
            return
        if owner_log is not None:
            self.tracker.record_delivery(owner_log, message, self._clock.now())
            self._wake()
        elif self._failover_log is not None:
            self._failover_log.finish_message(self._clock.now())

    async def _try_send(self, message: Notification) -> bool:
        """Make one attempt to deliver a message, report the result, and return whether it did."""
        config = self._config
        deliver = self._deliver
        assert config is not None
        if deliver is None:
            deliver = await self._make_deliver_fn(config, self._instance_id)
            self._deliver = deliver if config is self._config else None
        if message.state == "firing":
            impact = served_dns_message(self._status.value)["impact"]
            # Another instance may have changed DNS since this one last heard from a leader.
            caveat = "" if self._is_leader() else " (as last known to this instance)"
            message = replace(message, impact=impact["sentence"] + caveat)
        failure = await deliver(message, self._clock.now().wall)
        if failure is None:
            self._alerts.clear(FAILURE_ALERT_KIND)
            state = "reminder" if message.is_reminder else message.state
            text = f"notification sent ({state}): {message.incident.title}{message.others_suffix}"
            self._record_event("notified", text, incident=message.incident.id)
        elif config is self._config:
            self._not_before_mono = self._clock.now().mono + failure.retry_after_s
            next_step = "check the [notify] settings and the receiver, then run dnslb notify test"
            self._raise_failure_alert(failure.reason, f"{next_step} --config FILE")
        return failure is None

    def _raise_failure_alert(self, error: str, next_step: str) -> None:
        message = f"notifications cannot be delivered: {error}"
        self._alerts.put("warning", FAILURE_ALERT_KIND, FAILURE_ALERT_KIND, message, next_step)


async def _find_problems(status: Status) -> dict[Key, Problem]:
    if not status.unlisted_alerts:
        return problems_by_key(status)
    # Thousands of alerts would block the event loop for long enough to cost the lease.
    return await trio.to_thread.run_sync(problems_by_key, status)


def _is_incident_open(message: Notification) -> bool:
    return message.state == "firing" and bool(message.incident.problems)


def _key(message: Notification) -> tuple[str, bool]:
    """Return what a message's attempts are counted by. They begin again when its incident ends."""
    return message.id, _is_incident_open(message)


def _is_page(message: Notification) -> bool:
    is_new = _is_incident_open(message) and not message.is_reminder
    return is_new and message.incident.severity == "critical"


async def _try_store(store: Store, incidents: tuple[Incident, ...], *, skip_log: bool) -> bool:
    """Store incidents, and return whether that worked. A failure is logged unless ``skip_log``."""
    try:
        await store.propose((RecordIncidents(incidents),))
    except StoreError as error:
        # This fails while the cluster has members of an older release, so it is no warning.
        if not skip_log:
            log.info("cannot store the open incidents, so a restart may repeat them: %s", error)
        return False
    return True


async def _make_deliver_fn(config: NotifyConfig, instance_id: str) -> DeliverFn:
    """Create the notification sender in a thread, since its imports would block the event loop."""

    def build_deliver_fn() -> DeliverFn:
        from dnslb.daemon.notify.delivery import Sender  # noqa: PLC0415 - lazy: most tell nobody

        return Sender(config, instance_id).deliver

    return await trio.to_thread.run_sync(build_deliver_fn)
