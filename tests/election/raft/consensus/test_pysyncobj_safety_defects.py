"""Regression tests for defects 1 to 9 of pysyncobj 0.3.17, as numbered in `decisions.md`.

They concern the safety of the log and of elections. Each test reproduces the original failure, and
its docstring gives the defect's number. The store's tests cover 4 and 5 on real files.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.lease import LAN, WAN, promise_s
from dnslb.election.raft.consensus.log import ConfigurationChange, RaftEntry, configuration_command
from dnslb.election.raft.consensus.messages import (
    InstallSnapshot,
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    StaleTermMessage,
)
from dnslb.errors import CommandRefused, StoreError
from tests.election.raft.member_harness import Stage, configuration, entry, filled, member

# ------------------------------------------------------------------------------------------- 1


def test_only_one_membership_change_can_be_in_progress() -> None:
    """Defect 1 of pysyncobj."""
    stage = Stage("abc")
    stage.lead("b")
    change = stage.member.propose_configuration
    with pytest.raises(CommandRefused, match="cannot change the membership yet"):
        change(configuration("abc", "d"), stage.now)
    stage.answer("b")
    stage.took(change(configuration("abc", "d"), stage.now)[1])
    with pytest.raises(CommandRefused, match="not committed yet"):
        change(configuration("abc", "de"), stage.now)
    stage.answer("b")
    stage.took(change(configuration("abcd"), stage.now)[1])


def test_membership_change_may_differ_by_only_one_voter() -> None:
    """Defect 1 of pysyncobj."""
    stage = Stage("abc")
    stage.lead("b")
    stage.answer("b")
    with pytest.raises(CommandRefused, match="Only one voter can be added or removed at a time"):
        stage.member.propose_configuration(
            configuration("ab", "").with_member(member("d")), stage.now
        )
    assert stage.member.configuration == configuration("abc")


# ------------------------------------------------------------------------------------------- 2


def test_resent_shorter_append_does_not_truncate_the_log() -> None:
    """Defect 2 of pysyncobj."""
    stage = Stage("abcde")
    filled(stage, 20)
    again = stage.call("b", 1, 2, 0, *(entry(i, 1) for i in range(3, 6)), commit=20)
    assert stage.member.journal.last == 20
    assert again is not None
    assert again.next_index == 6
    assert stage.member.commit == 5


def test_only_conflicting_entries_are_truncated() -> None:
    """Defect 2 of pysyncobj."""
    stage = Stage("abcde")
    filled(stage, 8)
    stage.connect("c")
    stage.call("c", 2, 4, 1, entry(5, 1), entry(6, 2), entry(7, 2))
    assert stage.log == [(1, 0), (2, 0), (3, 1), (4, 1), (5, 1), (6, 2), (7, 2)]


# ------------------------------------------------------------------------------------------- 3


def test_noncontiguous_entries_are_ignored() -> None:
    """Defect 2 of pysyncobj."""
    stage = Stage("abc")
    filled(stage, 4)
    assert stage.call("b", 1, 4, 1, entry(5, 1), entry(7, 1)) is None
    assert stage.call("b", 1, 4, 1, entry(6, 1)) is None
    assert stage.log[-1] == (4, 1)
    assert filled(stage, 6).next_index == 7


def test_reply_from_an_older_term_does_not_advance_the_commit_index() -> None:
    """Defect 3 of pysyncobj."""
    stage = Stage("abc")
    term = stage.lead("b")
    stage.propose(b"x")
    last, before = stage.member.journal.last, stage.member.commit
    stage.answer("b", term=term - 1)
    assert stage.member.commit == before
    stage.answer("b", term=term)
    assert stage.member.commit == last


def test_leader_steps_down_on_a_reply_from_a_newer_term() -> None:
    """Defect 3 of pysyncobj."""
    stage = Stage("abc")
    term = stage.lead("b")
    stage.answer("b", term=term + 3)
    assert stage.member.role == "follower"
    assert stage.member.term == term + 3


# --------------------------------------------------------------------------------------- 4, 5


def test_snapshot_and_log_compaction_are_written_in_one_batch() -> None:
    """Defect 4 of pysyncobj."""
    stage = Stage("a", settings=RaftSettings(LAN, compact_every=10**6, keep=2))
    stage.wait(1)
    for i in range(9):
        stage.propose(b"%d" % i)
    stage.took(stage.member.snapshot(stage.now))
    batch = stage.store.batches[-1]
    assert batch.snapshot is not None
    assert batch.first == batch.snapshot.index - 2
    stage.restart()
    assert stage.machine.lines == [b"%d" % i for i in range(9)]
    assert stage.member.applied == batch.snapshot.index


def ask_for_a_vote(stage: Stage) -> None:
    stage.receive("b", RequestVote(5, 9, 4))


def send_an_entry(stage: Stage) -> None:
    stage.call("b", 1, 2, 0, entry(3, 1))


def propose_alone(stage: Stage) -> None:
    stage.propose(b"x")


@pytest.mark.parametrize(
    ("voters", "act"), [("abc", ask_for_a_vote), ("abc", send_an_entry), ("a", propose_alone)]
)
def test_no_message_or_outcome_is_emitted_before_it_is_durable(
    voters: str, act: Callable[[Stage], None]
) -> None:
    """Defect 5: if the disk accepts no writes, no vote, acknowledgement or outcome is sent."""
    stage = Stage(voters)
    stage.wait(0 if len(voters) > 1 else 1)
    stage.connect("b")
    sent, finished = len(stage.sent), len(stage.finished)
    stage.store.full = True
    with pytest.raises(StoreError):
        act(stage)
    assert (len(stage.sent), len(stage.finished)) == (sent, finished)
    stage.store.full = False
    with pytest.raises(StoreError, match="stopped"):
        stage.wait(1)


def test_term_and_vote_outlive_a_crash() -> None:
    """Defect 5 of pysyncobj."""
    stage = Stage("abc")
    stage.receive("b", RequestVote(7, 9, 5))
    assert [vote.term for vote in stage.said(RequestVoteReply, "b")] == [7]
    stage.restart()
    assert stage.member.term == 7
    stage.receive("c", RequestVote(7, 9, 5))
    assert stage.said(RequestVoteReply, "c") == []


def test_longest_acknowledged_lease_duration_survives_a_crash() -> None:
    """Defect 5 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b")
    stage.call("b", 1, 2, 0, lease_s=5.0)
    stage.restart()
    stage.receive("c", RequestVote(2, 9, 5))
    assert stage.said(RequestVoteReply, "c")[-1].left_s == pytest.approx(5.5)


def test_leader_remembers_its_lease_duration_after_restarting_with_a_shorter_one() -> None:
    """Defect 5 of pysyncobj."""
    stage = Stage("abc", settings=RaftSettings(WAN))
    stage.lead("b")
    stage.settings = RaftSettings(LAN)
    stage.restart()
    stage.receive("c", RequestVote(9, 99, 9))
    assert stage.said(RequestVoteReply, "c")[-1].left_s == pytest.approx(promise_s(WAN.lease_s))


# ------------------------------------------------------------------------------------------- 6


def test_entries_not_matched_against_the_leader_are_not_committed() -> None:
    """Defect 6 of pysyncobj."""
    stage = Stage("abcde")
    filled(stage, 6)
    stage.connect("c")
    stage.call("c", 3, 2, 0, commit=120)
    assert stage.member.commit == 2
    piece = InstallSnapshot(3, 2, 0.4, 2, 50, 2, configuration("abcde"), 2, 99, 0, 0, b"begin")
    stage.receive("c", piece)
    assert stage.member.commit == 2
    assert stage.machine.lines == []


# ------------------------------------------------------------------------------------------- 7


def test_restart_uses_the_latest_membership_even_if_uncommitted() -> None:
    """Defect 7 of pysyncobj."""
    stage = Stage("a")
    stage.wait(1)
    ticket = 0
    for nonvoters, voters in (("b", "a"), ("", "ab"), ("c", "ab")):
        ticket, effects = stage.member.propose_configuration(
            configuration(voters, nonvoters), stage.now
        )
        stage.took(effects)
        if voters == "ab" and not nonvoters:
            stage.connect("b")
            stage.wait(0.2)
            stage.answer("b")
    assert ticket
    stage.restart()
    assert stage.member.configuration == configuration("ab", "c")
    stage.wait(30)
    assert stage.member.role == "follower"
    assert stage.member.term == 1


def test_truncated_membership_change_is_reverted() -> None:
    """Defect 7 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b", "c")
    change = ConfigurationChange(configuration("abc"), configuration("abcd"))
    stage.call("b", 1, 2, 0, RaftEntry(configuration_command(change), 3, 1))
    assert stage.member.configuration == configuration("abcd")
    stage.call("c", 2, 2, 0, entry(3, 2))
    assert stage.member.configuration == configuration("abc")


# ------------------------------------------------------------------------------------------- 8


def test_duplicate_votes_and_votes_of_nonvoters_do_not_count() -> None:
    """Defect 8 of pysyncobj."""
    stage = Stage("abcde", nonvoters="f")
    stage.connect(*"bcdef")
    stage.wait(10)
    for voter in "bc":
        stage.receive(voter, PreVoteReply(1, 0, granted=True))
    for voter in "bbbfx":
        stage.receive(voter, RequestVoteReply(1, 0.0))
    assert stage.role() == "candidate"
    stage.receive("c", RequestVoteReply(1, 0.0))
    assert stage.role() == "leader"


def test_a_vote_of_another_term_does_not_count() -> None:
    """Defect 8 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b")
    stage.wait(10)
    stage.receive("b", PreVoteReply(1, 0, granted=True))
    stage.receive("b", RequestVoteReply(2, 0.0))
    stage.receive("b", RequestVoteReply(0, 0.0))
    assert stage.member.role == "candidate"


# ------------------------------------------------------------------------------------------- 9


def test_term_does_not_increase_without_granted_pre_votes() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b", "c")
    for _ in range(20):
        stage.wait(2)
    assert stage.member.term == 0
    assert len(stage.said(PreVote, "b")) == 20
    assert stage.said(RequestVote) == []


def test_pre_vote_for_another_term_does_not_count() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b")
    stage.wait(10)
    stage.receive("b", PreVoteReply(2, 0, granted=True))
    stage.receive("x", PreVoteReply(1, 0, granted=True))
    stage.receive("b", PreVoteReply(1, 0, granted=False))
    assert stage.said(RequestVote) == []


def test_pre_vote_is_denied_while_the_leader_is_active() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b", "c")
    stage.call("b", 1, 2, 0)
    stage.receive("c", PreVote(2, 9, 1))
    assert stage.said(PreVoteReply, "c")[-1] == PreVoteReply(2, 1, granted=False)
    stage.mono += 0.3
    stage.receive("c", PreVote(2, 9, 1))
    assert stage.said(PreVoteReply, "c")[-1] == PreVoteReply(2, 1, granted=True)
    stage.receive("c", PreVote(2, 1, 0))
    assert not stage.said(PreVoteReply, "c")[-1].granted
    stage.receive("c", PreVote(1, 9, 9))
    assert not stage.said(PreVoteReply, "c")[-1].granted


def test_leader_denies_pre_votes() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abc")
    term = stage.lead("b")
    stage.mono += 0.3
    stage.receive("c", PreVote(term + 1, 99, term))
    assert stage.said(PreVoteReply, "c") == [PreVoteReply(term + 1, term, granted=False)]


def test_pre_votes_are_discarded_when_the_term_changes() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abcde")
    stage.connect("b", "c")
    stage.wait(10)
    stage.receive("b", PreVoteReply(1, 0, granted=True))
    stage.receive("d", StaleTermMessage(4))
    stage.receive("c", PreVoteReply(1, 0, granted=True))
    stage.wait(10)
    assert stage.said(RequestVote) == []
    assert stage.said(PreVote, "b")[-1].term == 5


def test_stale_leader_gets_a_stale_term_reply_and_steps_down() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abc")
    stage.connect("b", "c")
    stage.call("b", 5, 2, 0)
    stage.call("c", 4, 2, 0)
    assert stage.said(StaleTermMessage, "c") == [StaleTermMessage(5)]
    leader = Stage("abc")
    term = leader.lead("b")
    leader.receive("c", StaleTermMessage(term + 4))
    assert (leader.member.role, leader.member.term) == ("follower", term + 4)


def test_leader_without_replies_from_a_majority_steps_down_soon() -> None:
    """Defect 9 of pysyncobj."""
    stage = Stage("abc")
    stage.lead("b")
    stage.answer("b")
    stage.wait(LAN.election_s_max + 0.05)
    assert stage.member.role == "follower"
