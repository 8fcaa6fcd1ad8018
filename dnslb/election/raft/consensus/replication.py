"""Replicates the leader's log to its followers: entries, snapshot chunks and heartbeats.

`follower` is the receiving side.
"""

import zlib
from collections import defaultdict
from dataclasses import dataclass

from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.log import FIRST_ENTRY, RaftEntry, RaftInvariantError
from dnslb.election.raft.consensus.messages import (
    BATCH_BYTES_MAX,
    CHUNK_BYTES_MAX,
    ENTRIES_MAX,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
)

INFLIGHT_MAX = 8
"""The limit on unacknowledged messages to one follower; beyond it, only heartbeats are sent."""


@dataclass
class _FollowerProgress:
    """The leader's record of one follower's replication progress."""

    next: int = 0
    """The index of the next entry to send (nextIndex in the Raft paper)."""
    sent_seq: int = 0
    """The sequence number of the last message sent to the follower."""
    acked_seq: int = 0
    """The highest sequence number that the follower has responded to."""
    last_stale_seq: int = 0
    """Rejections of messages up to this sequence number are ignored, because those messages all
    used a log index that has since been corrected.
    """
    chunk_sequence: int = 0
    """The sequence number of the message with the latest snapshot chunk."""
    chunk_sent_at: float = 0.0
    """When the latest snapshot chunk was sent."""
    snapshot_offset: int = 0
    """How many bytes of the snapshot the follower has received."""
    last_reply_at: float | None = None
    """When the follower last responded during this leadership."""

    def restart_at(self, index: int) -> None:
        """Stop waiting for the replies to messages in flight, and continue from entry ``index``."""
        self.last_stale_seq = self.acked_seq = self.chunk_sequence = self.sent_seq
        self.next = index


class LogReplicator:
    """Tracks what each follower has, and sends it what it lacks."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        self._log = context.log
        self._timings = context.settings.timings
        self._progress: defaultdict[str, _FollowerProgress] = defaultdict(_FollowerProgress)
        # The (last index, commit index) of the latest broadcast.
        self._announced_indexes = (0, 0)
        # Caches the (index, CRC-32) of the snapshot being sent.
        self._snapshot_index_and_crc = (0, 0)

    def replied_at(self, peer: str) -> float | None:
        """Return when this leader last got a response from ``peer``, on trio's clock."""
        return self._progress[peer].last_reply_at

    def on_became_leader(self) -> None:
        """Forget the followers' progress in earlier terms."""
        for peer, old_progress in self._progress.items():
            # Continue each peer's sequence numbers instead of restarting them, so that a reply from
            # an earlier term cannot match a new request.
            self._progress[peer] = _FollowerProgress(sent_seq=old_progress.sent_seq)
            self._progress[peer].restart_at(self._log.last + 1)

    def on_member_added(self, peer: str) -> None:
        """Assume that a new member has the whole log, until its first response shows otherwise.

        A re-added member may have a different log than before.
        """
        self._progress[peer].next = self._log.last + 1

    def on_connected(self, peer: str) -> None:
        """Resume replication on a new connection; messages on the previous one are lost."""
        engine = self._context.engine
        self._progress[peer].restart_at((engine.match_of(peer) or self._log.last) + 1)
        if engine.is_leader and self._log.configuration.member(peer) is not None:
            engine.heartbeat_due_at = self._context.now.mono - 1

    def is_broadcast_current(self) -> bool:
        """Return whether the latest broadcast covered the last entry and the commit index."""
        return self._announced_indexes == (self._log.last, self._context.engine.commit)

    def broadcast(self) -> None:
        """Send new entries or a heartbeat to each connected member, as one numbered round.

        Each message carries the round number, so that its response renews the leader's lease.
        """
        context = self._context
        log = self._log
        context.engine.heartbeat_due_at = context.now.mono + self._timings.heartbeat_s
        log.record_lease_duration(self._timings.lease_s)
        context.lease = context.lease.begin_heartbeat_round(now_boot=context.now.boot)
        self._announced_indexes = (log.last, context.engine.commit)
        for member in log.configuration.members:
            if member.id in context.connected_peers and not self._send_missing_entries(member.id):
                self._send_heartbeat(member.id)

    def _send_missing_entries(self, peer: str) -> bool:
        """Send a follower the entries or snapshot chunk that it lacks; return whether any was sent.

        Nothing is sent if the follower is up to date or too many messages are in flight.
        """
        progress = self._progress[peer]
        log = self._log
        if progress.next <= log.first:
            return self._send_snapshot_chunk(peer)
        old_sequence = progress.sent_seq
        while progress.next <= log.last and progress.sent_seq - progress.acked_seq < INFLIGHT_MAX:
            entries = log.read_from(progress.next, bytes_max=BATCH_BYTES_MAX, count_max=ENTRIES_MAX)
            prev_index = progress.next - 1
            progress.next = entries[-1].position + 1
            self._send_append_entries(peer, prev_index, entries)
        return progress.sent_seq > old_sequence

    def _send_heartbeat(self, peer: str) -> None:
        """Send an empty AppendEntries.

        If the follower needs a snapshot, the message refers to `FIRST_ENTRY`, which every log
        matches.
        """
        index = self._progress[peer].next
        needs_snapshot = index <= self._log.first
        self._send_append_entries(peer, FIRST_ENTRY.position if needs_snapshot else index - 1, ())

    def _send_append_entries(
        self, peer: str, prev_index: int, entries: tuple[RaftEntry, ...]
    ) -> None:
        # The first entry is identical in every log, so its term is known even after compaction.
        is_first = prev_index == FIRST_ENTRY.position
        prev_term = FIRST_ENTRY.term if is_first else self._log.term_at(prev_index)
        if prev_term is None:
            raise RaftInvariantError(
                f"cannot send log entries to {peer}: the preceding entry ({prev_index}) is not in "
                "this member's Raft log"
            )
        progress = self._progress[peer]
        progress.sent_seq += 1
        request = AppendEntries(
            term=self._context.engine.term,
            round=self._context.lease.newest_round,
            lease_s=self._timings.lease_s,
            sequence=progress.sent_seq,
            commit=self._context.engine.commit,
            prev_index=prev_index,
            prev_term=prev_term,
            entries=entries,
        )
        self._context.send(peer, request)

    def _send_snapshot_chunk(self, peer: str) -> bool:
        """Send the follower's next snapshot chunk, and return whether it was sent.

        Nothing is sent while a recently sent chunk is still unacknowledged.
        """
        progress = self._progress[peer]
        snapshot = self._log.snapshot
        if snapshot is None:
            raise RaftInvariantError(f"{peer} needs a snapshot, but none exists")
        resend_at = progress.chunk_sent_at + self._timings.election_s_max
        if progress.chunk_sequence > progress.acked_seq and self._context.now.mono < resend_at:
            return False
        if self._snapshot_index_and_crc[0] != snapshot.index:
            self._snapshot_index_and_crc = (snapshot.index, zlib.crc32(snapshot.state))
        offset = min(progress.snapshot_offset, len(snapshot.state))
        progress.sent_seq += 1
        progress.chunk_sequence = progress.sent_seq
        progress.chunk_sent_at = self._context.now.mono
        request = InstallSnapshot(
            term=self._context.engine.term,
            round=self._context.lease.newest_round,
            lease_s=self._timings.lease_s,
            sequence=progress.sent_seq,
            index=snapshot.index,
            index_term=snapshot.term,
            configuration=snapshot.configuration,
            configuration_index=snapshot.configuration_index,
            size=len(snapshot.state),
            digest=self._snapshot_index_and_crc[1],
            offset=offset,
            data=snapshot.state[offset : offset + CHUNK_BYTES_MAX],
        )
        self._context.send(peer, request)
        return True

    def on_reply(self, peer: str, reply: AppendEntriesReply) -> None:
        """Update a follower's progress and the lease from its reply.

        Only replies for the current term count, and only from members of the configuration.
        """
        context = self._context
        engine = self._context.engine
        if not (engine.is_leader and reply.term == engine.term and engine.has_peer(peer)):
            return
        progress = self._progress[peer]
        last_index = self._log.last
        index = engine.match_of(peer)
        is_past_end = reply.matches and reply.next_index > last_index + 1
        if reply.sequence > progress.sent_seq or is_past_end:
            raise RaftInvariantError(
                f"Raft protocol violation: {peer} acknowledged message {reply.sequence} and "
                f"log index {reply.next_index - 1}, but was only sent message {progress.sent_seq} "
                f"and index {last_index}"
            )
        progress.last_reply_at = context.now.mono
        progress.acked_seq = max(progress.acked_seq, reply.sequence)
        context.lease = context.lease.record_ack(peer, term=reply.term, round_number=reply.round)
        if reply.matches:
            if reply.next_index - 1 > index:
                index = reply.next_index - 1
                progress.next = max(progress.next, reply.next_index)
        elif reply.sequence > progress.last_stale_seq:
            # The follower rejected our log index. Other messages that are already in flight used
            # the same wrong index, so ignore their rejections.
            progress.last_stale_seq = progress.sent_seq
            progress.next = max(index + 1, min(reply.next_index, progress.next - 1), 2)
        engine.record_response(peer, index)
        snapshot = self._log.snapshot
        if snapshot is not None and reply.snapshot == snapshot.index:
            progress.snapshot_offset = reply.offset
        elif reply.snapshot == 0:
            progress.snapshot_offset = 0
        if progress.next <= last_index and peer in context.connected_peers:
            # The follower still lacks entries, so send them now instead of at the next heartbeat.
            self._send_missing_entries(peer)
