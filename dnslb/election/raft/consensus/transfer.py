"""Transfers the leadership to another voter (`leadership.md` 1.5).

Once no write is in flight, the leader gives up its lease for the rest of the term, even if the
transfer then fails. It sends `TimeoutNow` to its successor, which has to wait only as long as the
sender itself still had to. That shorter wait applies only to the election for the next term, which
`TimeoutNow` starts. If no successor takes over in time, the sender steps down.
"""

from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.messages import TimeoutNow
from dnslb.errors import CommandRefused


class LeadershipTransfer:
    """The state of this leader's transfer. Any change of role ends it."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        # When the lease was first given up, on trio's clock.
        self._lease_released_at: float | None = None
        # While set, new proposals are rejected with this text, so that a successor can catch up.
        self.freeze_reason: str | None = None

    def choose_successor(self, target: str | None) -> str:
        """Return ``target``, or the most up-to-date connected voter if it is None.

        Raises `CommandRefused` unless that voter has the entire log.
        """
        context = self._context
        log = self._context.log
        candidates = log.configuration.voters & context.connected_peers.keys() - {context.id}
        match_index_by_voter = {voter: context.engine.match_of(voter) for voter in candidates}
        if target is None:
            if not match_index_by_voter:
                raise CommandRefused(
                    "No other voter is connected, so no member can take over as the leader."
                )
            target = max(match_index_by_voter, key=lambda peer: (match_index_by_voter[peer], peer))
        if target not in match_index_by_voter:
            raise CommandRefused(
                f"{target} cannot take over: the new leader must be another voter that is "
                "connected to the current leader."
            )
        if match_index_by_voter[target] == 0:
            raise CommandRefused(
                f"{target} cannot take over, because it has not confirmed any log entry to the "
                "current leader. Check with `dnslbctl members` that it is responding."
            )
        if match_index_by_voter[target] != log.last:
            raise CommandRefused(
                f"{target} is still catching up (log index {match_index_by_voter[target]} of "
                f"{log.last}); try again."
            )
        return target

    def begin(self, successor: str) -> None:
        """Give up the lease for the rest of this term, and then ask ``successor`` to campaign."""
        context = self._context
        context.lease, release = context.lease.release(now_boot=context.now.boot)
        if self._lease_released_at is None:
            self._lease_released_at = context.now.mono
        context.send(successor, TimeoutNow(context.engine.term, release.wait_s))

    def is_overdue(self) -> bool:
        """Return whether a successor should have taken over by now."""
        timeout_s = 2 * self._context.settings.timings.election_s_max
        released_at = self._lease_released_at
        return released_at is not None and self._context.now.mono > released_at + timeout_s

    def end(self) -> None:
        self.freeze_reason = self._lease_released_at = None
