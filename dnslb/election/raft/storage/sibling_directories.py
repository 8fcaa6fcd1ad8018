"""Finds the other member directories that share a parent directory with ours.

They belong either to this machine's member under an earlier name, or to other members that run on
this machine.
"""

import os
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from dnslb.election.raft.consensus.log import RaftInvariantError, RaftLog
from dnslb.election.raft.storage.sqlite_store import DATABASE_NAME, SqliteStore, copy_store
from dnslb.election.state_directory import is_in_use
from dnslb.errors import StoreError
from dnslb.net.system.path_checks import is_file


class SiblingMember(NamedTuple):
    """A cluster member, as recorded in a sibling directory."""

    id: str
    address: str
    directory: Path
    modified_at: float
    """When this member's Raft database was last modified, as a Unix time."""


def find_siblings(raft_dir: Path) -> Iterator[SiblingMember]:
    """Yield each member that has a directory in ``raft_dir``, without modifying anything.

    Skips directories that are unreadable, belong to no cluster yet, or are renamed copies.
    """
    try:
        names = sorted(entry.name for entry in os.scandir(raft_dir) if entry.is_dir())
    except OSError:
        return
    for directory in (raft_dir / name for name in names):
        if is_file(directory / DATABASE_NAME) and (sibling := _read_sibling(directory)) is not None:
            yield sibling


def _read_sibling(directory: Path) -> SiblingMember | None:
    try:
        modified_at = max(path.stat().st_mtime for path in directory.glob(f"{DATABASE_NAME}*"))
        with tempfile.TemporaryDirectory() as temp_dir:
            copy_store(directory, Path(temp_dir))
            log = RaftLog(SqliteStore(Path(temp_dir)))
            log.close()
    except OSError, ValueError, StoreError, RaftInvariantError:
        return None
    member = log.configuration.member(directory.name)
    if member is None or member.incarnation != log.incarnation:
        return None
    return SiblingMember(member.id, member.address, directory, modified_at)


@cache
def previous_member_id(raft_dir: Path, address: str) -> str | None:
    """Return the id of the member that last ran on this machine at ``address``, or None.

    The result is cached, so that a configuration reload gets the same id.
    """
    matches = [sibling for sibling in find_siblings(raft_dir) if sibling.address == address]
    return max(matches, key=lambda sibling: sibling.modified_at).id if matches else None


def last_stopped_sibling(directory: Path) -> SiblingMember | None:
    """Return the most recently used sibling member that is not running, or None.

    It may be this member under an earlier name.
    """
    siblings = [s for s in find_siblings(directory.parent) if not is_in_use(s.directory)]
    return max(siblings, key=lambda sibling: sibling.modified_at, default=None)
