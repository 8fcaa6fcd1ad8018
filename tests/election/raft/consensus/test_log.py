"""The Raft log: what it passes to the store, and which modifications it refuses."""

import random

import pytest
from msgspec.structs import replace

from dnslb.election.raft.consensus.log import (
    FIRST_ENTRY,
    ConfigurationChange,
    HardState,
    RaftConfiguration,
    RaftEntry,
    RaftInvariantError,
    RaftLog,
    RaftServer,
    RaftSnapshot,
    bootstrap_entry,
    encode_config_command,
    encode_regular_command,
)
from dnslb.election.raft.storage.sqlite_store import _find_inconsistency
from dnslb.errors import InvalidValue, StoreError
from tests.election.raft.memory_store import MemoryStore

SERVER_A = RaftServer("a", "localhost:1", "voter", "aa")
SERVER_B = RaftServer("b", "localhost:2", "voter", "bb")
ONE_MEMBER_CONFIG = RaftConfiguration("cc", 7, (SERVER_A,))
TWO_MEMBER_CONFIG = ONE_MEMBER_CONFIG.with_member(SERVER_B)


def make_entry(index: int, term: int = 1) -> RaftEntry:
    return RaftEntry(encode_regular_command(b"%d" % index, 1), index, term)


def make_log(last_index: int = 5, commit_index: int = 3) -> tuple[RaftLog, MemoryStore]:
    store = MemoryStore()
    log = RaftLog(store)
    log.set_term(1, "a")
    log.append(
        bootstrap_entry(ONE_MEMBER_CONFIG),
        *(make_entry(index) for index in range(3, last_index + 1)),
    )
    log.set_commit_index(commit_index)
    log.sync()
    return log, store


def test_new_log_starts_with_the_fixed_first_entry() -> None:
    store = MemoryStore()
    log = RaftLog(store)
    assert (log.first, log.last, log.last_term) == (1, 1, 0)
    log.sync()
    assert store.durable_state.entries == (FIRST_ENTRY,)


def test_only_what_changed_is_written() -> None:
    log, store = make_log()
    log.append(make_entry(6))
    log.sync()
    assert store.batches[-1].entries == (make_entry(6),)
    assert store.batches[-1].hard_state is None
    log.sync()
    assert len(store.batches) == 2


def test_a_commit_index_waits_for_the_next_batch() -> None:
    log, store = make_log()
    log.set_commit_index(5)
    log.sync()
    assert len(store.batches) == 1
    log.record_lease_duration(0.4)
    log.sync()
    assert store.durable_state.hard_state == HardState(1, "a", 5, 0.4, "cc")


def test_truncation_without_new_entries_is_persisted() -> None:
    log, store = make_log()
    log.truncate_from(4)
    log.sync()
    assert store.durable_state.entries[-1].position == 3


def test_any_sequence_is_read_back_as_it_was() -> None:
    rng = random.Random(2)
    for _ in range(60):
        log, store = make_log(12, 4)
        for _ in range(30):
            roll = rng.random()
            if roll < 0.5:
                log.append(make_entry(log.last + 1, log.last_term + rng.randrange(2)))
            elif roll < 0.65 and log.last > log.hard_state.commit:
                log.truncate_from(rng.randrange(log.hard_state.commit + 1, log.last + 1))
            elif roll < 0.75:
                log.set_commit_index(rng.randrange(log.hard_state.commit, log.last + 1))
            elif roll < 0.8:
                commit_index = log.hard_state.commit
                term = log.term_at(commit_index)
                assert term is not None
                configuration_index, configuration = log.configuration_at(commit_index)
                log.compact(
                    RaftSnapshot(commit_index, term, configuration, configuration_index, b"s"),
                    keep_entries=rng.randrange(4),
                )
            elif roll < 0.85:
                commit_index = log.hard_state.commit + rng.randrange(1, 9)
                term = log.term_at(commit_index) or log.last_term + 1
                log.install_snapshot(RaftSnapshot(commit_index, term, ONE_MEMBER_CONFIG, 2, b"i"))
            log.set_term(max(log.hard_state.term, log.last_term), log.hard_state.voted)
            if rng.random() < 0.5:
                log.sync()
                reloaded_log = RaftLog(store)
                assert reloaded_log.entries == log.entries
                assert reloaded_log.hard_state.commit <= log.hard_state.commit
                assert (
                    replace(reloaded_log.hard_state, commit=log.hard_state.commit) == log.hard_state
                )
                assert reloaded_log.configuration == log.configuration
                assert reloaded_log.configuration_index == log.configuration_index
                assert _find_inconsistency(store.durable_state) is None


# ----------------------------------------------------------------------------- Raft's invariants


def test_index_gap_older_term_and_truncating_a_committed_entry_are_refused() -> None:
    log, _ = make_log()
    with pytest.raises(RaftInvariantError, match="cannot follow"):
        log.append(make_entry(7))
    with pytest.raises(RaftInvariantError, match="term 0"):
        log.append(make_entry(6, 0))
    with pytest.raises(RaftInvariantError, match="entries up to 3 are already committed"):
        log.truncate_from(3)
    log.truncate_from(4)


def test_a_vote_is_given_once_and_terms_only_rise() -> None:
    log, _ = make_log()
    with pytest.raises(RaftInvariantError, match="cannot change its vote from 'a' to 'b'"):
        log.set_term(1, "b")
    with pytest.raises(RaftInvariantError, match="cannot change its vote from 'a' to ''"):
        log.set_term(1, "")
    with pytest.raises(RaftInvariantError, match="cannot decrease from 1 to 0"):
        log.set_term(0, "")
    log.set_term(2, "")
    log.set_term(2, "b")


def test_a_commit_index_neither_falls_nor_passes_the_log() -> None:
    log, _ = make_log()
    for index in (2, 6):
        with pytest.raises(RaftInvariantError, match="commit index"):
            log.set_commit_index(index)


def test_a_longer_lease_is_remembered_a_shorter_one_is_not() -> None:
    log, store = make_log()
    for lease_s in (0.4, 1.0, 0.4):
        log.record_lease_duration(lease_s)
    log.sync()
    assert store.durable_state.hard_state.largest_lease_s == 1.0


# ----------------------------------------------------------------------------------- members


def test_the_newest_configuration_counts_committed_or_not() -> None:
    log, store = make_log()
    log.append(
        RaftEntry(
            encode_config_command(ConfigurationChange(ONE_MEMBER_CONFIG, TWO_MEMBER_CONFIG)), 6, 1
        )
    )
    assert (log.configuration, log.configuration_index) == (TWO_MEMBER_CONFIG, 6)
    assert log.configuration_at(5) == (2, ONE_MEMBER_CONFIG)
    log.sync()
    assert RaftLog(store).configuration == TWO_MEMBER_CONFIG
    log.truncate_from(6)
    assert (log.configuration, log.configuration_index) == (ONE_MEMBER_CONFIG, 2)


def test_configuration_of_another_cluster_is_refused() -> None:
    log, store = make_log()
    assert store.durable_state.hard_state.cluster_id == "cc"
    foreign_config = RaftConfiguration("dd", 7, (SERVER_A,))
    with pytest.raises(RaftInvariantError, match="belongs to cluster cc"):
        log.append(
            RaftEntry(
                encode_config_command(ConfigurationChange(ONE_MEMBER_CONFIG, foreign_config)), 6, 1
            )
        )
    log, _ = make_log()
    with pytest.raises(RaftInvariantError, match="belongs to cluster cc"):
        log.install_snapshot(RaftSnapshot(9, 2, foreign_config, 2, b""))


# ---------------------------------------------------------------------------------- snapshots


def test_snapshot_and_log_compaction_are_written_in_one_batch() -> None:
    log, store = make_log(9, 8)
    log.compact(RaftSnapshot(8, 1, ONE_MEMBER_CONFIG, 2, b"state"), keep_entries=2)
    log.sync()
    [batch] = store.batches[1:]
    assert (batch.first, batch.snapshot) == (6, RaftSnapshot(8, 1, ONE_MEMBER_CONFIG, 2, b"state"))
    assert [log_entry.position for log_entry in store.durable_state.entries] == [6, 7, 8, 9]
    assert log.configuration == ONE_MEMBER_CONFIG


def test_a_snapshot_of_what_is_not_committed_here_is_refused() -> None:
    log, _ = make_log(9, 5)
    for index, term in ((6, 1), (5, 2)):
        with pytest.raises(RaftInvariantError, match="not committed"):
            log.compact(RaftSnapshot(index, term, ONE_MEMBER_CONFIG, 2, b""), keep_entries=0)


def test_an_installed_snapshot_replaces_what_contradicts_it() -> None:
    log, store = make_log(9, 5)
    log.set_term(2, "")
    log.install_snapshot(RaftSnapshot(8, 2, TWO_MEMBER_CONFIG, 7, b"theirs"))
    log.sync()
    assert [(log_entry.position, log_entry.term) for log_entry in store.durable_state.entries] == [
        (8, 2)
    ]
    assert (log.configuration, log.configuration_index) == (TWO_MEMBER_CONFIG, 7)
    assert log.hard_state.commit == 8


def test_installed_snapshot_keeps_later_entries() -> None:
    log, store = make_log(9, 5)
    log.install_snapshot(RaftSnapshot(8, 1, TWO_MEMBER_CONFIG, 7, b"theirs"))
    log.sync()
    assert [log_entry.position for log_entry in store.durable_state.entries] == [8, 9]


def test_an_old_snapshot_is_refused() -> None:
    log, _ = make_log(9, 5)
    with pytest.raises(RaftInvariantError, match="outdated snapshot"):
        log.install_snapshot(RaftSnapshot(5, 1, ONE_MEMBER_CONFIG, 2, b""))


def test_reading_is_bounded_but_gives_one_entry_at_least() -> None:
    log, _ = make_log(9)
    command_size = len(make_entry(4).command)
    assert len(log.read_from(4, bytes_max=0, count_max=9)) == 1
    assert len(log.read_from(4, bytes_max=3 * command_size, count_max=9)) == 3
    assert len(log.read_from(4, bytes_max=10**6, count_max=2)) == 2
    assert log.read_from(10, bytes_max=10**6, count_max=2) == ()


def test_every_sync_fails_after_one_failed_sync() -> None:
    log, store = make_log()
    store.is_full = True
    log.append(make_entry(6))
    with pytest.raises(StoreError):
        log.sync()
    store.is_full = False
    with pytest.raises(StoreError):
        log.sync()


def test_corrupt_membership_entry_is_rejected() -> None:
    log, _ = make_log()
    with pytest.raises(InvalidValue):
        log.append(RaftEntry(b"\x02garbage", 6, 1))
