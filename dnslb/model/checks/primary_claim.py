"""What a Redis server that calls itself a primary reports, to tell it from another one."""

from __future__ import annotations

import re
from typing import NamedTuple

from dnslb.model.checks.check_failure_reason import Reason

NOT_PROMOTED = -1
# Agents send this text and the journal stores it, so it is a data format: never reword it.
_DETAIL_RE = re.compile(r"run ID (\w+), (?:promoted at offset (\d{1,20})|never promoted)")


class PrimaryClaim(NamedTuple):
    """The identity of a Redis process that is a primary, and when it became one."""

    run_id: str
    """The start of the process's random ID, which all of its addresses report."""
    promotion_offset: int = NOT_PROMOTED
    """The replication offset at which this process was promoted from a replica.

    A replica continues its primary's offset, so the later promotion has the higher one.
    """

    def to_reason(self) -> Reason:
        """Return the notice with which a passing check reports this claim."""
        promotion = f"promoted at offset {self.promotion_offset}"
        if self.promotion_offset == NOT_PROMOTED:
            promotion = "never promoted"
        return Reason("primary", f"run ID {self.run_id}, {promotion}")

    @classmethod
    def from_reason(cls, reason: Reason) -> PrimaryClaim | None:
        """Return the claim in a notice; None for any other reason, or if its text was cut off."""
        match = _DETAIL_RE.fullmatch(reason.detail) if reason.kind == "primary" else None
        return None if match is None else cls(match[1], int(match[2] or NOT_PROMOTED))
