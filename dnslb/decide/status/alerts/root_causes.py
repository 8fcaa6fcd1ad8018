"""Links alerts that are only symptoms to the alert for their root cause.

The operator then sees one alert per cause.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.model.views.status import DNS_SERVER, NO_FACTS, StatusAlert, ZoneView

_CAUSES = frozenset(
    cause.id for kind in Kind if kind is not Kind.FAILOVER_BLOCKED for cause in kind.entry.causes
)


def root_causes_by_subject(rows: Iterable[StatusAlert]) -> dict[str, StatusAlert]:
    """Return the alerts that can be root causes, keyed as `StatusAlert.part_of` refers to them."""
    roots = [row for row in rows if row.part_of is None]
    # Any critical alert can be the obstacle of a failover, but the usual causes take precedence.
    found = {row.subject: row for row in roots if row.severity == "critical"}
    return found | {row.subject: row for row in roots if row.kind in _CAUSES}


def link_to_root_causes(
    rows: Iterable[StatusAlert], zones: Mapping[str, ZoneView]
) -> list[StatusAlert]:
    """Return the alerts, with `StatusAlert.part_of` set on each one that has a root cause.

    ``zones`` is used to look up the provider for an alert about a zone.
    """
    return _link_named_causes(_link_symptoms(list(rows), zones))


def _link_named_causes(rows: list[StatusAlert]) -> list[StatusAlert]:
    """Link each alert that names its possible causes with them, so that one root remains.

    A critical one among them is the cause. A warning instead becomes part of a critical alert that
    names it, as when a blocked failover quotes its obstacle.
    """
    effects = [
        i for i, row in enumerate(rows) if not row.part_of and row.facts and row.facts.causes
    ]
    roots, positions = (root_causes_by_subject(rows), _positions(rows)) if effects else ({}, {})
    for i in effects:
        related = [positions[key] for key in (rows[i].facts or NO_FACTS).causes if key in positions]
        tops = (roots.get(rows[j].part_of or "", rows[j]) for j in related)
        if (cause := next(filter(_is_critical_obstacle, tops), None)) is not None:
            rows[i] = rows[i]._replace(part_of=cause.subject)
        for j in related if rows[i].severity == "critical" else ():
            if rows[j].severity == "warning" and rows[j].part_of is None:
                rows[j] = rows[j]._replace(part_of=rows[i].part_of or rows[i].subject)
    return rows


def _is_critical_obstacle(row: StatusAlert) -> bool:
    return row.severity == "critical" and row.kind != Kind.FAILOVER_BLOCKED and not row.part_of


def _positions(rows: Iterable[StatusAlert]) -> dict[tuple[str, str], int]:
    """Index the alerts by every key that `AlertFacts.causes` may use for them."""
    positions: dict[tuple[str, str], int] = {}
    for i, row in enumerate(rows):
        positions[row.kind, row.subject] = i
        positions.setdefault((row.kind, ""), i)
        # With several providers, a provider's own alerts end with its name in parentheses.
        positions.setdefault((row.kind, row.subject.partition(" (")[0]), i)
    return positions


def _link_symptoms(rows: list[StatusAlert], zones: Mapping[str, ZoneView]) -> list[StatusAlert]:
    """Link each alert to the first of its kind's possible causes that is firing and fits it."""
    firing: dict[str, list[StatusAlert]] = {}
    for row in rows:
        if row.kind in _CAUSES:
            firing.setdefault(row.kind, []).append(row)
    disputed = {row.subject for row in rows if row.kind in (Kind.UNKNOWN, Kind.DISAGREEMENT)}
    for i, row in enumerate(rows if firing else ()):
        if row.part_of is not None or not _may_be_symptom(row, disputed):
            continue
        groups = (firing.get(cause.id, ()) for cause in entry_of(row.kind).causes)
        found = (one for alike in groups for one in alike if _explains(one, len(alike), row, zones))
        if (cause := next(found, None)) is not None:
            rows[i] = row._replace(part_of=cause.subject)
    return rows


def _may_be_symptom(row: StatusAlert, disputed: Container[str]) -> bool:
    match row.kind:
        case Kind.DEGRADED:  # Agents explain only the endpoints that lack a majority.
            return row.subject in disputed
        case Kind.RAFT_REFUSED:  # As a warning, it quotes a running member's own reason.
            return row.severity == "info"
    return row.kind != Kind.FAILOVER_BLOCKED


def _explains(
    cause: StatusAlert, alike: int, row: StatusAlert, zones: Mapping[str, ZoneView]
) -> bool:
    """Return whether ``cause``, one of ``alike`` alerts of its kind, concerns what ``row`` does."""
    entry, zone = entry_of(cause.kind), row.subject.partition(" at ")[0]
    if entry.by_error:
        # The zone's error may wrap the refusal, e.g. after a partial write.
        error = (cause.facts or NO_FACTS).provider_error
        return bool(error) and error in (row.facts or NO_FACTS).provider_error
    match entry.scope:
        case "outage":
            return False  # `OutageGrouper` knows which outage an alert belongs to.
        case "zone":
            return cause.subject == zone
        case "provider":
            provider = zones[zone].provider if zone in zones else ""
            server = f"{DNS_SERVER} ({provider})" if provider else DNS_SERVER
            return cause.subject in (server, provider_alert_subject(provider))
        case "host" if entry_of(row.kind).scope == "host":
            return cause.subject == row.subject
    return alike == 1


def provider_alert_subject(provider: str) -> str:
    """Return the subject of the alert that covers all failing zones of a provider."""
    return f"zones at {provider}" if provider else "zones"
