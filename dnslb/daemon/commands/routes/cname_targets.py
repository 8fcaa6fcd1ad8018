"""Looks up where the targets of dnslb's CNAME records lead, for drains. It works only on request.

A target that dnslb manages needs no lookup, because a drain follows that name's own records.

Other targets are looked up when a wait starts and when it ends. If that fails, their last known
addresses count.
"""

import math
from collections.abc import Awaitable, Callable, Set as AbstractSet
from dataclasses import dataclass, field

import trio

from dnslb.daemon.commands.routes.affected_records import values_in_use
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.cname import is_cname_target
from dnslb.model.names import plain_name
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import mono_s
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult

type LookUpTarget = Callable[[str], Awaitable[LookupResult[str]]]
"""Returns the addresses that clients get for a CNAME target, or raises `LookupFailed`."""
_PARALLEL_LOOKUPS_MAX = 20
_ADDRESS_RTYPES = ("A", "AAAA")


@dataclass
class _Target:
    addresses_by_rtype: dict[str, set[str]] = field(default_factory=dict)
    """The last known addresses. A record type is missing until a lookup of it has succeeded."""
    attempted_mono: float = -math.inf
    managed_name: str = ""
    """The first managed name in its chain of CNAMEs, if there is one."""


class CnameTargets:
    """The last known addresses of each target that dnslb does not manage."""

    def __init__(self, look_up: LookUpTarget) -> None:
        self._look_up = look_up
        self._targets: dict[str, _Target] = {}

    def leading_to(self, addresses: AbstractSet[str]) -> set[str]:
        """Return the targets that last resolved to one of ``addresses``."""
        return {
            name
            for name, target in self._targets.items()
            if any(not addresses.isdisjoint(known) for known in target.addresses_by_rtype.values())
        }

    def managed_by_target(self) -> dict[str, str]:
        """Return the managed name of each target that last resolved through one."""
        return {name: t.managed_name for name, t in self._targets.items() if t.managed_name}

    def unresolved(self, address: str) -> list[str]:
        """Return the targets that may lead to ``address``, because no lookup has succeeded."""
        if is_cname_target(address):
            return []
        rtype = rtype_of(address)
        return [name for name, t in self._targets.items() if rtype not in t.addresses_by_rtype]

    async def refresh(
        self, status: ControllerStatus, limit_s: float, age_s_max: float = 0.0
    ) -> None:
        """Repeat the lookups that are ``age_s_max`` old, oldest first, for at most ``limit_s``."""
        # A drained target counts too, because its name may come to need it.
        overridden = (value for _, value in status.operator.by_address)
        names = sorted(filter(is_cname_target, values_in_use(status).union(overridden)))
        managed = _managed_names(status) if names else set()
        self._targets = {
            name: self._targets.get(name) or _Target()
            for name in names
            if name.removesuffix(".") not in managed
        }
        due_mono = mono_s() - age_s_max
        due = [(name, t) for name, t in self._targets.items() if t.attempted_mono <= due_mono]
        if not due:
            return
        queue = iter(sorted(due, key=lambda item: item[1].attempted_mono))

        async def work() -> None:
            for name, target in queue:
                await self._update(name, target, managed)

        with trio.move_on_after(limit_s):
            async with trio.open_nursery() as nursery:
                for _ in range(min(len(due), _PARALLEL_LOOKUPS_MAX)):
                    nursery.start_soon(work)

    async def _update(self, name: str, target: _Target, managed: set[str]) -> None:
        try:
            result = await self._look_up(name)
        except LookupFailed:
            return  # The last known addresses stay; without any, `unresolved` lists the target.
        finally:
            target.attempted_mono = mono_s()
        target.managed_name = next((alias for alias in result.aliases if alias in managed), "")
        addresses = () if target.managed_name else result.records
        for rtype in _ADDRESS_RTYPES:
            if rtype != result.failed_rtype:
                target.addresses_by_rtype[rtype] = {a for a in addresses if rtype_of(a) == rtype}


def _managed_names(status: ControllerStatus) -> set[str]:
    """Return the names whose answers come from records that a drain follows."""
    names = [lb.name for lb in status.loadbalancers.values() if lb.published]
    names += (view.steered.name for view in status.steered.values() if view.state != "inactive")
    return set(map(plain_name, names))
