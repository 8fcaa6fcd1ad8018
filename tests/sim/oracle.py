"""The invariants of every run: Raft's five safety properties, and one writer at any real time.

It shares no code with the product, and sees all members at once, which no member can.
"""

from collections.abc import Sequence

from dnslb.election.raft.consensus.core import Effects, RaftMember
from dnslb.election.raft.consensus.log import RaftEntry
from dnslb.election.raft.consensus.messages import (
    AppendEntries,
    AppendEntriesReply,
    RequestVote,
    RequestVoteReply,
)
lazy from tests.sim.cluster import Node, SimulatedRaftCluster


class InvariantViolated(AssertionError):
    """An invariant was violated."""


class RaftInvariantChecker:
    """Checks the invariants.

    ``committed_by_index`` maps each index to the (term, command) first committed there, and the
    term of that commit. ``observed_entries`` maps every (index, term) that any log held to its
    command and preceding term.
    """

    def __init__(self) -> None:
        self.leader_by_term: dict[int, str] = {}
        self.committed_by_index: dict[int, tuple[int, bytes]] = {}
        self.commit_term_by_index: dict[int, int] = {}
        self.applied_numbers: list[int] = []
        self.acked_index_by_proposal: dict[int, int] = {}
        self.proposal_by_ticket: dict[tuple[str, int, int], int] = {}
        self.lease_span_by_node: dict[str, tuple[float, float]] = {}
        self.observed_entries: dict[tuple[int, int], tuple[bytes, int]] = {}
        self.candidate_by_ballot: dict[tuple[str, str, int], str] = {}
        self.message_count = 0
        self.lease_count = 0
        self.election_count = 0
        self._checked_commit_by_node: dict[str, int] = {}
        self._leader_term_by_node: dict[str, int] = {}
        self._match_indexes: dict[tuple[str, str], tuple[int, int]] = {}
        self._checked_numbers_by_node: dict[str, tuple[list[int], int]] = {}

    def record_start(self, node: Node, member: RaftMember) -> None:
        node_id, log = node.id, member.log
        self._checked_commit_by_node[node_id] = 1
        self.lease_span_by_node.pop(node_id, None)
        self._leader_term_by_node.pop(node_id, None)
        self._checked_numbers_by_node[node_id] = ([], 0)
        self._check_log(node, member, log.entries)

    def record_stop(self, node_id: str) -> None:
        self.lease_span_by_node.pop(node_id, None)

    def check_event(
        self, cluster: SimulatedRaftCluster, node: Node, member: RaftMember, effects: Effects
    ) -> None:
        for batch in node.store.batches:
            self._check_log(node, member, batch.entries)
        node.store.batches.clear()
        if effects.messages:
            self._check_outgoing(node, effects)
        self._check_election(node, member)
        self._check_commits(node, member)
        if member.role == "leader":
            self._check_match_indexes(cluster, node, member)
        self._check_state_machine(node)
        self._check_lease(cluster, node, member)
        for result in effects.proposal_results:
            ticket_key = (node.id, node.start_count, result.ticket)
            proposal_number = self.proposal_by_ticket.pop(ticket_key)
            if result.outcome == "applied" and proposal_number >= 0:
                self.acked_index_by_proposal[proposal_number] = result.index

    def _check_log(self, node: Node, member: RaftMember, entries: Sequence[RaftEntry]) -> None:
        """Check log matching: equal entries have equal predecessors, and so equal prefixes."""
        log = member.log
        for command, index, term in entries:
            previous_term = log.term_at(index - 1)
            # What stands at a snapshot's end has no command any more, and nothing before it.
            if previous_term is None or log.term_at(index) != term:
                continue
            if self.observed_entries.setdefault((index, term), (command, previous_term)) != (
                command,
                previous_term,
            ):
                raise InvariantViolated(
                    f"{node.id} has another entry {index} of term {term} than others had"
                )

    def _check_outgoing(self, node: Node, effects: Effects) -> None:
        """Check that each outgoing message depends only on votes and entries that are durable."""
        disk_state = node.store.latest_state
        hard_state, last_index = (
            disk_state.hard_state,
            disk_state.entries[-1].position if disk_state.entries else 1,
        )
        for peer, message in effects.messages:
            self.message_count += 1
            match message:
                case RequestVoteReply() | RequestVote():
                    candidate = peer if isinstance(message, RequestVoteReply) else node.id
                    if (hard_state.term, hard_state.voted) != (message.term, candidate):
                        raise InvariantViolated(
                            f"{node.id} votes for {candidate}, and its disk does not know"
                        )
                    ballot = (node.id, disk_state.incarnation, message.term)
                    if self.candidate_by_ballot.setdefault(ballot, candidate) != candidate:
                        raise InvariantViolated(f"{node.id} votes twice in term {message.term}")
                case AppendEntries() if message.prev_index + len(message.entries) > last_index:
                    raise InvariantViolated(f"{node.id} sends entries that its disk does not have")
                case AppendEntriesReply() if (
                    message.matches and message.next_index - 1 > last_index
                ):
                    raise InvariantViolated(
                        f"{node.id} acknowledges entries that its disk does not have"
                    )

    def _check_election(self, node: Node, member: RaftMember) -> None:
        if member.role != "leader" or self._leader_term_by_node.get(node.id) == member.term:
            return
        self._leader_term_by_node[node.id] = member.term
        self.election_count += 1
        term_leader = self.leader_by_term.setdefault(member.term, node.id)
        if term_leader != node.id:
            raise InvariantViolated(f"{term_leader} and {node.id} both lead term {member.term}")
        self._check_majority(node, member)
        log = member.log
        for index, (term, command) in self.committed_by_index.items():
            if index < log.first or self.commit_term_by_index[index] >= member.term:
                continue
            entry = log.entries[index - log.first] if index <= log.last else None
            # The first entry of a log may stand for a snapshot: its command is not kept.
            if (
                entry is None
                or entry.term != term
                or (entry.command != command and index > log.first)
            ):
                raise InvariantViolated(
                    f"{node.id} leads {member.term} without committed entry {index}"
                )

    def _check_majority(self, node: Node, member: RaftMember) -> None:
        """Check the majority by the votes that were cast, not by the candidate's count."""
        voters = [server for server in member.configuration.members if server.suffrage == "voter"]
        disk_state = node.store.latest_state
        if disk_state.hard_state.voted == node.id:  # a single voter needs no votes
            self.candidate_by_ballot.setdefault(
                (node.id, disk_state.incarnation, disk_state.hard_state.term), node.id
            )
        votes = (
            self.candidate_by_ballot.get((server.id, server.incarnation, member.term))
            for server in voters
        )
        vote_count = sum(vote == node.id for vote in votes)
        if vote_count <= len(voters) // 2:
            raise InvariantViolated(
                f"{node.id} leads term {member.term} by {vote_count} votes of {len(voters)}"
            )

    def _check_match_indexes(
        self, cluster: SimulatedRaftCluster, node: Node, member: RaftMember
    ) -> None:
        """Check that what a leader counts as acknowledged in its term is on the follower's disk."""
        for server in member.configuration.members:
            match_index, peer = member.match_of(server.id), cluster.nodes_by_id[server.id]
            key = (node.id, server.id)
            if server.id == node.id or self._match_indexes.get(key) == (member.term, match_index):
                continue
            self._match_indexes[key] = (member.term, match_index)
            disk_state = peer.store.latest_state
            if (
                disk_state.hard_state.term != member.term
                or match_index < disk_state.entries[0].position
            ):
                continue
            offset = match_index - disk_state.entries[0].position
            term = disk_state.entries[offset].term if offset < len(disk_state.entries) else None
            if term != (member.log.term_at(match_index) or term):
                raise InvariantViolated(
                    f"{node.id} believes that {server.id} has entry {match_index}"
                )

    def _check_commits(self, node: Node, member: RaftMember) -> None:
        log, checked_index, commit_index = (
            member.log,
            self._checked_commit_by_node.get(node.id, 1),
            member.commit,
        )
        if commit_index > log.last:
            raise InvariantViolated(f"{node.id} has committed {commit_index} of {log.last}")
        for index in range(max(checked_index + 1, log.first + 1), commit_index + 1):
            entry = log.entries[index - log.first]
            local_entry = (entry.term, entry.command)
            committed_entry = self.committed_by_index.setdefault(index, local_entry)
            self.commit_term_by_index.setdefault(index, member.term)
            if local_entry != committed_entry:
                raise InvariantViolated(
                    f"{node.id} commits another entry {index} than was committed"
                )
        self._checked_commit_by_node[node.id] = max(checked_index, commit_index)

    def _check_state_machine(self, node: Node) -> None:
        node_numbers = node.state_machine.numbers
        checked_numbers, checked_count = self._checked_numbers_by_node[node.id]
        if checked_numbers is not node_numbers:  # a snapshot brought it
            checked_count = 0
        if checked_count == len(node_numbers):
            return
        common_length = min(len(node_numbers), len(self.applied_numbers))
        if (
            node_numbers[checked_count:common_length]
            != self.applied_numbers[checked_count:common_length]
        ):
            raise InvariantViolated(f"{node.id} applied something else: {node_numbers[-5:]}")
        self.applied_numbers.extend(node_numbers[common_length:])
        self._checked_numbers_by_node[node.id] = (node_numbers, len(node_numbers))

    def _check_lease(self, cluster: SimulatedRaftCluster, node: Node, member: RaftMember) -> None:
        lease_interval = member.lease()
        if lease_interval is None:
            self.lease_span_by_node.pop(node.id, None)
            return
        start_s, end_s = (
            node.boot_to_true_s(lease_interval.begins_at),
            node.boot_to_true_s(lease_interval.ends_at),
        )
        self.lease_span_by_node[node.id] = (start_s, end_s)
        self.lease_count += start_s <= cluster.true_time_s < end_s
        for peer, (peer_start_s, peer_end_s) in self.lease_span_by_node.items():
            if peer == node.id:
                continue
            overlap_start_s = max(start_s, peer_start_s, cluster.true_time_s)
            if min(end_s, peer_end_s) > overlap_start_s + 1e-6:
                raise InvariantViolated(
                    f"{node.id} may write {start_s:.3f} to {end_s:.3f}, {peer} {peer_start_s:.3f} "
                    f"to {peer_end_s:.3f}"
                )

    def check_final_state(self) -> None:
        """Check after healing that nothing acknowledged was lost."""
        lost_numbers = sorted(self.acked_index_by_proposal.keys() - set(self.applied_numbers))
        if lost_numbers:
            raise InvariantViolated(f"acknowledged and lost: {lost_numbers[:5]}")
        if len(set(self.applied_numbers)) != len(self.applied_numbers):
            raise InvariantViolated("something was applied twice")
