"""Regression tests for defects 10 to 18 of pysyncobj 0.3.17.

They concern elections, snapshots, flow control and command results. Each test reproduces the
original failure, and its docstring gives the defect's number.

10. A removed member keeps starting elections. Fix: only a voter in its own latest configuration can
    be a candidate.
11. An old snapshot overwrites newer state. Fix: it is skipped; entries after a snapshot are kept.
12. It floods a member that needs a snapshot. Fix: one chunk is sent at a time.
13. It backtracks one entry per heartbeat to find the last common one. Fix: dnslb backtracks one
    term at a time, without waiting.
14. It splits large commands and sometimes loses the last part. Fix: commands are limited to 1 MiB;
    dnslb splits larger ones itself.
15. A command that raises an exception is retried forever. Fix: a refusal becomes its result,
    and a command that cannot be decoded stops the member.
16. A failure to save the state is only logged. Fix: it raises; pickle is never used.
17. A reply from a removed member raises an exception. Fix: such replies are dropped.
18. Command results get lost, and followers forward commands. Fix: each command has a ticket that
    completes exactly once; followers reject commands.
"""

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from dnslb.election.raft.consensus import replication
from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.lease import LAN_TIMINGS
from dnslb.election.raft.consensus.log import (
    COMMAND_BYTES_MAX,
    ConfigurationChange,
    RaftEntry,
    RaftInvariantError,
    encode_config_command,
)
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    PreVote,
    PreVoteReply,
    RequestVoteReply,
)
from dnslb.election.raft.consensus.replication import INFLIGHT_MAX
from dnslb.errors import CommandRefused, StoreError
from tests.election.raft.member_harness import (
    MemberHarness,
    fill_log,
    make_raft_config,
    snapshot_chunks,
)

# ------------------------------------------------------------------------------------------ 10


@pytest.mark.parametrize("new_config", [make_raft_config("bc"), make_raft_config("bc", "a")])
def test_nonvoter_never_starts_an_election(new_config: object) -> None:
    """Defect 10 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    change = ConfigurationChange(make_raft_config("abc"), new_config)  # type: ignore[arg-type]
    harness.deliver_append(
        "b", 1, 2, 0, RaftEntry(encode_config_command(change), 3, 1), commit_index=3
    )
    for _ in range(10):
        harness.wait(2)
    assert harness.member.term == 1
    assert harness.sent_of_type(PreVote) == []


def test_node_without_a_cluster_never_starts_an_election() -> None:
    """Defect 10 of pysyncobj."""
    harness = MemberHarness("")
    for _ in range(20):
        harness.wait(2)
    assert (harness.member.role, harness.member.term) == ("waiting", 0)
    assert harness.sent_messages == []
    assert harness.member.next_tick() == float("inf")


def test_member_id_with_a_new_state_directory_never_starts_an_election() -> None:
    """Defect 10 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.store.durable_state = replace(harness.store.durable_state, incarnation="ff")
    harness.restart()
    harness.wait(10)
    assert harness.sent_of_type(PreVote) == []


# ------------------------------------------------------------------------------------------ 11


def test_an_old_snapshot_overwrites_nothing() -> None:
    """Defect 11 of pysyncobj."""
    harness = MemberHarness("abc")
    fill_log(harness, 9)
    harness.deliver_append("b", 1, 9, 1, commit_index=9)
    commands_before = list(harness.state_machine.applied_commands)
    [chunk] = snapshot_chunks(b"old", 5, 1)
    harness.receive("b", chunk)
    assert harness.state_machine.applied_commands == commands_before
    assert harness.member.log.last == 9
    assert harness.sent_of_type(AppendEntriesReply)[-1].next_index == 6


def test_chunked_snapshot_is_installed_atomically() -> None:
    """Defect 11 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    snapshot_data = b"one\ntwo\nthree"
    first_chunk, second_chunk, third_chunk = snapshot_chunks(snapshot_data, 40, 1, 5, 9)
    harness.receive("b", first_chunk)
    assert (
        harness.sent_of_type(AppendEntriesReply)[-1].snapshot,
        harness.sent_of_type(AppendEntriesReply)[-1].offset,
    ) == (40, 5)
    harness.receive("b", third_chunk)
    assert harness.sent_of_type(AppendEntriesReply)[-1].offset == 5
    harness.receive("b", second_chunk)
    harness.receive("b", msgspec.structs.replace(third_chunk, data=b"XXXX"))
    assert harness.sent_of_type(AppendEntriesReply)[-1].offset == 0
    assert harness.state_machine.applied_commands == []
    for chunk in (first_chunk, second_chunk, third_chunk):
        harness.receive("b", chunk)
    assert harness.state_machine.applied_commands == [b"one", b"two", b"three"]
    assert harness.sent_of_type(AppendEntriesReply)[-1].next_index == 41
    assert (harness.member.applied_index, harness.member.commit) == (40, 40)
    harness.restart()
    assert harness.state_machine.applied_commands == [b"one", b"two", b"three"]


def test_pieces_of_two_snapshots_do_not_mix() -> None:
    """Defect 11 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    old_chunk, _ = snapshot_chunks(b"one\ntwo", 40, 1, 4)
    new_first_chunk, new_last_chunk = snapshot_chunks(b"one\ntwo\nthree", 50, 1, 5)
    harness.receive("b", old_chunk)
    harness.receive("b", new_first_chunk)
    assert (
        harness.sent_of_type(AppendEntriesReply)[-1].snapshot,
        harness.sent_of_type(AppendEntriesReply)[-1].offset,
    ) == (50, 5)
    harness.receive("b", new_last_chunk)
    assert harness.member.applied_index == 50


def test_membership_from_an_installed_snapshot_takes_effect() -> None:
    """Defect 11 of pysyncobj."""
    harness = MemberHarness("")
    harness.connect("b")
    [chunk] = snapshot_chunks(b"state", 7, 1)
    harness.receive("b", chunk)
    assert harness.role() == "follower"
    harness.wait(10)
    harness.receive("b", PreVoteReply(2, 1, granted=True))
    assert harness.role() == "candidate"
    harness.receive("b", RequestVoteReply(2, 0.0))
    assert harness.role() == "leader"


def test_entries_after_an_installed_snapshot_are_kept() -> None:
    """Defect 11 of pysyncobj."""
    harness = MemberHarness("abc")
    fill_log(harness, 9)
    [chunk] = snapshot_chunks(b"state", 7, 1)
    harness.receive("b", chunk)
    assert harness.log == [(7, 1), (8, 1), (9, 1)]


# ------------------------------------------------------------------------------------------ 12


def test_a_member_far_behind_is_not_flooded() -> None:
    """Defect 12 of pysyncobj."""
    harness = MemberHarness(
        "abc", settings=RaftSettings(LAN_TIMINGS, compact_after=10, keep_entries=2)
    )
    harness.become_leader("b")
    for i in range(30):
        harness.propose(b"%d" % i)
        harness.acknowledge("b")
    assert harness.member.log.first > 10
    harness.sent_messages.clear()
    harness.connect("c")
    first_append = harness.sent_of_type(AppendEntries, "c")[-1]
    harness.receive(
        "c",
        AppendEntriesReply(
            first_append.term, first_append.round, first_append.sequence, 3, matches=False
        ),
    )
    harness.sent_messages.clear()
    for i in range(50):
        harness.propose(b"%d" % i)
    assert len(harness.sent_of_type(InstallSnapshot, "c")) <= 1
    assert len(harness.sent_of_type(AppendEntries, "c")) <= 60


def test_readded_member_is_probed_before_it_is_sent_a_snapshot() -> None:
    """Defect 12 of pysyncobj."""
    harness = MemberHarness(
        "abc", settings=RaftSettings(LAN_TIMINGS, compact_after=10, keep_entries=2)
    )
    harness.become_leader("b", "c")
    harness.acknowledge("b")
    harness.acknowledge("c")
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("ab"), harness.now)[1]
    )
    for i in range(30):
        harness.acknowledge("b")
        harness.propose(b"%d" % i)
    harness.acknowledge("b")
    assert harness.member.log.first > 10
    harness.sent_messages.clear()
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("abc"), harness.now)[1]
    )
    assert harness.sent_of_type(InstallSnapshot, "c") == []
    assert [message.prev_index for message in harness.sent_of_type(AppendEntries, "c")] == [
        harness.member.log.last
    ]


def test_unresponsive_member_is_sent_a_bounded_number_of_entries() -> None:
    """Defect 12 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b", "c")
    for i in range(50):
        harness.propose(b"%d" % i)
        harness.acknowledge("b")
    nonempty_appends = [
        message for message in harness.sent_of_type(AppendEntries, "c") if message.entries
    ]
    assert len(nonempty_appends) <= INFLIGHT_MAX
    harness.acknowledge("c", up_to_index=2)
    assert len(harness.sent_of_type(AppendEntries, "c")[-1].entries) > 40


def test_reconnect_resets_the_in_flight_limit() -> None:
    """Defect 12 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b", "c")
    harness.acknowledge("c")
    for i in range(50):
        harness.propose(b"%d" % i)
        harness.acknowledge("b")
    assert harness.sent_of_type(AppendEntries, "c")[-1].entries == ()
    harness.connect("c")
    assert any(len(message.entries) == 50 for message in harness.sent_of_type(AppendEntries, "c"))


def test_in_flight_limit_applies_when_a_lagging_member_starts_responding(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Defect 12 of pysyncobj."""
    monkeypatch.setattr(replication, "BATCH_BYTES_MAX", 1)
    harness = MemberHarness("abc")
    term = harness.become_leader("b")
    for i in range(50):
        harness.propose(b"%d" % i)
        harness.acknowledge("b")
    harness.connect("c")
    [append_message] = harness.sent_of_type(AppendEntries, "c")
    harness.receive(
        "c",
        AppendEntriesReply(term, append_message.round, append_message.sequence, 3, matches=False),
    )
    assert len(harness.sent_of_type(AppendEntries, "c")) == 1 + INFLIGHT_MAX


def test_reply_to_a_message_that_was_never_sent_stops_the_member() -> None:
    """Defect 13 of pysyncobj."""
    for sequence, next_index in ((99, 2), (1, 99)):
        harness = MemberHarness("abc")
        term = harness.become_leader("b")
        with pytest.raises(RaftInvariantError, match="was only sent message 1 and index 3"):
            harness.receive("b", AppendEntriesReply(term, 1, sequence, next_index, matches=True))


# ------------------------------------------------------------------------------------------ 13


def test_log_conflict_reply_skips_back_a_whole_term() -> None:
    """Defect 13 of pysyncobj."""
    harness = MemberHarness("abc")
    fill_log(harness, 90, term=1)
    harness.connect("c")
    # What the leader has: entry 3 of term 1, and then its own.
    reply = harness.deliver_append("c", 3, 60, 2)
    assert reply is not None
    assert not reply.matches
    assert reply.next_index == 3


def test_rejected_append_is_resent_immediately_and_only_once() -> None:
    """Defect 13 of pysyncobj."""
    harness = MemberHarness("abc")
    term = harness.become_leader("b")
    for i in range(9):
        harness.propose(b"%d" % i)
    appends = harness.sent_of_type(AppendEntries, "b")
    harness.sent_messages.clear()
    for append in appends:
        harness.receive(
            "b", AppendEntriesReply(term, append.round, append.sequence, 3, matches=False)
        )
    [resent_append] = [
        message for message in harness.sent_of_type(AppendEntries, "b") if message.entries
    ]
    assert resent_append.prev_index == 2
    assert len(resent_append.entries) == 10


# ------------------------------------------------------------------------------------------ 14


def test_a_command_is_never_cut_into_pieces() -> None:
    """Defect 14 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b")
    large_command = bytes(COMMAND_BYTES_MAX - 2)
    harness.propose(large_command)
    [last_append] = [
        message for message in harness.sent_of_type(AppendEntries, "b") if message.entries
    ][-1:]
    assert len(last_append.entries[-1].command) == COMMAND_BYTES_MAX
    with pytest.raises(CommandRefused, match="exceeds the limit"):
        harness.propose(large_command + b"x")


# ------------------------------------------------------------------------------------------ 15


def test_refused_command_returns_its_refusal_and_later_commands_apply() -> None:
    """Defect 15 of pysyncobj."""
    harness = MemberHarness("a")
    harness.wait(1)
    harness.state_machine.failing_command = b"poison"
    bad_ticket, good_ticket = harness.propose(b"poison"), harness.propose(b"fine")
    assert [(result.ticket, result.outcome) for result in harness.proposal_results] == [
        (bad_ticket, "applied"),
        (good_ticket, "applied"),
    ]
    assert isinstance(harness.proposal_results[0].result, CommandRefused)
    assert harness.state_machine.applied_commands == [b"fine"]


def test_a_command_of_an_unknown_version_stops_the_member() -> None:
    """Defect 15 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    unsupported_entry = RaftEntry(b"\x00\x09data", 3, 1)
    with pytest.raises(StoreError, match="version 9; this dnslb supports only up to 1"):
        harness.deliver_append("b", 1, 2, 0, unsupported_entry, commit_index=3)


# ------------------------------------------------------------------------------------------ 16


def test_error_while_saving_a_snapshot_is_raised_not_swallowed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Defect 16 of pysyncobj."""
    harness = MemberHarness("a")
    harness.wait(1)
    harness.propose(b"x")

    def failing_save() -> bytes:
        raise RuntimeError("cannot be saved")

    monkeypatch.setattr(harness.state_machine, "save", failing_save)
    with pytest.raises(RuntimeError, match="cannot be saved"):
        harness.member.take_snapshot(harness.now)


def test_pickle_is_never_called(monkeypatch: pytest.MonkeyPatch) -> None:
    """Defect 16 of pysyncobj."""
    import pysyncobj.pickle as upstream

    def fail_on_pickle(*_: Any, **__: Any) -> None:
        raise AssertionError("pickle")

    for name in ("load", "loads", "dump", "dumps"):
        monkeypatch.setattr(upstream, name, fail_on_pickle)
    harness = MemberHarness(
        "abc", settings=RaftSettings(LAN_TIMINGS, compact_after=5, keep_entries=2)
    )
    harness.become_leader("b")
    for i in range(20):
        harness.propose(b"%d" % i)
        harness.acknowledge("b")
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("abc", "d"), harness.now)[1]
    )
    harness.restart()
    chunks = snapshot_chunks(b"s", 400, harness.member.term + 1)
    harness.receive("b", chunks[0])
    assert harness.member.applied_index == 400


# ------------------------------------------------------------------------------------------ 17


def test_reply_from_a_removed_member_is_ignored() -> None:
    """Defect 17 of pysyncobj."""
    harness = MemberHarness("abc")
    term = harness.become_leader("b", "c")
    harness.acknowledge("b")
    harness.record_effects(
        harness.member.propose_configuration(make_raft_config("ab"), harness.now)[1]
    )
    harness.acknowledge("c")
    harness.receive("z", AppendEntriesReply(term, 1, 1, 5, matches=True))
    assert harness.member.role == "leader"


# ------------------------------------------------------------------------------------------ 18


def test_each_proposal_gets_exactly_one_outcome() -> None:
    """Defect 18 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.become_leader("b")
    kept_ticket, lost_ticket = harness.propose(b"kept"), harness.propose(b"lost")
    index = harness.member.log.last
    first_term = harness.member.term
    harness.connect("c")
    log = harness.member.log.entries
    harness.deliver_append(
        "c",
        first_term + 1,
        index - 1,
        first_term,
        RaftEntry(b"\x01", index, first_term + 1),
        commit_index=index,
    )
    assert log
    assert [(result.ticket, result.outcome) for result in harness.proposal_results] == [
        (kept_ticket, "applied"),
        (lost_ticket, "replaced"),
    ]


def test_proposal_overtaken_by_a_snapshot_has_an_unknown_outcome() -> None:
    """Defect 18 of pysyncobj."""
    harness = MemberHarness("abc")
    term = harness.become_leader("b")
    ticket = harness.propose(b"x")
    harness.connect("c")
    [chunk] = snapshot_chunks(b"s", 50, term + 1)
    harness.receive("c", chunk)
    assert [(result.ticket, result.outcome) for result in harness.proposal_results] == [
        (ticket, "unknown")
    ]


def test_a_follower_forwards_nothing() -> None:
    """Defect 18 of pysyncobj."""
    harness = MemberHarness("abc")
    harness.connect("b")
    harness.deliver_append("b", 1, 2, 0)
    with pytest.raises(CommandRefused, match="a is not the leader; the leader is b"):
        harness.propose(b"x")
