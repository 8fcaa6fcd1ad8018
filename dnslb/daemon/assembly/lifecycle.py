"""Tracks an instance's startup and shutdown."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import trio

from dnslb.model.views.status import ControllerStatus


@dataclass(slots=True)
class Lifecycle:
    """The progress of an instance's startup and shutdown, from which its readiness follows."""

    config_errors: Sequence[str]
    """Errors that keep the instance unready, so that a rollout stops at the first affected one."""
    state_loaded: trio.Event = field(default_factory=trio.Event)
    started_event: trio.Event = field(default_factory=trio.Event)
    stop_requested: trio.Event = field(default_factory=trio.Event)
    has_evaluated_names: bool = False
    """Whether a status has had every name. Names that are added later do not reset it."""

    def observe_status(self, status: ControllerStatus) -> None:
        if status.is_state_loaded and status.has_all_names:
            self.has_evaluated_names = True

    def on_reload(self, config_errors: Sequence[str]) -> None:
        self.config_errors = config_errors

    def unready_reason(self) -> str | None:
        """Return why the instance is not ready to lead, or None if it is."""
        if self.stop_requested.is_set():
            return "stopping"
        if not self.started_event.is_set():
            return "starting"
        return self.config_errors[0] if self.config_errors else None

    def readyz_reason(self) -> str | None:
        """Return the reason that /readyz reports, or None if the instance is ready."""
        if reason := self.unready_reason():
            return reason
        return None if self.has_evaluated_names else "starting"
