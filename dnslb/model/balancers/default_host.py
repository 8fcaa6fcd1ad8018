"""Decides which checks send their load balancer's name without a ``host-header``. No I/O.

A web server answers a request without a name from its default website, which can work while the
name's application is down. A check therefore gets the name in one of two ways:

- A URL with an address, a web port and a path always sends it (`Monitor.has_default_host`).
- Any other may lead to a management port, or to a virtual host of its own. It keeps its request,
  and the agents find out whether the server also knows the name (`Monitor.other_host`).

An address without a path is the Go programs' check, and gets no name. Neither does a URL of the
second kind that too many names share, because it would become one check for each name.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace

from dnslb.model.balancers.auto_checks.rates import FULL_RATE_NAMES_MAX
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import HTTP_PORTS, HTTP_PROTOCOLS, Monitor


def has_web_port(monitor: Monitor) -> bool:
    return monitor.port in HTTP_PORTS.values()


def is_front_page(monitor: Monitor) -> bool:
    return monitor.path in (None, "", "/")


def may_be_client_request(monitor: Monitor) -> bool:
    """Return whether a URL may be one of the name's website, and not of a management port."""
    return has_web_port(monitor) or is_front_page(monitor)


def is_website_url(monitor: Monitor) -> bool:
    """Return whether a check's URL is one that gets a default host."""
    return monitor.protocol in HTTP_PROTOCOLS and has_web_port(monitor) and bool(monitor.path)


def with_default_host(endpoint: EndpointSpec, host: str) -> EndpointSpec:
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


def with_other_host(endpoint: EndpointSpec, host: str) -> EndpointSpec:
    """Return an endpoint whose check also tries ``host``, unless it already sends a name."""
    if endpoint.monitor.host_header is not None:
        return endpoint
    return replace(endpoint, monitor=endpoint.monitor.replace_unchecked(other_host=host))


def without_other_host(monitor: Monitor) -> Monitor:
    return monitor.replace_unchecked(other_host="") if monitor.other_host else monitor


def may_send_each_name(port: int, name_count: int) -> bool:
    """Return whether a URL that ``name_count`` names list may become one check for each of them.

    Another port usually leads to one application. Up to ten checks fail over as fast as one.
    """
    return name_count <= (FULL_RATE_NAMES_MAX if port in HTTP_PORTS.values() else 1)


def with_shared_urls(lbs: Iterable[LoadBalancer]) -> tuple[LoadBalancer, ...]:
    """Return the load balancers with a single check for each URL that too many names list.

    The ports in a targets file are not known yet, so its URLs are counted when they are merged.
    """
    lbs = tuple(lbs)
    uses = {use for lb in lbs for use in _urls_with_other_host(lb)}
    name_counts = Counter((place, without_other_host(monitor)) for place, monitor in uses)
    shared = {
        (place, monitor)
        for place, monitor in uses
        if not may_send_each_name(monitor.port, name_counts[place, without_other_host(monitor)])
    }

    def share(place: str, endpoints: Iterable[EndpointSpec]) -> tuple[EndpointSpec, ...]:
        return tuple(
            replace(e, monitor=without_other_host(e.monitor)) if (place, e.monitor) in shared else e
            for e in endpoints
        )

    def share_urls(lb: LoadBalancer) -> LoadBalancer:
        sources = tuple(replace(s, patterns=share(s.place, s.patterns)) for s in lb.sources)
        return replace(lb, endpoints=share("", lb.endpoints), sources=sources)

    return tuple(
        lb if shared.isdisjoint(_urls_with_other_host(lb)) else share_urls(lb) for lb in lbs
    )


def _urls_with_other_host(lb: LoadBalancer) -> Iterator[tuple[str, Monitor]]:
    """Yield each such HTTP check or template, with its discovery source or else ""."""
    for place, endpoints in (("", lb.endpoints), *((s.place, s.patterns) for s in lb.sources)):
        for endpoint in endpoints:
            if endpoint.monitor.other_host and endpoint.monitor.protocol in HTTP_PROTOCOLS:
                yield place, endpoint.monitor
