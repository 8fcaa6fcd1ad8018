"""Removes secrets from the configuration before it enters the journal, which may be shared."""

from __future__ import annotations

from dataclasses import replace

from dnslb.model.balancers.loadbalancer import AutoCheckSet, Endpoint, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.state.decision_settings import Settings


def redact_settings(settings: Settings) -> Settings:
    """Return the settings without secrets, or the same object if they cannot contain any."""
    lbs = (*settings.loadbalancers, *settings.templates)
    endpoints = (endpoint for lb in lbs for endpoint in (*lb.endpoints, *lb.configured_endpoints))
    if not any(_may_have_secrets(endpoint.monitor) for endpoint in endpoints):
        return settings
    tables = (
        replace(table, templates=tuple(map(_redact_loadbalancer, table.templates)))
        for table in settings.name_tables
    )
    redacted_lbs = tuple(map(_redact_loadbalancer, settings.loadbalancers))
    return replace(settings, loadbalancers=redacted_lbs, name_tables=tuple(tables))


def redact_monitors(monitors: MonitorList) -> MonitorList:
    """Return the monitor list without secrets, or the same object if it cannot contain any."""
    if not any(map(_may_have_secrets, monitors.monitors)):
        return monitors
    return replace(monitors, monitors=tuple(map(_monitor, monitors.monitors)))


def _may_have_secrets(monitor: Monitor) -> bool:
    if monitor.password is not None:
        return True
    return monitor.http is not None and (bool(monitor.http.headers) or monitor.http.ca is not None)


def _redact_loadbalancer(lb: LoadBalancer) -> LoadBalancer:
    sources = tuple(replace(source, patterns=_redact_all(source.patterns)) for source in lb.sources)
    auto_checks = AutoCheckSet(
        _redact_all(lb.auto_checks.servers),
        _redact_all(lb.auto_checks.checks),
        _redact_all(lb.auto_checks.detection_only),
        lb.auto_checks.never_passed,
        lb.auto_checks.options_path,
        lb.auto_checks.failed_addresses,
    )
    endpoints = _redact_all(lb.endpoints)
    discovered = _redact_all(lb.found)
    return replace(lb, endpoints=endpoints, found=discovered, sources=sources, visits=auto_checks)


def _redact_all(endpoints: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
    return tuple(replace(endpoint, monitor=_monitor(endpoint.monitor)) for endpoint in endpoints)


def _monitor(monitor: Monitor) -> Monitor:
    """Blank a monitor's login, header values and CA certificates. Its id does not change."""
    if monitor.password is not None:
        return replace(monitor, user="", password=SourcedValue(monitor.password.source, ""))
    http = monitor.http
    if http is None or not _may_have_secrets(monitor):
        return monitor
    headers = tuple((name, SourcedValue(value.source, "")) for name, value in http.headers)
    ca = None if http.ca is None else SourcedValue(http.ca.source, "")
    return replace(monitor, http=replace(http, headers=headers, ca=ca))
