"""A fake daemon for dnslbctl: the real control server, over a status that the test sets.

It runs in its own thread because dnslbctl blocks, so the tests are plain functions.
"""

import contextlib
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.control.serializers import (
    HttpStatusLookup,
    InstanceInfo,
    RoundTripLookup,
    no_http_status,
    no_round_trip,
)
from dnslb.control.server import ControlServer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import Clock
from dnslb.net.listeners import open_unix_listener
from tests.doubles.operations import INSTANCE_INFO, NOW, FakeOperations
from tests.patience import WAIT_TIMEOUT_S


class FrozenClock(Clock):
    """A clock that is always at `NOW`, so that output is repeatable."""

    def now(self) -> Now:
        return NOW


class Daemon:
    """A fake daemon. ``history`` replaces the journal; None means that there is none."""

    def __init__(
        self,
        path: Path,
        fake_ops: FakeOperations,
        info: InstanceInfo,
        round_trip_s: RoundTripLookup = no_round_trip,
        get_http_status: HttpStatusLookup = no_http_status,
        history: Any = None,
    ) -> None:
        self.path = path
        self.fake_ops = fake_ops
        self.errors: list[Exception] = []
        self.certificate_expiries: dict[Monitor, float] = {}
        self.checked_monitors: list[Monitor] = []
        """The checks that clients have had repeated. All of them fail."""
        self._instance_info = info
        self._get_round_trip_s = round_trip_s
        self._get_http_status = get_http_status
        self._history = history
        self._started_event = threading.Event()
        self._trio_token: trio.lowlevel.TrioToken | None = None
        self._server: ControlServer | None = None
        self._thread = threading.Thread(target=trio.run, args=(self._run,))

    async def _run(self) -> None:
        self._trio_token = trio.lowlevel.current_trio_token()
        handlers = ControlHandlers(
            self.fake_ops,
            self.fake_ops,
            self._instance_info,
            FrozenClock(),
            get_round_trip_s=self._get_round_trip_s,
            get_http_status=self._get_http_status,
            history=self._history,
            run_check=self._run_check,
            get_certificate_expiries=lambda: self.certificate_expiries,
        )
        self._server = ControlServer(handlers, on_error=self.errors.append)
        listener = await open_unix_listener(self.path)
        async with trio.open_nursery() as nursery:
            await nursery.start(lambda **kwargs: self._serve(listener, **kwargs))
            self._started_event.set()

    async def _run_check(self, monitor: Monitor, names: Collection[str]) -> tuple[bool, str]:
        self.checked_monitors.append(monitor)
        return False, "connection refused"

    async def _serve(self, listener: object, **kwargs: object) -> None:
        assert self._server is not None
        await self._server.serve([listener], **kwargs)  # type: ignore[list-item, arg-type]

    def start(self) -> None:
        self._thread.start()
        assert self._started_event.wait(WAIT_TIMEOUT_S)

    def stop(self) -> None:
        with contextlib.suppress(trio.RunFinishedError):  # the test stopped it
            self.stop_soon()
        self._thread.join(10)
        assert not self._thread.is_alive()

    def set_status(self, status: ControllerStatus) -> None:
        trio.from_thread.run_sync(self.fake_ops.set_status, status, trio_token=self._trio_token)

    def emit_event_soon(self, entry: object) -> None:
        assert self._trio_token is not None
        self._trio_token.run_sync_soon(self.fake_ops.append_log, entry)  # type: ignore[arg-type]

    def stop_soon(self) -> None:
        assert self._trio_token is not None
        assert self._server is not None
        self._trio_token.run_sync_soon(self._server.shutdown)


@contextmanager
def running_daemon(path: Path, status: ControllerStatus, **options: object) -> Iterator[Daemon]:
    """Run a `Daemon`. `FakeOperations` gets the ``options`` that `Daemon` does not take."""
    history: Any = options.pop("history", None)
    instance_info = options.pop("info", INSTANCE_INFO)
    assert isinstance(instance_info, InstanceInfo)
    get_round_trip_s: Any = options.pop("round_trip_s", no_round_trip)
    operations = FakeOperations(status, **options)  # type: ignore[arg-type]
    daemon = Daemon(path, operations, instance_info, get_round_trip_s, history=history)
    daemon.start()
    try:
        yield daemon
    finally:
        daemon.stop()
    assert daemon.errors == []
