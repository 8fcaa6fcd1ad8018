"""Stores the entries and snapshots that a follower receives from the leader.

`replication` is the sending side.
"""

from __future__ import annotations

import zlib

from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.log import RaftEntry, RaftInvariantError, RaftSnapshot
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
)
from dnslb.election.raft.consensus.proposals import Proposals


class Follower:
    """Makes the log match that of the current leader, and replies to each of its messages."""

    def __init__(self, context: MemberContext, proposals: Proposals) -> None:
        self._context = context
        self._log = context.log
        self._proposals = proposals
        # The snapshot that is being received, as (leader, term, index, size, digest), and its
        # chunks so far.
        self._snapshot_key: tuple[str, int, int, int, int] | None = None
        self._chunks = bytearray()

    def on_entries(self, leader: str, call: AppendEntries) -> None:
        """Handle AppendEntries (new entries or a heartbeat) as a follower.

        A matching entry is never removed, even if the message is shorter than the log. Only entries
        that were compared with the message are acknowledged and committed.
        """
        log, engine = self._log, self._context.engine
        prev, prev_term, entries = call.prev_index, call.prev_term, call.entries
        end_index = prev + len(entries)
        if any(entry.position != prev + 1 + i for i, entry in enumerate(entries)):
            # The entries are not consecutive, so acknowledge nothing.
            return
        if prev < log.first:
            # Skip the entries that precede the start of this member's log. They are committed, and
            # so identical on all members.
            entries = entries[log.first - prev :]
            prev, prev_term = log.first, log.entries[0].term
        local_term = log.term_at(prev)
        if local_term is not None and local_term != prev_term and prev <= engine.commit:
            raise RaftInvariantError(
                f"Raft log entry {prev} from the leader {leader} conflicts with an entry that "
                "this member has already committed"
            )
        if local_term != prev_term:
            self._reply(leader, call, self._next_index_to_try(prev), matches=False)
            return
        self._store_entries(prev, entries)
        engine.raise_commit(min(call.commit, end_index))
        self._reply(leader, call, end_index + 1, matches=True)

    def _next_index_to_try(self, prev_index: int) -> int:
        """Return the index from which the leader should retry after a log mismatch.

        This skips the whole conflicting term, so that the leader retries once per term instead of
        once per entry.
        """
        log = self._log
        if prev_index > log.last:
            return log.last + 1
        term = log.term_at(prev_index)
        while prev_index > log.hard_state.commit and log.term_at(prev_index - 1) == term:
            prev_index -= 1
        return prev_index

    def _store_entries(self, prev: int, entries: tuple[RaftEntry, ...]) -> None:
        """Append new entries, truncating the log only from the first conflicting entry."""
        log = self._log
        overlap = 0
        while overlap < len(entries) and log.term_at(prev + 1 + overlap) == entries[overlap].term:
            overlap += 1
        new_entries = entries[overlap:]
        if not new_entries:
            return
        if log.last >= new_entries[0].position:
            log.truncate_from(new_entries[0].position)
        log.append(*new_entries)

    def on_chunk(self, leader: str, call: InstallSnapshot) -> None:
        """Receive a snapshot chunk, and install the snapshot once it is complete."""
        if call.index > self._context.engine.commit:
            state = self._add_chunk(leader, call)
            if state is None:
                offset = len(self._chunks)
                self._reply(leader, call, 1, matches=True, snapshot=call.index, offset=offset)
                return
            self._install_snapshot(call, state)
        self._snapshot_key, self._chunks = None, bytearray()
        self._reply(leader, call, call.index + 1, matches=True)

    def _add_chunk(self, leader: str, call: InstallSnapshot) -> bytes | None:
        """Keep the chunk if it is the next one; return the state once it is complete and intact."""
        key = (leader, call.term, call.index, call.size, call.digest)
        if self._snapshot_key != key:
            self._snapshot_key, self._chunks = key, bytearray()
        data = self._chunks
        if call.offset == len(data) and len(data) + len(call.data) <= call.size:
            data += call.data
        if len(data) == call.size and zlib.crc32(data) == call.digest:
            return bytes(data)
        if len(data) >= call.size:
            data.clear()
        return None

    def _install_snapshot(self, call: InstallSnapshot, state: bytes) -> None:
        self._context.state_machine.load(state)
        self._log.install_snapshot(
            RaftSnapshot(
                call.index, call.index_term, call.configuration, call.configuration_index, state
            )
        )
        self._context.engine.restored_snapshot(call.index)
        self._proposals.overwritten_up_to(call.index)

    def _reply(
        self,
        leader: str,
        call: AppendEntries | InstallSnapshot,
        next_index: int,
        *,
        matches: bool,
        snapshot: int = 0,
        offset: int = 0,
    ) -> None:
        reply = AppendEntriesReply(
            call.term, call.round, call.sequence, next_index, matches, snapshot, offset
        )
        self._context.send(leader, reply)
