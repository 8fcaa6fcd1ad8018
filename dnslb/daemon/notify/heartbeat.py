"""Requests a heartbeat URL once a minute, as a dead man's switch for dnslb itself.

Only the leader sends heartbeats, and only after the controller has completed a pass. A process that
has just recovered from a crash sends none, or a crash loop would look healthy. They also stop while
no receiver accepts a page, since that is the only way left to reach the operator. The monitoring
service (Healthchecks.io, Uptime Kuma, Cronitor or similar) alerts when they stop. This runs in the
background and must never delay other work.
"""

import logging
import random
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.daemon.notify.secret_files import SecretRereader
from dnslb.model.views.status import ControllerStatus
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock, next_tick
from dnslb.ports import Alerts, Observable
lazy from dnslb.daemon.notify.delivery import DeliveryFailure, WebhookClient

HEARTBEAT_INTERVAL_S = 60.0
POLL_INTERVAL_S = 1.0
RETRY_AFTER_BUG_S = 60.0
FAILURE_ALERT_KIND = Kind.HEARTBEAT_FAILED
_BACKOFF = Backoff(initial_s=10.0, max_s=HEARTBEAT_INTERVAL_S)
"""The backoff after a failed heartbeat.

It starts at 10 s because Healthchecks.io accepts only five requests a minute.
"""

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.daemon.heartbeat")

type SendHeartbeatFn = Callable[[float], Awaitable["DeliveryFailure | None"]]
"""Sends one heartbeat request, given the wall-clock time."""


class HeartbeatSender:
    """A background task that sends heartbeats while this instance may write to DNS.

    ``is_stable`` returns False during the first minute after an unclean start. ``request_status``
    requests a controller pass, which publishes a new ``status``. ``make_call`` creates the function
    that sends the request; the default uses `delivery`.
    """

    def __init__(
        self,
        config: NotifyConfig | None,
        clock: Clock,
        status: Observable[ControllerStatus],
        *,
        may_write: Callable[[], bool],
        is_stable: Callable[[], bool],
        has_undelivered_page: Callable[[], bool],
        request_status: Callable[[], None],
        alerts: Alerts,
        make_call: Callable[[Secret], Awaitable[SendHeartbeatFn]] | None = None,
    ) -> None:
        self._clock = clock
        self._status = status
        self._may_write = may_write
        self._is_stable = is_stable
        self._has_undelivered_page = has_undelivered_page
        self._is_suspended = False
        self._request_status = request_status
        self._alerts = alerts
        self._make_send_fn = make_call or _make_send_fn
        # When this instance was last seen to hold the lease.
        self._led_mono = float("-inf")
        self._rereader = SecretRereader()
        self.reconfigure(config)

    def reconfigure(self, config: NotifyConfig | None) -> None:
        """Apply new settings and send a heartbeat immediately, since the URL may have been
        corrected.
        """
        self._config = config or NotifyConfig()
        self._send_heartbeat: SendHeartbeatFn | None = None
        self._failure_count = 0
        self._due_mono = float("-inf")

    @property
    def _url(self) -> Secret | None:
        return self._config.heartbeat

    async def run(self) -> None:
        """Send heartbeats until cancelled."""
        while True:
            next_tick_mono = next_tick(POLL_INTERVAL_S)
            is_due_before_tick = self._clock.now().mono < self._due_mono < next_tick_mono
            await trio.sleep_until(self._due_mono if is_due_before_tick else next_tick_mono)
            try:
                await self._send_if_due()
            except Exception as error:
                # A bug in the heartbeat must not stop DNS failover.
                log.exception("the heartbeat failed: this is a bug in dnslb")
                # Put only the exception's type in the alert: its message may contain a secret, and
                # only the log masks secrets.
                reason = f"this is a bug in dnslb ({type(error).__name__})"
                self._raise_failure_alert(reason, "report this bug, and include dnslb's log")
                await trio.sleep(RETRY_AFTER_BUG_S)

    async def _send_if_due(self) -> None:
        url = self._url
        if url is None or not self._may_write():
            # A lapse of the lease is no recovery. After a whole interval, another instance sends.
            if url is None or self._clock.now().mono >= self._led_mono + HEARTBEAT_INTERVAL_S:
                self._alerts.clear(FAILURE_ALERT_KIND)
            return
        self._led_mono = self._clock.now().mono
        if self._clock.now().mono < self._due_mono or not self._is_stable():
            return
        self._update_suspension()
        if self._is_suspended:
            return
        await self._reread_url()
        if (url := self._url) is None:
            return
        revision = self._status.revision
        self._request_status()
        await self._status.wait_changed(revision)
        if self._send_heartbeat is None:
            self._send_heartbeat = await self._make_send_fn(url)
        if not self._may_write() or self._url != url:
            return
        start_time = self._clock.now()
        self._due_mono = start_time.mono + HEARTBEAT_INTERVAL_S
        failure = await self._send_heartbeat(start_time.wall)
        if self._url != url:
            return
        if failure is None:
            self._failure_count = 0
            self._alerts.clear(FAILURE_ALERT_KIND)
            return
        self._failure_count += 1
        delay_s = max(_BACKOFF.delay_s(self._failure_count, random.random()), failure.retry_after_s)
        self._due_mono = self._clock.now().mono + delay_s
        test_command = "dnslb notify test --config FILE"
        next_step = f"check the [notify] settings and the receiver, then run {test_command}"
        self._raise_failure_alert(
            f"{self._config.heartbeat_description} {failure.reason}", next_step
        )

    def _update_suspension(self) -> None:
        was_suspended = self._is_suspended
        self._is_suspended = self._has_undelivered_page()
        if self._is_suspended and not was_suspended:
            log.warning("heartbeats are suspended until a receiver accepts the pending page")
        elif was_suspended and not self._is_suspended:
            log.info("heartbeats resumed")

    async def _reread_url(self) -> None:
        old_config = self._config
        config = await self._rereader.heartbeat(old_config)
        if self._config is old_config and config != old_config:
            self.reconfigure(config)

    def _raise_failure_alert(self, error: str, next_step: str) -> None:
        message = f"the heartbeat failed, so your monitoring may report dnslb as down: {error}"
        self._alerts.put("warning", FAILURE_ALERT_KIND, FAILURE_ALERT_KIND, message, next_step)


async def _make_send_fn(url: Secret) -> SendHeartbeatFn:
    """Create the heartbeat sender in a thread, because its imports would block the event loop."""

    def build_send_fn() -> SendHeartbeatFn:
        return partial(WebhookClient(url.reveal()).send, "GET")

    return await trio.to_thread.run_sync(build_send_fn)
