"""Periods that operators have set: maintenance, scheduled drains and acknowledgements.

All three are rows of `State.windows`, and reach every member as `OperatorState.windows`. Each
member evaluates a window by its own wall clock, so a restart, an election or a missing leader
changes nothing, and a backward clock step prolongs the window by that step.

A row can outlast its window, so readers must check `Window.is_active`. The leader removes ended
maintenance windows and acknowledgements (`dnslb.decide.state.ended_windows`).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from dnslb.model.fingerprint import digest_of

type WindowKind = Literal["maintenance", "drain", "ack"]


@dataclass(frozen=True, slots=True)
class Window:
    """A period in which something applies to one subject. The field names are stored."""

    kind: WindowKind
    subject: str
    """A name for maintenance, a server or site for a drain, or an incident's id for an ack."""
    scope: str
    """The only load balancer that a drain applies to; otherwise ""."""
    reason: str
    by: str
    """The operator who set the window."""
    start_wall: float
    end_wall: float
    addresses: tuple[str, ...] = ()
    """The addresses that a drain selects, for the views and to recognize a renamed server."""
    confirmed_names: tuple[str, ...] = ()
    """The load balancers in which a drain needed ``--yes`` when it was scheduled."""
    refusal: str = ""
    """Why the leader could not start a drain when it last tried; "" if it has not tried."""
    former_subjects: tuple[str, ...] = ()
    """The earlier names of a drain's server, which commands still accept."""

    @property
    def key(self) -> str:
        """The key in `State.windows`. Only a repetition of the same window has the same key."""
        period = (float(self.start_wall), float(self.end_wall))
        digest = digest_of((self.scope, self.reason, self.by, *period), 8)
        return f"{self.kind} {self.subject} {digest.hex()}"

    def is_active(self, now_wall: float) -> bool:
        """Return whether the window has started, and has not ended."""
        return self.start_wall <= now_wall < self.end_wall

    def has_ended(self, now_wall: float) -> bool:
        return self.end_wall <= now_wall


def scheduled_drains(windows: Mapping[str, Window]) -> list[Window]:
    """Return the drains that have not started, the earliest first."""
    drains = (window for window in windows.values() if window.kind == "drain")
    return sorted(drains, key=lambda window: (window.start_wall, window.key))
