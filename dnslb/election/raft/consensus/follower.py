"""Stores the entries and snapshots that a follower receives from the leader.

`replication` is the sending side.
"""

import zlib

from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.log import RaftEntry, RaftInvariantError, RaftSnapshot
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
)
from dnslb.election.raft.consensus.proposals import ProposalTracker


class Follower:
    """Makes the log match that of the current leader, and replies to each of its messages."""

    def __init__(self, context: MemberContext, proposals: ProposalTracker) -> None:
        self._context = context
        self._log = context.log
        self._proposals = proposals
        # The snapshot that is being received, as (leader, term, index, size, digest), and its
        # chunks so far.
        self._snapshot_key: tuple[str, int, int, int, int] | None = None
        self._snapshot_buffer = bytearray()

    def on_entries(self, leader: str, request: AppendEntries) -> None:
        """Handle AppendEntries (new entries or a heartbeat) as a follower.

        A matching entry is never removed, even if the message is shorter than the log. Only entries
        that were compared with the message are acknowledged and committed.
        """
        log = self._log
        engine = self._context.engine
        prev_idx = request.prev_index
        prev_term = request.prev_term
        entries = request.entries
        end_index = prev_idx + len(entries)
        if any(entry.position != prev_idx + 1 + i for i, entry in enumerate(entries)):
            # The entries are not consecutive, so acknowledge nothing.
            return
        if prev_idx < log.first:
            # Skip the entries that precede the start of this member's log. They are committed, and
            # so identical on all members.
            entries = entries[log.first - prev_idx :]
            prev_idx = log.first
            prev_term = log.entries[0].term
        local_term = log.term_at(prev_idx)
        if local_term is not None and local_term != prev_term and prev_idx <= engine.commit:
            raise RaftInvariantError(
                f"Raft log entry {prev_idx} from the leader {leader} conflicts with an entry that "
                "this member has already committed"
            )
        if local_term != prev_term:
            self._reply(leader, request, self._next_index_to_try(prev_idx), matches=False)
            return
        self._store_entries(prev_idx, entries)
        engine.raise_commit(min(request.commit, end_index))
        self._reply(leader, request, end_index + 1, matches=True)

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

    def _store_entries(self, prev_idx: int, entries: tuple[RaftEntry, ...]) -> None:
        """Append new entries, truncating the log only from the first conflicting entry."""
        log = self._log
        overlap = 0
        while (
            overlap < len(entries) and log.term_at(prev_idx + 1 + overlap) == entries[overlap].term
        ):
            overlap += 1
        new_entries = entries[overlap:]
        if not new_entries:
            return
        if log.last >= new_entries[0].position:
            log.truncate_from(new_entries[0].position)
        log.append(*new_entries)

    def on_chunk(self, leader: str, request: InstallSnapshot) -> None:
        """Receive a snapshot chunk, and install the snapshot once it is complete."""
        if request.index > self._context.engine.commit:
            state = self._add_chunk(leader, request)
            if state is None:
                offset = len(self._snapshot_buffer)
                self._reply(leader, request, 1, matches=True, snapshot=request.index, offset=offset)
                return
            self._install_snapshot(request, state)
        self._snapshot_key = None
        self._snapshot_buffer = bytearray()
        self._reply(leader, request, request.index + 1, matches=True)

    def _add_chunk(self, leader: str, request: InstallSnapshot) -> bytes | None:
        """Keep the chunk if it is the next one; return the state once it is complete and intact."""
        snapshot_key = (leader, request.term, request.index, request.size, request.digest)
        if self._snapshot_key != snapshot_key:
            self._snapshot_key = snapshot_key
            self._snapshot_buffer = bytearray()
        buffer = self._snapshot_buffer
        if request.offset == len(buffer) and len(buffer) + len(request.data) <= request.size:
            buffer += request.data
        if len(buffer) == request.size and zlib.crc32(buffer) == request.digest:
            return bytes(buffer)
        if len(buffer) >= request.size:
            buffer.clear()
        return None

    def _install_snapshot(self, msg: InstallSnapshot, state: bytes) -> None:
        self._context.state_machine.load(state)
        snapshot = RaftSnapshot(
            msg.index, msg.index_term, msg.configuration, msg.configuration_index, state
        )
        self._log.install_snapshot(snapshot)
        self._context.engine.restored_snapshot(msg.index)
        self._proposals.complete_overwritten(msg.index)

    def _reply(
        self,
        leader: str,
        request: AppendEntries | InstallSnapshot,
        next_index: int,
        *,
        matches: bool,
        snapshot: int = 0,
        offset: int = 0,
    ) -> None:
        reply = AppendEntriesReply(
            request.term, request.round, request.sequence, next_index, matches, snapshot, offset
        )
        self._context.send(leader, reply)
