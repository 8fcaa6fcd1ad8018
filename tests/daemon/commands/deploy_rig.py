"""Runs operator commands against the real controller, in simulated time and with in-memory DNS."""

from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest
import trio

from dnslb.control.stop_advice import fetch_stop_advice
from dnslb.daemon.commands.routes.address_owners import AddressOwners
from dnslb.daemon.commands.routes.cname_site_checks import CnameSiteChecks
from dnslb.daemon.commands.routes.cname_targets import CnameTargets
from dnslb.daemon.commands.routes.machine_routes import MachineRoutes
from dnslb.daemon.commands.submit import DaemonOperations
from dnslb.daemon.commands.unchecked.unchecked_names import UncheckedNames
from dnslb.daemon.observe.event_log import EventLog
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.decide.events_and_actions import (
    CommandReceived,
    ReportArrived,
    SettingsChanged,
    UncheckedNamesChanged,
)
from dnslb.errors import StoreError
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, cname_endpoint
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.served_answers import ServedAnswers
from dnslb.model.operator_commands import Command, CommandKind, CommandReply
from dnslb.model.state.stored_state import State, StateChange
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult
from dnslb.net.watchable import Watchable
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.operations import VERIFIED_ZONE, make_status
from tests.fake_clock import FakeClock

WEB1, WEB2, MAIL1, MAIL2 = (f"192.0.2.{octet}" for octet in (1, 2, 11, 12))
SERVERS = {WEB1: "web1", MAIL1: "web1", WEB2: "web2", MAIL2: "web2"}
TICK_S = 10.0
NO_ROUTE = Reason("not-checked", "this machine has no route to the endpoint")


def no_routes() -> MachineRoutes:
    """Return the routes of an installation without ``[servers]`` and CNAME records."""
    return MachineRoutes(AddressOwners({}), CnameTargets(pytest.fail), CnameSiteChecks(pytest.fail))


def no_unchecked_names(passes: ReportedPasses | None = None) -> UncheckedNames:
    """Return a tracker that ignores the names of a clear, for tests without a store."""
    status = Watchable(make_status().awaiting(1))
    passes = passes or ReportedPasses()
    return UncheckedNames(status, FakeClock(), passes, pytest.fail, Mock(), lambda: False, Mock())


def site(label: str, *addresses: str, **policy: Any) -> LoadBalancer:
    """Return a name with checks of its own, by default on both servers."""
    urls = (f"http://{address}:80/{label}" for address in addresses or (WEB1, WEB2))
    return make_balancer(f"{label}.example.org", *urls, **{"ttl": 5, **policy})


def alias(label: str, *targets: str, **check: Any) -> LoadBalancer:
    """Return a CNAME load balancer, with its targets in the order of their priorities."""
    name = f"{label}.example.org"
    endpoints = (
        cname_endpoint(
            name,
            EndpointSpec(Monitor("http", target, 80, f"/{label}", **check), target, priority),
            target,
        )
        for priority, target in enumerate(targets)
    )
    return make_balancer(name, *endpoints, record="CNAME", ttl=30)


class DeployRig:
    """A leader whose agent notices a change of ``broken`` only when it is asked to check."""

    def __init__(self, servers: Mapping[str, str], predecessor: DeployRig | None) -> None:
        self._clock = FakeClock()
        self.failure_reason: Reason | None = None
        """The reason that the agent gives for each down vote, if any."""
        self.broken: set[tuple[str, str]] = set()
        """The label of each site that fails, with the address."""
        self.hung: set[tuple[str, str]] = set()
        """The same for those on which the leader's one-off checks time out."""
        self.rejecting: set[tuple[str, str]] = set()
        """The same for those whose responses may be a limiter's, and therefore decide no vote."""
        self.unreachable: set[str] = set()
        """The addresses to which the agent has no route."""
        self.queued: set[str] = set()
        """The names whose first checks are still queued at most agents, as after a restart."""
        self.check_duration_s = 0.01
        self.next_results: list[bool | None] = []
        """The results of the leader's next one-off checks, whatever is broken."""
        self.lookups: dict[str, LookupResult[str]] = {}
        self.steered: dict[str, Any] = {}
        self.store_error = ""
        self.zone = replace(VERIFIED_ZONE, confirmed_wall=0.0)
        self.has_views = True
        """Whether the status has the names; if not, they all await their first evaluation."""
        self.reports_passes = True
        self.is_leader = True
        self.requested: list[Monitor] = []
        """All checks whose passes were requested, in order."""
        self.one_off_checks: list[Monitor] = []
        self.queries: list[RRsetKey] = []
        self.stale_records: dict[RRsetKey, tuple[str, ...]] = {}
        """What the name server returns instead of the current records."""
        self._queue: dict[Monitor, None] = {}
        self._passes = ReportedPasses()
        self._passed_mono: dict[Monitor, float] = {}
        self._votes: dict[Monitor, int] = {}
        self.sim = ControllerSim(settings(), now=self._clock.now())
        if predecessor:
            self.sim.state = predecessor.sim.state
            self.sim.records = predecessor.sim.records
        self.status: Watchable[Any] = Watchable(None)
        self.owners = AddressOwners(servers)
        self.operations = DaemonOperations(
            self.status,
            EventLog(),
            self._clock,
            post_event=self._submit,
            check_endpoints=self._check,
            find_rejected=self._find_rejected,
            query_name_servers=self._query,
            refresh_zone=pytest.fail,
            forecast=pytest.fail,
            check_deletion=pytest.fail,
            routes=MachineRoutes(
                self.owners, CnameTargets(self._look_up), CnameSiteChecks(self._run_check)
            ),
            unchecked=UncheckedNames(
                self.status,
                self._clock,
                self._passes,
                self._request,
                self,
                lambda: self.is_leader,
                self._feed,
            ),
        )
        self.operations.observe_state(self.sim.state)

    def load(self, *lbs: LoadBalancer, servers: Mapping[str, str] = SERVERS) -> None:
        """Start with a configuration, or reload it."""
        named = (replace(lb, server_names=tuple(servers.items())) for lb in lbs)
        self.sim.settings = settings(*named, agents=("a1",))
        self.owners.reconfigure(servers)
        if self.status.value is None:
            self.sim.start()
        else:
            self.sim.feed(SettingsChanged(self.sim.settings))
        self.report()

    def report(self) -> None:
        """Send the votes, and publish a status in which the name servers follow at once."""
        now = self.sim.now = self._clock.now()
        monitors = self.sim.status.monitors
        lbs = self.sim.settings.by_name
        unknown = {endpoint.monitor for name in self.queued for endpoint in lbs[name].endpoints}
        reasons = {
            i: NO_ROUTE for i, m in enumerate(monitors.monitors) if m.host in self.unreachable
        }
        unknown.update(monitors.monitors[index] for index in reasons)
        votes = bytes(
            UNKNOWN if m in unknown else self._votes.get(m, UP) for m in monitors.monitors
        )
        if self.failure_reason is not None:
            reasons |= {i: self.failure_reason for i, vote in enumerate(votes) if vote == DOWN}
        report = Report("a1", monitors, votes, now.mono, now.wall, reasons=reasons)
        if self.reports_passes:
            passed = ((monitors.index_of.get(m), at) for m, at in self._passed_mono.items())
            ages_s = {index: now.mono - at for index, at in passed if index is not None}
            self._passes.add_report(replace(report, pass_ages_s=ages_s))
        self.sim.feed(ReportArrived(report))
        views = dict(self.sim.status.loadbalancers)
        for name in self.queued:
            views[name] = replace(views[name], awaits_page_checks=True)
        status = replace(self.sim.status, loadbalancers=views)
        if not self.has_views:
            status = replace(status, loadbalancers={}, unevaluated_count=len(views))
        changes = tuple(replace(c, published_wall=c.applied_wall) for c in status.changes)
        zones = {self.zone.name: self.zone}
        self.status.set(replace(status, at=now, changes=changes, zones=zones, steered=self.steered))

    async def keep_reporting(self) -> None:
        while True:
            await trio.sleep(TICK_S)
            self.report()

    async def fail(self, label: str, *addresses: str) -> None:
        """Break a site, and let the agent notice. The others are voted up, without a pass."""
        self.broken.update((label, address) for address in addresses)
        monitors = self.sim.status.monitors.monitors
        await trio.sleep(self.check_duration_s * len(monitors))
        self._votes |= self._results(monitors)
        self.report()

    async def run(
        self, kind: CommandKind, subject: str, timeout_s: float = 40.0, **options: Any
    ) -> CommandReply:
        fields = {"reason": "deployment", "wait": True, **options}
        command = Command(kind, (subject,), "kim", **fields)
        return await self.operations.perform(command, timeout_s)

    async def advice(self, address: str = WEB1) -> str:
        return (await fetch_stop_advice(self.operations))[address]["sentence"]

    async def propose(self, changes: tuple[StateChange, ...]) -> State:
        if self.store_error:
            raise StoreError(self.store_error)
        for change in changes:
            self.sim.state = self.sim.state.apply(change)
        self.operations.unchecked.use_stored(self.sim.state)
        return self.sim.state

    def _feed(self, event: UncheckedNamesChanged) -> None:
        self.sim.now = self._clock.now()
        self.sim.feed(event)
        self.report()

    def _submit(self, event: CommandReceived) -> None:
        self.sim.now = self._clock.now()
        self.sim.feed(event)
        self.report()
        self.operations.deliver_reply(self.sim.responses_by_ticket[event.ticket])

    async def _check(self, monitors: Sequence[Monitor], since_mono: float) -> dict[Monitor, int]:
        started_mono = self._clock.now().mono
        await trio.sleep(self.check_duration_s * len(monitors))
        if self._find_rejected(monitors):
            await trio.sleep(30)
        votes = self._results(monitors)
        self._votes |= votes
        self._passed_mono |= {m: started_mono for m in monitors if votes[m] == UP}
        self.report()
        return votes

    def _results(self, monitors: Iterable[Monitor]) -> dict[Monitor, int]:
        votes = {m: DOWN if (m.path[1:], m.host) in self.broken else UP for m in monitors}
        return votes | {m: UNKNOWN for m in votes if m.host in self.unreachable}

    def _request(self, monitors: Sequence[Monitor]) -> None:
        self.requested += monitors
        self._queue |= dict.fromkeys(monitors)

    async def run_requested_checks(self) -> None:
        """Run the requested checks one at a time. One that is rejected has no result."""
        while True:
            if not self._queue:
                await trio.sleep(0.1)
                continue
            monitor = next(iter(self._queue))
            if not self._find_rejected([monitor]):
                await self._check([monitor], 0.0)
            del self._queue[monitor]

    def _find_rejected(self, monitors: Iterable[Monitor]) -> set[Monitor]:
        return {m for m in monitors if (m.path[1:], m.host) in self.rejecting}

    async def _run_check(self, monitor: Monitor, names: Collection[str]) -> tuple[bool | None, str]:
        self.one_off_checks.append(monitor)
        await trio.sleep(self.check_duration_s)
        if (monitor.path[1:], monitor.host) in self.hung:
            await trio.sleep(monitor.timeout_s)
            return False, "timeout"
        if self.next_results:
            return self.next_results.pop(0), ""
        return (monitor.path[1:], monitor.host) not in self.broken, ""

    async def _query(self, zone: str, key: RRsetKey) -> ServedAnswers:
        self.queries.append(key)
        await trio.sleep(0.01)
        return ServedAnswers(
            {"ns1": self.stale_records.get(key, self.sim.dns(key.name, key.rtype))}
        )

    async def _look_up(self, target: str) -> LookupResult[str]:
        if target not in self.lookups:
            raise LookupFailed("SERVFAIL")
        return self.lookups[target]


@asynccontextmanager
async def leader(
    *lbs: LoadBalancer, servers: Mapping[str, str] = SERVERS, after: DeployRig | None = None
) -> AsyncIterator[DeployRig]:
    """Run a leader, which takes over the state and the records of the one in ``after``."""
    rig = DeployRig(servers, after)
    rig.load(*lbs, servers=servers)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rig.keep_reporting)
        nursery.start_soon(rig.operations.drain_tracker.run)
        nursery.start_soon(rig.operations.unchecked.run)
        nursery.start_soon(rig.run_requested_checks)
        nursery.start_soon(rig.owners.run, rig, rig.status, lambda: True)
        await trio.sleep(TICK_S + 1)
        yield rig
        nursery.cancel_scope.cancel()
