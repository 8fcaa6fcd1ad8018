"""Builds the view of each health agent, and says why an agent has no vote or is suspect."""

from collections import Counter

from dnslb.decide.health.votes import SKEW_S_MAX, AgentState, AgentTracker
from dnslb.model.views.status import AgentView
from dnslb.model.votes.health import DOWN, UP, Report


def agent_views(tracker: AgentTracker) -> tuple[AgentView, ...]:
    """Return the view of each configured agent."""
    return tuple(_agent_view(tracker, name, agent) for name, agent in tracker.by_name.items())


def _agent_view(tracker: AgentTracker, name: str, agent: AgentState) -> AgentView:
    # Anchors and fallbacks that are not also endpoints do not count as healthy endpoints.
    reference_up_flags = (agent.votes[index] == UP for index in tracker.reference_indexes)
    return AgentView(
        name=name,
        fresh=agent.is_fresh,
        is_suspect=agent.suspect and agent.is_fresh,
        seen_mono=agent.report.produced_mono if agent.report else None,
        report=agent.report,
        healthy=agent.votes.count(UP) - sum(reference_up_flags) if agent.is_fresh else 0,
        skew_s=agent.skew_s,
        sentence=describe_agent(name, agent),
        votes=tracker.votes_of(agent) if agent.is_fresh else b"",
        is_disregarded=agent.report is not None
        and (agent.is_isolated or abs(agent.skew_s or 0.0) > SKEW_S_MAX),
    )


def describe_agent(name: str, agent: AgentState) -> str:
    """Describe an agent's state, including why it has no vote or is suspect."""
    skew = agent.skew_s
    if skew is not None and abs(skew) > SKEW_S_MAX:
        direction = "behind" if skew > 0 else "ahead of"
        return f"{name} is ignored, because its clock is {abs(skew):.0f} s {direction} this host's"
    if agent.report is None:
        return f"{name} has not reported yet"
    if agent.is_isolated:
        return f"{name} cannot reach any anchor, so its results are ignored"
    if not agent.is_fresh:
        return _staleness_reason(name, agent.report, agent)
    if agent.suspect:
        problem = "reports all endpoints down while other agents do not"
        if not agent.reports_all_down:
            problem = "is the only agent that reports most endpoints down"
        return f"{name} {problem}: {_likely_cause(agent.report)}"
    return f"{name} is reporting"


def _likely_cause(report: Report) -> str:
    """Return the most common failure reason in the report of a suspect agent."""
    reasons = Counter(r for index, r in report.reasons.items() if report.votes[index] == DOWN)
    return str(max(reasons, key=reasons.__getitem__, default="")) or "its own network may be broken"


def _staleness_reason(name: str, report: Report, agent: AgentState) -> str:
    if report.sent_wall is None or agent.expires_mono > report.arrived_mono:
        return f"{name} is not reporting"
    # The agent's reports arrive but have already expired, so "not reporting" would be misleading.
    age_s = report.arrived_wall - report.sent_wall - (agent.skew_s or 0.0)
    age_text = f"dated {-age_s:.0f} s in the future"
    if age_s > 0:
        age_text = f"already {age_s:.0f} s old on arrival"
    return f"{name} is ignored, because its latest report was {age_text}"
