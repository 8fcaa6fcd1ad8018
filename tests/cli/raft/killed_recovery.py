"""Kills ``dnslb raft recover`` before each statement of its transaction, and after the commit.

Not a test. ``python -m tests.cli.raft.killed_recovery RAFT-DIR`` copies the directory to RAFT-DIR-K
for each statement K, forks a recovery, and prints whether that process was killed.
"""

import os
import shutil
import signal
import sys
from pathlib import Path

from dnslb.cli.main import run
from dnslb.election.raft.consensus.log import WriteBatch
from dnslb.election.raft.storage.sqlite_store import SqliteStore

STATEMENTS_MAX = 40


def kill_self() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def recover_and_crash(raft_dir: Path, kill_step: int) -> int:
    """Recover, and kill the process before that statement, or after the last if there are fewer."""
    original_commit = SqliteStore.commit

    def commit_and_crash(self: SqliteStore, batch: WriteBatch) -> None:
        statement_count = 0

        def count_and_maybe_kill(_: str) -> None:
            nonlocal statement_count
            statement_count += 1
            if statement_count == kill_step:
                kill_self()

        self._database.set_trace_callback(count_and_maybe_kill)
        original_commit(self, batch)
        if statement_count == kill_step - 1:
            kill_self()

    SqliteStore.commit = commit_and_crash  # type: ignore[method-assign]
    argv = ["raft", "recover", "-election", "raft", "-instance-id", "a"]
    argv += ["-raft-address", "127.0.0.1:3648", "-raft-dir", str(raft_dir)]
    return run([*argv, "--dead", "b", "--dead", "c"])


def main(raft_dir: Path) -> None:
    for kill_step in range(1, STATEMENTS_MAX):
        copy_dir = raft_dir.with_name(f"{raft_dir.name}-{kill_step}")
        shutil.copytree(raft_dir, copy_dir)
        child_pid = os.fork()
        if child_pid == 0:
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
            os._exit(recover_and_crash(copy_dir, kill_step))
        _, status = os.waitpid(child_pid, 0)
        print(kill_step, "killed" if os.WIFSIGNALED(status) else os.waitstatus_to_exitcode(status))
        if not os.WIFSIGNALED(status):
            return


if __name__ == "__main__":
    main(Path(sys.argv[1]))
