"""Sparklines: short histories with one character per value, the newest on the right. No I/O."""

from collections.abc import Iterable

_BARS = "▁▂▃▄▅▆▇█"
_SHARE_BY_LEVEL = {"0": 0.0, **{str(level): (level - 0.5) / 8 for level in range(1, 9)}, "9": 1.0}
_BAR_THRESHOLDS_S = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0)
"""The durations at which each higher bar starts; a fixed scale keeps sparklines comparable."""


def health_sparkline(up_shares: Iterable[float | None], use_unicode: bool) -> str:
    """Draw a health sparkline, in which a higher bar means that more was down.

    Each value is the fraction that was up, or None if unknown. Only 1 gets the lowest bar, and only
    0 the highest. In ASCII, `D` means all down, `d` some down, `_` none down and `?` unknown.
    """
    return "".join([_share_glyph(up_share, use_unicode) for up_share in up_shares])


def _share_glyph(up_share: float | None, use_unicode: bool) -> str:
    if up_share is None:
        return "·" if use_unicode else "?"
    if up_share >= 1:
        return "▁" if use_unicode else "_"
    if up_share <= 0:
        return "█" if use_unicode else "D"
    return _BARS[6 - int(up_share * 6)] if use_unicode else "d"


def has_no_failures(up_shares: Iterable[float | None]) -> bool:
    """Return whether nothing was reported down in any of the values."""
    return all(up_share is None or up_share >= 1 for up_share in up_shares)


def parse_history(levels: str) -> list[float | None]:
    """Convert a `history` string of the control API to the values that `health_sparkline` takes.

    Unknown and unrecognized characters become None.
    """
    return [_SHARE_BY_LEVEL.get(level) for level in levels]


def duration_sparkline(durations_s: Iterable[float], use_unicode: bool) -> str:
    """Draw a sparkline of durations, from below 0.5 s (lowest bar) to 60 s or more (highest).

    In ASCII the bars are the digits 1 to 8.
    """
    bars = _BARS if use_unicode else "12345678"
    levels = [sum([seconds >= limit for limit in _BAR_THRESHOLDS_S]) for seconds in durations_s]
    return "".join([bars[level] for level in levels])
