"""Blocks writes at startup, and withdrawals after a stall, until every endpoint is checked.

A *round* is one result for every check, and a quorum of agents must report one (`checks.md` 3.2). A
stored report counts if it is still fresh. If the wait takes more than 30 s, dnslb raises a critical
alert. Only a stall of at least 2 s makes withdrawals wait for a new round.
"""

from enum import Enum, auto

from dnslb.decide.health.votes import AgentTracker
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import Settings


class GateState(Enum):
    """The states of the gate, in order. Once open, it alternates between the last two."""

    UNCONFIGURED = auto()
    """Nothing is written, because the configuration is not loaded yet."""
    FIRST_ROUND = auto()
    """Nothing is written until a quorum of agents has checked every endpoint."""
    OPEN = auto()
    AFTER_STALL = auto()
    """Addresses are not withdrawn until a quorum of agents has checked every endpoint again."""


class StartupGate:
    """Blocks writes until a quorum of agents has reported a full round of checks.

    After startup it blocks all writes, and after a long event loop stall only withdrawals
    (`checks.md` 3.2).
    """

    def __init__(self) -> None:
        self.state = GateState.UNCONFIGURED
        self.waiting_since_mono: float | None = None
        """The start of the current wait for a full round of checks, or None."""
        self.finished_agent_count = 0
        """The number of agents that have finished that round."""

    @property
    def is_waiting(self) -> bool:
        """Whether anything is blocked. A further stall does not restart the wait."""
        return self.state is not GateState.OPEN

    @property
    def blocks_writes(self) -> bool:
        return self.state in (GateState.UNCONFIGURED, GateState.FIRST_ROUND)

    @property
    def blocks_withdrawals(self) -> bool:
        """Whether withdrawals are blocked, although other changes are written."""
        return self.state is GateState.AFTER_STALL

    def start(self, now: Now) -> None:
        """Start waiting for the agents; later calls, as on a reload, have no effect."""
        if self.state is GateState.UNCONFIGURED:
            self.state = GateState.FIRST_ROUND
            self.waiting_since_mono = now.mono

    def on_stall(self, ended_mono: float) -> None:
        """Block withdrawals after an event loop stall. Call this only while the gate is open."""
        self.state = GateState.AFTER_STALL
        self.waiting_since_mono = ended_mono

    def open_if_quorum(self, agents: AgentTracker, settings: Settings) -> None:
        """Open the gate once enough agents have finished a round of checks."""
        if self.waiting_since_mono is not None:
            self.finished_agent_count = agents.count_full_rounds_since(self.waiting_since_mono)
            if self.finished_agent_count >= settings.quorum:
                self.state = GateState.OPEN
                self.waiting_since_mono = None
