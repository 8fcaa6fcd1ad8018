"""Failover readiness: problems that would block a DNS write, detected before one is needed."""

from dataclasses import dataclass
from typing import Literal, NamedTuple

from dnslb.api.alert_kinds import Kind
from dnslb.errors import ProviderError, ProviderRefusal

RELOAD_UNTESTED = Kind.RELOAD_UNTESTED
"""The kind of the ``info`` alert for zone files whose reload is untested."""


@dataclass(frozen=True, slots=True)
class Blocker:
    """A reason why a provider could not change an RRset."""

    cause: str
    """What is wrong, without a final period. RRsets with equal blockers are reported together."""
    fix: str = ""
    """What the operator has to do, as an instruction; empty if ``cause`` already
    includes the fix.
    """
    is_conflict: bool = False
    """Whether the name cannot hold the configured CNAME, so that writing it must not be tried."""

    def __str__(self) -> str:
        return f"{self.cause}; {self.fix}" if self.fix else self.cause


@dataclass(frozen=True, slots=True)
class Caveat:
    """A precondition of failover that cannot be verified without writing to DNS."""

    text: str
    """What was not tested and how to test it. It names no zone, so that equal ones are grouped."""
    is_warning: bool = False
    """Whether there is evidence that this untested precondition of failover is not met."""


class ConditionalWriteResult(NamedTuple):
    """The result of testing a DNS service's support for conditional writes.

    A conditional write depends on a record, such as the ownership marker.
    """

    verdict: Literal["holds", "unsupported", "ignored"]
    """``holds``: only an outdated write is refused. ``unsupported``: a valid one is refused too."""
    sentence: str


class WriteBlocked(ProviderRefusal):
    """A rejected write that carries its cause and fix as a `Blocker`."""

    def __init__(self, blocker: Blocker, message: str | None = None) -> None:
        super().__init__(message or str(blocker))
        self.blocker = blocker


def blocker_of(error: ProviderError) -> Blocker:
    """Return the `Blocker` that a provider error carries, or build one from its message."""
    if isinstance(error, WriteBlocked):
        return error.blocker
    return Blocker(str(error).removesuffix("."))
