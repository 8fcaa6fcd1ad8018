"""Decides which URL checks send their load balancer's name without a ``host-header``. No I/O.

A web server answers a request without a name from its default website, which can work while the
name's application is down. A URL with an address, a web port and a path therefore gets the name.
Other ports usually lead to one application, and a URL without a path is the Go programs' check.
"""

from dataclasses import replace

from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import HTTP_PORTS, HTTP_PROTOCOLS, Monitor


def is_website_url(monitor: Monitor) -> bool:
    """Return whether a check's URL is one that gets a default host."""
    has_web_port = monitor.port in HTTP_PORTS.values()
    return monitor.protocol in HTTP_PROTOCOLS and has_web_port and bool(monitor.path)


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
