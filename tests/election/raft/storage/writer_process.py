"""A process that writes to a Raft store, and prints each index once it is durable.

Not a test. ``python -m tests.election.raft.storage.writer_process DIRECTORY [BYTES_MAX]``;
``BYTES_MAX`` is the size at which the system refuses to let a file grow, as a full disk does.
"""

import resource
import sys
from pathlib import Path

from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftEntry,
    RaftLog,
    RaftSnapshot,
    encode_regular_command,
)
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.errors import StoreError

ENTRIES_PER_COMPACTION = 40
ENTRIES_KEPT = 7


def make_command(index: int) -> bytes:
    return encode_regular_command(b"%d " % index * 30, 1)


def main(directory: Path, bytes_max: int) -> None:
    store = SqliteStore(directory)
    log = RaftLog(store)
    if bytes_max:
        resource.setrlimit(resource.RLIMIT_FSIZE, (bytes_max, bytes_max))
    while True:
        index = log.last + 1
        log.set_term(log.hard_state.term + 1, "a")
        log.append(RaftEntry(make_command(index), index, log.hard_state.term))
        if index % 5 == 0:
            # A new leader's word for it: the tail is taken back and written again.
            log.truncate_from(index - 1)
            for entry_index in (index - 1, index):
                log.append(RaftEntry(make_command(entry_index), entry_index, log.hard_state.term))
        if index > 3:
            log.set_commit_index(index - 3)
        if index % ENTRIES_PER_COMPACTION == 0:
            commit_index = log.hard_state.commit
            term = log.term_at(commit_index)
            assert term is not None
            snapshot = RaftSnapshot(
                commit_index, term, RaftConfiguration(), 0, b"state of %d" % commit_index
            )
            log.compact(snapshot, keep_entries=ENTRIES_KEPT)
        try:
            log.sync()
        except StoreError as error:
            print(f"failed: {error}", flush=True)
            log.append(RaftEntry(make_command(index + 1), index + 1, log.hard_state.term))
            try:
                log.sync()
            except StoreError as second_error:
                print(f"refused: {second_error}", flush=True)
            return
        print(index, log.hard_state.term, flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 0)
