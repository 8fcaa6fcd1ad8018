"""``dnslb raft recover`` on real directories: its output, refusals, effects and crash safety."""

import io
import re
import resource
import shutil
import sqlite3
import subprocess
import sys
import textwrap
from contextlib import closing
from pathlib import Path

import pytest

from dnslb.cli.main import run
from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftEntry,
    RaftLog,
    RaftServer,
    StoredMember,
    WriteBatch,
    bootstrap_entry,
    encode_regular_command,
)
from dnslb.election.raft.storage.sqlite_store import DATABASE_NAME, SqliteStore
from dnslb.election.state_directory import StateDirectory
from dnslb.net.clock import wall_s
from tests.cli.raft.harness import (
    BOTH_DEAD_FLAGS,
    Capture,
    RaftCli,
    bare_environment,
    raft_cli,
    raft_dir,
)
from tests.patience import WAIT_TIMEOUT_S

__all__ = ["bare_environment", "raft_cli", "raft_dir"]

pytestmark = pytest.mark.usefixtures("bare_environment")
REPO_ROOT = Path(__file__).resolve().parents[3]


def read_member(raft_dir: Path, member_id: str = "a") -> StoredMember:
    store = SqliteStore(raft_dir / member_id)
    try:
        return store.load()
    finally:
        store.close()


class FakeTerminal(io.StringIO):
    def isatty(self) -> bool:
        return True


# ----------------------------------------------------------------------------- what it does


def test_recover_creates_a_new_cluster_from_the_surviving_member(raft_cli: RaftCli) -> None:
    old_state, start_wall = read_member(raft_cli.raft_dir), int(wall_s())
    assert raft_cli.run(*BOTH_DEAD_FLAGS) == 0
    assert raft_cli.err == ""
    log = RaftLog(SqliteStore(raft_cli.raft_dir / "a"))
    configuration = log.configuration
    log.close()
    assert configuration.cluster_id not in ("", "c1")
    assert configuration.epoch >= start_wall
    assert [(member.id, member.address, member.suffrage) for member in configuration.members] == [
        ("a", "127.0.0.1:3648", "voter")
    ]
    assert configuration.members[0].incarnation == log.incarnation != old_state.incarnation
    assert [entry.command for entry in log.entries[2:7]] == [
        encode_regular_command(b"%d" % index, 1) for index in range(3, 8)
    ]
    assert (
        f"a is the only member of the new cluster {configuration.cluster_id}, epoch" in raft_cli.out
    )
    assert f"mv {raft_cli.raft_dir}/b {raft_cli.raft_dir}/b.old" in raft_cli.out
    assert "dnslbctl raft add-voter c 127.0.0.1:3652 " in raft_cli.out
    assert raft_cli.run(*BOTH_DEAD_FLAGS) == 1
    assert f"a is the only voter of cluster {configuration.cluster_id}" in raft_cli.err
    with closing(SqliteStore(raft_cli.raft_dir / "a")) as store:
        assert RaftLog(store).configuration == configuration


def test_dry_run_shows_the_plan_and_changes_nothing(raft_cli: RaftCli) -> None:
    database_path = raft_cli.raft_dir / "a" / DATABASE_NAME
    old_bytes = database_path.read_bytes()
    assert raft_cli.run("-dry-run") == 0
    for line in (
        "  cluster     c1, epoch 1700000000, term 6",
        "  log         last index 7, term 4; committed up to 5",
        "              6 to 7 are in the log, but not known to be committed",
        "  member      a at 127.0.0.1:3648, voter (this member)",
        "  member      b at 127.0.0.1:3650, voter",
        "Nothing was changed (--dry-run).",
    ):
        assert line in raft_cli.out.splitlines()
    assert raft_cli.run("-dry-run", *BOTH_DEAD_FLAGS) == 0
    assert raft_cli.run() == 1
    assert "use --dead b --dead c; nothing was changed" in raft_cli.err
    assert raft_cli.run("--dead", "b") == 1
    assert "use --dead c; nothing was changed" in raft_cli.err
    assert database_path.read_bytes() == old_bytes


def test_lost_members_must_be_confirmed_by_name_at_a_terminal(
    raft_cli: RaftCli, monkeypatch: pytest.MonkeyPatch
) -> None:
    old_state = read_member(raft_cli.raft_dir)
    for user_input in ("b\nyes\n", "b\n", "", "c\nb\n", "b\nB\n"):
        monkeypatch.setattr("sys.stdin", FakeTerminal(user_input))
        assert raft_cli.run() == 1
        assert "nothing was changed" in raft_cli.err
    assert read_member(raft_cli.raft_dir) == old_state
    monkeypatch.setattr("sys.stdin", FakeTerminal("b\nc\n"))
    assert raft_cli.run() == 0
    assert "If c at 127.0.0.1:3652 is permanently lost" in raft_cli.out


def test_changed_address_is_reported_and_applied(raft_cli: RaftCli) -> None:
    assert raft_cli.run(*BOTH_DEAD_FLAGS, port=4000) == 0
    assert "The address of a changes from 127.0.0.1:3648 to 127.0.0.1:4000" in raft_cli.out
    log = RaftLog(SqliteStore(raft_cli.raft_dir / "a"))
    assert log.configuration.members[0].address == "127.0.0.1:4000"
    log.close()


def test_unfenced_provider_gets_advice_to_shut_down_other_members(raft_cli: RaftCli) -> None:
    assert raft_cli.run("-dry-run") == 0
    assert "No --provider is configured, so DNS is not updated." in raft_cli.out
    file_flags = ["-file-dir", str(raft_cli.raft_dir), "-file-shared"]
    assert raft_cli.run("-dry-run", "-provider", "file", *file_flags) == 0
    assert "Provider file has no fencing" in raft_cli.out
    assert "shut the other members down first" in raft_cli.out
    key_file = raft_cli.raft_dir / "key"
    key_file.write_text('key "k" { algorithm hmac-sha256; secret "c2VjcmV0c2VjcmV0c2VjcmV0"; };')
    key_file.chmod(0o600)
    bind_flags = ["-provider", "bind", "-owner-id", "o", "-bind-key-file", str(key_file)]
    bind_flags += ["-bind-server", "127.0.0.1"]
    assert raft_cli.run("-dry-run", *bind_flags) == 0
    assert "After that, the provider (bind) rejects their writes" in raft_cli.out
    assert raft_cli.run("-dry-run", *bind_flags, "-bind-ownership=false") == 0
    assert "Provider bind has no fencing" in raft_cli.out


def test_recover_warns_if_the_lost_members_are_needed_as_agents(raft_cli: RaftCli) -> None:
    assert raft_cli.run(*BOTH_DEAD_FLAGS, "-agent", "a", "-agent", "b", "-agent", "c") == 0
    assert (
        "Failover needs reports from 2 of the agents listed in `agents` (a, b, c)." in raft_cli.out
    )


def test_the_guide_shows_what_is_printed(tmp_path: Path, capsys: Capture) -> None:
    guide = (REPO_ROOT / "docs" / "operations/disaster-recovery.md").read_text()
    [block] = re.findall(r"-dry-run\n +```\n +```\n(.+?)\n +```\n", guide, re.DOTALL)
    guide_output = textwrap.dedent(block).replace("/var/lib/dnslb", str(tmp_path))
    (tmp_path / "fra-1").mkdir()
    log = RaftLog(SqliteStore(tmp_path / "fra-1"))
    members = [
        RaftServer(f"fra-{i}", f"10.0.0.{i}:3648", "voter", log.incarnation) for i in (1, 2, 3)
    ]
    log.append(
        bootstrap_entry(RaftConfiguration("9836ed468481e2c0", 1_795_629_323, tuple(members)))
    )
    log.append(*(RaftEntry(encode_regular_command(b"x", 1), index, 3) for index in range(3, 13)))
    log.set_term(3, "fra-1")
    log.set_commit_index(11)
    log.sync()
    log.close()
    member_flags = ["-instance-id", "fra-1", "-raft-dir", str(tmp_path), "-raft-insecure"]
    flags = ["-election", "raft", "-raft-address", "10.0.0.1:3648", *member_flags]
    assert run(["raft", "recover", "-dry-run", *flags]) == 0
    assert capsys.readouterr().out.startswith(f"{guide_output}\n")


# --------------------------------------------------------------------------- what it refuses


def test_running_member_is_refused(raft_cli: RaftCli) -> None:
    old_state = read_member(raft_cli.raft_dir)
    with StateDirectory(raft_cli.raft_dir / "a"):
        assert raft_cli.run(*BOTH_DEAD_FLAGS) == 1
    assert "in use by process" in raft_cli.err
    assert "Only a stopped member can be recovered. Nothing was changed." in raft_cli.err
    store = SqliteStore(raft_cli.raft_dir / "a")
    assert raft_cli.run(*BOTH_DEAD_FLAGS) == 1
    assert "in use by another process; stop that dnslb first" in raft_cli.err
    store.close()
    assert read_member(raft_cli.raft_dir) == old_state


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (
            ("--dead", "b", "--dead", "x"),
            "--dead 'x': no such member. The members other than a are b, c",
        ),
        (("--dead", "a", *BOTH_DEAD_FLAGS), "--dead a: this is the member being recovered"),
        (("--dead",), "--dead needs a value"),
        (("--dead=",), "--dead needs a value"),
        (("b", *BOTH_DEAD_FLAGS), "unexpected argument 'b'"),
        (("--yes", *BOTH_DEAD_FLAGS), "unknown flag '--yes'"),
    ],
)
def test_invalid_arguments_change_nothing(
    raft_cli: RaftCli, argv: tuple[str, ...], message: str
) -> None:
    old_state = read_member(raft_cli.raft_dir)
    assert raft_cli.run(*argv) == 1
    assert message in raft_cli.err
    assert read_member(raft_cli.raft_dir) == old_state


def test_other_elections_and_subcommands_are_refused(capsys: Capture) -> None:
    assert run(["raft", "recover", "-election", "singleton", "-instance-id", "a"]) == 1
    assert "raft recover requires --election raft, not singleton" in capsys.readouterr().err
    assert run(["raft", "add_voter", "b"]) == 1
    assert "'dnslb raft' has no subcommand 'add_voter'" in capsys.readouterr().err
    assert run(["raft"]) == 0
    assert "usage: dnslb raft recover" in capsys.readouterr().out


def test_directory_that_is_not_a_member_store_is_refused(raft_cli: RaftCli) -> None:
    assert raft_cli.run(*BOTH_DEAD_FLAGS, one="z") == 1
    assert "there is no raft.sqlite. Check --raft-dir and --instance-id." in raft_cli.err
    assert not (raft_cli.raft_dir / "z").exists()
    other_dir = raft_cli.raft_dir / "z"
    other_dir.mkdir()
    connection = sqlite3.connect(other_dir / DATABASE_NAME)
    connection.execute("create table theirs (x)")
    connection.close()
    old_bytes = (other_dir / DATABASE_NAME).read_bytes()
    assert raft_cli.run(*BOTH_DEAD_FLAGS, one="z") == 1
    assert "was not written by dnslb" in raft_cli.err
    (other_dir / DATABASE_NAME).write_bytes(b"")
    assert raft_cli.run(*BOTH_DEAD_FLAGS, one="z") == 1
    assert [path.name for path in other_dir.iterdir()] == [DATABASE_NAME]
    assert (other_dir / DATABASE_NAME).read_bytes() == b""
    (other_dir / DATABASE_NAME).write_bytes(old_bytes)
    shutil.copytree(raft_cli.raft_dir / "a", raft_cli.raft_dir / "y")
    assert raft_cli.run(*BOTH_DEAD_FLAGS, one="y") == 1
    assert (
        "y is not a member of the cluster stored in this state directory (members: a, b, c)"
        in raft_cli.err
    )


def test_a_damaged_store_is_refused_with_advice(raft_cli: RaftCli) -> None:
    (raft_cli.raft_dir / "a" / DATABASE_NAME).write_bytes(b"not a database" * 1000)
    assert raft_cli.run(*BOTH_DEAD_FLAGS) == 1
    assert "is damaged" in raft_cli.err


def test_a_log_of_two_clusters_is_refused(raft_cli: RaftCli) -> None:
    store = SqliteStore(raft_cli.raft_dir / "a")
    stored_state = store.load()
    other_config = RaftConfiguration("c2", 9, (RaftServer("a", "127.0.0.1:3648", "voter", "aa"),))
    second_bootstrap_entry = RaftEntry(bootstrap_entry(other_config).command, 8, 4)
    store.commit(
        WriteBatch(
            first=1,
            rewrite_from=8,
            entries=(second_bootstrap_entry,),
            hard_state=stored_state.hard_state,
        )
    )
    store.close()
    assert raft_cli.run(*BOTH_DEAD_FLAGS) == 1
    assert (
        "is inconsistent: this directory belongs to cluster c1, but the log belongs to c2"
        in raft_cli.err
    )


@pytest.mark.slow
def test_full_disk_leaves_the_old_state_intact(raft_dir: Path) -> None:
    """The system refuses to let a file grow, as a full disk does."""
    program = "import sys; from dnslb.cli.main import run; sys.exit(run(sys.argv[1:]))"
    member_flags = [
        "-instance-id",
        "a",
        "-raft-address",
        "127.0.0.1:3648",
        "-raft-dir",
        str(raft_dir),
    ]
    # Without -B, the file size limit would truncate .pyc files and break later imports.
    command = [
        sys.executable,
        "-Bc",
        program,
        "raft",
        "recover",
        "-election",
        "raft",
        *member_flags,
    ]
    old_state = read_member(raft_dir)
    result = subprocess.run(
        [*command, *BOTH_DEAD_FLAGS],
        cwd=REPO_ROOT,
        capture_output=True,
        text=True,
        check=False,
        timeout=WAIT_TIMEOUT_S,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096)),
    )
    assert result.returncode == 1
    assert "cannot be written" in result.stderr
    assert "was not applied. Free up space" in result.stderr
    assert "the only member" not in result.stdout
    assert classify_state(raft_dir, old_state) == "old"


# ----------------------------------------------------------------------------------- kill -9


def classify_state(raft_dir: Path, old_state: StoredMember) -> str:
    """Return "old" or "new", and fail otherwise. In both cases a start must find a valid log."""
    stored_state = read_member(raft_dir)
    RaftLog(SqliteStore(raft_dir / "a")).close()
    if stored_state == old_state:
        return "old"
    assert stored_state.hard_state.cluster_id not in ("", "c1")
    assert stored_state.incarnation != old_state.incarnation
    assert (stored_state.hard_state.commit, len(stored_state.entries)) == (8, 8)
    return "new"


@pytest.mark.slow
def test_kill_9_at_any_step_leaves_the_old_or_the_new_state(raft_dir: Path) -> None:
    command = [sys.executable, "-m", "tests.cli.raft.killed_recovery", str(raft_dir)]
    result = subprocess.run(
        command, cwd=REPO_ROOT, capture_output=True, text=True, check=True, timeout=120
    )
    old_state = read_member(raft_dir)
    *killed_lines, last_line = result.stdout.splitlines()
    assert last_line.endswith(" 0")
    assert all(line.endswith(" killed") for line in killed_lines)
    # begin, delete, eight entries, facts, commit; and after them all.
    assert len(killed_lines) == 13
    committed_dir = raft_dir.with_name(f"raft-{len(killed_lines)}")
    torn_dir = raft_dir.with_name("torn")
    # A write that the power cut off: any beginning of what the transaction wrote, with a cut in
    # each of its frames (a page of 4096 bytes and a header).
    wal_bytes = (committed_dir / "a" / f"{DATABASE_NAME}-wal").read_bytes()
    states = set()
    for length in (*range(0, len(wal_bytes), 4096), len(wal_bytes) - 1, len(wal_bytes)):
        shutil.copytree(committed_dir, torn_dir, dirs_exist_ok=True)
        (torn_dir / "a" / f"{DATABASE_NAME}-wal").write_bytes(wal_bytes[:length])
        states.add(classify_state(torn_dir, old_state))
        shutil.rmtree(torn_dir)
    assert states == {"old", "new"}
    for kill_step in range(1, len(killed_lines)):
        assert classify_state(raft_dir.with_name(f"raft-{kill_step}"), old_state) == "old"
    assert classify_state(committed_dir, old_state) == "new"
    assert classify_state(raft_dir.with_name(f"raft-{len(killed_lines) + 1}"), old_state) == "new"
