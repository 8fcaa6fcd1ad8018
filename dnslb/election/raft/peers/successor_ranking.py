"""Ranks the voters as successors of this leader, for every kind of leadership transfer."""

from collections.abc import Container

from dnslb.api.alert_kinds import Kind
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.peers.peer_queries import PeerPoller
from dnslb.model.election.successor_probe_messages import PROVIDER_UNREACHABLE


async def rank_successors(
    node: RaftNode, poller: PeerPoller, peers_with_active_config: Container[str]
) -> list[str]:
    """Return the other connected voters, with the best successor first.

    A member that can write DNS and notify beats one that reports that it cannot, or a critical
    fault of its own. Next, a member that responds now beats one that does not, and then one that
    has the active configuration. Last, the longer log wins.
    """
    member = node.member
    voters = member.configuration.voters & node.transport.peers
    if len(voters) < 2:
        return list(voters)
    # The regular poll is too slow for a member that handed over a moment ago.
    responsive_peers = await poller.refresh_alerts(voters, 2 * member.settings.timings.heartbeat_s)

    def rank_key(voter: str) -> tuple[bool, bool, bool, int, str]:
        is_impaired = any(
            alert.kind in (PROVIDER_UNREACHABLE, Kind.MEMBER_UNREADY)
            or alert.severity == "critical"
            for alert in poller.alerts_by_peer.get(voter, ())
        )
        is_current = voter in peers_with_active_config
        return not is_impaired, voter in responsive_peers, is_current, member.match_of(voter), voter

    return sorted(voters, key=rank_key, reverse=True)
