"""Words a message about failovers and recoveries by server, for a reader with a phone."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from dnslb.api.text import is_or_are, join_limited, plural
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.dns.records import RRsetKey
from dnslb.model.sanitize_text import truncate
from dnslb.model.views.status import ChangeView, Status

_CAUSE_LENGTH_MAX = 60
_FAMILY_BY_RTYPE = {"A": "IPv4", "AAAA": "IPv6"}


class Move(NamedTuple):
    """A failed address that has left an RRset, or a recovered one that has returned to it."""

    address: str
    change: ChangeView
    is_withdrawal: bool
    cause: Reason | None = None
    """Why it failed. A return has this only if no message has reported the withdrawal."""


def server_lines(moves: Sequence[Move], status: Status) -> list[str]:
    """Return a line for the withdrawals and one for the returns, if there are any."""
    lines = []
    if withdrawals := [move for move in moves if move.is_withdrawal]:
        lines.append(
            f"failover: {_list(_addresses(withdrawals))} failed{_describe_cause(withdrawals)}, "
            f"{_describe_outcome(withdrawals, status)}; "
            f"{_describe_remainder(withdrawals, status)}"
        )
    if returns := [move for move in moves if not move.is_withdrawal]:
        addresses = _addresses(returns)
        names = _describe_names(returns)
        line = f"recovery: {_list(addresses)} {is_or_are(addresses)} back in {names}"
        if cause := _describe_cause(returns):
            line += f" after a failure{cause}"
        lines.append(line)
    return lines


def name_lines(moves: Sequence[Move]) -> list[str]:
    """Return the lines that list the names, and the standbys that have taken over."""
    lines = []
    if len(names := _names(moves)) > 1:
        lines.append(f"names: {join_limited(names, 5)}")
    changes = [move.change for move in moves if move.is_withdrawal]
    added = {address for one in changes for address in set(one.after).difference(one.before)}
    if standbys := sorted(added.difference(_addresses(moves))):
        lines.append(f"added instead: {join_limited(standbys, 3)}")
    return lines


def _addresses(moves: Sequence[Move]) -> list[str]:
    return sorted({move.address for move in moves}, key=lambda one: (rtype_of(one), one))


def _list(addresses: Sequence[str]) -> str:
    return join_limited(addresses, 2)


def _names(moves: Sequence[Move]) -> list[str]:
    return sorted({move.change.key.name for move in moves})


def _describe_names(moves: Sequence[Move]) -> str:
    names = _names(moves)
    return names[0] if len(names) == 1 else plural(len(names), "name", grouped=True)


def _describe_outcome(withdrawals: Sequence[Move], status: Status) -> str:
    """Say where the addresses are now, because a name that has gone down may take them back."""
    withdrawn = []
    kept = []
    for move in withdrawals:
        view = status.loadbalancers[move.change.key.name]
        if view.state == "down" and move.address in (view.published or ()):
            kept.append(move)
        else:
            withdrawn.append(move)
    clauses = []
    if withdrawn:
        clauses.append(f"withdrawn from {_describe_names(withdrawn)}")
    if kept:
        clauses.append(f"kept in {_describe_names(kept)} as a last resort")
    return ", ".join(clauses)


def _describe_cause(moves: Sequence[Move]) -> str:
    """Return the most common cause in parentheses, or "" if no agent gave one."""
    counts = Counter(_brief_cause(move.cause) for move in moves if move.cause is not None)
    if not counts:
        return ""
    ((cause, _),) = counts.most_common(1)
    return f" ({cause})" if len(counts) == 1 else f" ({cause}, among other errors)"


def _brief_cause(cause: Reason) -> str:
    if cause.kind == "status":  # The details are a diagnosis, which differs by name.
        cause = Reason(cause.kind, status=cause.status)
    return truncate(str(cause), _CAUSE_LENGTH_MAX)


def _describe_remainder(withdrawals: Sequence[Move], status: Status) -> str:
    """Say what the worst of the RRsets has now. An IPv6 address is no use to an IPv4 client."""
    counts: dict[RRsetKey, int] = {}
    has_failed_address = False
    is_dual_stack = False
    for move in withdrawals:
        change = move.change
        view = status.loadbalancers[change.key.name]
        published = change.after if view.published is None else view.published
        same_type = {address for address in published if rtype_of(address) == change.key.rtype}
        counts[change.key] = len(same_type.difference(view.down_since))
        has_failed_address |= counts[change.key] < len(same_type)
        is_dual_stack |= len(same_type) < len(published)
    fewest = min(counts.values())
    worst_keys = [key for key, count in counts.items() if count == fewest]
    families = []
    if is_dual_stack:
        rtypes = {key.rtype for key in (counts if fewest else worst_keys)}
        families = [f"{name} " for rtype, name in _FAMILY_BY_RTYPE.items() if rtype in rtypes]
    if not fewest:
        text = f"no healthy {'or '.join(families)}address remains"
        name_count = len({key.name for key in worst_keys})
        return text if name_count == len(_names(withdrawals)) else f"{text} in {name_count} of them"
    text = _describe_remaining_count(fewest, families)
    is_exact = len(worst_keys) == len(counts) and not has_failed_address
    return text if is_exact else f"at least {text}"


def _describe_remaining_count(count: int, families: Sequence[str]) -> str:
    """Return a clause such as "2 IPv4 and 2 IPv6 addresses remain"."""
    text = "and ".join(f"{count} {family}" for family in families or [""])
    text += "address" if count == 1 else "addresses"
    text += " remains" if count == 1 and len(families) <= 1 else " remain"
    return text
