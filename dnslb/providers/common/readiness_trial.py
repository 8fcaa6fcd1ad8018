"""Helps providers check in advance that a failover would work, without writing anything.

A provider passes simulated address withdrawals ("trial withdrawals") through the code that prepares
its real writes, and returns what that code refuses as `ZoneReading.blockers`. No I/O.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.readiness import Blocker, blocker_of
from dnslb.model.dns.records import RRset, RRsetChange, RRsetKey

ADDRESS_TYPES = ("A", "AAAA")
_PLACEHOLDER_VALUES = {
    "A": ("192.0.2.254", "192.0.2.253"),
    "AAAA": ("2001:db8::fffe", "2001:db8::fffd"),
    "CNAME": ("a.dnslb.example.", "b.dnslb.example."),
}
"""The new values in a simulated failover; reserved for documentation (RFC 5737, 3849 and 2606)."""
_CHANGE_REASON = "readiness check"


def trial_withdrawal(rrset: RRset) -> RRsetChange:
    """Return a change that withdraws the RRset's first address, for a dry run.

    If the RRset has only one address or CNAME target, the change replaces that value instead.
    """
    fillers = (value for value in _PLACEHOLDER_VALUES[rrset.key.rtype] if value not in rrset.values)
    values = rrset.values[1:] or (next(fillers),)
    return RRsetChange(rrset.key, rrset, replace(rrset, values=values), _CHANGE_REASON, "health")


def find_blockers(
    changes: Iterable[RRsetChange], plan_change: Callable[[RRsetChange], object]
) -> dict[RRsetKey, Blocker]:
    """Pass each change to ``plan_change`` separately, and return a blocker for each refusal."""
    blockers_by_key = {}
    for change in changes:
        try:
            plan_change(change)
        except ProviderRefusal as refusal:
            blockers_by_key[change.key] = blocker_of(refusal)
    return blockers_by_key


def block_names(names: Iterable[str], blocker: Blocker) -> dict[RRsetKey, Blocker]:
    """Return ``blocker`` for the A and AAAA RRsets of each name, whether they exist or not."""
    return {RRsetKey(name, rtype): blocker for name in names for rtype in ADDRESS_TYPES}
