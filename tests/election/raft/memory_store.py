"""An in-memory Raft store that loses unsynced data in a crash, and can fake a sync.

It replaces the disk in simulations. `commit` is atomic, as in SQLite, and anything that is not in
`durable` is lost when the machine stops.
"""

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

    `power_loss_timing` stops the machine before the next commit is durable (-1), or just after it
    but before the caller learns of it (+1). `unsynced_max` is the number of commits that are
    reported as synced but lost in a power cut. `is_full` makes all writes fail.
    """

    def __init__(self, incarnation: str = "ab") -> None:
        self.durable_state = StoredMember(incarnation, HardState(), (), None)
        self.unsynced_states: list[StoredMember] = []
        self.batches: list[WriteBatch] = []
        self.run_ids: set[str] = set()
        self.power_loss_timing = 0
        self.unsynced_max = 0
        self.is_full = False
        self.is_broken = False

    def load(self) -> StoredMember:
        return self.latest_state

    @property
    def latest_state(self) -> StoredMember:
        return self.unsynced_states[-1] if self.unsynced_states else self.durable_state

    def commit(self, batch: WriteBatch) -> None:
        if self.is_full or self.is_broken:
            self.is_broken = True
            raise StoreError("the disk of this double is full")
        if self.power_loss_timing < 0:
            raise PowerLost
        self.batches.append(batch)
        self.run_ids |= set(batch.run_ids)
        self.unsynced_states.append(apply_batch(self.latest_state, batch))
        while len(self.unsynced_states) > self.unsynced_max:
            self.durable_state = self.unsynced_states.pop(0)
        if self.power_loss_timing > 0:
            raise PowerLost

    def has_run(self, run: str) -> bool:
        return run in self.run_ids

    def close(self) -> None:
        self.is_broken = True

    def reopen_after_power_loss(self) -> MemoryStore:
        """Return the store as a restart finds it after a power cut."""
        store = MemoryStore(self.durable_state.incarnation)
        store.durable_state, store.unsynced_max = self.durable_state, self.unsynced_max
        store.run_ids = set(self.run_ids)
        return store


def apply_batch(stored_member: StoredMember, batch: WriteBatch) -> StoredMember:
    kept_entries: list[RaftEntry] = [
        entry
        for entry in stored_member.entries
        if batch.first <= entry.position < batch.rewrite_from
    ]
    hard_state: HardState = (
        stored_member.hard_state if batch.hard_state is None else batch.hard_state
    )
    snapshot: RaftSnapshot | None = batch.snapshot or stored_member.snapshot
    incarnation = batch.incarnation or stored_member.incarnation
    accepted_runs = {**stored_member.accepted_runs, **batch.accepted_runs}
    return StoredMember(
        incarnation, hard_state, (*kept_entries, *batch.entries), snapshot, accepted_runs
    )
