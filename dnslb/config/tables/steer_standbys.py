"""Decides which pools fail over to the ``default`` pool of their steered name."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from dnslb.config.tables.name_mistakes import comparable_name
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.grouping import group_pairs
from dnslb.model.names import plain_name
from dnslb.model.steering import SteeredName


def assign_standby_pools(
    lbs: Sequence[LoadBalancer], steered_names: Iterable[SteeredName], lb_tables: object
) -> tuple[LoadBalancer, ...]:
    """Return the load balancers, with `LoadBalancer.standby_pool` set for each location's pool.

    These pools get none:

    - One that sets ``when-all-down``, even to "keep", for clients that must not go elsewhere.
    - One whose steered names differ in their ``default`` pool, or include one with weights.
    - One with a ``role``, because another location's database may have other data.
    """
    pairs = (
        (pool.name, "" if pool.name == steered.default_pool else steered.default_pool)
        for steered in steered_names
        for pool in steered.used_pools
    )
    defaults_by_pool = group_pairs(pairs)
    tables = lb_tables.items() if isinstance(lb_tables, dict) else ()
    with_own_policy = {
        comparable_name(key)
        for key, table in tables
        if isinstance(table, dict) and "when-all-down" in table
    }

    def assign(lb: LoadBalancer) -> LoadBalancer:
        name = plain_name(lb.name)
        defaults = set(defaults_by_pool.get(name, ()))
        has_own_policy = name in with_own_policy or lb.policy.when_all_down != "keep"
        if len(defaults) != 1 or has_own_policy or lb.role or lb.fault:
            return lb
        return replace(lb, standby_pool=defaults.pop())

    return tuple(map(assign, lbs))
