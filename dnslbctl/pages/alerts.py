"""Renders alerts for `dnslbctl status` and the console. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.display_terms import SEVERITIES, RenderContext
from dnslbctl.output import Line, Terminal, paragraph, sanitize, since

if TYPE_CHECKING:
    from dnslb.api import messages

OUTAGE = "outage"
"""The kind of alert for many simultaneous failures; its subject names only one of them."""


def root_cause_alerts(status: messages.Status) -> list[messages.Attention]:
    """Return the root-cause alerts, omitting those that are only an effect of another."""
    return [row for row in status["attention"] if not row.get("part_of")]


def alerts_page(rows: Sequence[messages.Attention], at: str, terminal: Terminal) -> list[str]:
    """Render each alert as a heading with its age, its description, and the next step."""
    lines: list[str] = []
    for row in rows:
        mark, word, tone = SEVERITIES[row["severity"]]
        head = terminal.paint(f"{terminal.mark(mark)} {word.upper()}", tone)
        what = terminal.paint(sanitize(_title(row)), "bold") + _kind(row, row["subject"])
        lines.append(f"{head}  {what}, for {since(row['since'], at)}")
        lines += paragraph(row["sentence"], terminal, 4)
        if row["next"]:
            lines += paragraph(row["next"], terminal, 12, f"    {terminal.mark('to'):<2}next: ")
    return lines


def _title(row: messages.Attention) -> str:
    if row["kind"] == OUTAGE:
        return "endpoint failure" if row["severity"] == "info" else OUTAGE
    # A failback is approved by its name or site, which is not a change id.
    is_id = row["kind"] != "held-return" and row["subject"] in row["about"].get("held", ())
    return f"change {row['subject']}" if is_id else row["subject"]


def alert_lines(
    row: messages.Attention,
    subject: str,
    sight: RenderContext,
    step: tuple[str, str] | None = None,
    body: Sequence[Line] = (),
) -> list[Line]:
    """Render one alert for the console's details pane.

    `subject` is the alert's display name. `step` is the key to press to act on the alert, with a
    description of what that key does. `body` is shown between the heading and the next step.
    """
    mark, word, tone = SEVERITIES[row["severity"]]
    lines: list[Line] = [
        [
            (f"{sight.mark(mark)} {word}  ", tone),
            (sanitize(subject), "bold"),
            (f"{_kind(row, subject)}, for {sight.since(row['since'])}", "dim"),
        ],
        *body,
    ]
    if row["next"]:
        lines.append([("next  ", "dim"), (sanitize(row["next"]), "" if step else "key")])
    if step is not None:
        key, purpose = step
        lines.append([("press ", "dim"), (key, "key"), (f" {purpose}", "")])
    return lines


def _kind(row: messages.Attention, subject: str) -> str:
    return "" if row["kind"] in (subject, OUTAGE) else f"  {sanitize(row['kind'])}"
