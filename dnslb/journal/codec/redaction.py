"""Removes the secrets of checks from what enters the journal, which may be shared."""

from collections.abc import Mapping
from dataclasses import replace

from msgspec import structs

from dnslb.model.balancers.discovered_names import Declaration, DeclaredNames, Discovered
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.balancers.redacted_checks import (
    may_have_secrets,
    redact_load_balancer,
    redact_monitor,
)
from dnslb.model.checks.check_secrets import redact_path
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State

type _Targets = tuple[Target, ...]


def redact_settings(settings: Settings) -> Settings:
    """Return the settings without secrets."""
    tables = (
        replace(table, templates=tuple(map(redact_load_balancer, table.templates)))
        for table in settings.name_tables
    )
    return replace(
        settings,
        loadbalancers=tuple(map(redact_load_balancer, settings.loadbalancers)),
        lingering=tuple(map(redact_load_balancer, settings.lingering)),
        name_tables=tuple(tables),
        anchors=tuple(map(redact_monitor, settings.anchors)),
    )


def redact_monitors(monitors: MonitorList) -> MonitorList:
    """Return the monitor list without secrets, or the same object if it cannot contain any."""
    if not any(map(may_have_secrets, monitors.monitors)):
        return monitors
    return replace(monitors, monitors=tuple(map(redact_monitor, monitors.monitors)))


def redact_discovered(discovered: Discovered) -> Discovered:
    """Return the results of discovery without the queries of their checks."""
    return replace(
        discovered,
        endpoints=_redact_sources(discovered.endpoints),
        declarations=_redact_names(discovered.declarations),
        claims=_redact_names(discovered.claims),
    )


def redact_state(state: State) -> State:
    """Return stored rows without the queries of discovered checks."""
    return structs.replace(
        state,
        discovered_endpoints=_redact_sources(state.discovered_endpoints),
        declarations=_redact_names(state.declarations),
        claims=_redact_names(state.claims),
    )


def _redact_sources(targets_by_source: Mapping[str, _Targets]) -> dict[str, _Targets]:
    return {source: _redact_targets(targets) for source, targets in targets_by_source.items()}


def _redact_names(names: DeclaredNames) -> DeclaredNames:
    return {name: tuple(map(_redact_declaration, entries)) for name, entries in names.items()}


def _redact_declaration(entry: Declaration) -> Declaration:
    return entry._replace(path=redact_path(entry.path), targets=_redact_targets(entry.targets))


def _redact_targets(targets: _Targets) -> _Targets:
    return tuple(t._replace(path=redact_path(t.path)) if _has_http_path(t) else t for t in targets)


def _has_http_path(target: Target) -> bool:
    return bool(target.path) and target.protocol != "dns"
