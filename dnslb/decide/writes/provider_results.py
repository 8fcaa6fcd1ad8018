"""Records the results of DNS provider calls: zone lookups, reads, writes and marker claims."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from dnslb.api.legacy_text import change_event
from dnslb.decide.event_log_buffer import EventLogBuffer
from dnslb.decide.events_and_actions import (
    MarkerClaimEnded,
    MarkerRead,
    WriteEnded,
    ZoneLookupEnded,
    ZoneRead,
)
from dnslb.decide.selection.balancer_set import BalancerSet
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.status import explanations
from dnslb.decide.status.change_history import change_id
from dnslb.decide.writes.ownership_after_migration import RelocatedOwnership
from dnslb.decide.writes.write_dispatch import WriteDispatcher
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Change, Failure
from dnslb.model.election.lease import FencingToken, Lease

_IDS_LOGGED_MAX = 20


class ProviderResults:
    """Applies each provider result to the zones, logs it, and queues the affected load balancers.

    ``stop_writing_if_fenced`` is called with each failed read, write or marker claim.
    """

    def __init__(
        self,
        zones: ZoneRegistry,
        store: StoreClient,
        writer: WriteDispatcher,
        relocation: RelocatedOwnership,
        balancers: BalancerSet,
        log: EventLogBuffer,
        stop_writing_if_fenced: Callable[[Failure, Now], None],
    ) -> None:
        self._zones = zones
        self._store = store
        self._writer = writer
        self._relocation = relocation
        self._balancers = balancers
        self._log = log
        self._stop_writing_if_fenced = stop_writing_if_fenced
        # The zones whose ownership markers were claimed in the current controller pass.
        self._claimed_zones: list[str] = []

    def on_zone_lookup_ended(self, event: ZoneLookupEnded, now: Now) -> None:
        name, result = event.name, self._zones.check_zone_provider(event.name, event.result)
        is_news = self._zones.record_lookup_result(name, result, now)
        if isinstance(result, Failure):
            self._log.count("read_failures")
            if is_news:
                self._log.log("zone-error", f"{name}: {result.sentence}", now)
        if (balancer := self._balancers.by_name.get(name)) is not None:
            is_confirmed = result == balancer.zone and result is not None and not balancer.unserved
            balancer.zone = self._zones.of_owner.get(name)
            if not is_confirmed:
                self._balancers.queue.add([name])
        if result is None and (zone := self._zones.of_owner.get(name)) is not None:
            self._balancers.evaluate_soon(self._zones.names_in(zone))

    def on_marker_claim_ended(self, event: MarkerClaimEnded, now: Now) -> None:
        self._zones.news.add(event.zone)
        zone, failure = self._zones.by_name.get(event.zone), event.failure
        if zone is None or zone.taking != event.token:
            return
        zone.record_marker_claim(event.token, failure, now)
        self._zones.record_provider_result(zone.name, failure, zone.fence_trouble)
        if failure is None:
            self._relocation.record_listed_names(zone, event.names)
            self._claimed_zones.append(zone.name)
        elif failure.kind != "gated":
            self._zones.recheck_zone_after_refusal(zone.name, failure)
            self._log.count("fence_failures")
            text = f"zone {zone.name}: {failure.sentence}"
            self._log.log_failure("zone-error", text, failure, now)
            self._stop_writing_if_fenced(failure, now)

    def log_claimed_markers(self, lease: Lease | None, now: Now) -> None:
        """Log one entry for all zones whose ownership markers were claimed in this pass."""
        zones, self._claimed_zones = self._claimed_zones, []
        if zones and lease is not None:
            epoch, term = lease.token.epoch, lease.token.term
            what = (
                f"zone {zones[0]}"
                if len(zones) == 1
                else f"zones {explanations.join_limited(zones)}"
            )
            token = f"epoch {epoch}" if lease.is_singleton else f"epoch {epoch}, term {term}"
            self._log.log("fence", f"{what}: claimed the ownership marker ({token})", now)

    def on_marker_read(self, event: MarkerRead, now: Now) -> None:
        self._zones.news.add(event.zone)
        if event.failure is None:
            self._compare_marker(event.zone, event.token)
        self._balancers.evaluate_soon(self._relocation.record_marker(event, now))

    def _compare_marker(self, name: str, token: FencingToken | None) -> None:
        """If ``token``, read from the zone's ownership marker, is not ours, schedule a new claim of
        the marker.

        That claim then determines which instance owns the zone (`safety.md` 2.2).
        """
        zone = self._zones.by_name.get(name)
        if zone is not None and zone.fence not in (None, token):
            zone.fence = None

    def on_zone_read(self, event: ZoneRead, now: Now) -> None:
        result = event.outcome.result
        self._zones.news.add(event.outcome.zone)
        zone = self._zones.by_name.get(event.outcome.zone)
        if zone is None:
            return
        if isinstance(result, Failure):
            zone.record_read_failure(result, now)
            self._zones.record_provider_result(zone.name, result, zone.read_trouble)
            self._zones.recheck_zone_after_refusal(zone.name, result)
            self._log.count("read_failures")
            text = f"failed to read zone {zone.name}: {result.sentence}"
            self._log.log_failure("zone-error", text, result, now)
            self._stop_writing_if_fenced(result, now)
            return
        self._zones.record_provider_result(zone.name, None, None)
        self._zones.pacing.record_read(zone.name, result.calls, now.mono)
        names: Iterable[str] = self._zones.names_in(zone.name)
        if zone.is_confirmed_by(result):
            names = [
                n
                for n in names
                if n in self._balancers.by_name and not self._balancers.by_name[n].is_idle
            ]
        if zone.record_reading(result, now):
            if result.shows_marker:
                self._compare_marker(zone.name, result.marker)
            self._relocation.record_reading(zone, now)
            self._store.decisions.remember(zone.rrsets.values(), zone.proxied, result.attributes)
            for change, plan_id, _ in self._writer.confirm_unanswered_writes(zone, now):
                text = change_event(change.key, change.reason)
                self._log.log("applied", text, now, plan=plan_id, id=change_id(zone.name, change))
        self._balancers.evaluate_soon(names)

    def _describe_applied(self, zone: str, change: Change, healthy: int | None) -> str:
        """Describe a written change; ``healthy`` addresses of its name were healthy at sending."""
        if change.renews and change.cause == "configuration":
            return f"zone {zone}: {explanations.TEST_WRITE_DONE}"
        if change.renews and change.cause == "drift":
            return f"zone {zone}: {change.reason}"
        reason, balancer = change.reason, self._balancers.by_name.get(change.key.name)
        if balancer is not None and healthy is not None:
            total = len(balancer.dampers)
            before, after = (len(one.values) if one else 0 for one in (change.before, change.after))
            reason = explanations.with_current_health(
                reason, healthy, balancer.healthy_count, total, after - before
            )
        return change_event(change.key, reason)

    def on_write_ended(self, event: WriteEnded, now: Now) -> None:
        plan, result = event.outcome.plan, event.outcome.result
        self._zones.news.add(plan.zone)
        healthy = self._writer.healthy_when_sent.pop(plan.id, {})
        names = {change.key.name for change in plan.changes}
        if not isinstance(result, Failure):
            # Queue the written names for evaluation before recording their new addresses.
            # Otherwise, a name that was just published for the first time would be queued as urgent
            # without need.
            self._balancers.evaluate_soon(names)
        approved = self._writer.approvals_of(plan)
        self._writer.record_outcome(event.outcome, now)
        if isinstance(result, Failure):
            if result.kind == "gated":
                return
            self._log.count("write_failures", plan.zone)
            text = f"failed to update zone {plan.zone}: {result.sentence}"
            failed = ",".join(
                change_id(plan.zone, change) for change in plan.changes[:_IDS_LOGGED_MAX]
            )
            self._log.log_failure("write-failed", text, result, now, plan=plan.id, id=failed)
            if result.kind == "refused" and len(names) == 1:
                self._zones.repeat_lookups(names)
            self._stop_writing_if_fenced(result, now)
            return
        self._log.count("writes", plan.zone)
        for change in plan.changes:
            text = self._describe_applied(plan.zone, change, healthy.get(change.key.name))
            ids = {"id": change_id(plan.zone, change)}
            if change.key in approved:
                ids["held"] = approved[change.key]
            self._log.log("applied", text, now, plan=plan.id, **ids)
        if result.proxied and (zone := self._zones.by_name.get(plan.zone)) is not None:
            self._writer.confirm_proxied(zone, {c.key: plan.id for c in plan.changes}, now)
        for notice in result.notices:
            self._log.count("write_notices", plan.zone)
            self._log.log("notice", f"zone {plan.zone}: {notice}", now, plan=plan.id)
