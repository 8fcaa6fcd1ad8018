"""Regression tests for defects 1 to 9 of pysyncobj 0.3.17.

They concern the safety of the log and of elections. Each test reproduces the original failure, and
its docstring gives the defect's number. The store's tests cover 4 and 5 on real files. The
simulator (`tests/sim`) does not detect defect 3, or a membership change before a leader's first
entry, so only unit tests do.

1. Membership can change again before the previous change is committed. Fix:
   `RaftMember.propose_configuration` (`leadership.md` 5.0).
2. A retransmitted shorter message removes acknowledged entries. Fix: the log is truncated only from
   the first conflicting entry.
3. Replies carry no term. Fix: `AppendEntriesReply` names its term, round and message, and counts
   only in that term.
4. A kill between writing the snapshot and the log loses entries. Fix: `leadership.md` 5.1
   (`sqlite_store.py`).
5. Nothing is synced to disk, and a corrupt vote is read as no vote. Fix: `leadership.md` 5.1;
   corruption prevents startup.
6. A snapshot's commit index also commits later entries that the leader does not have. Fix: only
   entries matched against the leader's are committed.
7. A restart forgets uncommitted membership changes. Fix: the latest configuration in the log
   applies.
8. Duplicate votes and non-voters' votes are counted. Fix: only voters count, once each.
9. There is no pre-vote; a deposed leader does not learn of the new term and leads for another 30 s.
   Fix: `PreVote`, `PreVoteReply`, `StaleTermMessage`; a leader without a majority steps down after
   the longest election timeout.
"""

from collections.abc import Callable

import pytest

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.lease import LAN_TIMINGS, WAN_TIMINGS, promise_duration_s
from dnslb.election.raft.consensus.log import ConfigurationChange, RaftEntry, encode_config_command
from dnslb.election.raft.consensus.messages import (
    InstallSnapshot,
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    StaleTermMessage,
)
from dnslb.errors import CommandRefused, StoreError
from tests.election.raft.member_harness import (
    MemberHarness,
    fill_log,
    make_raft_config,
    raft_entry,
    raft_server,
)

# ------------------------------------------------------------------------------------------- 1


def test_only_one_membership_change_can_be_in_progress() -> None:
    """Defect 1 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b")
    propose_configuration = harness.member.propose_configuration
    with pytest.raises(CommandRefused, match="cannot change the membership yet"):
        propose_configuration(make_raft_config("abc", "d"), harness.now)
    harness.acknowledge("b")
    harness.record_effects(propose_configuration(make_raft_config("abc", "d"), harness.now)[1])
    with pytest.raises(CommandRefused, match="not committed yet"):
        propose_configuration(make_raft_config("abc", "de"), harness.now)
    harness.acknowledge("b")
    harness.record_effects(propose_configuration(make_raft_config("abcd"), harness.now)[1])


def test_membership_change_may_differ_by_only_one_voter() -> None:
    """Defect 1 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b")
    harness.acknowledge("b")
    with pytest.raises(CommandRefused, match="Only one voter can be added or removed at a time"):
        harness.member.propose_configuration(
            make_raft_config("ab", "").with_member(raft_server("d")), harness.now
        )
    assert harness.member.configuration == make_raft_config("abc")


# ------------------------------------------------------------------------------------------- 2


def test_resent_shorter_append_does_not_truncate_the_log() -> None:
    """Defect 2 of pysyncobj."""
    harness = MemberHarness("abcde")
    fill_log(harness, 20)
    reply = harness.deliver_append(
        "b", 1, 2, 0, *(raft_entry(i, 1) for i in range(3, 6)), commit_index=20
    )
    assert harness.member.log.last == 20
    assert reply is not None
    assert reply.next_index == 6
    assert harness.member.commit == 5


def test_only_conflicting_entries_are_truncated() -> None:
    """Defect 2 of pysyncobj."""
    harness = MemberHarness("abcde")
    fill_log(harness, 8)
    harness.connect("c")
    harness.deliver_append("c", 2, 4, 1, raft_entry(5, 1), raft_entry(6, 2), raft_entry(7, 2))
    assert harness.log == [(1, 0), (2, 0), (3, 1), (4, 1), (5, 1), (6, 2), (7, 2)]


# ------------------------------------------------------------------------------------------- 3


def test_noncontiguous_entries_are_ignored() -> None:
    """Defect 2 of pysyncobj."""
    harness = MemberHarness("abc")
    fill_log(harness, 4)
    assert harness.deliver_append("b", 1, 4, 1, raft_entry(5, 1), raft_entry(7, 1)) is None
    assert harness.deliver_append("b", 1, 4, 1, raft_entry(6, 1)) is None
    assert harness.log[-1] == (4, 1)
    assert fill_log(harness, 6).next_index == 7


def test_reply_from_an_older_term_does_not_advance_the_commit_index() -> None:
    """Defect 3 of pysyncobj."""
    harness = MemberHarness("abc")
    term = harness.become_leader("b")
    harness.propose(b"x")
    last_index, commit_before = harness.member.log.last, harness.member.commit
    harness.acknowledge("b", term=term - 1)
    assert harness.member.commit == commit_before
    harness.acknowledge("b", term=term)
    assert harness.member.commit == last_index


def test_leader_steps_down_on_a_reply_from_a_newer_term() -> None:
    """Defect 3 of pysyncobj."""
    harness = MemberHarness("abc")
    term = harness.become_leader("b")
    harness.acknowledge("b", term=term + 3)
    assert harness.member.role == "follower"
    assert harness.member.term == term + 3


# --------------------------------------------------------------------------------------- 4, 5


def test_snapshot_and_log_compaction_are_written_in_one_batch() -> None:
    """Defect 4 of pysyncobj."""
    harness = MemberHarness(
        "a", settings=RaftSettings(LAN_TIMINGS, compact_after=10**6, keep_entries=2)
    )
    harness.wait(1)
    for i in range(9):
        harness.propose(b"%d" % i)
    harness.record_effects(harness.member.take_snapshot(harness.now))
    batch = harness.store.batches[-1]
    assert batch.snapshot is not None
    assert batch.first == batch.snapshot.index - 2
    harness.restart()
    assert harness.state_machine.applied_commands == [b"%d" % i for i in range(9)]
    assert harness.member.applied_index == batch.snapshot.index


def request_vote(harness: MemberHarness) -> None:
    harness.receive("b", RequestVote(5, 9, 4))


def send_an_entry(harness: MemberHarness) -> None:
    harness.deliver_append("b", 1, 2, 0, raft_entry(3, 1))


def propose_alone(harness: MemberHarness) -> None:
    harness.propose(b"x")


@pytest.mark.parametrize(
    ("voters", "action"), [("abc", request_vote), ("abc", send_an_entry), ("a", propose_alone)]
)
def test_no_message_or_outcome_is_emitted_before_it_is_durable(
    voters: str, action: Callable[[MemberHarness], None]
) -> None:
    """Defect 5: if the disk accepts no writes, no vote, acknowledgement or outcome is sent."""
    harness = MemberHarness(voters)
    harness.wait(0 if len(voters) > 1 else 1)
    harness.connect("b")
    sent_count, finished_count = len(harness.sent_messages), len(harness.proposal_results)
    harness.store.is_full = True
    with pytest.raises(StoreError):
        action(harness)
    assert (len(harness.sent_messages), len(harness.proposal_results)) == (
        sent_count,
        finished_count,
    )
    harness.store.is_full = False
    with pytest.raises(StoreError, match="stopped"):
        harness.wait(1)


def test_term_and_vote_outlive_a_crash() -> None:
    """Defect 5 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.receive("b", RequestVote(7, 9, 5))
    assert [vote.term for vote in harness.sent_of_type(RequestVoteReply, "b")] == [7]
    harness.restart()
    assert harness.member.term == 7
    harness.receive("c", RequestVote(7, 9, 5))
    assert harness.sent_of_type(RequestVoteReply, "c") == []


def test_longest_acknowledged_lease_duration_survives_a_crash() -> None:
    """Defect 5 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    harness.deliver_append("b", 1, 2, 0, lease_s=5.0)
    harness.restart()
    harness.receive("c", RequestVote(2, 9, 5))
    assert harness.sent_of_type(RequestVoteReply, "c")[-1].left_s == pytest.approx(5.5)


def test_leader_remembers_its_lease_duration_after_restarting_with_a_shorter_one() -> None:
    """Defect 5 of pysyncobj."""
    harness = MemberHarness("abc", settings=RaftSettings(WAN_TIMINGS))
    harness.become_leader("b")
    harness.settings = RaftSettings(LAN_TIMINGS)
    harness.restart()
    harness.receive("c", RequestVote(9, 99, 9))
    assert harness.sent_of_type(RequestVoteReply, "c")[-1].left_s == pytest.approx(
        promise_duration_s(WAN_TIMINGS.lease_s)
    )


# ------------------------------------------------------------------------------------------- 6


def test_entries_not_matched_against_the_leader_are_not_committed() -> None:
    """Defect 6 of pysyncobj."""
    harness = MemberHarness("abcde")
    fill_log(harness, 6)
    harness.connect("c")
    harness.deliver_append("c", 3, 2, 0, commit_index=120)
    assert harness.member.commit == 2
    chunk = InstallSnapshot(3, 2, 0.4, 2, 50, 2, make_raft_config("abcde"), 2, 99, 0, 0, b"begin")
    harness.receive("c", chunk)
    assert harness.member.commit == 2
    assert harness.state_machine.applied_commands == []


# ------------------------------------------------------------------------------------------- 7


def test_restart_uses_the_latest_membership_even_if_uncommitted() -> None:
    """Defect 7 of pysyncobj."""
    harness = MemberHarness("a")
    harness.wait(1)
    ticket = 0
    for nonvoters, voters in (("b", "a"), ("", "ab"), ("c", "ab")):
        ticket, effects = harness.member.propose_configuration(
            make_raft_config(voters, nonvoters), harness.now
        )
        harness.record_effects(effects)
        if voters == "ab" and not nonvoters:
            harness.connect("b")
            harness.wait(0.2)
            harness.acknowledge("b")
    assert ticket
    harness.restart()
    assert harness.member.configuration == make_raft_config("ab", "c")
    harness.wait(30)
    assert harness.member.role == "follower"
    assert harness.member.term == 1


def test_truncated_membership_change_is_reverted() -> None:
    """Defect 7 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    change = ConfigurationChange(make_raft_config("abc"), make_raft_config("abcd"))
    harness.deliver_append("b", 1, 2, 0, RaftEntry(encode_config_command(change), 3, 1))
    assert harness.member.configuration == make_raft_config("abcd")
    harness.deliver_append("c", 2, 2, 0, raft_entry(3, 2))
    assert harness.member.configuration == make_raft_config("abc")


# ------------------------------------------------------------------------------------------- 8


def test_duplicate_votes_and_votes_of_nonvoters_do_not_count() -> None:
    """Defect 8 of pysyncobj."""
    harness = MemberHarness("abcde", nonvoter_ids="f")
    harness.connect(*"bcdef")
    harness.wait(10)
    for voter in "bc":
        harness.receive(voter, PreVoteReply(1, 0, granted=True))
    for voter in "bbbfx":
        harness.receive(voter, RequestVoteReply(1, 0.0))
    assert harness.role() == "candidate"
    harness.receive("c", RequestVoteReply(1, 0.0))
    assert harness.role() == "leader"


def test_a_vote_of_another_term_does_not_count() -> None:
    """Defect 8 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    harness.wait(10)
    harness.receive("b", PreVoteReply(1, 0, granted=True))
    harness.receive("b", RequestVoteReply(2, 0.0))
    harness.receive("b", RequestVoteReply(0, 0.0))
    assert harness.member.role == "candidate"


# ------------------------------------------------------------------------------------------- 9


def test_term_does_not_increase_without_granted_pre_votes() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    for _ in range(20):
        harness.wait(2)
    assert harness.member.term == 0
    assert len(harness.sent_of_type(PreVote, "b")) == 20
    assert harness.sent_of_type(RequestVote) == []


def test_pre_vote_for_another_term_does_not_count() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    harness.wait(10)
    harness.receive("b", PreVoteReply(2, 0, granted=True))
    harness.receive("x", PreVoteReply(1, 0, granted=True))
    harness.receive("b", PreVoteReply(1, 0, granted=False))
    assert harness.sent_of_type(RequestVote) == []


def test_pre_vote_is_denied_while_the_leader_is_active() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 2, 0)
    harness.receive("c", PreVote(2, 9, 1))
    assert harness.sent_of_type(PreVoteReply, "c")[-1] == PreVoteReply(2, 1, granted=False)
    harness.now_mono += 0.3
    harness.receive("c", PreVote(2, 9, 1))
    assert harness.sent_of_type(PreVoteReply, "c")[-1] == PreVoteReply(2, 1, granted=True)
    harness.receive("c", PreVote(2, 1, 0))
    assert not harness.sent_of_type(PreVoteReply, "c")[-1].granted
    harness.receive("c", PreVote(1, 9, 9))
    assert not harness.sent_of_type(PreVoteReply, "c")[-1].granted


def test_leader_denies_pre_votes() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abc")
    term = harness.become_leader("b")
    harness.now_mono += 0.3
    harness.receive("c", PreVote(term + 1, 99, term))
    assert harness.sent_of_type(PreVoteReply, "c") == [PreVoteReply(term + 1, term, granted=False)]


def test_pre_votes_are_discarded_when_the_term_changes() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abcde")
    harness.connect("b", "c")
    harness.wait(10)
    harness.receive("b", PreVoteReply(1, 0, granted=True))
    harness.receive("d", StaleTermMessage(4))
    harness.receive("c", PreVoteReply(1, 0, granted=True))
    harness.wait(10)
    assert harness.sent_of_type(RequestVote) == []
    assert harness.sent_of_type(PreVote, "b")[-1].term == 5


def test_stale_leader_gets_a_stale_term_reply_and_steps_down() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    harness.deliver_append("b", 5, 2, 0)
    harness.deliver_append("c", 4, 2, 0)
    assert harness.sent_of_type(StaleTermMessage, "c") == [StaleTermMessage(5)]
    leader_harness = MemberHarness("abc")
    term = leader_harness.become_leader("b")
    leader_harness.receive("c", StaleTermMessage(term + 4))
    assert (leader_harness.member.role, leader_harness.member.term) == ("follower", term + 4)


def test_leader_without_replies_from_a_majority_steps_down_soon() -> None:
    """Defect 9 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b")
    harness.acknowledge("b")
    harness.wait(LAN_TIMINGS.election_s_max + 0.05)
    assert harness.member.role == "follower"
