"""An in-memory Raft store that loses unsynced data in a crash, and can fake a sync.

It replaces the disk in simulations. `commit` is atomic, as in SQLite, and anything that is not in
`durable` is lost when the machine stops.
"""

from __future__ import annotations

from dnslb.election.raft.consensus.log import (
    HardState,
    RaftEntry,
    RaftSnapshot,
    StoredMember,
    WriteBatch,
)
from dnslb.errors import StoreError


class PowerLost(BaseException):
    """The machine lost power during a write. The product never handles this exception."""


class MemoryStore:
    """An in-memory store, with an ``incarnation`` like a directory's.

    `lose_next` stops the machine before the next commit is durable (-1), or just after it but
    before the caller learns of it (+1). `lazy` is the number of commits that are reported as synced
    but lost in a power cut. `full` makes all writes fail.
    """

    def __init__(self, incarnation: str = "ab") -> None:
        self.durable = StoredMember(incarnation, HardState(), (), None)
        self.cached: list[StoredMember] = []
        self.batches: list[WriteBatch] = []
        self.runs: set[str] = set()
        self.lose_next = 0
        self.lazy = 0
        self.full = False
        self.broken = False

    def load(self) -> StoredMember:
        return self.newest

    @property
    def newest(self) -> StoredMember:
        return self.cached[-1] if self.cached else self.durable

    def commit(self, batch: WriteBatch) -> None:
        if self.full or self.broken:
            self.broken = True
            raise StoreError("the disk of this double is full")
        if self.lose_next < 0:
            raise PowerLost
        self.batches.append(batch)
        self.runs |= set(batch.runs)
        self.cached.append(applied(self.newest, batch))
        while len(self.cached) > self.lazy:
            self.durable = self.cached.pop(0)
        if self.lose_next > 0:
            raise PowerLost

    def has_run(self, run: str) -> bool:
        return run in self.runs

    def close(self) -> None:
        self.broken = True

    def reopened(self) -> MemoryStore:
        """Return the store as a restart finds it after a power cut."""
        again = MemoryStore(self.durable.incarnation)
        again.durable, again.lazy = self.durable, self.lazy
        again.runs = set(self.runs)
        return again


def applied(stored: StoredMember, batch: WriteBatch) -> StoredMember:
    kept: list[RaftEntry] = [
        entry for entry in stored.entries if batch.first <= entry.position < batch.rewrite_from
    ]
    facts: HardState = stored.hard_state if batch.hard_state is None else batch.hard_state
    snapshot: RaftSnapshot | None = batch.snapshot or stored.snapshot
    incarnation = batch.incarnation or stored.incarnation
    accepted = {**stored.accepted, **batch.accepted}
    return StoredMember(incarnation, facts, (*kept, *batch.entries), snapshot, accepted)
