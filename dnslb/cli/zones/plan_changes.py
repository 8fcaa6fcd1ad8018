"""Words the changes and the unhealthy endpoints of ``dnslb plan``. No I/O.

On a terminal, what several names have in common is shown once. A script gets every name.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence

from dnslb.api.legacy_text import without_dry_run
from dnslb.api.messages import Change
from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited, plural
from dnslb.model.grouping import group_by
from dnslb.model.views.status import ControllerStatus

FOLDED_NAMES_MIN = 4
NAMES_SHOWN_MAX = 3
UNHEALTHY_SHOWN_MAX = 20


def change_lines(
    changes: Sequence[Change],
    server_by_address: Mapping[str, str],
    *,
    should_fold: bool,
    find_blocker: Callable[[Change], str] | None = None,
) -> Iterator[str]:
    """Yield each change. ``find_blocker`` returns the name or zone whose problem blocks one."""

    def describe(change: Change) -> tuple[str, ...]:
        lines = list(_body_lines(change, server_by_address if should_fold else {}))
        if find_blocker is not None and (blocker := find_blocker(change)):
            lines.append(f"  this change is blocked by the problem with {blocker} (see above)")
        return tuple(lines)

    equal_changes = group_by(changes, lambda change: (change["type"], describe(change)))
    has_folded = False
    for change in changes:
        body = describe(change)
        group = equal_changes[change["type"], body]
        if not should_fold or len(group) < FOLDED_NAMES_MIN:
            yield f"{change['name']} {change['type']}  (zone {change['zone']})"
            yield from body
        elif change is group[0]:
            has_folded = True
            names = join_limited(sorted(other["name"] for other in group), NAMES_SHOWN_MAX)
            yield f"{change['type']} records of {plural(len(group), 'name')}: {names}"
            yield from body
    if has_folded:
        yield "equal changes are shown once; to list every name, pipe the output or add --json"


def _body_lines(change: Change, server_by_address: Mapping[str, str]) -> Iterator[str]:
    signs = dict.fromkeys(change["before"], "-")
    for value in change["after"]:
        signs[value] = " " if value in signs else "+"
    for value, sign in signs.items():
        yield f"  {sign} {value}  {server_by_address.get(value, '')}".rstrip()
    prefix = "held for approval: " if change["state"] == "held" else ""
    yield f"  {prefix}{without_dry_run(change['reason'])}"


def unhealthy_lines(status: ControllerStatus, *, should_fold: bool) -> Iterator[str]:
    """Yield the unhealthy endpoints with the reason for each."""
    lbs = (lb for lb in status.loadbalancers.values() if lb.healthy_count < lb.total)
    pairs = [(lb.name, view) for lb in lbs for view in lb.endpoints if not view.counts_as_healthy]
    groups = [[pair] for pair in pairs]
    if should_fold:
        by_cause = group_by(pairs, lambda pair: (pair[1].endpoint.address, pair[1].reason))
        groups = list(by_cause.values())
    for group in groups[:UNHEALTHY_SHOWN_MAX]:
        name, view = group[0]
        address = view.endpoint.address
        if len(group) == 1:
            yield f"{address.removesuffix('.')} ({view.endpoint.label}) in {name}: {view.reason}"
        else:
            (label,) = server_labels([address], status.server_by_address)
            names = join_limited(sorted({name for name, _ in group}), NAMES_SHOWN_MAX)
            yield f"{label} in {names}: {view.reason}"
    if omitted_count := sum(map(len, groups[UNHEALTHY_SHOWN_MAX:])):
        yield f"{omitted_count} more endpoint{'s are' if omitted_count > 1 else ' is'} unhealthy"
