"""Finds the warnings whose failed servers have recovered, while others have failed. No I/O.

An alert such as `degraded` is about a name, so it keeps firing if one server recovers and another
fails. The open warning describes the first server, and must not stand for the second. The alert is
therefore treated as a new one: it joins an incident about its present servers, or opens one after
the hold-down. Until then, it stays in the old incident, because the first server may fail again.

An incident stores the addresses that its alerts had when they joined it. This rule does not apply
if they are too many to store, or if an earlier release opened it.
"""

from collections.abc import Callable, Iterable, Mapping

from msgspec import UNSET, UnsetType

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.group import AlertGroup
from dnslb.incidents.problems import Problem
from dnslb.incidents.recovery import RecoveryTimers
from dnslb.model.current_time import Now

FAILED_SERVER_WARNINGS = (Kind.DEGRADED, Kind.FAMILY_DOWN, Kind.POSSIBLY_DOWN)
_STORED_ADDRESSES_MAX = 100


def warned_addresses(
    problems: Iterable[Problem], known: Iterable[str] = ()
) -> tuple[str, ...] | UnsetType:
    """Return `Incident.addresses` for an incident with the ``known`` ones, and ``problems``."""
    addresses = set(known).union(*map(_failed_addresses, problems))
    return tuple(sorted(addresses)) if 0 < len(addresses) <= _STORED_ADDRESSES_MAX else UNSET


def add_addresses(group: AlertGroup, problem: Problem) -> None:
    """Let a warning also stand for the failed addresses of a problem that joins it."""
    known = group.incident.addresses
    if known is not UNSET and _failed_addresses(problem).difference(known):
        group.update(addresses=warned_addresses([problem], known))


def follow_addresses(
    group: AlertGroup,
    problems: Mapping[AlertKey, Problem],
    timers: RecoveryTimers,
    is_unknown: Callable[[AlertKey, frozenset[str]], object],
    now: Now,
) -> None:
    """Update `AlertGroup.replaced_keys`. An address of unknown health has not recovered."""
    if group.incident.addresses is UNSET:
        group.replaced_keys = frozenset()
        return
    warned = frozenset(group.incident.addresses)
    replaced_keys = set()
    for key in group.members:
        if (problem := problems.get(key)) is None or problem.root != key:
            continue
        addresses = _failed_addresses(problem)
        if addresses and addresses.isdisjoint(warned) and not is_unknown(key, warned):
            replaced_keys.add(key)
    group.replaced_keys = replaced_keys
    if not all(key in replaced_keys or timers[key].is_gone for key in group.members):
        group.last_true_wall = now.wall


def _failed_addresses(problem: Problem) -> frozenset[str]:
    """Return the addresses of a warning about failed servers, and none for any other problem."""
    is_about_servers = problem.severity == "warning" and problem.root.kind in FAILED_SERVER_WARNINGS
    return problem.addresses if is_about_servers else frozenset()
