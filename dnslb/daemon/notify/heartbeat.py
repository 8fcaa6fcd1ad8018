"""Calls a URL once a minute, so that somebody else notices when dnslb does not work any more.

Only the instance that may write calls, and only after a step of the controller. The service that
is called (Healthchecks.io, Uptime Kuma, Cronitor and others) alarms when the calls end. Runs in the
background; nothing may wait for it.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

import trio

from dnslb.config.notify import NotifyConfig
from dnslb.config.value_parsing import Secret
from dnslb.daemon.logs import file_of
from dnslb.model.status import Status
from dnslb.net.clock import Backoff, Clock
from dnslb.ports import Alerts, Watched

if TYPE_CHECKING:
    from dnslb.daemon.notify.delivery import Refused

EVERY_S = 60.0
LOOK_S = 1.0
DEFECT_S = 60.0
FAILED = "heartbeat-failed"
_AGAIN = Backoff(first_s=10.0, max_s=EVERY_S)
"""Healthchecks.io drops more than five calls a minute."""

log = logging.getLogger("dnslb.daemon.heartbeat")  # JSON logs show this name

Call = Callable[[float], Awaitable["Refused | None"]]
"""Calls the URL; gets the time of the wall clock."""


class Heartbeat:
    """``may_write``: whether this instance may write now. ``wake`` asks the controller for a step,
    which publishes a new ``status``. ``make_call``: None for that of `delivery`."""

    def __init__(
        self,
        config: NotifyConfig | None,
        clock: Clock,
        status: Watched[Status],
        *,
        may_write: Callable[[], bool],
        wake: Callable[[], None],
        alerts: Alerts,
        make_call: Callable[[Secret], Awaitable[Call]] | None = None,
    ) -> None:
        self._clock = clock
        self._status = status
        self._may_write = may_write
        self._wake = wake
        self._alerts = alerts
        self._make_call = make_call or _make_call
        self.reconfigure(config)

    def reconfigure(self, config: NotifyConfig | None) -> None:
        """Calls at once, since a person may have corrected the URL."""
        self._url = None if config is None else config.heartbeat
        self._receiver = "" if config is None else config.heartbeat_receiver
        self._call: Call | None = None
        self._failures = 0
        self._due_mono = float("-inf")

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            await trio.sleep(LOOK_S)
            try:
                await self._look()
            except Exception as error:
                # DNS has to be looked after, whatever is wrong here.
                log.exception("the heartbeat failed: this is a defect")
                # Its text could have a secret, which only the log can hide.
                name = type(error).__name__
                self._alert(f"this is a defect of dnslb ({name})", "report it, with the log")
                await trio.sleep(DEFECT_S)

    async def _look(self) -> None:
        url = self._url
        if url is None or not self._may_write():
            self._alerts.clear(FAILED)
            return
        if self._clock.now().mono < self._due_mono:
            return
        revision = self._status.revision
        self._wake()
        await self._status.wait_changed(revision)
        if self._call is None:
            self._call = await self._make_call(url)
        if not self._may_write() or self._url != url:
            return
        began = self._clock.now()
        self._due_mono = began.mono + EVERY_S
        refused = await self._call(began.wall)
        if self._url != url:
            return
        if refused is None:
            self._failures = 0
            self._alerts.clear(FAILED)
            return
        self._failures += 1
        if (file := file_of(url)) is not None and await trio.to_thread.run_sync(file.renew):
            self._call = None
        delay_s = max(_AGAIN.delay_s(self._failures, random.random()), refused.retry_after_s)
        self._due_mono = self._clock.now().mono + delay_s
        sentence = f"{self._receiver} {refused.why}"
        self._alert(sentence, "correct [notify], and try it with: dnslb notify test -cfg FILE")

    def _alert(self, error: str, next_step: str) -> None:
        sentence = f"an alarm may say that dnslb is dead, though it works: {error}"
        self._alerts.put("warning", FAILED, FAILED, sentence, next_step)


async def _make_call(url: Secret) -> Call:
    """It loads much, for which the event loop must not stand still."""

    def make() -> Call:
        from dnslb.daemon.notify.delivery import WebReceiver  # noqa: PLC0415 - lazy: most need none

        return partial(WebReceiver(url.reveal()).ask, "GET")

    return await trio.to_thread.run_sync(make)
