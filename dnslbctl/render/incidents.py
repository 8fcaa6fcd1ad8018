"""Renders the list of incidents and the timeline of one, for commands and the console. No I/O."""

from collections.abc import Sequence

from dnslb.api.text import first_sentence
from dnslbctl.render.events import events_page
from dnslbctl.state.routine_failures import RoutineFailure
from dnslbctl.text.display_terms import SEVERITY_STYLES
from dnslbctl.text.output import (
    Span,
    Terminal,
    age_of,
    clock,
    paragraph,
    sanitize,
    table,
)
lazy from dnslb.api import messages

NO_INCIDENTS_TEXT = "no incidents are recorded for that period"
_HEADER = ("ID", "START", "DURATION", "SEVERITY", "CLIENTS", "CAUSE")
_IMPACT_CELLS = {True: ("affected", "bad"), False: ("no impact", ""), None: ("unknown", "")}


def describe_ack(ack: messages.Acknowledgement, now: str) -> str:
    """Describe who has taken an incident, until when and why."""
    until = clock(ack["expires_at"], now)
    return sanitize(f'acknowledged by {ack["by"]} until {until} (reason "{ack["reason"]}")')


def incident_cells(incident: messages.IncidentRecord, now: str) -> list[Span]:
    """Return an incident's start, duration, severity, impact on clients, and cause."""
    _, severity, tone = SEVERITY_STYLES[incident["severity"]]
    duration = (age_of(incident["since"], incident["ended_at"] or now), "")
    if incident["state"] == "open":
        duration = (f"{duration[0]}, {'ending' if incident['ended_at'] else 'open'}", tone)
    elif incident["state"] == "unknown":
        duration = ("unknown", "")
    cause = first_sentence(incident["cause"]) or incident["title"]
    if "ack" in incident:  # A narrow table cuts the end of the cause.
        cause = f"[acknowledged by {incident['ack']['by']}] {cause}"
    return [
        (clock(incident["since"], now), ""),
        duration,
        (severity.lower(), tone),
        _IMPACT_CELLS[incident["affected_clients"]],
        (sanitize(cause), ""),
    ]


def failure_cells(failure: RoutineFailure, now: str) -> list[Span]:
    """Return the cells of `incident_cells` for a failure that opened no incident."""
    duration = age_of(failure.since, failure.ended_at or now)
    return [
        (clock(failure.since, now), ""),
        (duration if failure.ended_at else f"{duration} so far", ""),
        ("-", "dim"),
        ("-", "dim"),
        (f"{sanitize(failure.label)} failed", ""),
    ]


def incidents_page(
    incidents: Sequence[messages.IncidentRecord],
    now: str,
    terminal: Terminal,
    failures: Sequence[RoutineFailure] = (),
) -> list[str]:
    """Render the table of incidents, followed by that of the other ``failures``."""
    rows = [[(incident["id"], ""), *incident_cells(incident, now)] for incident in incidents]
    lines = table(_HEADER, rows, terminal) if rows else [NO_INCIDENTS_TEXT]
    if failures:
        failure_rows = (
            [*cells[:2], cells[-1]] for cells in (failure_cells(f, now) for f in failures)
        )
        lines += ["", "Other recent failures:", *table((), failure_rows, terminal, indent=2)]
    if rows and terminal.width is not None:
        lines += ["", "dnslbctl incidents ID shows the timeline of an incident."]
    return lines


def timeline_page(
    incident: messages.IncidentTimeline, now: str, terminal: Terminal, *, should_fold: bool
) -> list[str]:
    """Render an incident, followed by the events around it."""
    start, duration, severity, impact, _ = (text for text, _ in incident_cells(incident, now))
    facts = f"{severity}; began {start}; duration {duration}; clients: {impact}"
    if "ack" in incident:
        facts += f"; {describe_ack(incident['ack'], now)}"
    title = [terminal.paint(line, "bold") for line in paragraph(incident["title"], terminal)]
    events = events_page(incident["events"], now, terminal, should_fold=should_fold, wraps=True)
    return [*title, *paragraph(facts, terminal), "", *events]
