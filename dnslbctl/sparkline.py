"""Small histories as one line of text, a cell a value, the newest at the right; pure."""

from __future__ import annotations

from collections.abc import Iterable

_BARS = "▁▂▃▄▅▆▇█"
_SHARES = {
    "0": 0.0,
    **{str(level): (level - 0.5) / 8 for level in range(1, 9)},
    "9": 1.0,
}
_SLOW_S = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0)
"""Where the next higher bar begins. A fixed scale: two strips can be compared."""


def health(values: Iterable[float | None], unicode: bool) -> str:
    """Shares from 0 (none is up) to 1 (all are up); None: nobody knew. Trouble stands out: the
    more are down, the higher the bar. Only 1 has the lowest one, and only 0 the highest. Without
    Unicode: ``D`` if all are down, ``d`` if some are, ``_`` if none is, ``?``."""
    return "".join([_share(value, unicode) for value in values])


def _share(value: float | None, unicode: bool) -> str:
    if value is None:
        return "·" if unicode else "?"
    if value >= 1:
        return "▁" if unicode else "_"
    if value <= 0:
        return "█" if unicode else "D"
    return _BARS[6 - int(value * 6)] if unicode else "d"


def is_quiet(values: Iterable[float | None]) -> bool:
    """Whether nobody saw anything down."""
    return all(value is None or value >= 1 for value in values)


def shares(levels: str) -> list[float | None]:
    """For `health`, from a ``history`` as the control API tells it. What it calls unknown, and
    what we do not know, is None."""
    return [_SHARES.get(level) for level in levels]


def times(seconds: Iterable[float], unicode: bool) -> str:
    """Durations: the lowest bar is below half a second, the highest at least a minute. Without
    Unicode: the digits 1 to 8."""
    bars = _BARS if unicode else "12345678"
    return "".join([bars[sum([value >= limit for limit in _SLOW_S])] for value in seconds])
