"""Failover readiness: why a withdrawal could not be written, found before one is needed."""

from __future__ import annotations

from dataclasses import dataclass

from dnslb.errors import ProviderError, ProviderRefusal

RELOAD_UNTESTED = "reload-untested"
"""The kind of the ``info`` alert for zone files whose reload is untested."""


@dataclass(frozen=True, slots=True)
class Blocker:
    """A reason why a provider could not change an RRset."""

    cause: str
    """A clause without a final period. RRsets with equal blockers are reported together."""
    fix: str = ""
    """What the operator has to do, in the imperative; empty if ``cause`` says that already."""

    def __str__(self) -> str:
        return f"{self.cause}; {self.fix}" if self.fix else self.cause


@dataclass(frozen=True, slots=True)
class Caveat:
    """Something that a failover depends on, and that cannot be established without a write."""

    text: str
    """What was not tested and how to test it. It names no zone, so that equal ones are grouped."""
    is_warning: bool = False
    """Whether the set-up gives a reason for doubt."""


class WriteBlocked(ProviderRefusal):
    """A refused write whose cause and fix are known separately."""

    def __init__(self, blocker: Blocker, message: str | None = None) -> None:
        super().__init__(message or str(blocker))
        self.blocker = blocker


def blocker_of(refusal: ProviderError) -> Blocker:
    """Return the blocker behind any refusal of the code that writes."""
    if isinstance(refusal, WriteBlocked):
        return refusal.blocker
    return Blocker(str(refusal).removesuffix("."))
