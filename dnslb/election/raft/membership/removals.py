"""Tracks which members were removed from the cluster and by whom, to inform the operator.

Consensus does not depend on these notices. The leader that removes a member notifies all connected
peers, including the removed one. A removed member that connects later finds out when its handshake
is rejected.
"""

from collections.abc import Callable

from dnslb.api.codec import to_time
from dnslb.election.interfaces import EventRecorder
from dnslb.election.raft.network.handshake import ConnectionFailure
from dnslb.election.raft.network.peer_messages import MemberRemovedMessage, PeerMessage
from dnslb.election.raft.node import RaftNode

REMOVALS_KEPT_MAX = 64


class RemovalNotifier:
    """Sends and receives notices about removed members.

    ``send`` sends a message to a peer, without guaranteed delivery.
    """

    def __init__(
        self, node: RaftNode, record_event: EventRecorder, send: Callable[[str, PeerMessage], None]
    ) -> None:
        self._node = node
        self._record_event = record_event
        self._send = send
        self._own_removal: tuple[float, str] | None = None

    def announce_removal(self, member_id: str, operator: str, log_index: int) -> None:
        """Notify all peers that this leader removed a member on behalf of ``operator``."""
        self._record_removal(MemberRemovedMessage(member_id, operator[:300], log_index, 0.0))
        for peer in self._node.transport.peers:
            self._send(peer, MemberRemovedMessage(member_id, operator[:300], log_index, 0.0))

    def receive(self, removal: MemberRemovedMessage) -> None:
        description = self._record_removal(removal)
        if removal.id == self._node.member.id:
            self._mark_self_removed(f"{removal.id} was removed from the cluster {description}")

    def _record_removal(self, removal: MemberRemovedMessage) -> str:
        time_text = to_time(round(self._node.clock.now().wall - removal.age_s))
        description = f"by {removal.by} at {time_text}"
        removal_text_by_id = self._node.removal_text_by_id
        removal_text_by_id.pop(removal.id, None)
        removal_text_by_id[removal.id] = description
        while len(removal_text_by_id) > REMOVALS_KEPT_MAX:
            del removal_text_by_id[next(iter(removal_text_by_id))]
        return description

    def on_handshake_refused(self, failure: ConnectionFailure) -> None:
        """Record that the leader rejected our handshake because this member was removed."""
        old_message = self.own_removal_message
        if old_message is None:
            own_id = self._node.member.id
            old_message = f"the leader reports that {failure.reason}"
            self._node.removal_text_by_id[own_id] = "(as reported by the leader)"
        self._mark_self_removed(old_message)

    def _mark_self_removed(self, message: str) -> None:
        is_first_notice = self.own_removal_message is None
        self._own_removal = (self._node.clock.now().mono, message)
        if is_first_notice:
            self._record_event("membership", message)

    @property
    def own_removal_message(self) -> str | None:
        """The message that this member was removed, or None if it was not.

        The notice is cleared once a leader contacts this member again.
        """
        member = self._node.member
        if self._own_removal is None:
            return None
        last_seen = member.elections.leader_contact_mono
        if member.role == "leader" or (last_seen is not None and last_seen > self._own_removal[0]):
            self._own_removal = None
            self._node.removal_text_by_id.pop(member.id, None)
            return None
        return self._own_removal[1]
