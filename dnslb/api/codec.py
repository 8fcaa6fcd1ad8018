"""Size-limited JSON encoding and RFC 3339 timestamps for the control API.

There is no schema validation: callers check the fields that they need. Input that is too large or
cannot be decoded raises `Malformed`.

All times are UTC, and no clock or time zone is read.
"""

import json
import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache

BODY_BYTES_MAX = 64 * 1024 * 1024
"""The largest response that a client accepts; ample for 20,000 endpoints and 99 agents."""

REQUEST_BYTES_MAX = 256 * 1024
"""The largest request body that the daemon accepts."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The calendar repeats every 400 years. Counting whole cycles separately keeps times outside the
# years 1 to 9999, which a query can name, from overflowing `datetime`.
_CYCLE_YEARS = 400
_CYCLE_S = 146_097 * 86_400
_TIME = r"(?as)(\d{4})-(\d\d)-(\d\d)[Tt ](.*)(?:[Zz]|([+-])(\d\d):(\d\d))"


class Malformed(ValueError):
    """The input is not in the expected format. The message states what was expected."""


_encoder = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False)


def encode(value: object) -> bytes:
    """Encode ``value`` as compact UTF-8 JSON. A lone surrogate becomes a question mark."""
    return _encoder.encode(value).encode("utf-8", "replace")


def decode(data: bytes, bytes_max: int = BODY_BYTES_MAX) -> object:
    """Decode a JSON document. Raises `Malformed` if it is invalid or larger than ``bytes_max``."""
    if len(data) > bytes_max:
        raise Malformed(f"JSON document too large: {len(data)} bytes (limit {bytes_max})")
    try:
        value: object = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise Malformed(f"invalid JSON: {error}") from error
    return value


def to_time(wall_s: float) -> str:
    """Format a Unix timestamp as RFC 3339 in UTC, to the millisecond: ``2026-01-31T03:12:00.250Z``.

    Whole seconds are written without a fraction.
    """
    hour_count, milliseconds = divmod(round(wall_s * 1000), 3_600_000)
    minute, milliseconds = divmod(milliseconds, 60_000)
    second, milliseconds = divmod(milliseconds, 1000)
    fraction = f".{milliseconds:03}" if milliseconds else ""
    return f"{_date_and_hour(hour_count)}:{minute:02}:{second:02}{fraction}Z"


@lru_cache(maxsize=256)
def _date_and_hour(hour_count: int) -> str:
    """Format an hour since the epoch as ``2026-01-31T03``. The cache holds those of a week."""
    cycle_count, hours = divmod(hour_count, _CYCLE_S // 3600)
    utc_time = _EPOCH + timedelta(hours=hours)
    return f"{utc_time.year + cycle_count * _CYCLE_YEARS:04}-{utc_time:%m-%dT%H}"


@lru_cache(maxsize=128)  # The changes and endpoints of one failover share their time.
def from_time(text: str) -> float:
    """Parse an RFC 3339 time with ``Z`` or an offset into a Unix timestamp. Raises `Malformed`."""
    try:
        if (match := re.fullmatch(_TIME, text)) is None:
            raise ValueError
        year, month, day, clock, sign, offset_hours, offset_mins = match.groups("0")
        cycle_count, years_into_cycle = divmod(int(year) - _EPOCH.year, _CYCLE_YEARS)
        date = datetime(_EPOCH.year + years_into_cycle, int(month), int(day), tzinfo=UTC)
        offset_s = (int(offset_hours) * 3600 + int(offset_mins) * 60) * (-1 if sign == "-" else 1)
        return date.timestamp() + cycle_count * _CYCLE_S + to_second_of_day(clock) - offset_s
    except ValueError:
        raise Malformed(
            f"{text[:40]!r} is not an RFC 3339 time like 2026-01-31T03:12:00Z"
        ) from None


def to_second_of_day(clock: str) -> float:
    """Parse ``HH:MM`` or ``HH:MM:SS[.fff]`` into seconds since midnight. Raises ValueError."""
    whole_seconds, dot, fraction = clock.partition(".")
    numbers = [_number(part) for part in whole_seconds.split(":")]
    if any(len(part) != 2 for part in whole_seconds.split(":")) or (dot and len(numbers) != 3):
        raise ValueError(f"{clock[:20]!r} is not a time of day such as 03:12 or 03:12:30")
    hour, minute, second = (*numbers, 0) if len(numbers) == 2 else numbers
    if hour > 23 or minute > 59 or second > 60:
        raise ValueError(f"{clock[:20]!r} is not a time of day such as 03:12 or 03:12:30")
    fraction_s = _number(fraction[:9]) / 10 ** len(fraction[:9]) if dot else 0.0
    return hour * 3600 + minute * 60 + second + fraction_s


def _number(text: str) -> int:
    if not (text.isascii() and text.isdecimal()):
        raise ValueError
    return int(text)
