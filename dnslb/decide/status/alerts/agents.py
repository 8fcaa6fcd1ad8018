"""Builds the alerts about agents: no quorum, not reporting, suspect, or late at startup."""

from collections import Counter
from collections.abc import Collection, Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.decide.health.votes import SKEW_S_MAX
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import AgentView, Severity, StatusAlert
from dnslb.model.votes.health import UNKNOWN, UP


def agent_alerts(
    agents: tuple[AgentView, ...], settings: Settings, is_started: bool, restarting: Collection[str]
) -> list[StatusAlert]:
    """Return the alerts about agents: no quorum, not reporting, or suspect.

    ``is_started`` is true once the agents have had time for their first report. ``restarting``
    names the agents that stopped reporting so recently that they may be restarting.
    """
    alerts = []
    up_count = sum(agent.fresh for agent in agents)
    if is_started and agents and up_count < settings.quorum:
        severity: Severity = "critical" if up_count + len(restarting) < settings.quorum else "info"
        problem, advice = _describe_no_quorum(agents, up_count, settings)
        text = f"{problem} health is unknown and failover is not possible"
        alerts.append(StatusAlert.new(severity, Kind.NO_QUORUM_OF_AGENTS, "agents", text, advice))
    for agent in agents:
        severity = "warning"
        kind = Kind.AGENT_SUSPECT
        text = agent.sentence
        advice = _agent_next_step(agent, is_anchor_reachable=up_count > 0)
        advice += _ping_advice(settings) if _reaches_no_anchor(agent) else ""
        if is_started and not agent.fresh:
            severity = "info" if agent.name in restarting else "warning"
            kind = Kind.AGENT_SILENT
            text = f"agent {agent.sentence}"
        elif not agent.is_suspect:
            if not (is_started and _has_no_vote(agent, settings)):
                continue
            text, advice = _describe_no_vote(agent)
        alerts.append(StatusAlert.new(severity, kind, agent.name, text, advice))
    return alerts


def _describe_no_quorum(
    agents: Sequence[AgentView], fresh_count: int, settings: Settings
) -> tuple[str, str]:
    """Return why too few agents can vote, as the start of a sentence, and the next step."""
    if name := settings.unlisted:
        problem = (
            f"no agent can vote: the `agents` setting does not list this instance ({name}), and no "
            "other agent can report to it. As a result,"
        )
        return problem, (
            "remove `agents` from the configuration so that this instance votes alone, or set "
            "healthd-listen to accept reports from other agents"
        )
    if fresh_count + sum(map(_reaches_no_anchor, agents)) >= settings.quorum:
        state = "reach an anchor"
        problem = "cannot reach any anchor"
        hint = "check that the anchors are up, and check the agents' network"
        hint += _ping_advice(settings)
    else:
        state = "reporting"
        problem = "is not reporting"
        stale_names = join_limited([agent.name for agent in agents if not agent.fresh], 3)
        log_advice = "if they are running, check their logs and network"
        hint = f"start the missing agents ({stale_names}); {log_advice}"
        if len(agents) == 1:
            hint = _agent_next_step(agents[0], is_anchor_reachable=False)
    if len(agents) > 1:
        return f"{fresh_count} of {len(agents)} agents {state} (quorum {settings.quorum}), so", hint
    problem = "has a skewed clock" if _is_skewed(agents[0]) else problem
    return f"the only agent, {agents[0].name}, {problem}, so", hint


def _reaches_no_anchor(agent: AgentView) -> bool:
    return agent.is_disregarded and not _is_skewed(agent)


def _ping_advice(settings: Settings) -> str:
    has_ping = any(anchor.protocol == "ping" for anchor in settings.anchors)
    return "; for ping:// anchors, also check net.ipv4.ping_group_range" if has_ping else ""


def startup_gate_alerts(
    msg: str, agents: Sequence[AgentView], settings: Settings
) -> list[StatusAlert]:
    """Return the alert for writes that are still blocked at startup although enough agents report.

    This happens when the agents have not finished their first round of health checks.
    """
    fresh_agents = [agent for agent in agents if agent.fresh]
    if len(fresh_agents) < settings.quorum:
        return []  # Too few agents are reporting, and `agent_alerts` already has an alert for that.
    laggards = [a.name for a in fresh_agents if a.report and not a.report.has_finished_round]
    names = join_limited(laggards, 3) if laggards else "the agents"
    hint = (
        f"the first round of health checks has not finished; check the log and CPU load of {names}"
    )
    text = f"failover is blocked: {msg}"
    return [StatusAlert.new("critical", Kind.GATE_CLOSED, "agents", text, hint)]


def _is_skewed(agent: AgentView) -> bool:
    return abs(agent.skew_s or 0.0) > SKEW_S_MAX


def _agent_next_step(agent: AgentView, *, is_anchor_reachable: bool) -> str:
    """Return the advice for an alert about an agent whose network seems broken or whose votes are
    ignored.
    """
    # A report that arrives through etcd gets its timestamp from the Go healthd process, so
    # healthd's clock may be the wrong one.
    via_etcd = agent.report is not None and agent.report.via == "etcd"
    if _is_skewed(agent):
        clocks_text = f"the clock of agent {agent.name}{' and of its healthd' * via_etcd}"
        return f"synchronize {clocks_text} and this host's clock with NTP"
    if agent.is_suspect:
        return (
            f"from the host of agent {agent.name}, try to connect to an endpoint that the "
            "other agents report up"
        )
    if agent.is_disregarded:
        hint = f"check the network on the host of agent {agent.name}"
        return hint if is_anchor_reachable else f"check that the anchors are up; if so, {hint}"
    hint = f"check the process, log, network, certificate and clock of agent {agent.name}"
    relay_hint = "; also check the clock of the healthd that relays its reports" if via_etcd else ""
    return hint + relay_hint


def _has_no_vote(agent: AgentView, settings: Settings) -> bool:
    """Return whether the agent finished a round of checks, but every vote is unknown.

    Anchors are ignored, because the agent may reach them by a different route.
    """
    if agent.report is None or not agent.report.complete or UNKNOWN not in agent.votes:
        return False
    monitors = settings.monitors.monitors
    anchors = settings.anchors
    votes = (
        vote
        for vote, monitor in zip(agent.votes, monitors, strict=False)
        if monitor.protocol != "none" and monitor not in anchors
    )
    return next(votes, UP) == UNKNOWN and not any(votes)


def _describe_no_vote(agent: AgentView) -> tuple[str, str]:
    """Describe an agent without votes, with its most frequent reason; add the next step."""
    text = f"all health checks of agent {agent.name} are inconclusive"
    report = agent.report
    reasons = report.reasons.items() if report is not None else ()
    reason_counts = Counter(cause for i, cause in reasons if report and report.votes[i] == UNKNOWN)
    for top_reason, _ in reason_counts.most_common(1):
        if top_reason.kind == "unsupported":
            text = (
                f"agent {agent.name} has no vote, because the Go healthagent cannot run its checks"
            )
            return text, "replace it with dnslb agent, which takes the same flags"
        if reason := top_reason.detail if top_reason.kind == "not-checked" else str(top_reason):
            next_step = f"fix the reported problem on the host of agent {agent.name}"
            return f"{text}: {reason}", next_step
    return text, f"check the network on the host of agent {agent.name}"
