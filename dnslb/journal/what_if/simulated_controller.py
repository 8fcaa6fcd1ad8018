"""Runs a controller against an in-memory DNS and state store that respond instantly.

The simulation starts from a state reconstructed from the journal, and does no I/O.
"""

import math
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from msgspec import structs

from dnslb.decide import events_and_actions
from dnslb.decide.controller import Controller
from dnslb.journal.failed_writes import WriteFailureSimulator
from dnslb.journal.reconstruct import ReconstructedState
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    Plan,
    ReadOutcome,
    RRset,
    RRsetChange,
    RRsetKey,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.names import lookup_by_zone
from dnslb.model.operator_commands import Command
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.decision_settings import ProviderSettings, Settings
from dnslb.model.state.stored_state import RecordDecisions, State, merge_rows
from dnslb.model.views.status import ChangeView, ControllerStatus
from dnslb.model.votes.health import Report

_STEPS_MAX = 10_000
_STEP_S_MIN = 0.001
_ADOPTED_TABLES = (
    *("overrides", "pauses", "windows", "approvals", "rejections", "deletions", "commands"),
    *("discovered_endpoints", "declarations", "claims", "tombstones"),
)
"""What operators and discovery have stored, which the simulation cannot produce by itself."""


class SimulatedChange(NamedTuple):
    """A DNS change that the simulation applied at time ``wall``."""

    wall: float
    change: RRsetChange


def with_arrival_time(report: Report, now: Now) -> Report:
    """Return a copy of the report as if it had arrived at ``now``."""
    return replace(
        report,
        arrived_mono=now.mono,
        arrived_wall=now.wall,
        age_s=0.0,
        sent_wall=None,
        stored=False,
    )


class Simulation:
    """A controller that runs in simulated time and records the DNS changes that it makes.

    ``settings`` is the configuration to try, or None for the real one. The providers and the owner
    id always come from the real configuration, and so do the agents if ``settings`` lists none.
    ``failed_writes`` gives the periods in which writes fail.

    The simulation starts without the lease and takes it (``is_leader``) as soon as the startup gate
    opens.
    """

    def __init__(
        self,
        settings: Settings | None,
        state: ReconstructedState,
        failed_writes: WriteFailureSimulator | None = None,
    ) -> None:
        self.changes: list[SimulatedChange] = []
        self._failed_writes = failed_writes or WriteFailureSimulator(())
        self._term = 0
        self._trial_settings = settings
        self._real_settings = state.settings
        self._stored = state.stored_state
        self._guard_snapshot_wall = state.guard_updated_wall
        self._zones = {name: zone for name, zone in state.zones_by_lb.items() if zone is not None}
        self._known_zones = {zone: zone for zone in self._zones.values()}
        self._rrsets = dict(_initial_rrsets(state))
        self._stale_zones: set[str] = set()
        self.restart(state.now)

    def restart(self, now: Now) -> None:
        """Simulate a process start.

        The new controller writes only after enough agents have reported.
        """
        self.now = now
        self._controller = Controller()
        self.is_leader = False
        self._apply_settings()
        self._load_state()

    def configure(self, real: Settings) -> None:
        self._real_settings = real
        old_settings = self._settings
        if self._merge_with_real_settings() != old_settings:
            self._apply_settings()

    def _merge_with_real_settings(self) -> Settings:
        base = self._real_settings
        trial_settings = base if self._trial_settings is None else self._trial_settings
        return replace(
            trial_settings,
            providers=tuple(map(_sim_provider, base.providers)) or (ProviderSettings("simulated"),),
            owner_id=base.owner_id,
            agents=trial_settings.agents or base.agents,
            instances=base.instances,
            local_agent=None,
            # Disable periodic zone reads. The only external edits come from `repeat_external_edit`,
            # which triggers its own read.
            download_interval_s=math.inf,
            dry_run=False,
            keeps_monitor_list=False,
            digest="",
        )

    def _apply_settings(self) -> None:
        self._settings = self._merge_with_real_settings()
        self.deliver(events_and_actions.SettingsChanged(self._settings))

    def _load_state(self) -> None:
        self.deliver(
            events_and_actions.StateLoaded(
                self._stored, max(0.0, self.now.wall - self._guard_snapshot_wall)
            )
        )

    def adopt_real_state(
        self, real_state: State, changes: Mapping[RRsetKey, OwnedRRset | None]
    ) -> None:
        """Adopt the overrides and discovered endpoints of the real stored state.

        ``changes`` holds RRsets that another instance changed. They are applied only while the
        simulation is not the leader.
        """
        real_tables = {name: real_state.table(name) for name in _ADOPTED_TABLES}
        state = structs.replace(self._stored, **real_tables)
        if changes and not self.is_leader:
            state = structs.replace(state, owned=merge_rows(state.owned, changes))
            for key, rr in changes.items():
                self._set_rrset(key, None if rr is None else RRset(key, rr.ttl, rr.newest))
        elif state == self._stored:
            return
        self._stored = state
        self._load_state()

    @property
    def status(self) -> ControllerStatus:
        status = self._controller.status
        assert status is not None
        return status

    def run_until(self, now: Now) -> None:
        """Advance simulated time to ``now``, waking the controller at each of its deadlines.

        ``now.wall`` may include a wall-clock jump.
        """
        while (due_mono := self._controller.deadline() or math.inf) <= now.mono:
            # A smaller step could be lost to rounding, and the wall clock would never advance.
            wait_s = max(due_mono - self.now.mono, _STEP_S_MIN)
            if self.now.mono + wait_s > now.mono:
                break
            self.now = self.now.advanced_by(wait_s)
            self.deliver(events_and_actions.DeadlineReached())
        if now.mono > self.now.mono:
            self.now = now

    def deliver(self, event: events_and_actions.Event) -> None:
        """Deliver an event to the controller, and then all events that result from it."""
        self._run_until_idle(event)
        if not self.is_leader and self.status.gate is None:
            self.acquire_lease()

    def acquire_lease(self) -> None:
        """Acquire the lease in a new term, continuing from the stored state."""
        self.is_leader = True
        self._term += 1
        token = FencingToken(self._real_settings.owner_id, 1, self._term, "simulated")
        self._run_until_idle(events_and_actions.LeaseChanged(None))
        self._run_until_idle(
            events_and_actions.LeaseChanged(Lease("simulated", token, clean_start=True))
        )

    def _run_until_idle(self, event: events_and_actions.Event) -> None:
        queue = deque([event])
        for _ in range(_STEPS_MAX):
            if not queue:
                due_mono = self._controller.deadline()
                if due_mono is None or due_mono > self.now.mono:
                    return
                queue.append(events_and_actions.DeadlineReached())
            for action in self._controller.step(_pop_event(queue), self.now):
                queue.extend(self._execute_action(action))
        raise RuntimeError(
            "the simulation did not finish because of an internal error; please report this bug"
        )

    def _execute_action(
        self, action: events_and_actions.Action
    ) -> Iterator[events_and_actions.Event]:
        match action:
            case events_and_actions.FindZones(names):
                yield from (
                    events_and_actions.ZoneLookupEnded(name, self._zone_of(name)) for name in names
                )
            case events_and_actions.ClaimMarker(zone, token):
                yield events_and_actions.MarkerClaimEnded(zone, token)
            case events_and_actions.ReadMarker(zone):
                yield events_and_actions.MarkerRead(zone, None)
            case events_and_actions.ReadZone(zone, names):
                keys = [RRsetKey(name, rtype) for name in sorted(names) for rtype in MANAGED_RTYPES]
                rrsets = {key: self._rrsets[key] for key in keys if key in self._rrsets}
                reading = ZoneReading(zone, names, rrsets, serial_fell=zone in self._stale_zones)
                yield events_and_actions.ZoneRead(ReadOutcome(zone, reading))
            case events_and_actions.Commit(ticket, changes):
                for change in changes:
                    self._stored = self._stored.apply(change)
                    if isinstance(change, RecordDecisions):
                        self._guard_snapshot_wall = self.now.wall
                yield events_and_actions.Committed(ticket, self._stored)
            case events_and_actions.ApplyPlan(plan):
                yield self._apply_plan(plan)
            case _:
                pass

    def _zone_of(self, name: str) -> str:
        """Return a name's zone.

        For a new name, guess the closest known zone or else its parent domain.
        """
        zone = self._zones.get(name) or lookup_by_zone(name, self._known_zones)
        return zone or name.partition(".")[2] or name

    def repeat_external_edit(self, revert: ChangeView) -> None:
        """Simulate an external DNS edit that really happened, and make the controller detect it at
        once.

        ``revert`` is the recorded change that reverted the edit.
        """
        if revert.is_serial_increment:
            self._stale_zones.add(revert.zone)
        else:
            # Older journals do not record the edited TTL. If only the TTL was edited, use any value
            # that differs from ours.
            is_ttl_edit = set(revert.before) == set(revert.after)
            ttl = revert.ttl_before or revert.ttl + is_ttl_edit
            self._set_rrset(revert.key, RRset(revert.key, ttl, revert.before))
        self.sync_zone(revert.zone)

    def sync_zone(self, zone: str) -> None:
        """Make the controller reread a zone and retry its failed writes immediately."""
        self.deliver(events_and_actions.CommandReceived(0, Command("sync", (zone,), "simulated")))

    def _apply_plan(self, plan: Plan) -> events_and_actions.WriteEnded:
        failure, applied_wall = self._failed_writes.simulate_write(plan, self.now.wall)
        if applied_wall is not None:
            self._stale_zones.discard(plan.zone)
            for change in plan.changes:
                self.changes.append(SimulatedChange(applied_wall, change))
                self._set_rrset(change.key, change.after)
        return events_and_actions.WriteEnded(WriteOutcome(plan, failure or WriteReceipt()))

    def _set_rrset(self, key: RRsetKey, rrset: RRset | None) -> None:
        if rrset is None or not rrset.values:
            self._rrsets.pop(key, None)
        else:
            self._rrsets[key] = rrset


def _pop_event(queue: deque[events_and_actions.Event]) -> events_and_actions.Event:
    """Pop the next event, batching consecutive zone results as the daemon does."""
    results: list[events_and_actions.ZoneResult] = []
    while queue and isinstance(event := queue[0], events_and_actions.ZoneResult):
        results.append(event)
        queue.popleft()
    return events_and_actions.ZoneResultBatch(tuple(results)) if results else queue.popleft()


def _sim_provider(provider: ProviderSettings) -> ProviderSettings:
    capabilities = replace(
        provider.capabilities,
        fenced=False,
        marked=False,
        calls_per_s=None,
        call_limits=None,
    )
    return replace(provider, capabilities=capabilities)


def _initial_rrsets(initial_state: ReconstructedState) -> Iterator[tuple[RRsetKey, RRset]]:
    """Yield the RRsets that were in DNS at the start of the simulation."""
    by_name = initial_state.expanded_settings.by_name
    for name, addresses in initial_state.published_addresses_by_lb.items():
        for rtype in MANAGED_RTYPES:
            key = RRsetKey(name, rtype)
            values = tuple(sorted(a for a in addresses if rtype_of(a) == rtype))
            if values:
                owned_rrset = initial_state.stored_state.owned.get(key)
                lb = by_name.get(name)
                ttl = owned_rrset.ttl if owned_rrset else lb.policy.ttl if lb else 60
                yield key, RRset(key, ttl, values)
