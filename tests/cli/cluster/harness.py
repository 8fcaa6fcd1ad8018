"""Runs the ``dnslb cluster`` commands in a temporary directory."""

import tomllib
from pathlib import Path
from typing import Any

import pytest

from dnslb.cli.main import run
from dnslb.election.raft.consensus.core import bootstrap_cluster
from dnslb.election.raft.consensus.log import RaftLog
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.net.clock import wall_s

type Capture = pytest.CaptureFixture[str]
TSIG_KEY = (
    'key "dnslb" {\n  algorithm hmac-sha256;\n  secret "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";\n};\n'
)
COMMON_CONFIG = """\
# ours
election = "singleton"
provider = "bind"
owner-id = "example"
bind-server = "127.0.0.1"
bind-key-file = "keys/tsig.key"   # of ns1
raft-profile = "wan"

[lb]
"www.example.org" = ["http://10.0.0.81:80"]
"""


@pytest.fixture
def workdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory in which the operator creates a cluster, with the shared configuration."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "keys").mkdir()
    (tmp_path / "keys/tsig.key").write_text(TSIG_KEY)
    (tmp_path / "keys/tsig.key").chmod(0o600)
    (tmp_path / "dnslb.toml").write_text(COMMON_CONFIG)
    return tmp_path


def run_cluster_command(*args: str, exit_code: int = 0) -> None:
    assert run(["cluster", *args]) == exit_code


def new_cluster(*args: str) -> None:
    run_cluster_command(
        "new", "a=127.0.0.1", "b=127.0.0.2:3659", "c=192.0.2.3", "-cfg", "dnslb.toml", *args
    )


def read_files(workdir: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in workdir.rglob("*") if path.is_file()}


def read_toml(path: Path) -> dict[str, Any]:
    return tomllib.loads(path.read_text())


def run_failing_join(workdir: Path, name: str, capsys: Capture) -> str:
    """Assert that nothing was changed, and return the error message."""
    files_before = read_files(workdir)
    capsys.readouterr()
    run_cluster_command("join", name, "-dir", "there", exit_code=1)
    assert read_files(workdir) == files_before
    return capsys.readouterr().err


@pytest.fixture
def member_dir(workdir: Path) -> Path:
    """The host of a, which belongs to a cluster."""
    new_cluster()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    directory = workdir / "there/state/a"
    directory.mkdir(parents=True)
    log = RaftLog(SqliteStore(directory))
    bootstrap_cluster(
        log, member_id="a", address="127.0.0.1:3648", cluster_id="c1", epoch=int(wall_s())
    )
    log.close()
    return workdir / "there"
