"""Builds the view of a zone, and words why it is not written or does not serve a name."""

from collections.abc import Mapping

from dnslb.api import legacy_text
from dnslb.decide.guard.startup_gate import GateState
from dnslb.decide.status.plan_text import describe_gate_wait
from dnslb.decide.zones.registry import UnservedReason
from dnslb.decide.zones.zone import ZoneState
from dnslb.decide.zones.zone_writes import WriteBlockReason
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ZoneView

_WRITE_BLOCK_TEXTS: Mapping[WriteBlockReason, str] = {
    "dry-run": legacy_text.DRY_RUN,
    "no-lease": "this instance does not hold the lease",
    "unclaimed": "this instance has not yet claimed the zone's ownership marker",
    "in-flight": "a write is in progress",
    "back-off": "waiting to retry",
    "interval": "waiting for the minimum interval between writes (zone-sync-interval-upload)",
    "rate-limit": "the record was changed outside dnslb; restoring it is delayed, because dnslb "
    "uses at most half of the provider's rate limit for non-urgent requests",
}
TRANSIENT_BLOCK_TEXTS = (_WRITE_BLOCK_TEXTS["in-flight"], _WRITE_BLOCK_TEXTS["interval"])
"""The values of `ZoneView.blocked` that mean the next write is only briefly delayed."""
RATE_LIMIT_BLOCK_TEXT = "waiting for the provider's API rate limit"
"""The value of `ZoneView.blocked` while dnslb queues the zone's updates for that limit."""
_UNSERVED_TEXTS = {
    "lookup": "the zone lookup failed: {}",
    "no-zone": "the provider has no zone for it",
    "deleted": "zone {} no longer exists at the provider",
    "moved": "the name has moved to zone {}, which could not be read yet",
    "hidden": "the name belongs to another zone, not to {}",
    "addresses": "the name has address records instead of a CNAME",
    "no-cname": "the name cannot hold a CNAME",
    "alias": "the name has a record that cannot coexist with address records",
    "cname": "the name is a CNAME to {}",
}


def describe_unserved(reason: UnservedReason) -> str:
    """Return the sentence of a load balancer whose records DNS does not serve."""
    return f"not updated, because {_UNSERVED_TEXTS[reason.cause].format(reason.detail)}"


def describe_write_block(block: WriteBlockReason | None, settings: Settings) -> str | None:
    """Return why a zone's planned changes are not being sent, or None if nothing blocks them."""
    if block == "startup":
        return describe_gate_wait(GateState.FIRST_ROUND, settings)
    return None if block is None else _WRITE_BLOCK_TEXTS[block]


def build_zone_view(zone: ZoneState, settings: Settings) -> ZoneView:
    failure_streak = zone.errors.current_failure
    provider = settings.provider_of(zone.name)
    block_text = describe_write_block(zone.writes.block, settings)
    if zone.are_updates_rate_limited and zone.writes.block not in ("dry-run", "no-lease"):
        block_text = RATE_LIMIT_BLOCK_TEXT
    return ZoneView(
        name=zone.name,
        last_read_wall=zone.reads.last_wall,
        is_stale=not zone.reads.is_current,
        dormant_names=frozenset(zone.errors.quarantine.dormant_names),
        last_success_wall=zone.writes.last_success_wall,
        is_in_flight=bool(zone.writes.plans_in_flight),
        failure_count=failure_streak.failures if failure_streak else 0,
        error=failure_streak.error if failure_streak else None,
        failed_wall=failure_streak.last_failure_wall if failure_streak else None,
        refused=zone.errors.refused_names,
        refused_ips_by_name=zone.errors.quarantine.refused_addresses,
        blocked=block_text,
        lagging=zone.verification.report.lagging,
        unqueried_servers=zone.verification.report.unasked,
        lame_servers=zone.verification.report.not_serving,
        unverified=provider.unverified or zone.verification.report.unverified,
        provider=provider.name,
        is_verified=provider.unverified is None and not provider.guesses,
        served_ips=dict(zone.verification.report.served_ips),
        is_confirmed=zone.verification.is_fully_served,
        propagating_names=zone.verification.propagating_names,
        confirmed_wall=zone.verification.confirmed_wall,
        vanished_until=zone.records.cached_until,
        replica_cache_s=zone.records.replica_cache_s,
        silent=zone.verification.report.silent,
        unconfirmed_names=frozenset(
            key.name for key in (*zone.writes.keys_in_flight(), *zone.writes.unanswered)
        ),
        proxied_lbs=zone.records.actively_proxied_names,
        blockers=zone.records.all_blockers(settings),
    )
