"""What one Kubernetes Event reports about a host. No I/O."""

from typing import Literal, NamedTuple

EventReason = Literal[
    "Pending",
    "Published",
    "Released",
    "Ignored",
    "Refused",
    "Held",
    "Blocked",
    "CheckFailed",
    "CheckUnknown",
    "FailedOver",
]
_NORMAL_REASONS: frozenset[EventReason] = frozenset({"Pending", "Published", "Released", "Ignored"})


class Report(NamedTuple):
    """One fact about a host, written for a team that has only ``kubectl``."""

    reason: EventReason
    text: str
    """What happened and what the team can do. It omits the host, so that hosts can share an Event.

    It must not name another namespace or its objects, or quote a provider or a credential.
    """
    is_transient: bool = False
    """Whether this state is normal for a while, as after a restart or a change of the check."""

    @property
    def is_warning(self) -> bool:
        return self.reason not in _NORMAL_REASONS

    @property
    def is_unresolved(self) -> bool:
        """Whether the team still waits for something, and so must be able to find this later."""
        return self.is_warning or self.reason == "Pending"
