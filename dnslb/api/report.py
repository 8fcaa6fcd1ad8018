"""The messages of the outage report, ``GET /v1/report``.

A report lists only what is unusual. From its ``covers_since`` until its ``covers_until``, a name or
server was up at every time that is in none of its outages and in no period without data.
"""

from typing import Literal, TypedDict

PARTLY_DOWN_S_MIN = 30.0
"""A failed address that leaves DNS within this time was failed over cleanly."""

type OutageKind = Literal["down", "partly-down", "planned"]
"""A name is partly down while a failed address stays in DNS, and a server while only some of its
checks fail. Planned is a name's downtime during its maintenance, or a server's drain.
"""


class Outage(TypedDict):
    """A period in which a name or a server was down, cut to the period of the report."""

    name: str
    """The load balancer, or with ``by=server`` the server's name or address."""
    since: str
    ended_at: str | None
    """Null if it had not ended by the end of the report."""
    seconds: float
    """Its duration. An outage lasts through a period without data, which this leaves out."""
    kind: OutageKind
    cause: str
    """Why the checks failed, or the operator's reason if it was planned."""


class Period(TypedDict):
    """A period without data."""

    since: str
    until: str


class Uptime(TypedDict):
    """The totals of a name or a server over the period of the report."""

    name: str
    available: float | None
    """Up and partly down time, as a fraction of that and down time; null if there is none."""
    up_seconds: float
    partly_down_seconds: float
    down_seconds: float
    planned_seconds: float
    no_data_seconds: float
    """The rest of the time from ``covers_since`` until ``covers_until``."""
    outages: int
    """How often it was down, apart from planned downtime."""
    covers_since: str
    """When it was first monitored within the period."""
    covers_until: str
    """When it was last monitored within the period."""
    no_data: list[Period]
    """When it had no known health, however briefly, outside the report's own ``no_data``."""


class Report(TypedDict):
    """The outages of a period, and the uptime that results."""

    since: str
    until: str
    """The end of the period, which is never in the future."""
    by: Literal["name", "server"]
    outages: list[Outage]
    """Oldest first. Those of one name never overlap."""
    uptime: list[Uptime]
    """Each name or server that was monitored within the period, sorted by name."""
    no_data: list[Period]
    """When nothing was recorded: before the history begins, and while dnslb was stopped."""


def available_fraction(up_s: float, down_s: float) -> float | None:
    """Return the uptime that every view shows; None if there is neither up nor down time."""
    if not down_s:
        return 1.0 if up_s else None
    return min(round(up_s / (up_s + down_s), 6), 0.999999)  # 1 means no downtime at all.
