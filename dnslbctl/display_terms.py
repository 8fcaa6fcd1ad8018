"""The marks, words and tones that verbs and console have in common; pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dnslb.api.codec import from_time
from dnslbctl.output import Terminal, brief, until

if TYPE_CHECKING:
    from dnslb.api import messages

SEVERITIES = {
    "critical": ("bad", "CRITICAL", "bad"),
    "warning": ("warn", "WARNING", "warn"),
    "info": ("info", "info", "aside"),
}
STATES = {
    "healthy": ("good", "ok"),
    "degraded": ("warn", "warn"),
    "down": ("bad", "bad"),
    "up": ("good", "ok"),
    "unknown": ("unknown", "warn"),
}
"""Of load balancers, endpoints and votes."""
CHANGES = {
    "pending": ("info", ""),
    "held": ("held", "held"),
    "applying": ("info", ""),
    "applied": ("good", ""),
    "published": ("good", "ok"),
    "failed": ("bad", "bad"),
    "superseded": ("info", "dim"),
}
FORCED = {"drain": "drained", "force-up": "forced up", "force-down": "forced down"}


def said_of(order: messages.EndpointOverride | messages.StandingOrder, at: str) -> str:
    """``drained by kim for 1h20m more``."""
    return f"{FORCED[order['kind']]} by {order['by']} {until(order['expires_at'], at)}"


def at_provider(name: str, about: messages.Zone | messages.Why) -> str:
    """The name of a zone, and of its provider if there are several."""
    provider = about.get("provider")
    return f"{name} at {provider}" if provider else name


class Sight:
    """What the console's lines are made for: a terminal, and a moment that goes on. ``now_s``: the
    daemon's wall clock, by which ages are computed. ``minutes``: how many a strip of health
    shows."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.now_s = 0.0
        self.minutes = 15

    @property
    def at(self) -> str:
        """When the daemon last said something."""
        return ""

    def mark(self, name: str) -> str:
        return self.terminal.mark(name)

    def since(self, then: str | None) -> str:
        return "-" if then is None else brief(self.now_s - from_time(then))
