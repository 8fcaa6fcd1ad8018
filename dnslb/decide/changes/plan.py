"""Decides which differences from DNS are written now, which wait, and which need approval.

The planner checks ownership, external changes, the withdrawal guard and pauses. It runs on the
lease holder, and in a dry run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import (
    Collection,
    Generator,
    Iterable,
    Iterator,
    Mapping,
    Set as AbstractSet,
)
from dataclasses import dataclass, field

from dnslb.decide.changes import held_changes as questions
from dnslb.decide.changes.held_changes import HeldChange, HeldChangeKind
from dnslb.decide.changes.record_diff import (
    RRsetDifference,
    diff_load_balancer,
    is_adoptable,
    matches_our_write,
    owned_from_existing,
    to_change,
)
from dnslb.decide.changes.record_type_conflicts import type_conflicts, upgrade_wait
from dnslb.decide.changes.rewrite_backoff import RepairBackoff, can_delay_repair
from dnslb.decide.guard.withdrawal_guard import (
    HoldEpisode,
    Withdrawal,
    failback_id,
    held_change_id,
    is_approved,
)
from dnslb.decide.selection.balancer import Balancer, find_pause
from dnslb.decide.selection.site_failures import SiteLosses
from dnslb.decide.state.active_config import ActiveConfiguration
from dnslb.decide.state.store_client import WriteAheadState
from dnslb.decide.status import explanations
from dnslb.decide.status.alerts import wording
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.cname import ADDRESS_RTYPES, CNAME
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Cause, Change, RRset, RRsetKey
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import OperatorState, Pause
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import StatusAlert

_TEST_WRITE_REASON = (
    "test write to check that the name servers load the zone file; no address is changed"
)
_UNKNOWN_HEALTH_RULES = ("unknown", "frozen")
KeptAddresses = dict[RRsetKey, frozenset[str]]
"""The addresses that each RRset must keep for now, because their withdrawal is not allowed."""
_CurrentRRsets = tuple[RRset | None, ...]


@dataclass(slots=True)
class ZonePlan:
    """The result of planning one zone."""

    changes: list[Change] = field(default_factory=list)
    """The changes that may be written now."""
    waiting: list[tuple[Change, str]] = field(default_factory=list)
    """The changes that wait for the agents' checks or for the end of a pause, each with
    the reason.
    """
    held: list[HeldChange] = field(default_factory=list)
    """The changes that need an operator's approval."""
    troubles: list[StatusAlert] = field(default_factory=list)
    """Alerts about names that are left unchanged."""
    approvals: dict[str, tuple[RRsetKey, frozenset[str]]] = field(default_factory=dict)
    """The approvals that writing ``changes`` consumes: the RRset and addresses for each id."""
    open: set[str] = field(default_factory=set)
    """The names that differ from their desired state, or must be planned again."""
    deleted_names: list[str] = field(default_factory=list)
    """The released names whose requested deletion is complete."""
    due_mono: float = float("inf")
    """When to plan the zone again even if nothing changes."""
    repairs: set[RRsetKey] = field(default_factory=set)
    """The RRsets whose change only reverts an external edit, and so may be delayed."""


@dataclass(frozen=True, slots=True)
class PlanningInputs:
    """The inputs that all zone plans of one pass share."""

    decisions: WriteAheadState
    operator: OperatorState
    settings: Settings
    active_configuration: ActiveConfiguration
    no_withdrawals: str | None
    """Why unhealthy addresses may not be withdrawn now; None if they may."""
    now: Now
    members_without_cname: tuple[str, ...] = ()
    """The cluster members that are not known to support CNAME targets."""

    def find_pause(self, zone: str, lb: str) -> Pause | None:
        if not (pauses := self.operator.pauses):
            return None
        return find_pause(pauses, zone, lb, self.settings.provider_of(zone).name)


@dataclass(frozen=True, slots=True)
class ZoneDraft:
    """The differences found in one zone, before the guard has checked their withdrawals."""

    zone: ZoneState
    balancers: list[Balancer]
    different: list[RRsetDifference]
    exempt: Mapping[RRsetKey, frozenset[str]]
    """The addresses of each RRset that are exempt from the withdrawal limit."""
    withdrawals: list[Withdrawal]
    out: ZonePlan
    """The plan that is being built."""

    def __iter__(self) -> Iterator[RRsetDifference]:
        return iter(self.different)


class Planner:
    """Turns the differences between desired and actual records into a `ZonePlan` for each zone.

    Planning has three steps, each a generator so that other tasks can run in between:

    1. `draft` finds one zone's differences, and keeps those that dnslb may change. Changes are held
       for approval if the record is unmanaged, if they would shadow a wildcard, or if they come
       from a configuration that is not active. External edits follow the `drift` setting.
    2. `apply_guard` gives the withdrawals of all zones to the guard together, since they share one
       limit.
    3. `finish` builds the changes, leaving held addresses in place, and delays those that are
       paused.

    Held changes are not stored. Each plan derives them again, with an id that is a hash of their
    content, so an approval applies only to exactly the change that the operator saw.
    """

    def __init__(self) -> None:
        self.rewrites = RepairBackoff()
        # For each name, its held changes and the RRsets from which they were computed.
        self._held_changes_by_name: dict[str, tuple[_CurrentRRsets, list[HeldChange]]] = {}

    def draft(
        self, zone: ZoneState, balancers: list[Balancer], inputs: PlanningInputs
    ) -> Generator[None, None, ZoneDraft]:
        """Compare the given load balancers with the zone's records, and return a draft plan.

        The draft contains the differences that dnslb is allowed to correct.
        """
        out = ZonePlan()
        under_way = zone.keys_in_flight()
        different: list[RRsetDifference] = []
        for balancer in balancers:
            found = self._differences(zone, balancer, under_way, inputs, out)
            ours = [d for d in found if self._may_change(zone, d, inputs, out)]
            ours = self._hold_wildcard_shadowing(zone, ours, inputs, out)
            different += self._hold_configuration_changes(zone, ours, inputs, out)
            self._report_contested(zone, balancer, inputs, out)
            yield
        for d in different if inputs.operator.approvals else ():
            _attach_failback_approvals(d, inputs, out)
        exempt = {d.key: self._exempt_from_limit(zone, d, inputs, out) for d in different}
        withdrawals = [
            _to_withdrawal(zone, d, exempt[d.key], inputs.settings)
            for d in different
            if d.withdrawn and inputs.find_pause(zone.name, d.balancer.lb.name) is None
        ]
        return ZoneDraft(zone, balancers, different, exempt, withdrawals, out)

    def is_guard_result_known(self, draft: ZoneDraft, inputs: PlanningInputs) -> bool:
        """Return whether `apply_guard` can handle this zone's draft plan without those of other
        zones.

        All zones share one withdrawal limit, so new withdrawals must be checked together.
        """
        if inputs.no_withdrawals is not None or inputs.settings.dry_run:
            return True
        guard, settings, now = inputs.decisions.guard, inputs.settings.guard, inputs.now
        return all(guard.is_already_decided(w, settings, now) for w in draft.withdrawals)

    def apply_guard(
        self,
        drafts: Collection[ZoneDraft],
        others: Iterable[Withdrawal],
        zones: Mapping[str, ZoneState],
        inputs: PlanningInputs,
    ) -> Generator[None, None, KeptAddresses]:
        """Apply the withdrawal limit to the draft plans, and return the addresses that must stay in
        DNS.

        ``others`` has the withdrawals of zones whose plans will be drafted again later. ``zones``
        has all zones, because the global limit is a fraction of all published addresses.
        Withdrawals that cannot be written now anyway do not count against the limit.
        """
        kept: KeptAddresses = {}
        if inputs.no_withdrawals is not None:
            for draft in drafts:
                kept.update((d.key, d.withdrawn - draft.exempt[d.key]) for d in draft)
                yield
        if inputs.no_withdrawals is not None or inputs.settings.dry_run:
            return kept
        withdrawals = [*others, *(w for draft in drafts for w in draft.withdrawals)]
        guard, settings, now = inputs.decisions.guard, inputs.settings.guard, inputs.now
        published: Counter[str] = Counter()
        if not all(guard.is_already_decided(w, settings, now) for w in withdrawals):
            if inputs.settings.site_sizes:
                withdrawals = yield from _exempt_failed_site(withdrawals, inputs)
            if guard.needs_counts(withdrawals, settings, now):
                yield from _count_published(zones.values(), inputs.decisions, published)
        yield from guard.apply_limits(withdrawals, published, settings, now, kept)
        return kept

    def finish(
        self, draft: ZoneDraft, kept: KeptAddresses, inputs: PlanningInputs
    ) -> Generator[None, None, ZonePlan]:
        """Complete a draft into a plan, keeping in DNS the addresses that `apply_guard`
        returned.
        """
        zone, out = draft.zone, draft.out
        if inputs.decisions.guard.episodes and not inputs.settings.dry_run:
            self._add_held_withdrawals(draft, inputs)
        self._add_held_failbacks(draft, inputs)
        self._keep_held_while_unknown(zone, draft.balancers, inputs, out)
        yield from self._add_changes(zone, draft.different, kept, inputs, out)
        self._delete_released(zone, inputs, out)
        if zone.serial_fell and inputs.settings.drift == "restore" and not out.changes:
            self._add_serial_bump(draft, inputs, explanations.RAISES_SERIAL, "drift")
        elif zone.needs_test_write and not out.changes:
            self._add_serial_bump(draft, inputs, _TEST_WRITE_REASON, "configuration")
        out.held = questions.mark_rejected(out.held, inputs.operator)
        return out

    def _differences(
        self,
        zone: ZoneState,
        balancer: Balancer,
        under_way: AbstractSet[RRsetKey],
        inputs: PlanningInputs,
        out: ZonePlan,
    ) -> list[RRsetDifference]:
        """Return a load balancer's differing RRsets, and record the matching ones as owned."""
        name = balancer.lb.name
        if balancer.frozen is not None or not balancer.decided:
            return []
        decisions = inputs.decisions
        alerts = type_conflicts(balancer.lb, zone)
        if alerts is None:
            alerts = upgrade_wait(balancer.lb, decisions.owned, inputs.members_without_cname)
        if alerts is not None:
            out.troubles += alerts
            out.open.add(name)
            return []
        hidden = name in zone.hidden
        if not hidden:
            _forget_other_record_types(balancer, under_way, decisions)
            for rtype in balancer.lb.rtypes:
                key = RRsetKey(name, rtype)
                self._release_held(key, zone, balancer, decisions)
                existing = zone.rrsets.get(key)
                if existing and is_adoptable(balancer, zone, existing, decisions.owned.get(key)):
                    decisions.set_owned(key, owned_from_existing(zone.name, existing, None))
        ttl_min = inputs.settings.provider_of(zone.name).capabilities.ttl_min
        different, equal = diff_load_balancer(balancer, zone, decisions.owned, ttl_min)
        # An RRset that already has the desired contents is recorded as owned by dnslb. If another
        # zone is authoritative for the name, skip this and keep the existing ownership records.
        for key in () if hidden else equal:
            existing = zone.rrsets.get(key)
            if balancer.desired.mirrors_dns and not matches_our_write(
                existing, decisions.owned.get(key)
            ):
                continue
            if key in under_way:
                # A write to this RRset is in flight. Its ownership record lists the addresses being
                # written, and must not be replaced until the write ends.
                continue
            self.rewrites.note_reverted(key)
            if existing is not None:
                decisions.guard.outages.allow_failback(name, existing.values)
                decisions.guard.note_published(name, existing.values)
            known = decisions.owned.get(key)
            if existing is None:
                decisions.set_absent(key)
            else:
                decisions.set_owned(key, owned_from_existing(zone.name, existing, known))
        for d in different:
            if d.key not in under_way:
                decisions.guard.note_published(name, frozenset(d.before).intersection(d.wanted))
        if different:
            out.open.add(name)
        return different

    def _release_held(
        self, key: RRsetKey, zone: ZoneState, balancer: Balancer, decisions: WriteAheadState
    ) -> None:
        """Stop holding the withdrawal of addresses that have recovered or are no longer in DNS.

        A healthy address that should still be withdrawn, because a preferred priority has taken
        over, stays held.
        """
        if episode := decisions.guard.episode(key):
            rrset = zone.rrsets.get(key)
            gone = episode.addresses - set(rrset.values if rrset else ())
            returned = balancer.living.intersection(balancer.desired.addresses)
            decisions.guard.release_held(key, returned | gone)

    def _may_change(
        self, zone: ZoneState, d: RRsetDifference, inputs: PlanningInputs, out: ZonePlan
    ) -> bool:
        """Return whether ownership and the `drift` setting allow changing this RRset now.

        If they do not, add the held change or the alert to ``out``.
        """
        settings, now = inputs.settings, inputs.now
        is_ordered = not d.withdrawn.isdisjoint(d.balancer.operator_out)
        if d.relation == "foreign" and d.balancer.desired.mirrors_dns and not is_ordered:
            return False
        if d.relation == "foreign" and not settings.adopt_existing:
            return self._hold_unless_approved(zone, d, "first-contact", inputs, out)
        if d.relation != "drifted":
            self._note_adoption(zone, d, inputs, out)
            return True
        self.rewrites.note_drift(d.key, d.existing, now.mono)
        if settings.drift == "report":
            out.troubles.append(wording.drift_alert(d.key, d.before, d.wanted))
            return False
        if settings.drift == "hold":
            return self._hold_unless_approved(zone, d, "drift", inputs, out)
        episode = inputs.decisions.guard.episode(d.key)
        held = episode.addresses if episode else frozenset()
        exempt = self._exempt_from_limit(zone, d, inputs, out)
        if not (d.withdrawn.isdisjoint(exempt) and can_delay_repair(d, held)):
            return True
        out.repairs.add(d.key)
        wait = self.rewrites.next_repair_mono(d.key)
        if now.mono < wait:
            out.due_mono = min(out.due_mono, wait)
        return now.mono >= wait

    def _report_contested(
        self, zone: ZoneState, balancer: Balancer, inputs: PlanningInputs, out: ZonePlan
    ) -> None:
        """Alert on RRsets that another writer keeps editing, even while they are correct."""
        name, settings = balancer.lb.name, inputs.settings
        for rtype in balancer.lb.rtypes if settings.drift == "restore" else ():
            key = RRsetKey(name, rtype)
            if (until_mono := self.rewrites.contested_until(key, inputs.now.mono)) is not None:
                pause = inputs.find_pause(zone.name, name)
                out.troubles.append(
                    wording.competing_writer_alert(key, pause, dry_run=settings.dry_run)
                )
                out.open.add(name)
                out.due_mono = min(out.due_mono, until_mono)

    def _hold_wildcard_shadowing(
        self,
        zone: ZoneState,
        different: list[RRsetDifference],
        inputs: PlanningInputs,
        out: ZonePlan,
    ) -> list[RRsetDifference]:
        """Hold the creation of a name that a wildcard currently answers for, unless it is approved.

        ``different`` has the RRset differences at one name, and the result has those that may be
        written. No approval is needed to restore records that dnslb has had at that name before,
        or where `adopt-existing` applies.
        """
        if not different or (wildcard := zone.wildcards.get(different[0].key.name)) is None:
            return different
        lb, decisions = different[0].balancer.lb, inputs.decisions
        question = questions.held_for_wildcard(zone.name, different, wildcard)
        if is_approved(inputs.operator, question.id, inputs.now):
            out.approvals[question.id] = (different[0].key, frozenset())
            return different
        created = [d.key.rtype for d in different if d.wanted]
        if inputs.settings.adopt_existing and wildcard.is_adoptable(plain_name(lb.name), created):
            return different
        if any(RRsetKey(lb.name, rtype) in decisions.owned for rtype in lb.rtypes):
            return different
        if lb.policy.when_all_down == "none" and lb.name in decisions.emptied:
            return different
        out.held.append(question)
        return []

    def _hold_configuration_changes(
        self,
        zone: ZoneState,
        different: list[RRsetDifference],
        inputs: PlanningInputs,
        out: ZonePlan,
    ) -> list[RRsetDifference]:
        """Return the changes to one DNS name that are allowed under the cluster's active
        configuration.

        If this instance has a different configuration, the changes that result only from that
        difference are held for approval.
        """
        parts = [(inputs.active_configuration.allowed_part(d), d) for d in different]
        held_back = [(part, whole) for part, whole in parts if part is not whole]
        if held_back:
            out.held.append(questions.held_for_configuration(zone.name, held_back))
        return [part for part, whole in parts if part is whole or part.has_changes]

    def _hold_unless_approved(
        self,
        zone: ZoneState,
        d: RRsetDifference,
        kind: HeldChangeKind,
        inputs: PlanningInputs,
        out: ZonePlan,
    ) -> bool:
        """Return whether exactly this change is approved; if it is not, hold it for approval."""
        question = questions.held_for_ownership(zone.name, d, kind)
        if is_approved(inputs.operator, question.id, inputs.now):
            out.approvals[question.id] = (d.key, d.withdrawn)
            return True
        out.held.append(question)
        return False

    def _note_adoption(
        self, zone: ZoneState, d: RRsetDifference, inputs: PlanningInputs, out: ZonePlan
    ) -> None:
        """If the operator approved overwriting this unmanaged RRset, attach that approval to the
        plan.

        The RRset is recorded as owned before it is written, and so no longer counts as unmanaged.
        Attaching the approval keeps it in effect until the write has used it.
        """
        if inputs.operator.approvals:
            question = questions.held_for_ownership(zone.name, d, "first-contact")
            if is_approved(inputs.operator, question.id, inputs.now):
                out.approvals[question.id] = (d.key, d.withdrawn)

    def _add_held_withdrawals(self, draft: ZoneDraft, inputs: PlanningInputs) -> None:
        """Add the withdrawals that exceed the withdrawal limit to the plan's held changes.

        A withdrawal stays in this list even while an event loop stall, a pause or unknown health
        would delay it anyway, because alerts and open approval dialogs depend on the list.
        """
        zone, out = draft.zone, draft.out
        different = {d.key: d for d in draft}
        for balancer in draft.balancers:
            for rtype in balancer.lb.rtypes:
                key = RRsetKey(balancer.lb.name, rtype)
                episode, existing = inputs.decisions.guard.episode(key), zone.rrsets.get(key)
                if episode is None or existing is None:
                    continue
                d = different.get(key) or _no_difference(balancer, existing)
                latched = _held_addresses(d, episode, draft.exempt.get(key, balancer.operator_out))
                if not latched:
                    continue
                question = questions.held_for_withdrawal_limit(
                    zone.name, d, latched, episode, inputs.now
                )
                if not is_approved(inputs.operator, question.id, inputs.now):
                    out.held.append(question)
                    out.open.add(balancer.lb.name)

    def _add_held_failbacks(self, draft: ZoneDraft, inputs: PlanningInputs) -> None:
        zone, out = draft.zone, draft.out
        for balancer in draft.balancers:
            name = balancer.lb.name
            for address in sorted(balancer.awaiting):
                existing = zone.rrsets.get(RRsetKey(name, rtype_of(address)))
                out.held.append(
                    questions.held_for_failback(zone.name, balancer.lb, address, existing)
                )
                out.open.add(name)

    def _keep_held_while_unknown(
        self, zone: ZoneState, balancers: Iterable[Balancer], inputs: PlanningInputs, out: ZonePlan
    ) -> None:
        """Keep a name's earlier held changes in the plan while the name's health is unknown.

        They are dropped if the name's records have changed in the meantime.
        """
        asked: dict[str, list[HeldChange]] = {}
        for question in out.held:
            if question.kind != "withdrawal":
                asked.setdefault(question.lb, []).append(question)
        for balancer in balancers:
            name = balancer.lb.name
            standing = tuple(zone.rrsets.get(RRsetKey(name, t)) for t in balancer.lb.rtypes)
            before = self._held_changes_by_name.pop(name, None)
            if name in asked:
                self._held_changes_by_name[name] = standing, asked[name]
            elif (
                before and before[0] == standing and balancer.desired.rule in _UNKNOWN_HEALTH_RULES
            ):
                differs = inputs.active_configuration.differs(name)
                still = [
                    question
                    for question in before[1]
                    if not is_approved(inputs.operator, question.id, inputs.now)
                    and (differs or question.kind != "configuration")
                ]
                if still:
                    self._held_changes_by_name[name] = standing, still
                    out.held += still
                    out.open.add(name)

    def _exempt_from_limit(
        self, zone: ZoneState, d: RRsetDifference, inputs: PlanningInputs, out: ZonePlan
    ) -> frozenset[str]:
        """Return the addresses exempt from the withdrawal limit by an override or an approval."""
        exempt = set(d.balancer.operator_out)
        for key, addresses in out.approvals.values():
            if key == d.key:
                exempt |= addresses
        episode = inputs.decisions.guard.episode(d.key)
        latched = _held_addresses(d, episode, exempt) if episode else frozenset()
        if episode and latched:
            id_ = held_change_id("withdrawal", zone.name, d.key, latched, episode.number)
            if is_approved(inputs.operator, id_, inputs.now):
                out.approvals[id_] = (d.key, latched)
                exempt |= latched
        return frozenset(exempt)

    def _add_changes(
        self,
        zone: ZoneState,
        different: Iterable[RRsetDifference],
        kept: KeptAddresses,
        inputs: PlanningInputs,
        out: ZonePlan,
    ) -> Iterator[None]:
        """Add a change for each difference to the plan, as ready or as waiting."""
        standing = {d.key: bool(d.wanted) or bool(kept.get(d.key)) for d in different}
        for d in different:
            yield
            stays = kept.get(d.key, frozenset())
            other = RRsetKey(d.key.name, "A" if d.key.rtype == "AAAA" else "AAAA")
            others_live = standing.get(other, _has_desired_address(zone, other, d.balancer))
            change = to_change(d, stays, others_live)
            if inputs.no_withdrawals is not None and stays:
                later = to_change(d, frozenset(), others_live)
                if later is not None:
                    out.waiting.append((later, inputs.no_withdrawals))
            if change is None:
                if not (d.wanted or stays or others_live):
                    out.troubles.append(wording.would_empty_alert(d.key))
                continue
            change = inputs.decisions.remembered.complete(
                change, zone, d.balancer.lb.policy.proxied
            )
            pause = inputs.find_pause(zone.name, d.balancer.lb.name)
            if pause is not None:
                out.waiting.append((change, explanations.describe_paused_change(pause)))
            else:
                inputs.decisions.remembered.note_ttl(change, inputs.now.wall)
                out.changes.append(change)

    def _add_serial_bump(
        self, draft: ZoneDraft, inputs: PlanningInputs, reason: str, cause: Cause
    ) -> None:
        """Rewrite one owned RRset unchanged, to increment the zone's serial."""
        zone, out = draft.zone, draft.out
        for balancer in draft.balancers:
            for rtype in balancer.lb.rtypes:
                key = RRsetKey(balancer.lb.name, rtype)
                existing = zone.rrsets.get(key)
                if existing is None or not matches_our_write(
                    existing, inputs.decisions.owned.get(key)
                ):
                    continue
                change = Change(key, existing, existing, reason, cause, renews=True)
                out.open.add(key.name)
                pause = inputs.find_pause(zone.name, key.name)
                if pause is None:
                    out.changes.append(change)
                elif cause == "drift":
                    out.waiting.append((change, explanations.describe_paused_change(pause)))
                else:
                    # Updates of this name are paused, so try the next name for the test write. Do
                    # not list the test write as waiting, because nothing depends on it.
                    continue
                return

    def _delete_released(self, zone: ZoneState, inputs: PlanningInputs, out: ZonePlan) -> None:
        """Plan the deletion of released names whose records an operator asked to delete."""
        decisions = inputs.decisions
        for name, approval in inputs.operator.deletions.items():
            owned = {k: o for k, o in decisions.owned.items() if k.name == name}
            # The deletion is finished if the name is configured again or has no records of ours.
            # Records that we wrote to a previous server or account still count as ours until their
            # ownership is settled.
            if name in inputs.settings.by_name or not (owned or name in decisions.names()):
                out.deleted_names.append(name)
                continue
            if name not in zone.names_read or name in zone.hidden:
                continue
            pause = inputs.find_pause(zone.name, name)
            for key, mine in sorted(owned.items()):
                existing = zone.rrsets.get(key)
                if existing is None:
                    decisions.set_owned(key, None)
                elif not matches_our_write(existing, mine):
                    out.troubles.append(wording.not_deleted_alert(key, existing))
                else:
                    text = f"deleted at the request of {approval.by}"
                    change = Change(key, existing, None, text, "release", text)
                    if pause is None:
                        out.changes.append(change)
                    else:
                        out.waiting.append((change, explanations.describe_paused_change(pause)))


def _forget_other_record_types(
    balancer: Balancer, under_way: AbstractSet[RRsetKey], decisions: WriteAheadState
) -> None:
    """Stop owning a name's records of the old type after its conversion to or from a CNAME."""
    for rtype in ADDRESS_RTYPES if balancer.lb.policy.is_cname else (CNAME,):
        key = RRsetKey(balancer.lb.name, rtype)
        if key in decisions.owned and key not in under_way:
            decisions.set_owned(key, None)
            if episode := decisions.guard.episode(key):
                decisions.guard.release_held(key, tuple(episode.addresses))


def _exempt_failed_site(
    withdrawals: list[Withdrawal], inputs: PlanningInputs
) -> Generator[None, None, list[Withdrawal]]:
    """Exempt the addresses of a single failed site from the withdrawal limit."""
    guard, settings = inputs.decisions.guard, inputs.settings
    losses = SiteLosses(settings, guard.failed_in_window(settings.guard, inputs.now))
    for w in withdrawals:
        losses.add((w.lb, address) for address in w.addresses - w.exempt)
        yield
    failed = losses.failed_site()
    if failed is None:
        return withdrawals
    return [
        w._replace(
            unlimited=frozenset(a for a in w.addresses if settings.site_of((w.lb, a)) == failed)
        )
        if w.share > 0 and not w.unlimited
        else w
        for w in withdrawals
    ]


def _count_published(
    zones: Iterable[ZoneState], decisions: WriteAheadState, published: Counter[str]
) -> Iterator[None]:
    """Fill ``published`` with the number of addresses in DNS for each name.

    If a zone has not been read yet, or a name is hidden by another zone, the addresses that dnslb
    last wrote are counted instead. This keeps the withdrawal limit independent of the order in
    which zones are read.
    """
    unread: set[str] = set()
    hidden: set[str] = set()
    for zone in zones:
        if not zone.revision:
            unread.add(zone.name)
        hidden |= zone.hidden | zone.came_from.keys()
        for key, rrset in zone.rrsets.items():
            published[key.name] += len(rrset.values)
        yield
    for key, owned in decisions.owned.items() if unread or hidden else ():
        if owned.zone in unread or key.name in hidden:
            published[key.name] += len(owned.values)
            yield


def _has_desired_address(zone: ZoneState, key: RRsetKey, balancer: Balancer) -> bool:
    """Return whether an unchanged RRset contains at least one desired address."""
    rrset = zone.rrsets.get(key)
    return rrset is not None and not set(rrset.values).isdisjoint(balancer.desired.addresses)


def _no_difference(balancer: Balancer, existing: RRset) -> RRsetDifference:
    return RRsetDifference(
        balancer, existing.key, existing, existing.values, existing.ttl, "ours", None
    )


def _held_addresses(
    d: RRsetDifference, episode: HoldEpisode, exempt: AbstractSet[str]
) -> frozenset[str]:
    """Return the addresses that a held withdrawal covers.

    These are the held addresses that should still be withdrawn, plus those whose health has become
    unknown. The latter are included because an approval refers to a hash of this set, which must
    not change just because an agent stops reporting.
    """
    waiting = episode.addresses.intersection(d.before) - exempt
    if d.balancer.desired.rule in _UNKNOWN_HEALTH_RULES:
        return frozenset(waiting)
    return frozenset(waiting & (d.withdrawn | d.balancer.unsure))


def _attach_failback_approvals(d: RRsetDifference, inputs: PlanningInputs, out: ZonePlan) -> None:
    """Add to the plan the failback approvals for the addresses that it will publish.

    The approvals are then marked as used when the write succeeds.
    """
    name = d.balancer.lb.name
    for address in frozenset(d.wanted).difference(d.before):
        if (id_ := failback_id(name, address)) in inputs.operator.approvals:
            out.approvals[id_] = (d.key, frozenset((address,)))


def _withdrawal_share(d: RRsetDifference, published: int) -> float:
    """Return the share of a load balancer's addresses that may be withdrawn per window.

    It is at most half if a discovery source dropped more than half of its addresses: the source may
    be faulty, and the servers may all be healthy. ``published`` is the number of the name's
    addresses in DNS; both address families count, because one may replace the other.
    """
    lb = d.balancer.lb
    left = d.withdrawn.difference(lb.addresses, lb.policy.fallback)
    shrank = bool(lb.sources and left) and len(d.balancer.desired.addresses) < published / 2
    return min(lb.policy.max_withdraw, 0.5) if shrank else lb.policy.max_withdraw


def _to_withdrawal(
    zone: ZoneState, d: RRsetDifference, exempt: frozenset[str], settings: Settings
) -> Withdrawal:
    lb = d.balancer.lb
    standing = (zone.rrsets.get(RRsetKey(lb.name, rtype)) for rtype in lb.rtypes)
    published = sum(len(rrset.values) for rrset in standing if rrset)
    share = _withdrawal_share(d, published)
    # A CNAME only switches to a healthy target, so DNS loses nothing, whereas holding the switch
    # would leave all clients on the failed target. A limit of 0% still requires approval.
    is_unlimited = lb.policy.is_cname and share > 0 and settings.guard.max_withdraw_total > 0
    return Withdrawal(
        lb=lb.name,
        key=d.key,
        addresses=d.withdrawn,
        exempt=exempt,
        dead=d.balancer.unhealthy_addresses,
        keeps_living=bool(d.balancer.living),
        share=share,
        unlimited=d.withdrawn if is_unlimited else frozenset(),
        for_good=lb.policy.failback == "manual",
        published=published,
    )
