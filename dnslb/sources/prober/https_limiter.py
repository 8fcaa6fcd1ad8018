"""How many https checks are made at once: as many as this machine and the servers have time for.

A TLS handshake takes milliseconds of CPU at both ends. If more began than can be done in time, all
of them would time out, and none would ever succeed.
"""

from __future__ import annotations

import math
from collections.abc import Container
from typing import NamedTuple

import trio

from dnslb.net.clock import mono_s

AT_ONCE_MIN = 32
AT_ONCE_MAX = 10_000
GROWTH = 0.5
"""For each answer that comes soon. With more, the first late answer would come too late to tell."""
CAREFUL_GROWTH = 8.0
"""The same for all answers of one round trip together, above half of what was too much."""
LATE_MAX = 3.0
LATE_SHARE = 0.125
"""As many late answers are too much. Each one in time makes up for a share of one: a few servers
that hang say nothing of the others."""
FORGETTING = 1.0001
"""By this, what an endpoint usually takes grows with each answer that took longer."""

Place = tuple[str, int]


class Request(NamedTuple):
    """One that `Pace.enter` has let begin."""

    place: Place
    began_at: float
    timeout_s: float


class Pace:
    """`take_turn` lets one task by in each turn of the event loop, so that a handshake holds up
    nothing but the next one.

    Between `enter` and `leave` a request waits for its server. How many may do so grows while
    answers come soon, and is halved when several are late. An answer is late if it takes half of
    its time-out, and twice as long as that endpoint usually does. Silent hosts do not count, since
    `enter` comes after the connection is made.
    """

    def __init__(self) -> None:
        self._turns = trio.Lock()
        self._places = trio.CapacityLimiter(AT_ONCE_MIN)
        self._at_once = float(AT_ONCE_MIN)
        self._known_good = math.inf
        self._halved_at = -math.inf
        self._late = 0.0
        self._usual_s: dict[Place, float] = {}

    @property
    def is_busy(self) -> bool:
        """Whether answers wait for their turn."""
        return self._turns.locked() and self._turns.statistics().tasks_waiting > 0

    @property
    def backlog(self) -> int:
        """How many checks that have begun wait here."""
        waiting = self._turns.statistics().tasks_waiting if self._turns.locked() else 0
        if self._places.available_tokens <= 0:
            waiting += self._places.statistics().tasks_waiting
        return waiting

    async def take_turn(self) -> None:
        """Returns when there is time for what takes some milliseconds of CPU."""
        # Who lets go of the lock hands it on to the next turn of the event loop.
        async with self._turns:
            pass

    def retain(self, places: Container[Place]) -> None:
        """Forgets what is known of other places."""
        self._usual_s = {place: s for place, s in self._usual_s.items() if place in places}

    async def enter(self, whose: object, place: Place, timeout_s: float) -> Request:
        """Returns when a request may begin; `leave` has to follow."""
        await self._places.acquire_on_behalf_of(whose)
        return Request(place, mono_s(), timeout_s)

    def leave(self, whose: object, request: Request, delayed_s: float) -> None:
        """The request has ended. ``delayed_s``: for how long its answer waited for us."""
        self._places.release_on_behalf_of(whose)
        took_s = mono_s() - request.began_at - delayed_s
        usual_s = self._usual_s.get(request.place, 0.0)
        has_answered = took_s < 0.9 * request.timeout_s
        if has_answered:
            self._usual_s[request.place] = min(took_s, usual_s * FORGETTING or took_s)
        if has_answered and took_s < max(request.timeout_s / 2, 2 * usual_s):
            self._late = max(0.0, self._late - LATE_SHARE)
            is_known = self._at_once < self._known_good
            self._at_once += GROWTH if is_known else CAREFUL_GROWTH / self._at_once
        elif request.began_at > self._halved_at:  # others began before anybody knew
            self._late += 1
        if self._late >= LATE_MAX:
            self._halved_at, self._late = mono_s(), 0.0
            self._at_once /= 2
            self._known_good = self._at_once
        self._at_once = min(max(self._at_once, AT_ONCE_MIN), AT_ONCE_MAX)
        if self._places.total_tokens != int(self._at_once):
            self._places.total_tokens = int(self._at_once)
