"""Decides whether an instance's release is recent enough to join a cluster."""

from __future__ import annotations

READS_ALL_COMMANDS_SINCE = 5
"""The oldest command version that can read every command of this release.

Raise it with each new kind of command or field. Version 6 adds none; it only announces support
for CNAME targets.
"""


def may_join(theirs: int, ours: int) -> bool:
    """Return whether an instance with command version ``theirs`` can read all that we replicate."""
    return theirs >= min(ours, READS_ALL_COMMANDS_SINCE)
