"""Builds the checks of a bare address: for detection, and for a detected check."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.kinds import (
    WEB_PROTOCOLS,
    detection_protocols,
    may_be_unverified,
    website_host,
)
from dnslb.model.balancers.auto_checks.rates import PAGE_S
from dnslb.model.balancers.auto_checks.responses import (
    ANY_STATUS,
    HTTP_FORBIDDEN,
    HTTP_NOT_FOUND,
    NOT_DEFAULT_PAGE_PATTERN,
    OK_RANGES,
    REDIRECT_RANGE,
    UP_RANGES,
)
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.caches import clearable_cache
from dnslb.model.checks.http_options import REGEX_PREFIX, HttpOptions
from dnslb.model.checks.monitor import (
    DEFAULT_TIMEOUT_S,
    HTTP_PORTS,
    Monitor,
    Protocol,
    ProxyVersion,
    Unverified,
)

_REJECT_DEFAULT_PAGE = HttpOptions(body=f"{REGEX_PREFIX}{NOT_DEFAULT_PAGE_PATTERN}")


def template_endpoint(name: str, address: str, path: str = "/", **options: Any) -> EndpointSpec:
    """Return an https endpoint for a server of ``name``, from which auto-detection derives checks.

    ``options`` holds the explicitly configured `Monitor` fields.
    """
    host = website_host(name)
    defaults = {"interval_s": PAGE_S, "timeout_s": PAGE_S, "expect": UP_RANGES, "host_header": host}
    fields = {**defaults, **options, "kind": "website", "has_own_expect": "expect" in options}
    return EndpointSpec(Monitor("https", address, 443, path, **fields), address)


def detection_checks(
    servers: Iterable[EndpointSpec], protocols: Sequence[Protocol] = WEB_PROTOCOLS
) -> tuple[EndpointSpec, ...]:
    """Return the detection checks for the given servers: https and, if allowed, http.

    A detection check succeeds if the server returns a page. `detection_result` interprets its
    failure.
    """
    return tuple(
        endpoint.with_monitor(_page_monitor(endpoint.monitor, protocol, OK_RANGES))
        for endpoint in servers
        for protocol in detection_protocols(endpoint.monitor)
        if protocol in protocols
    )


def _page_monitor(
    monitor: Monitor, protocol: Protocol, status_ranges: tuple[int, ...], *, has_site: bool = True
) -> Monitor:
    """Return a copy of ``monitor`` that requests the web page over ``protocol`` (http or https).

    The status codes in ``status_ranges`` count as healthy, unless the operator configured others.
    If ``has_site`` is true, an HTTP check also fails on the default page of a freshly installed web
    server.
    """
    options = monitor.http
    if protocol == "http" and has_site:
        if options is None:
            options = _REJECT_DEFAULT_PAGE
        elif not options.body and options.method != "HEAD":
            options = replace(options, body=_REJECT_DEFAULT_PAGE.body)
    port = HTTP_PORTS[protocol]
    healthy_ranges = status_ranges if monitor.expect == UP_RANGES else monitor.expect
    return monitor.replace_unchecked(
        protocol=protocol, port=port, expect=healthy_ranges, http=options
    )


def options_endpoint(server: EndpointSpec, protocol: Protocol, path: str) -> EndpointSpec:
    """Return the check for ``options-path``, which reaches the application behind a cache."""
    page_monitor = server.monitor
    # Detection does not see this check's responses, and many servers forbid the method.
    usual = page_monitor.usual_statuses
    monitor = replace(
        page_monitor,
        protocol=protocol,
        port=HTTP_PORTS[protocol],
        path=path,
        kind="options",
        expect=ANY_STATUS,
        has_own_expect=False,
        bypasses_caches=None,
        usual_statuses=None if usual is None else (HTTP_FORBIDDEN, *usual),
        hold=False,  # Keep no idle connection: the page check already keeps one.
        http=replace(page_monitor.http or HttpOptions(), method="OPTIONS", body=""),
    )
    return server.with_monitor(monitor)


def _tcp_endpoint(server: EndpointSpec, port: int) -> EndpointSpec:
    """Return the TCP check of a server's port.

    All names on the server share it, so it runs once.
    """
    monitor = port_check_of(server.monitor, port)
    return _shared_endpoint(monitor, server.address, server.priority, server.site)


_shared_endpoint = clearable_cache(4096)(EndpointSpec)


def port_check_of(check: Monitor, port: int) -> Monitor:
    """Return the check that only connects to a port of the server that ``check`` requests."""
    timeout_s = DEFAULT_TIMEOUT_S if check.timeout_s == PAGE_S else check.timeout_s
    return _tcp_monitor(check.host, port, timeout_s, check.proxy_protocol)


@clearable_cache(4096)
def _tcp_monitor(host: str, port: int, timeout_s: float, proxy_protocol: ProxyVersion) -> Monitor:
    return Monitor(
        "tcp", host, port, timeout_s=timeout_s, proxy_protocol=proxy_protocol, kind="port"
    )


def with_unverified(server: EndpointSpec, unverified: Unverified) -> EndpointSpec:
    """Return an https check that tolerates those certificates, if it may."""
    if not (unverified and may_be_unverified(server.monitor)):
        return server
    return server.with_monitor(server.monitor.replace_unchecked(unverified=unverified))


def expand_check(
    server: EndpointSpec, check: AutoCheck, options_path: str = ""
) -> tuple[EndpointSpec, ...]:
    """Return the endpoints that implement ``check`` for one server: a page check and a TCP check.

    The TCP check runs every second, so it detects most failures first. A check that adds https has
    both for each protocol.
    """
    port_endpoint = _tcp_endpoint(server, check.port)
    if check.protocol == "tcp":
        return (port_endpoint,)
    if server.monitor.path != "/":
        # The stored status and redirect may have been detected for "/", not for the configured
        # path. Keep only the detected protocol and port.
        check = check._replace(status=200, leads_to="")
    server = with_unverified(server, check.unverified)
    status_ranges: tuple[int, ...] = OK_RANGES if check.status == 200 else UP_RANGES
    if check.leads_to:
        status_ranges = (*REDIRECT_RANGE, *status_ranges)
    # Detection stores the status HTTP_NOT_FOUND for servers that only ever showed a web server's
    # default page. It must count as healthy, which a check that knows its usual statuses does.
    has_site = check.status != HTTP_NOT_FOUND or server.monitor.usual_statuses is not None
    page_monitor = _page_monitor(server.monitor, check.protocol, status_ranges, has_site=has_site)
    extra_checks = (options_endpoint(server, check.protocol, options_path),) if options_path else ()
    added_checks = expand_check(server, check.over("https")) if check.adds_https else ()
    return server.with_monitor(page_monitor), port_endpoint, *extra_checks, *added_checks


def tcp_checks(
    servers: Iterable[EndpointSpec], protocols: Iterable[Protocol]
) -> tuple[EndpointSpec, ...]:
    return tuple(_tcp_endpoint(endpoint, HTTP_PORTS[p]) for p in protocols for endpoint in servers)
