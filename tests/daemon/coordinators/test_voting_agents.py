"""Which Raft voters count as agents at once, and which only after a full round of checks."""

from __future__ import annotations

from dataclasses import replace

from dnslb.daemon.coordinators.raft import VotingAgents
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.votes.health import Report

REPORT = Report("b", MonitorList(), b"", 0.0, 0.0)


def names(voting: VotingAgents) -> str:
    return "".join(voting.agents)


def test_new_voter_counts_as_agent_after_complete_report() -> None:
    voting = VotingAgents("a", ("a",))
    voting.set_voters(("a", "b"))
    assert names(voting) == "a"
    assert not voting.add_report(replace(REPORT, complete=False))
    assert not voting.add_report(replace(REPORT, agent="c"))
    assert voting.add_report(REPORT)
    assert names(voting) == "ab"
    assert not voting.add_report(REPORT), "nothing new"
    voting.set_voters(("a", "b", "c"))
    voting.set_voters(("a", "c"))
    voting.set_voters(("a", "c", "d"))
    voting.set_voters(("a", "c"))
    assert not voting.add_report(replace(REPORT, agent="d")), "it left before it counted"
    assert names(voting) == "a"
    assert not voting.add_report(REPORT), "it is no voter any more"
    assert voting.add_report(replace(REPORT, agent="c"))
    voting.set_voters(("a",))
    voting.set_voters(("a", "c"))
    assert names(voting) == "a", "it came anew"


def test_initial_voters_all_count_as_agents_immediately() -> None:
    assert names(VotingAgents("a", ("a", "b", "c"))) == "abc"
    waiting = VotingAgents("c", ())
    waiting.set_voters(("a", "b"))
    assert names(waiting) == "ab"
    waiting.set_voters(("a", "b", "c"))
    assert names(waiting) == "abc", "it knows what it sees itself"
