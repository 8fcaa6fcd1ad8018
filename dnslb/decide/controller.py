"""The decision core: `Controller.handle_event` turns each event into the actions that follow from
it.

The controller is deterministic: it uses no randomness, clock or I/O. An exception while one load
balancer is evaluated freezes that load balancer; any other exception ends the process (`safety.md`
4.8).
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable, Iterator
from dataclasses import replace
from itertools import islice
from typing import TypeVar

from dnslb.api.legacy_text import change_event
from dnslb.decide import explanations
from dnslb.decide.balancer import Balancer
from dnslb.decide.event_log import EventLogBuffer
from dnslb.decide.events import (
    Action,
    CommandReceived,
    CommitFailed,
    Committed,
    DeadlineReached,
    EndpointsDiscovered,
    Event,
    GiveUpLease,
    LeaseChanged,
    LoopStalled,
    MarkerClaimEnded,
    MarkerRead,
    MemberConfigsCompared,
    PublicationChecked,
    PublishMonitorList,
    PublishStatus,
    ReadMarker,
    ReportArrived,
    RespondToCommand,
    SettingsChanged,
    StateLoaded,
    UseEndpoints,
    UseNames,
    WriteEnded,
    ZoneLookupEnded,
    ZoneRead,
    ZoneResultBatch,
    ZonesPossiblyChanged,
)
from dnslb.decide.peer_changes import changes_between
from dnslb.decide.rejections import lapsed_rejections
from dnslb.decide.state.check_detection import CheckDetector
from dnslb.decide.state.discovered import DiscoveredEndpoints
from dnslb.decide.state.operator_commands import CommandContext, validate_command
from dnslb.decide.state.relocation import RelocatedOwnership
from dnslb.decide.state.store import CommandResult, StoreClient
from dnslb.decide.status_builder import FencedOutLease, StatusBuilder
from dnslb.decide.votes import AgentTracker, VoteCount
from dnslb.decide.withdrawal_guard import StartupGate
from dnslb.decide.write_dispatch import PassContext, WriteDispatcher
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.schedule import DueTimes, WorkQueue
from dnslb.errors import CommandRefused
from dnslb.model.auto_checks import AutoChecks
from dnslb.model.decision_settings import Settings
from dnslb.model.discovery import DiscoveredTargets
from dnslb.model.health import LONG_STALL_S, STALL_S
from dnslb.model.instant import Now
from dnslb.model.lease import FencingToken, Lease
from dnslb.model.loadbalancer import Endpoint
from dnslb.model.operator_commands import ANY_SCOPE
from dnslb.model.records import Failure
from dnslb.model.status import ChangeView, Status
from dnslb.model.stored_state import Checkpoint

_HEALTH_CHANGES_LOGGED_MAX = 20
"""The maximum number of endpoint health changes that one controller pass logs.

The failure of one shared server can change a thousand endpoints at once.
"""
_CHANGES_LOGGED_MAX = 100
"""The most DNS changes by another instance that are logged per pass."""
_RELEASED_NAMES_MAX = 1000
"""The number of released names that are remembered, so that a repeated release succeeds."""
_LOADBALANCER_WEIGHT = 4
"""The fixed overhead of evaluating one load balancer, expressed as a number of endpoints."""
_STALLS_LOGGED_APART_S = 60.0
"""The minimum time between log entries for short stalls, which can occur every second.

Long stalls are always logged.
"""
_ENDPOINTS_PER_PASS = 300
"""The most endpoints evaluated per pass, which bounds the delay for other events."""


T = TypeVar("T")


def run_to_completion(work: Generator[None, None, T]) -> T:
    """Run a generator to completion without yielding to other tasks, and return its result."""
    while True:
        try:
            next(work)
        except StopIteration as ended:
            result: T = ended.value
            return result


class Controller:
    """The state machine that decides all DNS changes; there is one per process.

    Call `handle_event` for every event, and with `DeadlineReached` when `deadline` is reached. Each
    call is one *pass*:

    1. Apply the event to the known state: reports, zones, stored state, lease or settings.
    2. Count the agents' votes, and queue the load balancers whose votes changed.
    3. Evaluate the queued load balancers (`Balancer`).
    4. With the lease, or in a dry run: request zone reads, and plan commits and writes
       (`WriteDispatcher`).
    5. Request the verification of applied changes, emit log entries, and publish the status.

    A pass evaluates and plans a bounded amount. If work is left, `deadline` is due at once, so that
    new events are handled in between. Followers run steps 1 to 3 and publish a status too, which
    keeps them ready to take over.

    No write is requested without the lease, or before its intent is durable. A command that changes
    stored state takes effect only once it is durable. The same events at the same times give the
    same actions, so a journal can be replayed.
    """

    def __init__(self) -> None:
        # ``_configured`` holds the settings as loaded from the configuration. ``_settings`` also
        # includes discovered endpoints and auto-detected checks.
        self._settings = self._configured = Settings()
        self._found = DiscoveredEndpoints()
        self._learning = CheckDetector()
        self._agents = AgentTracker()
        self._vote_count = VoteCount()
        self._votes: list[bytes] | None = None
        self._balancers: dict[str, Balancer] = {}
        self._flapped: dict[str, None] = {}
        # The names of the load balancers that use each monitor, by monitor index.
        self._by_monitor: list[list[str]] = []
        self._zones = ZoneRegistry()
        self._store = StoreClient()
        self._gate = StartupGate()
        self._journal = EventLogBuffer()
        self._writer = WriteDispatcher(self._zones, self._store, self._journal, self._failing_for_s)
        self._relocation = RelocatedOwnership(self._zones, self._store, self._journal)
        self._status = StatusBuilder(
            self._agents, self._zones, self._store, self._writer, self._learning
        )
        self._lease: Lease | None = None
        self._resigned: FencedOutLease | None = None
        self._to_evaluate = WorkQueue(self._zones.has_addresses, self._zones.of_owner)
        # When each load balancer must be evaluated again.
        self._due = DueTimes()
        self._actions: list[Action] = []
        # The zones whose ownership markers were claimed in this pass.
        self._marked: list[str] = []
        # The zones for which the verifier reported in this pass.
        self._sighted: set[str] = set()
        self._last_deadline: float | None = None
        # Time spent in an event loop stall does not count toward `down-after`. This many seconds
        # were already deducted before the `LoopStalled` event arrived, and must not be deducted
        # again.
        self._late_s = 0.0
        self._stalls_unlogged: list[float] = []
        self._stall_logged_mono = float("-inf")
        # The most recently released names.
        self._given_up: tuple[str, ...] = ()

    @property
    def status(self) -> Status | None:
        """The latest status; None before the first pass."""
        return self._status.newest

    def step(self, event: Event, now: Now) -> list[Action]:
        """Run `handle_event` to completion without yielding, and return its actions."""
        return run_to_completion(self.handle_event(event, now))

    def handle_event(self, event: Event, now: Now) -> Generator[None, None, list[Action]]:
        """Handle one event, and return the actions to execute.

        The generator yields often, so that other tasks can run. It must finish before the next
        event is passed in.
        """
        self._actions = []
        self._log_clock_step(now)
        self._detect_stall(now)
        if isinstance(event, SettingsChanged):
            yield from self._configure(event.settings, now)
        else:
            self._handle(event, now)
        self._log_claimed_markers(now)
        yield
        self._count_votes(now)
        yield
        self._zones.begin_pass(now.mono)
        evaluated = yield from self._evaluate(now)
        self._detect_checks(evaluated, now)
        self._gate.refresh(self._agents, self._settings, now)
        is_behind = yield from self._plan(evaluated, now)
        # Verification results affect the status, but never a plan. Mark their zones as changed only
        # after planning, so that these zones are not planned again needlessly.
        self._zones.news |= self._sighted
        self._sighted.clear()
        leads = self._lease is not None
        if not (leads or self._settings.dry_run or self._resigned is not None):
            self._zones.on_lease_lost()
        self._actions += yield from self._writer.verify(leads, now)
        self._actions += self._journal.drain()
        yield from self._publish_status(evaluated, now)
        self._zones.end_pass(now.mono)
        self._last_deadline = now.mono if is_behind else self._next_deadline(now)
        return self._actions

    def deadline(self) -> float | None:
        """Return the monotonic time at which to send `DeadlineReached` if no other event arrives,
        or None.

        If the last pass left work undone, that time has already been reached.
        """
        return self._last_deadline

    def _handle(self, event: Event, now: Now) -> None:
        match event:
            case DeadlineReached():
                pass
            case ReportArrived(report):
                self._journal.count("reports")
                if not self._agents.add_report(report):
                    self._journal.count("reports_ignored")
            case ZoneResultBatch(answers):
                for answer in answers:
                    self._handle(answer, now)
            case ZoneLookupEnded():
                self._on_zone_found(event, now)
            case MarkerClaimEnded():
                self._on_marker_claim_ended(event, now)
            case MarkerRead(zone, token, failure):
                self._zones.news.add(zone)
                if failure is None:
                    self._compare_marker(zone, token)
                self._evaluate_soon(self._relocation.record_marker(event, now))
            case ZoneRead():
                self._on_zone_read(event, now)
            case WriteEnded():
                self._on_write_ended(event, now)
            case PublicationChecked(sighting):
                self._sighted.add(sighting.zone)
                self._writer.record_verification(sighting, now)
            case ZonesPossiblyChanged(zones):
                self._zones.mark_possibly_changed(zones)
                self._request_markers(zones)
            case Committed():
                self._on_committed(event, now)
            case CommitFailed(ticket, sentence, uncertain):
                self._journal.count("commit_failures")
                self._journal.log("state-store", f"cannot save state: {sentence}", now)
                if not (
                    self._found.on_commit_ended(ticket, now)
                    or self._learning.on_commit_failed(ticket, sentence, now)
                ):
                    result = self._store.on_commit_failed(ticket, sentence, now, uncertain)
                    self._on_commit_ended(result, now)
            case CommandReceived():
                self._on_command(event, now)
            case LoopStalled():
                self._on_stall(event, now)
            case LeaseChanged(lease):
                self._set_lease(lease, now)
            case StateLoaded(state, guard_age_s):
                # Log the DNS changes that the leader made, except during startup, when a member
                # receives old changes again.
                if self._store.loaded and self._lease is None and self._gate.closed is None:
                    self._log_peer_changes(state.checkpoint, now)
                self._store.load(state, guard_age_s, now, force=self._lease is None)
                self._on_state_replaced(now)
                self._apply_stored_discovery(state.checkpoint.found, state.checkpoint.ways, now)
            case EndpointsDiscovered(found):
                if self._settings.dry_run:
                    found = {**self._found.in_force, **found}
                    self._apply_stored_discovery(found, self._learning.in_force, now)
                elif self._lease is not None:
                    self._found.add(found)
            case MemberConfigsCompared(digest, without_cname):
                self._writer.members_without_cname = without_cname
                self._writer.active_configuration.set_agreed(digest)

    def _on_committed(self, event: Committed, now: Now) -> None:
        """Adopt the newly stored state, and finish whatever was waiting for this commit."""
        ticket, state = event.ticket, event.state
        before = self._store.operator.overrides
        result = self._store.on_committed(ticket, state, now)
        after = self._store.operator.overrides
        changed = {k for k in {*before, *after} if before.get(k) != after.get(k)}
        names = {lb for lb, _ in changed}
        self._evaluate_soon(self._balancers if ANY_SCOPE in names else names)
        self._on_commit_ended(result, now)
        self._found.on_commit_ended(ticket)
        learned = self._learning.on_committed(ticket)
        for name, sentence in islice(learned.items(), _HEALTH_CHANGES_LOGGED_MAX):
            self._journal.log("learned", sentence, now, lb=name)
        self._apply_stored_discovery(state.checkpoint.found, state.checkpoint.ways, now)

    def _log_peer_changes(self, stored: Checkpoint, now: Now) -> None:
        """Log the DNS changes that another instance made, as derived from its checkpoint."""
        why = "applied by the leader"
        changes = list(changes_between(self._store.checkpoint, stored, now.wall, why))
        for change in changes[:_CHANGES_LOGGED_MAX]:
            self._journal.log("elsewhere", change_event(change.key, change.reason), now)
        if (more := len(changes) - _CHANGES_LOGGED_MAX) > 0:
            text = f"{explanations.plural(more, 'more change')} applied by the leader"
            self._journal.log("elsewhere", text, now)

    def _log_clock_step(self, now: Now) -> None:
        """Log a step of the wall clock, if there was one."""
        if jump_s := self._store.ends.detect_clock_step(now):
            where = "forward" if jump_s > 0 else "back"
            text = f"the system clock jumped {abs(jump_s):.0f} s {where}"
            self._journal.log("clock", text, now)

    def _detect_stall(self, now: Now) -> None:
        """Detect an event loop stall from a missed deadline, and exclude it from `down-after`.

        The `LoopStalled` event may be queued behind other events, which must not trigger
        withdrawals that only came due during the stall.
        """
        late_s = 0.0 if self._last_deadline is None else now.mono - self._last_deadline
        if late_s > STALL_S:
            self._late_s = late_s + STALL_S
            self._discount_stall(self._late_s, now)

    def _on_stall(self, event: LoopStalled, now: Now) -> None:
        """Handle a stall of the event loop, by excluding its duration from the `down-after` timers.

        After a long stall, withdrawals are also blocked until the agents have checked all endpoints
        again.
        """
        self._journal.count("loop_stalls")
        self._log_stall(event.stalled_s, now)
        # Deduct slightly less than the whole stall from the `down-after` timers. Otherwise they
        # would never run out on a host that stalls constantly, and it could not fail over.
        self._discount_stall(event.stalled_s - STALL_S - self._late_s, now)
        self._late_s = 0.0
        if event.stalled_s >= LONG_STALL_S and not self._gate.is_waiting:
            self._agents.discard_rounds()
            self._gate.on_stall(min(event.ended_mono, now.mono))

    def _log_stall(self, seconds: float, now: Now) -> None:
        is_soon = now.mono < self._stall_logged_mono + _STALLS_LOGGED_APART_S
        if is_soon and seconds < LONG_STALL_S:
            self._stalls_unlogged.append(seconds)
            return
        text = f"dnslb was unresponsive for {seconds:.2f} s (the event loop stalled)"
        if unlogged := self._stalls_unlogged:
            text += (
                "; since the last such message, it also stalled "
                f"{explanations.plural(len(unlogged), 'time')} for up to {max(unlogged):.2f} s"
            )
        self._journal.log("stall", text, now)
        self._stalls_unlogged, self._stall_logged_mono = [], now.mono

    def _discount_stall(self, seconds: float, now: Now) -> None:
        for balancer in self._balancers.values():
            if balancer.is_dying:
                balancer.discount_stall(seconds, now)

    def _evaluate_soon(self, names: Iterable[str]) -> None:
        self._to_evaluate.add(name for name in names if name in self._balancers)

    # ---------------------------------------------------------------- answers of the provider

    def _on_zone_found(self, event: ZoneLookupEnded, now: Now) -> None:
        name, result = event.name, self._zones.check_zone_provider(event.name, event.result)
        is_news = self._zones.record_lookup_result(name, result, now)
        if isinstance(result, Failure):
            self._journal.count("read_failures")
            if is_news:
                self._journal.log("zone-error", f"{name}: {result.sentence}", now)
        if (balancer := self._balancers.get(name)) is not None:
            is_confirmed = result == balancer.zone and result is not None and not balancer.unserved
            balancer.zone = self._zones.of_owner.get(name)
            if not is_confirmed:
                self._to_evaluate.add([name])
        if result is None and (zone := self._zones.of_owner.get(name)) is not None:
            self._evaluate_soon(self._zones.names_in(zone))

    def _on_marker_claim_ended(self, event: MarkerClaimEnded, now: Now) -> None:
        self._zones.news.add(event.zone)
        zone, failure = self._zones.by_name.get(event.zone), event.failure
        if zone is None or zone.taking != event.token:
            return
        zone.record_marker_claim(event.token, failure, now)
        self._zones.record_provider_result(zone.name, failure, zone.fence_trouble)
        if failure is None:
            self._relocation.record_listed_names(zone, event.names)
            self._marked.append(zone.name)
        elif failure.kind != "gated":
            self._zones.recheck_zone_after_refusal(zone.name, failure)
            self._journal.count("fence_failures")
            text = f"zone {zone.name}: {failure.sentence}"
            self._journal.log_failure("zone-error", text, failure, now)
            self._stop_writing_if_fenced(failure, now)

    def _log_claimed_markers(self, now: Now) -> None:
        """Log one entry for all zones whose ownership markers were claimed in this pass."""
        zones, self._marked = self._marked, []
        if zones and self._lease is not None:
            epoch, term = self._lease.token.epoch, self._lease.token.term
            what = (
                f"zone {zones[0]}"
                if len(zones) == 1
                else f"zones {explanations.join_limited(zones)}"
            )
            self._journal.log(
                "fence", f"{what}: claimed the ownership marker (epoch {epoch}, term {term})", now
            )

    def _request_markers(self, zones: Collection[str]) -> None:
        """Read the ownership markers of zones that someone else has changed.

        Another instance may have taken over such a zone, and dnslb should find that out before it
        needs to fail over. Only providers with fencing need this extra read; other providers return
        the marker with every zone read.
        """
        if self._lease is None:
            return
        for name in zones:
            zone, provider = self._zones.by_name.get(name), self._settings.provider_of(name)
            if zone is None or not provider.capabilities.fenced:
                continue
            if zone.fence == self._lease.token:
                self._actions.append(ReadMarker(name))

    def _compare_marker(self, name: str, token: FencingToken | None) -> None:
        """If ``token``, read from the zone's ownership marker, is not ours, schedule a new claim of
        the marker.

        That claim then determines which instance owns the zone (`safety.md` 2.2).
        """
        zone = self._zones.by_name.get(name)
        if zone is not None and zone.fence not in (None, token):
            zone.fence = None

    def _on_zone_read(self, event: ZoneRead, now: Now) -> None:
        result = event.outcome.result
        self._zones.news.add(event.outcome.zone)
        zone = self._zones.by_name.get(event.outcome.zone)
        if zone is None:
            return
        if isinstance(result, Failure):
            zone.record_read_failure(result, now)
            self._zones.record_provider_result(zone.name, result, zone.read_trouble)
            self._zones.recheck_zone_after_refusal(zone.name, result)
            self._journal.count("read_failures")
            text = f"zone {zone.name}: {result.sentence}"
            self._journal.log_failure("zone-error", text, result, now)
            self._stop_writing_if_fenced(result, now)
            return
        self._zones.record_provider_result(zone.name, None, None)
        self._zones.pacing.record_read(zone.name, result.calls, now.mono)
        names: Iterable[str] = self._zones.names_in(zone.name)
        if zone.is_confirmed_by(result):
            names = [n for n in names if n in self._balancers and not self._balancers[n].is_idle]
        if zone.record_reading(result, now):
            if result.shows_marker:
                self._compare_marker(zone.name, result.marker)
            self._relocation.record_reading(zone, now)
            self._store.decisions.remember(zone.rrsets.values(), zone.proxied, result.attributes)
            for change, plan_id, _ in self._writer.confirm_unanswered_writes(zone, now):
                self._journal.log(
                    "applied", change_event(change.key, change.reason), now, plan=plan_id
                )
        self._evaluate_soon(names)

    def _on_write_ended(self, event: WriteEnded, now: Now) -> None:
        plan, result = event.outcome.plan, event.outcome.result
        self._zones.news.add(plan.zone)
        names = {change.key.name for change in plan.changes}
        if not isinstance(result, Failure):
            # Queue the written names for evaluation before recording their new addresses.
            # Otherwise, a name that was just published for the first time would be queued as urgent
            # without need.
            self._evaluate_soon(names)
        self._writer.record_outcome(event.outcome, now)
        if isinstance(result, Failure):
            if result.kind == "gated":
                return
            self._journal.count("write_failures", plan.zone)
            text = f"zone {plan.zone}: {result.sentence}"
            self._journal.log_failure("write-failed", text, result, now, plan=plan.id)
            if result.kind == "refused" and len(names) == 1:
                self._zones.repeat_lookups(names)
            self._stop_writing_if_fenced(result, now)
            return
        self._journal.count("writes", plan.zone)
        for change in plan.changes:
            self._journal.log("applied", change_event(change.key, change.reason), now, plan=plan.id)
        if result.proxied and (zone := self._zones.by_name.get(plan.zone)) is not None:
            self._writer.confirm_proxied(zone, {c.key: plan.id for c in plan.changes}, now)
        for notice in result.notices:
            self._journal.count("write_notices", plan.zone)
            self._journal.log("notice", f"zone {plan.zone}: {notice}", now, plan=plan.id)

    # ------------------------------------------------------------------- operators' commands

    def _on_command(self, event: CommandReceived, now: Now) -> None:
        """Validate an operator's command, and then refuse, commit or execute it.

        A command that changes stored state takes effect, is logged and is acknowledged only once
        the change is durable.
        """
        command = event.command
        try:
            if self._settings.dry_run:
                raise CommandRefused("commands are disabled in a dry run")
            if self._lease is None:
                raise CommandRefused(
                    "this instance is not the leader; send the command to the leader"
                )
            if command.kind == "release" and not self._store.is_ready:
                raise CommandRefused(
                    "this instance is still taking over as leader, so the command was not run; "
                    "try again"
                )
            accepted = validate_command(command, self._command_context(), now)
        except CommandRefused as e:
            self._journal.log("refused", f"{command.kind} by {command.by}: {e}", now)
            self._actions.append(RespondToCommand(event.ticket, False, str(e)))
            return
        if accepted.changes or accepted.forget:
            flapped = (self._balancers[name] for name in self._flapped)
            commit = self._store.propose_command(event.ticket, command, accepted, flapped, now)
            self._actions.append(commit)
        else:
            self._finish_command(CommandResult(event.ticket, command, accepted, None), now)

    def _finish_command(self, result: CommandResult, now: Now) -> None:
        """Respond to a command and log its outcome; if it succeeded, apply its other effects."""
        command, accepted, answer = result.command, result.accepted, _command_response(result)
        self._actions.append(answer)
        if not answer.ok:
            kind = "unconfirmed" if result.uncertain else "refused"
            words = " ".join((command.kind, *command.subjects))
            self._journal.log(kind, f"{words} by {command.by}: {answer.sentence}", now)
            return
        text = f"{command.by}: {accepted.sentence}"
        self._journal.log("command", text, now, reason=command.reason, by=command.by)
        if accepted.reread:
            self._zones.reread(accepted.reread)
            self._writer.reset_repair_backoff(accepted.reread)
        if command.kind == "release":
            given_up = (*self._given_up, *accepted.lbs, *accepted.forget)
            self._given_up = given_up[-_RELEASED_NAMES_MAX:]
        if accepted.forget:
            decisions = self._store.decisions
            for key in [k for k in decisions.owned if k.name in accepted.forget]:
                decisions.set_owned(key, None)
            self._update_tracked_names()

    def _failing_for_s(self, change: ChangeView, now: Now) -> float | None:
        """Return the time since the first failed check of the addresses that a change withdraws."""
        balancer = self._balancers.get(change.key.name)
        if change.cause != "health" or balancer is None or balancer.view is None:
            return None
        down_since = balancer.view.down_since
        gone = (down_since.keys() & change.before).difference(change.after)
        if not gone:
            return None
        monitors = (one.monitor for one in balancer.lb.endpoints if one.address in gone)
        reported = (at for at in map(self._agents.first_failure_mono, monitors) if at is not None)
        # If no agent reported when its check first failed, use the time of the down vote.
        by_votes_s = now.wall - min(down_since[address] for address in gone)
        return max(now.mono - min(reported, default=now.mono - by_votes_s), 0.0)

    def _command_context(self) -> CommandContext:
        return CommandContext(
            balancers=self._balancers,
            zones=frozenset(self._zones.by_name),
            operator=self._store.operator,
            held=self._writer.history.held,
            owned=self._store.decisions.owned,
            in_force_with=self._writer.active_configuration.after_approving,
            given_up=self._given_up,
            settings=self._settings,
        )

    def _on_commit_ended(self, result: CommandResult | None, now: Now) -> None:
        """Continue the work that was waiting for a state commit to end.

        A new leader can now load its predecessor's decisions. If the commit carried an operator's
        command, ``result`` is set, and the command is completed.
        """
        if self._store.finish_takeover(now):
            self._on_state_replaced(now)
        if result is not None:
            self._evaluate_soon(result.accepted.lbs)
            self._finish_command(result, now)

    # ---------------------------------------------------------- configuration, state and lease

    def _apply_stored_discovery(self, found: DiscoveredTargets, ways: AutoChecks, now: Now) -> None:
        """Put the stored discovered endpoints and auto-detected checks into effect."""
        are_found, are_learned = self._found.adopt(found), self._learning.adopt(ways)
        if are_found or are_learned:
            self._actions.append(UseEndpoints(found, ways))
            lbs = self._configured.loadbalancers
            if any((lb.places and are_found) or lb.visits.servers for lb in lbs):
                run_to_completion(self._configure(self._configured, now))

    def _detect_checks(self, evaluated: Collection[str], now: Now) -> None:
        """Update the auto-detected checks from the agents' reports."""
        self._learning.detect(self._balancers, evaluated, self._agents.details(), now)
        if self._settings.dry_run:
            self._apply_stored_discovery(
                self._found.in_force, self._learning.take_for_dry_run(), now
            )

    def _configure(self, settings: Settings, now: Now) -> Generator[None, None, None]:
        """Apply new settings to all components, and queue the affected load balancers."""
        self._configured, before = settings, self._settings
        self._store.decisions.use_locations(settings, leads=self._lease is not None)
        named = self._store.decisions.settings
        if named.naming:
            self._actions.append(UseNames(named))
        self._settings = settings = named.with_discovered(
            self._found.in_force, self._learning.in_force
        )
        moved = self._zones.configure(settings)
        self._gate.start(now)
        self._agents.configure(settings)
        self._learning.configure(settings)
        if not (is_alike := _without_load_balancers(settings) == _without_load_balancers(before)):
            self._zones.news.update(self._zones.by_name)
        yield from self._rebuild_balancers(is_alike=is_alike)
        self._votes = None
        self._writer.configure(settings, leads=self._lease is not None)
        self._evaluate_soon(self._store.use_settings(settings))
        self._restore_flaps(now)
        yield
        self._update_tracked_names()
        yield
        self._zones.end_backoff()
        yield
        if self._lease is not None:
            self._publish_monitor_list()
            if moved:
                self._zones.invalidate(moved, self._lease.clean_start, now.mono)

    def _rebuild_balancers(self, *, is_alike: bool) -> Iterator[None]:
        """Create, update and remove `Balancer` objects to match the current settings.

        ``is_alike`` is true if no setting changed apart from the load balancers. In that case, a
        load balancer that is unchanged and idle is not evaluated again.
        """
        old, self._balancers = self._balancers, {}
        monitors = self._settings.monitors
        self._by_monitor = [[] for _ in monitors.monitors]
        changed: list[str] = []
        for lb, indexes in zip(self._settings.loadbalancers, self._settings.indexes, strict=True):
            balancer = old.get(lb.name)
            if balancer is None:
                balancer = Balancer(lb, indexes)
                changed.append(lb.name)
            elif (
                balancer.reconfigure(lb, indexes)
                or not (is_alike and balancer.is_idle)
                or lb.name in self._to_evaluate
                # Always evaluate load balancers that use auto-detected checks or discovery, because
                # changes to other names can affect them.
                or lb.visits.servers
                or lb.sources
            ):
                changed.append(lb.name)
            balancer.zone = self._zones.of_owner.get(lb.name)
            self._balancers[lb.name] = balancer
            for index in set(indexes):
                self._by_monitor[index].append(lb.name)
            yield
        self._flapped = {name: None for name in self._flapped if name in self._balancers}
        self._due.clear()
        self._to_evaluate.clear()
        self._to_evaluate.add(changed)

    def _publish_monitor_list(self) -> None:
        """Ask the daemon to keep the monitor list published; call when it or the lease changes."""
        if self._settings.keeps_monitor_list:
            token = self._lease.token if self._lease is not None else None
            self._actions.append(PublishMonitorList(self._settings.monitors, token))

    def _update_tracked_names(self) -> None:
        """Tell the zone registry which names to track: all configured and all released names."""
        if not self._settings.providers:
            return
        ours = set()
        for key, owned in self._store.decisions.owned.items():
            if self._zones.may_be_in(key.name, owned.zone):
                ours.add(key.name)
                if key.name not in self._zones.of_owner:
                    self._zones.assign_name(key.name, owned.zone)
        left = self._relocation.left_behind.items()
        left_here = {name for name, zone in left if self._zones.may_be_in(name, zone)}
        self._zones.track_names(self._balancers.keys() | ours | left_here)
        for name, balancer in self._balancers.items():
            balancer.zone = self._zones.of_owner.get(name)

    def _on_state_replaced(self, now: Now) -> None:
        """Evaluate everything again after the stored state was loaded or taken over."""
        if self._store.decisions.settings.naming != self._settings.naming:
            run_to_completion(self._configure(self._configured, now))
        self._store.use_settings(self._settings)
        self._restore_flaps(now)
        self._update_tracked_names()
        self._to_evaluate.add(self._balancers)

    def _restore_flaps(self, now: Now) -> None:
        if not self._balancers:
            return
        for (lb, address), flaps in self._store.pop_flaps().items():
            balancer = self._balancers.get(lb)
            if balancer is not None and address in balancer.dampers:
                balancer.dampers[address].restore(flaps, self._store.guard_age_s(now), now.mono)

    def _set_lease(self, lease: Lease | None, now: Now) -> None:
        """Handle gaining or losing the lease.

        If this instance was fenced out under the lease's token, the lease is treated as lost even
        if the elector still reports it.
        """
        if lease is not None and self._resigned is not None:
            if lease.token == self._resigned.token:
                lease = None
            else:
                self._resigned = None
        held, self._lease = self._lease, lease
        if lease is None:
            if held is not None:
                self._writer.on_lease_lost()
                self._found.on_lease_lost()
                self._zones.news.update(self._zones.by_name)
                self._publish_monitor_list()
                self._journal.log(
                    "lease", "this instance lost the lease and has stopped writing to DNS", now
                )
            return
        if held is not None and held.token == lease.token:
            return
        self._publish_monitor_list()
        self._zones.invalidate(self._zones.by_name, lease.clean_start, now.mono)
        self._store.on_lease_acquired(now)
        self._on_state_replaced(now)
        self._journal.log(
            "lease",
            f"{lease.holder} acquired the lease and may write to DNS (term {lease.term})",
            now,
        )

    def _stop_writing_if_fenced(self, failure: Failure, now: Now) -> None:
        """Stop writing if the failure shows that another writer holds a zone's ownership marker.

        Nothing more is written under this token, even before the elector has released the lease.
        """
        if failure.kind == "fenced" and self._lease is not None:
            why = failure.sentence
            self._resigned = FencedOutLease(self._lease.token, why)
            self._actions.append(GiveUpLease(why))
            self._set_lease(None, now)

    # ------------------------------------------------------------------- evaluate and plan

    def _count_votes(self, now: Now) -> None:
        """Count the votes of the fresh reports, and queue the load balancers that they affect.

        A changed failure reason also queues a load balancer, because the status shows the reason.
        """
        votes, turned = self._agents.refresh(now)
        for sentence in turned:
            self._journal.log("agent", sentence, now)
        reworded = self._agents.pop_changed_reasons()
        if votes == self._votes and not reworded:
            return
        self._votes = votes
        before, self._vote_count = self._vote_count, self._agents.count(votes)
        changed = {*self._vote_count.changed_since(before), *reworded}
        self._to_evaluate.add({name for index in changed for name in self._by_monitor[index]})

    def _evaluate(self, now: Now) -> Generator[None, None, list[str]]:
        """Evaluate as many queued load balancers as fit into one pass, and return their names."""
        self._to_evaluate.add(self._due.pop_due(now.mono))
        names: list[str] = []
        turned: list[tuple[str, Endpoint, str]] = []
        has_other_living = False
        room = _ENDPOINTS_PER_PASS
        while self._to_evaluate and room > 0:
            name = self._to_evaluate.take()
            names.append(name)
            balancer = self._balancers[name]
            room -= len(balancer.indexes) + _LOADBALANCER_WEIGHT
            living = balancer.living
            turned += [(name, *turn) for turn in self._evaluate_one(balancer, now)]
            has_other_living |= balancer.living != living
            yield
        turned.sort(key=lambda turn: turn[0])
        for name, endpoint, sentence in turned[:_HEALTH_CHANGES_LOGGED_MAX]:
            self._journal.log("verdict", f"{endpoint.display_name}: {sentence}", now, lb=name)
        if (more := len(turned) - _HEALTH_CHANGES_LOGGED_MAX) > 0:
            self._journal.log(
                "verdict", f"{explanations.plural(more, 'more endpoint')} changed state", now
            )
        if has_other_living:
            self._journal.count("living_changes")
        return names

    def _evaluate_one(self, balancer: Balancer, now: Now) -> list[tuple[Endpoint, str]]:
        """Evaluate one load balancer, and describe each endpoint whose health changed."""
        name = balancer.lb.name
        self._due.put(name, float("inf"))
        ours = self._store.owned_addresses(name)
        published = self._published_addresses(name, ours)
        balancer.unserved = self._zones.not_served_reason(name) if self._reads_zones else ""
        stored_ttl, was_raised = self._store.owned_ttl(name)
        balancer.ttl = (self._zones.ttl(name) if self._reads_zones else None) or stored_ttl
        balancer.ttl_is_minimum = was_raised and balancer.ttl == stored_ttl
        if balancer.frozen is not None:
            balancer.freeze(balancer.frozen, published)
            return []
        try:
            operator, outages = self._store.operator, self._store.decisions.guard.outages
            balancer.evaluate(self._vote_count, operator, published, ours or (), outages, now)
        except Exception as e:  # noqa: BLE001  the boundary of safety.md 4.8
            sentence = f"evaluation failed: {type(e).__name__}: {e}"
            balancer.freeze(sentence, published)
            self._journal.count("frozen")
            self._journal.log("frozen", f"{name} is frozen and cannot fail over: {sentence}", now)
            return []
        if balancer.due_mono is not None:
            self._due.put(name, balancer.due_mono)
        if balancer.flaps:
            self._flapped[name] = None
        else:
            self._flapped.pop(name, None)
        turned, balancer.turned = balancer.turned, []
        return turned

    def _plan(self, evaluated: list[str], now: Now) -> Generator[None, None, bool]:
        """Request the reads, commits and writes that are due, and return whether work is left."""
        leads, is_behind = self._lease is not None, bool(self._to_evaluate)
        if not self._store.is_ready or not (leads or self._settings.dry_run):
            return is_behind
        if self._settings.providers:
            self._actions += self._relocation.due_marker_reads(leads, now)
            token = None if self._lease is None else self._lease.token
            self._actions += self._zones.due_requests(token, now, self._store.operator.pauses)
            yield
            context = self._context(now)
            self._actions += yield from self._writer.plan(evaluated, self._to_evaluate, context)
            is_behind |= self._writer.has_pending_work or bool(self._zones.to_ask)
        if leads:
            self._actions += self._found.propose(self._configured, self._store, now)
            self._actions += self._learning.propose(self._store, now)
            operator, guard = self._store.operator, self._store.decisions.guard
            lapsed = lapsed_rejections(
                operator, self._writer, guard, self._to_evaluate, self._context(now)
            )
            self._actions += self._store.propose_cleanup(lapsed, now)
        return is_behind

    def _context(self, now: Now) -> PassContext:
        return PassContext(
            self._settings, self._balancers, self._flapped, self._lease, self._gate, now
        )

    def _publish_status(self, evaluated: list[str], now: Now) -> Iterator[None]:
        status = yield from self._status.build(
            self._context(now),
            evaluated,
            self._vote_count,
            self._resigned,
            self._journal.counters,
            self._actions,
        )
        if status is not None:
            self._actions.append(PublishStatus(status))

    def _published_addresses(
        self, name: str, ours: tuple[str, ...] | None
    ) -> tuple[str, ...] | None:
        """Return the addresses in DNS at ``name``, as last read or written; None if unknown.

        A follower does not read zones, so it uses ``ours``: the addresses that the leader stored.
        """
        read = self._zones.published(name)
        if self._reads_zones and self._zones.are_records_gone(name):
            return None
        return read if read is not None and (self._reads_zones or ours is None) else ours

    @property
    def _reads_zones(self) -> bool:
        """Whether this instance reads the zones itself, as the leader and a dry run do."""
        return self._lease is not None or self._settings.dry_run

    def _next_deadline(self, now: Now) -> float | None:
        due = [
            self._agents.next_expiry(),
            self._due.soonest,
            self._zones.next_due(now.mono),
            self._learning.next_due(now),
            self._status.next_due(now),
        ]
        if self._lease is not None:
            due += [self._writer.due_mono, self._store.next_due(now)]
        # Ignore due times that are not in the future. This pass has already handled them, so waking
        # up again at once would achieve nothing.
        soonest = min((at for at in due if at is not None and at > now.mono), default=float("inf"))
        return None if soonest == float("inf") else soonest


def _without_load_balancers(settings: Settings) -> Settings:
    return replace(settings, loadbalancers=(), digest="")


def _command_response(result: CommandResult) -> RespondToCommand:
    """Build the response to a command that succeeded, failed or has an unknown outcome."""
    ticket, _, accepted, error, uncertain = result
    if error is not None and uncertain:
        return RespondToCommand(ticket, False, error)
    if error is not None:
        return RespondToCommand(ticket, False, f"command failed, nothing was changed: {error}")
    return RespondToCommand(ticket, True, accepted.sentence, accepted.lbs, accepted.addresses)
