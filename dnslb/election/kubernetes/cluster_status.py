"""Cluster status under Kubernetes election: shows the Lease holder and rejects Raft commands.

Instances learn of each other only through the Lease, so a candidate is invisible to the others
until it has acquired it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import trio

from dnslb.election.kubernetes.elector import LeaseIdentity
from dnslb.election.kubernetes.lease import LeaseElection
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterCommand, ClusterReply, ClusterView, MemberView, Role
from dnslb.model.election.lease import Lease
from dnslb.net.clock import Clock

_HANDOVER_COMMANDS = ("leadership_transfer", "leadership_transfer_to_server", "shutdown")


class KubernetesCluster:
    """This instance's view of the cluster, derived from the Lease.

    ``lease`` returns this instance's current lease, if any. ``takes_part`` is False in a dry run.
    """

    def __init__(
        self,
        identity: LeaseIdentity,
        version: str,
        contest: LeaseElection,
        clock: Clock,
        lease: Callable[[], Lease | None],
        *,
        takes_part: bool,
    ) -> None:
        self._identity = identity
        self._version = version
        self._contest = contest
        self._clock = clock
        self._lease = lease
        self._takes_part = takes_part

    async def execute(self, command: ClusterCommand) -> ClusterReply:
        """Reject every Raft command, explaining that it needs Raft election."""
        await trio.lowlevel.checkpoint()
        identity = self._identity
        sentence = (
            f"the Raft command {command.name} needs --election raft; this instance runs with "
            f"--election k8s, where the Lease {identity.subject} determines the leader and there "
            "are no members to manage"
        )
        if command.name in _HANDOVER_COMMANDS:
            sentence += (
                "; to move the leadership, stop the leader: kubectl delete pod "
                f"{self.leader_name() or 'POD'} -n {identity.namespace}"
            )
        raise CommandRefused(sentence)

    def leader_name(self) -> str:
        """Return the instance id of the Lease holder, or "" if no holder is known."""
        if self._lease() is not None:
            return self._identity.instance_id
        leader = self._contest.leader(self._clock.now().boot)
        return "" if leader == self._identity.identity else instance_id_of(leader)

    def view(self) -> ClusterView:
        identity, contest, leader = self._identity, self._contest, self.leader_name()
        role = self._role(leader)
        me = MemberView(identity.instance_id, "", "voter", role, True, self._version)
        members = [me]
        if leader and role != "leader":
            heard_s = self._clock.now().boot - contest.changed_at
            holder = MemberView(leader, "", "voter", "leader", False, "", last_contact_s=heard_s)
            # Show the holder as reachable: once its Lease expires, it is no longer listed at all.
            members.append(replace(holder, reached=True))
        term = None if contest.record is None else contest.record.transitions
        return ClusterView(role, term, (leader, "") if leader else None, tuple(members))

    def _role(self, leader: str) -> Role:
        if self._lease() is not None:
            return "leader"
        if not self._takes_part or not self._contest.is_candidate:
            return "standby"
        return "follower" if leader else "candidate"


def instance_id_of(identity: str) -> str:
    """Return the instance id in a holderIdentity, or the host name if the Go dnslb wrote it."""
    name, _, nonce = identity.rpartition("_")
    return name or nonce
