"""What dnslb has just been through when an event begins. By default, it has settled.

With many names, dnslb needs minutes to check every website once. A moment puts the event into that
time. The records already exist, and list all servers. ``--seed`` does not change these distances.
"""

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
