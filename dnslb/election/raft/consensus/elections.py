"""Runs one member's pre-votes and elections, and responds to those of its peers.

Three mechanisms make elections rare and fast. A candidate runs a pre-vote first. A member rejects
pre-votes if it recently heard from a leader. A member campaigns early when its connection to the
leader closes. None of this shortens a lease that a member has acknowledged (`leadership.md` 1.6).
"""

import math
import random

from dnslb.api.quorum import majority
from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.lease import LeaseRelease
from dnslb.election.raft.consensus.messages import (
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from dnslb.election.raft.consensus.pysyncobj_adapter import CANDIDATE

LEADER_STICKINESS_FRACTION = 0.7
"""For this fraction of the minimum election timeout after a message from the leader, a member
rejects pre-votes.
"""


class ElectionManager:
    """The state of the current pre-vote or election. Implements `pysyncobj_adapter.ElectionHooks`.

    ``rng`` randomizes election timeouts.
    """

    def __init__(self, context: MemberContext, rng: random.Random) -> None:
        self._context = context
        self._timings = context.settings.timings
        self._rng = rng
        self._pre_votes: set[str] = set()
        self._pre_vote_term = 0
        self._pre_vote_deadline = -math.inf
        self._votes: set[str] = set()
        # Set only while a `TimeoutNow` is being handled.
        self._release: LeaseRelease | None = None
        self._trusts_leader_until = -math.inf
        # The term of the last pre-vote that this member started or granted; transfers have none.
        self.last_pre_vote_term = 0
        # When the last message from a leader arrived, on trio's clock.
        self.leader_contact_mono: float | None = None

    def _is_voter(self) -> bool:
        """Return whether this member may campaign for leader.

        It must be a voter in the latest configuration in its own log, and that configuration must
        name the incarnation of its directory.
        """
        log = self._context.log
        node = log.configuration.member(self._context.id)
        return node is not None and node.suffrage == "voter" and node.incarnation == log.incarnation

    # ------------------------------------------------------------------------ the election timer

    def next_deadline_mono(self) -> float:
        """Return when a member that is not the leader must next act, on trio's clock."""
        engine = self._context.engine
        due_at = engine.election_due_at
        if not self._is_voter():
            return math.inf if engine.leader is None else due_at
        return due_at if due_at > self._context.now.mono else max(due_at, self._pre_vote_deadline)

    def election_timeout_s(self) -> float:
        return self._rng.uniform(self._timings.election_s_min, self._timings.election_s_max)

    def record_leader_contact(self) -> None:
        """Abandon our own pre-vote, and reject those of others for a while."""
        now = self.leader_contact_mono = self._context.now.mono
        self._trusts_leader_until = now + LEADER_STICKINESS_FRACTION * self._timings.election_s_min
        self._pre_votes = set()
        self._pre_vote_deadline = -math.inf

    def on_leader_disconnected(self) -> None:
        """Start an election soon, because the leader's process has probably exited."""
        engine = self._context.engine
        self._trusts_leader_until = -math.inf
        early_deadline = self._context.now.mono + self._rng.uniform(0, self._timings.heartbeat_s)
        engine.election_due_at = min(engine.election_due_at, early_deadline)

    def on_timeout_now(self, peer: str, request: TimeoutNow) -> None:
        """Handle the leader's request to take over, by starting an election immediately.

        The election must start while this message is being handled, because the leader's release of
        its lease (`LeaseRelease`) applies to no later election.
        """
        engine = self._context.engine
        is_from_leader = request.term == engine.term and peer == engine.leader
        if is_from_leader and not engine.is_leader and self._is_voter():
            self._release = LeaseRelease(request.term, request.wait_s)
            engine.election_due_at = -math.inf
            engine.tick()
            self._release = None

    # --------------------------------------------------------------------------------- pre-votes

    def may_campaign(self) -> bool:
        """Return whether to start an election, now that the election timeout has expired.

        Runs a pre-vote first, unless this is the only voter or the leader requested the election.
        """
        context = self._context
        log = self._context.log
        engine = self._context.engine
        if not self._is_voter():
            # A non-voter never campaigns, but it must still forget a leader that is gone.
            engine.leader = None
            return False
        voters = log.configuration.voters
        term = engine.term + 1
        if len(voters) == 1 or self._release is not None:
            return True
        if self._pre_vote_term == term and len(self._pre_votes & voters) >= majority(len(voters)):
            return True
        if context.now.mono >= self._pre_vote_deadline:
            self._pre_vote_deadline = context.now.mono + self.election_timeout_s()
            self._pre_vote_term = term
            self._pre_votes = {context.id}
            self.last_pre_vote_term = term
            engine.leader = None
            for peer in sorted(voters - {context.id}):
                context.send(peer, PreVote(term, log.last, log.last_term))
        return False

    def on_pre_vote(self, peer: str, request: PreVote) -> None:
        """Grant a pre-vote if the peer's log is up to date and no leader seems to be active."""
        context = self._context
        log = self._context.log
        engine = self._context.engine
        is_up_to_date = (request.last_term, request.last_index) >= (log.last_term, log.last)
        has_leader = engine.is_leader or context.now.mono < self._trusts_leader_until
        is_granted = request.term > engine.term and is_up_to_date and not has_leader
        if is_granted:
            self.last_pre_vote_term = request.term
        context.send(peer, PreVoteReply(request.term, engine.term, is_granted))

    def on_pre_vote_reply(self, peer: str, reply: PreVoteReply) -> None:
        if reply.current_term > self._context.engine.term:
            self._context.engine.step_down(reply.current_term)
        elif reply.granted and reply.term == self._pre_vote_term:
            self._pre_votes.add(peer)

    # ------------------------------------------------------------------------------------- votes

    def became_candidate(self, term: int) -> None:
        context = self._context
        now = self._context.now
        context.lease = context.lease.become_candidate(term, now=now.boot, release=self._release)
        self._votes = {context.id}
        self._pre_votes = set()

    def send_request_vote(self, peer: str, term: int, last: int, last_term: int) -> None:
        self._context.send(peer, RequestVote(term, last, last_term))

    def send_vote(self, peer: str, term: int) -> None:
        remaining_s = self._context.lease.promised_lease_remaining_s(self._context.now.boot)
        self._context.send(peer, RequestVoteReply(term, remaining_s))

    def on_vote(self, peer: str, vote: RequestVoteReply) -> None:
        """Count a granted vote, once per voter in the configuration."""
        context = self._context
        engine = self._context.engine
        if engine.role != CANDIDATE or vote.term != engine.term:
            return
        if peer in self._votes or peer not in context.log.configuration.voters:
            return
        self._votes.add(peer)
        now_boot = context.now.boot
        context.lease = context.lease.record_vote(vote.term, wait_s=vote.left_s, now_boot=now_boot)
        engine.on_vote(peer, vote.term)
