"""Words the watchdog's alerts. Each quotes the obstacle, as far as dnslb can name one."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import (
    server_labels,
)
from dnslb.api.text import is_or_are, join_limited
from dnslb.decide.changes.active_config import ActiveConfigTracker
from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.changes.reasons import UnsafePlan
from dnslb.decide.check_detection import DetectionProblem
from dnslb.decide.health.failure_clocks import FailureClocks, Interruption
from dnslb.decide.status.alerts.changes import (
    held_change_alerts,
    leader_lacks_endpoints_alert,
    problem_alert,
)
from dnslb.decide.status.alerts.instance import state_store_alert
from dnslb.decide.status.alerts.zones import (
    propagation_alerts,
    zone_failure_alerts,
    zone_lookup_alerts,
)
from dnslb.decide.status.change_history import build_held_view
from dnslb.decide.status.detection_text import check_detection_alert
from dnslb.decide.status.endpoint_views import LAST_SEEN_DOWN_SUFFIX
from dnslb.decide.status.obstacles import (
    Condition,
    GateClosed,
    Held,
    LeftUnchanged,
    UpdateFacts,
    UpdateObstacle,
    WriteDelayed,
    ZoneFailure,
    find_obstacles,
)
from dnslb.decide.status.plan_text import describe_gate
from dnslb.decide.status.zone_view import RATE_LIMIT_BLOCK_TEXT, describe_write_block
from dnslb.decide.watchdog.failover_watchdog import WatchdogReport
from dnslb.decide.watchdog.rules import BlockedFailover
from dnslb.decide.watchdog.withdrawal_deadline import WITHDRAWAL_DELAY_S_MAX
from dnslb.decide.writes.plan_queue import PlanQueue
from dnslb.decide.writes.write_dispatch import PassContext
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.views.status import NO_FACTS, LoadBalancerView, StatusAlert

_INTERRUPTION_TEXTS: Mapping[Interruption, str] = {
    "unknown": "periods of unknown health",
    "anchors": "waits for the anchors",
    "stall": "stalls of its process",
    "restart": "a restart",
}
_WAIT_TEXTS: Mapping[Condition, str] = {
    Condition.UNATTENDED: "no instance has kept the lease for long enough to update DNS",
    Condition.NO_LEADER: "no instance is known to hold the lease",
    Condition.PREVIOUS_LEADER: (
        "the new leader is waiting for the previous leader's last write to end"
    ),
    Condition.RATE_LIMITED: f"the update is {RATE_LIMIT_BLOCK_TEXT}",
}


@dataclass(slots=True)
class FailoverAlertBuilder:
    """Builds the alerts for one result of the watchdog."""

    context: PassContext
    zones: ZoneRegistry
    plan_queue: PlanQueue
    active_config: ActiveConfigTracker
    store_error: str | None
    detection_problems: Mapping[str, DetectionProblem]
    failures: FailureClocks
    awaits_anchors: bool
    """Whether some failures do not count yet, because the anchors must be checked again."""
    is_attended: bool
    """Whether some instance has led for long enough recently."""

    def build(self, report: WatchdogReport) -> Iterator[StatusAlert]:
        failovers = report.blocked_failovers
        holds: dict[str, list[HeldChange]] = {}
        if failovers:
            for change in self.plan_queue.held_changes.values():
                holds.setdefault(change.lb, []).append(change)
        yield from (self._alert(failover, holds.get(failover.name, ())) for failover in failovers)
        for name, addresses in report.possibly_down.items():
            yield self._possibly_down_alert(name, addresses)
        if report.unknown_ipv6:
            yield self._unknown_ipv6_alert(report.unknown_ipv6)

    def _unknown_ipv6_alert(self, addresses_by_name: Mapping[str, Sequence[str]]) -> StatusAlert:
        """Return one warning for all names, because the usual cause is the agents' own network."""
        names = sorted(addresses_by_name)
        text = (
            f"the health of the IPv6 addresses of {join_limited(names, 3)} is unknown, so a "
            "failure of one would go unnoticed"
        )
        if view := self.context.balancers[names[0]].view:
            text += f": {_describe_lost_majority(view, addresses_by_name[names[0]])}"
        next_step = f"check the agents' IPv6 routes, and their votes with dnslbctl why {names[0]}"
        return StatusAlert.new("warning", Kind.UNKNOWN, "IPv6", text, next_step)

    def _possibly_down_alert(self, name: str, addresses: Sequence[str]) -> StatusAlert:
        address_list = join_limited(addresses, 3)
        effect = "its record is unchanged" if len(addresses) == 1 else "their records are unchanged"
        text = f"{name}: {address_list} may be down, but too few agents agree, so {effect}"
        next_step = f"compare the agents' votes with dnslbctl why {name}"
        return StatusAlert.new("warning", Kind.POSSIBLY_DOWN, name, text, next_step)

    def _lacks_alternative(self, finding: BlockedFailover) -> bool:
        """Return whether no address that could replace the failed ones is known to be healthy."""
        if finding.unknown_alternatives:
            return True
        return finding.stage == "all-published" and not self.context.balancers[finding.name].healthy

    def _alert(self, finding: BlockedFailover, held_changes: Sequence[HeldChange]) -> StatusAlert:
        name = finding.name
        zone = self.zones.zone_of(name)
        subjects = {"all": "", "name": name}
        if zone is not None and finding.stage == "name-server":
            subjects |= {"provider": "", "zone": zone.name}
        cause_kinds = Kind.FAILOVER_BLOCKED.entry.causes
        causes = [
            AlertKey(kind.id, subjects[kind.scope])
            for kind in cause_kinds
            if kind.scope in subjects
        ]
        obstacles = list(find_obstacles(self._update_facts(name, zone, held_changes)))
        if cause := next(self._possible_causes(finding, zone, obstacles), None):
            msg = cause.sentence
            hint = cause.next
            facts = cause.facts
            subject = "" if cause.kind == Kind.ZONE_UNKNOWN else cause.subject
            causes.insert(0, AlertKey(cause.kind, subject))
        else:
            msg = self._describe_wait(finding, zone, obstacles)
            hint = f"dnslbctl why {name}"
            facts = NO_FACTS
        message = f"{_describe_problem(finding, self.context.settings.server_by_address)}: {msg}"
        if stale_ips := finding.stale_addresses:
            message += f". A name server also still returns the withdrawn {join_limited(stale_ips)}"
        failed_addresses = () if finding.stage == "unknown" else (*finding.addresses, *stale_ips)
        facts = facts._replace(causes=tuple(causes), failed=failed_addresses)
        return StatusAlert.new("critical", Kind.FAILOVER_BLOCKED, name, message, hint, facts)

    def _update_facts(
        self, name: str, zone: ZoneState | None, held_changes: Sequence[HeldChange]
    ) -> UpdateFacts:
        context = self.context
        facts = UpdateFacts(
            name,
            has_store_error=self.store_error is not None,
            changes=[build_held_view(hold, hold.change.created_wall) for hold in held_changes],
            gate=describe_gate(context.gate, context.settings),
            is_attended=self.is_attended,
            has_leader=context.lease is not None,
        )
        if zone is None:
            has_lookup_error = name in self.zones.lookups.failures_by_name()
            return facts._replace(has_lookup_error=has_lookup_error, has_zone=False)
        plan = self.plan_queue.plans.get(zone.name)
        problem_alerts = (
            problem_alert(problem)
            for problem in (plan.problems if plan is not None else ())
            if name == (problem.zone if isinstance(problem, UnsafePlan) else problem.key.name)
        )
        return facts._replace(
            zone_failure=ZoneFailure.of(zone),
            plan_problem=next(problem_alerts, None),
            awaits_previous_leader=context.now.mono < zone.reads.not_before_mono,
            is_rate_limited=zone.are_updates_rate_limited,
            is_zone_read=zone.reads.is_current,
            is_write_in_flight=bool(zone.writes.plans_in_flight),
            write_block=zone.writes.block,
        )

    def _possible_causes(
        self, finding: BlockedFailover, zone: ZoneState | None, obstacles: Sequence[UpdateObstacle]
    ) -> Iterator[StatusAlert]:
        """Yield the alerts that could explain the blocked failover, the most fundamental first."""
        name = finding.name
        settings = self.context.settings
        if finding.stage == "name-server" and zone is not None:
            yield from propagation_alerts(zone, self.zones, outdated_only=True)
        is_unproven = any(map(settings.by_name[name].auto_checks.is_unproven, finding.addresses))
        if is_unproven and (problem := self.detection_problems.get(name)):
            yield check_detection_alert(name, problem, settings.server_by_address)
        if finding.stage in ("provider", "all-published") and not self._lacks_alternative(finding):
            for obstacle in obstacles:
                yield from self._alerts_of(obstacle, name, zone)
        view = self.context.balancers[name].view
        if view is not None and view.state == "down" and self.active_config.lacks_endpoints(name):
            yield leader_lacks_endpoints_alert()

    def _alerts_of(
        self, obstacle: UpdateObstacle, name: str, zone: ZoneState | None
    ) -> Sequence[StatusAlert]:
        """Return the alerts that report an obstacle to a name's update, if any do."""
        settings = self.context.settings
        now = self.context.now
        match obstacle:
            case Condition.STORE_ERROR if self.store_error is not None:
                return [state_store_alert(self.store_error)]
            case Condition.LOOKUP_ERROR:
                failure = self.zones.lookups.failures_by_name()[name]
                return list(zone_lookup_alerts({name: failure}, settings, now))
            case Condition.ZONE_ERROR | Condition.REFUSED if zone is not None:
                return zone_failure_alerts(zone, settings.provider_of(name).name, now)
            case Held(change) if not change.dropped:
                return held_change_alerts([self.plan_queue.held_changes[change.id]], settings)
            case LeftUnchanged(alert):
                return [alert]
            case _:
                return []

    def _describe_wait(
        self, failover: BlockedFailover, zone: ZoneState | None, obstacles: Sequence[UpdateObstacle]
    ) -> str:
        """Describe what the failover waits for, if no other alert does."""
        for obstacle in obstacles:
            if isinstance(obstacle, GateClosed):
                return obstacle.reason
        if reason := self._explain_kept_addresses(failover):
            return reason
        for obstacle in obstacles:
            if isinstance(obstacle, Condition) and obstacle in _WAIT_TEXTS:
                return _WAIT_TEXTS[obstacle]
        stage = self._describe_update_stage(failover, zone, obstacles)
        # Between two waits for the rate limit, an update passes through the other stages.
        recent_mono = self.context.now.mono - WITHDRAWAL_DELAY_S_MAX
        if zone is not None and zone.rate_limited_until_mono > recent_mono:
            return f"the zone has been {RATE_LIMIT_BLOCK_TEXT}; {stage}"
        return stage

    def _describe_update_stage(
        self, failover: BlockedFailover, zone: ZoneState | None, obstacles: Sequence[UpdateObstacle]
    ) -> str:
        """Describe how far the leader has got with the failover's update."""
        for obstacle in obstacles:
            if obstacle in (Condition.NO_ZONE, Condition.ZONE_UNREAD):
                return "dnslb has not been able to read the zone yet"
            if obstacle is Condition.WRITE_IN_FLIGHT:
                return "the provider has not responded to the update yet"
            if isinstance(obstacle, WriteDelayed) and (
                reason := describe_write_block(obstacle.block, self.context.settings)
            ):
                return reason
        # An obstacle that has just cleared leaves the update in one of these two stages.
        if not self.plan_queue.has_planned(failover.name):
            return "the update is being planned"
        plan = None if zone is None else self.plan_queue.plans.get(zone.name)
        if plan is not None and any(change.key.name == failover.name for change in plan.changes):
            return "the update is planned, and will be sent once dnslb has stored its state"
        return "dnslb knows no reason for this; report it as a bug"

    def _awaits_down_after(self, failover: BlockedFailover) -> bool:
        dampers = self.context.balancers[failover.name].dampers
        failed = (dampers[address] for address in failover.addresses if address in dampers)
        return any(damper.state == "down" and damper.settled != "unhealthy" for damper in failed)

    def _describe_interruptions(self, failover: BlockedFailover) -> str:
        """Name what has kept dnslb from observing the failures for all of `down-after`."""
        clocks = self.failures.of(failover.name)
        causes = {c for a in failover.addresses if a in clocks for c in clocks[a].interruptions}
        texts = [text for cause, text in _INTERRUPTION_TEXTS.items() if cause in causes]
        problem = "dnslb has not been able to confirm the failure for long enough"
        return f"{problem}, because of {' and '.join(texts)}" if texts else problem

    def _explain_kept_addresses(self, failover: BlockedFailover) -> str | None:
        """Describe why dnslb does not want to replace the addresses, or return None if it does."""
        balancer = self.context.balancers[failover.name]
        failed_addrs = set(failover.addresses)
        if self.awaits_anchors and failed_addrs & balancer.unknown:
            return "a failure counts only once the agents have checked the anchors again"
        if (view := balancer.view) is None or view.is_unserved:
            return None if view is None else view.sentence
        if failover.stage == "unknown":
            # A passing check counts as unknown too, if another check of its address is unknown.
            not_passing = (e for e in view.endpoints if e.verdict.state != "up")
            endpoints = (e for e in not_passing if e.counts_as == "unknown")
            reasons = (e.reason for e in endpoints if e.endpoint.address in failover.addresses)
            return next(reasons, view.sentence)
        if alternatives := failover.unknown_alternatives:
            return _describe_unknown_alternative(view, alternatives) or view.sentence
        is_listed = not failed_addrs.isdisjoint((*balancer.lb.addresses, *view.desired))
        if is_listed and not failover.is_health_known:
            return _describe_lost_majority(view, failed_addrs)
        if self._awaits_down_after(failover):
            return self._describe_interruptions(failover)
        if failover.stage != "all-published":
            return None if failed_addrs.isdisjoint(view.desired) else view.sentence
        if not failed_addrs.issuperset(view.desired):
            return None
        return _describe_unknown_alternative(view, balancer.unknown - failed_addrs) or view.sentence


def _describe_lost_majority(view: LoadBalancerView, addresses: Collection[str]) -> str:
    """Say why the health of one of ``addresses`` is unknown."""
    endpoints = (e for e in view.endpoints if e.endpoint.address in addresses)
    reason = next((e.reason for e in endpoints if e.verdict.state == "unknown"), view.sentence)
    return reason.removesuffix(LAST_SEEN_DOWN_SUFFIX)  # The alert begins with that.


def _describe_unknown_alternative(view: LoadBalancerView, addresses: Collection[str]) -> str | None:
    """Say why one of ``addresses`` does not count as healthy."""
    for endpoint_view in view.endpoints:
        is_open = endpoint_view.verdict.state == "unknown" or endpoint_view.settles_wall is not None
        if is_open and endpoint_view.endpoint.address in addresses:
            return f"{endpoint_view.endpoint.address} cannot take over ({endpoint_view.reason})"
    return None


def _describe_problem(failover: BlockedFailover, server_by_address: Mapping[str, str]) -> str:
    name, stage, addresses, is_confirmed, _, is_health_known, _ = failover
    labels = server_labels(addresses, server_by_address)
    addrs = join_limited(labels, 3)
    verb = is_or_are(labels)
    if stage == "unknown":
        return f"{name} cannot fail over, and a failure of {addrs} would go unnoticed"
    if not is_health_known:
        place = f"{verb} still in" if is_confirmed and stage != "name-server" else "may still be in"
        past_verb = "was" if len(labels) == 1 else "were"
        return f"{addrs} {past_verb} last seen down, and {place} {name}"
    if not is_confirmed:
        return f"{addrs} {verb} down but may still be in {name}, so some clients may get errors"
    if stage == "all-published":
        return f"{addrs} {verb} down and {name} has no other address in DNS, so clients get errors"
    if stage == "provider":
        return f"{addrs} {verb} down but not withdrawn from {name}, so some clients get errors"
    return f"{addrs} {verb} down but still returned for {name}, so some clients get errors"
