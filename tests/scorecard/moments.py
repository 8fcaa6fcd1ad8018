"""What dnslb has just been through when an event begins. By default, it has settled."""

from __future__ import annotations

from typing import NamedTuple


class Moment(NamedTuple):
    operation: str = ""
    """first-start, restart, or a reload that adds the second half of the names."""
    lead_s: float = 0
    """How long before the event the operation takes place."""


SETTLED = Moment()
MOMENTS = {
    "before-start": Moment("first-start", lead_s=0),
    "first-start": Moment("first-start", lead_s=30),
    "after-restart": Moment("restart", lead_s=10),
    "after-reload": Moment("reload", lead_s=10),
}
