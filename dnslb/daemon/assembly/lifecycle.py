"""Tracks an instance's startup and shutdown."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

import trio


@dataclass(slots=True)
class Lifecycle:
    """The progress of an instance's startup and shutdown, from which its readiness follows."""

    config_errors: Sequence[str]
    """Errors that keep the instance unready, so that a rollout stops at the first affected one."""
    state_loaded: trio.Event = field(default_factory=trio.Event)
    started_event: trio.Event = field(default_factory=trio.Event)
    stop_requested: trio.Event = field(default_factory=trio.Event)

    def on_reload(self, config_errors: Sequence[str]) -> None:
        self.config_errors = config_errors

    def unready_reason(self) -> str | None:
        """Return the reason that /readyz reports, or None if the instance is ready."""
        if self.stop_requested.is_set():
            return "stopping"
        if not self.started_event.is_set():
            return "starting"
        return self.config_errors[0] if self.config_errors else None
