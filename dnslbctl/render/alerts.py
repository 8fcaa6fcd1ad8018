"""Renders alerts for `dnslbctl status` and the console. No I/O."""

from collections.abc import Sequence
from itertools import compress

from dnslb.api.alert_groups import grouped, shown_subject
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.alert_titles import MORE, alert_title
from dnslb.api.alert_visibility import AlertLink, visibility
from dnslbctl.render.incidents import describe_ack
from dnslbctl.text.display_terms import SEVERITY_STYLES, RenderContext
from dnslbctl.text.output import Line, Terminal, age_of, paragraph, sanitize
lazy from dnslb.api import messages

OUTAGE_KIND = Kind.OUTAGE
"""The kind of alert for many simultaneous failures; its subject names only one of them."""
_KINDS_NOT_SHOWN = (OUTAGE_KIND, Kind.RELEASED)
"""The kinds that would contradict their alert.

An endpoint failure is not an outage, and the advice of "released" is to release the name.
"""


def root_cause_alerts(status: messages.Status) -> list[messages.Attention]:
    """Return the root-cause alerts, omitting those that are only an effect of another.

    An effect that is more severe than its cause is listed too. Alike alerts are grouped into one.
    """
    alerts = status["attention"]
    links = [AlertLink(a["severity"], a["subject"], a.get("part_of")) for a in alerts]
    return grouped(compress(alerts, visibility(links)))


def rejected_change_ids(status: messages.Status) -> frozenset[str]:
    """Return the ids of the held changes that an operator has rejected."""
    return frozenset(a["subject"] for a in status["attention"] if a["kind"] == Kind.DROPPED)


def describe_held(status: messages.Status, held_changes: Sequence[messages.Change]) -> str:
    """Return a phrase that fits each of `held_changes`, such as "a rejected change"."""
    ids = {change["id"] for change in held_changes}
    rejected_ids = rejected_change_ids(status)
    if ids <= rejected_ids:
        return "a rejected change"
    if ids & rejected_ids or MORE in rejected_ids:
        return "a held or rejected change"
    return "a change awaiting approval"


def held_and_rejected_counts(status: messages.Status) -> tuple[int, int]:
    """Return how many changes await approval and how many were rejected.

    The API counts both as held, so the alerts have to tell them apart. If they cannot, all changes
    count as awaiting approval.
    """
    change_count = status["held_changes"]
    rejected_ids = rejected_change_ids(status)
    if MORE not in rejected_ids:
        rejected_count = min(len(rejected_ids), change_count)
        return change_count - rejected_count, rejected_count
    held_alerts = [alert for alert in status["attention"] if entry_of(alert["kind"]).needs_approval]
    # Each of these alerts may stand for several changes.
    if any(alert["subject"] == MORE or alert["kind"] == Kind.HELD_RETURN for alert in held_alerts):
        return change_count, 0
    held_count = min(len(held_alerts), change_count)
    return held_count, change_count - held_count


def incident_texts(status: messages.Status) -> list[tuple[str, str]]:
    """Return a text and its tone for each open incident, beginning with its id."""
    texts = []
    for incident in status["incidents"]:
        text = sanitize(f"{incident['id']} {incident['title']}")
        if "ack" in incident:
            text += f"; {describe_ack(incident['ack'], status['at'])}"
        if incident["ended"] is None:
            texts.append((text, SEVERITY_STYLES[incident["severity"]][2]))
        else:
            texts.append((f"{text}; ended, and resolves unless it recurs", ""))
    return texts


def alerts_page(alerts: Sequence[messages.Attention], now: str, terminal: Terminal) -> list[str]:
    """Render each alert as a heading with its age, its description, and the next step."""
    lines: list[str] = []
    for alert in alerts:
        mark, label, tone = SEVERITY_STYLES[alert["severity"]]
        severity_label = terminal.paint(f"{terminal.symbol(mark)} {label.upper()}", tone)
        heading = terminal.paint(alert_heading(alert), "bold")
        lines.append(f"{severity_label}  {heading}, {alert_age(alert, now)}")
        lines += paragraph(alert["sentence"], terminal, 4)
        if alert["next"]:
            lines += paragraph(alert["next"], terminal, 12, f"    {terminal.symbol('to'):<2}next: ")
    return lines


def alert_heading(alert: messages.Attention) -> str:
    return _heading(alert, shown_subject(alert))


def alert_age(alert: messages.Attention, now: str) -> str:
    """Return what follows an alert's heading: its age, and its kind."""
    age = age_of(alert["since"], now)
    # A name may have gone down long after the first of an outage's endpoints failed.
    is_outage = alert["kind"] == OUTAGE_KIND and alert["severity"] != "info"
    return (f"alert raised {age} ago" if is_outage else f"for {age}") + _kind_suffix(alert)


def alert_lines(
    alert: messages.Attention,
    subject: str,
    context: RenderContext,
    key_hint: tuple[str, str] | None = None,
    body: Sequence[Line] = (),
) -> list[Line]:
    """Render one alert for the console's details pane.

    `subject` is the alert's display name. `key_hint` is the key to press to act on the alert, with
    a description of what that key does. `body` is shown between the heading and the next step.
    """
    mark, label, tone = SEVERITY_STYLES[alert["severity"]]
    severity_span = (f"{context.symbol(mark)} {label}  ", tone)
    age_span = (f", for {context.age_of(alert['since'])}{_kind_suffix(alert)}", "dim")
    lines: list[Line] = [[severity_span, (_heading(alert, subject), "bold"), age_span], *body]
    if alert["next"]:
        lines.append([("next  ", "dim"), (sanitize(alert["next"]), "" if key_hint else "key")])
    if key_hint is not None:
        key, purpose = key_hint
        lines.append([("press ", "dim"), (key, "key"), (f" {purpose}", "")])
    return lines


def _heading(alert: messages.Attention, subject: str) -> str:
    title = alert_title(alert["kind"], alert["severity"])
    return sanitize(f"{title}: {subject}" if subject else title)


def _kind_suffix(alert: messages.Attention) -> str:
    """Return the kind in brackets, because ``dnslb explain`` and the manual list alerts by kind."""
    kind = alert["kind"]
    is_omitted = kind in (*_KINDS_NOT_SHOWN, *alert_title(kind, alert["severity"]).split())
    return "" if is_omitted else f" [{sanitize(kind)}]"
