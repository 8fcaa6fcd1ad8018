"""Writes the monitor list to the store that agents read, and restores it if it is overwritten.

Only the leader writes it, through the same write gate as DNS, with no wait between the gate's check
and the first byte (`leadership.md` 3.6). If another program keeps replacing the list, rewrites back
off, because every change makes all agents restart their checks. That back-off and the alerts
outlast a reload and a lapse of the lease, but a new list never waits.
"""

import logging
import math
import random
from collections import deque
from collections.abc import Callable

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.daemon.publish.zone_worker import WriteGate
from dnslb.decide.events_and_actions import PublishMonitorList
from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.election.lease import FencingToken
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, MonitorListStore, PreparedMonitorListWrite

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.daemon.monitor_list")

PREPARE_TIMEOUT_S = 10.0
SEND_TIMEOUT_S = 5.0
CONFLICT_WINDOW_S = 600.0
"""`CONFLICT_WRITES_MIN` rewrites within this time suggest that another program writes the list."""
CONFLICT_WRITES_MIN = 3
WRITE_HISTORY_MAX = 32
WRITE_FAILED_ALERT_KIND = Kind.MONITOR_LIST
CONFLICT_ALERT_KIND = Kind.MONITOR_LIST_CONTESTED
_WRITE_PAUSE_S = 0.5
"""The pause after each attempt to write the monitor list, even if the list was already correct or
this instance was not allowed to write.
"""
_FAILURE_BACKOFF = Backoff(initial_s=0.5, max_s=30.0, jitter=0.5)
_CONFLICT_BACKOFF = Backoff(initial_s=5.0, max_s=300.0, jitter=0.5)


class MonitorListWorker:
    """A background task that keeps the stored monitor list up to date.

    ``observe_duration_s`` receives the duration of each write; ``on_error`` is called for each
    failed one.
    """

    def __init__(
        self,
        store: MonitorListStore,
        gate: WriteGate,
        clock: Clock,
        alerts: Alerts,
        *,
        observe_duration_s: Callable[[float], None] = lambda seconds: None,
        on_error: Callable[[], None] = lambda: None,
        jitter: Callable[[], float] = random.random,
    ) -> None:
        self._store = store
        self._write_gate = gate
        self._clock = clock
        self._alerts = alerts
        self._observe_duration_s = observe_duration_s
        self._on_error = on_error
        self._get_jitter = jitter
        self._publish_request: PublishMonitorList | None = None
        self._wakeup = trio.lowlevel.ParkingLot()
        self._publish_scope: trio.CancelScope | None = None
        self._is_writer = False
        # The number of consecutive failed attempts, with whichever list.
        self._failure_count = 0
        # The list that this instance last left in the store; None if a write may have replaced it.
        self._stored_list: MonitorList | None = None
        # Whether another program has replaced that list, and it has not been restored yet.
        self._is_overwritten = False
        self._rewrite_times: deque[float] = deque(maxlen=WRITE_HISTORY_MAX)
        self._rewrite_due_mono = -math.inf

    def publish_nowait(self, request: PublishMonitorList) -> None:
        """Set the monitor list to keep in the store, and cancel any write of an older list.

        If ``request`` has no fencing token, nothing is written until the next call.
        """
        self._publish_request = request
        self._wakeup.unpark_all()
        if self._publish_scope is not None:
            self._publish_scope.cancel()

    def set_writer(self, is_writer: bool) -> None:
        """Follow `ControllerStatus.is_writer`. The next writer raises its own alerts."""
        if self._is_writer and not is_writer:
            self._end_failures()
            self._end_conflict()
            self._stored_list = None
            self._is_overwritten = False
        self._is_writer = is_writer

    async def run(self) -> None:
        """Maintain the monitor list until cancelled."""
        while True:
            request = self._publish_request
            if request is not None and request.token is not None:
                with trio.CancelScope() as self._publish_scope:
                    await self._keep_published(request, request.token)
                self._publish_scope = None
            else:
                await self._wakeup.park()

    async def _keep_published(self, request: PublishMonitorList, token: FencingToken) -> None:
        while True:
            if not (self._failure_count or self._is_overwritten):
                await self._wait_for_drift(request)
                self._is_overwritten = request.monitors == self._stored_list
            if self._is_overwritten and request.monitors == self._stored_list:
                await trio.sleep_until(self._rewrite_due_mono)
            try:
                is_stored = await self._write_if_changed(request, token)
            except SourceError as error:
                self._failure_count += 1
                self._report_failure(error)
                await trio.sleep(_FAILURE_BACKOFF.delay_s(self._failure_count, self._get_jitter()))
                continue
            if is_stored:
                self._stored_list = request.monitors
                self._is_overwritten = False
                self._end_failures()
            await trio.sleep(_WRITE_PAUSE_S)

    async def _wait_for_drift(self, request: PublishMonitorList) -> None:
        if self._rewrite_times:
            with trio.move_on_at(self._rewrite_times[-1] + CONFLICT_WINDOW_S):
                await self._store.wait_differs(request.monitors)
                return
            self._end_conflict()
        await self._store.wait_differs(request.monitors)

    async def _write_if_changed(self, request: PublishMonitorList, token: FencingToken) -> bool:
        """Write the monitor list if it differs from the stored list and this instance may write;
        return whether the store is now known to have it.
        """
        if self._write_gate.token_refusal_reason(token) is not None:
            return False
        prepared_write: PreparedMonitorListWrite | None = None
        with trio.move_on_after(PREPARE_TIMEOUT_S) as scope:
            prepared_write = await self._store.prepare(request.monitors)
        if scope.cancelled_caught:
            raise SourceError(
                f"reading the current list from etcd took longer than {PREPARE_TIMEOUT_S:g} s"
            )
        if prepared_write is None:
            return True
        if self._write_gate.token_refusal_reason(token) is not None:
            return False
        self._stored_list = None
        start_mono = self._clock.now().mono
        with self._write_gate.write_scope(token, SEND_TIMEOUT_S):
            await prepared_write.send()
            self._observe_duration_s(self._clock.now().mono - start_mono)
            log.info("the agents' list of health checks was written to etcd")
            if self._is_overwritten:
                self._count_rewrite()
            return True
        raise SourceError("the write was interrupted, so etcd may or may not have the new list")

    # --------------------------------------------------------------------------------- a rival

    def _count_rewrite(self) -> None:
        now_mono = self._clock.now().mono
        self._rewrite_times.append(now_mono)
        while self._rewrite_times[0] < now_mono - CONFLICT_WINDOW_S:
            self._rewrite_times.popleft()
        if (count := len(self._rewrite_times) - CONFLICT_WRITES_MIN + 1) > 0:
            self._rewrite_due_mono = now_mono + _CONFLICT_BACKOFF.delay_s(count, self._get_jitter())
            message = (
                "another program keeps overwriting the agents' list of health checks in etcd, "
                "so agents may check the wrong endpoints; dnslb restores the list within "
                f"{_CONFLICT_BACKOFF.max_s / 60:g} minutes each time"
            )
            next_step = (
                "find and stop the other writer, such as a second dnslb installation or the Go "
                "version of dnslb"
            )
            self._alerts.put("warning", CONFLICT_ALERT_KIND, "monitors", message, next_step)

    def _end_conflict(self) -> None:
        self._rewrite_times.clear()
        self._rewrite_due_mono = -math.inf
        self._alerts.clear(CONFLICT_ALERT_KIND)

    def _end_failures(self) -> None:
        self._failure_count = 0
        self._alerts.clear(WRITE_FAILED_ALERT_KIND)

    def _report_failure(self, error: SourceError) -> None:
        self._on_error()
        message = (
            "the list of health checks cannot be written to etcd, so agents keep their current "
            f"list: {error}"
        )
        next_step = "fix the reported etcd error; dnslb keeps retrying"
        self._alerts.put("warning", WRITE_FAILED_ALERT_KIND, "monitors", message, next_step)
