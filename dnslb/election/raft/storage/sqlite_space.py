"""Allocates disk space inside a SQLite database, so that commits succeed on a full disk.

A commit needs space twice: in the write-ahead log (WAL), and at the next checkpoint in the database
file. SQLite shrinks neither while it is open. It reuses the WAL after each checkpoint, and takes
pages from the database's free list before it extends the file.
"""

import math
import os
import sqlite3
from collections.abc import Iterator
from pathlib import Path

from dnslb.election.failover_space import SPARE_FACTOR, require_free_space

_STEP_BYTES = 256 * 1024
"""The most that one transaction fills or frees, because it blocks the event loop."""
_FRAME_HEADER_BYTES = 24
_COPIES = 3
"""A failover is in the log before and after the write, and then in a snapshot."""


def reserve_space(
    database: sqlite3.Connection, path: Path, growth_bytes: int, snapshot_bytes: int
) -> Iterator[None]:
    """Allocate, in short steps, what a failover of ``growth_bytes`` needs and is still missing.

    ``snapshot_bytes`` is the size of the current snapshot. Raises OSError or `sqlite3.Error`.
    """
    page_bytes = _pragma(database, "page_size")
    # The WAL grows until a checkpoint is due, and then by one transaction: at most a snapshot.
    transaction_pages = math.ceil((snapshot_bytes + growth_bytes + _STEP_BYTES) / page_bytes)
    wal_pages = _pragma(database, "wal_autocheckpoint") + transaction_pages
    _extend_wal(Path(f"{path}-wal"), wal_pages * (page_bytes + _FRAME_HEADER_BYTES))
    needed_pages = math.ceil(_COPIES * growth_bytes / page_bytes)
    if _pragma(database, "freelist_count") < needed_pages:
        yield from _remove_filler(database)  # An interrupted attempt may have left some.
    if (free_pages := _pragma(database, "freelist_count")) < needed_pages:
        spare_pages = math.ceil(needed_pages * SPARE_FACTOR)
        require_free_space(path.parent, (spare_pages - free_pages) * page_bytes)
        try:
            yield from _add_filler(database, spare_pages * page_bytes)
        except sqlite3.Error:
            yield from _remove_filler(database)
            raise
        yield from _remove_filler(database)
    # New pages exist only in the WAL until a checkpoint has extended the file.
    if path.stat().st_size < _pragma(database, "page_count") * page_bytes:
        database.execute("pragma wal_checkpoint").fetchall()


def _pragma(database: sqlite3.Connection, name: str) -> int:
    value: int = database.execute(f"pragma {name}").fetchone()[0]
    return value


def _extend_wal(wal_path: Path, size_bytes: int) -> None:
    """Append zeros, which SQLite reads as the end of the log.

    Only the database file has locks, so closing another descriptor of the WAL releases none.
    """
    old_bytes = wal_path.stat().st_size
    if old_bytes >= size_bytes:
        return
    added_bytes = size_bytes - old_bytes + _STEP_BYTES
    require_free_space(wal_path.parent, added_bytes)
    descriptor = os.open(wal_path, os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW)
    try:
        os.posix_fallocate(descriptor, old_bytes, added_bytes)
    finally:
        os.close(descriptor)


def _add_filler(database: sqlite3.Connection, size_bytes: int) -> Iterator[None]:
    """Occupy ``size_bytes`` with a table that every release ignores."""
    database.execute("create table filler (content blob not null) strict")
    for start in range(0, size_bytes, _STEP_BYTES):
        row_bytes = min(_STEP_BYTES, size_bytes - start)
        database.execute("insert into filler values (zeroblob(?))", (row_bytes,))
        # Stop at once if the file cannot grow: the WAL could then never be reused.
        database.execute("pragma wal_checkpoint").fetchall()
        yield


def _remove_filler(database: sqlite3.Connection) -> Iterator[None]:
    """Move the filler's pages to the free list."""
    if not database.execute("select 1 from sqlite_schema where name = 'filler'").fetchall():
        return
    while database.execute(
        "delete from filler where rowid = (select max(rowid) from filler)"
    ).rowcount:
        yield
    database.execute("drop table filler")
