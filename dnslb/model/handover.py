"""What a leader that cannot reach a DNS provider asks the other members, and what they reply.

Members exchange these as JSON under the field names below. Unknown fields are ignored.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

PROVIDER_UNREACHABLE = "provider-unreachable"
"""The kind of the alert of a member that has handed over."""
REPLY_S_MAX = 1.5
"""How long a member waits for its probes before it replies. Slower ones count in a later reply."""
ROUND_S = 2.5
"""How long the leader waits for its own probes and for the replies."""


@dataclass(frozen=True, slots=True)
class ProbeTarget:
    """The zone to probe at one provider, named by one of its load balancers."""

    name: str
    """The load balancer whose zone is read."""
    failing_s: float | None = None
    """How long the leader has failed to reach the provider; None if it reaches it."""
    calls: int = 1
    """How many calls a read took last time, which is what a probe costs of the rate limit."""


@dataclass(frozen=True, slots=True)
class ProbeRequest:
    """The leader's request to probe all of its providers."""

    digest: str
    """Of the leader's configuration. A member with another one probes nothing."""
    targets: Mapping[str, ProbeTarget]
    """By provider name, which is "" if there is only one provider."""
    handovers: int = 0
    """The number of recent hand-overs, so that the successor continues the back-off."""


@dataclass(frozen=True, slots=True)
class ProbeReply:
    """The providers that a member reaches."""

    successes: Mapping[str, int]
    """Consecutive successful probes by provider, the last of them recent. For a provider that the
    leader cannot reach, only those count that began after the leader's first failure."""
