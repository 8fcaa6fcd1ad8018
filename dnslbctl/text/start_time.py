"""Reads the ``--at TIME`` of a command that starts later, such as a scheduled drain.

A time of day means its next occurrence, but one of the last `START_GRACE_S` is not moved to
tomorrow. A time without an offset is read in this machine's zone with ``--local``. Without that
option it is accepted only if local time is UTC, so that nobody is an hour off unnoticed.
"""

import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from dnslb.api.messages import START_GRACE_S

_TIME_RE = re.compile(
    r"(?:(?P<date>\d{4}-\d\d-\d\d)[T ])?(?P<hour>\d\d?)(?P<rest>:\d\d(:\d\d(\.\d+)?)?)"
    r"(?P<offset>Z|[+-]\d\d(:?\d\d)?)?",
    re.ASCII,
)
_EXAMPLES = "23:00Z, 23:00+01:00 or 2027-01-31T23:00Z"


class OffsetRequired(ValueError):
    """A time has no offset, and local time is not UTC."""


def parse_start_wall(text: str, now_wall: float, *, is_local: bool) -> float:
    """Return the Unix time that ``text`` stands for. Raises ValueError, with advice."""
    day, clock = _split(text)
    if clock.tzinfo is not None:
        return _occurrence(day, clock, now_wall, clock.tzinfo).timestamp()
    local_moment = _occurrence(day, clock, now_wall, None)
    if is_local:
        _require_unique(local_moment)
    elif local_moment.timestamp() != _occurrence(day, clock, now_wall, UTC).timestamp():
        offset_text = f"{local_moment.astimezone():%:z}"
        raise OffsetRequired(
            f"this machine's time zone is not UTC, so {text} is ambiguous; write {text}Z for UTC, "
            f"or {text}{offset_text} for local time"
        )
    return local_moment.timestamp()


def _split(text: str) -> tuple[date | None, time]:
    """Return the date in ``text``, if it has one, and the time of day with its offset."""
    error = ValueError(f"invalid time {text[:40]!r}; expected a time such as {_EXAMPLES}")
    if (match := _TIME_RE.fullmatch(text.upper())) is None or int(match["hour"]) > 23:
        raise error
    try:
        clock = time.fromisoformat(f"{match['hour']:0>2}{match['rest']}{match['offset'] or ''}")
        day = date.fromisoformat(match["date"]) if match["date"] else None
    except ValueError:
        raise error from None
    if day is not None and not 1970 < day.year < 9999:  # Other years can overflow in a local zone.
        raise error
    return day, clock


def _occurrence(day: date | None, clock: time, now_wall: float, zone: tzinfo | None) -> datetime:
    """Return ``clock`` on ``day``, or else its next occurrence. A ``zone`` of None is local."""
    if day is not None:
        return datetime.combine(day, clock, zone)
    earliest_wall = now_wall - START_GRACE_S
    moment = datetime.combine(datetime.fromtimestamp(earliest_wall, zone).date(), clock, zone)
    # On the night of a clock change, either reading of the time may still lie ahead.
    if max(moment.timestamp(), moment.replace(fold=1).timestamp()) < earliest_wall:
        moment += timedelta(days=1)
    return moment


def _require_unique(moment: datetime) -> None:
    """Raise ValueError if a change of the clocks skips or repeats a local time."""
    first_wall, second_wall = moment.timestamp(), moment.replace(fold=1).timestamp()
    if first_wall != second_wall:
        problem = "occurs twice" if first_wall < second_wall else "does not exist"
        raise ValueError(
            f"{moment:%H:%M} {problem} on {moment:%Y-%m-%d} in this machine's time zone, because "
            "the clocks change; give the time in UTC or with an offset"
        )
