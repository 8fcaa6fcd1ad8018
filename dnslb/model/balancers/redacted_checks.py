"""Copies of checks and load balancers without secrets, for the journal and for stored digests."""

from dataclasses import replace

from dnslb.model.balancers.loadbalancer import EndpointSource, EndpointSpec, LoadBalancer
from dnslb.model.checks.check_secrets import redact_path, redact_value
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import END_OF_INPUT, Monitor


def may_have_secrets(monitor: Monitor) -> bool:
    http = monitor.http
    if http is not None and (http.headers or http.ca is not None):
        return True
    return bool(monitor.password or monitor.send) or monitor.shown_path != monitor.path


def redact_monitor(monitor: Monitor) -> Monitor:
    """Return a check without secrets. Different checks stay different, and keep their URLs."""
    if not may_have_secrets(monitor):
        return monitor
    is_public_text = monitor.send in ("", END_OF_INPUT)
    return monitor.replace_unchecked(
        path=monitor.shown_path,
        send=monitor.send if is_public_text else redact_value(monitor.send),
        user="",
        password=monitor.password and SourcedValue(monitor.password.source, ""),
        http=monitor.http and _redact_http_options(monitor.http),
    )


def _redact_http_options(http: HttpOptions) -> HttpOptions:
    headers = tuple((name, _redact_header(value)) for name, value in http.headers)
    return replace(http, headers=headers, ca=http.ca and SourcedValue(http.ca.source, ""))


def _redact_header(header: SourcedValue) -> SourcedValue:
    is_literal = bool(header.value) and header.source == header.value
    return SourcedValue(redact_value(header.source) if is_literal else header.source, "")


def redact_load_balancer(lb: LoadBalancer) -> LoadBalancer:
    """Return a load balancer without secrets, or the same object if it cannot contain any."""
    checks = lb.auto_checks
    templates = (template for source in lb.sources for template in source.patterns)
    endpoints = (*lb.endpoints, *lb.removed, *checks.servers, *templates)
    options_path = redact_path(checks.options_path)
    has_secrets = any(may_have_secrets(endpoint.monitor) for endpoint in endpoints)
    if not has_secrets and options_path == checks.options_path:
        return lb
    checks = replace(
        checks,
        servers=_redact_endpoints(checks.servers),
        checks=_redact_endpoints(checks.checks),
        asked=_redact_endpoints(checks.detection_only),
        options_path=options_path,
    )
    return replace(
        lb,
        endpoints=_redact_endpoints(lb.endpoints),
        found=_redact_endpoints(lb.found),
        removed=_redact_endpoints(lb.removed),
        sources=_redact_sources(lb.sources),
        missing=_redact_sources(lb.missing),
        visits=checks,
    )


def _redact_sources(sources: tuple[EndpointSource, ...]) -> tuple[EndpointSource, ...]:
    return tuple(replace(source, patterns=_redact_endpoints(source.patterns)) for source in sources)


def _redact_endpoints(endpoints: tuple[EndpointSpec, ...]) -> tuple[EndpointSpec, ...]:
    return tuple(replace(e, monitor=redact_monitor(e.monitor)) for e in endpoints)
