"""The SQLite store under kill -9, a full disk, a torn or corrupt file, and a double start."""

import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from dnslb.election.raft.consensus.log import (
    FIRST_ENTRY,
    AcceptedRun,
    ConfigurationChange,
    HardState,
    RaftConfiguration,
    RaftEntry,
    RaftLog,
    RaftServer,
    RaftSnapshot,
    StoredMember,
    encode_config_command,
    encode_regular_command,
)
from dnslb.election.raft.storage.sqlite_store import (
    DATABASE_NAME,
    DELETE_BATCH_ENTRIES_MAX,
    SqliteStore,
    copy_store,
)
from dnslb.errors import StoreError
from tests.election.raft.storage.writer_process import (
    ENTRIES_KEPT,
    ENTRIES_PER_COMPACTION,
    make_command,
)

REPO_ROOT = Path(__file__).resolve().parents[4]


def read_store(directory: Path) -> StoredMember:
    store = SqliteStore(directory)
    try:
        return store.load()
    finally:
        store.close()


def write_store(directory: Path, end_index: int = 12) -> StoredMember:
    """A store with some entries and a snapshot, cleanly closed."""
    store = SqliteStore(directory)
    log = RaftLog(store)
    log.set_term(3, "b")
    for index in range(2, end_index):
        log.append(RaftEntry(make_command(index), index, 3))
    log.set_commit_index(end_index - 3)
    log.record_lease_duration(0.4)
    log.compact(
        RaftSnapshot(end_index - 4, 3, RaftConfiguration(), 0, b"the state"), keep_entries=2
    )
    log.begin_run("0a")
    log.sync()
    log.close()
    return read_store(directory)


# ------------------------------------------------------------------------------- what it keeps


def test_first_start_creates_a_unique_persistent_incarnation_id(tmp_path: Path) -> None:
    initial_state = read_store(tmp_path)
    assert (initial_state.hard_state, initial_state.entries, initial_state.snapshot) == (
        HardState(),
        (),
        None,
    )
    assert len(bytes.fromhex(initial_state.incarnation)) == 8
    assert read_store(tmp_path).incarnation == initial_state.incarnation
    other_directory = tmp_path / "other"
    other_directory.mkdir()
    assert read_store(other_directory).incarnation != initial_state.incarnation


def test_a_store_that_is_in_use_can_be_copied(tmp_path: Path) -> None:
    """The copy includes the content of its write-ahead log."""
    stored_member, copy_dir = write_store(tmp_path), tmp_path / "copy"
    copy_dir.mkdir()
    store = SqliteStore(tmp_path)
    log = RaftLog(store)
    log.append(RaftEntry(make_command(12), 12, 3))
    log.sync()
    copy_store(tmp_path, copy_dir)
    store.close()
    assert read_store(copy_dir).entries == (
        *stored_member.entries,
        RaftEntry(make_command(12), 12, 3),
    )


def test_copying_a_missing_store_creates_nothing(tmp_path: Path) -> None:
    copy_store(tmp_path / "never made", tmp_path)
    assert [*tmp_path.iterdir()] == []


def test_what_was_committed_is_read_back(tmp_path: Path) -> None:
    stored_member = write_store(tmp_path)
    assert stored_member.hard_state == HardState(3, "b", 9, 0.4, "")
    assert [entry.position for entry in stored_member.entries] == [6, 7, 8, 9, 10, 11]
    assert stored_member.entries[-1] == RaftEntry(make_command(11), 11, 3)
    assert stored_member.snapshot == RaftSnapshot(8, 3, RaftConfiguration(), 0, b"the state")


def _set_sole_member(log: RaftLog, member: RaftServer) -> None:
    old_config = log.configuration
    change = ConfigurationChange(old_config, RaftConfiguration("c1", 1, (member,)))
    log.append(RaftEntry(encode_config_command(change), log.last + 1, 3))


def test_run_ids_of_this_directory_and_of_members_are_persisted(tmp_path: Path) -> None:
    write_store(tmp_path)
    log = RaftLog(SqliteStore(tmp_path))
    _set_sole_member(log, RaftServer("b", "b:1", "voter", "bb"))
    log.begin_run("0b")
    log.accept_run("b", AcceptedRun("bb", "01"))
    log.accept_run("b", AcceptedRun("bb", "02"))
    log.accept_run("c", AcceptedRun("cc", "03"))
    log.sync()
    log.close()
    log = RaftLog(SqliteStore(tmp_path))
    assert [log.has_run_id(run_id) for run_id in ("0a", "0b", "0c")] == [True, True, False]
    assert [log.accepted_run_id(member_id) for member_id in "bc"] == ["02", ""]
    _set_sole_member(log, RaftServer("b", "b:1", "voter", "b2"))
    assert log.accepted_run_id("b") == "", "it lost its state directory, and what ran there"
    log.close()


@pytest.mark.parametrize(
    ("commit_count", "remaining_count"), [(1, 2 * DELETE_BATCH_ENTRIES_MAX), (3, 6)]
)
def test_long_log_is_deleted_in_batches(
    tmp_path: Path, commit_count: int, remaining_count: int
) -> None:
    """A commit that deleted all of it at once would hold up heartbeats."""
    log = RaftLog(SqliteStore(tmp_path))
    log.set_term(3, "b")
    for index in range(2, 3 * DELETE_BATCH_ENTRIES_MAX):
        log.append(RaftEntry(make_command(index), index, 3))
    log.set_commit_index(log.last)
    log.sync()
    log.compact(RaftSnapshot(log.last, 3, RaftConfiguration(), 0, b"the state"), keep_entries=2)
    for _ in range(commit_count):
        log.append(RaftEntry(make_command(log.last + 1), log.last + 1, 3))
        log.sync()
    log.close()
    assert len(read_store(tmp_path).entries) == remaining_count


def test_database_uses_wal_with_full_sync_and_exclusive_locking(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path)
    execute = store._database.execute
    assert execute("pragma journal_mode").fetchone() == ("wal",)
    assert execute("pragma synchronous").fetchone() == (2,)
    assert execute("pragma locking_mode").fetchone() == ("exclusive",)
    store.close()


def test_database_file_is_readable_only_by_its_owner(tmp_path: Path) -> None:
    read_store(tmp_path)
    assert (tmp_path / DATABASE_NAME).stat().st_mode & 0o777 == 0o600


def test_opening_a_store_that_is_in_use_is_refused(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path)
    with pytest.raises(StoreError, match="in use by another process"):
        SqliteStore(tmp_path)
    store.close()
    read_store(tmp_path)


def test_closed_store_refuses_writes(tmp_path: Path) -> None:
    log = RaftLog(SqliteStore(tmp_path))
    log.close()
    with pytest.raises(StoreError, match="closed"):
        log.sync()


# --------------------------------------------------------------------------------- kill, full


def start_writer(directory: Path, *arguments: str) -> subprocess.Popen[str]:
    argv = [
        sys.executable,
        "-m",
        "tests.election.raft.storage.writer_process",
        str(directory),
        *arguments,
    ]
    return subprocess.Popen(argv, cwd=REPO_ROOT, stdout=subprocess.PIPE, text=True)


def assert_durable_entries_intact(
    stored_member: StoredMember, durable_index: int, durable_term: int
) -> None:
    """Check that everything reported as durable is present and intact."""
    assert stored_member.hard_state.term >= durable_term
    assert stored_member.entries[-1].position >= durable_index
    for entry in stored_member.entries:
        assert entry in (
            FIRST_ENTRY,
            RaftEntry(make_command(entry.position), entry.position, entry.term),
        )
    if durable_index >= ENTRIES_PER_COMPACTION:
        assert stored_member.snapshot is not None
        assert stored_member.snapshot.state == b"state of %d" % stored_member.snapshot.index
        assert stored_member.entries[0].position == stored_member.snapshot.index - ENTRIES_KEPT


def kill_and_verify(directory: Path, line_count: int) -> None:
    with start_writer(directory) as process:
        assert process.stdout is not None
        output_lines = [process.stdout.readline() for _ in range(line_count)]
        process.send_signal(signal.SIGKILL)
        output_lines += process.stdout.readlines()
    index, term = map(int, [line for line in output_lines if line.endswith("\n")][-1].split())
    assert_durable_entries_intact(read_store(directory), index, term)


@pytest.mark.slow
def test_kill_9_loses_nothing_that_was_durable(tmp_path: Path) -> None:
    for line_count in (1, 13, 39, 64):
        kill_and_verify(tmp_path, line_count)


@pytest.mark.long
def test_repeated_kill_9_loses_nothing_that_was_durable(tmp_path: Path) -> None:
    rng = random.Random(4)
    for _ in range(200):
        kill_and_verify(tmp_path, rng.randrange(1, 150))


@pytest.mark.slow
def test_write_to_a_full_disk_fails_and_is_not_applied(tmp_path: Path) -> None:
    with start_writer(tmp_path, "150000") as process:
        output, _ = process.communicate()
    *progress_lines, failure_line, refusal_line = output.splitlines()
    assert failure_line.startswith("failed: The Raft store")
    assert "was not applied" in failure_line
    assert refusal_line.startswith("refused: ")
    assert "no longer accepts writes" in refusal_line
    index, term = map(int, progress_lines[-1].split())
    stored_member = read_store(tmp_path)
    assert_durable_entries_intact(stored_member, index, term)
    assert stored_member.entries[-1].position == index
    assert stored_member.hard_state.term == term


# ------------------------------------------------------------------------------- torn, rotten


@pytest.mark.slow
def test_wal_truncated_at_any_point_recovers_to_an_earlier_commit(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path)
    log = RaftLog(store)
    log_versions: list[tuple[RaftEntry, ...]] = [()]
    for index in range(2, 9):
        log.append(RaftEntry(encode_regular_command(b"x" * 700, index), index, 0))
        log.sync()
        log_versions.append(tuple(log.entries))
    wal_path = tmp_path / f"{DATABASE_NAME}-wal"
    database_path, wal_size = tmp_path / DATABASE_NAME, wal_path.stat().st_size
    recovered_versions = set()
    for truncated_size in range(wal_size, 0, -1499):
        torn_directory = tmp_path / "torn"
        shutil.rmtree(torn_directory, ignore_errors=True)
        torn_directory.mkdir()
        shutil.copy(database_path, torn_directory / DATABASE_NAME)
        (torn_directory / f"{DATABASE_NAME}-wal").write_bytes(
            wal_path.read_bytes()[:truncated_size]
        )
        recovered_versions.add(log_versions.index(read_store(torn_directory).entries))
    log.close()
    assert len(recovered_versions) > 5


def copy_with_flipped_bit(directory: Path, offset: int) -> Path:
    corrupt_directory = directory / "rotten"
    shutil.rmtree(corrupt_directory, ignore_errors=True)
    corrupt_directory.mkdir()
    data = bytearray((directory / DATABASE_NAME).read_bytes())
    data[offset] ^= 0x10
    (corrupt_directory / DATABASE_NAME).write_bytes(data)
    return corrupt_directory


@pytest.mark.slow
def test_flipped_bit_is_detected_or_harmless(tmp_path: Path) -> None:
    stored_member = write_store(tmp_path)
    size = (tmp_path / DATABASE_NAME).stat().st_size
    rng = random.Random(1)
    refusal_count = 0
    for _ in range(80):
        corrupt_directory = copy_with_flipped_bit(tmp_path, rng.randrange(size))
        try:
            assert read_store(corrupt_directory) == stored_member
        except StoreError:
            refusal_count += 1
    assert refusal_count > 5


ERRORS_BY_STATEMENT = {
    "update log set command = x'0001' where position = 9": "checksum mismatch in entry 9",
    "delete from log where position = 8": "entry 9 of term 3 follows 7",
    "delete from log where position > 8": "entries up to 9 are committed, but its log ends at 8",
    "delete from log": "its log is missing",
    "delete from facts": "term and vote are missing",
    "update facts set digest = 1": "checksum mismatch in table facts",
    "delete from snapshot": "its log begins at index 6, but no snapshot covers the earlier entries",
    "update snapshot set content = x'00'": "checksum mismatch in table snapshot",
    "update runs set run = '0c'": "checksum mismatch in the run ids",
    "drop table log": "no such table: log",
}


@pytest.mark.parametrize("statement", ERRORS_BY_STATEMENT)
def test_damage_is_refused_with_advice(tmp_path: Path, statement: str) -> None:
    write_store(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE_NAME)) as connection, connection:
        connection.execute(statement)
    connection.close()
    with pytest.raises(StoreError) as exc_info:
        read_store(tmp_path)
    assert ERRORS_BY_STATEMENT[statement] in str(exc_info.value)
    if "no such table" not in ERRORS_BY_STATEMENT[statement]:
        assert "remove-server" in str(exc_info.value)


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ("pragma user_version = 2", "has format 2, but this dnslb reads format 1"),
        ("pragma application_id = 7", "another program's database"),
    ],
)
def test_what_another_program_wrote_is_refused(tmp_path: Path, statement: str, reason: str) -> None:
    write_store(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE_NAME)) as connection, connection:
        connection.execute(statement)
    connection.close()
    with pytest.raises(StoreError, match=reason):
        read_store(tmp_path)


@pytest.mark.parametrize("content", [b"not a database at all, but long enough", b"\0" * 8192])
def test_file_that_is_not_a_database_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / DATABASE_NAME).write_bytes(content)
    with pytest.raises(StoreError):
        read_store(tmp_path)


def test_a_truncated_database_is_refused(tmp_path: Path) -> None:
    write_store(tmp_path)
    path = tmp_path / DATABASE_NAME
    os.truncate(path, path.stat().st_size // 2)
    with pytest.raises(StoreError):
        read_store(tmp_path)


def test_a_symbolic_link_is_not_followed(tmp_path: Path) -> None:
    (tmp_path / DATABASE_NAME).symlink_to(tmp_path / "elsewhere")
    with pytest.raises(StoreError, match="cannot be created"):
        SqliteStore(tmp_path)
    assert not (tmp_path / "elsewhere").exists()
