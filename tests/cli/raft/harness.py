"""A stopped member's Raft directory, and a runner for ``dnslb raft`` commands on it."""

from pathlib import Path

import pytest

from dnslb.cli.main import run
from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftEntry,
    RaftLog,
    RaftServer,
    bootstrap_entry,
    encode_regular_command,
)
from dnslb.election.raft.storage.sqlite_store import SqliteStore

type Capture = pytest.CaptureFixture[str]
BOTH_DEAD_FLAGS = ("--dead", "b", "--dead=c")


@pytest.fixture
def bare_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ELECTION", "CFG", "INSTANCE_ID", "RAFT_DIR", "RAFT_ADDRESS", "PROVIDER"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def raft_dir(tmp_path: Path) -> Path:
    """A Raft directory of ``a``, one of three members: entries to 5 are committed, 6 and
    7 logged.
    """
    (tmp_path / "raft" / "a").mkdir(parents=True)
    store = SqliteStore(tmp_path / "raft" / "a")
    log = RaftLog(store)
    peers = [
        RaftServer(member_id, f"127.0.0.1:{port}", "voter", incarnation)
        for member_id, port, incarnation in (("b", 3650, "bb"), ("c", 3652, "cc"))
    ]
    local_member = RaftServer("a", "127.0.0.1:3648", "voter", log.incarnation)
    log.append(bootstrap_entry(RaftConfiguration("c1", 1_700_000_000, (local_member, *peers))))
    log.append(
        *(RaftEntry(encode_regular_command(b"%d" % index, 1), index, 4) for index in range(3, 8))
    )
    log.set_term(6, "b")
    log.set_commit_index(5)
    log.sync()
    log.close()
    return tmp_path / "raft"


class RaftCli:
    def __init__(self, raft_dir: Path, capsys: Capture) -> None:
        self.raft_dir = raft_dir
        self._capsys = capsys
        self.out = self.err = ""

    def run(self, *argv: str, one: str = "a", port: int = 3648) -> int:
        self._capsys.readouterr()
        member_flags = ["-election", "raft", "-instance-id", one, "-raft-dir", str(self.raft_dir)]
        address = ["-raft-address", f"127.0.0.1:{port}"]
        exit_code = run(["raft", "recover", *member_flags, *address, *argv])
        self.out, self.err = self._capsys.readouterr()
        return exit_code


@pytest.fixture
def raft_cli(raft_dir: Path, capsys: Capture) -> RaftCli:
    return RaftCli(raft_dir, capsys)
