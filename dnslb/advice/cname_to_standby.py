"""Warns about a CNAME whose target is a load balancer that fails over to a standby.

After that failover, the agents' resolvers return the failed address for up to one TTL, so the
CNAME's check fails although the target works again. Only `down-after` can bridge that time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name

_FAILOVER_S = 30
"""The time allowed for the target's own failover."""
_DOWN_AFTER_S_MAX = 3600


def cname_to_standby_warnings(loadbalancers: Sequence[LoadBalancer]) -> Iterator[str]:
    """Yield one warning for each CNAME without `down-after` that has such a target."""
    lbs_by_name = group_by(loadbalancers, lambda lb: plain_name(lb.name))
    for lb in loadbalancers:
        if not lb.policy.is_cname or lb.policy.down_after_s:
            continue
        # A check that connects to another host, or to none, does not use the cached address.
        hosts = (e.monitor.host for e in lb.endpoints if e.monitor.protocol != "none")
        names = (host.removesuffix(".") for host in hosts if host in lb.addresses)
        targets = (target for name in names for target in _serving_lbs(name, lbs_by_name))
        if with_standby := list(filter(_has_standby, targets)):
            yield _describe(lb, max(with_standby, key=lambda target: target.policy.ttl))


def _serving_lbs(
    name: str, lbs_by_name: Mapping[str, Sequence[LoadBalancer]]
) -> Sequence[LoadBalancer]:
    """Return the load balancers of a name at all providers, or else those of its wildcard."""
    return lbs_by_name.get(name) or lbs_by_name.get(f"*.{name.partition('.')[2]}", ())


def _has_standby(lb: LoadBalancer) -> bool:
    return len({endpoint.priority for endpoint in lb.configured_endpoints}) > 1


def _describe(lb: LoadBalancer, target: LoadBalancer) -> str:
    name = plain_name(lb.name)
    problem = (
        f"{name} is a CNAME to {plain_name(target.name)}, which has a standby. After that target "
        "fails over, the CNAME's check uses the cached address for up to one TTL"
    )
    if len(lb.addresses) == 1 and not lb.sources:
        advice = f"with only one target, replace the load balancer {name} with a plain CNAME record"
        return f"{problem}, which can page you; {advice}"
    down_after_s = min(target.policy.ttl + _FAILOVER_S, _DOWN_AFTER_S_MAX)
    advice = f"set its down-after to the target's TTL plus {_FAILOVER_S} s"
    # The file does not show the TTL of an existing record, which dnslb keeps by default.
    example = f'down-after = "{down_after_s}s" for a TTL of {target.policy.ttl} s'
    return f"{problem}, so {name} may switch targets needlessly; {advice} ({example})"
