"""The media types of dnslb's own agent protocol, which carry its version as a parameter.

A receiver ignores an unknown type in ``Accept``, and sends the Go programs' list, as the Go healthd
does. With a parameter, both sides can tell another release of dnslb from a Go program.
"""

import re

PROTOCOL_VERSION = 3
"""Raise it when a message changes so that an agent or receiver could misread it."""
MONITORS_MEDIA_TYPE = f"application/vnd.dnslb.monitors+json; version={PROTOCOL_VERSION}"
"""The media type of the list of checks, and of the reports on them."""
RECHECK_MEDIA_TYPE = f"application/vnd.dnslb.doubts+json; version={PROTOCOL_VERSION}"
"""The media type of a long poll for checks to run at once."""
_VERSION_RE = re.compile(r';\s*version="?([0-9]{1,9})')


def lists_media_type(header: str, media_type: str) -> bool:
    """Return whether an ``Accept`` or ``Content-Type`` header has one of the types above."""
    return _parse(media_type) in map(_parse, header.split(","))


def other_version(header: str) -> int | None:
    """Return the protocol version in a header if it is not ours; None for a Go program's header."""
    types = map(_parse, header.split(","))
    versions = [version for name, version in types if name.startswith("application/vnd.dnslb.")]
    return None if PROTOCOL_VERSION in versions else max(versions, default=None)


def _parse(media_type: str) -> tuple[str, int]:
    """Return the name and the version of a media type. The version defaults to 1."""
    text = media_type.lower()
    match = _VERSION_RE.search(text)
    return text.partition(";")[0].strip(), int(match[1]) if match else 1
