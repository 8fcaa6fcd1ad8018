"""Finds attention rows that only show effects of what another row tells, so that people see one row
for each cause."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from dnslb.model.status import OUTAGE, Attention, ZoneView

ZONE_ERRORS = "zone-errors"
"""The kind of the row about several zones of one provider that fail."""
DISAGREEMENTS = "disagreements"
"""The kind of the row about several names on which the agents disagree."""
_CAUSES = frozenset(
    {
        *(OUTAGE, ZONE_ERRORS, DISAGREEMENTS, "no-quorum-of-agents", "agent-suspect"),
        *("raft-no-leader", "raft-silent", "server-silent", "resigned"),
        *("broken-zone-file", "credentials-rejected"),
    }
)


_NO_VERDICT = ("unknown", "disagreement")
"""Kinds of rows about names of which the agents say too little."""


def causes_in(rows: Iterable[Attention]) -> dict[str, Attention]:
    """The rows that may tell of others, by what `Attention.part_of` calls them."""
    return {row.subject: row for row in rows if row.kind in _CAUSES and row.part_of is None}


def with_causes(rows: Iterable[Attention], zones: Mapping[str, ZoneView]) -> list[Attention]:
    """``zones``: by which rows about a zone find their provider."""
    rows = list(rows)
    subjects: dict[str, list[str]] = {}
    for row in rows:
        if row.kind in _CAUSES:
            subjects.setdefault(row.kind, []).append(row.subject)
    if not subjects:
        return rows
    disputed = {row.subject for row in rows if row.kind in _NO_VERDICT}
    rejected = {row.sentence: row.subject for row in rows if row.kind == "credentials-rejected"}
    return [
        row._replace(part_of=cause)
        if row.part_of is None
        and (row.kind != "degraded" or row.subject in disputed)
        and (cause := _quoted(row, rejected) or _cause_of(row, subjects, zones)) is not None
        else row
        for row in rows
    ]


def _quoted(row: Attention, rejected: Mapping[str, str]) -> str | None:
    """The provider whose rejected credentials are all that a row about a zone tells: nothing is
    tried again by itself then."""
    if not row.kind.startswith("zone-"):
        return None
    return next((subject for said, subject in rejected.items() if said in row.sentence), None)


def _cause_of(
    row: Attention, subjects: Mapping[str, list[str]], zones: Mapping[str, ZoneView]
) -> str | None:
    silent = subjects.get("raft-silent", [])
    match row.kind:
        case "agent-silent" if row.subject in [*silent, *subjects.get("agent-refused", [])]:
            return row.subject
        case "agent-silent":
            return _only(subjects.get("no-quorum-of-agents", []))
        case "unknown" | "disagreement" | "disagreements" | "degraded":
            causes = ["no-quorum-of-agents", "agent-suspect"]
            if row.kind in ("disagreement", "degraded"):
                causes.append(DISAGREEMENTS)
            found = (_only(subjects.get(kind, [])) for kind in causes)
            return next((one for one in found if one is not None), None)
        case "raft-no-reserve":
            return _only(silent)
        case "raft-refused" if row.severity == "info":
            leaderless = _only(subjects.get("raft-no-leader", []))
            return row.subject if row.subject in silent else leaderless
        case "zone-error" | "zone-errors" | "zone-unknown" | "not-published":
            # An instance that gave up the right to write tries nothing again by itself.
            return _only(subjects.get("resigned", [])) or _failing(row, subjects, zones)
    return None


def _only(subjects: list[str]) -> str | None:
    return subjects[0] if len(subjects) == 1 else None


def _failing(
    row: Attention, subjects: Mapping[str, list[str]], zones: Mapping[str, ZoneView]
) -> str | None:
    """The file that name servers refuse, the DNS server that is silent, or else the provider whose
    zones fail."""
    name = row.subject.partition(" at ")[0]
    if row.kind == "not-published" and name in subjects.get("broken-zone-file", ()):
        return name
    zone = zones.get(name)
    provider = "" if zone is None else zone.provider
    silent = f"the DNS server ({provider})" if provider else "the DNS server"
    if silent in subjects.get("server-silent", ()):
        return silent
    failing = called(provider)
    is_part = row.kind == "zone-error" and failing in subjects.get(ZONE_ERRORS, ())
    return failing if is_part else None


def called(provider: str) -> str:
    """The subject of a row about all failing zones of a provider."""
    return f"zones at {provider}" if provider else "zones"
