"""Keeps one clock for each failed address of each name (`safety.md` 4.15).

`down-after`, the watchdog and the alerts all read these clocks. A clock belongs to the address, so
it outlives checks, load balancer objects and leases:

| the agents' majority             | effect                                     |
|----------------------------------|--------------------------------------------|
| down, as the votes were cast     | the clock starts, unless it is running     |
| down, and confirmed by anchors   | the time also counts towards `down-after`  |
| unknown                          | `down-after` pauses                        |
| up                               | the clock is deleted                       |
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.current_time import Now
from dnslb.model.state.stored_failures import FAILURE_EXPIRY_S, StoredFailure
from dnslb.model.votes.health import DOWN, UP

_NO_FAILURES: Mapping[str, FailureClock] = {}


@dataclass(slots=True)
class FailureClock:
    """The duration of one address's failure in one name."""

    since_mono: float
    """When a majority first voted the address down."""
    since_wall: float
    confirmed_mono: float | None = None
    """When this process first saw that majority; None since the address was last unchecked."""
    expires_mono: float = math.inf
    """When the clock is deleted, if the address has no checks."""
    counted_s: float = 0.0
    """The time that counted towards `down-after` before ``counting_mono``."""
    counting_mono: float | None = None
    """Since when time counts towards `down-after`, moved forward by stalls; None while paused."""
    counting_wall: float = 0.0

    def down_s(self, now_mono: float) -> float:
        """Return the time that has counted towards `down-after`."""
        if self.counting_mono is None:
            return self.counted_s
        return self.counted_s + now_mono - self.counting_mono

    def due_mono(self, down_after_s: float) -> float:
        """Return when the address will have been down that long; infinite while paused."""
        if self.counting_mono is None:
            return math.inf
        return self.counting_mono + down_after_s - self.counted_s

    def due_wall(self, down_after_s: float) -> float:
        """Return `due_mono` for display."""
        return self.counting_wall + down_after_s - self.counted_s

    def resume(self, now: Now) -> None:
        if self.counting_mono is None:
            self.counting_mono = now.mono
            self.counting_wall = now.wall

    def pause(self, now: Now) -> None:
        self.counted_s = self.down_s(now.mono)
        self.counting_mono = None


class FailureClocks:
    """The clocks of all names. Every member keeps them, with or without the lease."""

    def __init__(self) -> None:
        self._by_name: dict[str, dict[str, FailureClock]] = {}

    def of(self, name: str) -> Mapping[str, FailureClock]:
        """Return the clocks of a name, by address."""
        return self._by_name.get(name, _NO_FAILURES)

    def observe(
        self,
        lb: LoadBalancer,
        cast_states: Sequence[int],
        confirmed_states: Sequence[int],
        find_stored: Callable[[str], StoredFailure | None],
        now: Now,
    ) -> None:
        """Advance a name's clocks. The states cover its endpoints, and then the removed ones.

        ``find_stored`` returns what an earlier process or another member knew about an address.
        """
        if DOWN not in cast_states and lb.name not in self._by_name:
            return
        clocks = self._by_name.setdefault(lb.name, {})
        endpoints = (*lb.endpoints, *lb.removed)
        cast = address_states(endpoints, cast_states)
        is_confirmed = confirmed_states == cast_states
        confirmed = cast if is_confirmed else address_states(endpoints, confirmed_states)
        for address, state in cast.items():
            if state == UP:
                clocks.pop(address, None)
            elif state == DOWN and address not in clocks:
                clocks[address] = _start_clock(find_stored(address), now)
            if (clock := clocks.get(address)) is None:
                continue
            if state == DOWN and clock.confirmed_mono is None:
                clock.confirmed_mono = now.mono
            if confirmed[address] == DOWN:
                clock.resume(now)
            else:
                clock.pause(now)
        if not clocks:
            del self._by_name[lb.name]

    def configure(self, lbs_by_name: Mapping[str, LoadBalancer], now: Now) -> Iterator[None]:
        """Pause the clocks of the addresses that have no checks, and delete the expired ones."""
        for name, clocks in list(self._by_name.items()):
            lb = lbs_by_name.get(name)
            checked = {e.address for e in (*lb.endpoints, *lb.removed)} if lb else set()
            for address, clock in list(clocks.items()):
                if now.mono >= clock.expires_mono:
                    del clocks[address]
                elif address in checked:
                    clock.expires_mono = math.inf
                elif clock.expires_mono == math.inf:
                    clock.pause(now)
                    clock.confirmed_mono = None
                    clock.expires_mono = now.mono + FAILURE_EXPIRY_S
            if not clocks:
                del self._by_name[name]
            yield

    def discount_stall(self, stalled_s: float, now: Now) -> None:
        """Exclude a stall of the event loop from `down-after`."""
        for clocks in self._by_name.values():
            for clock in clocks.values():
                if clock.counting_mono is not None:
                    clock.counting_mono = min(now.mono, clock.counting_mono + stalled_s)


def _start_clock(stored: StoredFailure | None, now: Now) -> FailureClock:
    if stored is None or stored.is_expired(now):
        return FailureClock(now.mono, now.wall)
    age_s = stored.age_s + stored.elapsed_s(now)
    return FailureClock(now.mono - age_s, now.wall - age_s, counted_s=stored.down_s)


def address_states(endpoints: Sequence[Endpoint], states: Sequence[int]) -> dict[str, int]:
    """Return the majority's vote on each address, given that on each of ``endpoints``.

    An address is up if all checks of one priority pass, and down if a check of each one fails.
    """
    by_role: dict[tuple[str, int], int] = {}
    for endpoint, state in zip(endpoints, states, strict=True):
        role = (endpoint.address, endpoint.priority)
        if state == DOWN or by_role.get(role, UP) == UP:
            by_role[role] = state
    by_address: dict[str, int] = {}
    for (address, _), state in by_role.items():
        if state == UP or by_address.get(address, DOWN) == DOWN:
            by_address[address] = state
    return by_address
