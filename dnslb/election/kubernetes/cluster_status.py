"""Cluster status under Kubernetes election: shows the Lease holder and rejects Raft commands.

Instances learn of each other only through the Lease, so a candidate is invisible to the others
until it has acquired it.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

import trio

from dnslb.election.kubernetes.elector import LeaseIdentity
from dnslb.election.kubernetes.lease import LeaseElection
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterCommand, ClusterReply, ClusterView, MemberView, Role
from dnslb.model.election.lease import Lease
from dnslb.net.clock import Clock

_HANDOVER_COMMANDS = ("leadership_transfer", "leadership_transfer_to_server", "shutdown")


@dataclass(frozen=True)
class KubernetesClusterStatus:
    """This instance's view of the cluster, derived from the Lease."""

    identity: LeaseIdentity
    version: str
    election: LeaseElection
    clock: Clock
    get_lease: Callable[[], Lease | None]
    """Returns this instance's current lease, if any."""
    is_participant: bool
    """False in a dry run."""

    async def execute(self, command: ClusterCommand) -> ClusterReply:
        """Reject every Raft command, explaining that it needs Raft election."""
        await trio.lowlevel.checkpoint()
        identity = self.identity
        message = (
            f"the Raft command {command.name} needs --election raft; this instance runs with "
            f"--election k8s, where the Lease {identity.subject} determines the leader and there "
            "are no members to manage"
        )
        if command.name in _HANDOVER_COMMANDS:
            message += (
                "; to move the leadership, stop the leader: kubectl delete pod "
                f"{self.leader_name() or 'POD'} -n {identity.namespace}"
            )
        raise CommandRefused(message)

    def leader_name(self) -> str:
        """Return the instance id of the Lease holder, or "" if no holder is known."""
        if self.get_lease() is not None:
            return self.identity.instance_id
        leader = self.election.leader(self.clock.now().boot)
        return "" if leader == self.identity.holder else instance_id_of(leader)

    def view(self) -> ClusterView:
        identity = self.identity
        election = self.election
        leader = self.leader_name()
        role = self._own_role(leader)
        own_view = MemberView(identity.instance_id, "", "voter", role, True, self.version)
        members = [own_view]
        if leader and role != "leader":
            age_s = self.clock.now().boot - election.observed_boot
            holder = MemberView(leader, "", "voter", "leader", False, "", last_contact_s=age_s)
            # Show the holder as reachable: once its Lease expires, it is no longer listed at all.
            members.append(replace(holder, reached=True))
        term = None if election.record is None else election.record.transitions
        return ClusterView(role, term, (leader, "") if leader else None, tuple(members))

    def _own_role(self, leader: str) -> Role:
        if self.get_lease() is not None:
            return "leader"
        if not self.is_participant or not self.election.is_candidate:
            return "standby"
        return "follower" if leader else "candidate"


def instance_id_of(identity: str) -> str:
    """Return the instance id in a holderIdentity, or the host name if the Go dnslb wrote it."""
    name, _, nonce = identity.rpartition("_")
    return name or nonce
