"""Recognizes that a provider has refused the default TTL, which is then never requested again.

A provider does not report why it refuses a write. The TTL counts as the cause only if the write
changed nothing else, and none of our records in the zone shows that the service accepts it. A
configured TTL is retried like any change, and raises ``zone-error``.
"""

from collections.abc import Iterator, Sequence

from dnslb.decide.state.write_ahead import WriteAheadState
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.dns.records import Failure, RRset, RRsetChange


def refused_default_ttls(
    zone: ZoneState, changes: Sequence[RRsetChange], failure: Failure, decisions: WriteAheadState
) -> Iterator[RRset]:
    """Yield the requested RRsets of a failed write that were refused for their default TTL."""
    settings = decisions.settings
    if not settings.provider_of(zone.name).capabilities.may_refuse_ttl:
        return
    if failure.kind != "refused" or not (failure.is_isolated or len(changes) == 1):
        return
    for change in changes:
        before, after = change.before, change.after
        if not (before and after and before.values == after.values and after.ttl < before.ttl):
            continue
        lb = settings.by_name.get(change.key.name)
        if lb is None or not lb.policy.keeps_ttl or zone.errors.quarantine.is_blocked([change]):
            continue
        if not _is_accepted(after.ttl, zone, decisions):
            yield after


def _is_accepted(ttl: int, zone: ZoneState, decisions: WriteAheadState) -> bool:
    """Return whether dnslb has written or adopted a record in ``zone`` with at most this TTL."""
    owned = decisions.owned.values()
    return any(rrset.zone == zone.name and rrset.values and rrset.ttl <= ttl for rrset in owned)
