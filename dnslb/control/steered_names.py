"""Builds the control API's messages about steered names. No I/O."""

from collections.abc import Iterable, Sequence

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.model.current_time import Now
from dnslb.model.names import plain_name
from dnslb.model.steering import Pool, SteeredName, SteeredView
from dnslb.model.views.status import ControllerStatus
from dnslb.model.views.steered_pools import PoolLookup

LISTED_NAMES_MAX = 20
_STATE_ORDER = ("broken", "unverified", "inactive", "verified")


def steered_messages(
    status: ControllerStatus, views: Iterable[SteeredView]
) -> list[messages.Steered]:
    """Describe at most `LISTED_NAMES_MAX` of these steered names, the worst first."""
    ordered_views = sorted(views, key=lambda view: _STATE_ORDER.index(view.state))
    if not ordered_views:
        return []
    lookup = PoolLookup(status)
    return [
        {
            "name": view.steered.name,
            "state": view.state,
            "sentence": view.sentence,
            "pools": [_pool_message(view.steered, pool, lookup) for pool in view.steered.pools],
        }
        for view in ordered_views[:LISTED_NAMES_MAX]
    ]


def _pool_message(steered: SteeredName, pool: Pool, lookup: PoolLookup) -> messages.SteeredPool:
    is_read = lookup.is_read(pool.name)
    return {
        "name": pool.name,
        "weight": pool.weight,
        "clients": None if pool.clients is None else [str(clients) for clients in pool.clients],
        "share": steered.share_text(pool),
        "published": sorted(lookup.published(pool.name)) if is_read else None,
    }


def names_using_pool(status: ControllerStatus, lb_name: str) -> list[messages.Steered]:
    """Describe the steered names that have this load balancer as a pool."""
    pool = plain_name(lb_name)
    views = (view for view in status.steered.values() if pool in view.steered.pool_names)
    return steered_messages(status, views)


def with_leader_results(
    own: Sequence[messages.Steered], leaders: Sequence[messages.Steered]
) -> list[messages.Steered]:
    """Return the leader's steered names, and those that only this member is configured with."""
    known_names = {entry["name"] for entry in leaders}
    unwatched = (entry for entry in own if entry["name"] not in known_names)
    # A full list may be truncated. This then adds nothing to it.
    return [*leaders, *unwatched][:LISTED_NAMES_MAX]


def steered_why_message(status: ControllerStatus, view: SteeredView, now: Now) -> messages.Why:
    """Explain a steered name, with the keys that the response has for any other name."""
    lookup = PoolLookup(status)
    lbs = [lb for pool in view.steered.used_pools for lb in lookup.loadbalancers(pool.name)]
    published = sorted({value for lb in lbs for value in lb.published or ()})
    state: messages.LoadBalancerState = "down" if view.state == "broken" else "unknown"
    if view.state == "verified":
        pool_states = {lb.state for lb in lbs}
        state = pool_states.pop() if len(pool_states) == 1 else "degraded"
    return {
        "name": view.steered.name,
        "published": published if view.state == "verified" else None,
        "desired": sorted({value for lb in lbs for value in lb.desired}),
        "rule": "steered",
        "endpoints": [],
        "term": None if status.lease is None else status.lease.term,
        "plan_id": None,
        "sentence": view.sentence,
        "at": to_time(now.wall),
        "zone": None,
        "state": state,
        "frozen": None,
        "gate": None,
        "pauses": [],
        "changes": [],
        "history": [],
        "steered": steered_messages(status, [view]),
    }
