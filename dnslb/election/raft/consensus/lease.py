"""The Raft leader's lease, which ensures that two leaders never write DNS at the same time. No I/O.

All times are passed in as seconds on this member's own boot clock. Only durations are sent to other
members (`leadership.md` 1.1 to 1.6). `LeaseState` has the theory of operation.

The boot clock is ``CLOCK_BOOTTIME``. If a hypervisor pauses the machine together with its clocks, a
lease cannot tell, and only the ownership marker protects the zone.

Each heartbeat round states the length of the lease that it requests, and an acknowledgement counts
only for the term and round that it names. A member makes its promise when it acknowledges log
entries too, and a later promise never shortens an earlier one.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass, fields
from typing import Self

from msgspec import Struct
from msgspec.structs import replace

from dnslb.errors import InvalidValue

CLOCK_DRIFT_MAX = 0.10
"""The tolerated difference in clock rate between members, including NTP slewing."""

LEASE_S_MAX = 30.0
"""The longest lease that a member acknowledges.

A longer one could delay the next leader for too long.
"""


def promise_duration_s(lease_s: float) -> float:
    """Return how long a follower must honor a lease of ``lease_s``, allowing for clock drift."""
    return lease_s * (1 + CLOCK_DRIFT_MAX)


PROMISE_S_MAX = promise_duration_s(LEASE_S_MAX)


@dataclass(frozen=True, slots=True)
class RaftTimings:
    """Raft's election, heartbeat and lease timing. Users choose one of `TIMING_PROFILES`.

    Raises `InvalidValue` for combinations under which a lease could not be sustained.
    """

    election_s_min: float
    """The minimum election timeout: how long a follower waits for the leader before campaigning."""
    election_s_max: float
    """The maximum election timeout; each timeout is chosen at random between the two."""
    heartbeat_s: float
    """The interval between heartbeat rounds."""
    lease_s: float
    """How long the leader may write DNS after sending a heartbeat that a quorum acknowledged."""

    def __post_init__(self) -> None:
        for field in fields(self):
            seconds = getattr(self, field.name)
            if not (math.isfinite(seconds) and seconds > 0):
                raise InvalidValue(
                    f"invalid {field.name} {seconds}: must be a positive number of seconds"
                )
        if self.lease_s > LEASE_S_MAX:
            raise InvalidValue(
                f"lease_s = {self.lease_s:g} exceeds the maximum of {LEASE_S_MAX:g} s"
            )
        if self.lease_s < 3 * self.heartbeat_s:
            raise InvalidValue(
                f"lease_s = {self.lease_s:g} must be at least three heartbeats of "
                f"{self.heartbeat_s:g} s, or one late response would let the lease expire"
            )
        if self.election_s_min <= 3 * self.heartbeat_s:
            raise InvalidValue(
                f"election_s_min = {self.election_s_min:g} must be more than three heartbeats "
                f"of {self.heartbeat_s:g} s, or followers would start elections against a "
                "healthy leader"
            )
        if self.election_s_max < 1.5 * self.election_s_min:
            raise InvalidValue(
                f"election_s_max = {self.election_s_max:g} must be at least 1.5 times "
                f"election_s_min = {self.election_s_min:g}, or elections would end in split "
                "votes"
            )
        if promise_duration_s(self.lease_s) > 2 * self.election_s_max:
            raise InvalidValue(
                f"lease_s = {self.lease_s:g} is too long for election_s_max = "
                f"{self.election_s_max:g}: waiting for the old lease to expire would take a "
                "new leader longer than the election itself"
            )


LAN_TIMINGS = RaftTimings(election_s_min=0.4, election_s_max=0.8, heartbeat_s=0.1, lease_s=0.4)
WAN_TIMINGS = RaftTimings(election_s_min=1.0, election_s_max=2.0, heartbeat_s=0.25, lease_s=1.0)
TIMING_PROFILES = {"lan": LAN_TIMINGS, "wan": WAN_TIMINGS}


HEARTBEAT_ROUNDS_MAX = 256
"""The number of recent heartbeats that the leader remembers.

A late acknowledgement of an older heartbeat is ignored. That is safe, because it can only shorten
the lease.
"""


class HeartbeatRound(Struct, frozen=True):
    """One heartbeat from the leader to all members, which requests a lease of ``lease_s``."""

    number: int
    sent_at: float
    lease_s: float


class LeaseRelease(Struct, frozen=True):
    """A leader's guarantee that it will not write again in ``term``."""

    term: int
    wait_s: float
    """The seconds that the releasing leader still had to wait for its predecessor's lease to
    expire.

    The next leader must wait that long before it writes DNS.
    """


class LeaseInterval(Struct, frozen=True):
    """The interval in which a leader may write, on its boot clock."""

    begins_at: float
    ends_at: float

    def contains(self, now_boot: float) -> bool:
        return self.begins_at <= now_boot < self.ends_at


class LeaseState(Struct, frozen=True):
    """One member's lease state: its promises as a follower, and its lease as the leader.

    The state is immutable: create it with `at_startup`; each step returns a new value.

    - A member that acknowledges a round *promises* that no new leader it votes for will write
      before that lease has expired. The leader makes the same promise when it sends a round, and so
      does every member at startup.
    - A candidate collects the remaining promise times from its own state and from each vote. The
      latest one becomes ``waits_until``.
    - A leader's lease runs from ``waits_until`` until ``lease_s`` after it sent the latest round
      that a quorum acknowledged.

    This is safe because any two quorums share a voter. That voter's promise outlasts the old lease,
    even if its clock runs faster by `CLOCK_DRIFT_MAX`, and the new leader waits for the promise to
    expire. Only a `LeaseRelease` from the old leader shortens the wait.
    """

    member: str
    lease_s: float
    promised_until: float
    """When the last leader lease that this member acknowledged has certainly expired."""
    term: int = 0
    """The term in which this member last campaigned."""
    campaigning: bool = False
    """Whether this member is a candidate."""
    leading: bool = False
    inherits: bool = False
    """Whether the previous leader gave up its lease to start this election.

    If so, the winner need not wait for that lease to expire.
    """
    released: bool = False
    """Whether this leader has given up its lease for the rest of the term."""
    waits_until: float = -math.inf
    """When the previous leader's lease has certainly expired."""
    newest_round: int = 0
    rounds: tuple[HeartbeatRound, ...] = ()
    acknowledged: tuple[tuple[str, int], ...] = ()
    """For each member, the latest round of this term that it acknowledged."""

    @classmethod
    def at_startup(cls, member: str, *, now: float, lease_s: float, longest_s: float) -> Self:
        """Return the lease state of a member that has just started.

        ``longest_s`` is the longest lease that it ever acknowledged, according to its store. It
        does not know when it last did so, and therefore assumes that such a lease has just begun.
        This also applies to a first start, since the directory may have been lost.
        """
        longest_lease_s = max(_validated_lease_s(lease_s), longest_s)
        return cls(member, lease_s, promised_until=now + promise_duration_s(longest_lease_s))

    # ------------------------------------------------------------------------- every member

    def promise(self, *, now_boot: float, lease_s: float) -> Self:
        """Promise to honor a lease of ``lease_s``. Call this before acknowledging the leader.

        If ``lease_s`` is the longest so far, it must be stored durably before the acknowledgement
        is sent.
        """
        until_boot = now_boot + promise_duration_s(_validated_lease_s(lease_s))
        return replace(self, promised_until=max(self.promised_until, until_boot))

    def promised_lease_remaining_s(self, now_boot: float) -> float:
        """Return the seconds until every lease that this member acknowledged has expired.

        A vote granted at ``now_boot`` carries this value, so that the new leader waits that long
        before it writes.
        """
        return max(0.0, self.promised_until - now_boot)

    def become_follower(self) -> Self:
        """Become a follower, which ends any candidacy, leadership and lease at once."""
        return replace(
            self,
            campaigning=False,
            leading=False,
            inherits=False,
            released=False,
            waits_until=-math.inf,
            newest_round=0,
            rounds=(),
            acknowledged=(),
        )

    # ---------------------------------------------------------------------------- candidate

    def become_candidate(
        self, term: int, *, now: float, release: LeaseRelease | None = None
    ) -> Self:
        """Become a candidate in ``term``.

        Pass ``release`` if the previous leader gave up its lease and requested this election. A
        release is valid only for the election that starts when it arrives.
        """
        if term <= self.term:
            raise InvalidValue(
                f"{self.member} cannot start an election for term {term}: it was already a "
                f"candidate in term {self.term}"
            )
        inherits_lease = release is not None and release.term == term - 1
        waits_until = self.promised_until
        if release is not None and inherits_lease:
            waits_until = now + release.wait_s
        return replace(
            self.become_follower(),
            term=term,
            campaigning=True,
            inherits=inherits_lease,
            waits_until=waits_until,
        )

    def record_vote(self, term: int, *, wait_s: float, now_boot: float) -> Self:
        """Record a vote for this candidate that arrived at ``now_boot``.

        ``wait_s`` is the time left on the last lease that the voter acknowledged. If this member
        wins, it must wait that long before it writes DNS. The wait starts when the vote arrives,
        not when it was requested, because the voter may have acknowledged another lease in between.
        """
        if not self.campaigning or term != self.term:
            return self
        if not (0 <= wait_s <= PROMISE_S_MAX):
            raise InvalidValue(
                "invalid vote from another member: the time left on the previous leader's "
                f"lease ({wait_s} s) is out of range"
            )
        if self.inherits:
            return self
        return replace(self, waits_until=max(self.waits_until, now_boot + wait_s))

    def become_leader(self) -> Self:
        """Become the leader. Every vote that counted must have been passed to
        `record_vote` first.
        """
        if not self.campaigning:
            raise InvalidValue(f"{self.member} cannot become the leader without being a candidate")
        return replace(self, campaigning=False, leading=True)

    # ------------------------------------------------------------------------------- leader

    def begin_heartbeat_round(self, *, now_boot: float) -> Self:
        """Start a numbered heartbeat to all members. Call this before sending its first message.

        Like its followers, the leader records the requested lease, so that a successor waits for it
        to expire.
        """
        if not self.leading:
            raise InvalidValue(f"{self.member} is not the leader")
        new_round = HeartbeatRound(self.newest_round + 1, now_boot, self.lease_s)
        tail = tuple(round_ for round_ in self.rounds if round_.sent_at + round_.lease_s > now_boot)
        return replace(
            self.promise(now_boot=now_boot, lease_s=self.lease_s),
            newest_round=new_round.number,
            rounds=(*tail[1 - HEARTBEAT_ROUNDS_MAX :], new_round),
        )

    def record_ack(self, voter: str, *, term: int, round_number: int) -> Self:
        """Record that ``voter`` acknowledged round ``round_number`` of ``term``."""
        if not self.leading or term != self.term or round_number > self.newest_round:
            return self
        round_by_voter = dict(self.acknowledged)
        if round_number <= round_by_voter.get(voter, 0):
            return self
        round_by_voter[voter] = round_number
        return replace(self, acknowledged=tuple(sorted(round_by_voter.items())))

    def confirmed_round(self, voters: Collection[str]) -> int:
        """Return the number of the latest round that a quorum of ``voters`` acknowledged, or 0.

        ``voters`` must come from the latest configuration in the log, committed or not.
        """
        if not self.leading or not voters:
            return 0
        round_by_voter = dict(self.acknowledged)
        round_by_voter[self.member] = self.newest_round
        round_numbers = sorted((round_by_voter.get(voter, 0) for voter in voters), reverse=True)
        return round_numbers[len(voters) // 2]

    def lease_interval(self, voters: Collection[str]) -> LeaseInterval | None:
        """Return the interval in which this leader may write DNS. It may not have begun, or may
        have ended.

        Returns None if the lease was released, or if no recent heartbeat was acknowledged by a
        quorum.
        """
        newest_round = None if self.released else self.newest_confirmed_round(voters)
        if newest_round is None:
            return None
        return LeaseInterval(self.waits_until, newest_round.sent_at + newest_round.lease_s)

    def newest_confirmed_round(self, voters: Collection[str]) -> HeartbeatRound | None:
        """Return the latest heartbeat that a quorum acknowledged, or None if its record was
        discarded.
        """
        round_number = self.confirmed_round(voters)
        return next((round_ for round_ in self.rounds if round_.number == round_number), None)

    def release(self, *, now_boot: float) -> tuple[Self, LeaseRelease]:
        """Give up the lease for the rest of this term, and return the `LeaseRelease` for the
        successor.

        No DNS write may be in flight when this is called.
        """
        if not self.leading:
            raise InvalidValue(f"{self.member} is not the leader and has no lease to release")
        release = LeaseRelease(self.term, max(0.0, self.waits_until - now_boot))
        return replace(self, released=True), release

    def forget_rounds(self) -> Self:
        """Invalidate the lease by forgetting all heartbeats, after the wall clock jumped relative
        to the boot clock.

        The jump may mean that the boot clock stood still, so the lease may have expired unnoticed.
        Only heartbeats sent from now on can renew it.
        """
        return replace(self, rounds=())


def _validated_lease_s(lease_s: float) -> float:
    if not (0 < lease_s <= LEASE_S_MAX):
        raise InvalidValue(
            f"invalid lease duration {lease_s:g} s: must be positive and at most {LEASE_S_MAX:g} s"
        )
    return lease_s
