"""Builds the member list, with each member's dnslb version and configuration digest."""

from collections.abc import Collection
from dataclasses import dataclass, field

from dnslb.election.raft.consensus.log import RaftServer
from dnslb.election.raft.membership.admin import MembershipManager
from dnslb.election.raft.membership.removals import RemovalNotifier
from dnslb.election.raft.network.peer_messages import SoftwareInfoMessage
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.status.connectivity import PeerLivenessTracker
from dnslb.model.election.cluster import ClusterView, MemberView, Role, Suffrage


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """This member's id, configured address and dnslb version."""

    id: str
    address: str
    version: str


@dataclass(eq=False)
class MemberViewBuilder:
    """Collects what the members announce about their software, and describes each of them.

    With ``dry_run``, this member does not participate, so it knows only who the members are.
    """

    me: MemberInfo
    node: RaftNode
    liveness: PeerLivenessTracker
    membership: MembershipManager
    removals: RemovalNotifier
    dry_run: bool
    digest: str = field(default="", init=False)
    """The digest of this member's dnslb configuration; a reload may change it."""
    software: dict[str, SoftwareInfoMessage] = field(default_factory=dict, init=False)
    """What each peer announced on its latest connection."""

    @property
    def own_software(self) -> SoftwareInfoMessage:
        return SoftwareInfoMessage(self.me.version, self.digest)

    def update_digest(self, digest: str) -> bool:
        """Record the digest of this member's configuration, and return whether it changed."""
        old_digest, self.digest = self.digest, digest
        return digest != old_digest

    def peer_digests(self) -> dict[str, str]:
        """Return the configuration digest of each connected peer that has announced one."""
        peers = self.node.transport.peers
        return {peer: software.digest for peer, software in self.software.items() if peer in peers}

    def agreed_digest(self, voters: Collection[str]) -> str:
        """Return our configuration digest if all voters are connected and share it, or else ""."""
        digests = {**self.peer_digests(), self.me.id: self.digest}
        is_agreed = self.me.id in voters and all(digests.get(v) == self.digest for v in voters)
        return self.digest if is_agreed else ""

    def voters_with_other_config(self) -> list[str]:
        """Return the connected voters whose configuration differs from this member's."""
        digests = self.peer_digests()
        voters = self.node.member.configuration.voters
        return sorted(voter for voter in voters if digests.get(voter, "") not in ("", self.digest))

    def view(self) -> ClusterView:
        member = self.node.member
        configuration = member.configuration
        is_removed = self.removals.own_removal_message is not None
        leader_id = None if is_removed else member.leader
        leader = configuration.member(leader_id) if leader_id is not None else None
        role: Role = "removed" if is_removed else member.role
        if self.dry_run:
            role = "dry-run"
        member_views = [self._member_view(server, role) for server in configuration.members]
        if configuration.member(member.id) is None:
            info = self.me
            member_views.append(
                MemberView(
                    id=info.id,
                    address=info.address,
                    suffrage="nonvoter",
                    role=role,
                    is_self=True,
                    version=info.version,
                    config_digest=self.digest,
                )
            )
        return ClusterView(
            role=role,
            term=member.term,
            leader=None if leader is None else (leader.id, leader.address),
            members=tuple(member_views),
            cluster_id=configuration.cluster_id or None,
        )

    def _member_view(self, server: RaftServer, own_role: Role) -> MemberView:
        """Return the status of one member; ``own_role`` is this member's own role."""
        member = self.node.member
        is_self = server.id == member.id
        software = self.software.get(server.id, SoftwareInfoMessage("", ""))
        if is_self:
            software = self.own_software
        suffrage: Suffrage = server.suffrage
        if suffrage == "nonvoter" and server.id in self.membership.staged_ids:
            suffrage = "staging"
        contact = self.liveness.contact_of(server.id)
        role: Role = "leader" if server.id == member.leader else "follower"
        return MemberView(
            id=server.id,
            address=server.address,
            suffrage=suffrage,
            role=own_role if is_self else role,
            is_self=is_self,
            version=software.version,
            config_digest=software.digest,
            last_contact_s=contact.last_seen_s,
            match_index=contact.match,
            lag=contact.lag_entries,
            reached=None if self.dry_run and not is_self else contact.is_reachable,
        )
