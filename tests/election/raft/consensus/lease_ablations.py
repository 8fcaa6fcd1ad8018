"""Ablations that each remove one lease rule; the model must detect them.

They are not options of the product: each overrides one method of the test's model.
"""

import math

from msgspec.structs import replace

from dnslb.election.raft.consensus.lease import LeaseInterval, LeaseRelease, LeaseState
from tests.election.raft.consensus.lease_members import Member, Message
from tests.election.raft.consensus.lease_model import LeaseModel


class MixedLeaseModel(LeaseModel):
    """Members with short and long leases, as during a rolling change of the timing profile."""

    lease_durations_s = (0.4, 1.0)


class StaticMembershipModel(LeaseModel):
    """No changes of members, and no comparison of logs: any voter may win at any time."""

    changes_membership = False
    compares_logs = False


class StaticMixedLeaseModel(MixedLeaseModel, StaticMembershipModel):
    pass


class CountsFromResponse(StaticMembershipModel):
    """Removes rule 1.2: the lease runs from when the round was sent, not from its replies."""

    def record_acknowledgement(self, one: Member, message: Message) -> None:
        super().record_acknowledgement(one, message)
        now = one.clock(self.true_time_s)
        confirmed_round = one.lease_state.confirmed_round(one.config())
        shifted_rounds = (
            replace(heartbeat, sent_at=now) if heartbeat.number == confirmed_round else heartbeat
            for heartbeat in one.lease_state.rounds
        )
        one.lease_state = replace(one.lease_state, rounds=tuple(shifted_rounds))


class IgnoresClockDrift(StaticMembershipModel):
    """Removes rule 1.3: a promise lasts for the lease duration plus the clock drift."""

    def promise(self, one: Member, lease_s: float, *, entries_only: bool) -> None:
        now = one.clock(self.true_time_s)
        one.largest_lease_s = max(one.largest_lease_s, lease_s)
        one.lease_state = replace(
            one.lease_state, promised_until=max(one.lease_state.promised_until, now + lease_s)
        )


class PromisesOwnLeaseDuration(StaticMixedLeaseModel):
    """Removes rule 1.3: a promise has the round's duration, not the member's configured one."""

    def promise(self, one: Member, lease_s: float, *, entries_only: bool) -> None:
        super().promise(one, one.lease_state.lease_s, entries_only=entries_only)


class IgnoresPromises(StaticMembershipModel):
    """Removes rule 1.4: a new leader waits for its voters' promises."""

    def candidate_lease_state(self, one: Member, release: LeaseRelease | None) -> LeaseState:
        return replace(super().candidate_lease_state(one, release), waits_until=-math.inf)

    def record_vote(self, one: Member, message: Message) -> None:
        pass


class WaitsForOwnPromiseOnly(StaticMembershipModel):
    """Removes rule 1.4: the other members' promises count too."""

    def record_vote(self, one: Member, message: Message) -> None:
        pass


class KeepsLeaseAfterRelease(StaticMembershipModel):
    """Removes rule 1.5: after starting a transfer, a leader does not write again in its term."""

    def release(self, one: Member) -> LeaseRelease:
        release = super().release(one)
        one.lease_state = replace(one.lease_state, released=False)
        return release


class KeepsLeaseWithoutOwnPromise(StaticMembershipModel):
    """Removes parts of rules 1.2 and 1.3, each of which makes up for the other.

    Stepping down drops the lease, and a leader makes the promise that it requests of the others.
    """

    def __init__(self, seed: int, node_count: int = 3) -> None:
        super().__init__(seed, node_count)
        self.kept_intervals_by_member: dict[str, LeaseInterval] = {}

    def begin_round(self, one: Member) -> None:
        old_promise = one.lease_state.promised_until
        super().begin_round(one)
        one.lease_state = replace(one.lease_state, promised_until=old_promise)

    def become_follower(self, one: Member) -> None:
        interval = one.lease_state.lease_interval(one.config()) if one.lease_state.leading else None
        if interval is not None:
            self.kept_intervals_by_member[one.id] = interval
        super().become_follower(one)

    def interval(self, one: Member) -> tuple[float, float] | None:
        kept_interval = (
            None if one.lease_state.leading else self.kept_intervals_by_member.get(one.id)
        )
        if kept_interval is None:
            return super().interval(one)
        return max(one.to_true_s(kept_interval.begins_at), self.true_time_s), one.to_true_s(
            kept_interval.ends_at
        )
