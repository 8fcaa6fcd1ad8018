"""The member and message types of `lease_model`."""

from dataclasses import dataclass, field
from typing import NamedTuple

from dnslb.election.raft.consensus.lease import LeaseState

type Config = frozenset[str]


class LeaseOverlapError(AssertionError):
    """Two members may write at one instant."""


class Message(NamedTuple):
    kind: str
    source: str
    target: str
    sent_at: float
    term: int
    round_number: int = 0
    log_length: int = 0
    last_term: int = 0
    value_s: float = 0.0
    log: tuple[tuple[int, Config | None], ...] = ()
    accepted: bool = True


@dataclass(eq=False)
class Member:
    id: str
    clock_rate: float
    clock_offset: float
    lease_state: LeaseState
    log: tuple[tuple[int, Config | None], ...]
    term: int = 0
    voted_for: str | None = None
    votes: set[str] = field(default_factory=set)
    match_length_by_member: dict[str, int] = field(default_factory=dict)
    commit_index: int = 0
    largest_lease_s: float = 0.0
    campaigned_at: float = 0.0

    def clock(self, true_s: float) -> float:
        return self.clock_offset + self.clock_rate * true_s

    def to_true_s(self, clock: float) -> float:
        return (clock - self.clock_offset) / self.clock_rate

    def config(self, log_length: int | None = None) -> Config:
        for _, config in reversed(self.log if log_length is None else self.log[:log_length]):
            if config is not None:
                return config
        raise AssertionError("no configuration")
