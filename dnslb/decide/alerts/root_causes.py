"""Links alerts that are only symptoms to the alert for their root cause.

The operator then sees one alert per cause.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from dnslb.model.status import (
    DNS_SERVER,
    FAILOVER_BLOCKED,
    NO_FACTS,
    NOT_READY,
    OUTAGE,
    StatusAlert,
    ZoneView,
)

ZONE_ERRORS = "zone-errors"
"""The alert kind for several failing zones at one provider."""
DISAGREEMENTS = "disagreements"
"""The alert kind for several load balancers on which the agents disagree."""
_CAUSES = frozenset(
    {
        *(OUTAGE, ZONE_ERRORS, DISAGREEMENTS, "no-quorum-of-agents", "agent-suspect"),
        *("raft-no-leader", "raft-silent", "server-silent", "resigned"),
        *("broken-zone-file", "credentials-rejected", NOT_READY),
    }
)


_NO_MAJORITY_KINDS = ("unknown", "disagreement")
"""The alert kinds for load balancers with endpoints that lack a majority vote."""
_EXPLAINED_BY_REFUSAL = {
    "credentials-rejected": ("zone-error", ZONE_ERRORS, "zone-unknown"),
    NOT_READY: ("zone-error",),
}
"""For each kind of alert about a provider's refusal, the kinds that may repeat the same error."""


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
    return _link_blocked_failovers(_link_symptoms(list(rows), zones))


def _link_blocked_failovers(rows: list[StatusAlert]) -> list[StatusAlert]:
    """Link each blocked failover with the alerts about its obstacle, so that one remains.

    A critical alert about the obstacle is the cause. A warning becomes part of the blocked
    failover, whose text quotes it.
    """
    blocked = [i for i, row in enumerate(rows) if row.kind == FAILOVER_BLOCKED and not row.part_of]
    if not blocked:
        return rows
    roots = root_causes_by_subject(rows)
    positions: dict[tuple[str, str], int] = {}
    for i, row in enumerate(rows):
        positions[row.kind, row.subject] = i
        positions.setdefault((row.kind, ""), i)
        # With several providers, a provider's own alerts end with its name in parentheses.
        positions.setdefault((row.kind, row.subject.partition(" (")[0]), i)
    for i in blocked:
        related = [positions[key] for key in (rows[i].facts or NO_FACTS).causes if key in positions]
        tops = (roots.get(rows[j].part_of or "", rows[j]) for j in related)
        cause = next((one for one in tops if one.severity == "critical"), None)
        if cause is not None and cause.kind != FAILOVER_BLOCKED and cause.part_of is None:
            rows[i] = rows[i]._replace(part_of=cause.subject)
        for j in related:
            if rows[j].severity == "warning" and rows[j].part_of is None:
                rows[j] = rows[j]._replace(part_of=rows[i].part_of or rows[i].subject)
    return rows


def _link_symptoms(rows: list[StatusAlert], zones: Mapping[str, ZoneView]) -> list[StatusAlert]:
    subjects: dict[str, list[str]] = {}
    for row in rows:
        if row.kind in _CAUSES:
            subjects.setdefault(row.kind, []).append(row.subject)
    if not subjects:
        return rows
    disputed = {row.subject for row in rows if row.kind in _NO_MAJORITY_KINDS}
    refusals = [
        (row.facts.provider_error, row)
        for row in rows
        if row.kind in _EXPLAINED_BY_REFUSAL and row.facts and row.facts.provider_error
    ]
    return [
        row._replace(part_of=cause)
        if row.part_of is None
        and (row.kind != "degraded" or row.subject in disputed)
        and (cause := _refusal_cause(row, refusals) or _find_root_cause(row, subjects, zones))
        is not None
        else row
        for row in rows
    ]


def _refusal_cause(row: StatusAlert, refusals: Iterable[tuple[str, StatusAlert]]) -> str | None:
    """Return the subject of the alert that already reports a zone alert's error, or None.

    ``refusals`` has the candidates, each with its error. Their advice is better: for example, dnslb
    does not retry with rejected credentials, as the zone's alert would claim.
    """
    if not row.kind.startswith("zone-") or row.facts is None:
        return None
    for error, cause in refusals:
        # The zone's error may wrap the refusal, e.g. after a partial write.
        if row.kind in _EXPLAINED_BY_REFUSAL[cause.kind] and error in row.facts.provider_error:
            return cause.subject
    return None


def _find_root_cause(
    row: StatusAlert, subjects: Mapping[str, list[str]], zones: Mapping[str, ZoneView]
) -> str | None:
    """Return the subject of the alert that explains ``row``, or None."""
    silent = subjects.get("raft-silent", [])
    match row.kind:
        case "agent-silent" if row.subject in [*silent, *subjects.get("agent-refused", [])]:
            return row.subject
        case "agent-silent":
            return _single_or_none(subjects.get("no-quorum-of-agents", []))
        case "unknown" | "disagreement" | "disagreements" | "degraded":
            causes = ["no-quorum-of-agents", "agent-suspect"]
            if row.kind in ("disagreement", "degraded"):
                causes.append(DISAGREEMENTS)
            found = (_single_or_none(subjects.get(kind, [])) for kind in causes)
            return next((one for one in found if one is not None), None)
        case "raft-silent":
            # Its text and advice assume a leader, and the no-leader alert lists the same member.
            return _single_or_none(subjects.get("raft-no-leader", []))
        case "raft-no-reserve":
            return _single_or_none(silent)
        case "raft-refused" if row.severity == "info":
            leaderless = _single_or_none(subjects.get("raft-no-leader", []))
            return row.subject if row.subject in silent else leaderless
        case "zone-error" | "zone-errors" | "zone-unknown" | "not-published":
            # If this instance is fenced out, name that alert as the root cause: the instance has
            # stopped writing, so it will not retry the zone.
            return _single_or_none(subjects.get("resigned", [])) or _zone_failure_cause(
                row, subjects, zones
            )
    return None


def _single_or_none(subjects: list[str]) -> str | None:
    return subjects[0] if len(subjects) == 1 else None


def _zone_failure_cause(
    row: StatusAlert, subjects: Mapping[str, list[str]], zones: Mapping[str, ZoneView]
) -> str | None:
    """Return the subject of the root cause of a zone's alert, or None.

    In order of preference, that is an invalid zone file, an unreachable DNS server, or a provider
    with several failing zones.
    """
    name = row.subject.partition(" at ")[0]
    if row.kind == "not-published" and name in subjects.get("broken-zone-file", ()):
        return name
    zone = zones.get(name)
    provider = "" if zone is None else zone.provider
    silent = f"{DNS_SERVER} ({provider})" if provider else DNS_SERVER
    if silent in subjects.get("server-silent", ()):
        return silent
    failing = provider_alert_subject(provider)
    is_part = row.kind == "zone-error" and failing in subjects.get(ZONE_ERRORS, ())
    return failing if is_part else None


def provider_alert_subject(provider: str) -> str:
    """Return the subject of the alert that covers all failing zones of a provider."""
    return f"zones at {provider}" if provider else "zones"
