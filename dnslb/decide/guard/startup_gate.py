"""Blocks writes at startup, and withdrawals after a stall, until every endpoint is checked."""

from __future__ import annotations

from dnslb.decide.health.votes import AgentTracker
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import Settings


class StartupGate:
    """Blocks writes until a quorum of agents has reported a full round of checks.

    After startup it blocks all writes, and after a long event loop stall only withdrawals
    (`safety.md` 3.2). The texts in ``closed`` and ``no_withdrawals`` stay constant while they are
    set, because plans depend on them.
    """

    def __init__(self) -> None:
        self._started_mono: float | None = None
        self._stalled_mono: float | None = None
        self._is_open = False
        # Why all writes are blocked; None if they are not.
        self.closed: str | None = "the configuration is not loaded yet"
        # Why withdrawals are blocked; None if they are not.
        self.no_withdrawals: str | None = None
        # The reason why writes or withdrawals are blocked, as the status shows it, including the
        # number of agents that have reported.
        self.told: str | None = self.closed

    def start(self, now: Now) -> None:
        """Start waiting for the agents; later calls, as on a reload, have no effect."""
        if self._started_mono is None:
            self._started_mono = now.mono

    @property
    def is_waiting(self) -> bool:
        """Whether writes or withdrawals are blocked until the agents have checked all endpoints.

        If the event loop stalls again during this wait, the wait does not start over.
        """
        return self._stalled_mono is not None or not self._is_open

    @property
    def waiting_since_mono(self) -> float | None:
        """When dnslb began to wait for the agents to check all endpoints; None if it is not
        waiting.
        """
        return self._stalled_mono if self._is_open else self._started_mono

    def on_stall(self, ended_mono: float) -> None:
        """Block withdrawals after an event loop stall, until the agents have checked all endpoints
        again.
        """
        self._stalled_mono = ended_mono

    def refresh(self, agents: AgentTracker, settings: Settings, now: Now) -> None:
        """Allow writes and withdrawals again once enough agents have reported.

        Until then, keep the messages that explain the wait up to date.
        """
        if self._started_mono is None:
            return
        heard = 0
        if self._stalled_mono is not None:
            heard = agents.count_full_rounds_since(self._stalled_mono)
            if heard >= settings.quorum:
                self._stalled_mono = None
                self.no_withdrawals = None
            else:
                what = "dnslb was briefly unresponsive (event loop stall), so withdrawals"
                self.no_withdrawals = _describe_wait(what, settings)
        if not self._is_open:
            heard = agents.count_full_rounds_since(self._started_mono)
            self._is_open = heard >= settings.quorum
            self.closed = None if self._is_open else _describe_wait("DNS updates", settings)
        why = self.closed or self.no_withdrawals
        has_count = why is not None and len(settings.agents) != 1
        self.told = f"{why} ({heard} finished so far)" if has_count else why


def _describe_wait(what: str, settings: Settings) -> str:
    if len(settings.agents) == 1:
        return f"{what} wait until every endpoint has been checked"
    return (
        f"{what} wait until {settings.quorum} of {len(settings.agents)} agents have checked every "
        "endpoint"
    )
