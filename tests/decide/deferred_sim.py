"""A `ControllerSim` in which the controller's actions wait until the test executes them.

Reads, writes, commits and zone lookups wait in queues like the daemon's (one plan per zone, which a
newer one replaces), so that events can overtake each other as they do in production.
"""

from collections import deque
from dataclasses import dataclass, field

from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import (
    Action,
    ApplyPlan,
    CancelWrite,
    ClaimMarker,
    CommandReceived,
    Commit,
    CommitFailed,
    Committed,
    DeadlineReached,
    Event,
    FindZones,
    GiveUpLease,
    LeaseChanged,
    MarkerClaimEnded,
    ReadZone,
    ReportArrived,
    RespondToCommand,
    SettingsChanged,
    StateLoaded,
    WriteEnded,
    ZoneLookupEnded,
    ZoneRead,
)
from dnslb.errors import FenceLost
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    Capabilities,
    Failure,
    Plan,
    ReadOutcome,
    RRset,
    RRsetKey,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.names import most_specific_zone
from dnslb.model.operator_commands import Command, CommandKind
from dnslb.model.state.decision_settings import GuardSettings, ProviderSettings, Settings
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import ControllerStatus
from dnslb.model.votes.health import UNKNOWN, Report
from dnslb.providers.common import marker
from tests.decide.controller_sim import make_balancer, make_endpoint

ZONES = ("example.org", "example.net")
AGENTS = ("a1", "a2", "a3")
FOREIGN_RECORDS = {
    RRsetKey("mail.example.org", "A"): (300, ("192.0.2.77",)),
    RRsetKey("example.org", "AAAA"): (300, ("2001:db8::78",)),
    RRsetKey("xwww.example.org", "A"): (60, ("192.0.2.79",)),
}
STEPS_AT_ONCE_MAX = 3000


def make_reload_configurations() -> list[tuple[LoadBalancer, ...]]:
    """Return the configurations for reloads, with differing names, addresses and policies."""
    www_addresses = [f"192.0.2.{i}" for i in range(1, 6)]
    tiered_endpoints = [
        make_endpoint(f"tcp://192.0.2.{i}:80", priority=i // 12) for i in (10, 11, 12, 13)
    ]
    api_lb = make_balancer("api.example.org", *tiered_endpoints, max_withdraw=0.5)
    net_lb = make_balancer("www.example.net", "198.51.100.1", "2001:db8::1", min_published=1)
    fail_closed_lb = make_balancer(
        "x.example.net", "198.51.100.7", "198.51.100.8", when_all_down="none"
    )
    fallback_lb = make_balancer(
        "x.example.net", "198.51.100.7", when_all_down="fallback", fallback=("203.0.113.1",)
    )
    return [
        (
            make_balancer("www.example.org", *www_addresses, max_withdraw=0.5),
            api_lb,
            net_lb,
            fail_closed_lb,
        ),
        (
            make_balancer("www.example.org", *www_addresses[1:], "192.0.2.6", min_published=2),
            api_lb,
            net_lb,
        ),
        (
            make_balancer("www.example.org", *www_addresses, when_all_down="all"),
            net_lb,
            fallback_lb,
        ),
        (api_lb, net_lb, fail_closed_lb),
    ]


@dataclass
class _ZoneWorker:
    """The zone worker's queue: reads in order, at most one plan that has not begun."""

    jobs: deque[ClaimMarker | ReadZone | Plan] = field(default_factory=deque)

    def apply(self, plan: Plan) -> Plan | None:
        replaced_plan = next((job for job in self.jobs if isinstance(job, Plan)), None)
        if replaced_plan is not None:
            self.jobs.remove(replaced_plan)
        self.jobs.append(plan)
        return replaced_plan


class DeferredControllerSim:
    """A `ControllerSim` with deferred actions.

    With ``detects_conflicts``, the provider rejects a write if its RRset changed since it was read.
    With ``is_fenced``, it also compares the marker.
    """

    def __init__(self, detects_conflicts: bool = True, is_fenced: bool = False) -> None:
        self.detects_conflicts = detects_conflicts
        self.capabilities = Capabilities(fenced=is_fenced, marked=is_fenced, shared=is_fenced)
        self.markers_by_zone: dict[str, FencingToken] = {}
        self.now = Now(1000.0, 1000.0, 1_700_000_000.0)
        self.records: dict[RRsetKey, tuple[int, tuple[str, ...]]] = dict(FOREIGN_RECORDS)
        self.state = State()
        self.last_commit_at = self.now
        self.configurations = make_reload_configurations()
        self.settings = self._make_settings(self.configurations[0])
        self.all_names = {lb.name for lb in self.settings.loadbalancers}
        self.term = 0
        self.applied_plan_count = 0
        self.start_process()

    def _make_settings(self, lbs: tuple[LoadBalancer, ...]) -> Settings:
        guard = GuardSettings(max_withdraw_total=0.5, window_s=60.0, total_from=6)
        return Settings(
            lbs,
            AGENTS,
            providers=(ProviderSettings("memory", capabilities=self.capabilities),),
            guard=guard,
            upload_interval_s=1.0,
        )

    def start_process(self) -> None:
        """Start a new process from the stored state, discarding the old one's queues."""
        self.controller = Controller()
        self.workers_by_zone: dict[str, _ZoneWorker] = {}
        self.zone_lookups: deque[str] = deque()
        self.commits: deque[Commit] = deque()
        self.pending_command_tickets: set[int] = set()
        self.reports_by_agent: dict[str, Report] = {}
        self.muted_agents: set[str] = set()
        self.agents_with_full_round: set[str] = set()
        self.lease: Lease | None = None
        self.confirmed_markers_by_zone: dict[str, FencingToken] = {}
        self.ticket_count = 0
        self.reporters_since_stall: set[str] | None = None
        self.step(SettingsChanged(self.settings))
        self.step(StateLoaded(self.state, self.now.mono - self.last_commit_at.mono))
        self.gain_lease()

    def on_plan(self, plan: Plan) -> None:
        """Called when a plan is dispatched."""

    def on_commit(self) -> None:
        """Called when a commit becomes durable."""

    def step(self, event: Event) -> None:
        queue: deque[Event] = deque([event])
        for _ in range(STEPS_AT_ONCE_MAX):
            if not queue:
                deadline = self.controller.deadline()
                if deadline is None or deadline > self.now.mono:
                    return
                queue.append(DeadlineReached())
            for action in self.controller.step(queue.popleft(), self.now):
                self._enqueue_action(action, queue)
        raise AssertionError("never comes to rest")

    def _enqueue_action(self, action: Action, events: deque[Event]) -> None:
        match action:
            case FindZones(names):
                self.zone_lookups.extend(names)
            case ClaimMarker(zone, token):
                assert self.lease is not None
                assert token == self.lease.token
                self.workers_by_zone.setdefault(zone, _ZoneWorker()).jobs.append(action)
            case ReadZone(zone, _):
                # A paused zone is read without its marker, which may not be written.
                if {"", zone}.isdisjoint(self.state.operator.pauses):
                    self.assert_marker_owned(zone)
                self.workers_by_zone.setdefault(zone, _ZoneWorker()).jobs.append(action)
            case ApplyPlan(plan):
                self.assert_marker_owned(plan.zone)
                self.on_plan(plan)
                replaced_plan = self.workers_by_zone.setdefault(plan.zone, _ZoneWorker()).apply(
                    plan
                )
                if replaced_plan is not None:
                    gated_failure = Failure("gated", "replaced by a newer plan")
                    events.append(WriteEnded(WriteOutcome(replaced_plan, gated_failure)))
            case CancelWrite(zone):
                worker = self.workers_by_zone.setdefault(zone, _ZoneWorker())
                for plan in [job for job in worker.jobs if isinstance(job, Plan)]:
                    worker.jobs.remove(plan)
                    gated_failure = Failure("gated", "nothing is to be changed any more")
                    events.append(WriteEnded(WriteOutcome(plan, gated_failure)))
            case Commit():
                self.commits.append(action)
            case RespondToCommand(ticket):
                self.pending_command_tickets.discard(ticket)
            case GiveUpLease():
                assert self.lease is not None
                assert any(m.term > self.term for m in self.markers_by_zone.values()), (
                    "nobody is newer"
                )
                self.lease = None

    def assert_marker_owned(self, zone: str) -> None:
        """Assert that no read or write happens before the marker is known to belong to
        this lease.
        """
        if self.capabilities.marked:
            assert self.lease is not None
            assert self.confirmed_markers_by_zone.get(zone) == self.lease.token, (
                "the marker is not ours"
            )

    def _claim_marker(self, job: ClaimMarker) -> Failure | None:
        if self.lease is None or job.token != self.lease.token:
            return Failure("gated", "not sent: another term")
        try:
            marker.check_can_acquire(job.zone, self.markers_by_zone.get(job.zone), job.token)
        except FenceLost as error:
            return Failure("fenced", str(error))
        self.markers_by_zone[job.zone] = job.token
        return None

    def steal_marker(self, zone: str) -> None:
        """Take a zone's marker, as a newly elected instance of the same installation would."""
        rival_token = FencingToken("owner", 1, self.term + 1, "rival")
        if (
            current_token := self.markers_by_zone.get(zone)
        ) is None or current_token.term <= self.term:
            self.markers_by_zone[zone] = rival_token

    def run_next_job(
        self, zone: str, failure: Failure | None = None, is_applied: bool = False
    ) -> None:
        """Run the worker's next job. With ``is_applied``, it succeeds but reports a failure."""
        worker = self.workers_by_zone.get(zone)
        if worker is None or not worker.jobs:
            return
        job = worker.jobs.popleft()
        if isinstance(job, ClaimMarker):
            claim_failure = self._claim_marker(job) if failure is None or is_applied else failure
            if claim_failure is None and failure is None:
                self.confirmed_markers_by_zone[zone] = job.token
            self.step(MarkerClaimEnded(zone, job.token, failure or claim_failure))
            return
        if isinstance(job, ReadZone):
            read_result = failure if failure and failure.kind != "gated" else self._read(job)
            self.step(ZoneRead(ReadOutcome(zone, read_result)))
            return
        write_result = failure or self._write(job)
        if failure is not None and is_applied:
            self._write(job)
        self.step(WriteEnded(WriteOutcome(job, write_result)))

    def _read(self, job: ReadZone) -> ZoneReading:
        rrsets_by_key = {
            key: RRset(key, ttl, values)
            for key, (ttl, values) in self.records.items()
            if key.name in job.names
        }
        return ZoneReading(job.zone, job.names, rrsets_by_key)

    def _write(self, plan: Plan) -> WriteReceipt | Failure:
        if self.lease is None or plan.term != self.lease.term:
            return Failure("gated", "not sent: another term")
        if self.is_paused(plan):
            return Failure("gated", "not sent: paused")
        if self.capabilities.fenced and self.markers_by_zone.get(plan.zone) != self.lease.token:
            return Failure("fenced", "another writer holds the fence")
        for change in plan.changes:
            expected_record = change.before and (change.before.ttl, change.before.values)
            if self.detects_conflicts and self.records.get(change.key) != expected_record:
                return Failure("conflict", f"{change.key} is not as it was read")
        for change in plan.changes:
            if change.after is None:
                self.records.pop(change.key, None)
            else:
                self.records[change.key] = (change.after.ttl, change.after.values)
        self.applied_plan_count += 1
        return WriteReceipt()

    def is_paused(self, plan: Plan) -> bool:
        pause_scopes = {"", plan.zone, *(change.key.name for change in plan.changes)}
        return not pause_scopes.isdisjoint(self.state.operator.pauses)

    def finish_commit(self, error_message: str | None = None) -> None:
        if not self.commits:
            return
        commit = self.commits.popleft()
        if error_message is not None:
            self.step(CommitFailed(commit.ticket, error_message))
            return
        for change in commit.changes:
            self.state = self.state.apply(change)
        self.last_commit_at = self.now
        self.on_commit()
        self.step(Committed(commit.ticket, self.state))

    def finish_lookup(self) -> None:
        if self.zone_lookups:
            name = self.zone_lookups.popleft()
            self.step(ZoneLookupEnded(name, most_specific_zone(name, ZONES)))

    def drain_queues(self) -> None:
        """Execute all queued actions without faults."""
        for _ in range(STEPS_AT_ONCE_MAX):
            if self.zone_lookups:
                self.finish_lookup()
            elif self.commits:
                self.finish_commit()
            elif busy_zones := [
                zone for zone, worker in self.workers_by_zone.items() if worker.jobs
            ]:
                self.run_next_job(busy_zones[0])
            else:
                return
        raise AssertionError("the queues are never empty")

    @property
    def status(self) -> ControllerStatus:
        status = self.controller.status
        assert status is not None
        return status

    def gain_lease(self) -> None:
        newest_term = max((m.term for m in self.markers_by_zone.values()), default=0)
        self.term = max(self.term, newest_term) + 1
        token = FencingToken("owner", 1, self.term, f"n{self.term}")
        self.lease = Lease("here", token, clean_start=True)
        self.step(LeaseChanged(self.lease))

    def wait(
        self, seconds: float, repeats_reports: bool = True, *, interval_s: float = 10.0
    ) -> None:
        """Advance time, while the agents repeat their reports every ``interval_s``."""
        end_mono = self.now.mono + seconds
        next_report_mono = self.now.mono + interval_s
        for _ in range(5000):
            deadline = self.controller.deadline()
            assert deadline is None or deadline > self.now.mono, (
                "the last step left something to do"
            )
            wake_mono = min(end_mono, next_report_mono, end_mono if deadline is None else deadline)
            self.now = self.now.advanced_by(max(0.0, wake_mono - self.now.mono))
            if repeats_reports and self.now.mono >= next_report_mono:
                for agent in sorted(self.reports_by_agent.keys() - self.muted_agents):
                    self.report(agent, self.last_votes(agent))
            if self.now.mono >= next_report_mono:
                next_report_mono += interval_s
            self.step(DeadlineReached())
            if self.now.mono >= end_mono:
                return
        raise AssertionError("deadlines do not move on")

    def report(self, agent: str, votes: bytes) -> None:
        self.reports_by_agent[agent] = Report(
            agent, self.settings.monitors, votes, self.now.mono, self.now.wall
        )
        self.muted_agents.discard(agent)
        self.agents_with_full_round.add(agent)
        if self.reporters_since_stall is not None:
            self.reporters_since_stall.add(agent)
        self.step(ReportArrived(self.reports_by_agent[agent]))

    def command(self, kind: CommandKind, *subjects: str, **fields: object) -> None:
        self.ticket_count += 1
        self.pending_command_tickets.add(self.ticket_count)
        command = Command(kind, subjects, "kim", "test", **fields)  # type: ignore[arg-type]
        self.step(CommandReceived(self.ticket_count, command))

    def reload(self, lbs: tuple[LoadBalancer, ...]) -> None:
        self.settings = self._make_settings(lbs)
        self.all_names |= {lb.name for lb in lbs}
        self.step(SettingsChanged(self.settings))
        for agent in sorted(self.reports_by_agent.keys() - self.muted_agents):
            self.report(agent, self.last_votes(agent))

    def last_votes(self, agent: str) -> bytes:
        """Return the agent's last votes for the current monitors."""
        monitors = self.settings.monitors.monitors
        if (report := self.reports_by_agent.get(agent)) is None:
            return bytes(len(monitors))
        indexes = [report.monitors.index_of.get(monitor) for monitor in monitors]
        return bytes(UNKNOWN if p is None else report.votes[p] for p in indexes)
