"""``dnslb raft recover --from FILE``: creates a new cluster from a snapshot when no member
survives.
"""

import secrets
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from dnslb.api.quorum import majority
from dnslb.api.text import plural
from dnslb.config.config import Config
from dnslb.election import state_codec
from dnslb.election.raft.consensus.log import RaftServer
from dnslb.election.raft.storage.backup import is_state_empty
from dnslb.election.raft.storage.recovery import restore
from dnslb.election.raft.storage.sqlite_store import DATABASE_NAME, SqliteStore
from dnslb.election.state_directory import StateDirectory
from dnslb.errors import DnslbError
from dnslb.model.election.lease import next_epoch
from dnslb.net.clock import wall_s
from dnslb.net.system.file_io_timeouts import read_file
from dnslb.net.system.path_checks import exists

SNAPSHOT_BYTES_MAX = 256 << 20


def restore_snapshot(config: Config, path: Path, read_marker_epoch: Callable[[], int]) -> int:
    """Create a single-member cluster from the snapshot at ``path``, and return the exit code.

    ``read_marker_epoch`` returns the highest epoch in our ownership markers, which the new epoch
    must exceed. Raises `DnslbError` if the snapshot is unusable or this host already has Raft
    state.
    """
    assert config.raft is not None
    directory = config.raft.directory
    if exists(directory / DATABASE_NAME):
        raise DnslbError(
            f"{directory} already contains a member's Raft state. If that member and its "
            "cluster are permanently gone, move the directory away and try again. Nothing was "
            "changed."
        )
    saved_state = state_codec.from_snapshot(_read_snapshot(path), str(path))
    if is_state_empty(saved_state.state):
        raise DnslbError(
            f"--from {path}: the snapshot has no records or overrides, so there is nothing to "
            "restore. Use another snapshot, or start a new cluster with --raft-bootstrap. "
            "Nothing was changed."
        )
    if config.dry_run:
        print(f"{path} can be restored. Nothing was changed (--dry-run).")
        return 0
    cluster_id = secrets.token_hex(8)
    epoch = next_epoch(wall_s(), read_marker_epoch())
    member = RaftServer(config.instance_id, str(config.raft.address), "voter", secrets.token_hex(8))
    directory.parent.mkdir(parents=True, exist_ok=True)
    with StateDirectory(directory), closing(SqliteStore(directory)) as store:
        store.commit(restore(saved_state, member, cluster_id=cluster_id, epoch=epoch))
    n_overrides = len(saved_state.state.operator.overrides) + len(saved_state.state.operator.pauses)
    print(f"{member.id} is the only member of the new cluster {cluster_id}, epoch {epoch}.")
    n_records = len(saved_state.state.owned)
    print(f"Restored {plural(n_records, 'managed record')} and {plural(n_overrides, 'override')}.")
    print("Start dnslb on this host, then add the other members with dnslbctl raft add-voter.")
    if len(config.agents) > 1:
        print(describe_agent_quorum(config.agents))
    return 0


def describe_agent_quorum(agents: Sequence[str]) -> str:
    """Return the warning that a fixed list of agents still counts the hosts that were lost."""
    return (
        f"Failover needs reports from {majority(len(agents))} of the agents listed in `agents` "
        f"({', '.join(agents)}). Remove any lost hosts from that list, or bring them back."
    )


def _read_snapshot(path: Path) -> bytes:
    try:
        data = read_file(path, SNAPSHOT_BYTES_MAX)
    except OSError as error:
        raise DnslbError(f"--from {path}: {error.strerror}. Nothing was changed.") from error
    if len(data) > SNAPSHOT_BYTES_MAX:
        raise DnslbError(f"--from {path}: the file is too large to be a snapshot")
    return data
