"""How long a decision may take to reach a provider.

The withdrawal of a failed or drained address waits only for others of its kind. Any other change
may wait for all of the provider's zones and names.
"""

import math
from collections.abc import Collection
from typing import NamedTuple

from tests.generated.ground_truth import ProviderCopy
from tests.generated.scenario import HOSTED_PROVIDERS, Provider, Scenario

WRITE_TIME_S_MAX = 4
"""The time for one change, with one retry. Row: "the interval between two writes to a zone"."""
UNFENCED_WAIT_S = 10
"""Row: "a new leader waits for the previous leader's write"."""


class Backlog(NamedTuple):
    """The size of the work that a change may have to wait for."""

    zone_count: int = 0
    names: int = 0

    @classmethod
    def of(cls, copies: Collection[ProviderCopy]) -> Backlog:
        return cls(len({copy.name.zone for copy in copies}), len(copies))


class WriteTimeLimits(NamedTuple):
    takeover_s: float
    """From a leader's election until it has claimed and read the zones."""
    write_s: float


def write_time_limits(scenario: Scenario, provider: Provider, backlog: Backlog) -> WriteTimeLimits:
    """Return the time limits behind a backlog.

    Row: "other work at the provider". Row: "a provider call hangs, or waits for the rate limit".
    """
    zone_count, name_count = max(1, backlog.zone_count), backlog.names
    if provider.kind in HOSTED_PROVIDERS:
        return WriteTimeLimits(
            UNFENCED_WAIT_S + 2 * zone_count, WRITE_TIME_S_MAX + 2 + zone_count + name_count / 20
        )
    if provider.kind == "exec":
        # A write reads three times, and sets each address type of each name. Another may be in
        # flight, and one may fail.
        call_count = 4 * zone_count + 2.5 * name_count + 8
        call_s = scenario.call_s
        return WriteTimeLimits(
            UNFENCED_WAIT_S + 6 * zone_count * call_s, WRITE_TIME_S_MAX + call_count * call_s
        )
    return WriteTimeLimits(0 if provider.kind == "bind" else UNFENCED_WAIT_S, WRITE_TIME_S_MAX)


def halving_s(scenario: Scenario, provider: Provider, address_count: int) -> float:
    """Return how much longer a name's additions take if the provider refuses one of them.

    Row: "the provider refuses a write that also has other changes".
    """
    write_s = 1 + 4 * scenario.call_s if provider.kind == "exec" else 1
    write_count = 2 * math.ceil(math.log2(address_count))
    return max(0, write_count * write_s - WRITE_TIME_S_MAX)
