"""Describes each linked alert as a problem: its root cause, its evidence and its impact. No I/O."""

import hashlib
import math
from collections.abc import Container, Iterator, Mapping, Set as AbstractSet
from functools import cached_property
from typing import NamedTuple

from dnslb.api.alert_key import AlertKey, zone_at_server
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.incidents.labels import with_shown_subject
from dnslb.incidents.root_causes import cause_chain, link_to_outages, link_to_root_causes
from dnslb.model.views.ipv4_loss import only_ipv4
from dnslb.model.views.status import (
    MORE,
    ControllerStatus,
    LoadBalancerView,
    Severity,
    StatusAlert,
)
from dnslb.model.votes.health import DOWN, UP

SERVER_EVIDENCE = "server "
"""The prefix of the evidence that names a failed address or site."""
_SUMMARY_KINDS = (Kind.OUTAGE, Kind.ZONE_ERRORS)
"""The kinds that only sum up other alerts, which may have different causes.

A summary lends its text to those alerts, but is not a problem itself.
"""
_SEPARATE_ZONES_MAX = 3
"""If more zones than this fail, they have a common cause even if the provider refuses each."""
_SEPARATE_AFTER_S = 60.0
"""A zone that still worked this long after another one had failed has a cause of its own."""
_HEALTHY_RULES = ("verdict", "min-published", "recovery", "replacement")
"""The selection rules of a name that is not down."""
_HARMFUL_KINDS = (Kind.ALL_DOWN, Kind.FAMILY_DOWN, Kind.SIGNATURES_ENDED)
"""The kinds that affect clients when they are critical, even without a failed address in DNS."""
_PROVIDER_KINDS = (Kind.ZONE_ERROR, Kind.ZONE_UNKNOWN, Kind.FAILOVER_BLOCKED)


class Problem(NamedTuple):
    """A critical alert or a warning, as incidents see it."""

    alert: StatusAlert
    """The alert to show for it: its root cause, or the summary of that."""
    root: AlertKey
    """The problem that is its root cause; its own key if it has none."""
    causes: tuple[frozenset[str], ...] = ()
    """For each failure behind a root cause, the evidence by any of which it can be recognized."""
    obstacles: frozenset[str] = frozenset()
    """For a blocked failover, the digests of the warnings that it quotes."""
    is_hidden: bool = False
    """Whether it is a warning that a critical alert covers. It then joins no incident."""
    harm: str = ""
    """The alert's own text if it affects clients, and otherwise ""."""
    is_blocking: bool = False
    """Whether it keeps a failed address in DNS, even if no alert reports that address yet."""
    addresses: frozenset[str] = frozenset()
    """For an alert about a load balancer, its failed addresses, or those that may be down."""
    failed_wall: float = -math.inf
    """For an alert about a load balancer, the time of the latest failure that clients can see."""
    name: str = ""
    """For an effect of an outage, the load balancer."""
    origins: frozenset[str] = frozenset()
    """For an effect of an outage, the sites that failed, and the addresses that have no site."""
    servers: frozenset[str] = frozenset()
    """For an effect of an outage, the addresses of its name that have failed or are selected."""
    is_server_failure: bool = False
    """Whether it is an effect of an outage in which no override or removal had a part."""
    suspects: frozenset[str] = frozenset()
    """If it stops all failover, the addresses in DNS that fail for the few remaining agents."""
    continues: tuple[AlertKey, ...] = ()
    """The problems whose page it joins, as when its name's outage recurs or becomes unknown."""
    error: str = ""
    """For a provider's failure, the evidence of its exact error."""
    has_unknown_start: bool = False
    """For an alert about a load balancer, whether no process is known to have seen it begin."""
    recurs_since_wall: float | None = None
    """For a name that keeps going down, when the first of those failures began."""
    has_never_passed: bool = False
    """Whether it is a failover that is blocked because its failed addresses have never passed."""
    names: tuple[str, ...] = ()
    """The load balancers that its own alert is about, which decide who gets it."""
    since_wall: float = 0.0
    """When its own alert began; ``alert`` may be older."""

    @property
    def severity(self) -> Severity:
        return self.alert.severity

    @property
    def failing_name(self) -> str:
        """The load balancer, if its failed servers are the problem's causes."""
        is_repeated_outage = self.root.kind == Kind.UNSTABLE and self.severity == "critical"
        return self.root.name if is_repeated_outage or self.has_never_passed else self.name

    @property
    def may_be_outage(self) -> bool:
        """Whether it is a failover that is blocked only because its name's health is unknown."""
        is_blocked = self.root.kind == Kind.FAILOVER_BLOCKED
        return is_blocked and AlertKey(Kind.ALL_DOWN, self.root.subject) in self.continues

    @property
    def evidence(self) -> frozenset[str]:
        """Its contribution to the evidence of its incident."""
        return self.obstacles.union(*self.causes)

    def is_explained_by(self, evidence: AbstractSet[str]) -> bool:
        """Return whether ``evidence`` shows each of its causes."""
        return bool(self.causes) and not any(map(evidence.isdisjoint, self.causes))

    def is_new_error(self, evidence: Container[str], ended_wall: float) -> bool:
        """Return whether it is another error than an incident's, whose alerts had ended before.

        The provider has worked in between, so its errors need not have the same cause.
        """
        is_later = 0 < ended_wall < self.alert.since_wall
        return is_later and bool(self.error) and self.error not in evidence


def digest(*parts: object) -> str:
    return hashlib.blake2b(" ".join(map(str, parts)).encode(), digest_size=8).hexdigest()


def problems_by_key(status: ControllerStatus) -> dict[AlertKey, Problem]:
    """Return the status's problems, root causes first, by a key that survives a leader change.

    Held changes are keyed by RRset, because a change gets a new id whenever its addresses change.
    """
    alerts = _all_alerts(status)
    urgent = [a for a in alerts.values() if a.severity != "info" and a.kind not in _SUMMARY_KINDS]
    return _ProblemBuilder(status, alerts).build(urgent) if urgent else {}


def fires(problems: Mapping[AlertKey, Problem], key: AlertKey, severity: Severity) -> bool:
    """Return whether a problem is firing with at least this severity."""
    return key in problems and problems[key].severity in (severity, "critical")


def problem_inputs(status: ControllerStatus) -> object:
    """Return a value that changes whenever `problems_by_key` must be called again."""
    return status.attention, status.unlisted_alerts, _minority_votes(status)


def lacks_quorum(status: ControllerStatus) -> bool:
    """Return whether there are agents, and at most half of them report."""
    fresh_count = sum(agent.fresh for agent in status.agents)
    return bool(status.agents) and 2 * fresh_count <= len(status.agents)


def _minority_votes(status: ControllerStatus) -> list[bytes]:
    """Return the votes of the agents that see a failure, if too few report for a majority.

    An agent whose checks all fail is left out, because it may itself be cut off.
    """
    agents = [agent for agent in status.agents if agent.fresh] if lacks_quorum(status) else []
    return [agent.votes for agent in agents if DOWN in agent.votes and UP in agent.votes]


def _suspect_addresses(status: ControllerStatus) -> frozenset[str]:
    """Return the addresses that may be in DNS, and whose failure no majority can confirm."""
    if not _minority_votes(status):
        return frozenset()
    return frozenset(
        endpoint.endpoint.address
        for view in status.loadbalancers.values()
        if not (view.is_new or view.is_unserved)
        for endpoint in view.endpoints
        if endpoint.verdict.downs and (endpoint.published or view.published is None)
    )


def failed_addresses(alert: StatusAlert, view: LoadBalancerView) -> frozenset[str]:
    """Return the addresses behind an alert about a load balancer, which are or may be down."""
    if alert.kind == Kind.POSSIBLY_DOWN:
        endpoints = (e for e in view.endpoints if e.verdict.state == "unknown" and e.verdict.downs)
        return frozenset(endpoint_view.endpoint.address for endpoint_view in endpoints)
    down_addresses = frozenset(down.address for down in view.down_addresses)
    return down_addresses.union(alert.facts.failed)


def _all_alerts(status: ControllerStatus) -> dict[AlertKey, StatusAlert]:
    """Return the linked alerts, with those that the status only counts in place of their counts."""
    alerts = [alert for alert in status.attention if alert.subject != MORE]
    since_by_kind = {a.kind: a.since_wall for a in status.attention if a.subject == MORE}
    if unlisted := status.unlisted_alerts:
        now_wall = status.at.wall
        alerts += (a._replace(since_wall=since_by_kind.get(a.kind, now_wall)) for a in unlisted)
        alerts = link_to_root_causes(link_to_outages(alerts), status.zones)
    return {alert.key: with_shown_subject(alert, status) for alert in alerts}


class _ProblemBuilder:
    """Builds the problems of one status."""

    def __init__(self, status: ControllerStatus, alerts: Mapping[AlertKey, StatusAlert]) -> None:
        self._status = status
        self._alerts = alerts
        self._separate_zones = _separately_failed_zones(status, alerts)
        self._suspects = _suspect_addresses(status)
        has_held_changes = any(entry_of(kind).needs_approval for kind, _ in alerts)
        self._rrset_by_change = {c.id: c.key for c in status.changes} if has_held_changes else {}
        self._stuck_names_by_zone: dict[str, set[str]] = {}
        for view in (view for view in status.loadbalancers.values() if view.down_addresses):
            # While records are unread, a message says only that clients may be affected.
            unwanted_addrs = set(view.published or ()).difference(view.desired)
            if any(down.address in unwanted_addrs for down in view.down_addresses):
                self._stuck_names_by_zone.setdefault(view.zone or "", set()).add(view.name)

    def build(self, urgent_alerts: list[StatusAlert]) -> dict[AlertKey, Problem]:
        roots: dict[AlertKey, Problem] = {}
        effects: list[tuple[StatusAlert, AlertKey]] = []
        for alert in urgent_alerts:
            chain = cause_chain(alert, self._alerts)
            causes = [cause for cause in chain if cause.kind not in _SUMMARY_KINDS]
            root = next(cause for cause in reversed(causes) if cause.severity != "info")
            key = self._key(root)
            if key not in roots:
                roots[key] = self._root_problem(root, chain[-1])
            if alert is not root:
                effects.append((alert, key))
                roots[key] = self._with_effect(roots[key], alert)
        # Only now is a root's severity known, because its effects can raise it.
        problems = {key: _without_warning_evidence(root) for key, root in roots.items()}
        for alert, key in effects:
            shown_alert = roots[key].alert
            problem = Problem(
                shown_alert._replace(severity=alert.severity),
                key,
                is_hidden=alert.severity != shown_alert.severity,
            )
            problems[self._key(alert)] = self._with_impact(problem, alert)
        return problems

    def _key(self, alert: StatusAlert) -> AlertKey:
        return AlertKey(alert.kind, str(self._rrset_by_change.get(alert.subject, alert.subject)))

    def _view(self, alert: StatusAlert) -> LoadBalancerView | None:
        """Return the load balancer that an alert is about, if any."""
        rrset = self._rrset_by_change.get(alert.subject)
        if rrset is None and entry_of(alert.kind).scope != "name":
            return None
        return self._status.loadbalancers.get(alert.subject if rrset is None else rrset.name)

    def _root_problem(self, root: StatusAlert, summary: StatusAlert) -> Problem:
        """Return the problem of a root cause; ``summary`` is the alert that the status shows."""
        problem = self._with_impact(Problem(root, self._key(root)), root)
        if summary.kind == Kind.OUTAGE:
            return self._with_outage(problem, summary)
        if root.kind == Kind.UNSTABLE and (view := self._status.loadbalancers.get(root.subject)):
            return _as_repeated_outages(problem, view)
        evidence = self._provider_evidence(root) | self._lag_evidence(root)
        if summary.kind == Kind.ZONE_ERRORS and root.subject not in self._separate_zones:
            problem = problem._replace(alert=summary._replace(severity=root.severity))
            evidence.add(digest("provider", self._status.provider_of(root.subject)))
        if not evidence:
            return _with_never_passed_servers(problem, self._view(root))
        return problem._replace(causes=(frozenset(evidence),), error=_error_evidence(root))

    def _with_effect(self, root: Problem, effect: StatusAlert) -> Problem:
        """Return a root cause with what one of its consequences adds to it."""
        if effect.severity == "critical" and root.severity != "critical":
            root = root._replace(alert=root.alert._replace(severity="critical"))
        if root.root.kind == Kind.FAILOVER_BLOCKED:
            root = root._replace(obstacles=root.obstacles | {digest(*self._key(effect))})
        return root._replace(is_blocking=True) if self._is_blocking(effect) else root

    def _with_impact(self, problem: Problem, alert: StatusAlert) -> Problem:
        view = self._view(alert)
        failed = frozenset(alert.facts.failed)
        is_harmful = bool(failed) or alert.kind in _HARMFUL_KINDS
        if view is not None:
            is_held = alert.kind == Kind.HELD_WITHDRAWAL
            is_harmful |= is_held and any(address.published for address in view.down_addresses)
            # A new process knows when an address failed only if it is still served.
            down_since = {**view.failing_since, **view.down_since}
            served = down_since.keys() & (failed or view.published or ()) or view.down_since
            problem = problem._replace(
                addresses=failed_addresses(alert, view),
                failed_wall=max((down_since[a] for a in served), default=-math.inf),
                has_unknown_start=_has_unknown_start(view),
            )
            if alert.kind == Kind.ALL_DOWN:
                problem = problem._replace(continues=(AlertKey(Kind.UNSTABLE, view.name),))
            if alert.kind == Kind.FAMILY_DOWN and alert.severity == "critical":
                # After a total outage, IPv6 may recover first.
                problem = problem._replace(continues=(AlertKey(Kind.ALL_DOWN, view.name),))
            if alert.kind == Kind.FAILOVER_BLOCKED:
                problem = problem._replace(continues=tuple(self._continued_problems(view)))
        if alert.kind == Kind.PAUSED:  # It is never critical, because the operator chose it.
            problem = problem._replace(addresses=failed)
        else:
            is_harmful &= alert.severity == "critical"
        harm = alert.sentence if is_harmful else ""
        entry = entry_of(alert.kind)
        if alert.severity == "critical" and entry.scope == "all" and entry.stops_failover:
            problem = problem._replace(suspects=self._suspects)
        return problem._replace(
            harm=harm,
            is_blocking=self._is_blocking(alert),
            names=self._names(alert),
            since_wall=alert.since_wall,
        )

    def _names(self, alert: StatusAlert) -> tuple[str, ...]:
        if alert.facts.affected_names or entry_of(alert.kind).scope not in ("name", "change"):
            return alert.facts.affected_names
        return (self._key(alert).name,)

    def _continued_problems(self, view: LoadBalancerView) -> Iterator[AlertKey]:
        """Yield the problems that a name's unknown health may have replaced, or keeps it out of."""
        if view.state == "unknown" and not view.healthy_count:
            yield AlertKey(Kind.ALL_DOWN, view.name)
        if view.ipv4_health == "unknown" or (view.ipv4_health == "down" and not view.healthy_count):
            yield AlertKey(Kind.FAMILY_DOWN, view.name)
        zone = self._status.zones.get(view.zone or "")
        if zone is not None and view.name in zone.dormant_names:
            yield AlertKey(Kind.ZONE_ERROR, zone.name)
        if view.awaits_rollout:
            yield from self._outages_of_same_servers(view)

    def _outages_of_same_servers(self, view: LoadBalancerView) -> Iterator[AlertKey]:
        """Yield the outages that a name would share if its down votes had a majority.

        A name that has a working server needs its own page, because a failover would repair it.
        """
        addresses = {e.endpoint.address for e in view.endpoints}
        failed = {e.endpoint.address for e in view.endpoints if e.verdict.downs}
        if failed == addresses:
            kind = Kind.ALL_DOWN
        elif failed and failed == only_ipv4(addresses):
            kind = Kind.FAMILY_DOWN
        else:
            return
        for (outage_kind, down_addresses), key in self._outage_by_failure.items():
            if outage_kind == kind and failed <= down_addresses:
                yield key

    @cached_property
    def _outage_by_failure(self) -> dict[tuple[str, frozenset[str]], AlertKey]:
        """One critical alert for each kind of outage and set of failed addresses."""
        outages: dict[tuple[str, frozenset[str]], AlertKey] = {}
        for key, alert in self._alerts.items():
            is_outage = alert.kind in (Kind.ALL_DOWN, Kind.FAMILY_DOWN)
            if is_outage and alert.severity == "critical" and (view := self._view(alert)):
                outages.setdefault((alert.kind, failed_addresses(alert, view)), key)
        return outages

    def _is_blocking(self, alert: StatusAlert) -> bool:
        entry = entry_of(alert.kind)
        if alert.kind == Kind.ZONE_ERROR and (zone := self._status.zones.get(alert.subject)):
            names = self._stuck_names_by_zone.get(zone.name, set())
            return bool(names.intersection(zone.refused) if zone.refused else names)
        return entry.scope == "all" and entry.stops_failover and bool(self._stuck_names_by_zone)

    def _provider_evidence(self, alert: StatusAlert) -> set[str]:
        """Return what identifies the cause of a provider's failure, whichever alert reports it.

        That is the server that does not respond, or else the error. Unless the provider refuses,
        errors vary between attempts and zones, so the provider itself counts too.
        """
        facts = alert.facts
        if not (error := _error_evidence(alert)):
            return set()
        view = self._view(alert)
        is_separate = (view.zone if view else alert.subject) in self._separate_zones
        evidence = {error}
        may_vary = alert.kind == Kind.ZONE_ERROR or not facts.is_refusal
        if alert.kind in _PROVIDER_KINDS and may_vary and not is_separate:
            evidence.add(digest("provider", self._status.provider_of(alert.subject)))
        return evidence

    def _lag_evidence(self, alert: StatusAlert) -> set[str]:
        """Return each pair of a lagging name server and a failed address that block a failover.

        The zones of a large failover are written one after another, and so become overdue in turn.
        """
        facts = alert.facts
        obstacle = next(iter(facts.causes), None)
        if obstacle is None or obstacle.kind != Kind.NOT_PUBLISHED:
            return set()
        if (zone := self._status.zones.get(obstacle.zone)) is None:
            return set()
        lag_keys = (
            AlertKey(Kind.NOT_PUBLISHED, zone_at_server(zone.name, lag.server))
            for lag in zone.lagging
            if lag.overdue and lag.serves_outdated_records
        )
        return {digest(key.server_address, address) for key in lag_keys for address in facts.failed}

    def _with_outage(self, problem: Problem, outage: StatusAlert) -> Problem:
        """Return an effect of an outage with the failed servers as its causes.

        Servers of one site are the same cause only if they fail in the same outage.
        """
        alert = problem.alert
        problem = problem._replace(alert=outage._replace(severity=alert.severity))
        if entry_of(alert.kind).scope == "site":
            site_evidence = frozenset({_site_evidence(alert.subject, outage)})
            return problem._replace(causes=(site_evidence,), origins=frozenset({alert.subject}))
        if (view := self._view(alert)) is None:
            return problem
        site_by_address = {address.address: address.site for address in view.down_addresses}
        # An override or a removal that takes the last healthy address out is a cause of its own.
        if removed := _last_selected_addresses(view) - site_by_address.keys():
            listed = {endpoint_view.endpoint.address for endpoint_view in view.endpoints}
            for address in sorted(removed):
                action = "overridden" if address in listed else "removed"
                site_by_address[f"{address} ({action})"] = ""
            problem = problem._replace(failed_wall=view.history[-1].at_wall)
        causes = tuple(
            frozenset(
                [SERVER_EVIDENCE + address, *([_site_evidence(site, outage)] if site else [])]
            )
            for address, site in site_by_address.items()
        )
        origins = frozenset(site or address for address, site in site_by_address.items())
        return problem._replace(
            causes=causes,
            name=view.name,
            origins=origins,
            servers=problem.addresses.union(view.desired),
            is_server_failure=not removed,
        )


def _as_repeated_outages(problem: Problem, view: LoadBalancerView) -> Problem:
    """Return the problem of a name that keeps going down, whose causes are all its servers."""
    addresses = sorted({e.endpoint.address for e in view.endpoints if e.override is None})
    return problem._replace(
        causes=tuple(frozenset({SERVER_EVIDENCE + address}) for address in addresses),
        continues=(AlertKey(Kind.ALL_DOWN, view.name),),
        harm=problem.alert.sentence if problem.severity == "critical" else "",
        recurs_since_wall=view.repeated_outages.since_wall if view.repeated_outages else None,
    )


def _with_never_passed_servers(problem: Problem, view: LoadBalancerView | None) -> Problem:
    """Return a blocked failover with its addresses as the causes, if they have never passed.

    They may count as unknown, and then no outage links the names, which the first checks reach in
    turn. A name without a healthy address needs a page of its own.
    """
    failed = problem.alert.facts.failed
    if problem.root.kind != Kind.FAILOVER_BLOCKED or view is None or not failed:
        return problem
    if not view.config.auto_checks.never_passed.issuperset(failed):
        return problem
    evidence = (digest("never passed", address, view.healthy_count > 0) for address in failed)
    causes = tuple(frozenset({item}) for item in evidence)
    return problem._replace(causes=causes, has_never_passed=True)


def _without_warning_evidence(root: Problem) -> Problem:
    """Drop the evidence of a provider's error that is only a warning, so that it joins no page."""
    is_provider_error = root.alert.kind != Kind.OUTAGE
    is_warning = is_provider_error and root.severity != "critical"
    return root._replace(causes=(), error="") if is_warning else root


def _error_evidence(alert: StatusAlert) -> str:
    facts = alert.facts
    error = facts.server or facts.provider_error
    return digest(error) if error else ""


def _site_evidence(site: str, outage: StatusAlert) -> str:
    return f"{SERVER_EVIDENCE}at {site} in the outage of {outage.since_wall}"


def _separately_failed_zones(
    status: ControllerStatus, alerts: Mapping[AlertKey, StatusAlert]
) -> set[str]:
    """Return the zones whose failure is not explained by that of their provider's other zones."""
    errors = (a for a in alerts.values() if a.kind == Kind.ZONE_ERROR)
    errors_by_provider: dict[str, list[StatusAlert]] = {}
    for alert in sorted(errors, key=lambda alert: alert.since_wall):
        errors_by_provider.setdefault(status.provider_of(alert.subject), []).append(alert)
    zones: set[str] = set()
    for group in errors_by_provider.values():
        if len(group) <= _SEPARATE_ZONES_MAX:
            zones.update(alert.subject for alert in group if alert.facts.is_refusal)
        zones.update(alert.subject for alert in group if _outlived(alert, group[0], status))
    return zones


def _outlived(alert: StatusAlert, oldest: StatusAlert, status: ControllerStatus) -> bool:
    """Return whether a zone kept working after the oldest had failed, and has another error."""
    zone = status.zones.get(alert.subject)
    oldest_zone = status.zones.get(oldest.subject)
    if zone is None or oldest_zone is None or zone.error == oldest_zone.error:
        return False
    last_ok_wall = max(zone.last_read_wall or 0.0, zone.last_success_wall or 0.0)
    return min(last_ok_wall, alert.since_wall) - oldest.since_wall > _SEPARATE_AFTER_S


def _has_unknown_start(view: LoadBalancerView) -> bool:
    """Return whether a name's failures predate this process, and none has a stored time."""
    if _last_selected_addresses(view).difference(d.address for d in view.down_addresses):
        return False  # This process has seen an override or a removal take the name down.
    return all(d.last_up_mono == -math.inf and not d.is_continued for d in view.down_addresses)


def _last_selected_addresses(view: LoadBalancerView) -> frozenset[str]:
    """Return the addresses that were selected just before a name went down, if it is down."""
    decisions = reversed(view.history) if view.state == "down" else ()
    return frozenset(next((d.desired for d in decisions if d.rule in _HEALTHY_RULES), ()))
