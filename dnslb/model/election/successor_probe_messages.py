"""Messages with which a leader that cannot reach a DNS provider finds a member that can.

Members exchange these as JSON under the field names below. Unknown fields are ignored.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from dnslb.api.alert_kinds import Kind

PROVIDER_UNREACHABLE = Kind.PROVIDER_UNREACHABLE
"""The kind of the alert raised by a member that has handed over leadership."""
PROBE_REPLY_WAIT_S_MAX = 1.5
"""How long a member waits for its probes of the DNS providers before it replies to the leader.

The results of slower probes are included in a later reply.
"""
PROBE_TIMEOUT_S = 2.5
"""How long the leader waits for its own probes of the DNS providers and for the other members'
results.
"""


@dataclass(frozen=True, slots=True)
class ProbeTarget:
    """The zone to probe at one provider, named by one of its load balancers."""

    name: str
    """The name of a load balancer. The probe reads the zone that contains this name."""
    failing_s: float | None = None
    """How long the leader has failed to reach the provider; None if it reaches it."""
    calls: int = 1
    """The number of API calls that the last read of this zone took.

    A probe counts as this many calls against the provider's rate limit.
    """
    is_stalled: bool = False
    """Whether the leader's probes pass, while its real calls get no response."""


@dataclass(frozen=True, slots=True)
class RefusedWrite:
    """A write that the provider has refused to the leader."""

    zone: str
    names: tuple[str, ...] = ()
    """The names that it changes; empty for a claim of the ownership marker."""


@dataclass(frozen=True, slots=True)
class ProbeRequest:
    """The leader's request that a member test its access to all providers."""

    digest: str
    """The digest of the leader's configuration. A member with a different digest does not probe."""
    targets: Mapping[str, ProbeTarget]
    """The zone to probe, by provider name; the name is "" if there is only one provider."""
    handovers: int = 0
    """The number of recent hand-overs, so that the successor continues the back-off."""
    refused_write: RefusedWrite | None = None
    """A write for which the member should also test its permission."""


@dataclass(frozen=True, slots=True)
class ProbeReply:
    """A member's reply that lists the providers it can reach."""

    successes: Mapping[str, int]
    """For each provider that the member probed successfully just now, its number of successes in a
    row.

    If the leader cannot reach the provider, only probes that began after the leader's first failure
    count.
    """
    may_write: bool = False
    """Whether the member has passed the permission test for `ProbeRequest.refused_write`."""
