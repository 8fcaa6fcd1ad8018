"""Health reports of agents, and the verdict of all agents on an endpoint."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from dnslb.errors import InvalidValue
from dnslb.model.loadbalancer import MonitorList
from dnslb.model.reason import Reason

VerdictState = Literal["up", "down", "unknown"]


class Verdict(NamedTuple):
    """What the agents together say of one endpoint. ``ups`` + ``downs`` + ``unknowns`` is the
    number of configured agents."""

    state: VerdictState
    ups: int
    downs: int
    unknowns: int


UNKNOWN, UP, DOWN = 0, 1, 2
VOTE_WORDS: tuple[VerdictState, ...] = ("unknown", "up", "down")
STALL_S = 0.1
"""The event loop stalls when it stands still for longer than this (`safety.md` 3.2)."""
LONG_STALL_S = 2.0
"""After a stall of this length, what agents said before it may be outdated."""


@dataclass(frozen=True, slots=True)
class Report:
    """What one agent saw at one moment. ``votes`` has one byte for each monitor of ``monitors``, so
    that `dnslb.decide.votes` can count and compare whole reports at once.

    ``arrived_mono``, ``arrived_wall``: when we got it. ``age_s``: how old it already was then
    (a relayed report). ``sent_wall``: the sender's own ``Time``, where the way it came has one.
    ``stored``: found at a start or reconnect, not seen to change, so judged by ``sent_wall``
    alone. ``complete``: the agent has checked everything it was given at least once.
    ``expiring``: by monitor, when its certificate ends, in seconds since 1970, if that is soon.
    ``cut_off``: the last report again, since its agent cannot be heard any more.
    """

    agent: str
    monitors: MonitorList
    votes: bytes
    arrived_mono: float
    arrived_wall: float
    reasons: Mapping[int, Reason] = field(default_factory=dict)
    """By monitor: why the vote is not up or, while it is, why the last check failed or warns."""
    complete: bool = True
    age_s: float = 0.0
    sent_wall: float | None = None
    stored: bool = False
    via: str = ""
    expiring: Mapping[int, float] = field(default_factory=dict)
    cut_off: bool = False

    def __post_init__(self) -> None:
        if len(self.votes) != len(self.monitors):
            raise InvalidValue(
                f"a report of {self.agent} has {len(self.votes)} votes "
                f"for {len(self.monitors)} monitors"
            )

    @property
    def seen_mono(self) -> float:
        """When the agent saw this, on our monotonic clock."""
        return self.arrived_mono - self.age_s
