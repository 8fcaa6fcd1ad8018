"""Pages, and retries the start, while a Raft member cannot write its log.

Such a member cannot run, so the usual notifier does not exist. It must not exit either: nobody
would be paged if it is the only member, or if the other members' disks are full too.

No data can be stored about the incident, so its id is the same in every process of this member.
An empty file, which usually fits on a full disk, tells the next process that the incident is open.
Only if that file cannot be created does a process that is stopped resolve the incident.
"""

import logging
import math
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from dataclasses import replace

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.config.config import Config
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from dnslb.control.metrics.server import HTTP_LIMITS, make_probe_handler
from dnslb.daemon.instance import Instance
from dnslb.election.state_directory import open_and_chown, read_stamp
from dnslb.errors import LogNotWritable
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
MARKER_NAME = "log-was-unwritable"
_NEXT_STEP = f"free disk space, or repair the disk; dnslb retries every {RETRY_S:g} s"


class UnwritableLogWait:
    """The time from a start that has failed with ``error`` until one succeeds."""

    def __init__(self, config: Config, error: LogNotWritable, systemd: SystemdNotifier) -> None:
        self._config = config
        self._systemd = systemd
        self._summary = f"{_describe_problem(config)}: {error.reason}"

    async def run(
        self, build: Callable[[], Instance], stop_signals: AsyncIterator[int], nursery: trio.Nursery
    ) -> Instance | None:
        """Return the instance once ``build`` succeeds, or None after a stop signal.

        The incident's resolution may still be retried in ``nursery`` afterwards.
        """
        log.critical("%s; %s", self._summary, _NEXT_STEP)
        marker = _Marker(self._config)
        page = _Page(self._config, self._summary, marker)
        is_marked = marker.create()
        nursery.start_soon(page.run)
        with trio.CancelScope() as stop_scope:
            async with trio.open_nursery() as waiting:
                waiting.start_soon(self._serve_probes)
                waiting.start_soon(self._systemd.run, lambda: self._summary)
                waiting.start_soon(_cancel_on_signal, stop_signals, stop_scope)
                # systemd would otherwise restart the process at its start timeout, and it would
                # page again each time.
                await self._systemd.notify_ready_with_retry(self._summary)
                instance = await _retry(build)
                waiting.cancel_scope.cancel()
            log.info("the Raft log is writable again")
            page.resolve()
            return instance
        if is_marked:
            return None
        page.resolve(
            f"{self._config.instance_id} has stopped; if the cause remains, a new incident follows"
        )
        with trio.move_on_after(STOP_TIMEOUT_S):
            await page.done.wait()
        return None

    async def _serve_probes(self) -> None:
        """Pass the liveness probe, so that Kubernetes does not restart the pod."""
        try:
            listeners = await open_tcp_listeners(self._config.port, self._config.listen)
        except ListenError as error:
            log.warning("cannot serve /healthz meanwhile: %s", error)
            return
        async with AsyncExitStack() as stack:
            for listener in listeners:
                stack.push_async_callback(trio.aclose_forcefully, listener)
            handler = make_probe_handler(lambda: "the Raft log is not writable")
            server = HttpServer(handler, limits=HTTP_LIMITS, on_error=_log_request_error)
            await server.serve(listeners)


def resolve_earlier_page(config: Config, nursery: trio.Nursery) -> None:
    """Resolve the incident, if an earlier process of this member has left it open."""
    marker = _Marker(config)
    if marker.inherited_wall is not None:
        page = _Page(config, _describe_problem(config), marker)
        page.resolve()
        nursery.start_soon(page.run)


def _describe_problem(config: Config) -> str:
    return f"{config.instance_id} cannot write its Raft log, so it takes no part in the cluster"


def _log_request_error(error: Exception) -> None:
    log.error("internal error while handling a request", exc_info=error)


async def _retry(build: Callable[[], Instance]) -> Instance:
    while True:
        await trio.sleep(RETRY_S)
        try:
            return build()
        except LogNotWritable as error:
            log.debug("the start has failed again: %s", error.reason)


async def _cancel_on_signal(signals: AsyncIterator[int], scope: trio.CancelScope) -> None:
    await anext(signals)
    scope.cancel()


class _Marker:
    """The empty file that exists while the incident is open."""

    def __init__(self, config: Config) -> None:
        assert config.raft is not None
        self._path = config.raft.directory / MARKER_NAME
        stamp = read_stamp(self._path)
        self.inherited_wall = None if stamp is None else stamp.modified_ns / 1e9
        """When an earlier process created the file, if one did."""

    def create(self) -> bool:
        """Return whether the file exists now."""
        if self.inherited_wall is not None:
            return True
        try:
            os.close(open_and_chown(self._path, os.O_RDWR | os.O_CREAT))
        except OSError as error:
            log.warning("cannot create %s: %s", self._path, error.strerror)
            return False
        return True

    def remove(self) -> None:
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot remove %s: %s", self._path, error.strerror)


class _Page:
    """One critical incident, for every receiver without ``match``."""

    def __init__(self, config: Config, summary: str, marker: _Marker) -> None:
        notify = config.notify or NotifyConfig()
        owner_id = config.owner_id or config.instance_id
        self._notify = replace(notify, installation=notify.installation or owner_id)
        self._instance_id = config.instance_id
        self._marker = marker
        since_wall = marker.inherited_wall or wall_s()
        self._alert = alert = StatusAlert(
            "critical", Kind.STATE_DIRECTORY, config.instance_id, since_wall, summary, _NEXT_STEP
        )
        self._incident = Incident(
            id=digest(owner_id, alert.kind, alert.subject, "start"),
            severity="critical",
            since_wall=alert.since_wall,
            summary=summary,
            problems=(),
            title=label_of(alert),
            kind=alert.kind,
        )
        self._resolution: Notification | None = None
        self._resolved = trio.Event()
        self.done = trio.Event()
        """Set once every receiver that has the incident also has its resolution."""

    def resolve(self, *notes: str) -> None:
        incident = replace(self._incident, ended_wall=wall_s())
        self._resolution = Notification(incident, "resolved", notes=notes)
        self._resolved.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for receiver in self._notify.receivers:
                if not receiver.match:
                    nursery.start_soon(self._notify_receiver, receiver)
        await self._resolved.wait()
        self._marker.remove()
        self.done.set()

    async def _notify_receiver(self, receiver: Receiver) -> None:
        sender = Sender(self._notify, receiver, self._instance_id)
        message = Notification(self._incident, "firing", (self._alert,))
        has_incident = self._marker.inherited_wall is not None
        while self._resolution is None:
            if (pause_s := await _send(sender, message)) is None:
                has_incident = True
                incident = replace(self._incident, sent_wall=wall_s())
                message = replace(message, incident=incident, is_reminder=True)
                pause_s = self._notify.remind_every_s or math.inf
            with trio.move_on_after(pause_s):
                await self._resolved.wait()
        while has_incident:
            if (pause_s := await _send(sender, self._resolution)) is None:
                return
            await trio.sleep(pause_s)


async def _send(sender: Sender, message: Notification) -> float | None:
    """Return None if the message was delivered, and otherwise the pause before a retry."""
    if (failure := await sender.deliver(message, wall_s())) is None:
        return None
    log.warning("cannot notify of the unwritable Raft log; will retry: %s", failure.reason)
    return max(failure.retry_after_s, DELIVERY_RETRY_S)
