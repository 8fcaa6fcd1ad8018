"""Records Events in each cluster that declares names, while this instance leads.

It only reads the status and what the sources list, and runs in tasks of its own, so no DNS change
waits for it. It looks once a second, which batches changes.
"""

from collections.abc import Callable, Sequence

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.events.tracker import ReportTracker
from dnslb.discovery.events.writer import EventWriter, SendRequest
from dnslb.discovery.refusal import Refusal
from dnslb.model.balancers.discovered_names import DeclaredNames
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import Clock
from dnslb.ports import Alerts

UPDATE_INTERVAL_S = 1.0
NOTICE_SUBJECT = "Kubernetes Events"
_HOSTS_PER_STEP = 50
_STEP_PAUSE_S = 0.01
"""The pause after `_HOSTS_PER_STEP` hosts, so that a mass failover keeps most of the CPU."""

type Reading = tuple[Sequence[DeclaringObject], Sequence[Refusal]]
"""The objects of a source, and the refusals of all sources."""


class EventNotice:
    """The one notice about all sources in which Events cannot be recorded."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self._problems_by_source: dict[str, str] = {}

    def set_problem(self, source: str, problem: str) -> None:
        if problem == self._problems_by_source.get(source, ""):
            return
        self._problems_by_source[source] = problem
        problems = {key: text for key, text in self._problems_by_source.items() if text}
        self._problems_by_source = problems
        if not problems:
            self._alerts.clear(Kind.ENDPOINTS_FROM, NOTICE_SUBJECT)
            return
        text = (
            f"dnslb cannot record Events for {join_limited([*problems], 3)}, so kubectl describe "
            "does not show teams the state of their names; DNS is not affected. "
            f"{next(iter(problems.values()))}"
        )
        step = "allow dnslb to create events; see docs/guides/discovered-names.md#permissions"
        self._alerts.put("info", Kind.ENDPOINTS_FROM, NOTICE_SUBJECT, text, step)


class EventRecorder:
    """Records the Events of one Kubernetes source.

    ``read`` returns None while the source cannot be read. A dry run records nothing.
    ``declarations`` has the declarations from before the first reading.
    """

    def __init__(
        self,
        source: str,
        read: Callable[[], Reading | None],
        get_status: Callable[[], ControllerStatus | None],
        send: SendRequest,
        notice: EventNotice,
        clock: Clock,
        declarations: DeclaredNames,
    ) -> None:
        self._source = source
        self._read = read
        self._get_status = get_status
        self._notice = notice
        self._clock = clock
        self._tracker = ReportTracker(source, declarations)
        self._writer = EventWriter(
            self._tracker.outbox, self._tracker.uids, send, clock, lambda: self._is_up_to_date
        )
        self._is_up_to_date = False

    async def run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._writer.run)
                while True:
                    await trio.sleep(UPDATE_INTERVAL_S)
                    await self._update()
                    self._notice.set_problem(self._source, self._writer.problem)
        finally:
            self._notice.set_problem(self._source, "")

    async def _update(self) -> None:
        reading = self._read()
        status = self._get_status()
        if reading is None or status is None or status.lease is None or status.dry_run:
            self._is_up_to_date = False
            return
        self._is_up_to_date = True
        steps = self._tracker.update(*reading, status, self._clock.now().mono)
        for count, _ in enumerate(steps, 1):
            if count % _HOSTS_PER_STEP == 0:
                await trio.sleep(_STEP_PAUSE_S)
