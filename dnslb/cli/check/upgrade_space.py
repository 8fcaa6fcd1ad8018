"""Tests that the state directory has space for an upgrade's conversion and its rollback copy."""

import os
from pathlib import Path

from dnslb.config.config import Config
from dnslb.election.state_directory import STATE_FILE_NAME
from dnslb.errors import LocalError
from dnslb.net.system.file_io_timeouts import call_with_timeout
from dnslb.net.system.path_checks import exists
lazy from dnslb.election.raft.storage.sqlite_store import DATABASE_NAME
lazy from dnslb.election.singleton import SlotFile
lazy from dnslb.election.state_codec import has_earlier_format

_STATE_COPIES = 4
"""The rollback copy, and a new state file with two slots of one and a half times the state."""
_MARGIN_BYTES = 1_000_000
"""For what the conversion adds, and for the other files that dnslb writes at its start."""


def check_upgrade_space(config: Config) -> None:
    """Raise `LocalError` if the state directory has too little free space. Writes nothing."""
    directory = config.state_dir
    if config.raft is None:
        measure = _state_file_conversion_bytes
        purpose = "to convert the state and keep a copy for a rollback"
    else:
        measure = _raft_store_bytes
        purpose = "for a Raft member to start and, after an upgrade, to keep a copy for a rollback"
    try:
        if not (size_bytes := measure(directory)):
            return
        stats = call_with_timeout(lambda: os.statvfs(directory))
    except OSError as error:
        raise LocalError(f"The state in {directory} cannot be read: {error.strerror}.") from error
    # Root may run this check, but the daemon's user cannot use the blocks reserved for root.
    free_bytes = stats.f_bavail * stats.f_frsize
    needed_bytes = size_bytes + _MARGIN_BYTES
    # Some network file systems report no size at all.
    if stats.f_blocks and free_bytes < needed_bytes:
        raise LocalError(
            f"The state directory {directory} has {free_bytes / 1e6:.1f} MB free, but needs "
            f"{needed_bytes / 1e6:.1f} MB {purpose}. Free disk space before you restart dnslb."
        )


def _state_file_conversion_bytes(directory: Path) -> int:
    """Return the space that the conversion of the state file needs, or 0 if none is due."""
    path = directory / STATE_FILE_NAME
    # Without a file, avoid the slow import of the code that reads it.
    if not call_with_timeout(lambda: exists(path)):
        return 0
    data = call_with_timeout(SlotFile(path).read)
    return _STATE_COPIES * len(data) if data is not None and has_earlier_format(data) else 0


def _raft_store_bytes(directory: Path) -> int:
    """Return the size of the Raft store's files, which contain the state.

    The state's format does not matter: SQLite needs free space at every start, and the running
    member's lock would keep us from reading it.
    """
    paths = [directory / f"{DATABASE_NAME}{suffix}" for suffix in ("", "-wal")]
    return call_with_timeout(lambda: sum(path.stat().st_size for path in paths if exists(path)))
