"""Admission, the controller and the Events together, with clusters that the test controls."""

from dataclasses import dataclass, field

import trio

from dnslb.decide.events_and_actions import EndpointsDiscovered, ReportArrived
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.events.outbox import DueEvent
from dnslb.discovery.events.report import Report
from dnslb.discovery.events.tracker import ReportTracker
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.names.host_trackers import HostTrackers
from dnslb.discovery.names.ownership import OwnershipEvidence
from dnslb.discovery.names.reader import NameReader, make_resolver
from dnslb.model.balancers.discovered_names import NameTable
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.votes import health
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from tests.decide.controller_sim import ControllerSim, settings
from tests.doubles.name_tables import DOMAIN

WEB = f"web.{DOMAIN}"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
BAD_PATH = "/missing"


def make_object(
    address: str, namespace: str = "shop", kind: str = "Ingress", path: str = ""
) -> DeclaringObject:
    return DeclaringObject(namespace, f"{kind} {namespace}/web", (WEB,), (Target(address),), path)


@dataclass
class ListedObjects:
    """A source of names, which cannot be read while it has a problem."""

    objects: list[DeclaringObject] = field(default_factory=list)
    problem: SourceProblem | None = None
    is_waiting = False

    def read_objects(self) -> list[DeclaringObject] | None:
        return None if self.problem else list(self.objects)


class PlatformSim:
    """A leader with one table. It records the Events of the first source."""

    def __init__(self, table: NameTable) -> None:
        self._keys = table.sources
        self.sources = [ListedObjects() for _ in table.sources]
        self.status_by_address: dict[str, int] = {}
        self.events: list[DueEvent] = []
        self.sim = ControllerSim(settings(name_tables=(table,), agents=("a1",)))
        self.restart()

    def restart(self) -> None:
        old = self.sim
        now = Now(50.0, 50.0, old.now.wall + 1)
        self.sim = ControllerSim(
            old.settings, records=old.records, state=old.state, now=now
        ).start()
        clock = Clock()
        self.reader = NameReader(clock, HostTrackers(make_resolver, clock), KubeconfigSelector())
        self.reader._sources = dict(zip(self._keys, self.sources, strict=True))
        self._tracker = ReportTracker(self._keys[0], self.sim.state.declarations)

    async def run(self, seconds: int, step_s: int = 2) -> None:
        for _ in range(0, seconds, step_s):
            await trio.lowlevel.checkpoint()
            await self._admit()
            self._check()
            self.sim.wait(step_s)
            self._record_events()

    async def _admit(self) -> None:
        state = self.sim.state
        reserved = {name: row.namespace for name, row in state.reservations.items()}
        changes = await self.reader.read_changes(
            self.sim.settings, state.discovered, None, OwnershipEvidence(reserved)
        )
        self.sim.feed(EndpointsDiscovered(changes, self.reader.readable_sources))

    def _status_for(self, monitor: Monitor) -> int:
        return 404 if monitor.path == BAD_PATH else self.status_by_address.get(monitor.host, 200)

    def _check(self) -> None:
        monitors = self.sim.status.monitors
        codes = list(map(self._status_for, monitors.monitors))
        votes = bytes(health.UP if code == 200 else health.DOWN for code in codes)
        reasons = {i: Reason("status", status=code) for i, code in enumerate(codes) if code != 200}
        now = self.sim.now
        report = health.Report("a1", monitors, votes, now.mono, now.wall, reasons=reasons)
        self.sim.feed(ReportArrived(report))

    def _record_events(self) -> None:
        now_s = self.sim.now.mono
        if (objects := self.sources[0].read_objects()) is None:
            return
        list(self._tracker.update(objects, self.reader.refusals, self.sim.status, now_s))
        while event := self._tracker.outbox.next_event(now_s):
            self._tracker.outbox.mark_recorded(event, now_s)
            self.events.append(event)

    def newest_event(self, label: str = "Ingress shop/web") -> Report:
        return [event.report for event in self.events if event.label == label][-1]

    @property
    def pages(self) -> list[str]:
        alerts = self.sim.status.attention
        return [f"{a.sentence}; {a.next}" for a in alerts if a.severity == "critical"]
