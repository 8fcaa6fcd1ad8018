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
_MILLISECOND = timedelta(milliseconds=1)
_MILLISECONDS_MIN = (datetime.min.replace(tzinfo=UTC) - _EPOCH) // _MILLISECOND
_MILLISECONDS_MAX = (datetime.max.replace(tzinfo=UTC) - _EPOCH) // _MILLISECOND
# `datetime.fromisoformat` also takes other forms of ISO 8601, such as 24:00 or no offset.
_TIME = r"(?ai)\d{4}-\d\d-\d\d[T ]([01]\d|2[0-3]):\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)"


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

    Whole seconds are written without a fraction. A query can name a time outside the years 1 to
    9999, which becomes the nearest one inside them.
    """
    milliseconds = min(max(round(wall_s * 1000), _MILLISECONDS_MIN), _MILLISECONDS_MAX)
    precision = "milliseconds" if milliseconds % 1000 else "seconds"
    text = (_EPOCH + milliseconds * _MILLISECOND).isoformat(timespec=precision)
    return text.replace("+00:00", "Z")


@lru_cache(maxsize=128)  # The changes and endpoints of one failover share their time.
def from_time(text: str) -> float:
    """Parse an RFC 3339 time with ``Z`` or an offset into a Unix timestamp. Raises `Malformed`."""
    try:
        if re.fullmatch(_TIME, text) is None:
            raise ValueError
        if text[16:19] == ":60":  # RFC 3339 allows a leap second, but `datetime` does not.
            return from_time(f"{text[:16]}:59{text[19:]}") + 1
        return datetime.fromisoformat(text.upper()).timestamp()
    except ValueError:
        raise Malformed(
            f"{text[:40]!r} is not an RFC 3339 time like 2026-01-31T03:12:00Z"
        ) from None


def time_key(text: str | None) -> float:
    """Return the sort key of a time; a missing one is the earliest.

    As text, ``03:12:00Z`` would follow ``03:12:00.250Z``.
    """
    return from_time(text) if text else float("-inf")


def to_second_of_day(clock: str) -> float:
    """Parse ``HH:MM`` or ``HH:MM:SS[.fff]`` into seconds since midnight. Raises ValueError."""
    return from_time(f"1970-01-01T{clock}Z")
