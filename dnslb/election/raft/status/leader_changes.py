"""Logs changes of the leader, and remembers when they happened."""

from collections.abc import Callable

from dnslb.election.interfaces import EventRecorder
from dnslb.election.raft.node import RaftNode
from dnslb.model.election.cluster import Role


class LeaderTracker:
    """Follows this member's role, term and leader from one Raft event to the next.

    ``on_new_leader`` is called with the id of the previous leader, or "" if there was none.
    """

    def __init__(
        self, node: RaftNode, record_event: EventRecorder, on_new_leader: Callable[[str], None]
    ) -> None:
        self._node = node
        self._log = record_event
        self._on_new_leader = on_new_leader
        self._last_raft_state: tuple[Role, int, str | None] | None = None
        # The most recent leader, or "" if there has been none, and its term.
        self.last_leader = ""
        self._last_leader_term = 0
        # When the most recent leader became known, and when a leader was last lost.
        self.elected_mono = self.lost_mono = node.clock.now().mono

    def after_event(self) -> None:
        """Log changes of leader and membership. Call this after every event of the node."""
        member = self._node.member
        role, term, leader = state = (member.role, member.term, member.leader)
        if state == self._last_raft_state:
            return
        old_role, _, old_leader = self._last_raft_state or state
        self._last_raft_state = state
        if old_leader is not None and leader is None:
            self.lost_mono = self._node.clock.now().mono
        if old_role == "leader" and role != "leader":
            self._log("election", f"{member.id} (this member) is no longer the leader", term=term)
        if old_role == "waiting" and role != "waiting":
            cluster_id = member.configuration.cluster_id
            self._log("membership", f"{member.id} (this member) joined the cluster {cluster_id}")
        if leader is not None and (leader, term) != (self.last_leader, self._last_leader_term):
            self._on_new_leader(self.last_leader)
            self.last_leader = leader
            self._last_leader_term = term
            self.elected_mono = self._node.clock.now().mono
            suffix = " (this member)" if role == "leader" else ""
            text = f"{leader}{suffix} is now the leader (term {term})"
            self._log("election", text, term=term, leader=leader)
