"""Explains why a name has its DNS records, now or at a past time (``dnslbctl why``). No I/O.

Explanations come from retained decisions and changes; past decisions are never recomputed. History
that is no longer retained is reported as unknown.
"""

import math
import re
from collections.abc import Iterator, Mapping

from dnslb.api import messages
from dnslb.api.alert_kinds import Kind
from dnslb.api.codec import Malformed, from_time, to_second_of_day, to_time
from dnslb.api.text import join_limited
from dnslb.control.failing_http_check_notes import failing_check_notes
from dnslb.control.serializers import (
    BuiltInAgent,
    VoteLookup,
    change_message,
    decision_message,
    declared_by_message,
    endpoint_message,
    is_listed_by_default,
    pause_message,
)
from dnslb.control.served_records import served_addresses
from dnslb.control.shallow_http_check_notes import shallow_check_notes
from dnslb.control.steered_names import names_using_pool
from dnslb.control.windows import maintenance_messages
from dnslb.errors import HistoryUnavailable
from dnslb.model.balancers.discovered_names import NameTable, describe_origin
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.balancers.source_scope import sources_for
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import plain_name, qualify_name
from dnslb.model.views.status import ChangeView, ControllerStatus, LoadBalancerView, ZoneView

_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_TIME_OF_DAY = re.compile(r"(\d\d:[\d:.]+)(?:Z|([+-])([01]\d|2[0-3])(?::?([0-5]\d))?)?", re.ASCII)
_SECONDS_BY_UNIT = {"s": 1, "m": 60, "h": 3600, "d": 86400}
LISTED_CHANGES_MAX = 20
_CLOCK_SKEW_S_MAX = 10.0
"""Tolerance for a client whose clock is ahead of the daemon's."""


def why_message(
    status: ControllerStatus,
    lb: LoadBalancerView,
    now: Now,
    built_in_agent: BuiltInAgent | None = None,
) -> messages.Why:
    """Explain the current state of a load balancer, including every agent's vote."""
    vote_lookup = VoteLookup(status, now, built_in_agent)
    lb_changes = [change for change in status.changes if change.key.name == lb.name]
    zone = status.zones.get(lb.zone or "")
    served_values = _served_values(lb, zone)
    listed_changes = [change_message(c) for c in lb_changes if is_listed_by_default(c, now)]
    message: messages.Why = {
        "name": lb.name,
        "published": None if lb.published is None else list(lb.published),
        "desired": list(lb.desired),
        "rule": lb.rule,
        "endpoints": [endpoint_message(lb.name, e, vote_lookup) for e in lb.endpoints],
        "term": None if status.lease is None else status.lease.term,
        "plan_id": _newest_plan_id(lb_changes),
        "sentence": lb.sentence,
        "at": to_time(now.wall),
        "zone": lb.zone,
        "state": lb.state,
        "frozen": lb.frozen,
        "gate": status.gate,
        "pauses": [pause_message(pause) for pause in status.pauses_covering(lb.zone, lb.name)],
        "changes": listed_changes[:LISTED_CHANGES_MAX],
        "history": [decision_message(decision) for decision in lb.history],
        "provider": "" if zone is None else zone.provider,
        "sources": list(lb.sources),
    }
    if steered := names_using_pool(status, lb.name):
        message["steered"] = steered
    if windows := maintenance_messages(status, lb.name):
        message["maintenance"] = windows
    if lb.declared_by:
        message["declared_by"] = declared_by_message(lb)
    if lb.published is not None and served_values != sorted(lb.published):
        message["answered"] = served_values
    if zone is not None and (blockers := _describe_blockers(lb, zone)):
        message["blockers"] = blockers
    notes = [
        *_declaration_notes(status, lb),
        *shallow_check_notes(status, lb),
        *_instability_notes(status, lb),
        *failing_check_notes(status, lb),
    ]
    if notes:
        message["notes"] = notes
    if message["provider"] and status.matching_names(lb.name, status.loadbalancers)[1:]:
        message["alone"] = qualify_name(lb.name, message["provider"])
    return message


def _instability_notes(status: ControllerStatus, lb: LoadBalancerView) -> Iterator[str]:
    """Yield the counts of the name's repeated outages, and of its unstable servers' failures."""
    for alert in (*status.attention, *status.unlisted_alerts):
        if alert.kind == Kind.UNSTABLE and lb.name in alert.facts.affected_names:
            yield alert.sentence


def _declaration_notes(status: ControllerStatus, lb: LoadBalancerView) -> Iterator[str]:
    """Yield the declarations of a name that are refused, or that dnslb cannot confirm."""
    yield from status.get_refusals(plain_name(lb.name))
    unreadable = sources_for(lb.namespace, status.unreadable_sources)
    if not set(lb.sources) & {s for table in status.name_tables for s in table.sources}:
        return
    unconfirmed = [describe_origin(*origin) for origin in lb.declared_by if origin[1] in unreadable]
    if unconfirmed:
        yield f"{join_limited(unconfirmed, 3)} may have been deleted: that source cannot be read"
    if unreadable and len(unconfirmed) == len(lb.declared_by):
        yield (
            f"no readable source declares {lb.name}; dnslb keeps it until it can read "
            f"{join_limited(unreadable, 3)}, or until you run dnslbctl release {lb.name}"
        )


def absence_reason(table: NameTable, status: ControllerStatus) -> str:
    """Explain why a name below a table's domain has no declaration, not even a refused one."""
    sources = f'source of [discover."{table.domain}"]'
    if status.lease is None and not status.dry_run:
        return f"no {sources} lists it, or it was refused; dnslbctl why on the leader tells which"
    if unreadable := [source for source in table.sources if source in status.unreadable_sources]:
        return f"no readable {sources} lists it, and {join_limited(unreadable, 3)} cannot be read"
    return (
        f"no {sources} lists it; check the object's host, and that the selector matches its labels"
    )


def _served_values(lb: LoadBalancerView, zone: ZoneView | None) -> list[str]:
    return sorted({a for rtype in MANAGED_RTYPES for a in served_addresses(lb, rtype, zone)})


def _describe_blockers(lb: LoadBalancerView, zone: ZoneView) -> list[str]:
    """Return each reason why the name cannot fail over, with its fix.

    While the whole zone fails, its error comes first. The other reasons date from the last
    successful read, and may be gone by now.
    """
    rrset_keys = (RRsetKey(lb.name, rtype) for rtype in MANAGED_RTYPES)
    blockers = dict.fromkeys(filter(None, map(zone.blockers.get, rrset_keys)))
    if not zone.error or zone.refused:
        return [str(blocker) for blocker in blockers]
    return [zone.error, *(f"earlier, {b}" for b in blockers if b.cause not in zone.error)]


def why_message_at(
    status: ControllerStatus,
    lb: LoadBalancerView,
    at_wall: float,
    now: Now,
    built_in_agent: BuiltInAgent | None = None,
) -> messages.Why:
    """Explain a load balancer's state at ``at_wall`` from the decisions that are still in memory.

    Raises `HistoryUnavailable` if none of them is old enough.
    """
    if at_wall >= now.wall:
        return why_message(status, lb, now, built_in_agent)
    past_decisions = [decision for decision in lb.history if decision.at_wall <= at_wall]
    if not past_decisions:
        coverage = "no decisions have been recorded for it yet"
        if lb.history:
            coverage = f"its history starts at {to_time(lb.history[0].at_wall)}"
        raise HistoryUnavailable(
            f"no decision is recorded for {lb.name} at or before {to_time(at_wall)}; {coverage}"
        )
    decision = past_decisions[-1]
    changes = [change for change in status.changes if change.key.name == lb.name]
    past_changes = [change for change in changes if (_write_time(change) or now.wall) <= at_wall]
    current_message = why_message(status, lb, now)
    current_message.pop("answered", None)
    current_message.pop("blockers", None)
    current_message.pop("maintenance", None)
    current_message.pop("notes", None)
    current_message.pop("steered", None)
    current_message.pop("declared_by", None)
    return {
        **current_message,
        "published": _addresses_published_at(lb, changes, at_wall),
        "desired": list(decision.desired),
        "rule": decision.rule,
        "endpoints": [],
        "term": None,
        "plan_id": _newest_plan_id(past_changes),
        "sentence": decision.sentence,
        "at": to_time(at_wall),
        "state": "unknown",
        "frozen": None,
        "gate": None,
        "pauses": [],
        "changes": [change_message(c) for c in past_changes][:LISTED_CHANGES_MAX],
        "history": [decision_message(past_decision) for past_decision in past_decisions[:-1]],
        "sources": [],
    }


def parse_past_time(text: str, now: Now) -> float:
    """Parse a past time and return it as a Unix timestamp.

    Accepts RFC 3339, a date (its start in UTC), the most recent occurrence of a time of day such as
    ``03:12`` (UTC) or ``03:12+01:00``, or an age such as ``15m``. Raises `Malformed` for anything
    else, and for a time in the future.
    """
    at_wall = _parse_time(text, now)
    if at_wall > now.wall + _CLOCK_SKEW_S_MAX:
        raise Malformed(f"{text[:40]} is in the future; the current time is {to_time(now.wall)}")
    return at_wall


def parse_period(
    parameters: Mapping[str, str], now: Now, default_s: float = 86400
) -> tuple[float, float]:
    """Return the parameters ``since`` and ``until``. The default period is ``default_s``."""
    until_wall = _parse_time(parameters["until"], now) if "until" in parameters else math.inf
    if "since" not in parameters:
        return min(until_wall, now.wall) - default_s, until_wall
    since_wall = parse_past_time(parameters["since"], now)
    if until_wall < since_wall:
        raise Malformed(f"until ({to_time(until_wall)}) is before since ({to_time(since_wall)})")
    return since_wall, until_wall


def _parse_time(text: str, now: Now) -> float:
    try:
        if text[-1:] in _SECONDS_BY_UNIT and text[:-1].isascii() and text[:-1].isdecimal():
            return now.wall - int(text[:-1][:9]) * _SECONDS_BY_UNIT[text[-1]]
        if match := _TIME_OF_DAY.fullmatch(text):
            clock, sign, hours, minutes = match.groups("0")
            offset_s = (int(hours) * 3600 + int(minutes) * 60) * (-1 if sign == "-" else 1)
            second = to_second_of_day(clock) - offset_s
            return (now.wall - second) // 86400 * 86400 + second
        return from_time(f"{text}T00:00:00Z" if _DATE.fullmatch(text) else text)
    except ValueError:
        examples = "2026-01-31T03:12:00Z, 03:12 (UTC), 03:12+01:00, 15m (ago)"
        raise Malformed(f"invalid time {text[:40]!r}; examples: {examples}") from None


def _write_time(change: ChangeView) -> float | None:
    return change.applied_wall or change.published_wall


def _newest_plan_id(changes: list[ChangeView]) -> str | None:
    """Return the id of the newest plan that this instance made.

    Return None if there is no plan, or if the newest change was made by another instance.
    """
    planned = [c for c in changes if c.plan_id is not None or c.is_from_other_instance]
    return max(planned, key=lambda change: change.created_wall).plan_id if planned else None


def _addresses_published_at(
    lb: LoadBalancerView, changes: list[ChangeView], at_wall: float
) -> list[str] | None:
    """Return the addresses that were in DNS at ``at_wall``, by undoing all later writes."""
    if lb.published is None:
        return None
    addresses = list(lb.published)
    later_writes = [change for change in changes if (_write_time(change) or 0.0) > at_wall]
    for change in sorted(later_writes, key=lambda change: _write_time(change) or 0.0, reverse=True):
        other_type_addresses = [a for a in addresses if rtype_of(a) != change.key.rtype]
        addresses = sorted([*other_type_addresses, *change.before])
    return addresses
