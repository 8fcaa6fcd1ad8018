"""Converts between the daemon's UTC and this machine's time zone, for ``--local``."""

import re
from datetime import UTC, datetime, time, timedelta

from dnslb.api.codec import from_time, to_time

_TIME_OF_DAY = r"\d\d:\d\d(:\d\d(\.\d+)?)?"


def to_local(timestamp: str) -> str:
    """Return an RFC 3339 time with the offset that this machine's time zone had then."""
    try:
        return datetime.fromtimestamp(from_time(timestamp), UTC).astimezone().isoformat()
    except ValueError, OverflowError:  # The year is out of range, so leave it in UTC.
        return timestamp


def read_local(text: str, now_wall: float) -> str:
    """Convert a TIME without a zone from local time to UTC, and return any other as it is.

    A time of day means its most recent occurrence. Raises ValueError for an impossible time.
    """
    if re.fullmatch(_TIME_OF_DAY, text):
        today = datetime.fromtimestamp(now_wall, UTC).astimezone().date()
        moment = datetime.combine(today, time.fromisoformat(text))
        if moment.timestamp() > now_wall:
            moment -= timedelta(days=1)
        return to_time(moment.timestamp())
    if re.fullmatch(rf"\d{{4}}-\d\d-\d\d([Tt ]{_TIME_OF_DAY})?", text):
        return to_time(datetime.fromisoformat(text).timestamp())
    return text
