"""Renders alerts for `dnslbctl status` and the console. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.display_terms import OVERRIDE_LABELS, SEVERITIES, RenderContext
from dnslbctl.output import Line, Terminal, paragraph, sanitize, since

if TYPE_CHECKING:
    from dnslb.api import messages

OUTAGE = "outage"
"""The kind of alert for many simultaneous failures; its subject names only one of them."""
_MORE = "more"
"""The subject of the alert that stands for the unlisted alerts of its kind."""
_KIND_TITLES = {
    "agent-refused": "agent rejected",
    "agent-silent": "agent not voting",
    "agent-suspect": "agent unreliable",
    "all-down": "all endpoints down",
    "awaited": "waiting for health checks",
    "bulk-refused": "bulk request rejected",
    "certificate-ends": "certificate expiry",
    "certificate-not-in-force": "certificate not in use",
    "cname": "record type conflict",
    "config-differs": "configuration mismatch",
    "config-refused": "reload rejected",
    "config-restart": "restart required",
    "dead-hint": "failed address in HTTPS record",
    "decides-alone": "health reports not shared",
    "disagreement": "agents disagree",
    "disagreements": "agents disagree",
    "endpoints-from": "discovery problem",
    "family-down": "address family down",
    "frozen": "not updated",
    "gate-closed": "failover blocked",
    "held-configuration": "configuration needs approval",
    "held-drift": "edited outside dnslb",
    "held-first-contact": "unmanaged record",
    "held-return": "failback needs approval",
    "held-wildcard": "wildcard conflict",
    "held-withdrawal": "needs approval",
    "long-ttl": "TTL slows failover",
    "no-quorum-of-agents": "too few votes",
    "not-loaded": "zone file not loaded",
    "not-ready": "cannot fail over",
    "plan-refused": "safety check failed",
    "raft-address": "member address mismatch",
    "raft-copy": "cloned member",
    "raft-no-leader": "no leader",
    "raft-no-reserve": "no failure tolerance",
    "raft-refused": "connection rejected",
    "raft-silent": "member unreachable",
    "raft-slow": "unstable leadership",
    "raft-waiting": "cluster setup incomplete",
    "released": "removed from the configuration",
    "resigned": "fenced out",
    "rival-writer": "conflicting writer",
    "serial-not-raised": "zone serial not incremented",
    "server-silent": "DNS server unreachable",
    "signatures-ended": "DNSSEC signatures expired",
    "unknown": "health unknown",
    "visitors": "auto-detected check problem",
    "would-empty": "update would remove all addresses",
    "zone-unknown": "zone lookup failed",
    **{f"endless-{kind}": "override without expiry" for kind in OVERRIDE_LABELS},
    **{f"ending-{kind}": "override expires soon" for kind in OVERRIDE_LABELS},
}
"""The title for each alert kind that does not explain itself.

The kind is shown after the title, because the troubleshooting guide lists alerts by kind.
"""


def root_cause_alerts(status: messages.Status) -> list[messages.Attention]:
    """Return the root-cause alerts, omitting those that are only an effect of another."""
    return [row for row in status["attention"] if not row.get("part_of")]


def rejected_change_ids(status: messages.Status) -> frozenset[str]:
    """Return the ids of the held changes that an operator has rejected."""
    return frozenset(row["subject"] for row in status["attention"] if row["kind"] == "dropped")


def held_and_rejected_counts(status: messages.Status) -> tuple[int, int]:
    """Return how many changes await approval and how many were rejected.

    The API counts both as held, so the alerts have to tell them apart. If they cannot, all changes
    count as awaiting approval.
    """
    total, rejected_ids = status["held_changes"], rejected_change_ids(status)
    if _MORE not in rejected_ids:
        rejected = min(len(rejected_ids), total)
        return total - rejected, rejected
    waiting = [row for row in status["attention"] if row["kind"].startswith("held-")]
    # Each of these alerts may stand for several changes.
    if any(row["subject"] == _MORE or row["kind"] == "held-return" for row in waiting):
        return total, 0
    held = min(len(waiting), total)
    return held, total - held


def alerts_page(rows: Sequence[messages.Attention], at: str, terminal: Terminal) -> list[str]:
    """Render each alert as a heading with its age, its description, and the next step."""
    lines: list[str] = []
    for row in rows:
        mark, word, tone = SEVERITIES[row["severity"]]
        head = terminal.paint(f"{terminal.mark(mark)} {word.upper()}", tone)
        what = terminal.paint(sanitize(_title(row)), "bold") + _kind(row, row["subject"])
        age = since(row["since"], at)
        # A name may have gone down long after the first of an outage's endpoints failed.
        is_outage = row["kind"] == OUTAGE and row["severity"] != "info"
        lines.append(f"{head}  {what}, {f'alert raised {age} ago' if is_outage else f'for {age}'}")
        lines += paragraph(row["sentence"], terminal, 4)
        if row["next"]:
            lines += paragraph(row["next"], terminal, 12, f"    {terminal.mark('to'):<2}next: ")
    return lines


def _title(row: messages.Attention) -> str:
    if row["kind"] == OUTAGE:
        return "endpoint failure" if row["severity"] == "info" else OUTAGE
    # A failback is approved by its name or site, which is not a change id.
    is_id = row["kind"] != "held-return" and row["subject"] in row.get("about", {}).get("held", ())
    return f"change {row['subject']}" if is_id else display_subject(row)


def display_subject(row: messages.Attention) -> str:
    """Return an alert's subject for display, where the stored identifier would read badly."""
    if row["kind"] == "server-silent":
        return row.get("about", {}).get("server", row["subject"])
    return row["subject"].removeprefix("-") if row["kind"] == "config-restart" else row["subject"]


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
    kind = sanitize(row["kind"])
    if kind in (subject, OUTAGE):
        return ""
    title = _KIND_TITLES.get(kind, kind)
    if kind == "server-silent" and "server" not in row.get("about", {}):
        title = "unreachable"  # The subject is already "the DNS server".
    # The kind "released" would contradict that alert's advice, which is to release the name.
    return f"  {title}" if kind in (*title.split(), "released") else f"  {title} ({kind})"
