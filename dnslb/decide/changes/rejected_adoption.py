"""Keeps adoption from applying a change that an operator has rejected (`guard.md` 3.3).

An unmanaged RRset that is not adopted has its change held again, with the same id. `adopt-existing`
lifts that hold, whether or not the change was rejected.
"""

from dnslb.decide.changes.held_ids import ownership_id
from dnslb.decide.changes.record_diff import diff_load_balancer
from dnslb.decide.changes.zone_plan import ZoneDraft
from dnslb.decide.selection.balancer import Balancer
from dnslb.model.dns.records import RRsetKey


def is_adoption_rejected(draft: ZoneDraft, balancer: Balancer, key: RRsetKey) -> bool:
    """Return whether adopting an unmanaged RRset could apply a rejected change, now or later."""
    zone = draft.zone
    inputs = draft.inputs
    rejections = inputs.operator.rejections
    # A migrated rejection may have only the id of its change.
    rejection_keys = {(rejection.lb, rejection.kind) for rejection in rejections.values()}
    is_named = (key.name, "first-contact") in rejection_keys
    if not (is_named or ("", "") in rejection_keys):
        return False
    if balancer.unknown:
        return True  # The change is not known until every address has a health state.
    capabilities = inputs.settings.provider_of(zone.name).capabilities
    diffs, _ = diff_load_balancer(balancer, zone, inputs.decisions.owned, capabilities)
    # A failover would also write the TTL, whose change may have been rejected on its own.
    changes = (diff for d in diffs if d.key == key for diff in (d, d._replace(wanted=d.before)))
    return any(
        is_named or ownership_id("first-contact", draft, diff) in rejections for diff in changes
    )
