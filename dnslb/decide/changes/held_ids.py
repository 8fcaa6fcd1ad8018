"""Computes the ids of the held changes that include a TTL.

Approvals and rejections are stored by id, so an id must not depend on a default, which the next
release may change. Only a configured TTL is therefore part of it.

Releases up to 0.13.0 also hashed the TTL that they chose by themselves. A change with the same
name, kind and addresses keeps such an id for as long as an approval or rejection has it.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import product

from dnslb.decide.changes.record_diff import RRsetDifference
from dnslb.decide.changes.zone_plan import ZoneDraft
from dnslb.decide.guard.withdrawal_guard import held_change_id
from dnslb.model.dns.records import RRsetKey

_UNSET_TTL = 60
"""What an id hashes in place of a TTL that is not configured. It stays if the default changes."""


def ownership_id(kind: str, draft: ZoneDraft, diff: RRsetDifference) -> str:
    """Return the id of the held change for an unmanaged or externally changed RRset."""
    return _select_id(draft, _ownership_ids(kind, draft, diff))


def whole_name_id(draft: ZoneDraft, diffs: Sequence[RRsetDifference]) -> str:
    """Return the id of the held change for a discovered name whose records are all unmanaged."""
    key = RRsetKey(diffs[0].key.name, "")
    combinations = product(*(_ownership_ids("first-contact", draft, diff) for diff in diffs))
    ids = (held_change_id("first-contact", draft.zone.name, key, c, 0) for c in combinations)
    return _select_id(draft, ids)


def configuration_id(
    draft: ZoneDraft, diff_pairs: Sequence[tuple[RRsetDifference, RRsetDifference]]
) -> str:
    """Return the id of the change that `held_changes.held_for_configuration` builds."""
    allowed = {value for allowed_diff, _ in diff_pairs for value in allowed_diff.wanted}
    wanted = {value for _, full_diff in diff_pairs for value in full_diff.wanted}
    _, diff = diff_pairs[0]
    ttl_parts: list[list[str]] = [[]]
    if diff.balancer.lb.policy.keeps_ttl:
        ttl_parts += ([f"ttl {ttl}"] for ttl in _hashed_ttls(draft, diff))
    elif any(allowed_diff.ttl != full_diff.ttl for allowed_diff, full_diff in diff_pairs):
        ttl_parts = [[f"ttl {diff.ttl}"]]
    key = RRsetKey(diff.key.name, "")
    parts = _address_parts(allowed - wanted, wanted - allowed)
    ids = (held_change_id("configuration", draft.zone.name, key, parts + p, 0) for p in ttl_parts)
    return _select_id(draft, ids)


def _ownership_ids(kind: str, draft: ZoneDraft, diff: RRsetDifference) -> Iterator[str]:
    """Yield this release's id of a change, and then those that earlier ones may have given it."""
    parts = _address_parts(diff.before, diff.wanted)
    for ttl in _hashed_ttls(draft, diff):
        yield held_change_id(kind, draft.zone.name, diff.key, [*parts, f"ttl {ttl}"], 0)


def _address_parts(old_values: Iterable[str], new_values: Iterable[str]) -> list[str]:
    return [*(f"- {value}" for value in old_values), *(f"+ {value}" for value in new_values)]


def _hashed_ttls(draft: ZoneDraft, diff: RRsetDifference) -> list[int]:
    """Return the TTL that this release hashes, and then those that earlier ones may have chosen."""
    if not diff.balancer.lb.policy.keeps_ttl:
        return [diff.ttl]
    ttl_min = draft.inputs.settings.provider_of(draft.zone.name).capabilities.ttl_min
    existing_ttls = (rrset.ttl for rrset in (diff.owned, diff.rrset) if rrset)
    return [_UNSET_TTL, *sorted({*existing_ttls, ttl_min, draft.zone.records.ttl_min})]


def _select_id(draft: ZoneDraft, ids: Iterator[str]) -> str:
    """Return the first of ``ids`` that an operator has decided on, or else the first."""
    operator = draft.inputs.operator
    own_id = next(ids)
    if not (operator.rejections or operator.approvals):
        return own_id
    decided_ids = (i for i in (own_id, *ids) if i in operator.rejections or i in operator.approvals)
    return next(decided_ids, own_id)
