"""Flap damping: how long a health state must last before an address follows it."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Literal

from dnslb.model.health import VerdictState
from dnslb.model.instant import Now
from dnslb.model.loadbalancer import (
    UP_AFTER_S,
    Policy,
)
from dnslb.model.stored_state import Flaps

UP_AFTER_S_MAX = 300.0
FLAP_WINDOW_S = 600.0
"""So long a quiet time halves the wait."""
FLAP_S = 300.0
"""A death so soon after a return is a flap; within `FLAP_WINDOW_S` where `up-after` is set."""
STEADY_S = 3600.0
WAITS_S = (0.0, 0.0, 0.5, 1.0, 2.0, UP_AFTER_S)
"""By the number of deaths within `STEADY_S`: how long an address waits that has not flapped, unless
`up-after` is set."""
_DEATHS_MAX = len(WAITS_S) - 1

Standing = Literal["living", "dead", "unknown"]


@dataclass(slots=True)
class FlapDamper:
    """How long the verdict on one address must stand before the address counts as living or dead.

    `up-after` doubles with each flap, up to five minutes, and halves after each ten quiet minutes.
    A flap is a loss soon after a return; the first publication is not a return. Without a flap, an
    address waits only if it has died several times within the hour. An unknown verdict is neither:
    the address keeps what it was settled to (`safety.md` 4.7).

    ``rose_mono``: when the present or last life began; None once it has ended. ``is_ordered``: an
    operator's order is on the address. ``is_planned``: it died under one, which says nothing about
    the server.
    """

    state: VerdictState = "unknown"
    since_mono: float = 0.0
    since_wall: float = 0.0
    settled: Literal["living", "dead"] | None = None
    lived_mono: float = float("-inf")
    returned_mono: float | None = None
    flaps: int = 0
    flaps_changed_mono: float = 0.0
    deaths_mono: tuple[float, ...] = ()
    rose_mono: float | None = None
    is_ordered: bool = False
    is_planned: bool = False

    def flap_count(self, mono: float) -> int:
        """Flaps that still weigh, after what the quiet minutes took off."""
        quiet = int(max(0.0, mono - self.flaps_changed_mono) // FLAP_WINDOW_S)
        return max(0, self.flaps - quiet)

    def death_count(self, mono: float) -> int:
        return sum([mono - died_mono < STEADY_S for died_mono in self.deaths_mono])

    def up_after_s(self, policy: Policy, mono: float) -> float:
        flaps = self.flap_count(mono)
        returns = self.settled == "dead" and not self.is_ordered
        if policy.returns_at_once and returns and not flaps:
            return WAITS_S[self.death_count(mono)]
        base = float(policy.up_after_s)
        doubled = base * 2.0 ** min(flaps, 30)
        return max(base, min(doubled, UP_AFTER_S_MAX))

    def turn(self, state: VerdictState, now: Now, *, is_ordered: bool = False) -> bool:
        """Sets the verdict; says whether it is another one. ``is_ordered``: as the attribute, which
        says how it was until now."""
        if state == self.state:
            return False
        if state == "up" and self.rose_mono is None:
            self.rose_mono = now.mono
        elif state == "down" and self.rose_mono is not None:
            self.is_planned = is_ordered or self.is_ordered
            if not self.is_planned:
                self._note_death(self.rose_mono, now.mono)
            self.rose_mono = None
        self.state, self.since_mono, self.since_wall = state, now.mono, now.wall
        return True

    def _note_death(self, rose_mono: float, mono: float) -> None:
        if not self.deaths_mono or self.deaths_mono[-1] <= rose_mono:  # else the leader told it
            self.deaths_mono = (*self.deaths_mono, mono)[-_DEATHS_MAX:]
        if self.settled == "dead" and (flaps := self.flap_count(mono)):
            # It died again while it waited to return: that was no quiet time.
            self.flaps, self.flaps_changed_mono = flaps, mono

    def stand_still(self, seconds: float, now: Now) -> None:
        """Our event loop stood still: for that long nobody saw whether "down" still stands."""
        if self.state == "down" and self.settled != "dead":
            self.since_mono = min(now.mono, self.since_mono + seconds)

    def settle(self, policy: Policy, published: bool, now: Now) -> float | None:
        """Settles a verdict that has stood long enough; returns when the next look is due.

        An address that is already in DNS counts as living as soon as it is up.
        """
        if self.state == "up":
            if self.settled != "living":
                due = self.since_mono + self.up_after_s(policy, now.mono)
                if now.mono < due and not published:
                    return due
                if self.settled == "dead" and not (self.is_planned or self.is_ordered):
                    self.returned_mono = now.mono
                self.settled = "living"
            self.lived_mono = now.mono
        elif self.state == "down" and self.settled != "dead":
            due = self.since_mono + policy.down_after_s
            if now.mono < due:
                return due
            if self.settled == "living":
                self._lose(policy, now.mono)
            self.settled = "dead"
        return None

    def _lose(self, policy: Policy, mono: float) -> None:
        self.lived_mono = self.since_mono
        if self.is_planned:
            return
        flap_s = FLAP_S if policy.returns_at_once else FLAP_WINDOW_S
        if self.returned_mono is not None and mono - self.returned_mono <= flap_s:
            self.flaps = min(self.flap_count(mono) + 1, _flaps_max(policy))
            self.flaps_changed_mono = mono
        self.returned_mono = None

    @property
    def standing(self) -> Standing:
        """What the address counts as now."""
        if self.state == "unknown" or self.settled is None:
            return "unknown"
        return self.settled

    def waiting_s(self, policy: Policy, mono: float) -> float | None:
        """How long the verdict must stand in all before it counts; None when it does, or when
        there is no verdict."""
        if self.state == "up" and self.settled != "living":
            return self.up_after_s(policy, mono)
        if self.state == "down" and self.settled != "dead":
            return policy.down_after_s
        return None

    @property
    def has_history(self) -> bool:
        """Whether `to_flaps` may have something to tell. Most addresses that are dead died once."""
        return bool(self.flaps) or self.returned_mono is not None or len(self.deaths_mono) > 1

    def to_flaps(self, mono: float) -> Flaps | None:
        """For the checkpoint; None when there is nothing worth remembering."""
        if not self.has_history:
            return None
        returned = self.returned_mono
        if returned is not None and mono - returned > FLAP_WINDOW_S:
            returned = None
        returned_age_s = None if returned is None else mono - returned
        if (count := self.flap_count(mono)) or not (deaths := self.death_count(mono)):
            if not count and returned is None:
                return None
            changed_age_s = max(0.0, mono - self.flaps_changed_mono) % FLAP_WINDOW_S
            return Flaps(count, returned_age_s, changed_age_s)
        if deaths == 1 and returned is None:
            return None
        return Flaps(-deaths, returned_age_s, max(0.0, mono - self.deaths_mono[-1]))

    def restore(self, flaps: Flaps, older_s: float, mono: float) -> None:
        """Adopts what was stored ``older_s`` seconds ago, where that counts more flaps or deaths
        than this process has seen."""
        changed_mono = mono - flaps.changed_age_s - older_s
        unseen = min(abs(flaps.count), _DEATHS_MAX) - self.death_count(mono - older_s)
        if unseen > 0:
            deaths_mono = sorted((*self.deaths_mono, *[changed_mono] * unseen))
            self.deaths_mono = tuple(deaths_mono[-_DEATHS_MAX:])
        remembered = FlapDamper(flaps=max(0, flaps.count), flaps_changed_mono=changed_mono)
        if remembered.flap_count(mono) >= self.flap_count(mono):
            self.flaps, self.flaps_changed_mono = remembered.flaps, changed_mono
            if flaps.returned_age_s is None and changed_mono > (self.returned_mono or math.inf):
                # The leader saw the end of this return first, so the flap is counted.
                self.returned_mono = None
        if flaps.returned_age_s is not None and self.settled != "dead":
            returned_mono = mono - flaps.returned_age_s - older_s
            self.returned_mono = max(returned_mono, self.returned_mono or returned_mono)


def _flaps_max(policy: Policy) -> int:
    """With more flaps `up-after` would not be longer, only halve later."""
    return max(1, math.ceil(math.log2(UP_AFTER_S_MAX / max(policy.up_after_s, 0.1))))
