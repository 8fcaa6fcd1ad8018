"""Delays a ``drain --wait`` until the remaining servers have been checked (`drains.md` 8.9).

The controller can then refuse the drain if a website works only on that server, before its clients
have been moved to a broken one. The wait comes before the drain is submitted, so a drain that has
been acknowledged is never delayed.

The delay takes at most half of the time by which ``--timeout`` exceeds the TTL.

A drain without ``--wait``, with ``--yes`` or with several arguments applies at once.
"""

import trio

from dnslb.daemon.commands.routes.affected_records import is_in_lb_scope
from dnslb.daemon.commands.unchecked.unchecked_names import STEP_S, UncheckedNames
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.net.watchable import Watchable

DELAY_SHARE = 0.5
"""The share of the time beyond the TTL that the delay may take. The rest is for the DNS update."""


async def wait_for_other_servers(
    status: Watchable[ControllerStatus],
    unchecked: UncheckedNames,
    selector: str,
    lb_scope: str | None,
    left_s: float,
) -> None:
    """Return once the checks have ended, or early enough for the drain to finish in ``left_s``.

    It also returns if the lease is lost, so that the client can turn to the next leader.
    """
    lbs = [lb for lb in status.value.loadbalancers.values() if is_in_lb_scope(lb.name, lb_scope)]
    leaving_by_name = {
        lb.name: leaving
        for lb in lbs
        if unchecked.awaited_addresses(lb.name) and (leaving := _leaving_addresses(lb, selector))
    }
    if not leaving_by_name:
        return

    def is_undecided(name: str) -> bool:
        lb = status.value.loadbalancers.get(name)
        awaited = unchecked.awaited_addresses(name)
        return lb is not None and _is_undecided(lb, leaving_by_name[name], set(awaited))

    with trio.move_on_after(max(DELAY_SHARE * (left_s - max(lb.ttl for lb in lbs)), 0.0)):
        while any(map(is_undecided, leaving_by_name)):
            if status.value.lease is None:
                return
            await trio.sleep(STEP_S)


def _leaving_addresses(lb: LoadBalancerView, selector: str) -> set[str]:
    """Return the name's addresses that a drain selects, unless none of them is in service."""
    selected = {view.endpoint.address for view in lb.endpoints if view.matches_selector(selector)}
    return set() if selected.isdisjoint(lb.desired) else selected


def _is_undecided(lb: LoadBalancerView, leaving: set[str], awaited: set[str]) -> bool:
    """Return whether it is still open if the name can do without the ``leaving`` addresses."""
    if awaited - leaving - lb.excluded:
        return True
    if not lb.failing_since.keys() - leaving - lb.excluded:
        return False
    # The name may fail everywhere, which lets the drain pass once `down-after` has ended.
    failing = (view for view in lb.endpoints if view.endpoint.address in lb.failing_since)
    return bool(awaited & leaving) or any(view.settles_wall for view in failing)
