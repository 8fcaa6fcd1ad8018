"""A synchronous environment for the controller: in-memory zones, a store, agents and a clock.

It executes actions at once, unless a test defers them. Nothing sleeps and nothing is random.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cache

from dnslb.api.alert_kinds import entry_of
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
    Log,
    MarkerClaimEnded,
    MarkerRead,
    PublishStatus,
    ReadMarker,
    ReadZone,
    ReportArrived,
    RespondToCommand,
    SettingsChanged,
    StateLoaded,
    UseEndpoints,
    VerifyPropagation,
    WriteEnded,
    ZoneLookupEnded,
    ZoneRead,
)
from dnslb.errors import FenceLost, MarkerChanged, ProviderError, ProviderRefusal
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, Policy
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    ExpectedRRset,
    Failure,
    FailureKind,
    Plan,
    ReadOutcome,
    RRset,
    RRsetKey,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.election.lease import FencingToken, Lease, Takeover
from dnslb.model.names import most_specific_zone
from dnslb.model.operator_commands import Command, CommandKind
from dnslb.model.state.decision_settings import ProviderSettings, Settings
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import ControllerStatus
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.providers.common import marker
from dnslbctl.cli import UsageError, parse_args
from tests.reasons import decode_reasons

_FAILURE_KIND_BY_ERROR: dict[type[ProviderError], FailureKind] = {
    MarkerChanged: "unmarked",
    FenceLost: "fenced",
    ProviderRefusal: "refused",
}
VOTE_BY_NAME = {"up": UP, "down": DOWN, "unknown": UNKNOWN}


def make_endpoint(url: str, address: str | None = None, priority: int = 0) -> EndpointSpec:
    monitor = Monitor.from_url(url)
    return EndpointSpec(monitor, address or monitor.host, priority)


def make_balancer(name: str, *endpoints: str | EndpointSpec, **policy: object) -> LoadBalancer:
    """Build a load balancer from bare addresses (checked by tcp on port 80), URLs or endpoints."""
    entries = []
    for spec in endpoints:
        if isinstance(spec, EndpointSpec):
            entries.append(spec)
        elif "://" in spec:
            entries.append(make_endpoint(spec))
        else:
            entries.append(
                make_endpoint(f"tcp://[{spec}]:80" if ":" in spec else f"tcp://{spec}:80")
            )
    defaults = {"returns_at_once": "up_after_s" not in policy}
    return LoadBalancer(name, tuple(entries), Policy(**defaults | policy))  # type: ignore[arg-type]


@cache
def assert_commands_are_valid(next_step: str) -> None:
    """Assert that `dnslbctl` accepts each command in an alert's next step, ignoring
    trailing words.
    """
    for command_text in next_step.split("dnslbctl ")[1:]:
        args = [word.rstrip(",;") for word in command_text.replace("...", "1h").split()]
        error_text = ""
        for arg_count in range(1, len(args) + 1):
            try:
                if parse_args(args[:arg_count]).command:
                    break
            except UsageError as error:
                error_text = str(error)
        else:
            raise AssertionError(f"{next_step!r}: {error_text}")


@dataclass
class ControllerSim:
    """A controller with in-memory DNS, store and agents.

    - ``records``: the content of DNS, as (name, type) → (ttl, values).
    - ``write_failures``, ``read_failures``, ``fence_failures``, ``marker_read_failures``,
      ``commit_errors``: the errors that the next such operations return. ``is_commit_uncertain``:
      whether a commit's outcome is in doubt.
    - ``has_serial_decreased``: the serial has decreased until the next write, as can happen with a
      zone file.
    - ``lookup_error``: the error for every zone lookup, until it is set to None.
    - ``holds_writes``: writes wait for `finish_writes`.
    - ``markers_by_zone``: each zone's token. ``marker_claim_count``: the number of attempts to take
      a marker.
    """

    settings: Settings
    zones: tuple[str, ...] = ("example.org",)
    records: dict[RRsetKey, tuple[int, tuple[str, ...]]] = field(default_factory=dict)
    cnames: dict[str, str] = field(default_factory=dict)
    hidden: frozenset[str] = frozenset()
    has_serial_decreased: bool = False
    state: State = field(default_factory=State)
    now: Now = Now(1000.0, 1000.0, 1_700_000_000.0)
    write_failures: deque[Failure] = field(default_factory=deque)
    read_failures: deque[Failure] = field(default_factory=deque)
    lookup_error: str | None = None
    commit_errors: deque[str] = field(default_factory=deque)
    is_commit_uncertain: bool = False
    holds_writes: bool = False
    markers_by_zone: dict[str, FencingToken] = field(default_factory=dict)
    fence_failures: deque[Failure] = field(default_factory=deque)
    marker_read_failures: deque[Failure] = field(default_factory=deque)

    def __post_init__(self) -> None:
        self.controller = Controller()
        self.log: list[tuple[str, str]] = []
        self.applied_plans: list[Plan] = []
        self.queued_plans: list[Plan] = []
        self.responses_by_ticket: dict[int, RespondToCommand] = {}
        self.fence_out_reasons: list[str] = []
        self.commits: list[Commit] = []
        self.expected_rrsets_by_zone: dict[str, dict[RRsetKey, ExpectedRRset]] = {}
        self.holds_commits = False
        self.allows_internal_errors = False
        self.activation_error: str | None = None
        self.pending_commits: list[Commit] = []
        self.holds_reads = False
        self.pending_reads: list[ReadZone] = []
        self.refused_write_count = 0
        self.listed_names_by_zone: dict[str, tuple[str, ...]] = {}
        self.run_nonces: frozenset[str] | None = None
        self.marker_claim_count = 0
        self.checked_monitors = MonitorList()
        self._lost_write_applied_flags: deque[bool] = deque()
        self._read_error: str | None = None
        self._write_failure: Failure | None = None
        self._ticket_count = 0
        self._votes_by_agent: dict[str, dict[str, int]] = {}
        self.failure_text = "connection refused"
        """The reason that the agents give for each down vote."""

    @property
    def status(self) -> ControllerStatus:
        status = self.controller.status
        assert status is not None
        return status

    def start(self, with_lease: bool = True, guard_age_s: float = 0.0) -> ControllerSim:
        self.feed(SettingsChanged(self.settings))
        self.feed(StateLoaded(self.state, guard_age_s))
        if with_lease:
            self.feed(LeaseChanged(self.make_lease()))
        return self

    def make_lease(self, term: int = 0, nonce: str = "n1", is_clean_start: bool = True) -> Lease:
        return Lease("here", FencingToken("owner", 1, term, nonce), clean_start=is_clean_start)

    def feed(self, event: Event) -> list[Action]:
        """Pass events to the controller, and execute its actions until there are no more."""
        if isinstance(event, LeaseChanged) and event.lease is not None:
            self.token = event.lease.token
        all_actions: list[Action] = []
        queue = deque([event])
        for _ in range(100_000):
            if not queue:
                deadline = self.controller.deadline()
                if deadline is None or deadline > self.now.mono:
                    return all_actions
                queue.append(DeadlineReached())
            actions = self.controller.step(queue.popleft(), self.now)
            all_actions += [i for i in actions if not isinstance(i, PublishStatus)]
            for action in actions:
                queue.extend(self._execute(action))
        raise AssertionError("the simulation does not settle")

    def _execute(self, intent: Action) -> Iterable[Event]:
        match intent:
            case UseEndpoints(active_settings):
                self.checked_monitors = active_settings.monitors
            case PublishStatus(status):
                assert status.monitors == self.checked_monitors, (
                    "the agents check another monitor list"
                )
                for alert in status.attention:
                    assert_commands_are_valid(alert.next)
                    assert alert.severity in entry_of(alert.kind).severities
            case FindZones(names):
                failure = Failure("temporary", self.lookup_error) if self.lookup_error else None
                return [
                    ZoneLookupEnded(name, failure or most_specific_zone(name, self.zones))
                    for name in names
                ]
            case ClaimMarker(zone, token, names):
                failure, listed_names = (
                    self._claim_marker(zone, token),
                    self.listed_names_by_zone.get(zone, ()),
                )
                if failure is None:
                    self.listed_names_by_zone[zone] = names
                return [MarkerClaimEnded(zone, token, failure, () if failure else listed_names)]
            case ReadMarker(zone):
                failure = self.marker_read_failures.popleft() if self.marker_read_failures else None
                return [
                    MarkerRead(zone, None if failure else self.markers_by_zone.get(zone), failure)
                ]
            case ReadZone() if self.holds_reads:
                self.pending_reads.append(intent)
            case ReadZone(zone, names):
                return [ZoneRead(ReadOutcome(zone, self._read(zone, names)))]
            case Commit() if self.holds_commits:
                self.pending_commits.append(intent)
            case Commit(ticket, changes):
                self.commits.append(intent)
                if self.commit_errors:
                    return [
                        CommitFailed(ticket, self.commit_errors.popleft(), self.is_commit_uncertain)
                    ]
                if self.activation_error and any(
                    "active_config" in getattr(c, "replaced", ()) for c in changes
                ):
                    return [CommitFailed(ticket, self.activation_error)]
                for change in changes:
                    self.state = self.state.apply(change)
                return [Committed(ticket, self.state)]
            case ApplyPlan(plan):
                if self.holds_writes:
                    self.queued_plans.append(plan)
                    return []
                return [self._write(plan)]
            case VerifyPropagation(zone, expected_by_key):
                self.expected_rrsets_by_zone[zone] = dict(expected_by_key)
            case CancelWrite(zone):
                cancelled_plans = [plan for plan in self.queued_plans if plan.zone == zone]
                self.queued_plans = [plan for plan in self.queued_plans if plan.zone != zone]
                gated_failure = Failure("gated", "nothing is to be changed any more")
                return [WriteEnded(WriteOutcome(plan, gated_failure)) for plan in cancelled_plans]
            case RespondToCommand(ticket):
                self.responses_by_ticket[ticket] = intent
            case GiveUpLease(reason):
                self.fence_out_reasons.append(reason)
            case Log(log_entry):
                assert self.allows_internal_errors or "trace" not in log_entry.fields, log_entry
                self.log.append((log_entry.kind, log_entry.message))
            case PublishStatus():
                pass
        return []

    def _claim_marker(self, zone: str, token: FencingToken) -> Failure | None:
        self.marker_claim_count += 1
        if self.fence_failures:
            return self.fence_failures.popleft()
        try:
            marker.check_can_acquire(
                zone, self.markers_by_zone.get(zone), token, Takeover(runs=self.run_nonces)
            )
        except FenceLost as error:
            return Failure("fenced", str(error))
        except ProviderRefusal as error:
            return Failure("refused", str(error))
        self.markers_by_zone[zone] = token
        return None

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        if self.read_failures:
            return self.read_failures.popleft()
        if self._read_error is not None:
            return Failure("temporary", self._read_error)
        rrsets_by_key = {
            key: RRset(key, ttl, values)
            for key, (ttl, values) in self.records.items()
            if key.name in names - self.hidden
        }
        cname_targets_by_name = {n: t for n, t in self.cnames.items() if n in names}
        capabilities = self.settings.provider_of(zone).capabilities
        return ZoneReading(
            zone,
            names,
            rrsets_by_key,
            cname_targets_by_name,
            hidden=names & self.hidden,
            includes_marker=capabilities.marked and not capabilities.fenced,
            marker=self.markers_by_zone.get(zone),
            serial_fell=self.has_serial_decreased,
        )

    def _write(self, plan: Plan) -> WriteEnded:
        if self.settings.provider_of(plan.zone).capabilities.fenced:
            try:
                marker.check_can_write(plan.zone, self.markers_by_zone.get(plan.zone), self.token)
            except ProviderError as error:
                return WriteEnded(
                    WriteOutcome(plan, Failure(_FAILURE_KIND_BY_ERROR[type(error)], str(error)))
                )
        if self.write_failures:
            return WriteEnded(WriteOutcome(plan, self.write_failures.popleft()))
        if self._lost_write_applied_flags:
            is_applied = self._lost_write_applied_flags.popleft()
            if is_applied:
                self._write(plan)
            return WriteEnded(WriteOutcome(plan, Failure("unknown", "sent, and no answer came")))
        if self._write_failure is not None:
            self.refused_write_count += 1
            return WriteEnded(WriteOutcome(plan, self._write_failure))
        for change in plan.changes:
            old_rrset = change.before
            if self.records.get(change.key) != (old_rrset and (old_rrset.ttl, old_rrset.values)):
                conflict = Failure("conflict", f"{change.key} is not as it was read")
                return WriteEnded(WriteOutcome(plan, conflict))
        for change in plan.changes:
            if change.after is None:
                del self.records[change.key]
            else:
                self.records[change.key] = (change.after.ttl, change.after.values)
        self.applied_plans.append(plan)
        self.has_serial_decreased = False
        return WriteEnded(WriteOutcome(plan, WriteReceipt()))

    def refuse_reads(self, sentence: str | None) -> None:
        """Fail every read with this message, until called with None."""
        self._read_error = sentence

    def refuse_writes(self, failure: Failure | None) -> None:
        """Fail all writes with this error (see ``refused_write_count``) until called with None."""
        self._write_failure = failure

    def lose_responses(self, is_applied: bool, count: int = 1) -> None:
        """Lose the responses to the next writes. ``is_applied`` is whether they are applied."""
        self._lost_write_applied_flags.extend([is_applied] * count)

    def finish_read(self, reading: ZoneReading | None = None) -> None:
        """Complete the oldest deferred read, with the zone's current or earlier content."""
        zone, names = self.pending_reads[0].zone, self.pending_reads.pop(0).names
        self.feed(ZoneRead(ReadOutcome(zone, reading or self._read(zone, names))))

    def finish_commits(self) -> None:
        """Complete the deferred commits, in order."""
        self.holds_commits = False
        commits, self.pending_commits = self.pending_commits, []
        for commit in commits:
            for event in self._execute(commit):
                self.feed(event)

    def finish_writes(self) -> None:
        plans, self.queued_plans = self.queued_plans, []
        for plan in plans:
            self.feed(self._write(plan))

    def vote(self, agent: str, votes: Mapping[str, str] | str, **report_fields: object) -> None:
        """Report ``votes``: one for all addresses, or a mapping that updates the agent's last
        report. Its keys are addresses, or the URLs of single checks. A fallback's check gets a vote
        only from a mapping.
        """
        votes_by_host = self._votes_by_agent.setdefault(agent, {})
        monitors = self.status.monitors
        fallback_checks = set().union(*self.settings.fallback_checks.values())
        for monitor in monitors.monitors:
            if isinstance(votes, str) and monitor in fallback_checks:
                continue
            if isinstance(votes, str) or monitor.host in votes:
                vote = votes if isinstance(votes, str) else votes[monitor.host]
                votes_by_host[monitor.host] = VOTE_BY_NAME[vote]
                votes_by_host.pop(monitor.url, None)
            elif votes and monitor.url in votes:
                votes_by_host[monitor.url] = VOTE_BY_NAME[votes[monitor.url]]
        vote_bytes = bytes(
            votes_by_host.get(m.url, votes_by_host.get(m.host, UNKNOWN)) for m in monitors.monitors
        )
        reasons_by_index = {i: self.failure_text for i, v in enumerate(vote_bytes) if v == DOWN}
        report = Report(
            agent,
            monitors,
            vote_bytes,
            self.now.mono,
            self.now.wall,
            reasons=decode_reasons(reasons_by_index),
        )
        self.feed(ReportArrived(replace(report, **report_fields)))  # type: ignore[arg-type]

    def vote_all(self, votes: Mapping[str, str] | str) -> None:
        for agent in self.settings.agents:
            self.vote(agent, votes)

    def wait(self, seconds: float, keep_fresh: bool = True) -> None:
        """Advance time, waking the controller at its deadlines while the agents repeat their
        reports.
        """
        end_mono = self.now.mono + seconds
        report_interval_s = 10.0 if seconds < 100 else 30.0
        next_report_mono = self.now.mono + report_interval_s
        for _ in range(10_000):
            deadline = self.controller.deadline()
            wake_mono = min(
                end_mono,
                next_report_mono if keep_fresh else end_mono,
                end_mono if deadline is None else max(deadline, 0.0),
            )
            wake_mono = max(wake_mono, self.now.mono)
            self.now = self.now.advanced_by(wake_mono - self.now.mono)
            if keep_fresh and self.now.mono >= next_report_mono:
                next_report_mono += report_interval_s
                for agent in list(self._votes_by_agent):
                    self.vote(agent, {})
            self.feed(DeadlineReached())
            if self.now.mono >= end_mono:
                return
        raise AssertionError("the controller's deadlines do not move on")

    def command(
        self,
        kind: CommandKind,
        *subjects: str,
        user: str = "kim",
        reason: str = "test",
        **command_fields: object,
    ) -> RespondToCommand:
        self._ticket_count += 1
        command = Command(kind, subjects, user, reason, **command_fields)  # type: ignore[arg-type]
        self.feed(CommandReceived(self._ticket_count, command))
        return self.responses_by_ticket[self._ticket_count]

    def dns(self, name: str, rtype: str = "A") -> tuple[str, ...]:
        return self.records.get(RRsetKey(name, rtype), (0, ()))[1]

    def publish(self, name: str, *values: str, rtype: str = "A", ttl: int = 60) -> None:
        """Change DNS externally."""
        key = RRsetKey(name, rtype)
        if values:
            self.records[key] = (ttl, tuple(sorted(values)))
        else:
            self.records.pop(key, None)

    def alert_kinds(self) -> list[str]:
        """Return the kinds of the current alerts."""
        return [alert.kind for alert in self.status.attention]

    def held_ids(self) -> list[str]:
        return [view.id for view in self.status.changes if view.state == "held"]


def provider(options: dict[str, object]) -> ProviderSettings:
    """Build the provider's settings, removing its keys from the options."""
    field_names = {
        provider_field.name for provider_field in fields(ProviderSettings)
    } & options.keys()
    provider_options = {"kind": "memory", **{name: options.pop(name) for name in field_names}}
    return ProviderSettings(**provider_options)  # type: ignore[arg-type]


def settings(*loadbalancers: LoadBalancer, **options: object) -> Settings:
    """Build settings that default to three agents, one provider and no delay between writes.

    ``options`` may include the provider's.
    """
    settings_fields: dict[str, object] = {
        "agents": ("a1", "a2", "a3"),
        "providers": (provider(options),),
        "upload_interval_s": 0.0,
    }
    settings_fields.update(options)
    return Settings(loadbalancers=loadbalancers, **settings_fields)  # type: ignore[arg-type]
