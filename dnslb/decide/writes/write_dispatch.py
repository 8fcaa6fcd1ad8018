"""Turns plans into writes: decides which zone may be written now, and what must be stored first.

A plan is sent (as `ApplyPlan`) when the planner allows it, no gate blocks it, and its intent is
durable. The lease is checked here only to save work; the authoritative check is the zone worker's
`WriteGate`, directly before the first byte is sent.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import NamedTuple

from dnslb.api import legacy_text
from dnslb.decide.changes.active_config import ActiveConfiguration
from dnslb.decide.changes.plan import Planner
from dnslb.decide.changes.reasons import UnsafePlan
from dnslb.decide.changes.record_diff import (
    diff_load_balancer,
    earlier_possible_values,
    matches_our_write,
    owned_after_write,
    owned_from_existing,
)
from dnslb.decide.changes.record_type_conflicts import find_type_conflict
from dnslb.decide.changes.withdrawals import apply_guard, is_guard_result_known
from dnslb.decide.changes.zone_plan import KeptAddresses, PlanningInputs, ZoneDraft, ZonePlan
from dnslb.decide.event_log_buffer import EventLogBuffer
from dnslb.decide.events_and_actions import Action, ApplyPlan, CancelWrite
from dnslb.decide.guard.startup_gate import StartupGate
from dnslb.decide.guard.withdrawal_guard import Withdrawal
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.status import explanations
from dnslb.decide.status.change_history import ChangeHistory, FailureDurationLookup
from dnslb.decide.status.plan_text import describe_wait
from dnslb.decide.writes.verification import PropagationTracker
from dnslb.decide.zones.pacing import WAITS_FOR_BUDGET
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.work_queues import DueTimes, WorkQueue
from dnslb.decide.zones.zone import GATED_WAIT_S, UnconfirmedWrite, ZoneState
from dnslb.errors import PlanRefused
from dnslb.model.cname import CNAME
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    Change,
    Failure,
    Plan,
    RRsetKey,
    VerificationReport,
    WriteOutcome,
    WriteReceipt,
)
from dnslb.model.election.lease import Lease
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import OwnedRRset

_WORK_PER_PASS = 100
"""The most load balancers and zones that one controller pass plans or sends.

The limit keeps other events from waiting long.
"""
_READY_S_MAX = 10.0
"""A plan that waited longer than this for its commit is discarded and made again."""
_WRITE_IN_PROGRESS = "a write is in progress"
_WAITING_TO_RETRY = "waiting to retry"
_WAITING_FOR_INTERVAL = (
    "waiting for the minimum interval between writes (zone-sync-interval-upload)"
)
WRITTEN_SOON = (_WRITE_IN_PROGRESS, _WAITING_FOR_INTERVAL)
"""The values of `ZoneView.blocked` that mean the next write is only briefly delayed."""
_FEW_WRITES = 16
"""While more than this many DNS writes are queued, verification does not start for any further
zones.
"""
FEW_NAMES = 250
"""Above this many names, commits and statuses are expensive enough to be batched."""


@dataclass(frozen=True, slots=True)
class PassContext:
    """The controller's state during one pass, as planning and the status builder need it."""

    settings: Settings
    balancers: Mapping[str, Balancer]
    flapped: Collection[str]
    """The load balancers that may have flap history to store."""
    lease: Lease | None
    gate: StartupGate
    now: Now


class _ReadyPlan(NamedTuple):
    """A zone's planned changes that will be sent once the state store has recorded the intent to
    write them.
    """

    zone: ZoneState
    plan: ZonePlan
    changes: list[Change]
    version: int
    """The changes may be sent once the decisions up to this version number are durably stored."""
    made: Now
    """When the changes were decided."""

    def has_same_changes(self, changes: Iterable[Change]) -> bool:
        """Return whether ``changes`` has the same effect on DNS, ignoring the reasons."""
        ours, theirs = (
            [(one.key, one.before, one.after) for one in each] for each in (self.changes, changes)
        )
        return ours == theirs


def _leaves_enough(
    zone: ZoneState, balancers: Mapping[str, Balancer], changes: Sequence[Change]
) -> bool:
    """Return whether ``changes`` leave their name a healthy address, and its `min-published`."""
    balancer = balancers[changes[0].key.name]
    lb, desired = balancer.lb, set(balancer.desired.addresses)
    rrsets = {rtype: zone.rrsets.get(RRsetKey(lb.name, rtype)) for rtype in lb.rtypes}
    rrsets |= {change.key.rtype: change.after for change in changes}
    left = desired.intersection(v for one in rrsets.values() if one for v in one.values)
    has_healthy = not left.isdisjoint(balancer.living) or desired.isdisjoint(balancer.living)
    return has_healthy and len(left) >= min(max(lb.min_published_count, 1), len(desired))


class WriteDispatcher:
    """Plans the zones where something changed, and sends their writes once they are safe.

    A zone moves through these stages, at most `_WORK_PER_PASS` zones and names per pass:

    1. Queued (``_to_plan``), after its records, its load balancers or the shared inputs changed.
    2. Waiting until all its names are evaluated (``_incomplete``), or until the guard has seen all
       withdrawals of a mass failure (``_pending_withdrawals``).
    3. Planned, with its intent recorded but not yet sent (``_ready_plans``). Any change queues it
       again.
    4. Sent as `ApplyPlan`, once the intent is durable. `record_outcome` handles the result.
    """

    def __init__(
        self,
        zones: ZoneRegistry,
        store: StoreClient,
        journal: EventLogBuffer,
        failing_for_s: FailureDurationLookup,
        planner: Planner,
    ) -> None:
        self._zones = zones
        self._store = store
        self._planner = planner
        self.history = ChangeHistory(failing_for_s)
        # The plans of zones that are not in their desired state, kept until an input changes.
        self.plans: dict[str, ZonePlan] = {}
        self._unsynced_names: dict[str, set[str]] = {}
        """By zone, the names that differ from their desired state or have not been compared yet."""
        self._withdrawing: set[str] = set()
        """The zones that may have to withdraw an address; they are planned first."""
        self._to_plan = WorkQueue(self._withdrawing.__contains__)
        self._incomplete: set[str] = set()
        """The zones that will be planned only once all their names have been evaluated.

        Planning them earlier would cause several writes where one is enough.
        """
        self._pending_withdrawals: dict[str, list[Withdrawal]] = {}
        """By zone, the withdrawals that wait until those of all zones can be checked against the
        limit together.
        """
        self._limit_checked_zones = WorkQueue()
        """The zones whose withdrawals were checked against the withdrawal limit, but whose plans
        are not finished yet.

        The zone with the most recent urgent change is planned first.
        """
        self._ready_plans: dict[str, _ReadyPlan] = {}
        self._discarded_plans: dict[str, _ReadyPlan] = {}
        """By zone, a finished plan that was discarded before it was sent, because the
        zone changed.
        """
        self._basis: tuple[object, ...] = ()
        self._blocks_withdrawals = False
        self._due = DueTimes()
        # The approvals that each write in flight will consume, by plan id.
        self._approvals: dict[str, dict[str, tuple[RRsetKey, frozenset[str]]]] = {}
        self.healthy_when_sent: dict[str, dict[str, int]] = {}
        """For each write in flight, by plan id, how many addresses of each name were healthy."""
        self._held_logged: set[str] = set()
        self._journal = journal
        self.verification = PropagationTracker(zones, store, journal)
        self.active_configuration = ActiveConfiguration()
        self.members_without_cname: tuple[str, ...] = ()
        """The cluster members that are not known to support CNAME targets."""
        self._settings = Settings()

    def configure(self, settings: Settings, *, leads: bool) -> None:
        """Use new settings, and drop the held withdrawals of removed names."""
        self.active_configuration.configure(settings, leads=leads)
        self._settings = settings
        self.verification.configure(settings)
        guard = self._store.decisions.guard
        guard.outages.retain_only(settings.by_name)
        for key, episode in list(guard.episodes.items()):
            if key.name not in settings.by_name:
                guard.release_held(key, set(episode.addresses))
        for names in self._unsynced_names.values():
            names.intersection_update(settings.by_name)

    def on_lease_lost(self) -> None:
        """Drop all plans and queued work."""
        self.active_configuration.on_lease_lost()
        self._forget({*self.plans, *self._unsynced_names, *self._ready_plans})
        self._withdrawing.clear()
        for waiting in (
            self._to_plan,
            self._incomplete,
            self._pending_withdrawals,
            self._limit_checked_zones,
        ):
            waiting.clear()

    def reset_repair_backoff(self, names: Collection[str]) -> None:
        """End the repair back-off for these names, even if another writer keeps changing them."""
        self._planner.rewrites.reset(names)

    def _forget(self, zones: Collection[str]) -> None:
        """Drop the plans and open changes of these zones."""
        for zone in zones:
            for known in (
                self.plans,
                self._unsynced_names,
                self._ready_plans,
                self._discarded_plans,
            ):
                known.pop(zone, None)
            self._withdrawing.discard(zone)
            self._due.put(zone, float("inf"))
        self._zones.news.update(zones)
        self.history.forget_zones(zones)

    @property
    def due_mono(self) -> float:
        """The next time at which a zone must be planned again, or postponed verification must
        start.
        """
        return min(self._due.soonest, self.verification.due_mono)

    @property
    def has_pending_work(self) -> bool:
        """Whether the last pass left work that could be planned or sent right now."""
        oldest = next(iter(self._ready_plans.values()), None)
        is_durable = oldest is not None and oldest.version <= self._store.decisions.committed
        return bool(self._to_plan or self._limit_checked_zones) or is_durable

    def has_planned(self, name: str) -> bool:
        """Return whether a load balancer was compared with DNS since its last evaluation."""
        zone = self._zones.by_name.get(self._zones.of_owner.get(name, ""))
        if zone is None or not self._zones.is_ready_to_plan(zone):
            return False
        if name not in zone.names_read or name in zone.hidden:
            return False
        waiting = (
            self._to_plan,
            self._incomplete,
            self._pending_withdrawals,
            self._limit_checked_zones,
        )
        return not any(zone.name in zones for zones in waiting)

    def plan(
        self, evaluated: Iterable[str], unevaluated: WorkQueue, context: PassContext
    ) -> Generator[None, None, list[Action]]:
        """Plan DNS changes for the zones that need it, and return the state commits and DNS writes
        to start.

        ``evaluated`` names the load balancers that were just evaluated, and so may differ from DNS.
        ``unevaluated`` names those that still await evaluation; nothing is planned or written for
        them.
        """
        lease, now, decisions = context.lease, context.now, self._store.decisions
        self._refresh_active_configuration(lease, now)
        self._queue_changed_zones(evaluated, context)
        yield
        inputs = self._planning_inputs(context)
        drafts: list[ZoneDraft] = []
        for zone, balancers in self._next_zones(context.balancers, unevaluated):
            drafts.append((yield from self._planner.draft(zone, balancers, inputs)))
        # A name with an address to withdraw is always queued as urgent. An empty urgent queue
        # therefore means that all withdrawals are known, and can be checked against the limit
        # together.
        is_whole = not (unevaluated.has_urgent or self._to_plan.has_urgent)
        drafts, kept = yield from self._apply_guard(drafts, inputs, is_whole=is_whole)
        actions: list[Action] = []
        planned: list[tuple[ZoneState, ZonePlan, list[Change]]] = []
        for draft in drafts:
            zone, plan = draft.zone, (yield from self._planner.finish(draft, kept))
            self._store_plan(zone, plan)
            zone.blocked = self._blocked_reason(zone, context) if plan.changes else None
            changes = self._select_sendable(zone, plan, context) if zone.blocked is None else []
            self.history.record_plan(zone.name, plan, zone.blocked, now)
            self._store.mark_consumed(names=plan.deleted_names)
            if not (plan.changes or plan.waiting):
                zone.clear_write_failures()
                if zone.outstanding:
                    actions.append(CancelWrite(zone.name))
            if changes:
                planned.append((zone, plan, changes))
            else:
                self._discarded_plans.pop(zone.name, None)
        self._log_held(now)
        if lease is None:
            return []
        if (due := self.active_configuration.due) is not None:
            # Store the active configuration before writing, so that the next leader knows which
            # configuration led to the write.
            commit = self._store.propose_configuration(due, now)
            return actions if commit is None else [*actions, commit]
        decisions.note_guard_changes()
        for zone, plan, changes in planned:
            self._record_intent(zone, plan, changes, now)
            yield
        newest = next(reversed(self._ready_plans.values()), None)
        awaited = newest is not None and newest.version > decisions.committed
        more = bool(self._limit_checked_zones) or self._to_plan.has_urgent
        if self._withdrawing.isdisjoint(self._ready_plans):
            more = more or bool(self._to_plan) or len(context.balancers) > FEW_NAMES
        flapped = (context.balancers[name] for name in context.flapped)
        if commit := self._store.propose_decisions(flapped, now, awaited=awaited, more=more):
            actions.append(commit)
        for ready in self._pop_durable(unevaluated, now):
            actions += self._send(ready, context, lease)
            yield
        return actions

    def _select_sendable(
        self, zone: ZoneState, plan: ZonePlan, context: PassContext
    ) -> list[Change]:
        """Return the changes to send now, without quarantined ones or rate-limited repairs."""
        now, is_enough = context.now, partial(_leaves_enough, zone, context.balancers)
        changes = zone.quarantine.select(plan.changes, now, is_enough)
        if plan.changes and not changes and zone.quarantine.is_backing_off(now):
            zone.blocked = _WAITING_TO_RETRY
        repairs: set[str] = set()
        if plan.repairs:
            paced = plan.repairs - zone.keys_in_flight()
            urgent = {change.key.name for change in changes if change.key not in paced}
            repairs = {key.name for key in paced} - urgent
        admitted = self._zones.pacing.admit_changes(zone.name, changes, repairs, now.mono)
        if changes and not admitted:
            # The selected changes only revert external edits, and the rate limit delays such
            # repairs. They may have taken the place of an urgent change in the batch, so select
            # again without them.
            skipped = {key.name for key in plan.repairs}
            skipped -= {c.key.name for c in plan.changes if c.key not in plan.repairs}
            admitted = zone.quarantine.select(plan.changes, now, is_enough, skipped)
            admitted = [change for change in admitted if change.key not in plan.repairs]
            zone.blocked = None if admitted else WAITS_FOR_BUDGET
        return admitted

    def _planning_inputs(self, context: PassContext) -> PlanningInputs:
        return PlanningInputs(
            self._store.decisions,
            self._store.operator,
            context.settings,
            self.active_configuration,
            context.gate.blocks_withdrawals,
            context.now,
            self.members_without_cname,
        )

    def _refresh_active_configuration(self, lease: Lease | None, now: Now) -> None:
        """Update the active configuration, and log when ours has become active."""
        waited = self.active_configuration.due
        self.active_configuration.refresh(
            self._store.active_configuration, storable=self._store.can_store_configuration(now)
        )
        if waited is not None and waited == self._store.active_configuration and lease is not None:
            text = f"the cluster now uses the configuration of the leader, {lease.holder}"
            self._journal.log("configuration", text, now, digest=waited.digest)

    def _queue_changed_zones(self, names: Iterable[str], context: PassContext) -> None:
        """Queue the zones that must be planned again."""
        lease, gate, now = context.lease, context.gate, context.now
        news = {*self._zones.news, *self._due.pop_due(now.mono)}
        for name in names:
            zone_name, balancer = self._zones.of_owner.get(name), context.balancers[name]
            if zone_name is not None and not self._is_in_sync(balancer):
                self._unsynced_names.setdefault(zone_name, set()).add(name)
                news.add(zone_name)
                if not set(balancer.desired.addresses).issuperset(
                    self._zones.published(name) or ()
                ):
                    self._withdrawing.add(zone_name)
            elif zone_name in self._incomplete:
                news.add(zone_name)
        if gate.blocks_withdrawals != self._blocks_withdrawals:
            news |= self._zones_affected_by_stall(gate.blocks_withdrawals)
        basis = (
            context.settings,
            self._store.decisions.loads,
            self._store.operator,
            self.active_configuration.revision,
            self.members_without_cname,
            gate.blocks_writes,
            lease is not None and (lease.token, lease.is_valid_at(now.boot)),
        )
        if has_other_basis := basis != self._basis:
            self._basis = basis
            news.update(
                self.plans,
                self._unsynced_names,
                self._incomplete,
                self._pending_withdrawals,
                self._zones_with_deletions(),
            )
        self._incomplete -= news
        self._to_plan.add(news)
        for name in news:
            if (ready := self._ready_plans.pop(name, None)) is not None:
                self._discarded_plans[name] = ready
        if has_other_basis:
            self._discarded_plans.clear()

    def _is_in_sync(self, balancer: Balancer) -> bool:
        """Return whether a load balancer needs no planning.

        That is the case if its DNS records are as desired, dnslb owns them, and no change to them
        is held.
        """
        name = balancer.lb.name
        zone = self._zones.by_name.get(self._zones.of_owner.get(name, ""))
        if zone is None or balancer.frozen is not None or not self._zones.is_ready_to_plan(zone):
            return False
        if zone.write_trouble is not None or zone.quarantine.oldest_failure is not None:
            return False
        if zone.serial_fell or zone.needs_test_write:
            return False
        if (
            name in self._unsynced_names.get(zone.name, ())
            or find_type_conflict(balancer.lb, zone) is not None
        ):
            return False
        if name not in zone.names_read:
            return False
        decisions = self._store.decisions
        if balancer.lb.policy.is_cname and (name, CNAME) not in decisions.owned:
            # A new CNAME must be planned, because the planner raises the alert if the name has to
            # wait for a cluster upgrade.
            return False
        if balancer.awaiting or decisions.guard.outages.awaiting_failback(name):
            return False
        ttl_min = self._settings.provider_of(zone.name).capabilities.ttl_min
        different, equal = diff_load_balancer(balancer, zone, decisions.owned, ttl_min)
        return not different and all(
            decisions.guard.episode(key) is None
            and (rrset := zone.rrsets.get(key)) is not None
            and (known := decisions.owned.get(key)) == owned_from_existing(zone.name, rrset, known)
            for key in equal
        )

    def _zones_affected_by_stall(self, no_withdrawals: bool) -> set[str]:
        """Return the zones to plan again because an event loop stall has begun or ceased to block
        withdrawals.

        Only zones with withdrawals are returned. On a slow host, planning all zones would stall the
        event loop again.
        """
        before, self._blocks_withdrawals = self._blocks_withdrawals, no_withdrawals
        concerned: set[str] = set()
        if before:
            concerned.update(name for name, plan in self.plans.items() if plan.is_stalled)
        if no_withdrawals:
            concerned.update(
                name
                for name, ready in self._ready_plans.items()
                if any(change.withdrawn for change in ready.changes)
            )
        return concerned

    def _next_zones(
        self, balancers: Mapping[str, Balancer], unevaluated: WorkQueue
    ) -> Iterator[tuple[ZoneState, list[Balancer]]]:
        """Yield as many queued zones as fit into one pass, with the load balancers to compare."""
        deleting, room = self._zones_with_deletions(), _WORK_PER_PASS
        while room > 0 and (self._to_plan or self._limit_checked_zones):
            is_newer = self._to_plan.has_urgent or not self._limit_checked_zones
            name = (self._to_plan if is_newer else self._limit_checked_zones).take()
            self._limit_checked_zones.discard(name)
            self._pending_withdrawals.pop(name, None)
            zone, names = self._zones.by_name.get(name), self._unsynced_names.get(name, set())
            if zone is None:
                self._forget([name])
            elif self._zones.has_any(name, unevaluated):
                self._incomplete.add(name)
                if name in self._withdrawing:
                    unevaluated.mark_urgent(self._zones.names_in(name))
            elif (names or name in deleting or name in self.plans) and self._zones.is_ready_to_plan(
                zone
            ):
                # Avoid a set intersection, which would scan thousands of names for each zone.
                here = [
                    one
                    for one in sorted(names)
                    if self._zones.of_owner.get(one) == name
                    and one in zone.names_read
                    and one in balancers
                ]
                room -= 1 + len(here)
                yield zone, [balancers[one] for one in here]
            elif self._zones.pacing.has_unfinished_read(name) and any(
                self._has_other_addresses(balancers[one]) for one in names if one in balancers
            ):
                self._zones.prioritize_read(name)

    def _has_other_addresses(self, balancer: Balancer) -> bool:
        """Return whether the wanted addresses differ from those last read or written."""
        published = self._zones.published(balancer.lb.name) or ()
        return set(balancer.desired.addresses) != set(published)

    def _apply_guard(
        self, drafts: list[ZoneDraft], inputs: PlanningInputs, *, is_whole: bool
    ) -> Generator[None, None, tuple[list[ZoneDraft], KeptAddresses]]:
        """Apply the withdrawal limit to the zones' draft plans.

        Returns the drafts that can be finished now, and the addresses that must stay in DNS.

        One failure can cause withdrawals in many zones, and the guard must judge them together.
        ``is_whole`` is true once the withdrawals of all zones are known. Until then, zones with new
        withdrawals wait.
        """
        others: list[Withdrawal] = []
        if is_whole:
            others = [
                withdrawal for each in self._pending_withdrawals.values() for withdrawal in each
            ]
            self._limit_checked_zones.add(self._pending_withdrawals)
            self._pending_withdrawals.clear()
        else:
            is_judged = [is_guard_result_known(draft) for draft in drafts]
            for draft, is_known in zip(drafts, is_judged, strict=True):
                if not is_known:
                    self._pending_withdrawals[draft.zone.name] = draft.withdrawals
            drafts = [draft for draft in drafts if draft.zone.name not in self._pending_withdrawals]
        kept = yield from apply_guard(drafts, others, self._zones.by_name, inputs)
        return drafts, kept

    def _store_plan(self, zone: ZoneState, plan: ZonePlan) -> None:
        """Keep a zone's plan, its out-of-sync names and its next due time for later passes."""
        name = zone.name
        self._zones.news.add(name)
        unread = self._unsynced_names.pop(name, set()) - zone.names_read
        if still := plan.unsynced_names | unread & self._zones.names_in(name):
            self._unsynced_names[name] = still
        else:
            self._withdrawing.discard(name)
        if plan.changes or plan.waiting or plan.held or plan.problems:
            self.plans[name] = plan
        else:
            self.plans.pop(name, None)
        self._due.put(name, plan.due_mono)

    def _zones_with_deletions(self) -> set[str]:
        """Return the zones that contain names whose deletion an operator requested."""
        found = (self._zones.of_owner.get(n) for n in self._store.operator.deletions)
        return {zone for zone in found if zone is not None}

    def _pop_durable(self, unevaluated: WorkQueue, now: Now) -> list[_ReadyPlan]:
        """Remove and return the plans that can be sent because their intended changes are durably
        stored.

        At most `_WORK_PER_PASS` plans are returned.
        """
        committed = self._store.decisions.committed
        # Plans are in the order in which they were made, so the durable ones come first.
        oldest = islice(self._ready_plans.values(), _WORK_PER_PASS)
        durable = [
            ready
            for ready in oldest
            if ready.version <= committed
            and not any(change.key.name in unevaluated for change in ready.changes)
        ]
        for ready in durable:
            del self._ready_plans[ready.zone.name]
        late = [r.zone.name for r in durable if now.mono - r.made.mono > _READY_S_MAX]
        self._to_plan.add(late)
        return [ready for ready in durable if ready.zone.name not in late]

    def _blocked_reason(self, zone: ZoneState, context: PassContext) -> str | None:
        """Return why the zone cannot be written now, or None if it can."""
        settings, lease, now = context.settings, context.lease, context.now
        if settings.dry_run:
            return legacy_text.DRY_RUN
        if lease is None or not lease.is_valid_at(now.boot):
            return "this instance does not hold the lease"
        if context.gate.blocks_writes:
            return describe_wait(context.gate.state, settings)
        marked = settings.provider_of(zone.name).capabilities.marked
        if marked and zone.fence != lease.token:
            return "this instance has not yet claimed the zone's ownership marker"
        if len(zone.outstanding) > 1:
            return _WRITE_IN_PROGRESS
        if zone.outstanding:
            return None
        if now.mono < zone.not_before_mono:
            return _WAITING_TO_RETRY
        if now.mono < zone.may_write_at(settings.upload_interval_s):
            return _WAITING_FOR_INTERVAL
        return None

    def _record_intent(
        self, zone: ZoneState, plan: ZonePlan, changes: list[Change], now: Now
    ) -> None:
        """Record which addresses these changes are about to write.

        This record must be durably stored before the write is sent, so that the next leader
        recognizes the addresses as written by dnslb.
        """
        decisions = self._store.decisions
        for change in changes:
            known = decisions.owned.get(change.key)
            values = change.before.values if change.before else ()
            ttl = change.before.ttl if change.before else change.after.ttl if change.after else 0
            if known is not None:
                # If this change reverts an external edit, the addresses now in DNS are someone
                # else's. Do not record them as written by dnslb.
                values = known.values if change.cause == "drift" else values
                ttl = known.ttl
            intended = change.after.values if change.after else ()
            earlier = () if known is None else earlier_possible_values(intended, values, known)
            owned = OwnedRRset(zone.name, ttl, values, intended, earlier)
            if known is not None:
                owned = replace(owned, asked_ttl=known.asked_ttl)
            decisions.set_owned(change.key, owned)
        before = self._discarded_plans.pop(zone.name, None)
        if before is not None and before.has_same_changes(changes):
            # The new plan has the same changes as the one that it replaces, so keep the earlier
            # decision time. With a later time, the write would have to wait for another Raft
            # heartbeat to confirm the lease (`safety.md` 1.8).
            now = before.made
        # Send the plan only when the current version of the decisions is stored. That version
        # records both the intended write and the withdrawals that it uses from the withdrawal
        # limit.
        self._ready_plans[zone.name] = _ReadyPlan(zone, plan, changes, decisions.version, now)

    def _send(self, ready: _ReadyPlan, context: PassContext, lease: Lease) -> list[Action]:
        """Run the final safety check on a ready plan, and return its `ApplyPlan` action."""
        zone, plan, changes, _, made = ready
        self._zones.news.add(zone.name)
        outgoing = Plan(zone.name, tuple(changes), lease.term, zone.basis, made.boot)
        if outgoing.id in zone.outstanding:
            return []
        owned = {name for name in self._zones.names_in(zone.name) if name in context.balancers}
        owned |= self._store.operator.deletions.keys()
        try:
            outgoing.check(owned)
        except PlanRefused as e:
            plan.problems.append(UnsafePlan(zone.name, e))
            return []
        zone.outstanding[outgoing.id] = outgoing
        self._zones.pacing.record_write(zone.name)
        capabilities = context.settings.provider_of(zone.name).capabilities
        zone.note_write(capabilities.pause_s, context.now.mono)
        # A write that omits an approved addition must not use up its approval.
        covered = {v for c in changes for one in (c.before, c.after) if one for v in one.values}
        self._approvals[outgoing.id] = {
            id_: approved for id_, approved in plan.approvals.items() if approved[1] <= covered
        }
        names = (c.key.name for c in changes if c.key.name in context.balancers)
        self.healthy_when_sent[outgoing.id] = {n: context.balancers[n].healthy_count for n in names}
        self.history.record_sent(outgoing, context.now)
        return [ApplyPlan(outgoing)]

    def approvals_of(self, plan: Plan) -> dict[RRsetKey, str]:
        """Return the ids of the approved held changes that a plan in flight writes, by RRset."""
        found: dict[RRsetKey, str] = {}
        for id_, (key, _) in self._approvals.get(plan.id, {}).items():
            found[key] = f"{found[key]},{id_}" if key in found else id_
        return found

    def record_outcome(self, outcome: WriteOutcome, now: Now) -> None:
        """Handle the result of a write: update the known records, or schedule a retry."""
        plan, result = outcome.plan, outcome.result
        approvals = self._approvals.pop(plan.id, {})
        zone = self._zones.by_name.get(plan.zone)
        if zone is not None:
            zone.outstanding.pop(plan.id, None)
            if plan.id in zone.left_behind:
                zone.left_behind.remove(plan.id)
                self.history.record_superseded(plan)
                return
        if not isinstance(result, Failure) or result.kind == "conflict":
            for change in plan.changes:
                self._planner.rewrites.note_reverted(change.key)
        if isinstance(result, Failure):
            if result.kind == "gated":
                self.history.record_superseded(plan)
                if zone is not None:
                    zone.not_before_mono = max(zone.not_before_mono, now.mono + GATED_WAIT_S)
                return
            self.history.record_failed(plan, result)
            if zone is not None and result.kind in ("unknown", "temporary", "unmarked"):
                zone.record_unanswered(plan, approvals)
            if zone is not None and (
                result.kind == "refused"
                or zone.quarantine.is_explained_by_blocker(plan.changes, result)
            ):
                zone.record_refusal(plan, result, now)
            elif zone is not None:
                zone.record_write_failure(result, now)
                self._zones.record_provider_result(zone.name, result, zone.write_trouble)
            return
        self._zones.record_provider_result(plan.zone, None, None)
        if zone is not None:
            zone.record_receipt(plan, result, now)
            self._mark_written_names_in_sync(plan, zone)
            self.verification.expect(zone, {c.key: plan.id for c in plan.changes}, now)
        applied = self.history.record_applied(plan, now)
        self.verification.change_ids |= {view.key: view.id for view in applied}
        if any(view.is_test_write for view in applied):
            self.verification.note_test_write(plan.zone, plan.id)
        self._remember_written(plan, result, set() if zone is None else zone.keys_in_flight())
        changed = {change.key for change in plan.changes}
        for id_, (key, addresses) in approvals.items():
            if key in changed:
                self._consume_approval(id_, key, addresses)

    def confirm_proxied(self, zone: ZoneState, plans: Mapping[RRsetKey, str], now: Now) -> None:
        """Mark the changes of proxied names as published: the provider's API has returned them."""
        confirmed = self.verification.confirm_proxied(zone, plans, now)
        self.history.record_published(confirmed, now, proxied=True)

    def _remember_written(
        self, plan: Plan, receipt: WriteReceipt, under_way: Collection[RRsetKey]
    ) -> None:
        """After a successful write, record its RRsets as owned by dnslb.

        The values come from the provider's receipt, because the provider may have changed the TTL.
        """
        decisions = self._store.decisions
        stored = {rrset.key: rrset for rrset in receipt.rrsets}
        decisions.remember(receipt.rrsets, receipt.proxied, receipt.attributes)
        for change in plan.changes:
            after, known = change.after, decisions.owned.get(change.key)
            owned = None
            if after is not None:
                owned = owned_after_write(plan.zone, stored.get(change.key, after), after.ttl)
            if change.key in under_way and known is not None:
                # Another write to this RRset is still in flight. Store its addresses as well, so
                # that the next leader recognizes them as written by dnslb.
                owned = owned or OwnedRRset(plan.zone, known.ttl, ())
                earlier = earlier_possible_values(known.intended, owned.values, known)
                owned = replace(owned, intended=known.intended, earlier=earlier)
            if owned is None and change.cause != "release":
                decisions.set_absent(change.key)
            else:
                decisions.set_owned(change.key, owned)

    def _consume_approval(self, approval: str, key: RRsetKey, addresses: frozenset[str]) -> None:
        """Mark an approval as used now that its change is written, and stop holding its
        addresses.
        """
        self._store.decisions.guard.release_held(key, addresses)
        self._store.mark_consumed(held_ids=[approval])

    def _mark_written_names_in_sync(self, written: Plan, zone: ZoneState) -> None:
        """Mark the names whose failover changes were just written as in sync, to avoid planning
        them again.

        If such a name still differs from DNS, its next evaluation marks it as out of sync again.
        """
        plan, names = self.plans.get(zone.name), self._unsynced_names.get(zone.name)
        if names is None or plan is None or zone.outstanding:
            return
        if plan.waiting or plan.held or plan.problems:
            return
        names.difference_update(c.key.name for c in written.changes if c.cause == "health")
        if not names:
            del self._unsynced_names[zone.name]
            self._withdrawing.discard(zone.name)

    def confirm_unanswered_writes(self, zone: ZoneState, now: Now) -> list[UnconfirmedWrite]:
        """After a zone read, find and return the writes that succeeded but got no response.

        Their records are recorded as owned, even if a later plan has different values by now.
        """
        decisions = self._store.decisions
        seen = {key for key in zone.unanswered if key.name not in zone.hidden}
        found: list[UnconfirmedWrite] = []
        for key in sorted(seen - zone.keys_in_flight()):
            existing, known = zone.rrsets.get(key), decisions.owned.get(key)
            sent = reversed(zone.unanswered.pop(key))
            done = next((one for one in sent if one.change.is_applied_in(existing)), None)
            if done is None:
                continue
            after = done.change.after
            if known is not None and existing and after and existing.ttl != after.ttl:
                decisions.set_owned(key, owned_after_write(zone.name, existing, after.ttl))
            elif known is not None and not matches_our_write(existing, known):
                ttl, values = (existing.ttl, existing.values) if existing else (known.ttl, ())
                decisions.set_owned(key, OwnedRRset(zone.name, ttl, values))
            for id_, addresses in done.approvals.items():
                self._consume_approval(id_, key, addresses)
            told = f"{done.change.reason} ({explanations.UNANSWERED})"
            found.append(done._replace(change=replace(done.change, reason=told)))
        if found:
            applied = self.history.record_confirmed_by_read(zone.name, found, now)
            self.verification.change_ids |= {view.key: view.id for view in applied}
            plans = {one.change.key: one.plan_id for one in found}
            self.verification.expect(zone, plans, now)
            self.confirm_proxied(zone, plans, now)
        return found

    def verify(self, leads: bool, now: Now) -> Generator[None, None, list[Action]]:
        """Return `VerifyPropagation` actions for the zones whose expected records changed."""
        yield from self.verification.drop_outdated(leads, now)
        is_crowded = leads and len(self._approvals) + len(self._ready_plans) > _FEW_WRITES
        return self.verification.verify_actions(is_crowded, now)

    def record_verification(self, sighting: VerificationReport, now: Now) -> None:
        """Record what a zone's name servers return, and mark the confirmed changes as published."""
        zone = self._zones.by_name.get(sighting.zone)
        self.history.record_published(self.verification.record_result(sighting, zone, now), now)

    def _log_held(self, now: Now) -> None:
        """Write one event log entry for each newly held change."""
        current = self.history.held
        for id_ in sorted(current.keys() - self._held_logged):
            question = current[id_]
            if question.dropped_by is not None:
                continue
            text = f"change {id_} is held: {question.change.reason}"
            addresses = explanations.join_limited(sorted(question.addresses))
            self._journal.log("held", text, now, id=id_, addresses=addresses)
        self._held_logged = set(current)
