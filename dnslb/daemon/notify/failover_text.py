"""Words a message about failovers and recoveries by server, with their addresses."""

from collections import Counter
from collections.abc import Collection, Sequence

from dnslb.api.server_names import server_labels
from dnslb.api.text import is_or_are, join_limited, plural
from dnslb.daemon.notify.failover_detector import Move
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.dns.records import RRsetKey
from dnslb.model.sanitize_text import truncate
from dnslb.model.views.status import ControllerStatus

_CAUSE_LENGTH_MAX = 60
_FAMILY_BY_RTYPE = {"A": "IPv4", "AAAA": "IPv6"}


def server_lines(moves: Sequence[Move], status: ControllerStatus) -> list[str]:
    """Return a line for each kind of move that ``moves`` has."""
    lines = []
    if withdrawals := [move for move in moves if move.kind == "withdrawn"]:
        lines.append(
            f"failover: {_list(_labels(withdrawals, status))} "
            f"{failure_verb(withdrawals)}{describe_cause(withdrawals)}, "
            f"{_describe_outcome(withdrawals, status, 'withdrawn from')}; "
            f"{_describe_remainder(withdrawals, status)}"
        )
    if overdue := [move for move in moves if move.kind == "down-after-drain"]:
        labels = _labels(overdue, status)
        state = "is down after its drain" if len(labels) == 1 else "are down after their drains"
        lines.append(
            f"failover: {_list(labels)} {state}{describe_cause(overdue)}, "
            f"{_describe_outcome(overdue, status, 'still out of')}; "
            f"{_describe_remainder(overdue, status)}"
        )
    if returns := [move for move in moves if not move.is_failure]:
        labels = _labels(returns, status)
        outcome = describe_return(returns, status)
        lines.append(f"recovery: {_list(labels)} {is_or_are(labels)} {outcome}")
    return lines


def name_lines(moves: Sequence[Move], status: ControllerStatus) -> list[str]:
    """Return the lines that list the names, and the standbys that have taken over."""
    lines = []
    if len(names := _names(moves)) > 1:
        lines.append(f"names: {join_limited(names, 5)}")
    added = {address for move in moves for address in move.replacements}
    if standbys := sorted(added.difference(move.address for move in moves)):
        labels = server_labels(standbys, status.server_by_address)
        lines.append(f"added instead: {join_limited(labels, 3)}")
    return lines


def last_resort_lines(moves: Sequence[Move], status: ControllerStatus) -> list[str]:
    """Return the line that follows a list of DNS changes if an outage has undone some of them."""
    undone = [m for m in moves if m.kind == "withdrawn" and is_last_resort(m, status)]
    if not undone:
        return []
    addresses = join_limited(sorted({move.address for move in undone}), 3)
    return [f"outage of {join_limited(_names(undone), 5)}: added {addresses} back as a last resort"]


def maintenance_lines(moves: Sequence[Move], status: ControllerStatus) -> list[str]:
    """Return the line that lists the names whose failures may be planned."""
    names = [name for name in _names(moves) if status.loadbalancers[name].maintenance]
    return [f"in maintenance: {join_limited(names, 5)}"] if names else []


def failure_verb(failures: Sequence[Move]) -> str:
    """Return "failed", worded so that the withdrawal of a last resort is no new failure."""
    return "failed earlier" if all(move.was_last_resort for move in failures) else "failed"


def describe_return(
    returns: Sequence[Move], status: ControllerStatus, family_note: str = ""
) -> str:
    """Say where recovered addresses are now, such as "back in 3 names"."""
    views = status.loadbalancers
    cause = describe_cause(returns)
    failure_note = cause and f" after a failure{cause}"
    published = [m for m in returns if m.address in (views[m.name].published or ())]
    if not published:
        return f"up again{family_note}{failure_note}, but not in DNS"
    # A name that has gone down since keeps the address only as a last resort.
    serving = [m for m in published if m.address not in views[m.name].down_since]
    text = f"back{family_note} in {describe_names(_names(serving or published))}{failure_note}"
    if not serving:
        return f"{text}, but down again"
    if absent_names := _names_without(serving, status):
        return f"{text}, but still out of {describe_names(absent_names)}"
    return text


def _names_without(returns: Sequence[Move], status: ControllerStatus) -> set[str]:
    """Return the other names from which a failure still keeps one of the recovered addresses."""
    addresses = {move.address for move in returns}
    views = (view for view in status.loadbalancers.values() if view.published is not None)
    names = {view.name for view in views if not addresses.isdisjoint(view.withdrawn_as_down)}
    return names.difference(move.name for move in returns)


def _labels(moves: Sequence[Move], status: ControllerStatus) -> list[str]:
    addresses = sorted({move.address for move in moves}, key=lambda one: (rtype_of(one), one))
    return server_labels(addresses, status.server_by_address)


def _list(labels: Sequence[str]) -> str:
    return join_limited(labels, 2)


def _names(moves: Sequence[Move]) -> list[str]:
    return sorted({move.name for move in moves})


def describe_names(names: Collection[str]) -> str:
    """Return the only name, or the number of names."""
    return min(names) if len(names) == 1 else plural(len(names), "name", grouped=True)


def is_last_resort(failure: Move, status: ControllerStatus) -> bool:
    """Return whether a failed address is in DNS again, because its name has no better one."""
    view = status.loadbalancers[failure.name]
    is_needed = view.state == "down" or failure.address in view.kept_ipv4
    return is_needed and failure.address in (view.published or ())


def _describe_outcome(withdrawals: Sequence[Move], status: ControllerStatus, absence: str) -> str:
    """Say where the addresses are now, because a name that has gone down may take them back."""
    kept = [move for move in withdrawals if is_last_resort(move, status)]
    withdrawn = [move for move in withdrawals if not is_last_resort(move, status)]
    clauses = []
    if withdrawn:
        clauses.append(f"{absence} {describe_names(_names(withdrawn))}")
    if kept:
        clauses.append(f"kept in {describe_names(_names(kept))} as a last resort")
    return ", ".join(clauses)


def describe_cause(moves: Sequence[Move]) -> str:
    """Return the most common cause in parentheses, or "" if no agent gave one."""
    causes = [move.cause for move in moves if move.cause is not None]
    observed = [cause for cause in causes if cause.kind != "presumed"]
    counts = Counter(map(_brief_cause, observed or causes))
    if not counts:
        return ""
    ((cause, _),) = counts.most_common(1)
    return f" ({cause})" if len(counts) == 1 else f" ({cause}, among other errors)"


def _brief_cause(cause: Reason) -> str:
    if cause.kind == "certificate":  # A cut would leave only one of two possible causes.
        return str(cause)
    if cause.kind == "status":  # The details are a diagnosis, which differs by name.
        cause = Reason(cause.kind, status=cause.status)
    return truncate(str(cause), _CAUSE_LENGTH_MAX)


def _describe_remainder(withdrawals: Sequence[Move], status: ControllerStatus) -> str:
    """Say what the worst of the RRsets has now. An IPv6 address is no use to an IPv4 client."""
    counts: dict[RRsetKey, int] = {}
    has_failed_address = False
    is_dual_stack = False
    for move in withdrawals:
        key = RRsetKey(move.name, rtype_of(move.address))
        view = status.loadbalancers[move.name]
        published = view.desired if view.published is None else view.published
        same_type = {address for address in published if rtype_of(address) == key.rtype}
        counts[key] = len(same_type.difference(view.down_since))
        has_failed_address |= counts[key] < len(same_type)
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
