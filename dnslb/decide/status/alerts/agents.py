"""Builds the alerts about agents: no quorum, not reporting, suspect, or late at startup."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.decide.health.votes import SKEW_S_MAX
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import AgentView, Severity, StatusAlert
from dnslb.model.votes.health import UNKNOWN, UP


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
        missing = join_limited([one.name for one in agents if not one.fresh], 3)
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
        f"{join_limited(late, 3) if late else 'the agents'}"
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
