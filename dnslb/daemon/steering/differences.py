"""Describes how the split of a steered name's clients differs from the configured one. No I/O."""

from typing import NamedTuple

from dnslb.daemon.steering.comparison import Comparison
from dnslb.daemon.steering.name_history import NameHistory
from dnslb.model.steering import FAMILY_BY_RTYPE, SteeredName
from dnslb.model.views.steered_pools import PoolLookup

NOT_APPLIED_WARNING_S = 300.0


class Difference(NamedTuple):
    """The reason why a name whose answers may be right is not verified."""

    cause: str
    next_step: str = ""
    is_warning: bool = False

    @property
    def sentence(self) -> str:
        return f"{self.cause}; {self.next_step}" if self.next_step else self.cause


def find_difference(
    comparison: Comparison,
    history: NameHistory,
    lookup: PoolLookup,
    mono: float,
    *,
    has_incident: bool,
) -> Difference | None:
    """Return what the status must add to the result of the queries, if anything.

    An open incident continues as a warning at once, so that a restart does not resolve it.
    """
    name = comparison.steered.name
    if comparison.is_applied is False:
        reason = "the provider has no record for it"
        if comparison.has_had_records:
            reason = "the provider's records differ from it"
        return Difference(
            f"the [steer] table is not applied: {reason}",
            f"run dnslb steer apply {name} --config FILE, or dnslbctl reload if you have applied "
            "a newer file",
            is_warning=has_incident
            or mono - comparison.differs_since_mono >= NOT_APPLIED_WARNING_S,
        )
    if comparison.is_applied is None:
        if not history.is_answering:
            return None  # The result of the queries says more.
        cause = "its record has not been compared with the configuration yet"
        return Difference(f"{cause}: {comparison.error}" if comparison.error else cause)
    # A CNAME keeps a client in its pool, whichever families that pool has.
    if comparison.returns_addresses:
        return _find_moved_share(comparison.steered, lookup)
    return None


def _find_moved_share(steered: SteeredName, lookup: PoolLookup) -> Difference | None:
    """Find a pool whose clients get another pool's addresses, because it lacks their family."""
    rtypes_by_pool = {pool.name: lookup.published_rtypes(pool.name) for pool in steered.used_pools}
    for rtype, family in FAMILY_BY_RTYPE.items():
        # A pool without any record has an alert of its own.
        lacking = [p for p, rtypes in rtypes_by_pool.items() if rtypes and rtype not in rtypes]
        if lacking and any(rtype in rtypes for rtypes in rtypes_by_pool.values()):
            return Difference(
                f"the pool {lacking[0]} publishes no {family} address, so its share of the "
                f"{family} clients goes to the other pools",
                f"see dnslbctl why {lacking[0]}, and give all pools and their standbys the same "
                "address families",
                is_warning=True,
            )
    return None
