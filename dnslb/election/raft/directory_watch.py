"""Keeps a running member's state in its directory: the Raft side of `store_watch`."""

from __future__ import annotations

import contextlib
from pathlib import Path

import trio

from dnslb.election.raft.elector import RaftElector
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.sqlite_store import SqliteStore
from dnslb.election.state_directory import StateDirectory
from dnslb.election.store_watch import CHECK_EVERY_S, StoreWatch
from dnslb.errors import CommandRefused

RESTART_ADVICE = (
    "first run dnslbctl raft snapshot save FILE; a member that starts with an empty directory must "
    "be removed from its cluster and added again"
)


class MemberFiles:
    """Implements `dnslb.election.store_watch.StateFiles`.

    Until it is rewritten, the member goes on with the database that it has open. That is safe: a
    restart finds either that database with all that was written, or none, and an empty directory
    never passes for this member (`safety.md` 5.2). No thread is used, as for all access to the
    database, so nothing changes while it is copied."""

    def __init__(self, directory: StateDirectory, store: SqliteStore, node: RaftNode) -> None:
        self._directory = directory
        self._store = store
        self._node = node

    async def is_in_place(self) -> bool:
        return self._directory.is_locked() and self._store.is_in_place()

    async def is_replaced(self) -> bool:
        return self._store.is_replaced()

    async def rewrite(self) -> Path | None:
        if self._store.is_in_place():
            return None
        journal = self._node.member.journal
        kept = self._store.rewrite(journal.hard_state, tuple(journal.entries), journal.snapshot)
        # A directory that was moved away is an outdated copy now, which the others must refuse.
        self._node.renew_run()
        return kept


async def hand_over_while_taken(watch: StoreWatch, node: RaftNode, elector: RaftElector) -> None:
    """Let another member lead while this one may not write. Runs until cancelled."""
    while True:
        await trio.sleep(CHECK_EVERY_S)
        if watch.is_taken and node.member.role == "leader":
            # Without a successor the watch's alert stays, and the next turn tries again.
            with contextlib.suppress(CommandRefused):
                await elector.hand_over(None)
