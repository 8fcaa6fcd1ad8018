"""What DNS may contain, as far as this instance can tell during one scan.

If a write has not been confirmed, an address counts as published if that write may have added it,
or left it in DNS. An address also counts as published if dnslb has neither read nor stored its
RRset (`guard.md` 7.2).
"""

from collections.abc import Collection, Iterable, Mapping

from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.changes.record_diff import matches_our_write
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.writes.write_dispatch import PassContext
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.stored_failures import StoredFailure, failure_key


def zone_inputs(zone: ZoneState) -> tuple[object, ...] | None:
    """Return a value that changes with all that a `DnsView` reads of a zone.

    Return None while the outcome of a write is open.
    """
    if zone.writes.plans_in_flight or zone.writes.unanswered:
        return None
    verification = zone.verification
    return (
        zone.records.revision,
        zone.reads.is_read_under_lease,
        verification.is_fully_served,
        verification.report,
    )


class DnsView:
    """Answers from the zones if this instance was the last to lead, or else from the stored state.

    Doubt is resolved in favour of an alert: an address counts as published unless it is known not
    to be. The view caches what it computes per zone, so it must not outlive its scan.
    """

    def __init__(
        self,
        zones: ZoneRegistry,
        store: StoreClient,
        held_changes: Collection[HeldChange],
        context: PassContext,
        *,
        is_last_holder: bool,
    ) -> None:
        self._zones = zones
        self._store = store
        self._now = context.now
        self._keeps_edits = context.settings.drift != "restore"
        self._is_last_holder = is_last_holder
        rejections = (hold for hold in held_changes if hold.dropped_by is not None)
        self._rejections = {(hold.lb, address) for hold in rejections for address in hold.addresses}
        self.names_with_held_config = {h.lb for h in held_changes if h.kind == "configuration"}
        """The names for which this instance's configuration may be outdated."""
        self._unconfirmed_by_zone: dict[str, dict[str, set[str]]] = {}
        self._possibly_removed_by_zone: dict[str, dict[str, set[str]]] = {}
        self._served_by_zone: dict[str, dict[RRsetKey, tuple[str, ...]]] = {}

    # --------------------------------------------------------------------------------- the provider

    def published(self, lb: LoadBalancer, failed_addrs: Iterable[str]) -> Mapping[str, bool]:
        """Return the addresses that the provider may have; True marks the confirmed ones."""
        zone = self._zones.zone_of(lb.name)
        if zone is not None and self._has_own_read(zone, lb.name):
            # The stored state is not used, because it lists the writes that the provider refused.
            if zone.name not in self._unconfirmed_by_zone:
                self._unconfirmed_by_zone[zone.name] = zone.writes.unconfirmed_addresses()
            possible = self._unconfirmed_by_zone[zone.name].get(lb.name, set())
            confirmed = self._zones.published_addresses(lb.name) or ()
        else:
            possible = self._store.possible_addresses(lb.name)
            stored_rtypes = self._stored_rtypes(lb)
            possible.update(a for a in lb.addresses if rtype_of(a) not in stored_rtypes)
            possible.update(a for a in failed_addrs if self.pending_withdrawal(lb.name, a))
            confirmed = tuple(self._store.certain_addresses(lb.name))
        return dict.fromkeys(sorted(possible), False) | dict.fromkeys(confirmed, True)

    def _has_own_read(self, zone: ZoneState, name: str) -> bool:
        is_read = name in zone.records.names_read and zone.reads.is_read_under_lease
        return is_read and self._is_last_holder

    def _stored_rtypes(self, lb: LoadBalancer) -> set[str]:
        """Return the types of a name's RRsets that a leader has written, adopted or deleted.

        Ownership is per RRset, so a stored AAAA record says nothing about the A record.
        """
        decisions = self._store.decisions
        rtypes = set()
        for rtype in lb.rtypes:
            key = RRsetKey(lb.name, rtype)
            if key in decisions.owned:
                rtypes.add(rtype)
                withdrawals = decisions.metadata.withdrawn.get(key, ())
                rtypes.update(rtype_of(address) for address, _ in withdrawals)
        return rtypes

    def pending_withdrawal(self, name: str, address: str) -> StoredFailure | None:
        """Return the stored failure of an address that a leader has yet to withdraw."""
        row = self._store.timers.failures.get(failure_key(name, address))
        return None if row is None or row.is_withdrawn or row.is_expired(self._now) else row

    def possibly_removed(self, name: str) -> Collection[str]:
        """Return the addresses that a write without a response may have withdrawn."""
        zone = self._zones.zone_of(name)
        if zone is None:
            return ()
        if zone.name not in self._possibly_removed_by_zone:
            self._possibly_removed_by_zone[zone.name] = zone.possibly_removed_addresses()
        return self._possibly_removed_by_zone[zone.name].get(name, ())

    # ---------------------------------------------------------------------- what the operator keeps

    def is_kept_by_operator(self, lb: LoadBalancer, address: str) -> bool:
        """Return whether the operator has rejected a withdrawal, or edited the record by hand."""
        if (lb.name, address) in self._rejections:
            return True
        zone = self._zones.zone_of(lb.name)
        if not self._keeps_edits or zone is None or lb.name not in zone.records.names_read:
            return False
        key = RRsetKey(lb.name, rtype_of(address))
        owned_rrset = self._store.decisions.owned.get(key)
        if key.rtype not in lb.rtypes or owned_rrset is None:
            return False
        return not matches_our_write(zone.records.rrsets.get(key), owned_rrset)

    def is_plainly_ours(self, name: str, address: str) -> bool:
        """Return whether dnslb has written an address, and no edit or rejection can keep it."""
        rejected_names = {rejection.lb for rejection in self._store.operator.rejections.values()}
        may_be_kept = self._keeps_edits or not rejected_names.isdisjoint((name, ""))
        return not may_be_kept and address in self._store.possible_addresses(name)

    # ----------------------------------------------------------------------------- the name servers

    def is_verifying(self, name: str) -> bool:
        """Return whether this instance waits for the name servers of a name's zone."""
        zone = self._zones.zone_of(name)
        return self._is_last_holder and zone is not None and not zone.verification.is_fully_served

    def served_by_lagging_servers(self, lb: LoadBalancer) -> set[str]:
        """Return what the name servers return for a name, if one lags beyond `verify-timeout`."""
        zone = self._zones.zone_of(lb.name)
        if zone is None:
            return set()
        report = zone.verification.report
        if not any(lag.overdue and lag.serves_outdated_records for lag in report.lagging):
            return set()
        if zone.name not in self._served_by_zone:
            self._served_by_zone[zone.name] = dict(report.served_ips)
        served_by_key = self._served_by_zone[zone.name]
        return {a for rtype in lb.rtypes for a in served_by_key.get(RRsetKey(lb.name, rtype), ())}
