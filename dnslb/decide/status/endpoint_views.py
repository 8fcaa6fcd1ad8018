"""Builds the views of a load balancer's endpoints, on demand.

When thousands of load balancers change at once, few are ever displayed. So an evaluation only takes
a snapshot, from which `EndpointSnapshot.views` builds the views and their sentences later.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Literal, NamedTuple

from dnslb.decide.health.addresses import worst_position
from dnslb.decide.health.votes import VoteCount
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.candidates import AddressStates
from dnslb.decide.status.vote_text import describe_endpoint
from dnslb.model.balancers.auto_checks import client_url, is_options_check
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import Override
from dnslb.model.views.status import EndpointView
from dnslb.model.votes.health import Verdict

_CountsAs = Literal["living", "dead", "unknown", "drained"]
_COUNTS_AS: Mapping[str, _CountsAs] = {
    "healthy": "living",
    "unknown": "unknown",
    "unhealthy": "dead",
    "drained": "drained",
    "forced-down": "dead",
}
"""The control API's name for each `AddressState`."""


class _AddressStatus(NamedTuple):
    """The status fields that all endpoints of one address share."""

    counts_as: _CountsAs
    published: bool
    flaps: int
    waiting_s: float | None
    settles_wall: float | None
    awaits_failback: bool
    has_healthy_role: bool
    """Whether the address is configured at several priorities and is healthy at one of them."""
    standby_priority: int | None
    """The address's priority if it is healthy but a better priority is preferred; else None."""


_shared_address_status = lru_cache(maxsize=64)(_AddressStatus)


class EndpointSnapshot:
    """The data for the endpoint views of one evaluation, unaffected by later evaluations."""

    def __init__(
        self, balancer: Balancer, states: AddressStates, votes: VoteCount, now: Now
    ) -> None:
        lb, health, desired = balancer.lb, balancer.health, frozenset(balancer.desired.addresses)
        self._lb = lb
        self._indexes, self._states, self._since = health.indexes, health.states, health.since_wall
        self._votes, self._overrides = votes, states.overrides
        self._addresses: dict[str, _AddressStatus] = {}
        for one, c in zip(health.addresses, states.candidates, strict=True):
            damper, is_healthy = one.damper, c.state == "healthy"
            waiting_s = damper.required_duration_s(lb.policy, now.mono)
            awaits_failback = c.address in balancer.awaiting_failback
            self._addresses[c.address] = _shared_address_status(
                "living" if awaits_failback else _COUNTS_AS[c.state],
                c.published,
                damper.flap_count(now.mono) if damper.flaps else 0,
                waiting_s,
                None if waiting_s is None else damper.since_wall + waiting_s,
                awaits_failback,
                bool(one.roles) and is_healthy and damper.state == "up",
                c.priority if is_healthy and c.address not in desired else None,
            )

    def views(self) -> tuple[EndpointView, ...]:
        """Return the views. All auto-detected checks of one address are shown as one endpoint."""
        detected = frozenset(self._lb.visits.checks)
        groups: dict[int | str, list[int]] = {}
        for position, endpoint in enumerate(self._lb.endpoints):
            key = endpoint.address if detected and endpoint in detected else position
            groups.setdefault(key, []).append(position)
        return tuple(self._view(group, isinstance(key, str)) for key, group in groups.items())

    def _view(self, positions: Sequence[int], is_detected: bool) -> EndpointView:
        """Build the view of one endpoint, from the first of its checks that has the worst state."""
        position = worst_position(self._states, positions) if len(positions) > 1 else positions[0]
        endpoint = self._lb.endpoints[positions[0]]
        index, address = self._indexes[position], self._addresses[endpoint.address]
        override = self._overrides[position] if self._overrides else None
        verdict, text = self._describe(endpoint, index, address, override)
        request = self._lb.endpoints[position].monitor
        if is_options_check(request):
            text = f"OPTIONS request: {text}"
        else:
            request = endpoint.monitor
        return EndpointView(
            endpoint,
            verdict,
            address.counts_as,
            self._since[position],
            override,
            address.published,
            address.flaps,
            text,
            index,
            address.settles_wall,
            client_url(request) if is_detected else "",
            tuple([self._indexes[p] for p in positions if p != position]),
        )

    def _describe(
        self, endpoint: Endpoint, index: int, address: _AddressStatus, override: Override | None
    ) -> tuple[Verdict, str]:
        """Return an endpoint's health state, and text that also says how its address is treated."""
        lb, verdict = self._lb, self._votes.verdict(index)
        text = describe_endpoint(
            verdict, index, self._votes.details, override, address.waiting_s, address.flaps
        )
        if verdict.state == "down" and endpoint.address in lb.visits.unseen:
            verdict = verdict._replace(state="unknown")
            text += "; its health counts as unknown until it passes an auto-detected check"
        elif verdict.state == "up" and lb.lacks_role_check(endpoint.address, endpoint.priority):
            verdict = verdict._replace(state="unknown")
            text += "; its health counts as unknown, because no check verifies its role"
        if address.awaits_failback:
            text = f"recovered, but stays out of DNS until approved (manual failback); {text}"
        elif verdict.state == "down" and address.has_healthy_role and not override:
            text += (
                ", but the address counts as healthy because its check at another priority passes"
            )
        elif verdict.state == "up" and address.standby_priority is not None:
            text = f"standby (priority {address.standby_priority}); {text}"
        return verdict, text
