"""What a Redis server reports about its role, to tell the real primary from another one."""

import re
from typing import NamedTuple

from dnslb.model.checks.check_failure_reason import Reason

NOT_PROMOTED = -1
# Agents send these texts and the journal stores them, so they are data formats: never reword them.
_PRIMARY_RE = re.compile(
    r"run ID (\w+), (?:promoted at offset (\d{1,20})|never promoted)(?:, replication ID (\w+))?"
)
_REPLICA_RE = re.compile(r"replica, not a primary \(run ID (\w+), replication ID (\w+)\)")


class PrimaryClaim(NamedTuple):
    """The identity of a Redis process that is a primary, and when it became one."""

    run_id: str
    """The start of the process's random ID, which all of its addresses report."""
    promotion_offset: int = NOT_PROMOTED
    """The replication offset at which this process was promoted from a replica.

    A replica continues its primary's offset, so the later promotion has the higher one.
    """
    replication_id: str = ""
    """The start of its data set's random ID, which a replica adopts when it synchronizes."""

    def to_reason(self) -> Reason:
        """Return the notice with which a passing check reports this claim."""
        promotion = f"promoted at offset {self.promotion_offset}"
        if self.promotion_offset == NOT_PROMOTED:
            promotion = "never promoted"
        replication = f", replication ID {self.replication_id}" if self.replication_id else ""
        return Reason("primary", f"run ID {self.run_id}, {promotion}{replication}")

    @classmethod
    def from_reason(cls, reason: Reason) -> PrimaryClaim | None:
        """Return the claim in a notice; None for any other reason, or if its text was cut off."""
        match = _PRIMARY_RE.fullmatch(reason.detail) if reason.kind == "primary" else None
        if match is None:
            return None
        return cls(match[1], int(match[2] or NOT_PROMOTED), match[3] or "")


class ReplicaIdentity(NamedTuple):
    """The identity of a Redis process that is a replica, and whose data it has."""

    run_id: str
    replication_id: str
    """The `PrimaryClaim.replication_id` of the primary with which it last synchronized."""

    def to_reason(self) -> Reason:
        """Return the reason with which this replica fails a check for the primary role."""
        ids = f"run ID {self.run_id}, replication ID {self.replication_id}"
        return Reason("wrong-role", f"replica, not a primary ({ids})")

    @classmethod
    def from_reason(cls, reason: Reason) -> ReplicaIdentity | None:
        """Return the identity in the reason of a failed check, or None if it has none."""
        match = _REPLICA_RE.fullmatch(reason.detail) if reason.kind == "wrong-role" else None
        return None if match is None else cls(match[1], match[2])
