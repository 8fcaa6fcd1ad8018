"""After space was allocated, a failover and its snapshot enlarge none of the database's files."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftEntry,
    RaftLog,
    RaftSnapshot,
    encode_regular_command,
)
from dnslb.election.raft.storage.sqlite_store import SqliteStore, copy_store

FAILOVER_BYTES = 200_000
ENTRY_COUNT = 200


@pytest.fixture
def store(tmp_path: Path) -> Iterator[SqliteStore]:
    (tmp_path / "member").mkdir()
    with contextlib.closing(SqliteStore(tmp_path / "member")) as sqlite_store:
        sqlite_store._database.execute("pragma synchronous = off")
        yield sqlite_store


def file_sizes(store: SqliteStore) -> dict[str, int]:
    return {path.name: path.stat().st_size for path in store.path.parent.iterdir()}


def reserve(store: SqliteStore) -> None:
    list(store.reserve(FAILOVER_BYTES, 0))


def store_failover(log: RaftLog) -> None:
    """Write enough entries to make SQLite reuse its WAL, and then a snapshot."""
    command = encode_regular_command(b"x" * (2 * FAILOVER_BYTES // ENTRY_COUNT - 100), 1)
    log.set_term(1, "a")
    for index in range(2, ENTRY_COUNT):
        log.append(RaftEntry(command, index, 1))
        log.set_commit_index(index)
        log.sync()
    snapshot = RaftSnapshot(ENTRY_COUNT - 1, 1, RaftConfiguration(), 0, b"x" * FAILOVER_BYTES)
    log.compact(snapshot, keep_entries=ENTRY_COUNT)
    log.sync()


def test_failover_needs_no_new_space_and_survives_a_crash(
    store: SqliteStore, tmp_path: Path
) -> None:
    log = RaftLog(store)
    reserve(store)
    assert store.is_in_place()
    sizes = file_sizes(store)
    store_failover(log)
    store._database.execute("pragma wal_checkpoint")
    log.set_term(2, "b")
    log.sync()
    assert file_sizes(store) == sizes
    copy_store(store.path.parent, tmp_path)
    with contextlib.closing(SqliteStore(tmp_path)) as copy:
        assert copy.load().hard_state.term == 2
        assert copy.load().entries[-1].position == ENTRY_COUNT - 1


def test_full_disk_is_an_error_only_while_space_is_missing(
    store: SqliteStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = RaftLog(store)
    reserve(store)
    full_disk = os.statvfs_result((4096, 4096, 1000, 0, 0, 100, 50, 50, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda path: full_disk)
    reserve(store)
    store_failover(log)
    with pytest.raises(OSError, match="MB are free"):
        reserve(store)
    log.set_term(2, "b")
    log.sync()


def test_interrupted_allocation_is_finished_later(store: SqliteStore) -> None:
    next(store.reserve(FAILOVER_BYTES, 0))
    reserve(store)
    [(free_pages,)] = store._database.execute("pragma freelist_count")
    assert free_pages * 4096 >= 3 * FAILOVER_BYTES
    assert not store._database.execute("pragma table_info(filler)").fetchall()


def test_space_is_examined_again_only_after_a_change(store: SqliteStore) -> None:
    reserve(store)
    statements: list[str] = []
    store._database.set_trace_callback(statements.append)
    reserve(store)
    assert statements == []
    sizes = file_sizes(store)
    list(store.reserve(2 * FAILOVER_BYTES, 0))
    assert file_sizes(store) != sizes
