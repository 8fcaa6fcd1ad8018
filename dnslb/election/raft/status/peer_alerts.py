"""Raises the alerts about the other members: unreachable, rejected, cloned or configured
differently, and the loss of failure tolerance that may result.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, PeerKind
from dnslb.api.quorum import majority
from dnslb.api.text import join_words
from dnslb.election.raft import alert_text
from dnslb.election.raft.alert_text import AlertsByKey, AlertText
from dnslb.election.raft.consensus.log import RaftServer
from dnslb.election.raft.network.handshake import ConnectionFailure
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.peers.peer_clocks import ClockSkewDetector
from dnslb.election.raft.peers.peer_queries import PeerPoller
from dnslb.election.raft.status.connectivity import (
    ConnectionFailureTracker,
    PeerLivenessTracker,
    irreplaceable_voters,
)
from dnslb.election.raft.status.leader_changes import LeaderTracker
from dnslb.election.raft.status.local_alerts import UPDATE_INTERVAL_S
from dnslb.election.raft.status.members import MemberViewBuilder
from dnslb.model.views.status import StatusAlert

UNREACHABLE_ALERT_S = 10.0
"""How long a member may be unreachable from the leader before an alert fires."""
NO_TOLERANCE_ALERT_DELAY_S = 7.0
"""How long the cluster may be unable to survive the failure of some voter before an alert fires.

This is longer than a member takes to restart.
"""


@dataclass(eq=False)
class PeerAlertEvaluator:
    """Evaluates the alerts whose subject is another member, or the cluster as a whole."""

    node: RaftNode
    members: MemberViewBuilder
    liveness: PeerLivenessTracker
    failures: ConnectionFailureTracker
    leader_changes: LeaderTracker
    poller: PeerPoller
    peer_clocks: ClockSkewDetector

    def __post_init__(self) -> None:
        self._id = self.node.member.id
        # When each current member was first seen in the cluster configuration.
        self._first_seen_mono: dict[str, float] = {}
        # The kinds of alert that can be evaluated only over a connection to their subject.
        self._peer_kinds: set[str] = {Kind.CONFIG_DIFFERS, Kind.RAFT_REFUSED, Kind.RAFT_CLOCK}
        self._peer_kinds.update(kind for kind in Kind if kind.entry.is_polled)
        # For each unreachable member, the alert that was last shown about it.
        self._unreachable_alerts_by_peer: dict[str, AlertText] = {}
        self._no_tolerance_since = self.node.clock.now().mono
        self._no_tolerance_alert: AlertText | None = None

    def needs_connection(self, kind: str, subject: str) -> bool:
        """Return whether the alert is about another member that must reconnect to resolve it."""
        is_peer = subject != self._id and self.node.member.configuration.member(subject) is not None
        return is_peer and kind in self._peer_kinds and subject not in self.node.transport.peers

    def add_member_alerts(self, alerts: AlertsByKey, now: float, subjects: Collection[str]) -> None:
        """Add the alerts about each other member.

        ``subjects`` holds the subjects of the configuration alerts that are already firing.
        """
        configuration = self.node.member.configuration
        member_ids = {server.id for server in configuration.members}
        self.failures.expire(now)
        for removed_id in self._first_seen_mono.keys() - member_ids:
            self.failures.forget(removed_id)
        self._first_seen_mono = {peer: self._first_seen_mono.get(peer, now) for peer in member_ids}
        self._add_config_alerts(alerts, member_ids, subjects)
        alerts.update(((Kind.RAFT_CLOCK, peer), text) for peer, text in self.peer_clocks.alerts())
        for server in configuration.members:
            if server.id != self._id:
                self._add_polled_alerts(alerts, server.id)
                self._add_unreachable_alert(alerts, server, now)
        self._add_connection_alerts(alerts)

    def _add_polled_alerts(self, alerts: AlertsByKey, peer: str) -> None:
        """Add the alerts that a peer reports about itself."""
        for alert in self.poller.alerts_by_peer.get(peer, ()):
            if AlertKey(alert.kind, alert.subject).unqualified.subject == peer:
                self._peer_kinds.add(alert.kind)
                message = f"{peer}: {alert.sentence}"
                text = AlertText(alert.severity, message, alert.next)
                alerts[PeerKind(alert.kind), alert.subject] = text

    def _add_unreachable_alert(self, alerts: AlertsByKey, peer: RaftServer, now: float) -> None:
        """Add an alert if this is the leader, and the peer neither responds nor rejects it."""
        member = self.node.member
        if member.role != "leader":
            return
        failure = self.failures.latest(peer.id) or ConnectionFailure("reason unknown", False)
        last_reply_at = member.replication.replied_at(peer.id)
        since_mono = self._first_seen_mono[peer.id] if last_reply_at is None else last_reply_at
        unreachable_s = now - max(self.leader_changes.elected_mono, since_mono)
        if not failure.responded and unreachable_s > UNREACHABLE_ALERT_S:
            alerts[Kind.RAFT_SILENT, peer.id] = alert_text.unreachable_member_alert(
                peer.id,
                peer.address,
                failure.reason,
                self._id,
                reachable_from=self.liveness.peers_reaching(peer.id),
                is_clone_running=peer.id in self.failures.clone_failures_by_peer,
                specific_advice=failure.step,
            )

    def _add_connection_alerts(self, alerts: AlertsByKey) -> None:
        """Add the alerts about clones, and about other peers whose connections fail."""
        for peer, (_, failure) in self.failures.clone_failures_by_peer.items():
            next_step = (
                f"stop the clone, and leave the real {peer} running. Do not use remove-server, "
                f"which would remove the real {peer}"
            )
            alerts[Kind.RAFT_COPY, peer] = AlertText("warning", failure.sentence, next_step)
        for peer, (_, failure) in self.failures.by_peer.items():
            if (Kind.RAFT_SILENT, peer) not in alerts and peer not in self.node.transport.peers:
                next_step = failure.step or alert_text.unreachable_member_advice(peer)
                server = self.node.member.configuration.member(peer)
                is_rejected_member = failure.responded and server is not None
                if server is not None and server.suffrage == "nonvoter":
                    next_step = next_step.replace("add-voter", "add-nonvoter")
                message = failure.sentence.removesuffix(".")
                alert = AlertText("warning" if is_rejected_member else "info", message, next_step)
                alerts[Kind.RAFT_REFUSED, peer] = alert

    def _add_config_alerts(
        self, rows: AlertsByKey, member_ids: Collection[str], firing_subjects: Collection[str]
    ) -> None:
        """Add the alerts about connected members whose configuration differs from ours.

        The leader has one for each member. A follower has one for each other configuration, because
        it is usually the follower's own file that was edited.
        """
        by_digest: dict[str, list[str]] = {}
        for peer, digest in sorted(self.members.peer_digests().items()):
            if peer in member_ids and digest != self.members.digest:
                by_digest.setdefault(digest, []).append(peer)
        for digest, peers in by_digest.items():
            # An alert that is firing keeps its subject, or it would be logged as resolved.
            subjects = [peer for peer in peers if peer in firing_subjects] or peers[:1]
            if self.node.member.role == "leader":
                subjects = peers
            for peer in subjects:
                group = peers if len(subjects) == 1 else [peer]
                rows[Kind.CONFIG_DIFFERS, peer] = self._config_difference_alert(peer, digest, group)

    def _config_difference_alert(self, peer: str, digest: str, peers: Sequence[str]) -> AlertText:
        """Return the alert about ``peer``, which also stands for the others among ``peers``."""
        local_id = self._id
        leader = self.node.member.leader
        own_digest = self.members.digest
        leader_info = self.members.software.get(leader or "")
        outlier_names = join_words(peers)
        other_names = local_id
        if leader != local_id and leader_info and leader_info.digest == digest:
            outlier_names, other_names = other_names, outlier_names
        message = f"the configuration of {outlier_names} differs from that of {other_names}"
        if difference := self.poller.describe_difference(peer, digest, own_digest):
            message += f": {difference}"
        next_step = "give all members the same configuration, then run dnslbctl reload --all"
        if leader in (local_id, *peers):
            next_step += f"; {leader} is the leader"
        elif leader_info and (name := {own_digest: local_id, digest: peer}.get(leader_info.digest)):
            next_step += f"; {name} matches the leader {leader}"
        return AlertText("warning", message, next_step)

    def add_failure_tolerance_alert(self, alerts: AlertsByKey, now: float) -> None:
        """Add an alert if the failure of one particular voter would cost the cluster its quorum.

        Only the leader has the information to determine this.
        """
        member = self.node.member
        voters = member.configuration.voters
        broken_links = self.liveness.unconnected_voter_pairs()
        critical_voters = irreplaceable_voters(voters, broken_links)
        # A cluster with two voters always depends on both, so an alert would add nothing.
        if member.role != "leader" or len(voters) < 3 or not critical_voters:
            self._no_tolerance_since = now
            self._no_tolerance_alert = None
        elif len(self.liveness.connected_voters()) < majority(len(voters)):
            pass  # The quorum is already lost, and this member is about to step down.
        elif now - self._no_tolerance_since > NO_TOLERANCE_ALERT_DELAY_S:
            failed_ids = (voter for voter in sorted(voters) if (Kind.RAFT_REFUSED, voter) in alerts)
            peer_ids = [voter for voter in failed_ids if self.failures.by_peer[voter][1].responded]
            self._no_tolerance_alert = alert_text.no_failure_tolerance_alert(
                critical_voters, len(voters), majority(len(voters)), broken_links, peer_ids
            )
        if self._no_tolerance_alert is not None:
            alerts[Kind.RAFT_NO_RESERVE, "cluster"] = self._no_tolerance_alert

    def keep_unresolved_member_alerts(
        self, alerts_by_key: AlertsByKey, relayed: Sequence[StatusAlert], now: float
    ) -> None:
        """Keep the alerts about unreachable members while no leader can confirm or resolve them.

        Only a leader raises them, and a new one only after `UNREACHABLE_ALERT_S`. Dropping them in
        between would report a member that is still down as recovered.
        """
        member = self.node.member
        leader_age_s = now - self.leader_changes.elected_mono
        if member.leader is None or leader_age_s <= UNREACHABLE_ALERT_S + 2 * UPDATE_INTERVAL_S:
            responsive_peers = {*self.liveness.responsive_peers(), member.leader}
            for peer, alert in self._unreachable_alerts_by_peer.items():
                if peer not in responsive_peers and member.configuration.member(peer) is not None:
                    alerts_by_key.setdefault((Kind.RAFT_SILENT, peer), alert)
        relayed_by_key = {
            a.key: AlertText(a.severity, a.sentence, a.next, a.facts) for a in relayed
        }
        self._unreachable_alerts_by_peer = {
            peer: alert
            for (kind, peer), alert in (*alerts_by_key.items(), *relayed_by_key.items())
            if kind == Kind.RAFT_SILENT and peer != self._id
        }
