"""Which Raft voters count as agents at once, and which only after a full round of checks."""

from dataclasses import replace

from dnslb.daemon.coordinators.raft import VotingAgentTracker
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.votes.health import Report

REPORT = Report("b", MonitorList(), b"", 0.0, 0.0)


def joined_agent_names(voting_agents: VotingAgentTracker) -> str:
    return "".join(voting_agents.agents)


def test_new_voter_counts_as_agent_after_complete_report() -> None:
    voting_agents = VotingAgentTracker("a", ("a",))
    voting_agents.set_voters(("a", "b"))
    assert joined_agent_names(voting_agents) == "a"
    assert not voting_agents.add_report(replace(REPORT, complete=False))
    assert not voting_agents.add_report(replace(REPORT, agent="c"))
    assert voting_agents.add_report(REPORT)
    assert joined_agent_names(voting_agents) == "ab"
    assert not voting_agents.add_report(REPORT), "nothing new"
    voting_agents.set_voters(("a", "b", "c"))
    voting_agents.set_voters(("a", "c"))
    voting_agents.set_voters(("a", "c", "d"))
    voting_agents.set_voters(("a", "c"))
    assert not voting_agents.add_report(replace(REPORT, agent="d")), "it left before it counted"
    assert joined_agent_names(voting_agents) == "a"
    assert not voting_agents.add_report(REPORT), "it is no voter any more"
    assert voting_agents.add_report(replace(REPORT, agent="c"))
    voting_agents.set_voters(("a",))
    voting_agents.set_voters(("a", "c"))
    assert joined_agent_names(voting_agents) == "a", "it came anew"


def test_initial_voters_all_count_as_agents_immediately() -> None:
    assert joined_agent_names(VotingAgentTracker("a", ("a", "b", "c"))) == "abc"
    voting_agents = VotingAgentTracker("c", ())
    voting_agents.set_voters(("a", "b"))
    assert joined_agent_names(voting_agents) == "ab"
    voting_agents.set_voters(("a", "b", "c"))
    assert joined_agent_names(voting_agents) == "abc", "it knows what it sees itself"
