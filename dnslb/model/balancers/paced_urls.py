"""Lengthens the default interval of HTTP checks that are written as a URL, if a port has many.

Together with the port's auto-detected website checks, they then send about one request per second
(`checks.md` 6.14). If those are at most `FULL_RATE_NAMES_MAX` in all, they are otherwise like any
URL check: they keep their quick retry, and each failure brings two others forward. More have the
intervals, the request budget and the sample of website checks. Their port then gets a port check,
which is no endpoint.

A check keeps its interval if most names on its port share it, as they do a check in ``[servers]``,
or if the operator has set it. The exception is a URL that many names list: to the operator it is
one check, but it becomes one for each name (`default_host.py`), which could overload the server.
"""

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.auto_checks.rates import (
    FULL_RATE_NAMES_MAX,
    PAGE_INTERVALS_S,
    page_interval_s,
)
from dnslb.model.balancers.default_host import without_default_host
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import DEFAULT_INTERVAL_S, HTTP_PROTOCOLS, HostPort, Monitor
from dnslb.model.grouping import group_by, group_pairs
from dnslb.model.names import plain_name

_PACED_INTERVALS_S = (*map(float, range(2, FULL_RATE_NAMES_MAX)), *PAGE_INTERVALS_S)


class _CacheEntry(NamedTuple):
    unpaced_lb: LoadBalancer
    intervals_s: tuple[float | None, ...]
    paced_lb: LoadBalancer


type PacingCache = dict[str, _CacheEntry]
"""The cache of `with_paced_urls`, by name. Among thousands of names, few change at a time."""


def with_paced_urls(lbs: tuple[LoadBalancer, ...], cache: PacingCache) -> tuple[LoadBalancer, ...]:
    """Return the load balancers with the intervals that their URL checks' ports allow."""
    multiplied = _multiplied_checks(lbs)
    interval_by_monitor = _paced_intervals_s(lbs, multiplied)
    if not interval_by_monitor:
        cache.clear()
        return lbs
    own_intervals_s = {m: s for m, s in interval_by_monitor.items() if m in multiplied}
    paced_lbs = tuple(
        _pace_cached(
            lb, interval_by_monitor if _has_default_interval(lb) else own_intervals_s, cache
        )
        for lb in lbs
    )
    for name in cache.keys() - {lb.name for lb in lbs}:
        del cache[name]
    return paced_lbs


def as_configured(endpoint: EndpointSpec) -> EndpointSpec:
    """Return an endpoint without the interval that `with_paced_urls` has given it."""
    if endpoint.monitor.kind != "paced-url":
        return endpoint
    return replace(endpoint, monitor=_unpaced(endpoint.monitor))


def ids_at_other_paces(monitor: Monitor) -> Iterator[str]:
    """Yield the ids that a URL check has on members with fewer or more names, nearest first."""
    if monitor.kind != "paced-url" and not _may_be_paced(monitor):
        return
    intervals_s = {DEFAULT_INTERVAL_S, *_PACED_INTERVALS_S} - {monitor.interval_s}
    for interval_s in sorted(intervals_s, key=lambda other_s: abs(other_s - monitor.interval_s)):
        is_default = interval_s == DEFAULT_INTERVAL_S
        yield (_unpaced(monitor) if is_default else _paced(monitor, interval_s)).wire_id


def _may_be_paced(monitor: Monitor) -> bool:
    is_http_url = monitor.kind == "url" and monitor.protocol in HTTP_PROTOCOLS
    # A CNAME target has no fixed address, whose port could be checked or whose turns counted.
    return is_http_url and monitor.interval_s == DEFAULT_INTERVAL_S and monitor.cname is None


def _has_default_interval(lb: LoadBalancer) -> bool:
    return lb.has_own_interval is False


def _multiplied_checks(lbs: tuple[LoadBalancer, ...]) -> set[Monitor]:
    """Return the checks with their own interval whose URL is requested for many names."""
    monitors = {e.monitor for lb in lbs if lb.has_own_interval for e in lb.endpoints}
    named_urls = (m for m in monitors if m.has_default_host and m.kind == "url" and not m.cname)
    groups = group_by(named_urls, without_default_host).values()
    return {monitor for group in groups if len(group) > FULL_RATE_NAMES_MAX for monitor in group}


def _paced_intervals_s(
    lbs: tuple[LoadBalancer, ...], multiplied: Container[Monitor]
) -> dict[Monitor, float]:
    uses_by_port: dict[HostPort, list[tuple[Monitor, str]]] = group_pairs(
        ((endpoint.monitor.host, endpoint.monitor.port), (endpoint.monitor, plain_name(lb.name)))
        for lb in lbs
        for endpoint in lb.endpoints
        if endpoint.monitor in multiplied
        or (_has_default_interval(lb) and _may_be_paced(endpoint.monitor))
    )
    interval_by_monitor: dict[Monitor, float] = {}
    if not uses_by_port:
        return interval_by_monitor
    checks = (endpoint.monitor for lb in lbs for endpoint in lb.auto_checks.checks)
    website_counts = Counter((m.host, m.port) for m in checks if is_website_check(m))
    for port, uses in uses_by_port.items():
        name_count = len({name for _, name in uses})
        name_counts = Counter(monitor for monitor, _ in dict.fromkeys(uses))
        monitors = [monitor for monitor, count in name_counts.items() if 2 * count <= name_count]
        if len(monitors) > 1:
            interval_s = _interval_s(len(monitors) + website_counts[port])
            interval_by_monitor |= {m: max(interval_s, m.interval_s) for m in monitors}
    return interval_by_monitor


def _interval_s(check_count: int) -> float:
    if check_count <= FULL_RATE_NAMES_MAX:
        return float(check_count)
    return page_interval_s(check_count)


def _pace_cached(
    lb: LoadBalancer, interval_by_monitor: Mapping[Monitor, float], cache: PacingCache
) -> LoadBalancer:
    intervals_s = tuple(interval_by_monitor.get(endpoint.monitor) for endpoint in lb.endpoints)
    if not any(intervals_s):
        return lb
    entry = cache.get(lb.name)
    if entry is None or entry.intervals_s != intervals_s or entry.unpaced_lb != lb:
        entry = cache[lb.name] = _CacheEntry(lb, intervals_s, _pace(lb, interval_by_monitor))
    return entry.paced_lb


def _pace(lb: LoadBalancer, interval_by_monitor: Mapping[Monitor, float]) -> LoadBalancer:
    def pace(endpoint: EndpointSpec) -> EndpointSpec:
        if (interval_s := interval_by_monitor.get(endpoint.monitor)) is None:
            return endpoint
        return replace(endpoint, monitor=_paced(endpoint.monitor, interval_s))

    return replace(lb, endpoints=tuple(map(pace, lb.endpoints)), found=tuple(map(pace, lb.found)))


def _paced(monitor: Monitor, interval_s: float) -> Monitor:
    return monitor.replace_unchecked(kind="paced-url", interval_s=interval_s)


def _unpaced(monitor: Monitor) -> Monitor:
    return monitor.replace_unchecked(kind="url", interval_s=DEFAULT_INTERVAL_S)
