"""The Raft member as a whole: its lease, votes, leadership transfer and status."""

from __future__ import annotations

import pytest

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.lease import LAN, promise_s
from dnslb.election.raft.consensus.log import (
    COMMAND_BYTES_MAX,
    RaftEntry,
    opaque_command,
    regular_command,
)
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from dnslb.election.raft.consensus.proposals import PENDING_MAX
from dnslb.errors import CommandRefused, StoreError
from tests.election.raft.member_harness import Stage, configuration, filled, member

PROMISE_S = promise_s(LAN.lease_s)


def leading(*, left_s: float = 0.0) -> Stage:
    """A leader of three, long after its start, elected by ``b``."""
    stage = Stage("abc")
    stage.connect("b", "c")
    stage.wait(10)
    stage.receive("b", PreVoteReply(1, 0, granted=True))
    stage.receive("b", RequestVoteReply(1, left_s))
    assert stage.role() == "leader"
    return stage


# -------------------------------------------------------------------------------------- lease


def test_lease_starts_at_the_send_time_of_the_round_a_majority_acknowledged() -> None:
    stage = leading()
    assert stage.member.lease() is None
    sent_at = stage.now.boot
    stage.mono += 0.05
    stage.answer("b")
    span = stage.member.lease()
    assert span is not None
    assert span.ends_at == pytest.approx(sent_at + LAN.lease_s)
    assert span.holds(stage.now.boot)


def test_a_new_leader_waits_for_what_its_voter_promised() -> None:
    """Rule 1.4 of `safety.md`."""
    stage = leading(left_s=0.3)
    stage.answer("b")
    span = stage.member.lease()
    assert span is not None
    assert span.begins_at == pytest.approx(stage.now.boot + 0.3)
    assert not span.holds(stage.now.boot)


def test_vote_reports_the_lease_promise_implied_by_startup() -> None:
    """Rule 1.3 of `safety.md`."""
    stage = Stage("abc")
    stage.connect("b")
    stage.mono += 0.1
    stage.receive("b", RequestVote(1, 9, 1))
    assert stage.said(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S - 0.1)


def test_vote_reports_the_lease_promise_of_an_acknowledged_append() -> None:
    """Rule 1.3 of `safety.md`."""
    stage = Stage("abc", nonvoters="")
    stage.mono += 50
    stage.connect("b", "c")
    stage.call("b", 1, 2, 0, lease_s=2.0)
    stage.receive("c", RequestVote(2, 9, 1))
    assert stage.said(RequestVoteReply)[-1].left_s == pytest.approx(promise_s(2.0))


def test_rejected_append_also_counts_as_a_lease_promise() -> None:
    """Rule 1.3 of `safety.md`."""
    stage = Stage("abc")
    stage.mono += 50
    stage.connect("b", "c")
    heard = stage.call("b", 1, 99, 1)
    assert heard is not None
    assert not heard.matches
    stage.receive("c", RequestVote(2, 9, 1))
    assert stage.said(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S)


def test_node_waiting_to_be_added_also_makes_lease_promises() -> None:
    """Rule 1.3 of `safety.md`."""
    stage = Stage("")
    stage.mono += 50
    stage.connect("b", "c")
    stage.call("b", 1, 1, 0)
    stage.receive("c", RequestVote(2, 9, 1))
    assert stage.said(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S)


def test_voters_are_those_of_the_newest_configuration_in_the_log() -> None:
    """Rule 1.2 of `safety.md`."""
    stage = Stage("ab")
    stage.lead("b")
    stage.answer("b")
    stage.connect("c", "d")
    stage.took(stage.member.propose_configuration(configuration("abc"), stage.now)[1])
    stage.answer("b")
    stage.took(
        stage.member.propose_configuration(configuration("abcd"), stage.now)[1]
    )  # not committed yet
    stage.wait(0.2)
    before = stage.member.lease()
    stage.answer("b")
    assert stage.member.lease() == before
    stage.answer("c")
    assert stage.member.lease() != before


def test_a_jump_of_the_wall_clock_drops_the_lease() -> None:
    """Rule 1.1 of `safety.md`."""
    stage = leading()
    stage.answer("b")
    stage.member.drop_lease()
    assert stage.member.lease() is None
    stage.wait(0.2)
    stage.answer("b")
    assert stage.member.lease() is not None


def test_no_lease_before_the_first_entry_of_the_term_is_applied() -> None:
    stage = leading()
    stage.answer("b", upto=2)
    assert not stage.member.ready
    assert stage.member.lease() is None
    stage.answer("b")
    assert stage.member.ready


def test_stepping_down_with_a_frozen_log_ends_the_lease() -> None:
    stage = leading()
    stage.answer("b")
    stage.member.transfer.freeze_reason = "A transfer is under way."
    stage.took(stage.member.step_down(stage.now))
    assert stage.member.lease() is None
    assert (stage.role(), stage.member.leader) == ("follower", None)


# ---------------------------------------------------------------------------------- handing over


def test_transfer_releases_the_lease_and_sends_the_remaining_wait() -> None:
    """Rule 1.5 of `safety.md`."""
    stage = leading(left_s=0.3)
    stage.answer("b")
    stage.mono += 0.1
    successor, effects = stage.member.transfer_leadership(None, stage.now)
    stage.took(effects)
    assert successor == "b"
    [call] = stage.said(TimeoutNow, "b")
    assert call.term == 1
    assert call.wait_s == pytest.approx(0.2)
    assert stage.member.lease() is None
    stage.wait(0.1)
    stage.answer("b")
    assert stage.member.lease() is None


def test_leader_steps_down_if_its_transfer_does_not_complete() -> None:
    """Rule 1.5 of `safety.md`."""
    stage = leading()
    stage.answer("b")
    stage.took(stage.member.transfer_leadership("b", stage.now)[1])
    for _ in range(40):
        stage.wait(0.1)
        if stage.role() != "leader":
            break
        stage.answer("b")
    assert stage.role() == "follower"


@pytest.mark.parametrize(
    ("target", "sentence"),
    [
        ("c", "not confirmed any log entry"),
        ("d", "must be another voter"),
        ("a", "must be another voter"),
    ],
)
def test_transfer_to_an_ineligible_member_is_refused(target: str, sentence: str) -> None:
    stage = leading()
    stage.answer("b")
    with pytest.raises(CommandRefused, match=sentence):
        stage.member.transfer_leadership(target, stage.now)
    assert stage.member.lease() is not None


def test_transfer_to_a_lagging_member_is_refused() -> None:
    stage = leading()
    stage.answer("b")
    stage.propose(b"x")
    with pytest.raises(CommandRefused, match=r"b is still catching up \(log index 3 of 4\)"):
        stage.member.transfer_leadership("b", stage.now)


def test_transfer_target_campaigns_at_once_and_waits_only_the_passed_time() -> None:
    """Rule 1.5 of `safety.md`."""
    stage = Stage("abc")
    stage.mono += 50
    filled(stage, 5)
    stage.receive("b", TimeoutNow(1, 0.2))
    assert (stage.role(), stage.member.term) == ("candidate", 2)
    stage.connect("c")
    stage.receive("b", RequestVoteReply(2, PROMISE_S))
    stage.answer("b")
    span = stage.member.lease()
    assert span is not None
    assert span.begins_at == pytest.approx(stage.now.boot + 0.2)


@pytest.mark.parametrize(("peer", "term"), [("c", 1), ("b", 0), ("b", 2)])
def test_timeout_now_is_accepted_only_from_the_current_leader(peer: str, term: int) -> None:
    """Rule 1.5 of `safety.md`."""
    stage = Stage("abc")
    stage.connect("b", "c")
    stage.call("b", 1, 2, 0)
    stage.receive(peer, TimeoutNow(term, 0.0))
    assert (stage.role(), stage.member.term) == ("follower", 1)


def test_lease_release_does_not_apply_to_a_later_election() -> None:
    """Rule 1.5 of `safety.md`."""
    stage = Stage("abc")
    stage.mono += 50
    filled(stage, 5)
    stage.receive("b", TimeoutNow(1, 0.0))
    stage.wait(3)
    assert (stage.role(), stage.member.term) == ("candidate", 2)
    stage.receive("c", PreVoteReply(3, 2, granted=True))
    assert stage.member.term == 3
    stage.receive("c", RequestVoteReply(3, 0.4))
    stage.connect("c")
    stage.wait(0.2)
    stage.answer("c")
    span = stage.member.lease()
    assert span is not None
    assert span.begins_at > stage.now.boot


def test_frozen_log_refuses_proposals_until_it_is_unfrozen() -> None:
    stage = leading()
    stage.member.transfer.freeze_reason = "A transfer is under way."
    with pytest.raises(CommandRefused, match="A transfer is under way"):
        stage.propose(b"x")
    stage.member.transfer.freeze_reason = None
    stage.propose(b"x")


# ------------------------------------------------------------------------------------- haste


def test_leader_disconnect_triggers_an_early_election_but_keeps_promises() -> None:
    """Rule 1.6 of `safety.md`."""
    stage = Stage("abc")
    stage.mono += 50
    stage.connect("b", "c")
    stage.call("b", 1, 2, 0)
    stage.took(stage.member.disconnected("b", stage.now))
    stage.wait(LAN.heartbeat_s)
    assert stage.said(PreVote, "c")[-1] == PreVote(2, 2, 0)
    stage.receive("c", PreVote(2, 9, 1))
    assert stage.said(PreVoteReply, "c")[-1].granted
    stage.receive("c", RequestVote(2, 9, 1))
    assert stage.said(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S - LAN.heartbeat_s)


def test_follower_disconnect_does_not_change_the_election_deadline() -> None:
    stage = Stage("abc")
    stage.connect("b", "c")
    stage.call("b", 1, 2, 0)
    due_at = stage.member.deadline()
    stage.took(stage.member.disconnected("c", stage.now))
    assert stage.member.deadline() == due_at


def test_leader_sends_an_append_as_soon_as_a_member_connects() -> None:
    stage = leading()
    stage.sent.clear()
    stage.took(stage.member.disconnected("c", stage.now))
    stage.connect("c")
    assert len(stage.said(AppendEntries, "c")) == 1


# ------------------------------------------------------------------------------------ asking


def test_heartbeat_round_confirms_leadership_without_a_disk_write() -> None:
    stage = leading()
    stage.answer("b")
    batches = len(stage.store.batches)
    asked, effects = stage.member.begin_round(stage.now)
    stage.took(effects)
    assert stage.member.is_round_confirmed(asked) is None
    stage.answer("b")
    assert stage.member.is_round_confirmed(asked) is True
    assert len(stage.store.batches) == batches
    stage.took(stage.member.step_down(stage.now))
    assert stage.member.is_round_confirmed(asked) is False


def test_member_reports_the_leader_and_the_last_contact_time() -> None:
    stage = Stage("abc")
    assert (stage.member.leader, stage.member.elections.last_contact_at) == (None, None)
    stage.connect("b")
    stage.mono += 1
    stage.call("b", 1, 2, 0)
    assert (stage.member.leader, stage.member.elections.last_contact_at) == ("b", stage.mono)
    led = leading()
    assert led.member.replication.heard_at("b") is None
    led.answer("b")
    assert (led.member.replication.heard_at("b"), led.member.match_of("b")) == (led.mono, 3)


def test_opaque_command_is_logged_but_not_applied_to_the_state_machine() -> None:
    stage = Stage("a")
    stage.wait(1)
    [ticket], effects = stage.member.propose_all((opaque_command(b"anything"),), stage.now)
    stage.took(effects)
    assert (stage.finished[-1].ticket, stage.finished[-1].result) == (ticket, None)
    assert stage.machine.lines == []
    assert stage.member.journal.entries[-1].command[1:] == b"anything"


def test_batched_proposals_share_one_write_and_have_separate_outcomes() -> None:
    stage = leading()
    stage.answer("b")
    written = len(stage.store.batches)
    commands = [regular_command(b"%d" % number, 1) for number in range(3)]
    tickets, effects = stage.member.propose_all(commands, stage.now)
    assert len(stage.store.batches) == written + 1
    sent = [
        (to, len(one.entries)) for to, one in effects.messages if isinstance(one, AppendEntries)
    ]
    assert sorted(sent) == [("b", 3), ("c", 3)]
    stage.took(effects)
    stage.answer("b")
    ends = [(one.ticket, one.outcome) for one in stage.finished[-3:]]
    assert ends == [(ticket, "applied") for ticket in tickets]
    assert stage.machine.lines == [b"0", b"1", b"2"]


def test_batched_proposals_are_refused_all_or_nothing() -> None:
    stage = leading()
    stage.answer("b")
    last = stage.member.journal.last
    with pytest.raises(CommandRefused, match="exceeds the limit of 1048576 bytes"):
        stage.member.propose_all(
            (opaque_command(b"x"), opaque_command(bytes(COMMAND_BYTES_MAX))), stage.now
        )
    with pytest.raises(CommandRefused, match="1024 commands are already pending"):
        stage.member.propose_all([opaque_command(b"x")] * (PENDING_MAX + 1), stage.now)
    assert (stage.member.journal.last, len(stage.member.proposals.pending)) == (last, 0)


def test_deadlines_are_heartbeats_for_a_leader_and_elections_for_others() -> None:
    stage = leading()
    assert stage.member.deadline() == pytest.approx(stage.mono + LAN.heartbeat_s)
    follower = Stage("abc")
    assert LAN.election_s_min <= follower.member.deadline() - follower.mono <= LAN.election_s_max
    silent = Stage("bc", nonvoters="a")
    assert silent.member.deadline() == float("inf")


def test_removing_the_other_of_two_leaves_a_leader_that_decides_alone() -> None:
    stage = Stage("ab")
    stage.lead("b")
    stage.answer("b")
    stage.took(stage.member.propose_configuration(configuration("a"), stage.now)[1])
    assert stage.member.commit == stage.member.journal.last
    stage.propose(b"alone")
    assert stage.machine.lines == [b"alone"]


def test_nonvoter_is_replicated_to_but_does_not_count_toward_commit() -> None:
    stage = Stage("ab", nonvoters="c")
    stage.lead("b")
    stage.connect("c")
    before = stage.member.commit
    stage.answer("c")
    assert stage.member.commit == before
    assert stage.member.match_of("c") == stage.member.journal.last
    assert member("c", "nonvoter") in stage.member.configuration.members


def test_nonvoter_forgets_a_leader_that_stops_sending_heartbeats() -> None:
    stage = Stage("bc", nonvoters="a")
    stage.connect("b")
    stage.call("b", 1, 2, 0)
    assert stage.member.leader == "b"
    assert stage.member.deadline() - stage.mono <= LAN.election_s_max
    stage.wait(0.1)
    assert stage.member.leader == "b"
    stage.wait(LAN.election_s_max)
    assert stage.role() == "follower"
    known: str | None = stage.member.leader
    assert known is None
    assert stage.member.deadline() == float("inf")
    assert not stage.said(RequestVote)
    assert not stage.said(PreVote)
    stage.call("b", 1, 2, 0)
    known = stage.member.leader
    assert known == "b"


def test_downgraded_member_stops_at_an_unsupported_command_version() -> None:
    """It may not go on without a decision that all others have."""
    stage = Stage(settings=RaftSettings(LAN, command_version=2))
    stage.connect("b")
    known = RaftEntry(regular_command(b"known", 2), 3, 1)
    newer = RaftEntry(regular_command(b"newer", 3), 4, 1)
    stage.call("b", 1, 2, 0, known, newer, commit=3)
    with pytest.raises(StoreError, match="version 3; this dnslb supports only up to 2"):
        stage.call("b", 1, 4, 1, commit=4)
    assert stage.machine.lines == [b"known"]
    with pytest.raises(StoreError, match="This member has stopped"):
        stage.wait(1)
    # The newer release goes on where it stopped.
    stage.settings = RaftSettings(LAN, command_version=3)
    stage.restart()
    stage.connect("b")
    stage.call("b", 1, 4, 1, commit=4)
    assert stage.machine.lines == [b"known", b"newer"]
