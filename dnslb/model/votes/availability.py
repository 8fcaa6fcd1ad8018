"""Availability statistics: how long an endpoint or load balancer was up, down or unknown."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple
lazy from statistics import median

from dnslb.model.balancers.loadbalancer import EndpointSpec

_PLAIN_IPV4_ID = re.compile(r"[a-z]+://(?P<address>\d+\.\d+\.\d+\.\d+)(:\d+)?(/[^=]*)?")
"""The id of an endpoint that publishes the IPv4 address that it checks."""

type RecordedState = Literal["up", "down", "unknown", "spare", "planned"]
"""A health state, or one of two kinds of failure that count as neither up nor down.

An endpoint is "spare" while its check fails as a replica's does, because the check cannot tell
whether a replica works. A name is "planned" while it is down during its maintenance.
"""

type StateTransition = tuple[float, RecordedState | None]
"""A wall-clock time, and the health state that began then.

The state is None while dnslb is not running or does not monitor the endpoint. A week's query
handles hundreds of thousands of these, and a named tuple is much slower to create and to unpack.
"""

type Timelines = dict[str, dict[str, list[StateTransition]]]
"""State transitions by load balancer name and endpoint id.

The id "" is the load balancer as a whole, which is up while any of its endpoints is.
"""


def endpoint_address(endpoint_id: str) -> str:
    """Return the address of the endpoint with this id, or "" for the load balancer as a whole.

    May raise `InvalidValue`. A week can have thousands of ids, so the usual form is not validated.
    """
    if match := _PLAIN_IPV4_ID.fullmatch(endpoint_id):
        return match["address"]
    return EndpointSpec.from_id(endpoint_id).address if endpoint_id else ""


class DrainPeriod(NamedTuple):
    """A period in which an endpoint was drained."""

    lb: str
    endpoint_id: str
    start_wall: float
    end_wall: float | None
    """None if it is still drained."""


class Withdrawal(NamedTuple):
    """The removal of a failed address from DNS, dated when the provider accepted it."""

    lb: str
    address: str
    wall: float


class HealthHistory(NamedTuple):
    """The health history that one instance recorded for its endpoints."""

    timelines: Timelines
    drains: Sequence[DrainPeriod] = ()
    withdrawals: Sequence[Withdrawal] = ()
    """Those that this instance wrote itself."""
    ipv4_timelines: Mapping[str, list[StateTransition]] = {}
    """For each dual-stack name, when it had a working IPv4 address."""


@dataclass(slots=True)
class AvailabilityStats:
    """Accumulated uptime and outage statistics of one endpoint or load balancer.

    An outage ends only when the state is up, spare or planned, so neither a restart of dnslb nor a
    period of unknown state splits it in two. All instants must come from the same clock.
    """

    lb: str
    endpoint: str = ""
    """The endpoint id, or "" for the load balancer as a whole."""
    address: str = ""
    """The endpoint's address, or "" for the load balancer as a whole."""
    up_s: float = 0.0
    down_s: float = 0.0
    unknown_s: float = 0.0
    planned_s: float = 0.0
    outages: int = 0
    longest_outage_s: float = 0.0
    """The downtime of the longest outage."""
    withdrawals_s: list[float] = field(default_factory=list)
    """For each outage, the seconds from its start until the provider accepted the withdrawal."""
    covers_since: float | None = None
    """When the state was first recorded."""
    state: RecordedState | None = None
    """The current state, which began at ``state_since_wall``."""
    state_since_wall: float = 0.0
    outage_since: float | None = None
    """When the current outage began; None if there is none."""
    _current_outage_s: float = 0.0

    @property
    def median_withdrawal_s(self) -> float | None:
        """The median time from failure to withdrawal; None if there were no withdrawals."""
        if not self.withdrawals_s:
            return None

        return median(self.withdrawals_s)

    def record_transition(self, state: RecordedState | None, at_wall: float) -> None:
        """Record a transition to ``state``, crediting the elapsed time to the previous state."""
        if (elapsed_s := at_wall - self.state_since_wall) > 0:
            match self.state:
                case "up":
                    self.up_s += elapsed_s
                case "unknown":
                    self.unknown_s += elapsed_s
                case "planned":
                    self.planned_s += elapsed_s
                case "down":
                    self.down_s += elapsed_s
                    self._current_outage_s += elapsed_s
                    self.longest_outage_s = max(self.longest_outage_s, self._current_outage_s)
                case "spare" | None:
                    pass
        if state in ("up", "spare", "planned"):
            self.outage_since = None
        elif state == "down" and self.outage_since is None:
            self.outages += 1
            self.outage_since = at_wall
            self._current_outage_s = 0.0
        if self.covers_since is None and state is not None:
            self.covers_since = at_wall
        self.state = state
        self.state_since_wall = at_wall
