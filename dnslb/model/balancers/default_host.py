"""Decides which URL checks send their load balancer's name without a ``host-header``. No I/O.

A web server answers a request without a name from its default website, which can work while the
name's application is down. A URL with an address, a web port and a path therefore gets the name.
Other ports usually lead to one application, and a URL without a path is the Go programs' check.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Sequence
from dataclasses import replace

from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.checks.monitor import HTTP_PORTS, HTTP_PROTOCOLS, Monitor

HOSTS_PER_URL_MAX = 10
"""A URL that more names share with their own ``interval`` stays one check, and sends no name.

dnslb keeps to that interval, so a check for each name could overload the server.
"""
_SharedCheck = tuple[str, Monitor]
"""A targets file ("" for a listed endpoint), and a check without its default host."""


def is_website_url(monitor: Monitor) -> bool:
    """Return whether a check's URL is one that gets a default host."""
    has_web_port = monitor.port in HTTP_PORTS.values()
    return monitor.protocol in HTTP_PROTOCOLS and has_web_port and bool(monitor.path)


def with_default_host(endpoint: Endpoint, host: str) -> Endpoint:
    """Return an endpoint whose HTTP check sends ``host``, unless it has a ``host-header``."""
    monitor = endpoint.monitor
    if monitor.protocol not in HTTP_PROTOCOLS or monitor.host_header is not None:
        return endpoint
    named_monitor = monitor.replace_unchecked(host_header=host, has_default_host=True)
    return replace(endpoint, monitor=named_monitor)


def without_default_host(monitor: Monitor) -> Monitor:
    """Return the check as it is with ``host-header = ""``."""
    if not monitor.has_default_host:
        return monitor
    return monitor.replace_unchecked(host_header=None, has_default_host=False)


def share_common_checks(lbs: Sequence[LoadBalancer]) -> tuple[LoadBalancer, ...]:
    """Remove the default host from the checks that exceed `HOSTS_PER_URL_MAX`."""
    named_checks = {pair for lb in lbs if lb.has_own_interval for pair in _named_checks(lb)}
    counts = Counter(check for check, _ in named_checks)
    common_checks = {check for check, count in counts.items() if count > HOSTS_PER_URL_MAX}
    return tuple(
        _with_shared(lb, common_checks) if common_checks and lb.has_own_interval else lb
        for lb in lbs
    )


def _named_checks(lb: LoadBalancer) -> Iterator[tuple[_SharedCheck, str | None]]:
    """Yield each check that has a default host, with that host."""
    groups = (("", lb.endpoints), *((source.place, source.patterns) for source in lb.sources))
    for place, endpoints in groups:
        for monitor in (endpoint.monitor for endpoint in endpoints):
            if monitor.has_default_host:
                yield (place, without_default_host(monitor)), monitor.host_header


def _with_shared(lb: LoadBalancer, common_checks: Container[_SharedCheck]) -> LoadBalancer:
    def shared(place: str, endpoint: Endpoint) -> Endpoint:
        monitor = without_default_host(endpoint.monitor)
        return replace(endpoint, monitor=monitor) if (place, monitor) in common_checks else endpoint

    sources = (
        replace(source, patterns=tuple(shared(source.place, e) for e in source.patterns))
        for source in lb.sources
    )
    return replace(lb, endpoints=tuple(shared("", e) for e in lb.endpoints), sources=tuple(sources))
