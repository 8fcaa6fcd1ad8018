"""How often AutoDNS may be called, and who is next."""

from __future__ import annotations

import heapq
import itertools
from enum import Enum
from typing import Self

import trio

from dnslb.model.rate_limit import CallLimits, RateLimit
from dnslb.net.clock import mono_s

CALLS_PER_S = 2.5
LIMITS = CallLimits((RateLimit(30, 10.0),))
"""Three calls a second, taken over ten seconds."""
HALF_LIMITS = CallLimits((RateLimit(15, 10.0),))
"""With bulk calls, for the controller's routine calls and for the background comparison each."""
LAPSE_S = 2.0
"""After this time, other calls do not wait for a permit that was not given back."""


class Urgency(Enum):
    """How many seconds a call counts as having come later than it did."""

    FINISH = -7200.0  # a change that has begun: its write, and the reading after it
    UNREAD = -3600.0  # a zone whose marker was just taken, and that can't be written before
    CHANGE = 0.0  # a change that begins
    ROUTINE = 10.0  # comparisons, searches, the look at the password


class Permit:
    """Allows one call. As a context manager, it is given back at the end."""

    def __init__(self, budget: CallBudget) -> None:
        self._budget = budget
        self.is_in_use = False

    def use(self) -> bool:
        """To be called when the call begins. False if it has lapsed or was used: then nothing may
        be sent."""
        return self._budget._use(self)

    def give_back(self) -> None:
        """To be called when the request has been sent, or will not be. The wait for the next
        permit counts from here, since connecting can take longer than that wait."""
        self._budget._give_back(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.give_back()


class _Ticket:
    """A waiting call. They are ordered by the time at which they count as having come."""

    def __init__(self, order: tuple[float, int]) -> None:
        self.order = order
        self.woken = trio.Event()

    def __lt__(self, other: _Ticket) -> bool:
        return self.order < other.order


class CallBudget:
    """Permits at ``calls_per_s`` at most; share one among all that use the same egress address.

    AutoDNS grants 3 requests a second to each address that they come from, whatever the account. A
    token bucket of capacity one that is empty at the start stays below that, even in a process that
    is restarted in a loop. No permit is given while another one is out. Permits are given in order
    of arrival, shifted by how long each urgency may wait, so nobody waits for ever.
    """

    def __init__(self, calls_per_s: float = CALLS_PER_S) -> None:
        if calls_per_s <= 0:
            raise ValueError(f"calls_per_s must be above 0, not {calls_per_s}")
        self.calls_per_s = calls_per_s
        self._interval_s = 1.0 / calls_per_s
        self._due_mono = -1.0
        self._out: Permit | None = None
        self._lapses_mono = 0.0
        self._waiting: list[_Ticket] = []
        self._numbers = itertools.count()

    async def acquire(self, urgency: Urgency) -> Permit:
        """Waits for its turn, then for the next token. When cancelled, nothing is used up."""
        await trio.lowlevel.checkpoint()
        self._begin()
        ticket = _Ticket((mono_s() + urgency.value, next(self._numbers)))
        heapq.heappush(self._waiting, ticket)
        self._wake_next()
        try:
            while (free_mono := self._free_mono(ticket)) > mono_s():
                with trio.CancelScope(deadline=free_mono):
                    await ticket.woken.wait()
                ticket.woken = trio.Event()
            self._out = Permit(self)
            self._lapses_mono = mono_s() + LAPSE_S
            return self._out
        finally:
            self._waiting.remove(ticket)
            heapq.heapify(self._waiting)
            self._wake_next()

    def hold(self, seconds: float) -> None:
        """Gives no permit for this time."""
        self._begin()
        self._due_mono = max(self._due_mono, mono_s() + seconds)

    def _begin(self) -> None:
        """The first token is as far away as any other. Here, since clocks run only in a run."""
        if self._due_mono < 0:
            self._due_mono = mono_s() + self._interval_s

    def _free_mono(self, ticket: _Ticket) -> float:
        """The instant at which this one may go, as far as is known now."""
        if self._waiting[0] is not ticket:
            return float("inf")
        return self._due_mono if self._out is None else max(self._due_mono, self._lapses_mono)

    def _wake_next(self) -> None:
        if self._waiting:
            self._waiting[0].woken.set()

    def _use(self, permit: Permit) -> bool:
        if permit is not self._out or permit.is_in_use or mono_s() >= self._lapses_mono:
            return False
        permit.is_in_use = True
        self.hold(self._interval_s)
        return True

    def _give_back(self, permit: Permit) -> None:
        if permit.is_in_use:
            permit.is_in_use = False
            self.hold(self._interval_s)
        if permit is self._out:
            self._out = None
            self._wake_next()
