"""Raft cluster status for the operator: connectivity, the member list, and alerts.

This is informational only: no lease, vote or log entry depends on it.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations

import trio

from dnslb.advice.long_ttl import LONG_TTL
from dnslb.api.alert_kinds import Kind, PeerKind
from dnslb.election.interfaces import EventRecorder
from dnslb.election.raft import alert_text
from dnslb.election.raft.alert_text import AlertText
from dnslb.election.raft.consensus.lease import WAN
from dnslb.election.raft.consensus.log import RaftServer, majority
from dnslb.election.raft.membership.admin import MembershipChanges
from dnslb.election.raft.membership.bootstrap import ClusterBootstrap
from dnslb.election.raft.membership.removals import RemovalNotices
from dnslb.election.raft.network.handshake import ConnectionFailure, summarize_failures
from dnslb.election.raft.network.peer_messages import (
    ALERT_FACTS,
    ALERTS_MAX,
    REACHABLE_PEERS_SINCE,
    ClusterProgressMessage,
    LeaderAlerts,
    LeaderAlertsWithFacts,
    MemberProgress,
    PeerMessage,
    ReachablePeersMessage,
    SoftwareInfoMessage,
)
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.peers import shared_alerts
from dnslb.election.raft.peers.forwarding import LeaderForwarding
from dnslb.election.raft.peers.peer_clocks import PeerClocks
from dnslb.election.raft.peers.peer_queries import ASK_EVERY_S, PeerPoller
from dnslb.election.raft.storage.sibling_directories import SiblingMember
from dnslb.model.election.cluster import ClusterView, MemberView, Role, Suffrage
from dnslb.model.views.status import DRIFT_RESTORED, NO_FACTS, AlertFacts, StatusAlert
from dnslb.net.clock import Clock
from dnslb.ports import Alerts


def disconnected_pairs(
    voters: Collection[str], said: Mapping[str, Collection[str]]
) -> frozenset[frozenset[str]]:
    """Return the pairs of voters that are not connected to each other.

    ``said`` maps each voter that has reported to the voters that it reaches. If neither voter of a
    pair has reported, they count as connected: unknown is not down.
    """
    pairs = set()
    for one, other in combinations(sorted(voters), 2):
        told = [b in said[a] for a, b in ((one, other), (other, one)) if a in said]
        if told and not all(told):
            pairs.add(frozenset((one, other)))
    return frozenset(pairs)


def irreplaceable_voters(
    voters: Collection[str], unreached: Collection[frozenset[str]]
) -> tuple[str, ...]:
    """Return the voters without which no other voter could become the leader, sorted by id.

    A leader needs its own connections to a quorum. It is therefore not enough that all voters reach
    the current leader.
    """

    def could_lead(one: str, lost: str) -> bool:
        reached = [
            a for a in voters if a not in (one, lost) and frozenset((a, one)) not in unreached
        ]
        return len(reached) + 1 >= majority(len(voters))

    return tuple(
        lost
        for lost in sorted(voters)
        if not any(could_lead(one, lost) for one in voters if one != lost)
    )


LOST_AFTER_ELECTIONS = 2
"""A member counts as unreachable after this many maximum election timeouts without contact.

By then, a follower would have started an election.
"""
REPORT_AGE_S_MAX = 3.0
"""How long a peer's status message stays valid; peers send one every second."""


@dataclass(frozen=True, slots=True)
class PeerContact:
    """What is known about one member's reachability and replication progress.

    None means unknown.
    """

    heard_s: float | None = None
    """Seconds since the leader last heard from the member, or since we last heard from the leader.
    """
    match: int | None = None
    """The highest log index known to be replicated on the member."""
    lag: int | None = None
    """How many entries the member is behind the leader."""
    reached: bool | None = None


class PeerLiveness:
    """Tracks which members are reachable, and how far their logs lag.

    Followers use the leader's periodic reports. Without a leader, a member reports only its own
    contacts. An open connection proves nothing, because a suspended process keeps its connections
    open. ``send`` sends a message to a peer, without guaranteed delivery.
    """

    def __init__(
        self, node: RaftNode, clock: Clock, send: Callable[[str, PeerMessage], None]
    ) -> None:
        self._node = node
        self._clock = clock
        self._send = send
        self._progress: dict[str, MemberProgress] = {}
        self._progress_from, self._progress_at, self._progress_last = "", 0.0, 0
        self._reachable_by_peer: dict[str, ReachablePeersMessage] = {}

    @property
    def lost_after_s(self) -> float:
        """The seconds without contact after which a member counts as unreachable."""
        return LOST_AFTER_ELECTIONS * self._node.member.settings.timings.election_s_max

    def send_progress(self) -> None:
        """Send each peer the list of members that this member can reach.

        The leader also sends each member's replication progress.
        """
        member = self._node.member
        hears = ReachablePeersMessage(
            tuple(
                sorted(self.responsive_peers() & {one.id for one in member.configuration.members})
            )
        )
        for peer in self._node.transport.peers:
            if self._node.peer_command_version(peer) >= REACHABLE_PEERS_SINCE:
                self._send(peer, hears)
        if member.role != "leader":
            return
        contacts = {one.id: self.contact_of(one.id) for one in member.configuration.members}
        rows = tuple(
            MemberProgress(name, known.heard_s, known.match or 0, known.reached)
            for name, known in contacts.items()
            if name != member.id
        )
        for peer in self._node.transport.peers:
            self._send(peer, ClusterProgressMessage(member.journal.last, rows))

    def receive(self, peer: str, progress: ClusterProgressMessage) -> None:
        self._progress = {row.id: row for row in progress.rows}
        self._progress_from, self._progress_last = peer, progress.last
        self._progress_at = self._clock.now().mono

    def receive_reachable(self, peer: str, reached: ReachablePeersMessage) -> None:
        self._reachable_by_peer[peer] = reached

    def disconnected(self, peer: str) -> None:
        self._reachable_by_peer.pop(peer, None)

    def peers_reaching(self, name: str) -> tuple[str, ...]:
        """Return the other members that report being in contact with the member ``name``."""
        heard = self.responsive_peers()
        return tuple(
            peer
            for peer, one in self._reachable_by_peer.items()
            if peer in heard and name in one.ids
        )

    def responsive_peers(self) -> set[str]:
        """Return the connected peers that have sent a message recently.

        Peers on older releases always count, because they may be idle for long periods.
        """
        now, node = self._clock.now().mono, self._node
        return {
            peer
            for peer in node.transport.peers
            if node.peer_command_version(peer) < REACHABLE_PEERS_SINCE
            or (heard_at := node.heard_at(peer)) is None
            or now - heard_at <= REPORT_AGE_S_MAX
        }

    def unconnected_voter_pairs(self) -> frozenset[frozenset[str]]:
        """Return the pairs of voters that are known not to reach each other."""
        member, heard = self._node.member, self.responsive_peers()
        said: dict[str, Collection[str]] = {
            peer: reached.ids for peer, reached in self._reachable_by_peer.items() if peer in heard
        }
        said[member.id] = heard
        return disconnected_pairs(member.configuration.voters, said)

    def contact_of(self, name: str) -> PeerContact:
        """Return the reachability and replication progress of the member ``name``."""
        member, now = self._node.member, self._clock.now().mono
        ours = member.journal.last
        if member.role == "leader":
            if name == member.id:
                return PeerContact(None, ours, 0, True)
            match, heard_at = member.match_of(name), member.replication.heard_at(name)
            heard_s, reached = self._contact(heard_at, name)
            # Until a member responds, a new leader knows nothing about its log.
            lag = None if heard_at is None else max(0, ours - match)
            return PeerContact(heard_s, match, lag, reached)
        told = self._progress.get(name) if self._has_progress(now) else None
        last = self._progress_last
        if name == member.id:
            return PeerContact(None, ours, max(0, last - told.match) if told else None, True)
        if name == member.leader:
            heard_s, reached = self._contact(member.elections.last_contact_at, name)
            return PeerContact(heard_s, reached=reached)
        if told is None:
            return PeerContact(reached=self._is_heard(name, now))
        if told.age_s is None:
            return PeerContact(match=told.match, reached=told.reached)
        heard_s = told.age_s + now - self._progress_at
        return PeerContact(heard_s, told.match, max(0, last - told.match), told.reached)

    def _contact(self, heard_at: float | None, name: str) -> tuple[float | None, bool | None]:
        """Return the age of the last contact, and whether the member is reachable.

        Reachability is unknown (None) for a connected member that has not responded yet.
        """
        if heard_at is None:
            return None, None if name in self._node.transport.peers else False
        heard_s = max(0.0, self._clock.now().mono - heard_at)
        return heard_s, heard_s <= self.lost_after_s

    def _is_heard(self, name: str, now: float) -> bool | None:
        """Return whether the member is reachable, judging by its messages to this member.

        Returns None if it is connected but quiet: it may be suspended, or just idle.
        """
        if name not in self._node.transport.peers:
            return False
        heard_at = self._node.heard_at(name)
        return True if heard_at is not None and now - heard_at <= self.lost_after_s else None

    def _has_progress(self, now: float) -> bool:
        fresh = now - self._progress_at <= REPORT_AGE_S_MAX
        return fresh and self._progress_from == self._node.member.leader


UPDATE_INTERVAL_S = 1.0
SETTLE_UPDATES = 3
"""How many alert updates are skipped after this process has stalled.

Until the peers have been heard again, they all seem to have been silent during the stall.
"""
LEADERLESS_S = 5.0
"""How long the cluster may have no leader before an alert fires."""
QUORUMLESS_S = 1.0
"""The delay before the no-leader alert if the leader was lost and no quorum is connected.

It is shorter than `LEADERLESS_S` because no election can succeed in that situation.
"""
_LEADER_CHANGE_S = 2.0
"""A leader's alert that ends this soon after the leader changed did not really resolve."""
_NEW_LEADER_SETTLE_S = 5.0
"""How long a new leader's alerts are hidden if they are about agents, whose first reports are still
on their way to it, or if they date from an earlier term.
"""
_AGENT_KINDS = (Kind.NO_QUORUM_OF_AGENTS, Kind.AGENT_SILENT)
SILENT_S = 10.0
REFUSED_S = 15.0
TERMS_S = 30.0
TERMS_MAX = 5
"""An alert fires if there are more unplanned elections than this within `TERMS_S`, which happens
when the members respond to each other too slowly. Leadership transfers do not count.
"""
RESERVE_S = 7.0
"""How long the cluster may be unable to survive the failure of some voter before an alert fires.

This is longer than a member takes to restart.
"""
WAITING, LEADERLESS, SILENT, REFUSED, DIGEST, ADDRESS, REMOVED, RESERVE, COPY, UNSTEADY = (
    *(Kind.RAFT_WAITING, Kind.RAFT_NO_LEADER, Kind.RAFT_SILENT, Kind.RAFT_REFUSED),
    *(
        Kind.CONFIG_DIFFERS,
        Kind.RAFT_ADDRESS,
        Kind.RAFT_REMOVED,
        Kind.RAFT_NO_RESERVE,
        Kind.RAFT_COPY,
    ),
    Kind.RAFT_SLOW,
)
_AlertsByKey = dict[tuple[Kind | PeerKind, str], AlertText]
"""Alerts, keyed by kind and subject."""


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """This member's id, configured address and dnslb version."""

    id: str
    address: str
    version: str


@dataclass(frozen=True, slots=True)
class StoppedSibling:
    """A stopped member in a sibling directory, which may be this member under an earlier name."""

    left: SiblingMember
    """The stopped member."""
    founds: bool
    """Whether this member was asked to bootstrap a cluster."""

    def why_not_bootstrapped(self, member_id: str) -> str:
        left = self.left
        return (
            f"{member_id} will not bootstrap a cluster or update DNS, because it may be an "
            f"existing member that was renamed: {left.directory} contains the state of the "
            f"stopped cluster member {left.id}"
        )


class ClusterStatus:
    """Builds this member's view of the cluster, logs leader changes, and raises cluster alerts.

    With ``dry_run``, this member does not participate, so it knows only who the members are.
    """

    def __init__(
        self,
        me: MemberInfo,
        node: RaftNode,
        membership: MembershipChanges,
        clock: Clock,
        note: EventRecorder,
        forwarding: LeaderForwarding,
        removals: RemovalNotices,
        first_start: ClusterBootstrap,
        *,
        beside: StoppedSibling | None = None,
        dry_run: bool = False,
        is_unsteady: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_unsteady = is_unsteady
        self._first_start = first_start
        self._beside = beside
        self._dry_run = dry_run
        self._removals = removals
        self._me = me
        self._node = node
        self._membership = membership
        self._clock = clock
        self._note = note
        self._send = forwarding.send
        self.liveness = PeerLiveness(node, clock, forwarding.send)
        self.inquiries = PeerPoller(me.id, forwarding.query_member)
        self.clocks = PeerClocks(me.id, clock, forwarding.query_member)
        self._leader_alerts: tuple[str, _AlertsByKey] = ("", {})
        self._alerts_predate_term = False
        # The leader whose alerts are shown, and the keys of those alerts.
        self._shown_for_leader: tuple[str | None, set[tuple[str, str]]] = (None, set())
        # When the leader last changed while its alerts were shown, and the keys of those alerts.
        self._left_by_leader: tuple[float, set[tuple[str, str]]] = (-math.inf, set())
        # For each peer, the alerts last sent to it, and whether their `AlertFacts` were sent too.
        self._sent_alerts: dict[str, tuple[tuple[StatusAlert, ...], bool]] = {}
        # This member's own alerts. While it is the leader, the other members show them too.
        self.alerts: Sequence[StatusAlert] = ()
        self._software: dict[str, SoftwareInfoMessage] = {}
        self._refusals: dict[str, tuple[float, ConnectionFailure]] = {}
        self._clone_failures: dict[str, tuple[float, str]] = {}
        # When each current member was first seen in the cluster configuration.
        self._member_since: dict[str, float] = {}
        self._last_seen: tuple[Role, int, str | None] | None = None
        self._logged_leader = (0, "")
        self._terms: deque[int] = deque(maxlen=int(TERMS_S / UPDATE_INTERVAL_S))
        self._leader_lost_at = clock.now().mono
        self._leader_since = clock.now().mono
        self._no_tolerance_since = clock.now().mono
        self._no_tolerance_alert: AlertText | None = None
        self._firing_subjects: dict[Kind | PeerKind, set[str]] = {}
        # The kinds of alert that can be evaluated only over a connection to their subject.
        self._peer_kinds: set[str] = {DIGEST, REFUSED, Kind.RAFT_CLOCK}
        # For each unreachable member, the alert that was last shown about it.
        self._unreachable: dict[str, AlertText] = {}
        # The digest of this member's dnslb configuration; a reload may change it.
        self.digest = ""

    # ---------------------------------------------------------------------- from other members

    def receive(self, peer: str, software: SoftwareInfoMessage) -> None:
        self._software[peer] = software

    def receive_alerts(self, peer: str, alerts: LeaderAlerts | LeaderAlertsWithFacts) -> None:
        """Store the alerts of ``peer``, to be shown while it is the leader."""
        self._leader_alerts = (peer, shared_alerts.from_message(alerts))
        self._alerts_predate_term = False

    def _send_alerts(self) -> None:
        """As the leader, send our root-cause alerts to the other members whenever they change."""
        if self._node.member.role != "leader":
            self._sent_alerts = {}
            return
        wall, peers = self._clock.now().wall, self._node.transport.peers
        rows = tuple(
            row
            for row in self.alerts
            if row.part_of is None
            and (row.severity != "info" or row.kind in (DRIFT_RESTORED, LONG_TTL))
        )[:ALERTS_MAX]
        self._sent_alerts = {
            peer: sent for peer, sent in self._sent_alerts.items() if peer in peers
        }
        for peer in peers:
            with_facts = self.inquiries.has_feature(peer, ALERT_FACTS)
            if self._sent_alerts.get(peer) != (rows, with_facts):
                self._sent_alerts[peer] = rows, with_facts
                self._send(peer, shared_alerts.to_message(rows, wall, with_facts=with_facts))

    def on_connection_failure(self, peer: str, failure: ConnectionFailure) -> None:
        """Record why a connection to or from a peer failed.

        A recent error response is more informative than a later timeout, so it is not overwritten.
        """
        now = self._clock.now().mono
        if failure.copy:
            self._clone_failures[peer] = (now, failure.sentence)
            return
        at, before = self._refusals.get(peer, (-math.inf, failure))
        if before.spoken and not failure.spoken and now - at <= REFUSED_S:
            return
        if len(self._refusals) < 64 or peer in self._refusals:
            self._refusals[peer] = (now, failure)

    def connected(self, peer: str) -> None:
        """Discard what was learned about the peer before this connection."""
        self._refusals.pop(peer, None)
        self._software.pop(peer, None)

    def agreed_digest(self, voters: Collection[str]) -> str:
        """Return our configuration digest if all voters are connected and share it, or else ""."""
        if self._me.id not in voters:
            return ""
        peers = self._node.transport.peers
        for one in voters:
            software = self._software.get(one) if one in peers else None
            if one != self._me.id and (software is None or software.digest != self.digest):
                return ""
        return self.digest

    def voters_with_other_config(self, voters: Collection[str]) -> tuple[str, ...]:
        """Return the connected voters whose configuration differs from this member's."""
        connected = self._node.transport.peers & frozenset(voters)
        known = {one: self._software[one].digest for one in connected if one in self._software}
        return tuple(
            sorted(one for one, digest in known.items() if digest not in ("", self.digest))
        )

    # ----------------------------------------------------------------------------------- view

    def view(self) -> ClusterView:
        member = self._node.member
        configuration = member.configuration
        taken_out = self._removals.own_removal_message is not None
        known = None if taken_out else member.leader
        leader = configuration.find(known) if known is not None else None
        role: Role = "removed" if taken_out else member.role
        if self._dry_run:
            role = "dry-run"
        views = [self._member_view(one, role) for one in configuration.members]
        if configuration.find(member.id) is None:
            us = self._me
            views.append(
                MemberView(us.id, us.address, "nonvoter", role, True, us.version, self.digest)
            )
        return ClusterView(
            role=role,
            term=member.term,
            leader=None if leader is None else (leader.id, leader.address),
            members=tuple(views),
            cluster_id=configuration.cluster_id or None,
        )

    def _member_view(self, one: RaftServer, ours: Role) -> MemberView:
        """Return the status of one member; ``ours`` is this member's own role."""
        member = self._node.member
        is_self = one.id == member.id
        software = self._software.get(one.id, SoftwareInfoMessage("", ""))
        if is_self:
            software = SoftwareInfoMessage(self._me.version, self.digest)
        suffrage: Suffrage = one.suffrage
        if suffrage == "nonvoter" and one.id in self._membership.staged:
            suffrage = "staging"
        contact = self.liveness.contact_of(one.id)
        role: Role = "leader" if one.id == member.leader else "follower"
        return MemberView(
            id=one.id,
            address=one.address,
            suffrage=suffrage,
            role=ours if is_self else role,
            is_self=is_self,
            version=software.version,
            config_digest=software.digest,
            last_contact_s=contact.heard_s,
            match_index=contact.match,
            lag=contact.lag,
            reached=None if self._dry_run and not is_self else contact.reached,
        )

    # -------------------------------------------------------------------------------- events

    def after_event(self) -> None:
        """Log changes of leader and membership. Call this after every event of the node."""
        member = self._node.member
        known = (member.role, member.term, member.leader)
        if known == self._last_seen:
            return
        before, self._last_seen = self._last_seen, known
        role, term, leader = known
        if before is not None and before[2] is not None and leader is None:
            self._leader_lost_at = self._clock.now().mono
        if before is not None and before[0] == "leader" and role != "leader":
            self._note("election", f"{member.id} (this member) is no longer the leader", term=term)
        if before is not None and before[0] == "waiting" and role != "waiting":
            cluster = member.configuration.cluster_id
            self._note("membership", f"{member.id} (this member) joined the cluster {cluster}")
        if leader is not None and (term, leader) != self._logged_leader:
            # Do not discard the old alerts: up to 0.3.0, a leader that is quickly elected again
            # sends its alerts only if they have changed.
            if self._leader_alerts[0] == self._logged_leader[1]:
                self._alerts_predate_term = True
            self._sent_alerts = {}
            self._logged_leader = (term, leader)
            self._leader_since = self._clock.now().mono
            us = " (this member)" if role == "leader" else ""
            text = f"{leader}{us} is now the leader (term {term})"
            self._note("election", text, term=term, leader=leader)

    # --------------------------------------------------------------------------------- alerts

    async def run(self, alerts: Alerts) -> None:
        skips = 0
        while True:
            begun = self._clock.now().mono
            self._send_alerts()
            self.liveness.send_progress()
            if not skips:
                self._update_alerts(alerts)
            await trio.sleep(UPDATE_INTERVAL_S)
            # Stalls do not add up, so that an overloaded member still updates its alerts.
            if skips:
                skips -= 1
            elif self._clock.now().mono - begun > REPORT_AGE_S_MAX:
                skips = SETTLE_UPDATES

    async def poll_peers(self) -> None:
        """Poll the peers for their alerts, configurations and clocks, until cancelled."""
        while True:
            await trio.sleep(ASK_EVERY_S)
            peers = self._node.transport.peers
            software = {peer: known for peer, known in self._software.items() if peer in peers}
            digests = {peer: known.digest for peer, known in software.items()}
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.clocks.poll, digests)
                await self.inquiries.poll(digests, self.digest)

    def _update_alerts(self, alerts: Alerts) -> None:
        member, now = self._node.member, self._clock.now().mono
        me, rows = self._me, _AlertsByKey()
        if (objection := self._node.transport.runs.objection) is not None:
            sentence = (
                "this process is running on an outdated copy of the state directory of "
                f"{me.id}, and is excluded from the cluster: {objection}"
            )
            step = (
                f"stop this process, and start {me.id} on its original state directory; do not "
                "use remove-server, which would remove the real member"
            )
            rows[COPY, me.id] = AlertText("critical", sentence, step)
        elif member.role == "waiting":
            if (waiting := self._waiting_alert()) is not None:
                rows[WAITING, me.id] = waiting
        elif (taken_out := self._removals.own_removal_message) is not None:
            step = (
                "to retire this member, stop it and move its state directory away. To add it "
                f"again, run on a current member: {self._command_to_add}"
            )
            rows[REMOVED, me.id] = AlertText("warning", taken_out, step, self._facts_to_add)
        elif member.leader is None and now - self._leader_lost_at > self._leaderless_s():
            rows[LEADERLESS, me.id] = self._no_leader_alert()
        elif (first := self._first_start.waiting_alert()) is not None:
            rows[WAITING, me.id] = first
        if (REMOVED, me.id) not in rows and objection is None:
            self._add_member_alerts(rows, now)
        self._add_failure_tolerance_alert(rows, now)
        if self._is_unsteady():
            lease_s = member.settings.timings.lease_s
            rows[UNSTEADY, me.id] = alert_text.unstable_lease_alert(
                me.id, lease_s, is_wan=self._is_wan
            )
        self._terms.append(member.elections.unplanned_term)
        if (terms := len({*self._terms})) > TERMS_MAX:
            rows[UNSTEADY, me.id] = alert_text.frequent_elections_alert(
                terms, TERMS_S, is_wan=self._is_wan
            )
        self._add_leader_alerts(rows, now)
        if (REMOVED, me.id) not in rows:
            self._keep_unresolved_member_alerts(rows, now)
        ours = member.configuration.find(me.id)
        if ours is not None and ours.address != me.address and objection is None:
            rows[ADDRESS, me.id] = AlertText(
                "warning",
                f"--raft-address is {me.address}, but the other members expect {me.id} at "
                f"{ours.address}",
                self._step_to_new_address(ours.address),
                NO_FACTS if member.leader is None else self._facts_to_add,
            )
        for kind in {*self._firing_subjects, *(kind for kind, _ in rows)}:
            current = {subject for row, subject in rows if row == kind}
            for subject in self._firing_subjects.get(kind, set()) - current:
                alerts.clear(kind, subject)
            self._firing_subjects[kind] = current
        for (kind, subject), (severity, sentence, step, facts) in rows.items():
            alerts.put(severity, kind, subject, sentence, step, facts)

    def _add_leader_alerts(self, rows: _AlertsByKey, now: float) -> None:
        """Add the current leader's alerts, and remember those that a former leader left behind."""
        member, (sender, theirs) = self._node.member, self._leader_alerts
        leader, shown = self._shown_for_leader
        if shown and leader != member.leader:
            self._left_by_leader = (now, shown)
        is_current = member.role != "leader" and sender == member.leader
        added = {key: row for key, row in theirs.items() if is_current and key not in rows}
        if now - self._leader_since < _NEW_LEADER_SETTLE_S:
            recent = {} if self._alerts_predate_term else added
            added = {key: row for key, row in recent.items() if key[0] not in _AGENT_KINDS}
        self._shown_for_leader = (member.leader, set(added))
        rows.update(added)

    def why_alert_is_unchecked(self, kind: str, subject: str) -> str:
        """Return why the cluster cannot evaluate an alert that has just ended, or "" if it can."""
        member = self._node.member
        is_peer = subject != self._me.id and member.configuration.find(subject) is not None
        if is_peer and kind in self._peer_kinds and subject not in self._node.transport.peers:
            return f"cannot be checked while {subject} is disconnected"
        at, keys = self._left_by_leader
        if (kind, subject) in keys and self._clock.now().mono - at < _LEADER_CHANGE_S:
            leader = "new" if member.leader else "next"
            return f"the {leader} leader raises it again if it still applies"
        return ""

    def _keep_unresolved_member_alerts(self, rows: _AlertsByKey, now: float) -> None:
        """Keep the alerts about unreachable members while no leader can confirm or resolve them.

        Only a leader raises them, and a new one only after `SILENT_S`. Dropping them in between
        would report a member that is still down as recovered.
        """
        member = self._node.member
        if member.leader is None or now - self._leader_since <= SILENT_S + 2 * UPDATE_INTERVAL_S:
            responsive = {*self.liveness.responsive_peers(), member.leader}
            for peer, alert in self._unreachable.items():
                if peer not in responsive and member.configuration.find(peer) is not None:
                    rows.setdefault((SILENT, peer), alert)
        self._unreachable = {
            peer: alert
            for (kind, peer), alert in rows.items()
            if kind == SILENT and peer != self._me.id
        }

    @property
    def _command_to_add(self) -> str:
        """The command that adds this member to the cluster, or updates its address."""
        # The dnslbctl of 0.1.0 requires the last argument, the previous index.
        return f"{alert_text.add_voter_command(self._me.id, self._me.address)} 0"

    @property
    def _facts_to_add(self) -> AlertFacts:
        """Return the structured data of an alert that advises adding this member."""
        return AlertFacts(command=self._command_to_add)

    def _waiting_alert(self) -> AlertText | None:
        me, beside = self._me, self._beside
        if beside is None and self._first_start.is_planned:
            return self._first_start.waiting_alert()
        sentence = f"{me.id} is waiting to be added to a cluster; it does not vote until then"
        step = f"run on a current member: {self._command_to_add}"
        if beside is None:
            return AlertText("info", sentence, step, self._facts_to_add)
        left = beside.left
        keep = f'if this is {left.id}, start it with instance-identifier = "{left.id}"'
        if not beside.founds:
            sentence = (
                f"{sentence}. {left.directory} contains the state of the stopped member {left.id}"
            )
            return AlertText("info", sentence, f"{keep}; otherwise {step}", self._facts_to_add)
        step = f"{keep}; if it is a different member, give {me.id} its own --raft-dir"
        return AlertText("critical", beside.why_not_bootstrapped(me.id), step)

    def _step_to_new_address(self, old: str) -> str:
        me, member = self._me, self._node.member
        if member.leader is None:
            return (
                "the new address cannot be recorded while there is no leader. If several "
                "members have moved, list every address change in raft-moved = "
                f'["{old}={me.address}", ...] on each of them, and restart them'
            )
        # The leader cannot change its own address while there are other voters.
        is_alone = member.configuration.voters == {me.id}
        hands_over = member.role == "leader" and not is_alone
        before = f"{alert_text.RAFT} leadership-transfer; then " if hands_over else ""
        return f"run {before}{self._command_to_add}"

    def _add_member_alerts(self, rows: _AlertsByKey, now: float) -> None:
        member = self._node.member
        self._refusals = {
            peer: known for peer, known in self._refusals.items() if now - known[0] <= REFUSED_S
        }
        self._clone_failures = {
            peer: known
            for peer, known in self._clone_failures.items()
            if now - known[0] <= REFUSED_S
        }
        members = {one.id for one in member.configuration.members}
        for gone in self._member_since.keys() - members:
            self._refusals.pop(gone, None)
        self._member_since = {one: self._member_since.get(one, now) for one in members}
        self._add_config_alerts(rows, members)
        rows.update(((Kind.RAFT_CLOCK, one), text) for one, text in self.clocks.alerts())
        for one in member.configuration.members:
            if one.id == self._me.id:
                continue
            for alert in self.inquiries.alerts.get(one.id, ()):
                if alert.subject == one.id:
                    self._peer_kinds.add(alert.kind)
                    said = f"{one.id}: {alert.sentence}"
                    rows[PeerKind(alert.kind), one.id] = AlertText(alert.severity, said, alert.next)
            _, failure = self._refusals.get(
                one.id, (0.0, ConnectionFailure("reason unknown", False))
            )
            heard_at = member.replication.heard_at(one.id) if member.role == "leader" else now
            since = max(
                self._leader_since, self._member_since[one.id] if heard_at is None else heard_at
            )
            if not failure.spoken and now - since > SILENT_S:
                rows[SILENT, one.id] = alert_text.unreachable_member_alert(
                    one.id,
                    one.address,
                    failure.reason,
                    self._me.id,
                    heard_by=self.liveness.peers_reaching(one.id),
                    copy_runs=one.id in self._clone_failures,
                    known_step=failure.step,
                )
        for peer, (_, sentence) in self._clone_failures.items():
            step = (
                f"stop the clone, and leave the real {peer} running. Do not use remove-server, "
                f"which would remove the real {peer}"
            )
            rows[COPY, peer] = AlertText("warning", sentence, step)
        for peer, (_, failure) in self._refusals.items():
            if (SILENT, peer) not in rows and peer not in self._node.transport.peers:
                step, known = (
                    failure.step or alert_text.check_member_step(peer),
                    member.configuration.find(peer),
                )
                lost = failure.spoken and known is not None
                if known is not None and known.suffrage == "nonvoter":
                    step = step.replace("add-voter", "add-nonvoter")
                sentence = failure.sentence.removesuffix(".")
                rows[REFUSED, peer] = AlertText("warning" if lost else "info", sentence, step)

    def _add_config_alerts(self, rows: _AlertsByKey, members: Collection[str]) -> None:
        """Add the alerts about connected members whose configuration differs from ours.

        The leader has one for each member. A follower has one for each other configuration, because
        it is usually the follower's own file that was edited.
        """
        by_digest: dict[str, list[str]] = {}
        for peer, software in sorted(self._software.items()):
            is_connected = peer in members and peer in self._node.transport.peers
            if is_connected and software.digest != self.digest:
                by_digest.setdefault(software.digest, []).append(peer)
        firing = self._firing_subjects.get(DIGEST, set())
        for digest, peers in by_digest.items():
            # An alert that is firing keeps its subject, or it would be logged as resolved.
            subjects = [peer for peer in peers if peer in firing] or peers[:1]
            if self._node.member.role == "leader":
                subjects = peers
            for peer in subjects:
                alike = peers if len(subjects) == 1 else [peer]
                rows[DIGEST, peer] = self._config_difference_alert(peer, digest, alike)

    def _config_difference_alert(self, peer: str, digest: str, peers: Sequence[str]) -> AlertText:
        """Return the alert about ``peer``, which also stands for the others among ``peers``."""
        me, leader = self._me.id, self._node.member.leader
        leaders = self._software.get(leader or "")
        odd, usual = alert_text.join_names(peers), me
        if leader != me and leaders and leaders.digest == digest:
            odd, usual = usual, odd
        sentence = f"the configuration of {odd} differs from that of {usual}"
        if known := self.inquiries.difference(peer, digest, self.digest):
            sentence += f": {known}"
        step = "give all members the same configuration, then run dnslbctl reload on each"
        if leader in (me, *peers):
            step += f"; {leader} is the leader"
        elif leaders and (alike := {self.digest: me, digest: peer}.get(leaders.digest)):
            step += f"; {alike} matches the leader {leader}"
        return AlertText("warning", sentence, step)

    def _add_failure_tolerance_alert(self, rows: _AlertsByKey, now: float) -> None:
        """Add an alert if the failure of one particular voter would cost the cluster its quorum.

        Only the leader has the information to determine this.
        """
        member = self._node.member
        voters = member.configuration.voters
        unreached = self.liveness.unconnected_voter_pairs()
        needed = irreplaceable_voters(voters, unreached)
        # A cluster with two voters always depends on both, so an alert would add nothing.
        if member.role != "leader" or len(voters) < 3 or not needed:
            self._no_tolerance_since, self._no_tolerance_alert = now, None
        elif len(self._connected_voters()) < majority(len(voters)):
            pass  # The quorum is already lost, and this member is about to step down.
        elif now - self._no_tolerance_since > RESERVE_S:
            rejected = [
                one
                for one in sorted(voters)
                if (REFUSED, one) in rows and self._refusals[one][1].spoken
            ]
            self._no_tolerance_alert = alert_text.no_failure_tolerance_alert(
                needed, len(voters), majority(len(voters)), unreached, rejected
            )
        if self._no_tolerance_alert is not None:
            rows[RESERVE, "cluster"] = self._no_tolerance_alert

    def _connected_voters(self) -> Collection[str]:
        return (self._node.transport.peers | {self._me.id}) & self._node.member.configuration.voters

    def _leaderless_s(self) -> float:
        """Return how long the cluster may be without a leader before an alert fires."""
        _, leader = self._logged_leader
        needed = majority(len(self._node.member.configuration.voters))
        is_hopeless = leader and len(self._connected_voters()) < needed
        return QUORUMLESS_S if is_hopeless else LEADERLESS_S

    @property
    def _is_wan(self) -> bool:
        return self._node.member.settings.timings == WAN

    def _no_leader_alert(self) -> AlertText:
        configuration, peers = self._node.member.configuration, self._node.transport.peers
        voters = configuration.voters
        reached = voters & {self._me.id, *self.liveness.responsive_peers()}
        missing: dict[str, ConnectionFailure] = {}
        for one in sorted(voters - reached):
            how = "connected but not responding" if one in peers else "not connected"
            _, missing[one] = self._refusals.get(one, (0.0, ConnectionFailure(f"{one} is {how}")))

        def failing(kind: str) -> list[str]:
            return [one for one, failure in missing.items() if failure.kind == kind]

        needed = majority(len(voters))
        addresses = {one.id: one.address for one in configuration.members}
        row = alert_text.no_leader_alert(
            self._me.id,
            len(reached),
            len(voters),
            needed,
            missing,
            causes=summarize_failures(missing, addresses),
            replaced=failing("replaced"),
            is_wan=self._is_wan,
        )
        if elsewhere := failing("other-cluster"):
            # The other members may have formed a new cluster, so do not advise reviving the old
            # one.
            return row._replace(step=alert_text.left_behind_step(self._me.id, elsewhere[0]))
        if (untrusted := failing("tls")) and len(reached) + len(untrusted) >= needed:
            step = alert_text.check_certificates_step(*untrusted)
            # A connection that is closed without a response may only have reached a proxy.
            is_certain = all(missing[one].spoken for one in untrusted)
            return row._replace(step=step if is_certain else f"{step}; otherwise {row.step}")
        ours = self._node.member.configuration.find(self._me.id)
        if ours is None or ours.address == self._me.address:
            return row
        return row._replace(step=f"{self._step_to_new_address(ours.address)}; otherwise {row.step}")
