"""The directories of other members beside our own: those of this machine under an earlier name, and
those of members that run here, too."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from dnslb.election.raft.log import BrokenLog, Journal
from dnslb.election.raft.sqlite_store import DATABASE_NAME, SqliteStore, copy_store
from dnslb.election.state_directory import is_in_use
from dnslb.errors import StoreError


class Neighbour(NamedTuple):
    """A member of a cluster, by what is stored in its directory. ``used_at``: when that changed
    last, in seconds since 1970."""

    id: str
    address: str
    directory: Path
    used_at: float


def neighbours(raft_dir: Path) -> Iterator[Neighbour]:
    """All members that have a directory there. What cannot be read, belongs to no cluster yet, or
    is a copy under another name is left out. Changes nothing there."""
    try:
        names = sorted(entry.name for entry in os.scandir(raft_dir) if entry.is_dir())
    except OSError:
        return
    for directory in (raft_dir / name for name in names):
        if (directory / DATABASE_NAME).is_file() and (found := _read(directory)) is not None:
            yield found


def _read(directory: Path) -> Neighbour | None:
    try:
        used_at = max(path.stat().st_mtime for path in directory.glob(f"{DATABASE_NAME}*"))
        with tempfile.TemporaryDirectory() as beside:
            copy_store(directory, Path(beside))
            journal = Journal(SqliteStore(Path(beside)))
            journal.close()
    except (OSError, ValueError, StoreError, BrokenLog):
        return None
    member = journal.configuration.find(directory.name)
    if member is None or member.incarnation != journal.incarnation:
        return None
    return Neighbour(member.id, member.address, directory, used_at)


@cache
def earlier_name(raft_dir: Path, address: str) -> str | None:
    """The id of the member at this address that ran here last; None if there is none. A process
    keeps the answer, so that a reload has the same."""
    ours = [one for one in neighbours(raft_dir) if one.address == address]
    return max(ours, key=lambda one: one.used_at).id if ours else None


def left_behind(directory: Path) -> Neighbour | None:
    """The member that ran last of those that have a directory beside ``directory``, and do not run
    now: it may be this one under another name."""
    found = [one for one in neighbours(directory.parent) if not is_in_use(one.directory)]
    return max(found, key=lambda one: one.used_at, default=None)
