"""Alerts about agents whose requests this instance rejects.

Without them, such an agent would only appear as not reporting, with the cause buried in the logs.
"""

from collections.abc import Hashable
from dataclasses import dataclass

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.model.views.status import Severity
from dnslb.net.clock import Clock
from dnslb.ports import Alerts

AGENT_REFUSED = Kind.AGENT_REFUSED
ALERT_S = 75.0
"""How long an alert lasts after the last rejection. Agents retry within 30 s."""
POLL_S = 5.0
REFUSED_AGENTS_MAX = 100


@dataclass(frozen=True, slots=True)
class _Refusal:
    client_key: Hashable
    refused_mono: float


class RefusedAgentTracker:
    """Keeps an alert active for each rejected agent until it is accepted or stops trying.

    Each alert remembers which client was rejected (its `PeerIdentity.limit_key`).
    Another machine that is accepted under the same agent name therefore does not clear it.
    """

    def __init__(self, alerts: Alerts, clock: Clock) -> None:
        self._alerts = alerts
        self._clock = clock
        self._refusals: dict[str, _Refusal] = {}

    def add(
        self, severity: Severity, name: str, limit_key: Hashable, message: str, next_step: str
    ) -> None:
        if len(self._refusals) < REFUSED_AGENTS_MAX or name in self._refusals:
            self._refusals[name] = _Refusal(limit_key, self._clock.now().mono)
            self._alerts.put(severity, AGENT_REFUSED, name, message, next_step)

    def record_accepted(self, name: str, limit_key: Hashable) -> None:
        refusal = self._refusals.get(name)
        if refusal is not None and refusal.client_key == limit_key:
            self._clear(name)

    async def run(self) -> None:
        """Clear the alerts of agents that have stopped retrying; runs until cancelled."""
        while True:
            await trio.sleep(POLL_S)
            cutoff = self._clock.now().mono - ALERT_S
            for name in [n for n, entry in self._refusals.items() if entry.refused_mono < cutoff]:
                self._clear(name)

    def _clear(self, name: str) -> None:
        del self._refusals[name]
        self._alerts.clear(AGENT_REFUSED, name)
