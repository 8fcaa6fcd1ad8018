"""Injects seeded machine faults, network faults and operator commands into a simulated cluster."""

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace

from dnslb.election.raft.consensus.core import Effects, RaftMember
from dnslb.election.raft.consensus.lease import LAN_TIMINGS, WAN_TIMINGS
from dnslb.election.raft.consensus.log import RaftConfiguration, RaftLog, encode_regular_command
from dnslb.errors import CommandRefused
from dnslb.model.current_time import Now
from tests.election.raft.memory_store import MemoryStore
from tests.sim.cluster import SimulatedRaftCluster
from tests.sim.oracle import InvariantViolated

RECOVERY_TIMEOUT_S = 20.0


@dataclass(frozen=True, slots=True)
class ChaosPlan:
    """The parameters of one run, which has ``fault_period_s`` of faults and then heals.

    - ``changes_membership``: the membership also changes, ``burst_size`` changes at a time.
    - ``has_faulty_network``: single messages are lost or duplicated.
    - ``has_mixed_timings``: a member may restart with another timing profile.
    - ``fault_s``: the mean time between two faults.
    - ``restores_backups``: disks are cloned, and the clones later replace the originals.
    - ``lost_disk_count``: this many voters lose their directories, and are added again at the end.
    - The other fields are for ablations.
    """

    seed: int
    cluster_size: int = 5
    fault_period_s: float = 20.0
    changes_membership: bool = False
    has_faulty_network: bool = False
    has_mixed_timings: bool = False
    fault_s: float = 0.6
    burst_size: int = 1
    lazy_disks: int = 0
    forgets_names: bool = False
    restores_backups: bool = False
    lost_disk_count: int = 0
    accepts_clones: bool = False
    member_class: type[RaftMember] = RaftMember
    log: type[RaftLog] = RaftLog


class FaultInjector:
    def __init__(self, plan: ChaosPlan) -> None:
        voter_count = 1 if plan.changes_membership else plan.cluster_size
        self.plan = plan
        self.cluster = cluster = SimulatedRaftCluster(
            plan.seed,
            plan.cluster_size,
            voter_count,
            member_class=plan.member_class,
            log=plan.log,
            unsynced_max=plan.lazy_disks,
            reuses_incarnations=plan.forgets_names,
            accepts_clones=plan.accepts_clones,
        )
        self.rng = cluster.rng
        self.last_proposal_number = 0
        self.proposals_paused_until = 0.0
        self.is_healing = False
        self.wiped_nodes: set[str] = set()
        self.refusal_counts: dict[str, int] = {}
        self.fault_counts: Counter[str] = Counter()
        # Not the cluster's: the other faults of a seed stay what they are.
        self.backup_rng = random.Random(plan.seed)
        self.original_disk: tuple[str, MemoryStore] | None = None
        if plan.has_faulty_network:
            cluster.network.fault_rate = 0.02

    def run(self) -> SimulatedRaftCluster:
        cluster, plan = self.cluster, self.plan
        cluster.call_later(0.5, self._propose_periodically)
        cluster.call_later(1.5, self._inject_fault)
        if plan.changes_membership:
            cluster.call_later(1.0, self._run_membership_changes)
        if plan.restores_backups:
            cluster.call_later(1.5, self._back_up_disk)
        for _ in range(plan.lost_disk_count):
            cluster.call_later(self.rng.uniform(1, plan.fault_period_s - 1), self._lose_disk)
        cluster.run(plan.fault_period_s)
        self._heal()
        return cluster

    # ------------------------------------------------------------------------------- workload

    def submit(
        self,
        member: RaftMember,
        action: Callable[[RaftMember, Now], Effects],
        description: str = "",
    ) -> None:
        """Submit an operator's or a client's request, which may be refused."""

        def try_action(member: RaftMember, now: Now) -> Effects:
            try:
                effects = action(member, now)
            except CommandRefused as error:
                self.refusal_counts[str(error)] = self.refusal_counts.get(str(error), 0) + 1
                return Effects()
            if description:
                self.cluster.add_trace(description)
            return effects

        self.cluster.dispatch_event(member.id, try_action)

    def propose_to(self, member: RaftMember, count: int = 1) -> None:
        """Propose this many commands in one event."""
        numbers = range(self.last_proposal_number + 1, self.last_proposal_number + 1 + count)
        self.last_proposal_number += count
        node = self.cluster.nodes_by_id[member.id]

        def propose(leader: RaftMember, now: Now) -> Effects:
            tickets, effects = leader.propose_all(
                [encode_regular_command(b"%d" % n, 1) for n in numbers], now
            )
            for ticket, number in zip(tickets, numbers, strict=True):
                self.cluster.oracle.proposal_by_ticket[leader.id, node.start_count, ticket] = number
            return effects

        self.submit(member, propose)

    def _propose_periodically(self) -> None:
        is_quiet = self.cluster.true_time_s < self.proposals_paused_until
        for member in self.cluster.leaders() if not is_quiet else []:
            event_count, batch_size = self.rng.choice([(1, 1), (1, 1), (5, 1), (1, 4), (3, 12)])
            for _ in range(event_count):
                if self.cluster.nodes_by_id[member.id].member is member:
                    self.propose_to(member, batch_size)
        self.cluster.call_later(self.rng.expovariate(8), self._propose_periodically)

    def _run_membership_changes(self) -> None:
        if self.is_healing or self.wiped_nodes:
            return
        for member in self.cluster.leaders():
            for _ in range(self.rng.choice([1, 1, 2]) * self.plan.burst_size):
                if self.cluster.nodes_by_id[member.id].member is member:
                    self.change_membership(member)
        self.cluster.call_later(self.rng.expovariate(1 / 0.8), self._run_membership_changes)

    def change_membership(self, member: RaftMember) -> None:
        old = member.configuration
        node_id = self.rng.choice(list(self.cluster.nodes_by_id))
        server = old.member(node_id)
        if server is None:
            suffrage = self.rng.choice(["voter", "voter", "nonvoter"])
            new = old.with_member(self.cluster.raft_server(node_id, suffrage))
        elif node_id == member.id:
            return
        elif self.rng.random() < 0.5:
            new_suffrage = "voter" if server.suffrage == "nonvoter" else "nonvoter"
            new = old.with_member(replace(server, suffrage=new_suffrage))  # type: ignore[arg-type]
        elif len(old.members) > 1:
            new = old.without_member(node_id)
        else:
            return
        self.propose_configuration(member, new)

    def propose_configuration(self, member: RaftMember, new_config: RaftConfiguration) -> None:
        def propose_change(leader: RaftMember, now: Now) -> Effects:
            ticket, effects = leader.propose_configuration(new_config, now)
            node = self.cluster.nodes_by_id[leader.id]
            # Not a number: it only has to be known to the oracle when it ends.
            self.cluster.oracle.proposal_by_ticket[leader.id, node.start_count, ticket] = -1
            return effects

        self.submit(
            member, propose_change, f"{member.id} changes members to {sorted(new_config.voters)}"
        )

    # --------------------------------------------------------------------------------- faults

    def _inject_fault(self) -> None:
        if self.is_healing:
            return
        rng = self.rng
        faults = (
            self._crash_nodes,
            self._crash_in_write,
            self._partition,
            self._partition_one_way,
            self._slow_links,
            self._break_stream,
            self._pause_node,
            self._suspend_node,
            self._transfer_leadership,
            self._take_snapshot,
            self._fill_disk,
            self._wipe_spare_voter,
            self._challenge_leader,
            self._mute_leader,
        )
        inject_fault = rng.choice(faults)
        self.fault_counts[inject_fault.__name__] += 1
        inject_fault()
        self.cluster.call_later(rng.expovariate(1 / self.plan.fault_s), self._inject_fault)

    def _pick_victim(self) -> str:
        leader = self.cluster.leader()
        if leader is not None and self.rng.random() < 0.5:
            return leader.id
        return self.rng.choice(list(self.cluster.nodes_by_id))

    def _crash_nodes(self) -> None:
        victims = [self._pick_victim()]
        if self.rng.random() < 0.1:
            victims = list(self.cluster.nodes_by_id)
        for victim in victims:
            self._restart(victim, self.rng.uniform(0.05, 3))

    def _restart(self, node_id: str, down_s: float) -> None:
        if self.plan.has_mixed_timings:
            self.cluster.nodes_by_id[node_id].timings = self.rng.choice([LAN_TIMINGS, WAN_TIMINGS])
        self.cluster.crash_node(node_id, down_s)

    def _crash_in_write(self) -> None:
        self.cluster.nodes_by_id[self._pick_victim()].store.power_loss_timing = self.rng.choice(
            [-1, 1]
        )

    def _partition(self) -> None:
        side_by_node = {node_id: self.rng.random() < 0.5 for node_id in self.cluster.nodes_by_id}
        cut_links = {
            (node_a, node_b)
            for node_a in side_by_node
            for node_b in side_by_node
            if side_by_node[node_a] != side_by_node[node_b]
        }
        self._cut_links(
            cut_links,
            f"partition {sorted(node_id for node_id in side_by_node if side_by_node[node_id])}",
        )

    def _partition_one_way(self) -> None:
        """Partition a member in one direction, so that it can only send or only receive."""
        victim = self._pick_victim()
        peers = [peer for peer in self.cluster.nodes_by_id if peer != victim]
        if self.rng.random() < 0.5:
            cut_links = {(peer, victim) for peer in peers}
        else:
            cut_links = {(victim, peer) for peer in peers if self.rng.random() < 0.7}
        self._cut_links(cut_links, f"one way {sorted(cut_links)}")

    def _cut_links(self, cut_links: set[tuple[str, str]], description: str) -> None:
        self.cluster.add_trace(description)
        self.cluster.network.cut_pairs = cut_links

        def repair() -> None:
            if self.cluster.network.cut_pairs is cut_links:
                self.cluster.network.cut_pairs = set()

        self.cluster.call_later(self.rng.uniform(0.3, 4), repair)

    def _challenge_leader(self) -> None:
        """Let an up-to-date member that has long lost the leader request votes from those
        about to.
        """
        leader = self.cluster.leader()
        if leader is None:
            return
        leader_id, *followers = sorted(
            self.cluster.nodes_by_id, key=lambda node_id: node_id != leader.id
        )
        rival = self.rng.choice(followers)
        self._cut_links({(leader_id, rival), (rival, leader_id)}, f"{leader_id} cut from {rival}")
        self.proposals_paused_until = self.cluster.true_time_s + 2.5
        restarts_voters = self.rng.random() < 0.5

        def isolate_leader() -> None:
            self._cut_links(
                {(leader_id, peer) for peer in followers}
                | {(peer, leader_id) for peer in followers},
                "usurps",
            )
            for peer in followers:
                self.cluster.break_stream(leader_id, peer)
                if restarts_voters and peer != rival:
                    self._restart(peer, self.rng.uniform(0.01, 0.1))

        self.cluster.call_later(self.rng.uniform(0.5, 1.8), isolate_leader)

    def _mute_leader(self) -> None:
        """Drop the leader's messages, and delay the replies that are already on their way to it."""
        leader = self.cluster.leader()
        if leader is None:
            return
        followers = [peer for peer in self.cluster.nodes_by_id if peer != leader.id]
        self._cut_links({(leader.id, peer) for peer in followers}, f"{leader.id} is mute")
        self.cluster.network.persistent_cut_pairs = self.cluster.network.cut_pairs
        slow_until = self.cluster.true_time_s + self.rng.uniform(0.4, 0.9)
        for peer in followers:
            self.cluster.network.slow_until_by_link[peer, leader.id] = slow_until

    def _slow_links(self) -> None:
        links = list(self.cluster.stream_id_by_link)
        for link in self.rng.sample(links, min(3, len(links))):
            slow_until = self.cluster.true_time_s + self.rng.uniform(0.2, 2)
            self.cluster.network.slow_until_by_link[link] = slow_until

    def _break_stream(self) -> None:
        links = list(self.cluster.stream_id_by_link)
        if links:
            self.cluster.break_stream(*self.rng.choice(links))

    def _pause_node(self) -> None:
        self.cluster.pause_node(self._pick_victim(), self.rng.uniform(0.1, 2.5))

    def _suspend_node(self) -> None:
        self.cluster.suspend_node(self._pick_victim(), self.rng.uniform(0.1, 2.5))

    def _transfer_leadership(self) -> None:
        for member in self.cluster.leaders():
            if self.cluster.nodes_by_id[member.id].member is member:
                other_voters = sorted(member.configuration.voters - {member.id})
                self._request_leadership_transfer(member, self.rng.choice([None, *other_voters]))

    def _request_leadership_transfer(self, member: RaftMember, successor_id: str | None) -> None:
        def hand_over(leader: RaftMember, now: Now) -> Effects:
            return leader.transfer_leadership(successor_id, now)[1]

        self.submit(member, hand_over, f"{member.id} hands over")

    def _take_snapshot(self) -> None:
        node_id = self._pick_victim()
        self.cluster.dispatch_event(node_id, lambda member, now: member.take_snapshot(now))

    def _fill_disk(self) -> None:
        self.cluster.nodes_by_id[self._pick_victim()].store.is_full = True

    def _wipe_spare_voter(self) -> None:
        """Wipe one disk once, unless the quorum needs it; that would require manual recovery."""
        leader = self.cluster.leader()
        if self.wiped_nodes or leader is None or not self.plan.changes_membership:
            return
        other_voters = sorted(leader.configuration.voters - {leader.id})
        if len(other_voters) >= 3:
            self._wipe_node(self.rng.choice(other_voters))

    def _lose_disk(self) -> None:
        """Wipe the disk of any member that still has one, even if the quorum needs it."""
        self._wipe_node(self.rng.choice(sorted(self.cluster.nodes_by_id.keys() - self.wiped_nodes)))

    def _wipe_node(self, node_id: str) -> None:
        self.wiped_nodes.add(node_id)
        self.cluster.wipe_disk(node_id)

    def _replace_wiped_nodes(self) -> None:
        """Follow the refusal's advice: remove_server, then add_voter."""
        for leader in self.cluster.leaders():
            for node_id in sorted(self.wiped_nodes):
                if self.cluster.nodes_by_id[leader.id].member is not leader:
                    break
                desired_server = self.cluster.raft_server(node_id, "voter")
                current_server = leader.configuration.member(node_id)
                if current_server is None:
                    self.propose_configuration(
                        leader, leader.configuration.with_member(desired_server)
                    )
                elif current_server.incarnation != desired_server.incarnation:
                    self.propose_configuration(leader, leader.configuration.without_member(node_id))
        self.cluster.call_later(0.3, self._replace_wiped_nodes)

    def _back_up_disk(self) -> None:
        """A backup of a member's disk, made while it runs or not."""
        if self.is_healing:
            return
        rng, cluster = self.backup_rng, self.cluster
        node_id = rng.choice(list(cluster.nodes_by_id))
        backup = cluster.nodes_by_id[node_id].store.reopen_after_power_loss()
        cluster.call_later(
            rng.uniform(0.5, 3), lambda: self._restore_backup(node_id, backup, tries_left=20)
        )

    def _restore_backup(self, node_id: str, backup: MemoryStore, tries_left: int) -> None:
        """Run the backup in the member's place, as soon as all others know a later run.

        Before that, or if the clone is the only voter that it knows, it cannot be detected
        (`docs/operations/disaster-recovery.md`).
        """
        rng, cluster = self.backup_rng, self.cluster
        voters = RaftLog(backup.reopen_after_power_loss()).configuration.voters
        peers = [node.member for node in cluster.nodes_by_id.values() if node.id != node_id]
        is_stale = all(
            peer is not None
            and (known_run := peer.log.accepted_run_id(node_id))
            and not backup.has_run(known_run)
            for peer in peers
        )
        is_wiped = (
            cluster.nodes_by_id[node_id].store.durable_state.incarnation
            != backup.durable_state.incarnation
        )
        if self.is_healing or tries_left == 0 or is_wiped or len(voters) == 1:
            cluster.call_later(0.1, self._back_up_disk)
        elif not is_stale:
            cluster.call_later(0.2, lambda: self._restore_backup(node_id, backup, tries_left - 1))
        else:
            cluster.add_trace(f"{node_id} runs on a copy")
            self.fault_counts["copy"] += 1
            self.original_disk = (
                node_id,
                cluster.swap_disk(node_id, backup, rng.uniform(0.05, 0.5)),
            )
            cluster.call_later(rng.uniform(1, 4), self._restore_original_disk)

    def _restore_original_disk(self) -> None:
        if self.original_disk is not None:
            node_id, disk = self.original_disk
            self.original_disk = None
            self.cluster.add_trace(f"{node_id} has its own disk again")
            self.cluster.swap_disk(node_id, disk, 0.1)
            self.cluster.call_later(0.1, self._back_up_disk)

    # -------------------------------------------------------------------------------- healing

    def _heal(self) -> None:
        cluster = self.cluster
        self.is_healing = True
        cluster.add_trace("heals")
        self._restore_original_disk()
        cluster.network.cut_pairs = set()
        cluster.network.slow_until_by_link.clear()
        cluster.network.fault_rate = 0.0
        self._replace_wiped_nodes()
        for node in cluster.nodes_by_id.values():
            node.store.power_loss_timing = 0
            node.store.is_full = False
        if not cluster.run_until(self._is_caught_up, timeout_s=RECOVERY_TIMEOUT_S):
            raise InvariantViolated(
                f"no progress {RECOVERY_TIMEOUT_S} s after healing: {self.describe_cluster()}"
            )
        cluster.oracle.check_final_state()

    def _is_caught_up(self) -> bool:
        """A leader that may write, and all of its members have nearly all of its log."""
        leader = self.cluster.leader()
        if leader is None or leader.lease() is None:
            return False
        if not self.wiped_nodes <= leader.configuration.voters:
            return False
        for server in leader.configuration.members:
            member = self.cluster.nodes_by_id[server.id].member
            if member is None or member.applied_index < leader.applied_index - 20:
                return False
        return leader.applied_index > leader.log.last - 20

    def describe_cluster(self) -> str:
        lines = []
        for node in self.cluster.nodes_by_id.values():
            if (one := node.member) is None:
                lines.append(f"{node.id} down")
            else:
                lines.append(
                    f"{node.id} {one.role} of {one.leader} in {one.term}: {one.log.first}.."
                    f"{one.log.last}, committed {one.commit}, applied {one.applied_index}, "
                    f"voters {sorted(one.configuration.voters)}"
                )
        return "; ".join(lines)
