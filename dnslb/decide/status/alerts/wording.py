"""Builds the controller's alerts: the severity, the text and the next step of each.

Nothing here affects DNS.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

from dnslb.advice.config_warnings import find_config_warnings
from dnslb.advice.long_ttl import long_ttl
from dnslb.api import legacy_text
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.health.votes import SKEW_S_MAX
from dnslb.decide.status import explanations
from dnslb.decide.status.alerts.root_causes import provider_alert_subject
from dnslb.decide.zones.failure_backoff import FailureStreak
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.zone import ZoneState
from dnslb.errors import PlanRefused
from dnslb.model.balancers.loadbalancer import share_of
from dnslb.model.balancers.site_names import to_subject
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.operator_commands import OperatorState, Override, Pause
from dnslb.model.state.decision_settings import ProviderSettings, Settings
from dnslb.model.views.status import (
    DRIFT_RESTORED,
    MORE,
    NO_FACTS,
    NO_PROVIDER,
    AgentView,
    AlertFacts,
    ChangeView,
    LoadBalancerView,
    Severity,
    SiteView,
    StatusAlert,
)
from dnslb.model.votes.health import UNKNOWN, UP

SINGLE_NAME_KINDS = frozenset({Kind.CNAME, Kind.DRIFT, Kind.RIVAL_WRITER, Kind.WOULD_EMPTY})
"""The alert kinds that explain why the planner leaves one name unchanged."""
_NO_EXPIRY_WARNING_S = 3600.0
"""An override or pause without an expiry becomes a warning after this many seconds."""
_NO_EXPIRY_DRAIN_WARNING_S = 7 * 86400.0
"""A drain without an expiry becomes a warning only after a week, since long drains are normal."""
_EXPIRY_WARNING_SHARE = 0.1
_EXPIRY_WARNING_S_MIN, _EXPIRY_WARNING_S_MAX = 45.0, 3600.0
"""The shortest and the longest time before an override's expiry during which an alert warns of it.

The warning lasts for the final tenth of the override's duration, up to the maximum. If that tenth
is less than the minimum, there is no warning: nobody could act in time, and the operator who set so
short an override still remembers it.
"""
_ZONE_CRITICAL_AFTER_S = 15.0
"""A provider failure that lasts this many seconds becomes critical, since no name in the zone can
fail over. The delay only allows for the retries after a transient error.
"""
_REVERT_ALERT_S = 3600.0
"""How long an alert stays listed after dnslb has reverted an external change."""


def load_balancer_alerts(view: LoadBalancerView, settings: Settings) -> list[StatusAlert]:
    """Return the alerts about the health and configuration of one load balancer."""
    next_step = f"dnslbctl why {view.name}"
    lb = settings.by_name.get(view.name)
    if view.frozen is not None:
        step = "run dnslbctl reload to retry, and report this as a bug in dnslb"
        if lb is not None and lb.fault:
            step = "fix the configuration, then run dnslbctl reload"
        text = f"{view.name} cannot fail over, because dnslb has stopped updating it: {view.frozen}"
        return [StatusAlert.new("critical", Kind.FROZEN, view.name, text, step)]
    rows = []
    if lb is not None and settings.providers:
        found = find_config_warnings(lb, view.desired, settings.by_name)
        rows += [
            StatusAlert.new("warning", one.kind, view.name, one.sentence, one.mend) for one in found
        ]
        ttl_min = settings.provider_of(view.name).capabilities.ttl_min
        ttl_min = view.ttl if view.ttl_is_minimum else ttl_min
        # An external edit that dnslb is about to revert neither raises nor resolves this alert.
        is_reverted = lb.policy.keeps_ttl and settings.drift == "restore"
        ttl = (view.owned_ttl if is_reverted else None) or view.ttl
        if view.published and (slow := long_ttl(view.name, lb.policy, ttl, ttl_min)):
            rows.append(StatusAlert.new("info", slow.kind, view.name, slow.sentence, slow.mend))
    if view.state == "down":
        text = f"{view.name} is down: {_describe_all_down(view)}"
        rows.append(StatusAlert.new("critical", Kind.ALL_DOWN, view.name, text, next_step))
    elif view.unserved:
        pass  # DNS does not serve this name's records, and the zone's alert already explains why.
    elif view.state == "unknown":
        text = f"{view.name}: {view.sentence}"
        severity: Severity = "info" if view.is_new else "warning"
        rows.append(StatusAlert.new(severity, Kind.UNKNOWN, view.name, text, next_step))
    elif view.state == "degraded":
        text = f"{view.name} is degraded: {view.living} of {view.total} endpoints healthy"
        if isinstance(least := settings.warn_below, float):
            least = share_of(least, view.total)
        severity = "warning" if 0 < view.dead > view.total - least else "info"
        rows.append(StatusAlert.new(severity, Kind.DEGRADED, view.name, text, next_step))
    if view.families_lost:
        family = " and ".join(view.families_lost)
        text = f"{view.name}: all {family} addresses are down, so it has no {family} record in DNS"
        rows.append(StatusAlert.new("warning", Kind.FAMILY_DOWN, view.name, text, next_step))
    if view.ignored_cordons:
        step = "before you evict pods or shut down the node, uncordon or add another node"
        text = f"{view.name}: {view.ignored_cordons}"
        rows.append(StatusAlert.new("warning", Kind.CORDON_IGNORED, view.name, text, step))
    if view.awaited:
        shown = explanations.join_limited(view.awaited, 3)
        text = (
            f"{view.name}: waiting for health check results for {shown}; until then, the old "
            "addresses that were removed from the configuration stay in DNS"
        )
        step = "check that the agents have the same configuration and can reach the new address"
        rows.append(StatusAlert.new("warning", Kind.AWAITED, view.name, text, step))
    if view.disputed and view.state != "unknown":
        names = explanations.join_limited(view.disputed, 3)
        text = (
            f"{view.name}: the agents disagree on the health of {names} (no majority), so DNS is "
            "unchanged"
        )
        rows.append(StatusAlert.new("info", Kind.DISAGREEMENT, view.name, text, next_step))
    return rows


def _describe_all_down(view: LoadBalancerView) -> str:
    """Say why a name is down, and what DNS has for it."""
    if view.unserved:
        return "no endpoint is healthy"
    published, desired = set(view.published or ()), set(view.desired)
    # The sentence already says what DNS has if that is nothing, or exactly what is kept.
    if published == desired and (view.rule == "keep" or not published):
        return view.sentence
    if view.rule == "keep" and view.published and published < desired:
        # The sentence describes a write that is still pending.
        shown = explanations.join_limited(view.published, 3)
        stay = "stays" if len(published) == 1 else "stay"
        return f"no endpoint is healthy; {shown} {stay} in DNS as a last resort"
    return view.sentence + published_suffix(view)


def published_suffix(view: LoadBalancerView) -> str:
    """Return a closing clause on what DNS has for a name that is down, or "" if that is unknown."""
    if view.published is None or view.unserved:
        return ""
    if not view.published:
        return "; the name has no record of its own in DNS"
    shown = explanations.join_limited(view.published)
    if set(view.published) != set(view.desired):
        return f"; until the update is written, DNS has {shown}"
    return f"; DNS {'still' if view.rule == 'keep' else 'now'} has {shown}"


def check_detection_alert(name: str, sentence: str, next_step: str) -> StatusAlert:
    """Return the alert for a problem with the auto-detected check of a name."""
    return StatusAlert.new("warning", Kind.VISITORS, name, sentence, next_step)


def agent_alerts(
    agents: tuple[AgentView, ...], settings: Settings, started: bool, restarting: Collection[str]
) -> list[StatusAlert]:
    """Return the alerts about agents: no quorum, not reporting, or suspect.

    ``started`` is true once the agents have had time for their first report. ``restarting`` names
    the agents that stopped reporting so recently that they may be restarting.
    """
    rows, quorum = [], settings.quorum
    fresh = sum(agent.fresh for agent in agents)
    blind = sum(agent.is_disregarded and not _is_skewed(agent) for agent in agents)
    ping_advice = "; for ping:// anchors, also check net.ipv4.ping_group_range" * any(
        anchor.protocol == "ping" for anchor in settings.anchors
    )
    if started and agents and fresh < quorum:
        severity: Severity = "critical" if fresh + len(restarting) < quorum else "info"
        is_anchor_missing = not settings.unlisted and fresh + blind >= quorum
        text = (
            f"{fresh} of {len(agents)} agents "
            f"{'reach an anchor' if is_anchor_missing else 'reporting'} (quorum {quorum}), so "
            "health is unknown and failover is not possible"
        )
        missing = explanations.join_limited([one.name for one in agents if not one.fresh], 3)
        step = (
            f"start the missing agents ({missing}); if they are running, check their logs and "
            "network"
        )
        if len(agents) == 1:
            problem = "cannot reach any anchor" if is_anchor_missing else "is not reporting"
            problem = "has a skewed clock" if _is_skewed(agents[0]) else problem
            text = (
                f"the only agent, {agents[0].name}, {problem}, so health is unknown and failover "
                "is not possible"
            )
            step = _agent_next_step(agents[0], is_anchor_seen=False)
        if name := settings.unlisted:
            text = (
                "no agent can vote: the `agents` setting does not list this instance "
                f"({name}), and no other agent can report to it. As a result, health is "
                "unknown and failover is not possible"
            )
            step = (
                "remove `agents` from the configuration so that this instance votes alone, or "
                "set healthd-listen to accept reports from other agents"
            )
        elif is_anchor_missing:
            step = f"check that the anchors are up, and check the agents' network{ping_advice}"
        rows.append(StatusAlert.new(severity, Kind.NO_QUORUM_OF_AGENTS, "agents", text, step))
    for agent in agents:
        next_step = _agent_next_step(agent, is_anchor_seen=fresh > 0)
        next_step += ping_advice * (agent.is_disregarded and not _is_skewed(agent))
        if not agent.fresh and started:
            text = f"agent {agent.sentence}"
            severity = "info" if agent.name in restarting else "warning"
            rows.append(StatusAlert.new(severity, Kind.AGENT_SILENT, agent.name, text, next_step))
        elif agent.suspect:
            rows.append(
                StatusAlert.new(
                    "warning", Kind.AGENT_SUSPECT, agent.name, agent.sentence, next_step
                )
            )
        elif started and _has_no_vote(agent, settings):
            text = f"all health checks of agent {agent.name} are inconclusive"
            next_step = f"check the network on the host of agent {agent.name}"
            if reason := _unknown_vote_reason(agent):
                text += f": {reason}"
                next_step = f"fix the reported problem on the host of agent {agent.name}"
            rows.append(StatusAlert.new("warning", Kind.AGENT_SUSPECT, agent.name, text, next_step))
    return rows


def startup_gate_alerts(
    why: str, agents: Sequence[AgentView], settings: Settings
) -> list[StatusAlert]:
    """Return the alert for writes that are still blocked at startup although enough agents report.

    This happens when the agents have not finished their first round of health checks.
    """
    fresh = [agent for agent in agents if agent.fresh]
    if len(fresh) < settings.quorum:
        return []  # Too few agents are reporting, and `agent_alerts` already has an alert for that.
    late = [agent.name for agent in fresh if agent.report and not agent.report.complete]
    step = (
        "the first round of health checks has not finished; check the log and CPU load of "
        f"{explanations.join_limited(late, 3) if late else 'the agents'}"
    )
    return [
        StatusAlert.new("critical", Kind.GATE_CLOSED, "agents", f"failover is blocked: {why}", step)
    ]


def _is_skewed(agent: AgentView) -> bool:
    return abs(agent.skew_s or 0.0) > SKEW_S_MAX


def _agent_next_step(agent: AgentView, *, is_anchor_seen: bool) -> str:
    """Return the advice for an alert about an agent whose network seems broken or whose votes are
    ignored.
    """
    # A report that arrives through etcd gets its timestamp from the Go healthd process, so
    # healthd's clock may be the wrong one.
    is_dated = agent.report is not None and agent.report.via == "etcd"
    if _is_skewed(agent):
        clocks = f"the clock of agent {agent.name}{' and of its healthd' * is_dated}"
        return f"synchronize {clocks} and this host's clock with NTP"
    if agent.suspect:
        return (
            f"from the host of agent {agent.name}, try to connect to an endpoint that the "
            "other agents report up"
        )
    if agent.is_disregarded:
        step = f"check the network on the host of agent {agent.name}"
        return step if is_anchor_seen else f"check that the anchors are up; if so, {step}"
    step = f"check the process, log, network, certificate and clock of agent {agent.name}"
    return (
        f"{step}; also check the clock of the healthd that relays its reports" if is_dated else step
    )


def _has_no_vote(agent: AgentView, settings: Settings) -> bool:
    """Return whether the agent finished a round of checks, but every vote is unknown.

    Anchors are ignored, because the agent may reach them by a different route.
    """
    if agent.report is None or not agent.report.complete or UNKNOWN not in agent.votes:
        return False
    monitors, anchors = settings.monitors.monitors, settings.anchors
    votes = (
        vote
        for vote, monitor in zip(agent.votes, monitors, strict=False)
        if monitor.protocol != "none" and monitor not in anchors
    )
    return next(votes, UP) == UNKNOWN and not any(votes)


def _unknown_vote_reason(agent: AgentView) -> str:
    """Return the reason that an agent gives most often for its unknown votes, or ""."""
    report = agent.report
    said = report.reasons.items() if report is not None else ()
    reasons = Counter(one for i, one in said if report and report.votes[i] == UNKNOWN)
    return "".join(
        one.detail if one.kind == "not-checked" else str(one) for one, _ in reasons.most_common(1)
    )


def overflow_alert(last: StatusAlert, more: int) -> StatusAlert:
    """Return a summary alert for ``more`` alerts of one kind that are not listed."""
    text = f"{more} more {last.kind} alerts are not shown, including the one for {last.subject}"
    if more == 1:
        text = f"1 more {last.kind} alert, for {last.subject}, is not shown"
    entry, step = entry_of(last.kind), "resolve the listed alerts to see the rest"
    if entry.event == "held" or entry.scope == "change":
        step = "run dnslbctl changes to list them all"
    elif entry.topic == "health":
        step = "run dnslbctl endpoints --sort state to list them all"
    facts = AlertFacts(causes=last.facts.causes if last.facts else (), omitted=more)
    return last._replace(subject=MORE, sentence=text, next=step, part_of=None, facts=facts)


def disagreements_alert(names: int) -> StatusAlert:
    """Return the summary alert for several load balancers on which the agents disagree."""
    text = (
        f"the agents disagree on the health of endpoints in {names} load balancers (no majority), "
        "so those endpoints' records are unchanged"
    )
    return StatusAlert.new("info", Kind.DISAGREEMENTS, "verdicts", text, "dnslbctl endpoints")


def held_change_alerts(questions: Iterable[HeldChange], settings: Settings) -> list[StatusAlert]:
    """Return one alert for each held change.

    Addresses that await manual failback share one alert per site or, without a site, per name.
    """
    rows = []
    returning: dict[str, set[str]] = {}
    for question in questions:
        id_, change = question.id, question.change
        facts = AlertFacts(held=(id_,), shown_subject=question.lb)
        if question.dropped_by is not None:
            text = (
                f"{question.dropped_by} rejected change {id_} to {change.key}, which would have "
                f"{_describe_effect(change)}"
            )
            step = f"to apply it after all, run {legacy_text.approve_step([id_])}"
            rows.append(StatusAlert.new("info", Kind.DROPPED, id_, text, step, facts))
            continue
        if question.kind == "return":
            for address in question.addresses:
                site = settings.site_of((question.lb, address))
                subject = to_subject(site) if site else question.lb
                returning.setdefault(subject, set()).add(address)
            continue
        severity: Severity = "critical" if question.kind == "withdrawal" else "warning"
        step = legacy_text.approve_step([id_], f"or dnslbctl drop {id_} to reject it")
        if question.kind == "configuration":
            step = (
                "give all Raft voters the same configuration and reload them; to apply this "
                f"change anyway, run {step}"
            )
        elif question.kind == "wildcard":
            step = (
                f"add explicit records for anything that still needs the wildcard, then run {step}"
            )
        rows.append(
            StatusAlert.new(
                severity, Kind(f"held-{question.kind}"), id_, change.reason, step, facts
            )
        )
    for subject, addresses in returning.items():
        text = f"{subject}: {explanations.describe_pending_failback(sorted(addresses))}"
        step = legacy_text.approve_step([subject], f"or dnslbctl drop {subject} to reject it")
        facts = AlertFacts(held=(subject,))
        rows.append(StatusAlert.new("warning", Kind.HELD_RETURN, subject, text, step, facts))
    return rows


def _describe_effect(change: ChangeView) -> str:
    """Describe what a change does, with past participles, e.g. ``withdrawn 192.0.2.1``."""
    before, after = set(change.before), set(change.after)
    parts = [
        f"{verb} {explanations.join_limited(sorted(addresses))}"
        for verb, addresses in (("added", after - before), ("withdrawn", before - after))
        if addresses
    ]
    return " and ".join(parts) or f"set the TTL to {change.ttl}"


def site_alerts(sites: Iterable[SiteView]) -> list[StatusAlert]:
    """Return an alert for each site that is down, degraded or overridden."""
    rows = []
    for name, names, counts, override in sites:
        where = explanations.plural(names, "name")
        if counts.dead == counts.total:
            text = f"site {name} is down: none of its addresses is healthy, which affects {where}"
            step = "check the site, and the network path from the agents to it"
            rows.append(StatusAlert.new("warning", Kind.SITE_DOWN, name, text, step))
        elif override is not None:
            text = f"site {name} is {explanations.describe_override(override)}"
            step = f"dnslbctl clear {override.endpoint}"
            rows.append(StatusAlert.new("info", Kind.SITE_OVERRIDDEN, name, text, step))
        elif counts.dead:
            text = f"site {name} is degraded: {counts.dead} of {counts.total} addresses down"
            step = f"dnslbctl endpoints --site {name} --state down"
            rows.append(StatusAlert.new("info", Kind.SITE_DEGRADED, name, text, step))
    return rows


def zone_failure_alerts(zone: ZoneState, provider: str, now: Now) -> list[StatusAlert]:
    """Return the alert for a zone that cannot be read or written, if it is failing."""
    trouble = zone.current_failure
    if trouble is None:
        return []
    where = f" at {provider}" if provider else ""
    text = f"zone {zone.name}{where}: {trouble.error}"
    if zone.refused_names:  # The error starts with these names.
        text = f"in zone {zone.name}{where}, dnslb cannot update {trouble.error}"
    elif trouble.silent_server:
        text = f"cannot update {text}"
    elif not where and trouble.error.startswith(f"{zone.name} "):
        text = f"zone {trouble.error}"
    elif zone.read_trouble and not zone.fence_trouble:
        text = f"cannot read {text}"
    if zone.came_from:
        name, before = min(zone.came_from.items())
        text = (
            f"{name} has moved from zone {before} to zone {zone.name}, so its old records are "
            f"no longer served, and dnslb cannot update the new zone: {trouble.error}"
        )
    step, facts = _retry_step(trouble, shows_count=True), _facts_of(trouble)
    if zone.refused_names and (blocker := zone.quarantine.explaining_blocker) is not None:
        # The readiness check words the same refusal differently. Its wording links the two alerts.
        facts = facts._replace(provider_error=blocker.cause)
    return [
        StatusAlert.new(_severity([trouble], now), Kind.ZONE_ERROR, zone.name, text, step, facts)
    ]


def _retry_step(trouble: FailureStreak, *, shows_count: bool = False) -> str:
    """Return the next step for a provider failure, whose own text usually gives the fix."""
    if trouble.next_step:
        return trouble.next_step
    count = f" (failed {trouble.failures} times)" if shows_count and trouble.failures > 1 else ""
    if trouble.is_refusal:
        return (
            "fix the cause, then run dnslbctl sync, or dnslbctl reload if you changed the "
            f"configuration{count}"
        )
    if trouble.silent_server:
        return (
            f"restore access to the DNS server at {trouble.silent_server}; dnslb keeps "
            f"retrying{count}, and dnslbctl sync retries at once"
        )
    return (
        f"dnslb keeps retrying{count}; once the cause is fixed, run dnslbctl sync to retry at once"
    )


def _facts_of(trouble: FailureStreak) -> AlertFacts:
    return AlertFacts(server=trouble.silent_server, provider_error=trouble.error)


def provider_failure_alerts(
    failing: Mapping[str, Mapping[str, FailureStreak]], now: Now
) -> list[StatusAlert]:
    """Return one summary alert for each provider that has several failing zones."""
    rows = []
    for provider, zones in failing.items():
        if len(zones) > 1:
            name, oldest = next(iter(zones.items()))
            where = f" at {provider}" if provider else ""
            text = f"{len(zones)} zones{where} cannot be read or written"
            if any(other.error != oldest.error for other in zones.values()):
                text = f"{len(zones)} zones{where} have errors; the first to fail was {name}"
            text += f": {oldest.error}"
            severity, facts = _severity([oldest], now), _facts_of(oldest)
            rows.append(
                StatusAlert.new(
                    severity,
                    Kind.ZONE_ERRORS,
                    provider_alert_subject(provider),
                    text,
                    _retry_step(oldest),
                    facts,
                )
            )
    return rows


def escalates_in_s(zone: ZoneState, now: Now) -> float:
    """Return the seconds until a failing zone's alert becomes critical.

    The result is 0 or negative if the alert is already critical, or if the zone is not failing.
    """
    trouble = zone.current_failure
    return 0.0 if trouble is None else trouble.since_wall + _ZONE_CRITICAL_AFTER_S - now.wall


def propagation_alerts(
    zone: ZoneState, provider: str, *, outdated_only: bool = False
) -> list[StatusAlert]:
    """Return alerts for a zone's overdue name servers, and for a zone that cannot be verified.

    ``outdated_only`` leaves out the servers that do not respond, or need no action.
    """
    rows = [
        StatusAlert.new(
            "warning" if lag.is_fault else "info",
            Kind.NOT_PUBLISHED,
            f"{zone.name} at {lag.server}",
            explanations.describe_lag(zone.name, lag),
            explanations.lag_next_step(lag, provider),
            # The zone's own error reports a rejected key too.
            AlertFacts(causes=((Kind.ZONE_ERROR, zone.name),))
            if lag.rcode == explanations.RCODE_KEY_REFUSED
            else NO_FACTS,
        )
        for lag in zone.lagging
        if lag.overdue and not (outdated_only and (lag.silent or not lag.is_fault))
    ]
    if zone.unverified is not None:
        text = (
            f"cannot verify that changes to zone {zone.name} reach the name servers: "
            f"{zone.unverified}"
        )
        step = (
            "list the name servers to query in verify-servers, or set it to off to disable "
            "verification"
        )
        rows.append(StatusAlert.new("info", Kind.NOT_VERIFIED, zone.name, text, step))
    return rows


def missing_zone_alert(name: str, provider: ProviderSettings) -> StatusAlert:
    """Return the alert for a name whose zone does not exist at the provider."""
    asked = f"provider {provider.name}" if provider.name else "the provider"
    return StatusAlert.new(
        "critical",
        Kind.NO_ZONE,
        name,
        f"{name} is not published: {asked} has no zone for it",
        explanations.missing_zone_next_step(name, provider.kind),
    )


def zone_lookup_alerts(
    troubles: Mapping[str, FailureStreak], settings: Settings, now: Now
) -> list[StatusAlert]:
    """Return alerts for names whose zone lookup failed, one per error and provider."""
    alike: dict[tuple[str, str], list[str]] = {}
    for name, trouble in troubles.items():
        alike.setdefault((trouble.error, settings.provider_of(name).name), []).append(name)
    rows = []
    for (error, provider), names in alike.items():
        severity = _severity((troubles[name] for name in names), now)
        where = f" at {provider}" if provider else ""
        text = (
            f"cannot update {explanations.join_limited(names, 3)}, because the zone "
            f"lookup{where} failed: {error}"
        )
        step, facts = _retry_step(troubles[names[0]]), _facts_of(troubles[names[0]])
        rows.append(StatusAlert.new(severity, Kind.ZONE_UNKNOWN, names[0], text, step, facts))
    return rows


def _severity(troubles: Iterable[FailureStreak], now: Now) -> Severity:
    """Return the severity of provider failures: critical if they persist or one is a refusal."""
    is_critical = any(
        one.is_refusal or now.wall - one.since_wall >= _ZONE_CRITICAL_AFTER_S for one in troubles
    )
    return "critical" if is_critical else "warning"


def released_name_alerts(
    names: Iterable[str], operator: OperatorState, zones: ZoneRegistry
) -> list[StatusAlert]:
    """Return an alert for each name that has records of ours but is no longer configured."""
    rows = []
    for name in names:
        # Another instance with the same owner id may manage this name, because the ownership marker
        # lists its names too. The advice therefore warns against deleting records that are still in
        # use.
        text = (
            f"{name} is not in the configuration, but dnslb still owns its records; they stay in "
            "DNS without failover"
        )
        step = (
            "if that is a mistake, restore the name and run dnslbctl reload; otherwise run "
            f"dnslbctl release {name} to give up ownership and keep the records; if no other "
            "dnslb manages them, you can add --delete to remove them"
        )
        if zones.published(name) == ():
            text = (
                f"{name} is not in the configuration, but dnslb still owns the name; it has no "
                "addresses in DNS"
            )
            step = f"to give up ownership and clear this alert, run dnslbctl release {name}"
        if (order := operator.deletions.get(name)) is not None:
            text = (
                f"{order.by} requested deletion of the records of {name}, but they have not "
                "been deleted yet"
            )
            step = (
                "to cancel the deletion (for example, if the zone no longer exists), run dnslbctl "
                f"release {name}"
            )
        rows.append(StatusAlert.new("warning", Kind.RELEASED, name, text, step))
    return rows


def reverted_drift_alerts(
    restored: Iterable[ChangeView], held: Mapping[str, HeldChange], settings: Settings, now: Now
) -> list[StatusAlert]:
    """Return an alert for each RRset where dnslb reverted an external change recently.

    The alert stays for `_REVERT_ALERT_S`, so that operators who were not watching still see it.
    ``held`` has the held changes by id.
    """
    rows: dict[str, StatusAlert] = {}
    for change in restored:
        assert change.applied_wall is not None
        if (
            now.wall - change.applied_wall < _REVERT_ALERT_S
            and (key := str(change.key)) not in rows
        ):
            edit = explanations.describe_external_edit(change.before, change.after, is_past=True)
            at = explanations.format_time(change.applied_wall)
            text = f"{key} was changed outside dnslb{edit}; dnslb restored it at {at}"
            if left := _foreign_addresses_left(change, held.values(), settings):
                text = (
                    f"{key} was changed outside dnslb{edit}; dnslb partly restored it at {at}, but "
                    f"does not remove {explanations.join_limited(left)} without approval"
                )
            step = "find out what changed it; make permanent changes in dnslb's configuration"
            rows[key] = StatusAlert.new("info", DRIFT_RESTORED, key, text, step)
    return list(rows.values())


def _foreign_addresses_left(
    change: ChangeView, held: Iterable[HeldChange], settings: Settings
) -> list[str]:
    """Return the externally added addresses that a restore kept because their removal is held."""
    lb = settings.by_name.get(change.key.name)
    configured = {one.address for one in lb.endpoints} if lb is not None else set()
    if not (kept := set(change.before).intersection(change.after) - configured):
        return []
    return sorted({a for one in held if one.change.key == change.key for a in one.addresses & kept})


def override_and_pause_alerts(
    operator: OperatorState, settings: Settings, now: Now
) -> list[StatusAlert]:
    """Return alerts for all pauses, and for overrides that expire soon or may be forgotten."""
    rows = []
    for pause in operator.pauses.values():
        where = pause.scope or "everything"
        scope = f" for {pause.scope}" if pause.scope else ""
        text = f"DNS updates{scope} are {explanations.describe_pause(pause)}"
        endless = pause.expires_wall is None and now.wall >= _warning_time_wall(pause)
        severity: Severity = "warning" if endless else "info"
        step = f"dnslbctl resume{' ' + pause.scope if pause.scope else ''}"
        rows.append(StatusAlert.new(severity, Kind.PAUSED, where, text, step))
    for override in operator.overrides.values():
        warning_wall = _warning_time_wall(override)
        # A short override gets no warning, not even between its expiry and its removal.
        if now.wall < warning_wall or warning_wall == override.expires_wall:
            continue
        where = f" in {override.lb}" if override.lb else ""
        shown = settings.display_name(override.lb, override.endpoint)
        text = f"{shown}{where} is {explanations.describe_override(override)}"
        facts = AlertFacts(name=settings.unambiguous_name(override.lb) if override.lb else "")
        only = f" --lb {facts.name}" if facts.name else ""
        subject = shlex.quote(override.endpoint)
        if override.expires_wall is None:
            kind, text = Kind(f"endless-{override.kind}"), f"{text}; this override has no expiry"
            step = f"dnslbctl{only} clear {subject}"
        else:
            kind, text = Kind(f"ending-{override.kind}"), f"{text}; this override expires soon"
            step = (
                f"to extend the override, run dnslbctl{only} {override.kind} {subject} "
                "--reason TEXT --for 1h"
            )
        rows.append(StatusAlert.new("warning", kind, override.endpoint, text, step, facts))
    return rows


def _warning_time_wall(order: Override | Pause) -> float:
    """Return the wall-clock time at which an override or pause starts to raise a warning.

    That is shortly before it expires or, if it has no expiry, once it has been active for so long
    that it may have been forgotten.
    """
    if order.expires_wall is not None:
        length_s = order.expires_wall - order.created_wall
        notice_s = min(_EXPIRY_WARNING_S_MAX, _EXPIRY_WARNING_SHARE * length_s)
        return order.expires_wall - (notice_s if notice_s >= _EXPIRY_WARNING_S_MIN else 0.0)
    is_drain = isinstance(order, Override) and order.kind == "drain"
    return order.created_wall + (_NO_EXPIRY_DRAIN_WARNING_S if is_drain else _NO_EXPIRY_WARNING_S)


def next_override_warning_s(operator: OperatorState, now: Now) -> float | None:
    """Return the seconds until the next override or pause becomes a warning, or None."""
    orders: list[Override | Pause] = [*operator.overrides.values(), *operator.pauses.values()]
    waits = [_warning_time_wall(order) - now.wall for order in orders]
    return min((wait for wait in waits if wait > 0), default=None)


def read_only_alerts(settings: Settings) -> list[StatusAlert]:
    """Return an alert if the settings prevent all writes: a dry run, or no provider."""
    if not settings.providers and settings.loadbalancers:
        text = "no DNS provider is configured, so health is checked but DNS is not updated"
        return [StatusAlert.new("info", NO_PROVIDER, "dnslb", text, "configure a DNS provider")]
    if settings.providers and settings.dry_run:
        text = "dry run: changes are shown but not written to DNS"
        step = "restart without --dry-run to write to DNS"
        return [StatusAlert.new("info", Kind.DRY_RUN, "dnslb", text, step)]
    return []


def fenced_out_alert(why: str) -> StatusAlert:
    """Return the alert for an instance that stopped writing because it was fenced out."""
    return StatusAlert.new(
        "critical",
        Kind.RESIGNED,
        "dnslb",
        f"this instance was fenced out and has stopped writing to DNS: {why}",
        "stop either this instance or the other writer. If the other writer is permanently "
        "gone, run dnslb fence reset ZONE --config FILE, then restart this instance",
    )


def state_store_alert(sentence: str) -> StatusAlert:
    """Return the alert for a state store that cannot be written."""
    return StatusAlert.new(
        "critical",
        Kind.STATE_STORE,
        "state",
        f"cannot save state, so DNS updates are blocked: {sentence}",
        explanations.STORE_NEXT_STEP,
    )


# ------------------------------------------------------ why a plan leaves a name or a zone alone


def drift_alert(key: RRsetKey, there: Sequence[str], wanted: Sequence[str]) -> StatusAlert:
    """Return the alert for an external change that is left in place (``drift = report``)."""
    return StatusAlert.new(
        "warning",
        Kind.DRIFT,
        str(key),
        f"{key} was changed outside dnslb{explanations.describe_external_edit(there, wanted)}. "
        f"It should be {explanations.join_limited(wanted)}, but dnslb does not restore it "
        "(drift = report)",
        "fix the record manually, or set drift = restore so that dnslb reverts such changes",
    )


def competing_writer_alert(key: RRsetKey, pause: Pause | None, *, dry_run: bool) -> StatusAlert:
    """Return the alert for an RRset that another writer keeps changing."""
    how, then = (
        (
            "restores it each time, but waits up to 5 minutes between attempts, which can delay "
            "failover"
        ),
        "run dnslbctl sync",
    )
    if dry_run:
        how, then = "does not restore it in a dry run", "restart without --dry-run"
    elif pause is not None:
        how, then = (
            f"does not restore it while updates are {explanations.describe_pause(pause)}",
            f"run dnslbctl resume {pause.scope}".strip(),
        )
    return StatusAlert.new(
        "warning",
        Kind.RIVAL_WRITER,
        str(key),
        f"another writer keeps changing {key}; dnslb {how}",
        f"find and stop the other writer, then {then}; if both must keep running, remove the "
        "name from the configuration of one of them",
    )


def would_empty_alert(key: RRsetKey) -> StatusAlert:
    """Return the alert for a change that is skipped because it would leave no address."""
    return StatusAlert.new(
        "warning",
        Kind.WOULD_EMPTY,
        str(key),
        f"dnslb did not update {key}, because that would leave the name without any address",
        f"dnslbctl why {key.name}",
    )


def unsafe_plan_alert(zone: str, why: PlanRefused) -> StatusAlert:
    """Return the alert for a plan that failed its final safety check, which indicates a bug."""
    return StatusAlert.new(
        "warning",
        Kind.PLAN_REFUSED,
        zone,
        f"the DNS update was not sent because it failed an internal safety check: {why}",
        "run dnslbctl reload to retry, and report this as a bug in dnslb",
    )


def not_deleted_alert(key: RRsetKey, existing: RRset) -> StatusAlert:
    """Return the alert for a released RRset that is not deleted because it was changed."""
    return StatusAlert.new(
        "warning",
        Kind.DRIFT,
        str(key),
        f"{key} was not deleted despite your request, because it was changed outside dnslb and "
        f"now contains {explanations.join_limited(existing.values)}",
        f"delete it manually, or run dnslbctl release {key.name} to keep it",
    )
