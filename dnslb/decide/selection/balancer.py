"""Evaluates one load balancer: from votes, flap damping and overrides to desired addresses.

Every member does this, not only the leader. If an evaluation raises an exception, the controller
freezes that load balancer and continues with the others (`safety.md` 4.8).
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import lru_cache
from typing import Literal, NamedTuple

from dnslb.api.text import endpoint_name
from dnslb.decide.guard.total_outages import RETURN_S, OutageTracker
from dnslb.decide.guard.withdrawal_guard import failback_id, is_approved
from dnslb.decide.health.damping import FlapDamper
from dnslb.decide.health.removed_addresses import RemovedAddresses
from dnslb.decide.health.votes import VoteCount
from dnslb.decide.selection.cname_choice import choose_target, target_resolves
from dnslb.decide.selection.cordons import apply_cordons
from dnslb.decide.selection.desired import (
    AddressCandidate,
    AddressHistory,
    DesiredAddresses,
    choose_addresses,
    families_lost,
    promote_spares,
)
from dnslb.decide.selection.first_publication import FirstPublication
from dnslb.decide.selection.site_failures import count_by_site
from dnslb.decide.status import explanations
from dnslb.model.balancers.auto_checks import client_url, is_options_check
from dnslb.model.balancers.loadbalancer import (
    ADDRESSES_MAX,
    Endpoint,
    LoadBalancer,
    rtype_of,
)
from dnslb.model.balancers.site_names import to_subject
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import (
    ANY_SCOPE,
    OperatorState,
    Override,
    Pause,
    covering_scopes,
)
from dnslb.model.views.status import (
    Decision,
    DownAddress,
    EndpointView,
    LoadBalancerState,
    LoadBalancerView,
)
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, VOTE_WORDS, VerdictState


def _worst_state(states: Sequence[VerdictState]) -> VerdictState:
    """Combine the health states of the endpoints that share an address and a priority.

    The worst state wins: down, then unknown, then up.
    """
    if "down" in states:
        return "down"
    return "unknown" if "unknown" in states or not states else "up"


EffectiveOverride = Literal["force-up", "force-down", "drain"]
"""The kind of override that is in effect for an address.

The order of precedence is pause (nothing is written), force, drain, and then the agents' votes
(`safety.md` 4.3).
"""


def find_override(operator: OperatorState, lb: str, endpoint: Endpoint) -> Override | None:
    """Return the override that applies to an endpoint, or None.

    An override of the endpoint itself takes precedence over one of its site. Overrides of endpoints
    with an auto-detected check are stored under their address.
    """
    overrides = operator.overrides
    own = overrides.get((lb, endpoint.id)) or overrides.get((lb, endpoint.address))
    if own is not None or not endpoint.site:
        return own
    site = to_subject(endpoint.site)
    return overrides.get((lb, site)) or overrides.get((ANY_SCOPE, site))


def _combined_override_kind(overrides: Sequence[Override | None]) -> EffectiveOverride | None:
    """Combine the overrides (or None) of all endpoints of an address into one override kind.

    One endpoint that is forced down takes the whole address down. An address is forced up only when
    all of its endpoints are.
    """
    kinds = [override.kind if override else None for override in overrides]
    if "force-down" in kinds:
        return "force-down"
    if kinds and all(kind == "force-up" for kind in kinds):
        return "force-up"
    return "drain" if "drain" in kinds else None


def find_pause(
    pauses: Mapping[str, Pause], zone: str | None, lb: str | None, provider: str
) -> Pause | None:
    """Return the pause with the widest scope that covers this zone and load balancer, or None."""
    if pauses:
        for scope in covering_scopes(provider, zone, lb):
            if scope in pauses:
                return pauses[scope]
    return None


_DECISIONS_KEPT_MAX = 20
"""The number of past decisions that are kept for each load balancer."""
_REPLACEMENT_WINDOW_S = 600.0
"""An address removed within this many seconds of adding a new one counts as replaced by it."""
_FIRST_CHECK_WAIT_S = 10.0
"""How long it is normal for a new load balancer to have no health check results."""
_REPLACEMENT_WAIT_S_MAX = 60.0
"""An alert fires if a replacement address has no health state after this many seconds."""
_STATES_WORST_FIRST = (DOWN, UNKNOWN, UP)
_NO_ADDRESSES: frozenset[str] = frozenset()
"""An empty set that all load balancers share to save memory; each separate one would take 216
bytes.
"""
_NO_ROLES: Mapping[int, tuple[int, ...]] = {}

CountsAs = Literal["living", "dead", "unknown", "drained"]


class _Address(NamedTuple):
    """One address of a load balancer, with the endpoints that publish it and its flap damper."""

    address: str
    positions: tuple[int, ...]
    """The indexes of this address's endpoints in `LoadBalancer.endpoints`."""
    indexes: tuple[int, ...]
    """For each endpoint of this address, the index of its monitor in the monitor list."""
    endpoints: int
    """The number of endpoints that the status shows for this address."""
    priority: int
    """The best (lowest) priority among this address's endpoints."""
    damper: FlapDamper
    roles: Mapping[int, tuple[int, ...]]
    """For each priority of this address, lowest first, its endpoints as indexes into ``positions``.

    The mapping is empty if all endpoints of the address have the same priority. One address can
    have several priorities: for example, a primary database can also be the standby for its
    replicas.
    """

    def best_available_priority(self, states: Sequence[VerdictState]) -> tuple[int, VerdictState]:
        """Return the best priority at which the address is not down, and its state there.

        ``states`` has the states of its endpoints. A priority of unknown state is not skipped,
        because unknown is not down.
        """
        if not self.roles:
            return self.priority, _worst_state(states)
        for priority, places in self.roles.items():
            if (state := _worst_state([states[i] for i in places])) != "down":
                return priority, state
        return self.priority, "down"


def _group_by_priority(priorities: Sequence[int]) -> Mapping[int, tuple[int, ...]]:
    """Group the endpoints of an address by priority, best first; empty if there is only one
    priority.
    """
    different = sorted(set(priorities))
    if len(different) == 1:
        return _NO_ROLES
    return {
        one: tuple(i for i, priority in enumerate(priorities) if priority == one)
        for one in different
    }


def _displayed_endpoints(lb: LoadBalancer) -> Sequence[tuple[int, ...]]:
    """Group endpoint positions into the endpoints that the status shows.

    All auto-detected checks of one address are shown as a single endpoint.
    """
    if not lb.visits.checks:
        return [(position,) for position in range(len(lb.endpoints))]
    plain = frozenset(lb.visits.checks)
    rows: dict[int | str, list[int]] = {}
    for position, endpoint in enumerate(lb.endpoints):
        key = endpoint.address if endpoint in plain else position
        rows.setdefault(key, []).append(position)
    return [tuple(positions) for positions in rows.values()]


class _AddressStatus(NamedTuple):
    """The status fields that all endpoints of one address share."""

    counts_as: CountsAs
    published: bool
    flaps: int
    waiting_s: float | None
    settles_wall: float | None
    awaits_approval: bool
    lives_otherwise: bool
    """Whether the address is configured at several priorities and is healthy at one of them.

    Its endpoint at another priority may still be down.
    """
    standby_priority: int | None
    """The address's priority if it is healthy but a better priority is preferred; else None."""


_cached_address_status = lru_cache(maxsize=64)(_AddressStatus)


def _add_address_status(
    text: str, one: _AddressStatus, state: VerdictState, override: Override | None
) -> str:
    """Extend an endpoint's description if its address is not treated as ``state`` suggests."""
    if one.awaits_approval:
        return f"{explanations.AWAITS_APPROVAL}; {text}"
    if state == "down" and one.lives_otherwise and not override:
        return (
            f"{text}, but the address counts as healthy because its check at another "
            "priority passes"
        )
    if state == "up" and one.standby_priority is not None:
        return f"standby (priority {one.standby_priority}); {text}"
    return text


class Balancer:
    """The health state and the desired addresses of one load balancer.

    The controller calls `evaluate` whenever votes, overrides or DNS contents change, and at
    ``due_mono``. Each evaluation has four steps:

    1. Combine the majority votes of each address's endpoints into one state.
    2. Delay changes of that state with the address's `FlapDamper`.
    3. Apply overrides and manual failback, which gives one `AddressCandidate` per address.
    4. Choose ``desired`` from the candidates (`desired.py`), and build ``view`` for the status.

    A balancer never writes DNS; the planner compares ``desired`` with the zone. Dampers and health
    states survive a reload for the addresses that stay. After an exception or a configuration error
    the balancer is *frozen*: it keeps what is published until the next reload.
    """

    # Slots save memory: an instance dictionary with this many attributes takes 1.6 kB.
    __slots__ = (
        "_active_overrides",
        "_addresses",
        "_awaiting_since_mono",
        "_ended",
        "_evaluated_mono",
        "_first_check_due_mono",
        "_history",
        "_is_mixed",
        "_known_since",
        "_logged",
        "_new_addresses",
        "_new_until_mono",
        "_recovering",
        "_recovering_until_mono",
        "_removed",
        "_resolving",
        "_rows",
        "_since_wall",
        "_states",
        "awaiting",
        "dampers",
        "decided",
        "desired",
        "due_mono",
        "empty_sources",
        "first",
        "flaps",
        "frozen",
        "indexes",
        "is_dying",
        "lb",
        "living",
        "operator_out",
        "owned_ttl",
        "ttl",
        "ttl_is_minimum",
        "turned",
        "unserved",
        "unsure",
        "view",
        "zone",
    )  # fmt: skip

    def __init__(self, lb: LoadBalancer, indexes: tuple[int, ...]) -> None:
        self.lb = lb
        self.zone: str | None = None
        self.unserved = ""
        """Why DNS does not serve this load balancer's records; "" if no problem is known."""
        self.ttl: int | None = None
        """The TTL of the records in DNS; None if there are none."""
        self.owned_ttl: int | None = None
        """The TTL that dnslb last wrote or adopted; None if it owns no records."""
        # Whether the provider raised the TTL to its own minimum.
        self.ttl_is_minimum = False
        self.dampers: dict[str, FlapDamper] = {a: FlapDamper() for a in lb.addresses}
        self.desired = DesiredAddresses((), "unknown", "not evaluated yet")
        # Whether `evaluate` has run at least once.
        self.decided = False
        # When to evaluate again even if nothing else changes.
        self.due_mono: float | None = None
        self.is_dying = False
        """Whether any address is down but still within `down-after`."""
        # Why the load balancer is frozen; None if it is not.
        self.frozen: str | None = lb.fault or None
        self.view: LoadBalancerView | None = None
        # Whether any address may have flap history that is worth storing.
        self.flaps = False
        # ``operator_out`` has the addresses that are drained or forced down, and ``living`` the
        # healthy ones. ``unsure`` has the addresses whose health is unknown.
        self.operator_out: frozenset[str] = _NO_ADDRESSES
        self.living: frozenset[str] = _NO_ADDRESSES
        self.unsure: frozenset[str] = _NO_ADDRESSES
        self.awaiting: frozenset[str] = _NO_ADDRESSES
        """The recovered addresses that await manual failback."""
        # The addresses that were recently added to the configuration. Removed addresses stay in DNS
        # until the health of these is known.
        self._new_addresses = frozenset(lb.addresses)
        self._new_until_mono: float | None = None
        self._evaluated_mono = -math.inf
        self._awaiting_since_mono: float | None = None
        self._first_check_due_mono: float | None = None
        # None while no removed address is in DNS, to save memory.
        self._removed: RemovedAddresses | None = None
        self.empty_sources: tuple[str, ...] = ()
        """`OwnedRRset.empty_sources` for this name."""
        self.first: FirstPublication | None = None
        """The history that applies until dnslb owns addresses at this name; otherwise None."""
        # The CNAME targets that resolved when their health was last known.
        self._resolving: frozenset[str] = _NO_ADDRESSES
        # The addresses that stay published while the load balancer recovers from a total outage.
        self._recovering: frozenset[str] = _NO_ADDRESSES
        self._recovering_until_mono: float | None = None
        # The active and the recently ended override of each address, used only in explanations.
        self._active_overrides: dict[str, Override] = {}
        self._ended: dict[str, Override] = {}
        # An event log message for each address whose health state changed in the last evaluation.
        self.turned: list[str] = []
        self._history: tuple[Decision, ...] = ()
        # When each endpoint's current health state began, by position.
        self._since_wall: list[float] = []
        self._known_since: dict[Endpoint, float] = {}
        self._states = bytes(len(lb.endpoints))
        # The last logged state of each endpoint's address at that endpoint's priority, by position.
        self._logged = bytearray(len(lb.endpoints))
        self._index_addresses(indexes)

    def _index_addresses(self, indexes: tuple[int, ...]) -> None:
        """Index the endpoints by address; ``indexes`` locates them in the monitor list."""
        endpoints = self.lb.endpoints
        self.indexes = indexes
        speakers: dict[str, list[int]] = {}
        for position, endpoint in enumerate(endpoints):
            speakers.setdefault(endpoint.address, []).append(position)
        self._rows = _displayed_endpoints(self.lb)
        counts = Counter([endpoints[row[0]].address for row in self._rows])
        self._addresses = [
            _Address(
                address,
                tuple(positions),
                tuple(self.indexes[p] for p in positions),
                counts[address],
                min([endpoints[p].priority for p in positions]),
                self.dampers[address],
                _group_by_priority([endpoints[p].priority for p in positions]),
            )
            for address, positions in speakers.items()
        ]
        self._is_mixed = len({rtype_of(address) for address in self.lb.addresses}) > 1

    @property
    def is_idle(self) -> bool:
        """Whether the load balancer is healthy and has no pending timer or flap history."""
        is_healthy = self.view is not None and self.view.state == "healthy"
        return is_healthy and self.due_mono is None and not self.flaps

    def reconfigure(self, lb: LoadBalancer, indexes: tuple[int, ...]) -> bool:
        """Apply a reloaded configuration, and return whether anything changed.

        Addresses that are still configured keep their flap damping state, and endpoints that are
        still configured keep their health state.
        """
        if self.frozen is None and (lb is self.lb or lb == self.lb):
            if has_moved := indexes != self.indexes:
                self._index_addresses(indexes)
            return has_moved
        if self._since_wall:
            self._known_since = dict(zip(self.lb.endpoints, self._since_wall, strict=True))
        states = dict(zip(self.lb.endpoints, self._states, strict=True))
        pairs = zip(self.lb.endpoints, self._logged, strict=True)
        logged = {(e.address, e.priority): state for e, state in pairs}
        self._logged = bytearray(logged.get((e.address, e.priority), UNKNOWN) for e in lb.endpoints)
        self._note_replaced(lb)
        self.lb = lb
        self.dampers = {a: self.dampers.get(a, FlapDamper()) for a in lb.addresses}
        self.frozen = lb.fault or None
        self._index_addresses(indexes)
        self._states = bytes([states.get(endpoint, UNKNOWN) for endpoint in lb.endpoints])
        self._since_wall = []
        return True

    def discount_stall(self, seconds: float, now: Now) -> None:
        """Exclude an event loop stall from the time that addresses have been down."""
        for damper in self.dampers.values():
            damper.discount_stall(seconds, now)

    @property
    def unhealthy_addresses(self) -> frozenset[str]:
        """The addresses that are unhealthy by the agents' votes, and not because of an override."""
        return frozenset(self.dampers) - self.living - self.unsure - self.operator_out

    def _note_replaced(self, lb: LoadBalancer) -> None:
        """Record which addresses the new configuration ``lb`` adds and removes.

        A removed address normally stays in DNS until the health of the added ones is known. Removed
        addresses that were already down or drained are noted here, so that they do not stay.
        """
        addresses = frozenset(lb.addresses)
        if self.decided and not addresses.issuperset(self.dampers):
            self._removed = self._removed or RemovedAddresses()
            self._removed.note_removal(self.lb, lb, self.unhealthy_addresses | self.operator_out)
        until_mono = math.inf if self._new_until_mono is None else self._new_until_mono
        still = (
            self._new_addresses
            if self._evaluated_mono < until_mono
            else frozenset(self.desired.awaited)
        )
        if added := addresses - self.dampers.keys():
            self._new_until_mono = None
        self._new_addresses = (still & addresses) | added

    def evaluate(
        self,
        votes: VoteCount,
        operator: OperatorState,
        published: tuple[str, ...] | None,
        ours: Collection[str],
        outages: OutageTracker,
        now: Now,
    ) -> None:
        """Recompute the desired addresses and the status view.

        ``published`` has the addresses in DNS, or is None if they have never been read. ``ours``
        has the addresses that dnslb last wrote or adopted.
        """
        self._record_health_changes(votes, now)
        overrides: Sequence[Override | None] = ()
        if operator.overrides:
            overrides = [find_override(operator, self.lb.name, e) for e in self.lb.endpoints]
        standing = frozenset(published or ())
        self.due_mono, self.is_dying = None, False
        out = frozenset(self._needing_manual_failback(operator, outages, now)) - standing
        cordoned = dict(self.lb.cordoned)
        candidates = [
            self._build_candidate(a, votes, overrides, standing, out, cordoned, now)
            for a in self._addresses
        ]
        candidates, overrides, cordon_note = apply_cordons(self.lb, candidates, overrides)
        if out:
            candidates = self._readmit_standbys(candidates, outages)
        candidates = promote_spares(candidates)
        if out or self.awaiting:
            waiting = [c.address for c in candidates if c.drained and c.spare == "return"]
            self.awaiting = frozenset(waiting)
        self.flaps = any(damper.has_history for damper in self.dampers.values())
        self.living = frozenset([c.address for c in candidates if c.lives]) or _NO_ADDRESSES
        self.unsure = frozenset([c.address for c in candidates if c.unsure]) or _NO_ADDRESSES
        self.operator_out = (
            frozenset([c.address for c in candidates if c.is_taken_out]) or _NO_ADDRESSES
        )
        if self._active_overrides or self._ended or any(overrides):
            self._record_overrides(overrides, standing)
        past = self._update_history(candidates, published, outages, now)
        past = self._add_removed(past, votes, published or (), ours, now)
        self.first = None if ours else self.first or FirstPublication()
        desired = self._choose(candidates, published, past, now)
        if cordon_note:
            desired = desired._replace(sentence=f"{desired.sentence}; {cordon_note}")
        if self.awaiting:
            text = explanations.describe_pending_failback(sorted(self.awaiting))
            desired = desired._replace(sentence=f"{desired.sentence}; {text}")
        self._record_decision(desired, now)
        self._time_replacement_wait(now)
        self.view = self._to_view(candidates, votes, overrides, published, cordon_note, now)

    def _choose(
        self,
        candidates: list[AddressCandidate],
        published: tuple[str, ...] | None,
        past: AddressHistory,
        now: Now,
    ) -> DesiredAddresses:
        """Return the addresses to publish, applying the rules for a new name if it is one."""

        def choose(among: list[AddressCandidate]) -> DesiredAddresses:
            if self.lb.policy.is_cname:
                return choose_target(among, published or (), past)
            return choose_addresses(self.lb.policy, among, published, past)

        desired = choose(candidates)
        if self.first is None:
            return desired
        self.first.note_published(published)
        # `up-after` does not apply to an address that is in DNS, which is what adoption assumes.
        voted = [c._replace(lives=True, unsure=False) if c.up_after_s else c for c in candidates]
        if not any(c.unsure for c in voted):
            self.first.note_desired(choose(voted) if self.unsure else desired)
        if not (desired.mirrors_dns or any(c.published for c in candidates)):
            new = (c for c in candidates if c.unsure and self.dampers[c.address].settled is None)
            pending = {c.address: c.priority for c in new} | self._missing_sources()
            active = min((c.priority for c in candidates if c.lives), default=math.inf)
            desired = self.first.await_primary(pending, active, published, now.mono) or desired
            self._evaluate_at(self.first.wait_until_mono, now)
        return desired

    def _evaluate_at(self, due_mono: float, now: Now) -> None:
        """Schedule an evaluation, unless the time is past or infinite, or one is due earlier."""
        if now.mono < due_mono < (math.inf if self.due_mono is None else self.due_mono):
            self.due_mono = due_mono

    def _build_candidate(
        self,
        one: _Address,
        votes: VoteCount,
        overrides: Sequence[Override | None],
        standing: frozenset[str],
        out: frozenset[str],
        cordoned: Collection[str],
        now: Now,
    ) -> AddressCandidate:
        """Advance an address's flap damper, apply its overrides, and return the result.

        ``standing`` has the addresses in DNS, and ``out`` those that need manual failback. The
        failure of an address in ``cordoned`` is planned, and does not count as a flap.
        """
        damper = one.damper
        word: EffectiveOverride | None = None
        spare: Literal["", "site", "return"] = ""
        may_force_up = not self.lb.policy.is_cname or self._track_resolution(one, votes, standing)
        if overrides:
            said = [overrides[p] for p in one.positions]
            if not may_force_up:
                said = [o if o and o.kind != "force-up" else None for o in said]
            word = _combined_override_kind(said)
            if word == "drain" and all(o is None or o.has_last_resort for o in said):
                spare = "site"
            pairs = zip(said, one.indexes, strict=True)
            priority, state = one.best_available_priority(
                [_state_with_force_up(o, votes.states[i]) for o, i in pairs]
            )
        elif len(one.indexes) == 1:
            priority, state = one.priority, VOTE_WORDS[votes.states[one.indexes[0]]]
        else:
            priority, state = one.best_available_priority(
                [VOTE_WORDS[votes.states[i]] for i in one.indexes]
            )
        if (state == "down" and one.address in self.lb.visits.unseen) or (
            state == "up" and word != "force-up" and self.lb.lacks_role_check(one.address, priority)
        ):
            state = "unknown"
        is_ordered = word is not None or one.address in cordoned
        if state != damper.state:
            damper.set_state(state, now, is_ordered=is_ordered)
        damper.is_ordered = is_ordered
        published = one.address in standing
        due = damper.settle(self.lb.policy, published, now)
        self.is_dying |= due is not None and state == "down"
        if due is not None and (self.due_mono is None or due < self.due_mono):
            self.due_mono = due
        settled = damper.damped_state
        if word is None and settled == "living" and one.address in out:
            word, spare = "drain", "return"
        unsure = word is None and settled == "unknown"
        return AddressCandidate(
            one.address,
            priority,
            settled == "living" if word is None else word == "force-up",
            unsure,
            word == "drain",
            word == "force-down",
            published,
            damper.lived_mono,
            spare if settled == "living" else "",
            damper.up_after_s(self.lb.policy, now.mono) if unsure and state == "up" else None,
            unsure and damper.settled is None and not any(map(votes.has_result, one.indexes)),
        )

    def _track_resolution(self, one: _Address, votes: VoteCount, standing: frozenset[str]) -> bool:
        """Record whether a CNAME target resolves, and return whether `force-up` may publish it.

        Even an override must not publish a target that does not resolve. While the target's health
        is unknown, as after a restart, `force-up` applies only if the target is already in DNS or
        has resolved earlier.
        """
        resolves = target_resolves(votes, one.indexes)
        if resolves is None:
            return one.address in standing or one.address in self._resolving
        if resolves != (one.address in self._resolving):
            self._resolving = (self._resolving ^ {one.address}).intersection(self.dampers)
        return resolves

    def _needing_manual_failback(
        self, operator: OperatorState, outages: OutageTracker, now: Now
    ) -> Collection[str]:
        """Return the withdrawn addresses that still need approval to be published again.

        This applies only with `failback = "manual"` (`safety.md` 4.12).
        """
        name = self.lb.name
        if not (kept_out := outages.awaiting_failback(name)):
            return ()
        if self.lb.policy.failback != "manual":
            outages.allow_failback(name, tuple(kept_out))
        elif not self.lb.sources or len(kept_out) > ADDRESSES_MAX:
            # An address that is no longer configured needs no failback approval any more. With
            # discovery, the requirement normally stays, because a source such as Consul may omit an
            # address only while it is down.
            outages.allow_failback(
                name, [address for address in kept_out if address not in self.dampers]
            )
        return [
            address
            for address in outages.awaiting_failback(name)
            if not is_approved(operator, failback_id(name, address), now)
        ]

    def _readmit_standbys(
        self, candidates: list[AddressCandidate], outages: OutageTracker
    ) -> list[AddressCandidate]:
        """Exempt recovered standby addresses from manual failback approval.

        While addresses of a better priority are healthy, the recovery of a standby changes nothing
        in DNS. For a CNAME, the same is true of a target with the same priority as the published
        one.
        """
        active = min((c.priority for c in candidates if c.lives), default=math.inf)
        if self.lb.policy.is_cname and any(c.published and c.lives for c in candidates):
            active -= 1
        standby = {c.address for c in candidates if c.spare == "return" and c.priority > active}
        outages.allow_failback(self.lb.name, standby)
        return [
            c._replace(lives=True, drained=False, spare="") if c.address in standby else c
            for c in candidates
        ]

    def _update_history(
        self,
        candidates: Sequence[AddressCandidate],
        published: tuple[str, ...] | None,
        outages: OutageTracker,
        now: Now,
    ) -> AddressHistory:
        """Update the record of withdrawals and total outages for this load balancer.

        Returns the facts about its past that are needed to choose the addresses to publish.
        """
        self._evaluated_mono = now.mono
        if self._new_until_mono is None:
            self._new_until_mono = now.mono + _REPLACEMENT_WINDOW_S
        name = self.lb.name
        outages.record_recovered(name, self.living)
        lost: dict[str, float] = {}
        if self.living:
            self._track_outage_recovery(published, outages, now)
        elif candidates and all(c.drained or not c.unsure for c in candidates):
            self._recovering_until_mono = None
            down_since = outages.begin_total_outage(name, now.mono)
            if (losses := outages.failures_of(name)) is not None:
                lost = {a: max(0.0, down_since - at) for a, at in losses.addresses.items()}
        return AddressHistory(lost, self._recovering)

    def _add_removed(
        self,
        past: AddressHistory,
        votes: VoteCount,
        published: Sequence[str],
        ours: Collection[str],
        now: Now,
    ) -> AddressHistory:
        """Return ``past`` with the addresses in DNS that are not listed, and what they await."""
        lb = self.lb
        unlisted = [a for a in published if a not in self.dampers and a not in lb.policy.fallback]
        if not (unlisted or lb.removed):
            self._removed = None
            return past if self.dampers else past._replace(missing=self._missing_sources())
        known = self._removed = self._removed or RemovedAddresses()
        known.update(lb, {*unlisted, *(one.address for one in lb.removed)}, votes, now.mono)
        self._evaluate_at(known.due_mono, now)
        waiting = [a for a in unlisted if a not in known.failed]
        dropped = known.dropped(lb, [a for a in unlisted if a in ours], self.empty_sources)
        is_protected = not (self.dampers and dropped.issuperset(waiting))
        return past._replace(
            removed=tuple(a for a in waiting if a in ours),
            new=[a for a in self._new_addresses if self.dampers[a].settled is None],
            missing=self._missing_sources() if is_protected else {},
            dropped=dropped,
            failed=known.failed if any(a in unlisted for a in known.healthy) else (),
        )

    def _missing_sources(self) -> dict[str, int]:
        """Return the discovery sources that have no result yet, each with its best priority."""
        return {s.place: min(one.priority for one in s.patterns) for s in self.lb.missing}

    def _track_outage_recovery(
        self, published: tuple[str, ...] | None, outages: OutageTracker, now: Now
    ) -> None:
        """Track the load balancer's recovery after all of its addresses were down.

        Recovery starts with the first healthy address, and ends after a grace period in which the
        others may recover too.
        """
        losses = outages.failures_of(self.lb.name)
        if losses is None or losses.down_since is None:
            self._recovering, self._recovering_until_mono = _NO_ADDRESSES, None
            return
        if self._recovering_until_mono is None:
            self._recovering = frozenset((*(published or ()), *self.desired.addresses))
            self._recovering_until_mono = now.mono + self.lb.policy.up_after_s + RETURN_S
        is_over = 0 < self.lb.policy.enough <= len(self.living)
        if is_over or now.mono >= self._recovering_until_mono:
            outages.end_total_outage(self.lb.name)
            self._recovering, self._recovering_until_mono = _NO_ADDRESSES, None
        else:
            self._evaluate_at(self._recovering_until_mono, now)

    def _record_overrides(
        self, overrides: Sequence[Override | None], standing: frozenset[str]
    ) -> None:
        """Record the override of each address, so that DNS changes can name the override that
        caused them.

        An override that has ended is remembered until DNS no longer reflects it, or until the
        agents' votes would have the same effect.
        """
        before, self._active_overrides = self._active_overrides, {}
        ended = self._ended | before
        self._ended = {}
        for one in self._addresses:
            said = [overrides[p] for p in one.positions] if overrides else []
            word = _combined_override_kind(said)
            if word is not None:
                self._active_overrides[one.address] = next(o for o in said if o and o.kind == word)
            elif order := ended.get(one.address):
                forced_up, published = order.kind == "force-up", one.address in standing
                if forced_up == published and (one.damper.state == "up") != forced_up:
                    self._ended[one.address] = order

    @property
    def healthy_count(self) -> int:
        """The number of healthy addresses, including those that await failback approval."""
        return len(self.living | self.awaiting) if self.awaiting else len(self.living)

    def override_of(self, address: str) -> Override | None:
        """Return the override or cordon that applied to an address in the last evaluation."""
        return self._active_overrides.get(address)

    def describe_causing_override(self, address: str, *, adds: bool) -> str | None:
        """Describe the override that added or withdrew an address, or return None."""
        if order := self._active_overrides.get(address):
            redundant = adds and self.dampers[address].damped_state == "living"
            told = (order.kind == "force-up") == adds and not redundant
            return explanations.describe_override_briefly(order) if told else None
        order = self._ended.get(address)
        told = order is not None and (order.kind == "force-up") != adds
        return (
            explanations.describe_override_briefly(order, ended=True)
            if order is not None and told
            else None
        )

    def _record_health_changes(self, votes: VoteCount, now: Now) -> None:
        """Record when endpoints change their health state, and which addresses change with them."""
        self.turned = []
        if not self._since_wall:
            known, self._known_since = self._known_since, {}
            self._since_wall = [known.get(e, now.wall) for e in self.lb.endpoints]
        all_states = votes.states
        states = bytes([all_states[i] for i in self.indexes])
        if states == self._states:
            return
        changed = {p for p, state in enumerate(states) if state != self._states[p]}
        self._since_wall = [now.wall if p in changed else s for p, s in enumerate(self._since_wall)]
        self._states = states
        for one in self._addresses:
            if not changed.isdisjoint(one.positions):
                for places in one.roles.values() or [range(len(one.positions))]:
                    self._note_transition(one, [one.positions[i] for i in places], votes)

    def _note_transition(self, one: _Address, positions: Sequence[int], votes: VoteCount) -> None:
        """Add an entry to ``turned`` if the checks of one address and priority have a new state."""
        worst = min(positions, key=lambda p: _STATES_WORST_FIRST.index(self._states[p]))
        endpoint, state, index = self.lb.endpoints[worst], self._states[worst], self.indexes[worst]
        is_unseen = state == DOWN and endpoint.address in self.lb.visits.unseen
        if state == self._logged[worst] or is_unseen:
            return
        for position in positions:
            self._logged[position] = state
        sentence = explanations.describe_state_change(votes.verdict(index), index, votes.details)
        is_unanimous = all(self._states[p] == state for p in one.positions)
        name = endpoint_name(one.address) if is_unanimous else self.lb.display_names[endpoint.id]
        self.turned.append(f"{name}: {sentence}")

    def _time_replacement_wait(self, now: Now) -> None:
        """Track how long newly configured addresses have been waiting for their first health
        result.

        Meanwhile, the addresses that they replace stay in DNS. This also schedules an evaluation
        for when the wait exceeds `_REPLACEMENT_WAIT_S_MAX`.
        """
        if not self.desired.awaited:
            self._awaiting_since_mono = None
            return
        if self._awaiting_since_mono is None:
            self._awaiting_since_mono = now.mono
        self._evaluate_at(self._awaiting_since_mono + _REPLACEMENT_WAIT_S_MAX, now)

    def _record_decision(self, desired: DesiredAddresses, now: Now) -> None:
        """Store the desired addresses, and add them to the decision history if they changed."""
        same = desired.addresses == self.desired.addresses and desired.rule == self.desired.rule
        if not (self.decided and same):
            decision = Decision(now.wall, desired.addresses, desired.rule, desired.sentence)
            self._history = (*self._history, decision)[-_DECISIONS_KEPT_MAX:]
        self.desired, self.decided = desired, True
        if self._ended:
            # A healthy standby stays out of DNS when its override ends, so the end of that override
            # is not the cause of a later failover to it.
            standby = self.living.difference(desired.addresses)
            self._ended = {a: order for a, order in self._ended.items() if a not in standby}

    def _awaits_first_health(self, candidates: list[AddressCandidate], now: Now) -> bool:
        """Return whether new addresses are in the normal wait for their first health state.

        The wait is not normal while a published address is down. This also schedules an evaluation
        for when the first check results become overdue.
        """
        if any(c.published and not (c.lives or c.unsure or c.is_taken_out) for c in candidates):
            return False
        if any(c.up_after_s and self.dampers[c.address].settled is None for c in candidates):
            return True
        if not (candidates and all(c.is_unchecked for c in candidates)):
            return False
        if self._first_check_due_mono is None:
            self._first_check_due_mono = now.mono + _FIRST_CHECK_WAIT_S
        self._evaluate_at(self._first_check_due_mono, now)
        return now.mono < self._first_check_due_mono

    def freeze(self, sentence: str, published: tuple[str, ...] | None) -> None:
        """Freeze the load balancer after an error, keeping what is published until a reload."""
        self.frozen = sentence
        self.due_mono, self.is_dying = None, False
        self.desired = DesiredAddresses(published or (), "frozen", sentence)
        self.view = LoadBalancerView(
            name=self.lb.name,
            zone=self.zone,
            state="unknown",
            living=0,
            total=len(self._rows),
            disputed=(),
            desired=self.desired.addresses,
            published=published,
            rule="frozen",
            sentence=sentence,
            frozen=sentence,
            history=self._history,
            ttl=self.ttl or self.lb.policy.ttl,
            min_published=self.lb.min_published_count,
            draw=tuple,
        )

    def _to_view(
        self,
        candidates: list[AddressCandidate],
        votes: VoteCount,
        overrides: Sequence[Override | None],
        published: tuple[str, ...] | None,
        cordon_note: str,
        now: Now,
    ) -> LoadBalancerView:
        expected = candidates
        if 0 < self.lb.policy.enough <= sum([c.lives for c in candidates]):
            # Once the number of healthy addresses reaches the `enough` setting, treat the unhealthy
            # ones as drained so that they raise no alert.
            expected = [c if c.lives else c._replace(drained=True) for c in candidates]
        living, deaths = self._count_endpoints(expected)
        state, sentence = _overall_state(expected), self.desired.sentence
        if self.lb.policy.is_cname and not self.unsure.isdisjoint(self.desired.addresses):
            # Clients get only the published target, so its unknown health makes the whole load
            # balancer unknown.
            state = "unknown"
        if self.unserved:
            state = "down" if state == "down" else "unknown"
            sentence = f"not updated, because {self.unserved}"
        return LoadBalancerView(
            name=self.lb.name,
            zone=self.zone,
            state=state,
            living=living,
            total=len(self._rows),
            disputed=self._disputed_endpoints(votes),
            desired=self.desired.addresses,
            published=published,
            rule=self.desired.rule,
            sentence=sentence,
            frozen=None,
            history=self._history,
            ttl=self.ttl or self.lb.policy.ttl,
            min_published=self.lb.min_published_count,
            draw=self._endpoint_views(candidates, votes, overrides, now),
            families_lost=families_lost(expected, self.desired.addresses, published)
            if self._is_mixed
            else (),
            ignored_cordons=cordon_note,
            awaited=self.desired.awaited if self._is_replacement_overdue(now) else (),
            unserved=bool(self.unserved),
            ttl_is_minimum=self.ttl_is_minimum,
            owned_ttl=self.owned_ttl,
            is_new=state == "unknown" and self._awaits_first_health(candidates, now),
            sources=tuple(source.place for source in self.lb.sources),
            dead=sum([death.endpoints for death in deaths]),
            sites=count_by_site(self.lb.sites, expected),
            deaths=tuple(deaths),
            down_since=self._down_since() if DOWN in self._states else {},
            failure=self._describe_failure(deaths[0].address, votes) if deaths else "",
            overridden_up=tuple(
                (address, override)
                for address, override in self._active_overrides.items()
                if state == "down" and self.dampers[address].state == "up"
            ),
            flapping=tuple(
                (address, flaps)
                for address, damper in (self.dampers.items() if self.flaps else ())
                if (flaps := damper.flap_count(now.mono))
            ),
        )

    def _count_endpoints(self, expected: list[AddressCandidate]) -> tuple[int, list[DownAddress]]:
        """Return the number of healthy endpoints, and the addresses that are down."""
        living, deaths = 0, []
        for address, candidate in zip(self._addresses, expected, strict=True):
            if candidate.lives:
                living += address.endpoints
            elif not (candidate.unsure or candidate.is_taken_out):
                deaths.append(
                    DownAddress(
                        address.address,
                        self.lb.sites.get(address.address, ""),
                        address.endpoints,
                        candidate.lived_mono,
                        candidate.published,
                    )
                )
        return living, deaths

    def _describe_failure(self, address: str, votes: VoteCount) -> str:
        """Name a failed address with the agents' reason, or return "" if they give none."""
        pairs = zip(self.lb.endpoints, self.indexes, strict=True)
        reasons = (votes.details.why_down(i) for one, i in pairs if one.address == address)
        reason = next(filter(None, reasons), None)
        return "" if reason is None else f"{address.removesuffix('.')}: {reason}"

    def _down_since(self) -> dict[str, float]:
        """Return the time at which each down address went down.

        An address with several endpoints gets the earliest time. Addresses that have never been
        healthy are left out, because they count as unknown.
        """
        found: dict[str, float] = {}
        serving = {
            one.address
            for one in self._addresses
            if one.roles
            and one.best_available_priority([VOTE_WORDS[self._states[p]] for p in one.positions])[1]
            != "down"
        }
        serving |= self.lb.visits.unseen
        for endpoint, state, since in zip(
            self.lb.endpoints, self._states, self._since_wall, strict=True
        ):
            if state == DOWN and endpoint.address not in serving:
                found[endpoint.address] = min(since, found.get(endpoint.address, since))
        return found

    def _is_replacement_overdue(self, now: Now) -> bool:
        since_mono = self._awaiting_since_mono
        return since_mono is not None and now.mono >= since_mono + _REPLACEMENT_WAIT_S_MAX

    def _disputed_endpoints(self, votes: VoteCount) -> tuple[str, ...]:
        """Return the names of the endpoints with both up and down votes but no majority."""
        if UNKNOWN not in self._states:
            return ()
        names = (
            self.lb.display_names[self.lb.endpoints[position].id]
            for position, index in enumerate(self.indexes)
            if votes.states[index] == UNKNOWN and votes.ups[index] and votes.downs[index]
        )
        return tuple(dict.fromkeys(names))

    def _endpoint_views(
        self,
        candidates: list[AddressCandidate],
        votes: VoteCount,
        overrides: Sequence[Override | None],
        now: Now,
    ) -> Callable[[], tuple[EndpointView, ...]]:
        """Return a function that builds the endpoint views of this evaluation on demand."""
        endpoints, indexes, since = self.lb.endpoints, self.indexes, self._since_wall
        plain, unseen = frozenset(self.lb.visits.checks), self.lb.visits.unseen
        rows, lacks_role_check = self._rows, self.lb.lacks_role_check
        desired = frozenset(self.desired.addresses)
        shown = {
            c.address: self._address_status(a, c, desired, now)
            for a, c in zip(self._addresses, candidates, strict=True)
        }

        def draw() -> tuple[EndpointView, ...]:
            views = []
            for row in rows:
                # For an endpoint with several checks, show the first check that is in the worst
                # state.
                position = row[0]
                if len(row) > 1:
                    position = min(
                        row, key=lambda p: _STATES_WORST_FIRST.index(votes.states[indexes[p]])
                    )
                endpoint = endpoints[row[0]]
                index, one = indexes[position], shown[endpoint.address]
                override = overrides[position] if overrides else None
                verdict = votes.verdict(index)
                text = explanations.describe_endpoint(
                    verdict, index, votes.details, override, one.waiting_s, one.flaps
                )
                if verdict.state == "down" and endpoint.address in unseen:
                    verdict = verdict._replace(state="unknown")
                    text += "; its health counts as unknown until it passes an auto-detected check"
                elif verdict.state == "up" and lacks_role_check(
                    endpoint.address, endpoint.priority
                ):
                    verdict = verdict._replace(state="unknown")
                    text += "; its health counts as unknown, because no check verifies its role"
                text = _add_address_status(text, one, verdict.state, override)
                request = endpoints[position].monitor
                if is_options_check(request):
                    text = f"OPTIONS request: {text}"
                else:
                    request = endpoint.monitor
                views.append(
                    EndpointView(
                        endpoint,
                        verdict,
                        one.counts_as,
                        since[position],
                        override,
                        one.published,
                        one.flaps,
                        text,
                        index,
                        one.settles_wall,
                        client_url(request) if plain and endpoint in plain else "",
                        tuple([indexes[p] for p in row if p != position]) if len(row) > 1 else (),
                    )
                )
            return tuple(views)

        return draw

    def _address_status(
        self, one: _Address, candidate: AddressCandidate, desired: frozenset[str], now: Now
    ) -> _AddressStatus:
        damper = one.damper
        waiting_s = damper.required_duration_s(self.lb.policy, now.mono)
        return _cached_address_status(
            _counts_as(candidate),
            candidate.published,
            damper.flap_count(now.mono) if damper.flaps else 0,
            waiting_s,
            None if waiting_s is None else damper.since_wall + waiting_s,
            one.address in self.awaiting,
            bool(one.roles) and candidate.lives and damper.state == "up",
            candidate.priority if candidate.lives and one.address not in desired else None,
        )


def _state_with_force_up(override: Override | None, state: int) -> VerdictState:
    """Return an endpoint's health state, or "up" if an operator forced it up."""
    if override is not None and override.kind == "force-up":
        return "up"
    return VOTE_WORDS[state]


def _counts_as(candidate: AddressCandidate) -> CountsAs:
    if candidate.spare == "return":
        return "living"
    if candidate.drained:
        return "drained"
    if candidate.lives:
        return "living"
    return "unknown" if candidate.unsure else "dead"


def _overall_state(candidates: list[AddressCandidate]) -> LoadBalancerState:
    """Return the load balancer's overall state, ignoring drained addresses."""
    wanted = [c for c in candidates if not c.drained]
    living = sum([c.lives for c in candidates])
    if living and living == len(wanted):
        return "healthy"
    if living:
        return "degraded"
    return "unknown" if any(c.unsure for c in wanted) or not candidates else "down"
