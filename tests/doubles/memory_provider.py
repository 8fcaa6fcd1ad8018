"""A provider that keeps its zones in memory and is as strict as a real one.

It compares before it writes, and refuses what others refuse. A write happens whole and at one
instant, or not at all. Tests can inject the faults that real providers show.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Literal, get_args

import trio

from dnslb.errors import OutcomeUnknown, ProviderConflict, ProviderError, ProviderRefusal
from dnslb.model.cname import CNAME, MANAGED_RTYPES
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import Capabilities, Plan, RRset, RRsetKey, WriteReceipt, ZoneReading
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.model.names import most_specific_zone
from dnslb.providers.common import marker
from dnslb.providers.common.cname import (
    cname_conflict,
    cname_names,
    conflict_error,
    with_cname_blockers,
)

CallKind = Literal["find_zone", "read", "prepare", "send", "fence"]
WRITES_KEPT_MAX = 10_000


@dataclass(frozen=True, slots=True)
class _Fault:
    error: ProviderError | None = None
    delay_s: float = 0.0
    takes_effect: bool = False


@dataclass(slots=True)
class _Zone:
    rrsets: dict[RRsetKey, RRset] = field(default_factory=dict)
    marker: FencingToken | None = None
    listed_names: tuple[str, ...] = ()
    serial: int = 1


def _cname_rrset(name: str, target: str) -> RRset:
    return RRset(RRsetKey(name, CNAME), 60, (f"{target}.",))


class MemoryProvider:
    """An in-memory provider, in which ``rrsets_by_zone`` has each zone's initial RRsets.

    ``fence`` is used if the capabilities include ``marked``. ``writes`` holds the most recently
    applied plans, and ``calls`` counts the calls.
    """

    def __init__(
        self,
        rrsets_by_zone: Mapping[str, Iterable[RRset]],
        *,
        cname_targets_by_name: Mapping[str, str] | None = None,
        capabilities: Capabilities | None = None,
    ) -> None:
        self._zones_by_name = {
            zone: _Zone({r.key: r for r in rrsets}) for zone, rrsets in rrsets_by_zone.items()
        }
        for name, target in (cname_targets_by_name or {}).items():
            self._zone_of(name).rrsets[RRsetKey(name, CNAME)] = _cname_rrset(name, target)
        self._capabilities = capabilities or Capabilities()
        self._faults_by_call: dict[CallKind, deque[_Fault]] = {}
        self.writes: deque[Plan] = deque(maxlen=WRITES_KEPT_MAX)
        self.calls: dict[CallKind, int] = dict.fromkeys(get_args(CallKind), 0)
        self.fence = MemoryFence(self._zones_by_name, partial(self._inject_fault, "fence"))

    # What a test may do behind the controller's back.

    def rrset(self, name: str, rtype: str) -> RRset | None:
        """Return the current RRset."""
        return self._zone_of(name).rrsets.get(RRsetKey(name, rtype))

    def edit_rrset(self, key: RRsetKey, rrset: RRset | None) -> None:
        """Change or delete an RRset externally."""
        zone = self._zone_of(key.name)
        zone.rrsets.pop(key, None)
        if rrset is not None:
            values = tuple(value.lower() for value in rrset.values)
            zone.rrsets[key] = replace(rrset, values=values) if key.rtype == CNAME else rrset
        zone.serial += 1

    def set_cname(self, name: str, target: str) -> None:
        """Replace a name's records with a CNAME externally."""
        zone = self._zone_of(name)
        zone.rrsets = {k: r for k, r in zone.rrsets.items() if k.name != name}
        zone.rrsets[RRsetKey(name, CNAME)] = _cname_rrset(name, target)
        zone.serial += 1

    def fail_next(self, call_kind: CallKind, error: ProviderError, count: int = 1) -> None:
        """The next calls of this kind raise; nothing is written."""
        self._add_fault(call_kind, _Fault(error=error), count)

    def delay_next(self, call_kind: CallKind, delay_s: float, count: int = 1) -> None:
        """The next calls of this kind take so long; a write takes place at the end."""
        self._add_fault(call_kind, _Fault(delay_s=delay_s), count)

    def lose_next_response(self, *, takes_effect: bool) -> None:
        """Make the next `send` raise `OutcomeUnknown`. With ``takes_effect``, the write is still
        applied.
        """
        error = OutcomeUnknown("The write was sent and no answer came; reading again.")
        self._add_fault("send", _Fault(error=error, takes_effect=takes_effect), 1)

    # The port.

    @property
    def capabilities(self) -> Capabilities:
        return self._capabilities

    async def find_zone(self, name: str) -> str | None:
        await self._inject_fault("find_zone")
        return most_specific_zone(name, self._zones_by_name)

    async def read(
        self,
        zone: str,
        names: frozenset[str],
        *,
        scan: bool = False,
        configured: frozenset[RRsetKey] = frozenset(),
    ) -> ZoneReading:
        await self._inject_fault("read")
        zone_state = self._get_zone(zone)
        rrsets_by_key = {k: r for k, r in zone_state.rrsets.items() if k.name in names}
        return ZoneReading(
            zone=zone,
            names=names,
            rrsets={k: r for k, r in rrsets_by_key.items() if k.rtype in MANAGED_RTYPES},
            cnames={k.name: r.values[0][:-1] for k, r in rrsets_by_key.items() if k.rtype == CNAME},
            basis=zone_state.serial,
            blockers=with_cname_blockers(
                {}, cname_names(configured), partial(self._cname_conflict, zone)
            ),
        )

    def _cname_conflict(self, zone: str, name: str) -> Blocker | None:
        rtypes = (key.rtype for key in self._get_zone(zone).rrsets if key.name == name)
        return cname_conflict(name, zone, rtypes)

    async def prepare(self, plan: Plan, token: FencingToken) -> PreparedMemoryWrite:
        await self._inject_fault("prepare")
        self._check_preconditions(plan, token)
        return PreparedMemoryWrite(self, plan, token)

    async def apply(self, plan: Plan, token: FencingToken) -> WriteReceipt:
        """Carries out a prepared write; for `PreparedMemoryWrite` alone."""
        fault = await self._delay_and_pop_fault("send")
        if fault.error is not None and not fault.takes_effect:
            raise fault.error
        self._check_preconditions(plan, token)
        zone = self._get_zone(plan.zone)
        for change in plan.changes:
            zone.rrsets.pop(change.key, None)
            if change.after is not None:
                zone.rrsets[change.key] = replace(change.after, basis=None)
        zone.serial += 1
        self.writes.append(plan)
        if fault.error is not None:
            raise fault.error
        return WriteReceipt(
            rrsets=tuple(c.after for c in plan.changes if c.after is not None), basis=zone.serial
        )

    def _check_preconditions(self, plan: Plan, token: FencingToken) -> None:
        zone = self._get_zone(plan.zone)
        plan.validate({change.key.name for change in plan.changes})
        if self._capabilities.marked:
            marker.check_can_write(plan.zone, zone.marker, token)
        if len(plan.changes) > self._capabilities.batch_max:
            raise ProviderRefusal(
                f"A write to {plan.zone} has {len(plan.changes)} changes; at most "
                f"{self._capabilities.batch_max} are taken at once."
            )
        for change in plan.changes:
            if zone.rrsets.get(change.key) != change.before:
                raise ProviderConflict(f"{change.key} in {plan.zone} is not as it was read.")
            name, rtype = change.key
            if change.after is None:
                continue
            if rtype != CNAME and (name, CNAME) in zone.rrsets:
                raise ProviderConflict(f"{name} in {plan.zone} has become a CNAME.")
            if rtype == CNAME and (conflict := self._cname_conflict(plan.zone, name)):
                raise conflict_error(conflict, plan.zone)

    def _zone_of(self, name: str) -> _Zone:
        zone = most_specific_zone(name, self._zones_by_name)
        if zone is None:
            raise ProviderRefusal(f"{name} lies in no zone here.")
        return self._zones_by_name[zone]

    def _get_zone(self, zone: str) -> _Zone:
        if zone not in self._zones_by_name:
            raise ProviderRefusal(f"There is no zone {zone} here.")
        return self._zones_by_name[zone]

    def _add_fault(self, call_kind: CallKind, fault: _Fault, count: int) -> None:
        self._faults_by_call.setdefault(call_kind, deque()).extend([fault] * count)

    async def _delay_and_pop_fault(self, call_kind: CallKind) -> _Fault:
        self.calls[call_kind] += 1
        queued_faults = self._faults_by_call.get(call_kind)
        fault = queued_faults.popleft() if queued_faults else _Fault()
        await trio.sleep(fault.delay_s)
        return fault

    async def _inject_fault(self, call_kind: CallKind) -> None:
        fault = await self._delay_and_pop_fault(call_kind)
        if fault.error is not None:
            raise fault.error


class MemoryFence:
    """A `dnslb.ports.Fence` with an atomic compare-and-set."""

    def __init__(
        self, zones_by_name: Mapping[str, _Zone], inject_fault: Callable[[], Awaitable[None]]
    ) -> None:
        self._zones_by_name = zones_by_name
        self._inject_fault = inject_fault

    async def read(self, zone: str) -> FencingToken | None:
        await self._inject_fault()
        return self._get_zone(zone).marker

    async def take(
        self, zone: str, token: FencingToken, how: Takeover = Takeover()
    ) -> tuple[str, ...]:
        await self._inject_fault()
        marker.check_can_acquire(zone, self._get_zone(zone).marker, token, how)
        self._get_zone(zone).marker = token
        previous_names, self._get_zone(zone).listed_names = (
            self._get_zone(zone).listed_names,
            how.names,
        )
        return previous_names

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        await self._inject_fault()
        marker.check_can_reset(zone, self._get_zone(zone).marker, only)
        self._get_zone(zone).marker = None

    def _get_zone(self, zone: str) -> _Zone:
        if zone not in self._zones_by_name:
            raise ProviderRefusal(f"There is no zone {zone} here.")
        return self._zones_by_name[zone]


class PreparedMemoryWrite:
    """A prepared write, whose precondition is checked again when it is sent."""

    def __init__(self, provider: MemoryProvider, plan: Plan, token: FencingToken) -> None:
        self._provider = provider
        self._plan = plan
        self._token = token

    async def send(self) -> WriteReceipt:
        return await self._provider.apply(self._plan, self._token)

    async def aclose(self) -> None:
        """Do nothing, because there are no resources to release."""
        await trio.lowlevel.checkpoint()
