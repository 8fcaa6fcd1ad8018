"""Reduces the alerts to problems: root causes, with what identifies each cause. No I/O."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from dnslb.alerts.labels import with_shown_subject
from dnslb.alerts.root_causes import link_to_root_causes, root_causes_by_subject
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.model.views.status import (
    MORE,
    NO_FACTS,
    LoadBalancerView,
    Severity,
    Status,
    StatusAlert,
    worst_severity,
)

Key = tuple[str, str]
"""The identity of an alert: its kind and subject."""

_SEPARATE_ZONES_MAX = 3
"""If more zones than this fail, they have a common cause even if the provider refuses each."""
_SEPARATE_AFTER_S = 60.0
"""A zone that still worked this long after another one had failed has a cause of its own."""
UNLISTED_KEY: Key = (Kind.ALL_DOWN, MORE)
_HEALTHY_RULES = ("verdict", "min-published", "recovery", "replacement")
"""The selection rules of a name that is not down."""
_PROVIDER_KINDS = (Kind.ZONE_ERROR, Kind.ZONE_ERRORS, Kind.ZONE_UNKNOWN, Kind.FAILOVER_BLOCKED)


class Problem(NamedTuple):
    """A critical alert or warning that no other alert explains, or one effect of an outage.

    An outage alert only groups failures by time, and the next leader may group them differently. So
    it lends its text to each of its effects, but is not a problem itself.
    """

    alert: StatusAlert
    """The alert to show, with the highest severity of it and its consequences."""
    effects: frozenset[Key] = frozenset()
    """The alerts that are its consequences, or that it counts."""
    cause_keys: frozenset[str] = frozenset()
    """What shows that a problem with another key has the same cause; see `_cause_keys`."""
    name: str = ""
    """For an effect of an outage, the load balancer."""
    origins: frozenset[str] = frozenset()
    """For an effect of an outage, the sites that failed, and the addresses that have no site."""
    addresses: frozenset[str] = frozenset()
    """For an effect of an outage, the addresses behind ``origins``. Removed ones are marked."""
    failed_wall: float = -math.inf
    """For an alert about a load balancer, the time of its latest failure."""
    is_held: bool = False
    """For an effect of an outage, whether it is a held withdrawal."""

    @property
    def severity(self) -> Severity:
        return self.alert.severity


def problems_by_key(status: Status) -> dict[Key, Problem]:
    """Return the status's problems, keyed by an identity that survives a leader change.

    Held changes are keyed by RRset, because a change gets a new id whenever its addresses change.
    """
    provider_by_separate_zone = _independently_failed_zones(status)
    alerts = _without_summaries(status, provider_by_separate_zone)
    urgent = [alert for alert in alerts if alert.severity != "info" and alert.kind != Kind.OUTAGE]
    if not urgent:
        return {}
    has_held_changes = any(entry_of(alert.kind).needs_approval for alert in urgent)
    key_by_change = {change.id: change.key for change in status.changes} if has_held_changes else {}

    def problem_key(alert: StatusAlert) -> Key:
        return alert.kind, str(key_by_change.get(alert.subject, alert.subject))

    blocker_by_name = _failover_blockers_by_name(urgent)
    problems: dict[Key, Problem] = {}
    for alert, root in _with_roots(urgent, [with_shown_subject(alert, status) for alert in alerts]):
        if root.kind == Kind.OUTAGE and alert.kind != Kind.FAILOVER_BLOCKED:
            rrset_key = key_by_change.get(alert.subject)
            name = alert.subject if rrset_key is None else rrset_key.name
            effect = _outage_effect(root, alert.severity, alert.kind, name, status)
            if alert.severity == "critical" and blocker_by_name.get(name) == root.subject:
                effect = effect._replace(effects=frozenset({(Kind.FAILOVER_BLOCKED, name)}))
            problems[problem_key(alert)] = effect
        elif root.kind != Kind.OUTAGE:
            problem = problems.get(problem_key(root)) or Problem(
                root,
                cause_keys=_cause_keys(root, status, provider_by_separate_zone),
                failed_wall=_latest_failure_wall(status.loadbalancers.get(root.subject)),
            )
            if alert is not root:
                # The warnings that a blocked failover covers are its obstacles, not its effects.
                is_obstacle = root.kind == Kind.FAILOVER_BLOCKED
                obstacle_keys = {digest(*problem_key(alert))} if is_obstacle else set()
                severity = worst_severity((problem.severity, alert.severity))
                problem = problem._replace(
                    alert=root._replace(severity=severity),
                    effects=problem.effects | {problem_key(alert)},
                    cause_keys=problem.cause_keys | obstacle_keys,
                )
            problems[problem_key(root)] = problem
    return _with_unlisted_names(problems, alerts, status) if UNLISTED_KEY in problems else problems


def digest(*parts: object) -> str:
    return hashlib.blake2b(" ".join(map(str, parts)).encode(), digest_size=8).hexdigest()


def _failover_blockers_by_name(alerts: Sequence[StatusAlert]) -> dict[str, str | None]:
    """Return the subject of the root cause for each name whose failover is blocked."""
    blocked_alerts = (alert for alert in alerts if alert.kind == Kind.FAILOVER_BLOCKED)
    return {alert.subject: alert.part_of for alert in blocked_alerts if alert.subject != MORE}


def _independently_failed_zones(status: Status) -> dict[str, str]:
    """Return the provider of each zone whose failure is unrelated to the provider's oldest one."""
    errs = (r for r in status.attention if r.kind == Kind.ZONE_ERROR and r.subject in status.zones)
    oldest_alert_by_provider: dict[str, StatusAlert] = {}
    provider_by_separate_zone = {}
    for alert in sorted(errs, key=lambda alert: alert.since_wall):
        zone = status.zones[alert.subject]
        oldest_alert = oldest_alert_by_provider.setdefault(zone.provider, alert)
        last_ok_wall = max(zone.last_read_wall or 0.0, zone.last_success_wall or 0.0)
        worked_s = min(last_ok_wall, alert.since_wall) - oldest_alert.since_wall
        if worked_s > _SEPARATE_AFTER_S and zone.error != status.zones[oldest_alert.subject].error:
            provider_by_separate_zone[zone.name] = zone.provider
    return provider_by_separate_zone


def _without_summaries(status: Status, separate_zones: Mapping[str, str]) -> Sequence[StatusAlert]:
    """Return the alerts, with a few zones that refuse updates or failed separately as causes."""
    alerts: Sequence[StatusAlert] = status.attention
    for summary in (alert for alert in status.attention if alert.kind == Kind.ZONE_ERRORS):
        zones = [r for r in alerts if r.kind == Kind.ZONE_ERROR and r.part_of == summary.subject]
        has_refusal = any(alert.facts and alert.facts.is_refusal for alert in zones)
        has_own_cause = has_refusal or any(alert.subject in separate_zones for alert in zones)
        if has_own_cause and len(zones) <= _SEPARATE_ZONES_MAX:
            kept_alerts = (alert for alert in alerts if alert is not summary)
            unlinked_alerts = (
                r._replace(part_of=None) if r.part_of == summary.subject else r for r in kept_alerts
            )
            alerts = link_to_root_causes(unlinked_alerts, status.zones)
    return alerts


def _with_roots(
    urgent_alerts: Sequence[StatusAlert], alerts: Sequence[StatusAlert]
) -> Iterator[tuple[StatusAlert, StatusAlert]]:
    """Pair each of ``urgent_alerts`` with its root cause in ``alerts``, which may be itself."""
    roots = root_causes_by_subject(alerts)
    # A cause may have a cause of its own, as when an agent's member is cut off from the quorum.
    indirect_roots_by_subject: Mapping[str, StatusAlert] = {
        alert.subject: roots[alert.part_of] for alert in alerts if alert.part_of in roots
    }
    causes_by_kind: dict[str, set[str | None]] = {}
    for alert in urgent_alerts:
        if alert.subject != MORE:
            causes_by_kind.setdefault(alert.kind, set()).add(alert.part_of)
    for alert in urgent_alerts:
        cause = alert.part_of
        if cause is None and alert.subject == MORE and len(causes_by_kind.get(alert.kind, ())) == 1:
            (cause,) = causes_by_kind[alert.kind]
        yield alert, roots.get(cause or "") or indirect_roots_by_subject.get(cause or "") or alert


def _cause_keys(alert: StatusAlert, status: Status, separate: Mapping[str, str]) -> frozenset[str]:
    """Return what identifies the cause of a provider's failure, whichever alert reports it.

    That is the server that does not respond, or the error of a refusal. Other errors vary between
    attempts and zones, so they only identify the provider, unless the zone failed separately.
    """
    facts, provider = alert.facts or NO_FACTS, alert.subject.partition(" at ")[2]
    if alert.kind == Kind.ZONE_ERRORS and provider in separate.values():
        return frozenset()  # It quotes only the oldest failure.
    if facts.server or not facts.provider_error:
        return frozenset({digest(facts.server)} if facts.server else ())
    lb_view = status.loadbalancers.get(alert.subject)
    zone = status.zones.get(alert.subject) or status.zones.get((lb_view and lb_view.zone) or "")
    if facts.is_refusal or alert.kind not in _PROVIDER_KINDS or (zone and zone.name in separate):
        return frozenset({digest(facts.provider_error)})
    provider = zone.provider if zone else provider
    return frozenset({digest(facts.provider_error), digest("provider", provider)})


def _outage_effect(
    outage: StatusAlert, severity: Severity, kind: str, subject: str, status: Status
) -> Problem:
    alert = outage._replace(severity=severity)
    if entry_of(kind).scope == "site":
        return Problem(alert, origins=frozenset({subject}))
    if (lb_view := status.loadbalancers.get(subject)) is None:
        return Problem(alert)
    origins = frozenset(addr_view.site or addr_view.address for addr_view in lb_view.down_addresses)
    addresses = frozenset(addr_view.address for addr_view in lb_view.down_addresses)
    # An override or a removal that takes the last healthy address out is a cause of its own.
    removals = {f"{address} (removed)" for address in _last_selected_addresses(lb_view) - addresses}
    failed_wall = lb_view.history[-1].at_wall if removals else _latest_failure_wall(lb_view)
    return Problem(
        alert,
        name=subject,
        origins=origins | removals,
        addresses=addresses | removals,
        failed_wall=failed_wall,
        is_held=kind == Kind.HELD_WITHDRAWAL,
    )


def _last_selected_addresses(lb_view: LoadBalancerView) -> frozenset[str]:
    """Return the addresses that were selected just before a name went down, if it is down."""
    decisions = reversed(lb_view.history) if lb_view.state == "down" else ()
    return frozenset(next((d.desired for d in decisions if d.rule in _HEALTHY_RULES), ()))


def _latest_failure_wall(lb_view: LoadBalancerView | None) -> float:
    return max(lb_view.down_since.values() if lb_view else (), default=-math.inf)


def _with_unlisted_names(
    problems: Mapping[Key, Problem], alerts: Sequence[StatusAlert], status: Status
) -> dict[Key, Problem]:
    """Complete the problems when too many names are down to list them all.

    The few names that each outage alert mentions are then the only sign of a further outage.
    """
    down = {lb.name for lb in status.loadbalancers.values() if lb.state == "down"}
    name_problems_by_key: dict[Key, Problem] = {
        (Kind.ALL_DOWN, name): _outage_effect(alert, "critical", Kind.ALL_DOWN, name, status)
        for alert in alerts
        if alert.kind == Kind.OUTAGE and alert.part_of is None
        for name in (alert.facts or NO_FACTS).names
        if name in down
    }
    summary = problems[UNLISTED_KEY]._replace(effects=frozenset((Kind.ALL_DOWN, n) for n in down))
    return {**name_problems_by_key, **problems, UNLISTED_KEY: summary}
