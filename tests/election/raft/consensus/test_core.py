"""The Raft member as a whole: its lease, votes, leadership transfer and status."""

import pytest

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.lease import LAN_TIMINGS, promise_duration_s
from dnslb.election.raft.consensus.log import (
    COMMAND_BYTES_MAX,
    RaftEntry,
    encode_opaque_command,
    encode_regular_command,
)
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from dnslb.election.raft.consensus.proposals import PROPOSALS_MAX
from dnslb.errors import CommandRefused, StoreError
from tests.election.raft.member_harness import (
    MemberHarness,
    fill_log,
    make_raft_config,
    raft_server,
)

PROMISE_S = promise_duration_s(LAN_TIMINGS.lease_s)


def elected_leader(*, promise_left_s: float = 0.0) -> MemberHarness:
    """A leader of three, long after its start, elected by ``b``."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    harness.wait(10)
    harness.receive("b", PreVoteReply(1, 0, granted=True))
    harness.receive("b", RequestVoteReply(1, promise_left_s))
    assert harness.role() == "leader"
    return harness


# -------------------------------------------------------------------------------------- lease


def test_lease_starts_at_the_send_time_of_the_round_a_majority_acknowledged() -> None:
    harness = elected_leader()
    assert harness.member.lease() is None
    sent_at = harness.now.boot
    harness.now_mono += 0.05
    harness.acknowledge("b")
    lease_interval = harness.member.lease()
    assert lease_interval is not None
    assert lease_interval.ends_at == pytest.approx(sent_at + LAN_TIMINGS.lease_s)
    assert lease_interval.contains(harness.now.boot)


def test_a_new_leader_waits_for_what_its_voter_promised() -> None:
    """Rule 1.4 of `leadership.md`."""
    harness = elected_leader(promise_left_s=0.3)
    harness.acknowledge("b")
    lease_interval = harness.member.lease()
    assert lease_interval is not None
    assert lease_interval.begins_at == pytest.approx(harness.now.boot + 0.3)
    assert not lease_interval.contains(harness.now.boot)


def test_vote_reports_the_lease_promise_implied_by_startup() -> None:
    """Rule 1.3 of `leadership.md`."""
    harness = MemberHarness("abc")
    harness.connect("b")
    harness.now_mono += 0.1
    harness.receive("b", RequestVote(1, 9, 1))
    assert harness.sent_of_type(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S - 0.1)


def test_vote_reports_the_lease_promise_of_an_acknowledged_append() -> None:
    """Rule 1.3 of `leadership.md`."""
    harness = MemberHarness("abc", nonvoter_ids="")
    harness.now_mono += 50
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 2, 0, lease_s=2.0)
    harness.receive("c", RequestVote(2, 9, 1))
    assert harness.sent_of_type(RequestVoteReply)[-1].left_s == pytest.approx(
        promise_duration_s(2.0)
    )


def test_rejected_append_also_counts_as_a_lease_promise() -> None:
    """Rule 1.3 of `leadership.md`."""
    harness = MemberHarness("abc")
    harness.now_mono += 50
    harness.connect("b", "c")
    response = harness.deliver_append("b", 1, 99, 1)
    assert response is not None
    assert not response.matches
    harness.receive("c", RequestVote(2, 9, 1))
    assert harness.sent_of_type(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S)


def test_node_waiting_to_be_added_also_makes_lease_promises() -> None:
    """Rule 1.3 of `leadership.md`."""
    harness = MemberHarness("")
    harness.now_mono += 50
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 1, 0)
    harness.receive("c", RequestVote(2, 9, 1))
    assert harness.sent_of_type(RequestVoteReply)[-1].left_s == pytest.approx(PROMISE_S)


def test_voters_are_those_of_the_newest_configuration_in_the_log() -> None:
    """Rule 1.2 of `leadership.md`."""
    harness = MemberHarness("ab")
    harness.become_leader("b")
    harness.acknowledge("b")
    harness.connect("c", "d")
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("abc"), harness.now)[1]
    )
    harness.acknowledge("b")
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("abcd"), harness.now)[1]
    )  # not committed yet
    harness.wait(0.2)
    lease_before = harness.member.lease()
    harness.acknowledge("b")
    assert harness.member.lease() == lease_before
    harness.acknowledge("c")
    assert harness.member.lease() != lease_before


def test_a_jump_of_the_wall_clock_drops_the_lease() -> None:
    """Rule 1.1 of `leadership.md`."""
    harness = elected_leader()
    harness.acknowledge("b")
    harness.member.drop_lease()
    assert harness.member.lease() is None
    harness.wait(0.2)
    harness.acknowledge("b")
    assert harness.member.lease() is not None


def test_no_lease_before_the_first_entry_of_the_term_is_applied() -> None:
    harness = elected_leader()
    harness.acknowledge("b", up_to_index=2)
    assert not harness.member.is_ready
    assert harness.member.lease() is None
    harness.acknowledge("b")
    assert harness.member.is_ready


def test_stepping_down_with_a_frozen_log_ends_the_lease() -> None:
    harness = elected_leader()
    harness.acknowledge("b")
    harness.member.transfer.freeze_reason = "A transfer is under way."
    harness.record_effects(harness.member.step_down(harness.now))
    assert harness.member.lease() is None
    assert (harness.role(), harness.member.leader) == ("follower", None)


# ---------------------------------------------------------------------------------- handing over


def test_transfer_releases_the_lease_and_sends_the_remaining_wait() -> None:
    """Rule 1.5 of `leadership.md`."""
    harness = elected_leader(promise_left_s=0.3)
    harness.acknowledge("b")
    harness.now_mono += 0.1
    successor, effects = harness.member.transfer_leadership(None, harness.now)
    harness.record_effects(effects)
    assert successor == "b"
    [timeout_now] = harness.sent_of_type(TimeoutNow, "b")
    assert timeout_now.term == 1
    assert timeout_now.wait_s == pytest.approx(0.2)
    assert harness.member.lease() is None
    harness.wait(0.1)
    harness.acknowledge("b")
    assert harness.member.lease() is None


def test_leader_steps_down_if_its_transfer_does_not_complete() -> None:
    """Rule 1.5 of `leadership.md`."""
    harness = elected_leader()
    harness.acknowledge("b")
    harness.record_effects(harness.member.transfer_leadership("b", harness.now)[1])
    for _ in range(40):
        harness.wait(0.1)
        if harness.role() != "leader":
            break
        harness.acknowledge("b")
    assert harness.role() == "follower"


@pytest.mark.parametrize(
    ("successor_id", "message"),
    [
        ("c", "not confirmed any log entry"),
        ("d", "must be another voter"),
        ("a", "must be another voter"),
    ],
)
def test_transfer_to_an_ineligible_member_is_refused(successor_id: str, message: str) -> None:
    harness = elected_leader()
    harness.acknowledge("b")
    with pytest.raises(CommandRefused, match=message):
        harness.member.transfer_leadership(successor_id, harness.now)
    assert harness.member.lease() is not None


def test_transfer_to_a_lagging_member_is_refused() -> None:
    harness = elected_leader()
    harness.acknowledge("b")
    harness.propose(b"x")
    with pytest.raises(CommandRefused, match=r"b is still catching up \(log index 3 of 4\)"):
        harness.member.transfer_leadership("b", harness.now)


def test_transfer_target_campaigns_at_once_and_waits_only_the_passed_time() -> None:
    """Rule 1.5 of `leadership.md`."""
    harness = MemberHarness("abc")
    harness.now_mono += 50
    fill_log(harness, 5)
    harness.receive("b", TimeoutNow(1, 0.2))
    assert (harness.role(), harness.member.term) == ("candidate", 2)
    harness.connect("c")
    harness.receive("b", RequestVoteReply(2, PROMISE_S))
    harness.acknowledge("b")
    lease_interval = harness.member.lease()
    assert lease_interval is not None
    assert lease_interval.begins_at == pytest.approx(harness.now.boot + 0.2)


@pytest.mark.parametrize(("peer", "term"), [("c", 1), ("b", 0), ("b", 2)])
def test_timeout_now_is_accepted_only_from_the_current_leader(peer: str, term: int) -> None:
    """Rule 1.5 of `leadership.md`."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 2, 0)
    harness.receive(peer, TimeoutNow(term, 0.0))
    assert (harness.role(), harness.member.term) == ("follower", 1)


def test_lease_release_does_not_apply_to_a_later_election() -> None:
    """Rule 1.5 of `leadership.md`."""
    harness = MemberHarness("abc")
    harness.now_mono += 50
    fill_log(harness, 5)
    harness.receive("b", TimeoutNow(1, 0.0))
    harness.wait(3)
    assert (harness.role(), harness.member.term) == ("candidate", 2)
    harness.receive("c", PreVoteReply(3, 2, granted=True))
    assert harness.member.term == 3
    harness.receive("c", RequestVoteReply(3, 0.4))
    harness.connect("c")
    harness.wait(0.2)
    harness.acknowledge("c")
    lease_interval = harness.member.lease()
    assert lease_interval is not None
    assert lease_interval.begins_at > harness.now.boot


def test_frozen_log_refuses_proposals_until_it_is_unfrozen() -> None:
    harness = elected_leader()
    harness.member.transfer.freeze_reason = "A transfer is under way."
    with pytest.raises(CommandRefused, match="A transfer is under way"):
        harness.propose(b"x")
    harness.member.transfer.freeze_reason = None
    harness.propose(b"x")


# ------------------------------------------------------------------------------------- haste


def test_leader_disconnect_triggers_an_early_election_but_keeps_promises() -> None:
    """Rule 1.6 of `leadership.md`."""
    harness = MemberHarness("abc")
    harness.now_mono += 50
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 2, 0)
    harness.record_effects(harness.member.on_disconnected("b", harness.now))
    harness.wait(LAN_TIMINGS.heartbeat_s)
    assert harness.sent_of_type(PreVote, "c")[-1] == PreVote(2, 2, 0)
    harness.receive("c", PreVote(2, 9, 1))
    assert harness.sent_of_type(PreVoteReply, "c")[-1].granted
    harness.receive("c", RequestVote(2, 9, 1))
    assert harness.sent_of_type(RequestVoteReply)[-1].left_s == pytest.approx(
        PROMISE_S - LAN_TIMINGS.heartbeat_s
    )


def test_follower_disconnect_does_not_change_the_election_deadline() -> None:
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 2, 0)
    due_at = harness.member.next_tick()
    harness.record_effects(harness.member.on_disconnected("c", harness.now))
    assert harness.member.next_tick() == due_at


def test_leader_sends_an_append_as_soon_as_a_member_connects() -> None:
    harness = elected_leader()
    harness.sent_messages.clear()
    harness.record_effects(harness.member.on_disconnected("c", harness.now))
    harness.connect("c")
    assert len(harness.sent_of_type(AppendEntries, "c")) == 1


# ------------------------------------------------------------------------------------ asking


def test_heartbeat_round_confirms_leadership_without_a_disk_write() -> None:
    harness = elected_leader()
    harness.acknowledge("b")
    batch_count = len(harness.store.batches)
    round_number, effects = harness.member.begin_round(harness.now)
    harness.record_effects(effects)
    assert harness.member.is_round_confirmed(round_number) is None
    harness.acknowledge("b")
    assert harness.member.is_round_confirmed(round_number) is True
    assert len(harness.store.batches) == batch_count
    harness.record_effects(harness.member.step_down(harness.now))
    assert harness.member.is_round_confirmed(round_number) is False


def test_member_reports_the_leader_and_the_last_contact_time() -> None:
    harness = MemberHarness("abc")
    assert (harness.member.leader, harness.member.elections.leader_contact_mono) == (None, None)
    harness.connect("b")
    harness.now_mono += 1
    harness.deliver_append("b", 1, 2, 0)
    assert (harness.member.leader, harness.member.elections.leader_contact_mono) == (
        "b",
        harness.now_mono,
    )
    leader_harness = elected_leader()
    assert leader_harness.member.replication.replied_at("b") is None
    leader_harness.acknowledge("b")
    assert (
        leader_harness.member.replication.replied_at("b"),
        leader_harness.member.match_of("b"),
    ) == (
        leader_harness.now_mono,
        3,
    )


def test_opaque_command_is_logged_but_not_applied_to_the_state_machine() -> None:
    harness = MemberHarness("a")
    harness.wait(1)
    [ticket], effects = harness.member.propose_all(
        (encode_opaque_command(b"anything"),), harness.now
    )
    harness.record_effects(effects)
    assert (harness.proposal_results[-1].ticket, harness.proposal_results[-1].result) == (
        ticket,
        None,
    )
    assert harness.state_machine.applied_commands == []
    assert harness.member.log.entries[-1].command[1:] == b"anything"


def test_batched_proposals_share_one_write_and_have_separate_outcomes() -> None:
    harness = elected_leader()
    harness.acknowledge("b")
    batch_count = len(harness.store.batches)
    commands = [encode_regular_command(b"%d" % i, 1) for i in range(3)]
    tickets, effects = harness.member.propose_all(commands, harness.now)
    assert len(harness.store.batches) == batch_count + 1
    sent_appends = [
        (recipient, len(message.entries))
        for recipient, message in effects.messages
        if isinstance(message, AppendEntries)
    ]
    assert sorted(sent_appends) == [("b", 3), ("c", 3)]
    harness.record_effects(effects)
    harness.acknowledge("b")
    outcomes = [(result.ticket, result.outcome) for result in harness.proposal_results[-3:]]
    assert outcomes == [(ticket, "applied") for ticket in tickets]
    assert harness.state_machine.applied_commands == [b"0", b"1", b"2"]


def test_batched_proposals_are_refused_all_or_nothing() -> None:
    harness = elected_leader()
    harness.acknowledge("b")
    last_index_before = harness.member.log.last
    with pytest.raises(CommandRefused, match="exceeds the limit of 1048576 bytes"):
        harness.member.propose_all(
            (encode_opaque_command(b"x"), encode_opaque_command(bytes(COMMAND_BYTES_MAX))),
            harness.now,
        )
    with pytest.raises(CommandRefused, match="1024 commands are already pending"):
        harness.member.propose_all([encode_opaque_command(b"x")] * (PROPOSALS_MAX + 1), harness.now)
    assert (harness.member.log.last, len(harness.member.proposals.open_by_index)) == (
        last_index_before,
        0,
    )


def test_deadlines_are_heartbeats_for_a_leader_and_elections_for_others() -> None:
    harness = elected_leader()
    assert harness.member.next_tick() == pytest.approx(harness.now_mono + LAN_TIMINGS.heartbeat_s)
    follower_harness = MemberHarness("abc")
    assert (
        LAN_TIMINGS.election_s_min
        <= follower_harness.member.next_tick() - follower_harness.now_mono
        <= LAN_TIMINGS.election_s_max
    )
    nonvoter_harness = MemberHarness("bc", nonvoter_ids="a")
    assert nonvoter_harness.member.next_tick() == float("inf")


def test_removing_the_other_of_two_leaves_a_leader_that_decides_alone() -> None:
    harness = MemberHarness("ab")
    harness.become_leader("b")
    harness.acknowledge("b")
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("a"), harness.now)[1]
    )
    assert harness.member.commit == harness.member.log.last
    harness.propose(b"alone")
    assert harness.state_machine.applied_commands == [b"alone"]


def test_nonvoter_is_replicated_to_but_does_not_count_toward_commit() -> None:
    harness = MemberHarness("ab", nonvoter_ids="c")
    harness.become_leader("b")
    harness.connect("c")
    commit_before = harness.member.commit
    harness.acknowledge("c")
    assert harness.member.commit == commit_before
    assert harness.member.match_of("c") == harness.member.log.last
    assert raft_server("c", "nonvoter") in harness.member.configuration.members


def test_nonvoter_forgets_a_leader_that_stops_sending_heartbeats() -> None:
    harness = MemberHarness("bc", nonvoter_ids="a")
    harness.connect("b")
    harness.deliver_append("b", 1, 2, 0)
    assert harness.member.leader == "b"
    assert harness.member.next_tick() - harness.now_mono <= LAN_TIMINGS.election_s_max
    harness.wait(0.1)
    assert harness.member.leader == "b"
    harness.wait(LAN_TIMINGS.election_s_max)
    assert harness.role() == "follower"
    known_leader: str | None = harness.member.leader
    assert known_leader is None
    assert harness.member.next_tick() == float("inf")
    assert not harness.sent_of_type(RequestVote)
    assert not harness.sent_of_type(PreVote)
    harness.deliver_append("b", 1, 2, 0)
    known_leader = harness.member.leader
    assert known_leader == "b"


def test_downgraded_member_stops_at_an_unsupported_command_version() -> None:
    """It may not go on without a decision that all others have."""
    harness = MemberHarness(settings=RaftSettings(LAN_TIMINGS, command_version=2))
    harness.connect("b")
    supported_entry = RaftEntry(encode_regular_command(b"known", 2), 3, 1)
    unsupported_entry = RaftEntry(encode_regular_command(b"newer", 3), 4, 1)
    harness.deliver_append("b", 1, 2, 0, supported_entry, unsupported_entry, commit_index=3)
    with pytest.raises(StoreError, match="version 3; this dnslb supports only up to 2"):
        harness.deliver_append("b", 1, 4, 1, commit_index=4)
    assert harness.state_machine.applied_commands == [b"known"]
    with pytest.raises(StoreError, match="This member has stopped"):
        harness.wait(1)
    # The newer release goes on where it stopped.
    harness.settings = RaftSettings(LAN_TIMINGS, command_version=3)
    harness.restart()
    harness.connect("b")
    harness.deliver_append("b", 1, 4, 1, commit_index=4)
    assert harness.state_machine.applied_commands == [b"known", b"newer"]
