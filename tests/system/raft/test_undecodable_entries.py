"""A daemon exits at a Raft entry that it cannot decode, and the advice in its error works."""

import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from dnslb.election.raft.consensus.log import COMMAND_TYPE, RaftEntry, WriteBatch
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from tests.election.raft.undecodable_entries import UNDECODABLE_COMMANDS
from tests.patience import WAIT_TIMEOUT_S
from tests.system import daemons
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]
UNKNOWN_KIND, _ = UNDECODABLE_COMMANDS[0].values


def replace_first_command(directory: Path, command: bytes) -> None:
    """Replace a committed command in the log of a stopped member."""
    with closing(SqliteStore(directory)) as store:
        entries = store.load().entries
        old = next(entry for entry in entries if entry.command[:1] == COMMAND_TYPE)
        new = RaftEntry(command, old.position, old.term)
        first = entries[0].position
        store.commit(WriteBatch(first, first, tuple(new if e is old else e for e in entries)))


def append_command(directory: Path, command: bytes, *, is_committed: bool) -> None:
    """Append a command to the log of a stopped member."""
    with closing(SqliteStore(directory)) as store:
        stored = store.load()
        last = stored.entries[-1]
        entry = RaftEntry(command, last.position + 1, last.term)
        hard_state = replace(stored.hard_state, commit=entry.position) if is_committed else None
        store.commit(WriteBatch(stored.entries[0].position, entry.position, (entry,), hard_state))


def wait_for_exit_message(cluster: Cluster, name: str) -> str:
    process = cluster[name].process
    assert process is not None
    assert process.wait(timeout=WAIT_TIMEOUT_S) == 1, cluster[name].log
    cluster[name].process = None
    assert "Traceback" not in cluster[name].log, cluster[name].log
    message = cluster[name].log.splitlines()[-1]
    assert "of the Raft log cannot be decoded" in message, cluster[name].log
    return message


def has_pause(cluster: Cluster, name: str) -> bool:
    return "kept" in cluster.ctl(name, "overrides").stdout


@pytest.mark.parametrize("is_committed", [True, False], ids=["at startup", "once elected"])
@pytest.mark.parametrize(("command", "reason"), UNDECODABLE_COMMANDS)
def test_daemon_exits_with_1_and_no_traceback(
    make_cluster: MakeCluster, command: bytes, reason: str, is_committed: bool
) -> None:
    cluster = make_cluster(size=1)
    cluster.bootstrap()
    cluster.leader()
    cluster.stop("m1")
    append_command(cluster.directory / "m1", command, is_committed=is_committed)
    cluster.start("m1")
    assert reason in wait_for_exit_message(cluster, "m1")


def test_member_is_added_again_as_the_error_advises(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(endpoints=1)
    cluster.bootstrap()
    assert cluster.ctl("m1", "pause", "--reason", "kept").returncode == 0
    cluster.wait(lambda: has_pause(cluster, "m3"))
    cluster.stop("m3")
    replace_first_command(cluster.directory / "m3", UNKNOWN_KIND)
    cluster.start("m3")
    message = wait_for_exit_message(cluster, "m3")

    assert "'dnslbctl raft remove-server NAME'" in message
    cluster.raft("m1", "remove-server", "m3", "--yes")
    shutil.move(cluster.directory / "m3", cluster.directory / "m3.old")
    cluster.start("m3")
    cluster.wait_ready("m3")
    cluster.raft("m1", "add-voter", "m3", cluster["m3"].address)
    cluster.wait(lambda: has_pause(cluster, "m3"))


def test_snapshot_is_restored_as_the_error_advises(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(size=1, endpoints=1)
    cluster.bootstrap()
    cluster.leader()
    assert cluster.ctl("m1", "pause", "--reason", "kept").returncode == 0
    snapshot_path = str(cluster.directory / "saved")
    cluster.raft("m1", "snapshot", "save", snapshot_path)
    cluster.stop("m1")
    append_command(cluster.directory / "m1", UNKNOWN_KIND, is_committed=True)
    cluster.start("m1")
    message = wait_for_exit_message(cluster, "m1")

    assert "dnslb raft recover --from" in message
    shutil.move(cluster.directory / "m1", cluster.directory / "m1.old")
    config_path = str(cluster.configure(cluster["m1"]))
    result = daemons.run("raft", "recover", "--from", snapshot_path, "--config", config_path)
    assert result.returncode == 0, result.stderr
    cluster.start("m1")
    cluster.wait(lambda: has_pause(cluster, "m1"))
