"""The reload marker: a TXT record in a zone file that shows whether name servers load it. No I/O.

The serial cannot show that. A server that signs the zone, or Knot with ``difference-no-serial``,
keeps its own serial and may ignore a file in which nothing else has changed.
"""

import re
from datetime import UTC, datetime
from typing import NamedTuple

from dnslb.providers.zonefile.edit import delegation_above
from dnslb.providers.zonefile.parser import ZoneText

_LABEL = "_dnslb-reload"
_PREFIX = "dnslb reload test "
_NAME_LENGTH_MAX = 253
_MARKER_REGEX = re.compile(
    rf'^{_LABEL}[^;"\n]*"({_PREFIX}(\d{{4}}-\d\d-\d\dT\d\d:\d\d:\d\dZ))"', re.MULTILINE | re.ASCII
)


class ReloadMarker(NamedTuple):
    """The content of a reload marker record: its text and the timestamp in that text."""

    text: str
    written_wall: float

    @classmethod
    def for_time(cls, wall: float) -> ReloadMarker:
        """Return the reload test's TXT record for a write at the Unix time ``wall``."""
        return cls(f"{_PREFIX}{datetime.fromtimestamp(wall, UTC):%Y-%m-%dT%H:%M:%SZ}", wall // 1)


def marker_name(zone: str) -> str:
    """Return the name of a zone's reload marker, which is separate from the ownership marker."""
    return f"{_LABEL}.{zone}"


def can_hold_marker(text: ZoneText) -> bool:
    """Return whether name servers would load and serve a reload marker (a TXT record)
    in this zone.
    """
    owner = marker_name(text.zone)
    return len(owner) <= _NAME_LENGTH_MAX and delegation_above(text, owner) is None


def find_marker(text: ZoneText) -> ReloadMarker | None:
    """Return the reload test's TXT record in a zone file, or None if the file has no valid one."""
    matches = (_MARKER_REGEX.search(entry.text) for entry in text.entries if _PREFIX in entry.text)
    match = next(filter(None, matches), None)
    try:
        return match and ReloadMarker(match[1], datetime.fromisoformat(match[2]).timestamp())
    except ValueError:
        return None  # Ignore a marker with a garbled date; the next reload test replaces it.


def with_marker(text: ZoneText, marker: ReloadMarker, ttl: int) -> str:
    """Return the file with ``marker`` in place of the previous one, or else on a new last line."""
    content = text.text
    if match := _MARKER_REGEX.search(content):
        return f"{content[: match.start(1)]}{marker.text}{content[match.end(1) :]}"
    if not content.endswith(("\n", "\r")):
        content += text.newline
    return f'{content}{marker_name(text.zone)}.\t{ttl}\tIN\tTXT\t"{marker.text}"{text.newline}'
