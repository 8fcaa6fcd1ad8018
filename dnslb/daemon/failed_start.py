"""Pages while a storage error keeps an instance from starting.

Such an instance does not run, or not for long enough, so its own notifier cannot page. The process
must not exit either. It may be unable to store that it has paged, and would page again each time
its supervisor restarts it. So `dnslb.daemon.process` repeats the start in the same process, and one
incident covers all attempts. An attempt sends its own notifications only once it has outlasted the
failed ones. If no receiver would get the page, the process exits instead, so that the supervisor
shows the failure.

No data can be stored about the incident, so its id is the same in every process of this instance.
An empty file, which usually fits on a full disk, tells the next process that the incident is open.
Only without that file does a process that ends resolve the incident.
"""

import logging
import math
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.config.config import Config
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from dnslb.control.metrics.server import HTTP_LIMITS, make_probe_handler
from dnslb.election.state_directory import open_and_chown, read_stamp
from dnslb.errors import StoreError
from dnslb.incidents.labels import label_of
from dnslb.incidents.notification import Notification
from dnslb.incidents.problems import digest
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import StatusAlert
from dnslb.net.clock import wall_s
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import ListenError, open_tcp_listeners
from dnslb.net.system.sdnotify import SystemdNotifier
lazy from dnslb.daemon.notify.delivery import Sender

log = logging.getLogger(__name__)

RETRY_S = 5.0
"""The pause before the next attempt to start."""
DELIVERY_RETRY_S = 10.0
STOP_TIMEOUT_S = 4.0
"""How long a process that is stopped may take to resolve the incident."""
MARKER_NAME = "start-has-failed"
_NEXT_STEP = f"fix the error that this alert quotes; dnslb retries every {RETRY_S:g} s"


class FailedStartIncident:
    """The incident for the failed starts of this process, and of earlier ones.

    Its notifications are delivered in ``nursery``.
    """

    def __init__(self, config: Config, nursery: trio.Nursery) -> None:
        self._config = config
        self._nursery = nursery
        self._marker = _Marker(config)
        self._page: _Page | None = None
        self._summary = f"{config.instance_id} cannot start, because it cannot use its stored state"

    @property
    def has_receiver(self) -> bool:
        return bool(_receivers(self._config))

    def report(self, error: StoreError) -> None:
        """Log a failed start, and page unless this process has already done so."""
        summary = f"{self._summary}. {error}"
        log.critical("%s Retrying in %g s.", summary, RETRY_S)
        if self._page is None:
            self._marker.create()
            self._page = self._start_page(summary)
        else:
            self._page.summary = summary

    async def wait_for_retry(
        self, systemd: SystemdNotifier, stop_signals: AsyncIterator[int]
    ) -> bool:
        """Wait until the next start is due. Return False if a stop signal arrives first."""
        assert self._page is not None
        summary = self._page.summary
        is_stopped = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_serve_probes, self._config)
            nursery.start_soon(systemd.run, lambda: summary)
            # systemd would otherwise restart the process at its start timeout, and it would page
            # again each time.
            await systemd.notify_ready_with_retry(summary)
            with trio.move_on_after(RETRY_S):
                await anext(stop_signals)
                is_stopped = True
            nursery.cancel_scope.cancel()
        return not is_stopped

    def resolve(self) -> None:
        """Resolve the incident after a complete start, if this process or another has opened it."""
        if self._page is None and self._marker.inherited_wall is not None:
            self._page = self._start_page(self._summary)
        if self._page is not None:
            self._page.resolve()

    async def aclose(self) -> None:
        """Resolve the incident, unless the next process will know that it is open."""
        if self._page is None or self._marker.is_present():
            return
        self._page.resolve(
            f"{self._config.instance_id} has stopped; if the cause remains, a new incident follows"
        )
        with trio.move_on_after(STOP_TIMEOUT_S):
            await self._page.done.wait()

    def _start_page(self, summary: str) -> _Page:
        page = _Page(self._config, summary, self._marker)
        self._nursery.start_soon(page.run)
        return page


def _receivers(config: Config) -> list[Receiver]:
    """Return the receivers that get alerts about the instance itself."""
    if config.notify is None or config.dry_run:
        return []
    return [receiver for receiver in config.notify.receivers if not receiver.match]


async def _serve_probes(config: Config) -> None:
    """Pass the liveness probe, so that Kubernetes does not restart the pod."""
    try:
        listeners = await open_tcp_listeners(config.port, config.listen)
    except ListenError as error:
        log.warning("cannot serve /healthz meanwhile: %s", error)
        return
    async with AsyncExitStack() as stack:
        for listener in listeners:
            stack.push_async_callback(trio.aclose_forcefully, listener)
        handler = make_probe_handler(lambda: "the stored state cannot be used")
        server = HttpServer(handler, limits=HTTP_LIMITS, on_error=_log_request_error)
        await server.serve(listeners)


def _log_request_error(error: Exception) -> None:
    log.error("internal error while handling a request", exc_info=error)


class _Marker:
    """The empty file that exists while the incident is open.

    A Lease replica has none, because its files may end with its pod.
    """

    def __init__(self, config: Config) -> None:
        self._path = config.state_dir / MARKER_NAME
        self._is_used = config.has_state_directory and config.kubernetes is None
        stamp = read_stamp(self._path) if self._is_used else None
        self.inherited_wall = None if stamp is None else stamp.modified_ns / 1e9
        """When an earlier process created the file, if one did."""

    def is_present(self) -> bool:
        return self._is_used and read_stamp(self._path) is not None

    def create(self) -> None:
        if not self._is_used or self.is_present():
            return
        try:
            os.close(open_and_chown(self._path, os.O_RDWR | os.O_CREAT))
        except OSError as error:
            log.warning("cannot create %s: %s", self._path, error.strerror)

    def remove(self) -> None:
        if not self.is_present():
            return
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot remove %s: %s", self._path, error.strerror)


class _Page:
    """The notifications of one critical incident."""

    def __init__(self, config: Config, summary: str, marker: _Marker) -> None:
        notify = config.notify or NotifyConfig()
        self._owner_id = config.owner_id or config.instance_id
        self._notify = replace(notify, installation=notify.installation or self._owner_id)
        self._receivers = _receivers(config)
        self._instance_id = config.instance_id
        self._kind = Kind.STATE_DIRECTORY if config.kubernetes is None else Kind.KUBERNETES_STATE
        self._marker = marker
        self._since_wall = marker.inherited_wall or wall_s()
        self.summary = summary
        """The text of the next notification."""
        self._resolution: Notification | None = None
        self._resolved = trio.Event()
        self.done = trio.Event()
        """Set once every receiver that has the incident also has its resolution."""

    @property
    def _alert(self) -> StatusAlert:
        return StatusAlert(
            "critical", self._kind, self._instance_id, self._since_wall, self.summary, _NEXT_STEP
        )

    @property
    def _incident(self) -> Incident:
        return Incident(
            id=digest(self._owner_id, self._kind, self._instance_id, "start"),
            severity="critical",
            since_wall=self._since_wall,
            summary=self.summary,
            problems=(),
            title=label_of(self._alert),
            kind=self._kind,
        )

    def resolve(self, *notes: str) -> None:
        """Send the resolution. Repeated calls have no effect."""
        if self._resolution is None:
            incident = replace(self._incident, ended_wall=wall_s())
            self._resolution = Notification(incident, "resolved", notes=notes)
            self._resolved.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for receiver in self._receivers:
                nursery.start_soon(self._notify_receiver, receiver)
        await self._resolved.wait()
        self._marker.remove()
        self.done.set()

    async def _notify_receiver(self, receiver: Receiver) -> None:
        sender = Sender(self._notify, receiver, self._instance_id)
        sent_wall = None
        while self._resolution is None:
            message = Notification(self._incident, "firing", (self._alert,))
            if sent_wall is not None:
                incident = replace(message.incident, sent_wall=sent_wall)
                message = replace(message, incident=incident, is_reminder=True)
            if (pause_s := await _send(sender, message)) is None:
                sent_wall = wall_s()
                pause_s = self._notify.remind_every_s or math.inf
            with trio.move_on_after(pause_s):
                await self._resolved.wait()
        has_incident = sent_wall is not None or self._marker.inherited_wall is not None
        while has_incident:
            if (pause_s := await _send(sender, self._resolution)) is None:
                return
            await trio.sleep(pause_s)


async def _send(sender: Sender, message: Notification) -> float | None:
    """Return None if the message was delivered, and otherwise the pause before a retry."""
    if (failure := await sender.deliver(message, wall_s())) is None:
        return None
    log.warning("cannot notify of the failed start; will retry: %s", failure.reason)
    return max(failure.retry_after_s, DELIVERY_RETRY_S)
