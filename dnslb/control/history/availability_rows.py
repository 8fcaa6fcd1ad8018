"""Converts the history of a load balancer or an endpoint to its row in the control API. No I/O."""

from dnslb.api import messages
from dnslb.api.report import available_fraction
from dnslb.control.history.availability import HealthRecord, summarize_health
from dnslb.control.history.server_availability import server_availability
from dnslb.control.serializers import time_or_none
from dnslb.model.votes.availability import AvailabilityStats


def availability_row(
    record: HealthRecord, stats: AvailabilityStats, until_wall: float
) -> messages.Availability:
    """Return the row for a record, whose summary is ``stats``.

    Only a dual-stack name has figures for IPv4. Other rows get nulls, as CSV has fixed columns.
    """
    available = _rounded_ratio(stats)
    down_s = round(stats.down_s, 3)
    unknown_s = round(stats.unknown_s, 3)
    planned_s = round(stats.planned_s, 3)
    longest_outage_s = round(stats.longest_outage_s, 3)
    withdrawal_s = stats.median_withdrawal_s
    in_service = _without_maintenance(record, until_wall)
    ipv4 = _summarize_ipv4(record, until_wall)
    return {
        "lb": stats.lb,
        "endpoint": stats.endpoint.removesuffix(f"={stats.address}") or None,
        "address": stats.address or None,
        "available": available,
        "up_seconds": round(stats.up_s, 3),
        "down_seconds": down_s,
        "unknown_seconds": unknown_s,
        "outages": stats.outages,
        "longest_outage_seconds": longest_outage_s,
        "withdrawal_seconds": None if withdrawal_s is None else round(withdrawal_s, 3),
        "covers_since": time_or_none(stats.covers_since),
        "withdrawal_seconds_max": max((round(s, 3) for s in stats.withdrawals_s), default=None),
        "maintenance_seconds": in_service["maintenance_seconds"] if in_service else planned_s,
        "in_service_available": in_service["available"] if in_service else available,
        "in_service_down_seconds": in_service["down_seconds"] if in_service else down_s,
        "in_service_unknown_seconds": in_service["unknown_seconds"] if in_service else unknown_s,
        "in_service_outages": in_service["outages"] if in_service else stats.outages,
        "in_service_longest_outage_seconds": (
            in_service["longest_outage_seconds"] if in_service else longest_outage_s
        ),
        "ipv4_available": _rounded_ratio(ipv4) if ipv4 else None,
        "ipv4_down_seconds": round(ipv4.down_s, 3) if ipv4 else None,
        "ipv4_unknown_seconds": round(ipv4.unknown_s, 3) if ipv4 else None,
        "ipv4_outages": ipv4.outages if ipv4 else None,
        "ipv4_longest_outage_seconds": round(ipv4.longest_outage_s, 3) if ipv4 else None,
    }


def _rounded_ratio(stats: AvailabilityStats) -> float | None:
    return available_fraction(stats.up_s, stats.down_s)


def _without_maintenance(
    record: HealthRecord, until_wall: float
) -> messages.ServerAvailability | None:
    """Return the figures of a server with only this endpoint, or None if it was never drained."""
    servers = server_availability([record], until_wall) if record.drains else []
    return servers[0] if servers else None


def _summarize_ipv4(record: HealthRecord, until_wall: float) -> AvailabilityStats | None:
    if not record.ipv4_transitions:
        return None
    return summarize_health(record._replace(transitions=record.ipv4_transitions), until_wall)
