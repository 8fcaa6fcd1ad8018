"""When an operator's order that was given for some time is over (`safety.md` 5.6).

The wall clock can be wrong: after a boot until NTP has set it, or if its battery is empty. Boot
time is always right, but says nothing of the time before this process. So an order ends when the
wall clock says so, and this process has seen enough time pass.
"""

from __future__ import annotations

from collections.abc import Iterator

from dnslb.model.instant import Now
from dnslb.model.operator_commands import OperatorState, Override, Pause

STEADY_S = 60.0
"""The wall clock is trusted once nobody has set it for this long, also after a start."""
JUMP_S_MIN = 10.0
"""Slewing moves the clock by up to 1.8 s an hour, which is as long as nothing may happen here."""
_TOLERANCE_S = 1.0

Order = Override | Pause
_Period = tuple[float, float]
"""When an order was given and when it expires. Its copies at other providers share the period."""


class OrderEnds:
    """Call `look` at each step, and `adopt` with each new state."""

    def __init__(self) -> None:
        self._last: Now | None = None
        self._steady_boot = 0.0
        self._operator = OperatorState()
        self._ends_boot: dict[_Period, float] = {}

    def look(self, now: Now) -> float:
        """Returns by how many seconds somebody has set the wall clock since the last step; 0 if
        nobody did."""
        last, self._last = self._last, now
        jump_s = 0.0 if last is None else (now.wall - last.wall) - (now.boot - last.boot)
        if last is not None and abs(jump_s) < JUMP_S_MIN:
            return 0.0
        self._steady_boot = now.boot + STEADY_S
        return jump_s

    def adopt(self, operator: OperatorState, now: Now, *, first: bool) -> None:
        """``first``: these orders were given before this process began, so it cannot tell how much
        of their time has passed."""
        before, self._operator = self._operator, operator
        if operator.overrides is before.overrides and operator.pauses is before.pauses:
            return
        known, orders = set(_periods(before)), set(_periods(operator))
        self._ends_boot = {one: at for one, at in self._ends_boot.items() if one in orders}
        for created_wall, expires_wall in orders - known if not first else ():
            given_s, left_s = expires_wall - created_wall, expires_wall - now.wall
            # Another member's clock may have given it, and one of the two can be wrong.
            lasts_s = left_s if 0 < left_s < given_s else given_s
            self._ends_boot[created_wall, expires_wall] = now.boot + lasts_s - _TOLERANCE_S

    def left_s(self, order: Order, now: Now) -> float | None:
        """Seconds until it ends, if nobody sets the clock; None: it has no end."""
        if order.expires_wall is None:
            return None
        at_boot = self._ends_boot.get((order.created_wall, order.expires_wall), self._steady_boot)
        return max(order.expires_wall - now.wall, at_boot - now.boot, 0.0)


def _periods(operator: OperatorState) -> Iterator[_Period]:
    orders: list[Order] = [*operator.overrides.values(), *operator.pauses.values()]
    return ((one.created_wall, one.expires_wall) for one in orders if one.expires_wall is not None)
