"""The content of the header, the tab bar and the banner. No I/O.

The status label is the `headline` that `dnslbctl status` shows, unless the console has lost its
connection.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from dnslb.api.alert_kinds import Kind, awaits_upgrade
from dnslb.api.codec import from_time, to_time
from dnslb.api.text import and_more
from dnslbctl.console.rows import RowFormatter
from dnslbctl.render.alerts import held_and_rejected_counts, root_cause_alerts
from dnslbctl.render.headline import DRY_RUN_LABEL, headline, is_health_unknown
from dnslbctl.render.overview import client_impact_banner
from dnslbctl.state.quorum import is_reachability_unknown, is_unreachable
from dnslbctl.text.output import Span, display_width, format_expiry, sanitize, short_duration
from dnslbctl.text.record_age import records_as_of

_RECONNECTING_HINT = "Reconnecting; press x to troubleshoot."


@dataclass(frozen=True, slots=True)
class Disconnection:
    """The reason why the console is disconnected, and the age of its data."""

    reason: str
    data_age_s: float | None
    """Seconds since the last update, or None if the console has never been connected."""


def status_label(formatter: RowFormatter, disconnection: Disconnection | None) -> Span:
    """Return the overall status label, such as HEALTHY or STALE, and its tone."""
    if disconnection is not None:
        return ("STALE" if formatter.model.has_data else "CONNECTING"), "bad"
    label, tone, _ = headline(formatter.model.status, formatter.model.members)
    return label, "bad" if label == DRY_RUN_LABEL else tone


def header_fields(formatter: RowFormatter, width: int) -> list[Span]:
    """Return the header fields after the status label: leader, voters, warnings and version.

    The least important fields are dropped until the rest fit into `width`.
    """
    if not formatter.model.has_data:
        return []
    status = formatter.model.status
    leader = status["leader"]
    ranked_fields: list[tuple[int, list[Span]]] = []
    if status["election"] == "singleton":
        ranked_fields.append((4, [("singleton", "dim")]))
    elif leader is None:
        ranked_fields.append((0, [("no leader", "bad")]))
    else:
        ranked_fields.append((0, [("leader ", "dim"), (sanitize(leader["id"]), "bold")]))
        if leader["id"] == status["instance_id"]:
            ranked_fields.append((1, [(" (here)", "dim")]))
    if status["election"] == "raft" and formatter.model.voters():
        ranked_fields += _voter_fields(formatter)
    if status["term"] is not None and status["election"] != "singleton":
        ranked_fields.append((3, [("term ", "dim"), (str(status["term"]), "")]))
    if status["dry_run"]:
        ranked_fields.append((0, [("DRY RUN", "held")]))
    if status["provider"] is None:
        ranked_fields.append((2, [("no provider", "warn")]))
    else:
        if not status["fenced"]:
            ranked_fields.append((1, [("unfenced", "warn")]))
        ranked_fields.append((5, [(f"provider {sanitize(status['provider'])}", "dim")]))
    ranked_fields.append((5, [(f"version {sanitize(status['version'])}", "dim")]))
    ranked_fields.append((6, [(f"uptime {short_duration(_uptime_s(formatter))}", "dim")]))
    while ranked_fields and _total_width(ranked_fields) > width:
        ranked_fields.remove(max(ranked_fields, key=lambda field: field[0]))
    spans: list[Span] = []
    for _, field_spans in ranked_fields:
        spans += [*([] if _is_continuation(field_spans) else [("  ", "")]), *field_spans]
    return spans


def _uptime_s(formatter: RowFormatter) -> float:
    """Return the daemon's uptime, extrapolated because no update is sent just for passing time."""
    status = formatter.model.status
    return float(status["uptime_seconds"] + max(formatter.now_s - from_time(status["at"]), 0.0))


def _is_continuation(field_spans: Sequence[Span]) -> bool:
    """Return whether a header field continues the previous one, and so needs no separator."""
    return field_spans[0][0].startswith((",", " ("))


def _total_width(ranked_fields: Sequence[tuple[int, list[Span]]]) -> int:
    return sum(
        2 * (not _is_continuation(spans)) + sum(display_width(text) for text, _ in spans)
        for _, spans in ranked_fields
    )


def _voter_fields(formatter: RowFormatter) -> list[tuple[int, list[Span]]]:
    voters = formatter.model.voters()
    down_count = sum(map(is_unreachable, voters))
    unknown_count = sum(map(is_reachability_unknown, voters))
    tolerance = formatter.model.failure_tolerance(len(voters) - down_count - unknown_count)
    tone = "bad" if tolerance + unknown_count < 0 else "warn" if tolerance <= 0 else ""
    reachable_text = f"{len(voters) - down_count - unknown_count}/{len(voters)}"
    suffix = f", failure tolerance {tolerance}"
    if tolerance < 0:
        suffix = ", no quorum" if tolerance + unknown_count < 0 else ", quorum unconfirmed"
    count_tone = tone or ("warn" if down_count or unknown_count else "")
    return [
        (0 if count_tone else 1, [("voters ", "dim"), (reachable_text, count_tone)]),
        (4, [(suffix, tone or "dim")]),
    ]


def installation_name(formatter: RowFormatter) -> str:
    """Return the installation's name for the header: the owner id, or else the instance id."""
    if not formatter.model.has_data:
        return ""
    status = formatter.model.status
    return sanitize(status["owner_id"] or status["instance_id"])


def clock(formatter: RowFormatter) -> str:
    return f"{to_time(formatter.now_s)[11:19]}Z" if formatter.model.has_data else ""


def tab_counts(formatter: RowFormatter) -> dict[str, tuple[str, Span]]:
    """Return, for each tab, its row count and a short problem indicator."""
    if not formatter.model.has_data:
        return {}
    model = formatter.model
    status = formatter.model.status
    urgent_count = sum(alert["severity"] != "info" for alert in root_cause_alerts(status))
    worst_tone = "bad" if any(r["severity"] == "critical" for r in status["attention"]) else "warn"
    endpoint_counts = status["endpoints"]
    up_count = endpoint_counts["living"]
    total = endpoint_counts["total"]
    if formatter.view == "names":
        up_count = status["loadbalancers"]["healthy"]
        total = status["loadbalancers"]["total"]
    elif formatter.view == "servers" and model.servers.server_by_address:
        up_count = sum(server["state"] == "up" for server in model.servers.all())
        total = len(model.servers)
    up_text = "unknown" if is_health_unknown(status) else f"{up_count:,}/{total:,}"
    down_count = sum(map(is_unreachable, model.members))
    n_held, n_rejected = held_and_rejected_counts(status)
    n_fails = sum(change["state"] == "failed" for change in model.changes)
    badges = ((n_held, "held", "held"), (n_fails, "failed", "bad"), (n_rejected, "rejected", "dim"))
    changes_badge = next(((f"{n} {state}", tone) for n, state, tone in badges if n), ("", "bad"))
    return {
        "now": ("", (str(urgent_count) if urgent_count else "", worst_tone)),
        "endpoints": (f"{total:,}", (up_text if up_count < total else "", "warn")),
        "members": (str(len(model.members)), (f"{down_count} down" if down_count else "", "bad")),
        "changes": (str(status["pending_changes"] or ""), changes_badge),
        "events": ("", ("", "")),
    }


def build_banner(fmt: RowFormatter, disconnection: Disconnection | None) -> Span | None:
    """Return the banner for conditions that must not be missed, with client impact first."""
    condition_banner = _condition_banner(fmt, disconnection)
    if disconnection is not None or not (impact := client_impact_banner(fmt.model, fmt)):
        return condition_banner
    return f"{impact} {condition_banner[0]}" if condition_banner else impact, "bad"


def _condition_banner(formatter: RowFormatter, disconnection: Disconnection | None) -> Span | None:
    if disconnection is not None:
        reason = sanitize(disconnection.reason)
        reason += "" if reason.endswith(("?", ".")) else "."
        if disconnection.data_age_s is None:
            return f"NO CONNECTION: {reason} {_RECONNECTING_HINT}", "bad"
        age = short_duration(disconnection.data_age_s)
        text = f"NO CONNECTION: {reason} Showing data from {age} ago;"
        return f"{text} commands are disabled. {_RECONNECTING_HINT}", "bad"
    status = formatter.model.status
    if status["role"] == "removed":
        return "REMOVED: this instance was removed from its cluster and receives no updates.", "bad"
    if status["role"] == "dry-run":
        return "DRY RUN: this instance does not join its cluster or write to DNS.", "warn"
    if status["dry_run"]:
        return "DRY RUN: this instance does not write to DNS.", "warn"
    if status["role"] == "waiting":
        alert = next((a for a in status["attention"] if a["kind"] == Kind.RAFT_WAITING), None)
        next_step = f" {alert['next'][:1].upper()}{alert['next'][1:]}" if alert is not None else ""
        instance_id = sanitize(status["instance_id"])
        return f"{instance_id} is waiting to be added to a cluster.{sanitize(next_step)}", "warn"
    if status["leader"] is None:
        text = "NO LEADER: DNS is not being updated, and commands are refused."
        if any(awaits_upgrade(a["kind"], a["severity"]) for a in status["attention"]):
            text = "NO LEADER: most voters run another release, so use one of them."
        return f"{text} Showing records {records_as_of(status)}.", "bad"
    if status["pauses"]:
        pause = status["pauses"][0]
        scope = sanitize(pause["scope"]) or "ALL DNS UPDATES"
        expiry = format_expiry(pause["expires_at"], formatter.model.timestamp)
        overflow_note = and_more(len(status["pauses"]) - 1, " (", ")")
        reason = sanitize(pause["reason"])
        text = f"PAUSED: {scope} by {sanitize(pause['by'])}, {expiry}: {reason}{overflow_note}."
        return f"{text} Failed endpoints stay in DNS. Press p to resume.", "held"
    if status["gate"] and status["role"] == "leader":
        return f"DNS updates have not started: {sanitize(status['gate'])}", "warn"
    return None
