"""Lets names with the same configuration, memory and inputs share one evaluation and its state.

A *group* is the names of one pass that have the same `GroupKey`. The first is evaluated, and the
others `Balancer.join` it. There is no list of members: whatever changes a shared state first takes
a copy, so a name leaves by being evaluated without the others, and rejoins with an equal key.

The key must have everything that `Balancer.evaluate` and the shared part of a view read, or a name
silently gets another's addresses. `tests/decide/selection/test_group_key.py` therefore classifies
every field. Only the past of a healthy address is compared roughly (`FlapDamper.past_times`), so
that names whose websites have recovered one by one come together again.

Each name keeps its own checks, failure clocks, overrides, maintenance, displayed times, decision
history, TTL and ownership. A name with a `role`, or with a pending failback, is evaluated alone.
"""

from collections import Counter
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import NamedTuple
from weakref import WeakValueDictionary

from dnslb.decide.health.failure_clocks import FailureClock
from dnslb.decide.selection.balancer import Balancer, EvaluationResult, SharedState
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.history import missing_sources
from dnslb.decide.selection.overrides import EndpointOverrides
from dnslb.model.balancers.loadbalancer import LoadBalancer

_clock_key = attrgetter(*(f.name for f in fields(FailureClock) if f.name != "failed_checks"))
_override_key = attrgetter("kind", "has_last_resort", "site")
_monitor_key = attrgetter(
    "protocol",
    "host",
    "port",
    "kind",
    "role",
    "interval_s",
    "timeout_s",
    "rise",
    "fall",
    "proxy_protocol",
    "has_script",
)


class GroupKey(NamedTuple):
    """The inputs of a name's evaluation, apart from those that are the same for the whole pass."""

    shape: Hashable
    memory: Hashable
    votes: Hashable
    """The results of its checks and its fallback's, and how far it follows its servers."""
    clocks: Hashable
    outages: Hashable
    overrides: Hashable
    is_in_maintenance: bool
    records: tuple[object, ...]
    """What DNS has, and what the stored state says about that."""
    unchecked_since_clear: Hashable


@dataclass(frozen=True, slots=True, eq=False)
class Group:
    """One evaluation, and what the names that join it take over."""

    state: SharedState
    result: EvaluationResult
    is_new_name: bool
    """`EvaluationContext.is_new_name` after the evaluation."""


class Shape:
    """Stands for a configuration without its name. Unlike that, it is quick to hash."""


class Shapes:
    """Gives the same `Shape` to the configurations that lead to the same decisions."""

    def __init__(self) -> None:
        self._by_key: WeakValueDictionary[Hashable, Shape] = WeakValueDictionary()

    def of(self, balancer: Balancer) -> object:
        if balancer.shape is None:
            balancer.shape = self._by_key.setdefault(shape_key(balancer.lb), Shape())
        return balancer.shape


def shape_key(lb: LoadBalancer) -> Hashable:
    """Return the settings that an evaluation reads. Of a check, it reads no path or host name."""
    auto_checks = lb.auto_checks
    detected = frozenset(auto_checks.checks)
    endpoints = [
        (
            e.address,
            e.priority,
            e.site,
            e in detected,
            bool(e.monitor.path),
            _monitor_key(e.monitor),
        )
        for e in (*lb.endpoints, *lb.removed)
    ]
    return (
        (lb.policy, lb.publishes_before_healthy, lb.role),
        (tuple(endpoints), len(lb.removed), lb.cordoned, lb.server_names, lb.host_names),
        (lb.places, bool(lb.missing), tuple(missing_sources(lb).items())),
        (auto_checks.never_passed, tuple(map(auto_checks.is_unproven, lb.addresses))),
        auto_checks.is_detecting,
    )


class Groups:
    """The groups of one pass."""

    def __init__(self, balancers: Iterable[Balancer], shapes: Shapes) -> None:
        self.by_key: dict[GroupKey, Group] = {}
        self._count_by_shape = Counter(map(shapes.of, balancers))
        # Most names already share their state, whose memory is then described only once.
        self._ids_by_state: dict[tuple[object, float], int] = {}
        self._ids_by_memory: dict[Hashable, int] = {}

    def may_share(self, balancer: Balancer, context: EvaluationContext) -> bool:
        """Return whether a name can be in a group with another name of this pass."""
        if self._count_by_shape[balancer.shape] < 2 or balancer.lb.role:
            return False
        return not context.outages.addresses_awaiting_failback(balancer.lb.name)

    def key_of(
        self,
        balancer: Balancer,
        overrides: EndpointOverrides,
        view_inputs: Hashable,
        context: EvaluationContext,
    ) -> GroupKey:
        lb, health, clocks = balancer.lb, balancer.health, context.failures
        return GroupKey(
            shape=balancer.shape,
            memory=self._memory_id(balancer, context),
            votes=(
                context.votes.key_of(health.indexes_with_removed(context.votes)),
                tuple(context.fallback_indexes),
                health.spared_addresses,
                health.presumed_working,
                health.failed_with_server,
            ),
            clocks=(
                context.due_mono,
                frozenset(context.last_seen_down),
                *clocks,
                *map(_clock_key, clocks.values()),
            ),
            outages=(context.outages.memory(lb.name), context.stored_recovery),
            overrides=_overrides_key(lb, overrides, context),
            is_in_maintenance=context.maintenance_of(lb.name) is not None,
            records=(
                context.dns_addrs,
                context.owned_ips,
                context.is_new_name,
                context.never_passed,
                context.unchecked_ipv6,
                context.empty_sources,
                context.recently_removed,
                balancer.dns_issue,
                view_inputs,
            ),
            unchecked_since_clear=tuple(context.unchecked_since_clear),
        )

    def _memory_id(self, balancer: Balancer, context: EvaluationContext) -> int:
        """Return a number that is the same for equal memories."""
        now = context.now
        failing_wall = min([c.since_wall for c in context.failures.values()], default=now.wall)
        state = (balancer.shared_state or balancer, failing_wall)
        if (memory_id := self._ids_by_state.get(state)) is None:
            memory, ids = balancer.memory(now, failing_wall), self._ids_by_memory
            memory_id = self._ids_by_state[state] = ids.setdefault(memory, len(ids))
        return memory_id


def _overrides_key(
    lb: LoadBalancer, overrides: EndpointOverrides, context: EvaluationContext
) -> Hashable:
    """Return the effect of a name's overrides, also on the addresses that are no endpoints."""
    if not context.operator.overrides:
        return ()
    other_addresses = (*(context.dns_addrs or ()), *lb.policy.fallback)
    excluded = [a for a in other_addresses if (lb.name, a) in context.operator.by_address]
    return *[override and _override_key(override) for override in overrides], *excluded
