"""Replaces the bare addresses of load balancers with their auto-detected checks."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.check_sets import (
    checks_after_detection,
    checks_after_learn,
    checks_before_detection,
)
from dnslb.model.balancers.auto_checks.detected import (
    UNDETECTED,
    AutoChecks,
    StoredAutoCheck,
    is_applicable,
)
from dnslb.model.balancers.auto_checks.rates import page_check_interval_s
from dnslb.model.balancers.auto_checks.responses import HTTP_TOO_MANY_REQUESTS
from dnslb.model.balancers.loadbalancer import AutoCheckSet, EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import (
    Monitor,
)
from dnslb.model.grouping import group_by


def _usual_statuses(result: StoredAutoCheck, path: str) -> tuple[int, ...] | None:
    """Return the `Monitor.usual_statuses` of the detected checks that request ``path``."""
    if result.usual_statuses is None or path == "/":
        return result.usual_statuses
    # The other codes were detected for "/".
    return tuple(status for status in result.usual_statuses if status == HTTP_TOO_MANY_REQUESTS)


class _CacheEntry(NamedTuple):
    """A cache entry of `with_auto_checks`: the expanded load balancer and the inputs that produced
    it.
    """

    configured_lb: LoadBalancer
    stored_check: StoredAutoCheck | None
    intervals_s: tuple[float, ...]
    expanded_lb: LoadBalancer


type ExpansionCache = dict[str, _CacheEntry]
"""The cache of `with_auto_checks`, by name. Among thousands of names, few change at a time."""


def with_auto_checks(
    lbs: tuple[LoadBalancer, ...], checks_by_lb: AutoChecks, cache: ExpansionCache
) -> tuple[LoadBalancer, ...]:
    """Return the load balancers with their bare addresses expanded into auto-detected checks.

    Explicitly configured checks are unchanged. ``cache`` is a cache that is shared between calls.
    Never raises.
    """
    counts = Counter(endpoint.address for lb in lbs for endpoint in lb.auto_checks.servers)
    if not counts:
        return lbs
    # The check interval of a server depends on how many names it hosts. A name with options-path
    # sends twice as many requests, so count it twice.
    counts.update(
        s.address for lb in lbs if lb.auto_checks.options_path for s in lb.auto_checks.servers
    )
    return tuple(
        _expand_cached(lb, checks_by_lb.get(lb.name), counts, cache)
        if lb.auto_checks.servers
        else lb
        for lb in lbs
    )


def _expand_cached(
    lb: LoadBalancer, check: StoredAutoCheck | None, names: Mapping[str, int], cache: ExpansionCache
) -> LoadBalancer:
    intervals_s = tuple(
        page_check_interval_s(lb, endpoint, names) for endpoint in lb.auto_checks.servers
    )
    entry = cache.get(lb.name)
    if entry is None or entry[1:3] != (check, intervals_s) or entry.configured_lb is not lb:
        expanded_lb = _expand_auto_checks(lb, check, intervals_s)
        entry = cache[lb.name] = _CacheEntry(lb, check, intervals_s, expanded_lb)
    return entry.expanded_lb


def _expand_auto_checks(
    lb: LoadBalancer, result: StoredAutoCheck | None, intervals_s: tuple[float, ...]
) -> LoadBalancer:
    configured_servers = lb.auto_checks.servers
    if result is None and all(map(_has_interval, configured_servers, intervals_s, strict=False)):
        return lb
    generation = result.generation if result else 0

    def servers_with(**changes: object) -> list[EndpointSpec]:
        return [
            server.with_monitor(
                server.monitor.replace_unchecked(
                    interval_s=interval_s, generation=generation, **changes
                )
            )
            for server, interval_s in zip(configured_servers, intervals_s, strict=True)
        ]

    options_path = lb.auto_checks.options_path
    first_monitor = configured_servers[0].monitor
    if result is not None and is_applicable(result.check, first_monitor):
        servers = servers_with(usual_statuses=_usual_statuses(result, first_monitor.path))
        check_set = checks_after_detection(servers, result, options_path)
    elif result is not None and result.check.protocol == UNDETECTED.protocol:
        check_set = checks_after_learn(servers_with(), result, options_path)
    else:
        check_set = checks_before_detection(servers_with(), options_path)
    by_address = group_by(check_set.checks, lambda check: check.address)
    endpoints_by_key: dict[tuple[Monitor, str], EndpointSpec] = {}
    for endpoint in lb.endpoints:
        if endpoint in lb.auto_checks.checks:
            checks: Sequence[EndpointSpec] = by_address[endpoint.address]
        else:
            checks = (_merge_with_auto_check(endpoint, check_set),)
        for check in checks:
            endpoints_by_key.setdefault((check.monitor, check.address), check)
    discovered = (_merge_with_auto_check(endpoint, check_set) for endpoint in lb.found)
    return replace(
        lb,
        endpoints=tuple(endpoints_by_key.values()),
        found=tuple(check for check in discovered if check not in check_set.checks),
        visits=replace(check_set, servers=configured_servers),
    )


def _merge_with_auto_check(endpoint: EndpointSpec, check_set: AutoCheckSet) -> EndpointSpec:
    """Give an explicit endpoint the name's auto-detected check if only their kinds differ.

    A name that lists both an address and ``tcp://ADDRESS:443`` then has that endpoint once.
    """
    for check in check_set.checks:
        if check.address == endpoint.address and check.monitor == (
            endpoint.monitor.replace_unchecked(kind=check.monitor.kind)
        ):
            return endpoint.with_monitor(check.monitor)
    return endpoint


def _has_interval(server: EndpointSpec, interval_s: float) -> bool:
    return server.monitor.interval_s == interval_s
