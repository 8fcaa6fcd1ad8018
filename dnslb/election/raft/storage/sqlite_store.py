"""Stores a member's Raft log, term, vote and snapshot in one SQLite database.

They share a database because truncating the log and writing the snapshot that replaces it must be
one transaction (`docs/internals/decisions.md`). Corruption raises an error with recovery steps; it
is never read as an empty store.
"""

import contextlib
import os
import secrets
import shutil
import sqlite3
import struct
import tempfile
import zlib
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import msgspec

from dnslb.election.raft.consensus.log import (
    AcceptedRun,
    HardState,
    RaftEntry,
    RaftSnapshot,
    StoredMember,
    WriteBatch,
)
from dnslb.election.raft.storage.sqlite_space import reserve_space
from dnslb.election.state_directory import REPLACED_SUFFIX, FileStamp, open_and_chown, read_stamp
from dnslb.errors import StoreError
from dnslb.net.system.file_io_timeouts import sync_directory
from dnslb.net.system.path_checks import exists, is_file

DATABASE_NAME = "raft.sqlite"
APPLICATION_ID = 0x646E736C
FORMAT_VERSION = 1
DELETE_BATCH_ENTRIES_MAX = 256
DELETE_BATCH_BYTES_MAX = 1024 * 1024
COPY_ATTEMPTS_MAX = 20
_RECOVERY_ADVICE = (
    "dnslb never resets the store automatically, because it may hold an election vote or "
    "the only copy of recent changes. If the other members have a leader, run 'dnslbctl "
    "raft remove-server NAME' on one of them, move this directory away, and restart this "
    "member; dnslbctl status then shows how to add it again. If they have no leader, "
    "restore a backup of the whole directory. A backup is safe only if this member has "
    "not run since it was taken."
)

_SCHEMA = """
create table log (
    position integer primary key, term integer not null, command blob not null,
    digest integer not null
) strict;
create table facts (
    one integer primary key check (one = 1), content blob not null, digest integer not null
) strict;
create table snapshot (
    one integer primary key check (one = 1), content blob not null, digest integer not null
) strict;
"""
_RUN_IDS_SCHEMA = """
create table if not exists runs (
    run text primary key, digest integer not null
) strict, without rowid;
create table if not exists accepted (
    member text primary key, incarnation text not null, run text not null, digest integer not null
) strict, without rowid;
"""
"""The tables for run ids. A database of 0.1.0 has the same format version, but lacks them."""


class _HardStateRow(msgspec.Struct, forbid_unknown_fields=True):
    """The single row of the `facts` table. The field names are a stored format."""

    incarnation: str
    facts: HardState


_encode_msgpack = msgspec.msgpack.Encoder(order="deterministic").encode
_hard_state_decoder = msgspec.msgpack.Decoder(_HardStateRow)
_snapshot_decoder = msgspec.msgpack.Decoder(RaftSnapshot)


class SqliteStore:
    """Implements `log.RaftStorage` with SQLite.

    ``directory`` must exist. A missing database is created, with a new incarnation. Raises
    `StoreError` if the database is corrupt, in use, or of an unsupported format.

    `commit` returns once SQLite has synced its write-ahead log (WAL with synchronous=FULL). After a
    write error the store rejects all commits, because its contents are unknown until it is
    reopened.
    """

    def __init__(self, directory: Path) -> None:
        self.path = directory / DATABASE_NAME
        self._fatal_error: str | None = None
        self._open()

    def _open(self) -> None:
        _create_file_if_missing(self.path)
        try:
            self._database = sqlite3.connect(self.path, timeout=0, isolation_level=None)
        except sqlite3.Error as error:
            raise StoreError(f"The Raft store {self.path} cannot be opened: {error}.") from error
        try:
            self._initialize_database()
            self._stored_member = self._read_member()
        except BaseException:
            self._database.close()
            raise
        self._accepted_runs_by_member = dict(self._stored_member.accepted_runs)
        self._file_stamps = self._read_file_stamps()
        self._was_changed_externally = False
        # The arguments of the last `reserve`, if it succeeded and nothing was written since.
        self._reserved_sizes: tuple[int, int] | None = None

    def load(self) -> StoredMember:
        """Return the contents of the database as of when it was opened."""
        return self._stored_member

    def close(self) -> None:
        self._fatal_error = self._fatal_error or "it is closed"
        self._database.close()

    # ------------------------------------------------------------------------------- opening

    def _initialize_database(self) -> None:
        with self._translate_read_errors():
            execute = self._database.execute
            execute("pragma locking_mode = exclusive")
            [journal_mode] = execute("pragma journal_mode = wal").fetchone()
            if journal_mode != "wal":
                raise StoreError(
                    f"The Raft store {self.path} is on a file system that does not support "
                    f"SQLite's write-ahead log (journal mode {journal_mode}). Set --raft-dir to a "
                    "directory on another file system."
                )
            execute("pragma synchronous = full")
            execute("pragma cell_size_check = on")
            execute("begin exclusive")
            [application_id] = execute("pragma application_id").fetchone()
            [table_count] = execute("select count(*) from sqlite_schema").fetchone()
            if (application_id, table_count) == (0, 0):
                for statement in filter(str.strip, _SCHEMA.split(";")):
                    execute(statement)
                execute(f"pragma application_id = {APPLICATION_ID}")
                execute(f"pragma user_version = {FORMAT_VERSION}")
                self._write_hard_state(secrets.token_hex(8), HardState())
            elif application_id != APPLICATION_ID:
                raise StoreError(f"{self.path} is another program's database: {_RECOVERY_ADVICE}")
            [version] = execute("pragma user_version").fetchone()
            if version == FORMAT_VERSION:
                for statement in filter(str.strip, _RUN_IDS_SCHEMA.split(";")):
                    execute(statement)
            execute("commit")

    def _read_member(self) -> StoredMember:
        with self._translate_read_errors():
            execute = self._database.execute
            [version] = execute("pragma user_version").fetchone()
            if version != FORMAT_VERSION:
                raise StoreError(
                    f"The Raft store {self.path} has format {version}, but this dnslb reads "
                    f"format {FORMAT_VERSION}: run the dnslb version that wrote it."
                )
            [integrity] = execute("pragma quick_check(1)").fetchone()
            if integrity != "ok":
                raise self._corruption_error(integrity)
            rows = execute("select content, digest from facts").fetchall()
            state_row = _hard_state_decoder.decode(self._verified_content(rows, "facts") or b"")
            rows = execute("select content, digest from snapshot").fetchall()
            snapshot_bytes = self._verified_content(rows, "snapshot")
            snapshot = None if snapshot_bytes is None else _snapshot_decoder.decode(snapshot_bytes)
            entries = []
            log_query = "select position, term, command, digest from log order by position"
            for index, term, command, digest in execute(log_query):
                if _entry_checksum(index, term, command) != digest:
                    raise self._corruption_error(f"checksum mismatch in entry {index}")
                entries.append(RaftEntry(command, index, term))
            runs_by_member = self._load_run_ids()
            stored_member = StoredMember(
                state_row.incarnation, state_row.facts, tuple(entries), snapshot, runs_by_member
            )
            if (reason := _find_inconsistency(stored_member)) is not None:
                raise self._corruption_error(reason)
            self._incarnation = state_row.incarnation
            self._oldest_index = entries[0].position if entries else 0
            return stored_member

    def _load_run_ids(self) -> dict[str, AcceptedRun]:
        """Load our own run ids, and return the accepted run ids of the other members."""
        execute = self._database.execute
        runs_by_member = {}
        self._run_ids: set[str] = set()
        for run_id, digest in execute("select run, digest from runs"):
            if _checksum(run_id) != digest:
                raise self._corruption_error("checksum mismatch in the run ids")
            self._run_ids.add(run_id)
        for member, incarnation, run_id, digest in execute("select * from accepted"):
            if _checksum(member, incarnation, run_id) != digest:
                raise self._corruption_error("checksum mismatch in the run ids of other members")
            runs_by_member[member] = AcceptedRun(incarnation, run_id)
        return runs_by_member

    def _verified_content(self, rows: list[tuple[bytes, int]], table: str) -> bytes | None:
        """Return the checksum-verified content of a single-row table, or None if it is empty."""
        for content, digest in rows:
            if zlib.crc32(content) != digest:
                raise self._corruption_error(f"checksum mismatch in table {table}")
            return content
        if table == "facts":
            raise self._corruption_error("term and vote are missing")
        return None

    @contextlib.contextmanager
    def _translate_read_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
                raise StoreError(
                    f"The Raft store {self.path} is in use by another process; stop that dnslb "
                    "first."
                ) from error
            raise StoreError(f"The Raft store {self.path} cannot be opened: {error}.") from error
        except (sqlite3.Error, msgspec.MsgspecError, ValueError, TypeError) as error:
            raise self._corruption_error(str(error)) from error

    def _corruption_error(self, reason: str) -> StoreError:
        return StoreError(f"The Raft store {self.path} is damaged: {reason}. {_RECOVERY_ADVICE}")

    def has_run(self, run: str) -> bool:
        return run in self._run_ids

    # ----------------------------------------------------------------- files that have vanished

    def _read_file_stamps(self) -> tuple[FileStamp | None, FileStamp | None]:
        return read_stamp(self.path), read_stamp(Path(f"{self.path}-wal"))

    def is_in_place(self) -> bool:
        """Return whether the path still holds the open database, unmodified by others."""
        return not self._was_changed_externally and self._read_file_stamps() == self._file_stamps

    def is_replaced(self) -> bool:
        """Return whether a different database file is now at the path."""
        return read_stamp(self.path) is not None and not self.is_in_place()

    def rewrite(
        self, hard_state: HardState, entries: tuple[RaftEntry, ...], snapshot: RaftSnapshot | None
    ) -> Path | None:
        """Write a new database for the same member at the path, and switch to it.

        The content comes from memory, since the open files may have been overwritten. Returns the
        path to which an existing database was moved, if there was one. Raises `StoreError` on
        failure; the open database then stays in use, unless the new one is already in place.
        """
        first_index = entries[0].position
        batch = WriteBatch(
            first=first_index,
            rewrite_from=first_index,
            entries=entries,
            hard_state=hard_state,
            snapshot=snapshot,
            incarnation=self._incarnation,
            run_ids=tuple(self._run_ids),
            accepted_runs=self._accepted_runs_by_member,
        )
        directory = self.path.parent
        try:
            with tempfile.TemporaryDirectory(prefix=".rewrite-", dir=directory) as temp_dir:
                os.close(open_and_chown(Path(temp_dir), os.O_RDONLY | os.O_DIRECTORY))
                with contextlib.closing(SqliteStore(Path(temp_dir))) as new_store:
                    new_store.commit(batch)
                if exists(Path(f"{new_store.path}-wal")):
                    # A leftover WAL file is the only sign that closing failed to merge it into the
                    # database.
                    raise StoreError(
                        f"{self.path} cannot be written completely; check the disk and its free "
                        "space."
                    )
                backup_path = _move_database_to_backup(self.path)
                os.rename(new_store.path, self.path)
            sync_directory(directory)
        except OSError as error:
            raise StoreError(f"{self.path} cannot be written: {error.strerror}.") from error
        # SQLite detects that its file has moved, so closing it does not touch the new database.
        self._database.close()
        self._fatal_error = "it could not be opened after it was rewritten"
        self._open()
        self._fatal_error = None
        return backup_path

    # ------------------------------------------------------------------------------- writing

    def commit(self, batch: WriteBatch) -> None:
        if self._fatal_error is not None:
            raise StoreError(
                f"The Raft store {self.path} no longer accepts writes: {self._fatal_error}."
            )
        execute = self._database.execute
        self._was_changed_externally = not self.is_in_place()
        try:
            execute("begin immediate")
            if batch.snapshot is not None:
                self._write_single_row("snapshot", _encode_msgpack(batch.snapshot))
            execute("delete from log where position >= ?", (batch.rewrite_from,))
            oldest_index = self._delete_compacted(batch.first)
            log_rows = (
                (index, term, command, _entry_checksum(index, term, command))
                for command, index, term in batch.entries
            )
            self._database.executemany("insert into log values (?, ?, ?, ?)", log_rows)
            run_rows = ((run, _checksum(run)) for run in batch.run_ids)
            self._database.executemany("insert into runs values (?, ?)", run_rows)
            self._database.executemany(
                "insert or replace into accepted values (?, ?, ?, ?)",
                ((peer, *run, _checksum(peer, *run)) for peer, run in batch.accepted_runs.items()),
            )
            incarnation = batch.incarnation or self._incarnation
            if batch.hard_state is not None:
                self._write_hard_state(incarnation, batch.hard_state)
            execute("commit")
            self._incarnation = incarnation
            self._oldest_index = oldest_index
            self._run_ids.update(batch.run_ids)
            self._accepted_runs_by_member.update(batch.accepted_runs)
            self._note_own_write()
        except sqlite3.Error as error:
            self._fatal_error = str(error)
            with contextlib.suppress(sqlite3.Error):
                execute("rollback")
            raise StoreError(
                f"The Raft store {self.path} cannot be written: {error}; the change was not "
                "applied. Free up space or fix the disk."
            ) from error

    def reserve(self, growth_bytes: int, snapshot_bytes: int) -> Iterator[None]:
        """Allocate the space for a state that grows by ``growth_bytes``. Raises OSError.

        Other calls may run between the steps. Files that someone else has changed are left alone.
        """
        if self._reserved_sizes == (growth_bytes, snapshot_bytes):
            return
        database = self._database
        steps = reserve_space(database, self.path, growth_bytes, snapshot_bytes)
        while self._fatal_error is None and database is self._database and self.is_in_place():
            try:
                is_complete = next(steps, True)
            except sqlite3.Error as error:
                raise OSError(str(error)) from error
            finally:
                self._note_own_write()
            if is_complete:
                self._reserved_sizes = growth_bytes, snapshot_bytes
                return
            yield

    def _note_own_write(self) -> None:
        """Remember the database files' metadata after our own write, so that external changes can
        be detected.

        Also records whether one of the files was deleted or replaced since the previous call.
        """
        self._reserved_sizes = None
        old_stamps, self._file_stamps = self._file_stamps, self._read_file_stamps()
        self._was_changed_externally |= any(
            old_stamp is not None and (new_stamp is None or new_stamp.inode != old_stamp.inode)
            for old_stamp, new_stamp in zip(old_stamps, self._file_stamps, strict=True)
        )

    def _delete_compacted(self, first_index: int) -> int:
        """Delete a limited batch of entries before ``first_index``; return the oldest index left.

        Deleting a long log at once would delay heartbeats. The leftover entries are harmless, and
        later commits delete them.
        """
        if self._oldest_index >= first_index:
            return self._oldest_index
        execute = self._database.execute
        total_bytes = 0
        end_index = first_index
        query = "select position, length(command) from log where position < ? order by position"
        rows = execute(f"{query} limit {DELETE_BATCH_ENTRIES_MAX}", (first_index,)).fetchall()
        for position, length in rows:
            total_bytes = total_bytes + length
            end_index = position + 1
            if total_bytes >= DELETE_BATCH_BYTES_MAX:
                break
        execute("delete from log where position < ?", (end_index,))
        return end_index

    def _write_hard_state(self, incarnation: str, hard_state: HardState) -> None:
        self._write_single_row("facts", _encode_msgpack(_HardStateRow(incarnation, hard_state)))

    def _write_single_row(self, table: str, content: bytes) -> None:
        """Replace the content of a single-row table, and its checksum."""
        statement = f"insert or replace into {table} values (1, ?, ?)"
        self._database.execute(statement, (content, zlib.crc32(content)))


def missing_store_reason(directory: Path) -> str | None:
    """Return why the directory is not a Raft member's state directory, without modifying it.

    Return None if it holds a member's state, or if only opening the store would tell.
    """
    path = directory / DATABASE_NAME
    if not is_file(path):
        return f"{directory} is not the directory of a Raft member: there is no {DATABASE_NAME}."
    try:
        database = sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", timeout=0, uri=True)
        with contextlib.closing(database):
            [application_id] = database.execute("pragma application_id").fetchone()
    except sqlite3.Error:
        return None
    if application_id == APPLICATION_ID:
        return None
    return f"{path} was not written by dnslb, or its initialization never finished."


def copy_store(directory: Path, destination: Path) -> None:
    """Copy a member's database for inspection, even while that member is running.

    No member may ever run on the copy. Does nothing if there is no database yet. Raises
    `StoreError` on failure.
    """
    paths = [directory / f"{DATABASE_NAME}{suffix}" for suffix in ("", "-wal")]
    try:
        for _ in range(COPY_ATTEMPTS_MAX):
            initial_versions_by_path = _file_versions(paths)
            for path in initial_versions_by_path:
                shutil.copyfile(path, destination / path.name)
            if _file_versions(paths) == initial_versions_by_path:
                return
    except OSError as err:
        raise StoreError(f"The Raft store {paths[0]} cannot be copied: {err.strerror}.") from err
    raise StoreError(
        f"The Raft store {paths[0]} kept changing while it was being copied; try again."
    )


def _file_versions(paths: list[Path]) -> dict[Path, tuple[int, int, int]]:
    """Return the inode, size and modification time of each path that exists."""
    versions_by_path = {}
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            file_stat = path.stat()
            versions_by_path[path] = (file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns)
    return versions_by_path


def _move_database_to_backup(path: Path) -> Path | None:
    """Move the database at ``path`` and its WAL aside; return its new path, or None if absent.

    The database is moved first: left without its WAL, it would look like a valid older state.
    """
    backup_path = path.with_name(path.name + REPLACED_SUFFIX)
    if has_database := exists(path):
        Path(f"{backup_path}-wal").unlink(missing_ok=True)
        os.rename(path, backup_path)
        with contextlib.suppress(FileNotFoundError):
            os.rename(f"{path}-wal", f"{backup_path}-wal")
    Path(f"{path}-wal").unlink(missing_ok=True)
    return backup_path if has_database else None


def _create_file_if_missing(path: Path) -> None:
    """Create the file if it is missing, with mode 0600, and sync its directory entry."""
    try:
        os.close(open_and_chown(path, os.O_RDWR | os.O_CREAT))
        sync_directory(path.parent)
    except OSError as error:
        raise StoreError(f"The Raft store {path} cannot be created: {error.strerror}.") from error


def _entry_checksum(index: int, term: int, command: bytes) -> int:
    return zlib.crc32(command, zlib.crc32(struct.pack("<QQ", index, term)))


def _checksum(*texts: str) -> int:
    return zlib.crc32(" ".join(texts).encode())


def _find_inconsistency(member: StoredMember) -> str | None:
    """Return why the stored log, snapshot and hard state are inconsistent, or None."""
    entries = member.entries
    hard_state = member.hard_state
    snapshot = member.snapshot
    if not entries:
        is_empty = snapshot is None and hard_state == HardState()
        return None if is_empty else "its log is missing"
    for entry, next_entry in pairwise(entries):
        if next_entry.position != entry.position + 1 or next_entry.term < entry.term:
            return f"entry {next_entry.position} of term {next_entry.term} follows {entry.position}"
    first = entries[0]
    last = entries[-1]
    if snapshot is None and first.position != 1:
        return (
            f"its log begins at index {first.position}, but no snapshot covers the earlier entries"
        )
    if snapshot is not None:
        if not first.position <= snapshot.index <= last.position:
            return (
                f"its snapshot index ({snapshot.index}) is outside its log (index {first.position} "
                f"to {last.position})"
            )
        if entries[snapshot.index - first.position].term != snapshot.term:
            return f"its snapshot does not match Raft log entry {snapshot.index}"
        if hard_state.commit < snapshot.index:
            return f"its snapshot (index {snapshot.index}) is ahead of its commit index"
    if hard_state.commit > last.position:
        return (
            f"entries up to {hard_state.commit} are committed, but its log ends at {last.position}"
        )
    if hard_state.term < last.term:
        return (
            f"its current term ({hard_state.term}) is lower than the term of its last log entry "
            f"({last.term})"
        )
    return None
