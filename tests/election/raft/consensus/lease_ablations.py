"""Ablations that each remove one lease rule; the model must detect them.

They are not options of the product: each overrides one method of the test's model.
"""

from __future__ import annotations

import math

from msgspec.structs import replace

from dnslb.election.raft.consensus.lease import LeaseInterval, LeaseRelease, LeaseState
from tests.election.raft.consensus.lease_members import Member, Message
from tests.election.raft.consensus.lease_model import LeaseModel


class MixedLeases(LeaseModel):
    """Members with short and long leases, as during a rolling change of the timing profile."""

    leases_s = (0.4, 1.0)


class Static(LeaseModel):
    """No changes of members, and no comparison of logs: any voter may win at any time."""

    members_change = False
    logs_compared = False


class StaticMixed(MixedLeases, Static):
    pass


class CountsFromAnswer(Static):
    """Removes rule 1.2: the lease runs from when the round was sent, not from its replies."""

    def read_acknowledgement(self, one: Member, message: Message) -> None:
        super().read_acknowledgement(one, message)
        at = one.clock(self.true_s)
        number = one.book.confirmed_round(one.config())
        moved = (replace(r, sent_at=at) if r.number == number else r for r in one.book.rounds)
        one.book = replace(one.book, rounds=tuple(moved))


class NoDrift(Static):
    """Removes rule 1.3: a promise lasts for the lease duration plus the clock drift."""

    def promise(self, one: Member, lease_s: float, *, entries_only: bool) -> None:
        at = one.clock(self.true_s)
        one.largest_s = max(one.largest_s, lease_s)
        one.book = replace(one.book, promised_until=max(one.book.promised_until, at + lease_s))


class OwnLeaseForOthers(StaticMixed):
    """Removes rule 1.3: a promise has the round's duration, not the member's configured one."""

    def promise(self, one: Member, lease_s: float, *, entries_only: bool) -> None:
        super().promise(one, one.book.lease_s, entries_only=entries_only)


class NoWait(Static):
    """Removes rule 1.4: a new leader waits for its voters' promises."""

    def stand_book(self, one: Member, release: LeaseRelease | None) -> LeaseState:
        return replace(super().stand_book(one, release), waits_until=-math.inf)

    def read_vote(self, one: Member, message: Message) -> None:
        pass


class WaitsForItselfOnly(Static):
    """Removes rule 1.4: the other members' promises count too."""

    def read_vote(self, one: Member, message: Message) -> None:
        pass


class KeepsLeaseAfterRelease(Static):
    """Removes rule 1.5: after starting a transfer, a leader does not write again in its term."""

    def release(self, one: Member) -> LeaseRelease:
        release = super().release(one)
        one.book = replace(one.book, released=False)
        return release


class KeepsLeaseWithoutOwnPromise(Static):
    """Removes parts of rules 1.2 and 1.3, each of which makes up for the other.

    Stepping down drops the lease, and a leader makes the promise that it requests of the others.
    """

    def __init__(self, seed: int, nodes: int = 3) -> None:
        super().__init__(seed, nodes)
        self.kept: dict[str, LeaseInterval] = {}

    def begin_round(self, one: Member) -> None:
        before = one.book.promised_until
        super().begin_round(one)
        one.book = replace(one.book, promised_until=before)

    def follow(self, one: Member) -> None:
        span = one.book.lease_interval(one.config()) if one.book.leading else None
        if span is not None:
            self.kept[one.id] = span
        super().follow(one)

    def interval(self, one: Member) -> tuple[float, float] | None:
        kept = None if one.book.leading else self.kept.get(one.id)
        if kept is None:
            return super().interval(one)
        return max(one.true_s(kept.begins_at), self.true_s), one.true_s(kept.ends_at)
